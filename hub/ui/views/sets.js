// ApplicationSets: what they make and why, and what waits at the brake.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirm } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { deleteButton, editButton, newButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { manifest } from "../lib/manifest.js";
import {
  answered,
  bar,
  button,
  empty,
  facts,
  heading,
  link,
  missing,
  notice,
  row,
  search,
  section,
  status,
  table,
  tabs,
  tally,
  time,
  unavailable,
} from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { list, withheld } from "../lib/status.js";
import { define, every, memo, View } from "../lib/view.js";
import { count, countdown, matching, number, sentence } from "../lib/words.js";
import { yaml } from "../lib/yaml.js";
import { appTable } from "./application-table.js";
import { rolloutsOf, rolloutTable } from "./rollouts.js";

const KIND = "applicationsets";
/** Applications that one request brings back. */
const BATCH = 100;
const EXAMPLE = {
  apiVersion: "argoproj.io/v1alpha1",
  kind: "ApplicationSet",
  metadata: { name: "shop" },
  spec: {
    goTemplate: true,
    generators: [{ clusters: { selector: { matchLabels: { environment: "production" } } } }],
    template: {
      metadata: { name: "shop-{{ .name }}" },
      spec: {
        project: "default",
        source: { repoURL: "https://git.example.com/gitops.git", path: "shop" },
        destination: { name: "{{ .name }}", namespace: "shop" },
      },
    },
  },
};
/** @type {Record<string, string | undefined>} */
const WAYS_BACK = {
  Held: "Its resources still run: everything will be as it was.",
  Deleted: "It is made again from what it ran last. Its resources went with it, unless its cluster was removed before.",
};

const bySet = memo((/** @type {App[]} */ apps) => Map.groupBy(apps, (app) => `${app.namespace}/${app.set}`));
/** @param {Named} set */
const madeBy = ({ namespace, name }) => bySet(live.applications.all).get(`${namespace}/${name}`) ?? [];

/** @param {Api.ApplicationSetSummary} set */
const problems = (set) =>
  list(set.status?.conditions).filter((one) => one.status === "True" && ["ErrorOccurred", "InvalidRolloutConfig"].includes(one.type));

/** @param {ApplicationSetRow} set */
function state({ object }) {
  if (object.metadata.deletionTimestamp) return status("Deleting");
  if (withheld(object)) return status("Waits for approval", "warn");
  if (problems(object).length > 0) return status("Error");
  return object.status?.conditions ? status("Generated", "good") : status("Pending");
}

/** @param {ApplicationSetRow} set */
function made(set) {
  const counts = tally(madeBy(set));
  return h("span.progress", {}, bar(counts), `${number(counts.good)} of ${number(madeBy(set).length)}`);
}

export function sets() {
  const { all } = live.sets;
  const first =
    all.length === 0 &&
    empty(
      "No ApplicationSets yet",
      "A set makes an Application for each cluster, folder or pull request. A new one begins with an example.",
    );
  return [
    heading("ApplicationSets", number(all.length), newButton("New ApplicationSet", KIND, EXAMPLE)),
    unavailable(live.sets) ||
      first || [
        row(search("Search ApplicationSets")),
        table(
          matching(all, param("search"), ({ key }) => [key]),
          [
            ["Name", (one) => link(KIND, one), "name"],
            ["State", state],
            ["Healthy and synced", made],
            ["Namespace", (one) => one.namespace, "minor"],
            ["Created", (one) => time(one.object.metadata.creationTimestamp), "minor"],
          ],
        ),
      ],
  ];
}

/** @extends {View<Named>} */
class ApplicationSet extends View {
  render() {
    const found = live.sets.find(this.props);
    if (!found) return missing(live.sets, this.props.name);
    const apps = madeBy(found);
    const taken = this.ask("taken", () => api.below("GET", KIND, found, "undelete"), [found.version, every(5)]);
    const effect = `All that it makes is deleted with it: ${count(apps.length, "application")} that you can see, and their resources unless the set preserves them.`;
    return [
      heading(found.name, state(found), editButton(KIND, found), deleteButton(KIND, found, effect)),
      answered(
        this.ask("whole", () => api.get(KIND, found), [found.version, every(10)]),
        (whole) => [
          facts([
            ["Healthy and synced", made(found)],
            ["Names", h("code", {}, whole.spec.template?.metadata?.name)],
            ["Project", whole.spec.template?.spec?.project],
            ["Rollout policy", whole.metadata.annotations?.["windlass.io/rollout-policy"] ?? whole.spec.strategy?.type],
          ]),
          h(
            "div.stack",
            {},
            problems(whole).map((one) => problem(whole, one)),
          ),
          takenAway(
            found,
            list(taken.value?.items).filter((one) => WAYS_BACK[one.state]),
          ),
          tabs("tab", {
            Applications: () => appTable(apps, "Its generators give nothing."),
            Generators: () => generators(whole),
            Rollouts: () => rolloutTable(rolloutsOf("ApplicationSet", found), "No rollouts yet."),
            Manifest: () => manifest({ ...whole, status: undefined }),
          }),
        ],
      ),
    ];
  }
}

export const set = define("wl-set", ApplicationSet);

/** @param {Api.ApplicationSet} whole @param {Api.ApplicationSetCondition} condition */
function problem(whole, { type, message }) {
  const [held, named] = [withheld(whole), whole.metadata];
  if (!held || type !== "ErrorOccurred") return notice("bad", "The set cannot do its work", message);
  const words = sentence(message.replace("ApprovalRequired: ", "").replace(/ Nothing of the set changes until .*/, ""));
  // Only what was shown: another result has another name.
  const approve = () =>
    confirm("Approve", `the changes of ${named.name}`, words, async () => {
      const after = await api.annotate(KIND, named, { "windlass.io/approved": held });
      if (![held, ""].includes(withheld(after) || ""))
        throw new Error("The set wants something else by now, and nothing was approved. Look again.");
    });
  return notice(
    "warn",
    "The brake holds this set until somebody approves, or its generators give something else",
    words,
    may("update", KIND, named) && button("Approve", approve, "danger"),
  );
}

/** @param {Named} named @param {Api.DeletedApplication[]} items */
function takenAway(named, items) {
  /** @param {string} label @param {Api.DeletedApplication[]} some of one state */
  const offer = (label, some) => {
    const names = some.map((one) => one.application);
    const what = names.length === 1 ? names[0] : count(names.length, "application");
    return (
      may("update", KIND, named) &&
      button(label, () => confirm("Undelete", what, WAYS_BACK[some[0].state], () => undelete(named, names), false))
    );
  };
  const held = items.filter((one) => one.state === "Held");
  return (
    items.length > 0 &&
    section(
      "Taken away in the last day",
      table(items, [
        ["Application", (one) => one.application, "name"],
        ["State", (one) => row(status(one.state), one.state === "Held" && one.heldUntil && `for ${countdown(one.heldUntil)}`)],
        ["If you bring it back", (one) => WAYS_BACK[one.state], "prose minor"],
        ["Actions", (one) => offer("Undelete", [one]), "bare"],
      ]),
      held.length > 1 && row(offer("Undelete all that still run", held)),
    )
  );
}

/** @param {Named} named @param {string[]} names */
async function undelete(named, names) {
  const left = [];
  for (let at = 0; at < names.length; at += BATCH) {
    const { items } = await api.below("POST", KIND, named, "undelete", { body: { applications: names.slice(at, at + BATCH) } });
    left.push(...list(items).filter((one) => !["Restored", "Recreated"].includes(one.state)));
  }
  if (left.length > 0) throw new Error(`Not brought back: ${left.map((one) => `${one.application} (${one.state})`).join(", ")}`);
}

/** @param {Api.ApplicationSet} whole */
function generators({ metadata, spec }) {
  /** @type {Api.GeneratorCount[]} */
  let counts = [];
  try {
    counts = list(JSON.parse(metadata.annotations?.["windlass.io/generators"] ?? "[]"));
  } catch {
    // Not written yet, or written over by a person: the hub writes it at the next run.
  }
  return [
    table(
      counts,
      [
        ["Generator", (one) => h("code", {}, one.generator)],
        ["Sets of parameters", (one) => one.count],
        ["Since", (one) => time(one.since)],
      ],
      "They have not run yet.",
    ),
    h("pre", { tabindex: 0 }, yaml({ generators: list(spec.generators) })),
  ];
}

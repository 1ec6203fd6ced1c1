// The ApplicationSet list and detail views: generated Applications, generators, deletions pending approval, and undelete.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { h } from "../lib/dom.js";
import { deleteButton, editButton, newButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { manifest } from "../lib/manifest.js";
import {
  bar,
  button,
  countByTone,
  empty,
  facts,
  heading,
  link,
  notFound,
  notice,
  renderResult,
  row,
  search,
  section,
  status,
  table,
  tabs,
  time,
  unavailable,
} from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray, isOpen, pendingApprovalId } from "../lib/status.js";
import { define, every, memo, View } from "../lib/view.js";
import { count, countdown, filterBySearch, formatMessage, number } from "../lib/words.js";
import { yaml } from "../lib/yaml.js";
import { appTable } from "./application-table.js";
import { images } from "./images.js";
import { approvalOf } from "./remedies.js";
import { rolloutSummary } from "./rollout.js";
import { recentRollbacks, rolloutsOf, rolloutTable } from "./rollouts.js";

const KIND = "applicationsets";
/** The maximum number of Applications in one undelete request. */
const BATCH = 100;
/** The maximum number of rollouts on the first tab. */
const ROLLOUTS_MAX = 3;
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
/** The states in which an Application can be undeleted. */
const UNDELETABLE = ["Held", "Deleted"];

const bySet = memo((/** @type {ApplicationRow[]} */ apps) => Map.groupBy(apps, (app) => `${app.namespace}/${app.set}`));
/** @param {ObjectName} set */
const generatedBy = ({ namespace, name }) => bySet(live.applications.all).get(`${namespace}/${name}`) ?? [];

/** @param {Api.ApplicationSetSummary} set */
const problems = (set) =>
  asArray(set.status?.conditions).filter((one) => one.status === "True" && ["ErrorOccurred", "InvalidRolloutConfig"].includes(one.type));

/** @param {ApplicationSetRow} set */
function state({ object }) {
  if (object.metadata.deletionTimestamp) return status("Deleting");
  if (pendingApprovalId(object)) return status("Approval required", "warn");
  if (problems(object).length > 0) return status("Error");
  return object.status?.conditions ? status("Generated", "good") : status("Pending");
}

/** @param {ApplicationSetRow} set */
function healthBar(set) {
  const counts = countByTone(generatedBy(set));
  return h("span.progress", {}, bar(counts), `${number(counts.good)} of ${number(generatedBy(set).length)}`);
}

export function sets() {
  const { all } = live.sets;
  const emptyState =
    all.length === 0 &&
    empty(
      "No ApplicationSets yet",
      "An ApplicationSet generates an Application for each cluster, directory or pull request. Click New ApplicationSet to start from an example.",
    );
  return [
    heading("ApplicationSets", number(all.length), newButton("New ApplicationSet", KIND, EXAMPLE)),
    unavailable(live.sets) ||
      emptyState || [
        row(search("Search ApplicationSets")),
        table(
          filterBySearch(all, param("search"), ({ key }) => [key]),
          [
            ["Name", (one) => link(KIND, one), "name"],
            ["State", state],
            ["Healthy and synced", healthBar],
            ["Namespace", (one) => one.namespace, "minor"],
            ["Created", (one) => time(one.object.metadata.creationTimestamp), "minor"],
          ],
        ),
      ],
  ];
}

/** @extends {View<ObjectName>} */
class ApplicationSet extends View {
  render() {
    const found = live.sets.find(this.props);
    if (!found) return notFound(live.sets, this.props.name);
    const apps = generatedBy(found);
    const deleted = this.request("taken", () => api.subresource("GET", KIND, found, "undelete"), [found.version, every(5)]);
    return [
      heading(found.name, state(found), editButton(KIND, found), deleteButton(KIND, found)),
      renderResult(
        this.request("whole", () => api.get(KIND, found), [found.version, every(10)]),
        (fullSet) => [
          facts([
            ["Healthy and synced", healthBar(found)],
            ["Name template", h("code", {}, fullSet.spec.template?.metadata?.name)],
            ["Project", fullSet.spec.template?.spec?.project],
            ["Rollout policy", fullSet.metadata.annotations?.["windlass.io/rollout-policy"] ?? fullSet.spec.strategy?.type],
          ]),
          h(
            "div.stack",
            {},
            problems(fullSet).map((one) => problem(fullSet, one)),
          ),
          deletedApplications(
            found,
            asArray(deleted.value?.items).filter((one) => UNDELETABLE.includes(one.state)),
          ),
          tabs("tab", {
            Applications: () => [
              notableRollouts(found).map((one) => rolloutSummary({ found: one }, one.key)),
              appTable(apps, "This ApplicationSet has not generated any Applications."),
            ],
            Generators: () => generators(fullSet),
            Rollouts: () => rolloutTable(rolloutsOf("ApplicationSet", found), "No rollouts yet."),
            Images: () => images({ applicationSet: `${found.namespace}/${found.name}` }),
            Manifest: () => manifest({ ...fullSet, status: undefined }),
          }),
        ],
      ),
    ];
  }
}

export const set = define("wl-set", ApplicationSet);

/** Returns the open rollouts of an ApplicationSet. Without one, returns the last that has failed, unless a newer one has succeeded. @param {ObjectName} objectName */
function notableRollouts(objectName) {
  const own = rolloutsOf("ApplicationSet", objectName);
  if (own.some(isOpen)) return own.filter(isOpen).slice(0, ROLLOUTS_MAX);
  if (own[0]?.object.status?.phase === "Aborted") return own.slice(0, 1);
  const rollbacks = new Set(recentRollbacks(live.rollouts.all));
  return own.filter((one) => rollbacks.has(one)).slice(0, 1);
}

/** @param {Api.ApplicationSet} fullSet @param {Api.ApplicationSetCondition} condition */
function problem(fullSet, { type, message }) {
  const [held, objectName] = [pendingApprovalId(fullSet), fullSet.metadata];
  if (!held || type !== "ErrorOccurred") return notice("bad", "The ApplicationSet has an error", message);
  const text = formatMessage(message);
  const approve = () =>
    confirmAction({ title: `Approve the changes of ${objectName.name}?`, button: "Approve", ...approvalOf(objectName, held) });
  return notice(
    "warn",
    "These changes wait until you approve them or the generators produce a different result",
    text,
    may("update", KIND, objectName) && button("Approve", approve, "danger"),
  );
}

/**
 * Renders the recently deleted Applications with their Undelete buttons.
 * @param {ObjectName} objectName @param {Api.DeletedApplication[]} items
 */
function deletedApplications(objectName, items) {
  /** @param {string} label @param {Api.DeletedApplication[]} some */
  const undeleteButton = (label, some) => {
    const names = some.map((one) => one.application);
    return may("update", KIND, objectName) && button(label, () => undelete(objectName, names));
  };
  const held = items.filter((one) => one.state === "Held");
  return (
    items.length > 0 &&
    section(
      "Deleted in the last 24 hours",
      table(items, [
        ["Application", (one) => one.application, "name"],
        [
          "State",
          (one) => row(status(one.state), one.state === "Held" && one.heldUntil && `still running for ${countdown(one.heldUntil)}`),
        ],
        ["Actions", (one) => undeleteButton("Undelete", [one]), "bare"],
      ]),
      held.length > 1 && row(undeleteButton("Undelete all that are still running", held)),
    )
  );
}

/** @param {ObjectName} objectName @param {string[]} names */
function undelete(objectName, names) {
  const subject = names.length === 1 ? names[0] : count(names.length, "Application");
  const batches = [...Map.groupBy(names, (_, index) => Math.floor(index / BATCH)).values()];
  confirmAction({
    title: `Undelete ${subject}?`,
    button: "Undelete",
    isUndeletion: true,
    requests: batches.map((applications) => api.objectRequest("POST", KIND, objectName, { part: "undelete", body: { applications } })),
    done(responses) {
      const results = responses.flatMap(({ body }) => asArray(/** @type {Api.List<Api.UndeleteResult>} */ (body).items));
      const failed = results.filter((one) => !["Restored", "Recreated"].includes(one.state));
      if (failed.length > 0) throw new Error(`Failed to undelete: ${failed.map((one) => `${one.application} (${one.state})`).join(", ")}`);
      return `Undeleted ${subject}.`;
    },
  });
}

/** @param {Api.ApplicationSet} fullSet */
function generators({ metadata, spec }) {
  /** @type {Api.GeneratorCount[]} */
  let counts = [];
  try {
    counts = asArray(JSON.parse(metadata.annotations?.["windlass.io/generators"] ?? "[]"));
  } catch {
    // A user has overwritten the annotation with invalid JSON. The hub rewrites it the next time the generators run.
  }
  return [
    table(
      counts,
      [
        ["Generator", (one) => h("code", {}, one.generator)],
        ["Parameter sets", (one) => one.count],
        ["Since", (one) => time(one.since)],
      ],
      "The generators have not run yet.",
    ),
    h("pre", { tabindex: 0 }, yaml({ generators: asArray(spec.generators) })),
  ];
}

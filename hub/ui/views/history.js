// What an Application has deployed, what changed between any two deployments, and the way back.

import { param, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { dialog, tick } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { differences } from "../lib/manifest.js";
import { button, renderContent, revisions, section, table, time } from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { list, revisionsOf, sourcesOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { short } from "../lib/words.js";
import { commits } from "./commit.js";
import { stillThere } from "./operations.js";

/** @param {{initiatedBy?: Api.Initiator} | undefined} holder an operation, or an entry of the history */
export const initiator = (holder) => holder?.initiatedBy?.username || (holder?.initiatedBy?.automated && "automated sync");

/** @param {Api.HistoryEntry} entry */
const nameOf = (entry) => short(revisionsOf(entry).join(", "));

/** @typedef {{app: App, whole: Api.Application}} Props */

/** @extends {View<Props>} */
class History extends View {
  render() {
    const { app, whole } = this.props;
    const entries = list(whole.status?.history).toReversed();
    /** @param {string} side */
    const chosen = (side) => entries.find(({ id }) => String(id) === param(side));
    const to = chosen("to") ?? entries[0];
    const from = chosen("from") ?? entries[entries.indexOf(to) + 1];
    /** @param {string} name @param {Api.HistoryEntry} entry @param {boolean} checked */
    const radio = (name, { id }, checked) =>
      h("input", {
        type: "radio",
        name,
        checked,
        "aria-label": `Compare ${name} ${id}`,
        onchange: () => setParams({ [name]: String(id) }),
      });
    return [
      table(
        entries,
        [
          ["From", (entry) => radio("from", entry, entry === from), "narrow"],
          ["To", (entry) => radio("to", entry, entry === to), "narrow"],
          ["Id", (entry) => entry.id, "minor narrow"],
          ["Revision", (entry) => revisions(revisionsOf(entry))],
          ["Commit", (entry) => commits(app, revisionsOf(entry)), "prose minor"],
          ["Deployed", (entry) => time(entry.deployedAt)],
          ["By", initiator, "minor"],
          [
            "Actions",
            (entry) =>
              (entry !== entries[0] || app.sync !== "Synced") && mayApp("rollback", app) && button("Roll back", () => rollBack(app, entry)),
            "bare",
          ],
        ],
        "Nothing has been deployed yet.",
      ),
      from &&
        section(`From ${nameOf(from)} to ${nameOf(to)}`, renderContent(this.ask(`${from.id} ${to.id}`, () => this.#compare(from, to)))),
    ];
  }

  /** @param {Api.HistoryEntry[]} entries */
  async #compare(...entries) {
    const [before, after] = await Promise.all(entries.map((entry) => this.#manifests(entry)));
    const titles = [...new Set([...before.keys(), ...after.keys()])].sort();
    const versions = titles.map((title) => ({ title, before: before.get(title), after: after.get(title) }));
    return differences(
      versions,
      "− was removed, + was added. Values of Secrets are not compared.",
      "Nothing differs, unless values of Secrets do: those are not compared.",
    );
  }

  /** Rendered again, from the sources as they were then. @param {Api.HistoryEntry} entry */
  async #manifests(entry) {
    const { app, whole } = this.props;
    const [sources, commits] = [sourcesOf(entry), revisionsOf(entry)];
    const pinned = sources.map((source, index) => ({ ...source, targetRevision: commits[index] }));
    const spec = {
      ...whole.spec,
      source: undefined,
      sources: undefined,
      ...(pinned.length > 1 ? { sources: pinned } : { source: pinned[0] }),
    };
    // Whoever may only read can have the present source rendered, but no other.
    /** @param {Api.Source[]} all */
    const place = (all) => JSON.stringify(all.map(({ targetRevision, ...rest }) => rest));
    const isPresent = sources.length === 1 && place(sources) === place(sourcesOf(whole.spec));
    const { items } = await (isPresent
      ? api.below("GET", "applications", app, "manifests", { query: { revision: commits[0] } })
      : api.below("POST", "applications", app, "manifests", { body: { ...whole, spec, status: undefined } }));
    return new Map(
      list(items).map((item) => [
        `${item.kind} ${[item.metadata.namespace, item.metadata.name ?? item.metadata.generateName].filter(Boolean).join("/")}`,
        item,
      ]),
    );
  }
}

export const history = define("wl-history", History);

/** @param {App} app @param {Api.HistoryEntry} entry */
function rollBack(app, entry) {
  dialog({
    title: `Roll ${app.name} back to ${nameOf(entry)}?`,
    body: [
      h(
        "p",
        {},
        `Cluster ${app.cluster} gets what was deployed then. That stays, also with automated sync, until a new commit changes the manifests or somebody syncs.`,
      ),
      tick("Prune", "prune", false, "Delete what was not there then, even if it may hold data."),
    ],
    verb: "Roll back",
    isDangerous: true,
    async run({ prune }) {
      await stillThere(app);
      await api.argo("POST", ["applications", app.name, "rollback"], {
        body: { id: entry.id, appNamespace: app.namespace, prune: Boolean(prune) },
      });
      return `The rollback of ${app.name} is asked for.`;
    },
  });
}

// The History tab of an Application: past deployments, the diff between any two of them, and rollback.

import { param, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { manifestDiffs } from "../lib/manifest.js";
import { button, notice, renderContent, row, section, table, time } from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { asArray, revisionsOf } from "../lib/status.js";
import { findRollbacks } from "../lib/versions.js";
import { define, View } from "../lib/view.js";
import { shortenShas } from "../lib/words.js";
import { commits } from "./commit.js";
import { revisionLinks } from "./links.js";
import { getUnlessRecreated } from "./operations.js";

/**
 * Returns the user who started a sync, or `automated sync`.
 * @param {{initiatedBy?: Api.Initiator} | undefined} record an operation or a history entry
 */
export const initiator = (record) => record?.initiatedBy?.username || (record?.initiatedBy?.automated && "automated sync");

/** @param {Api.HistoryEntry} entry */
const nameOf = (entry) => shortenShas(revisionsOf(entry).join(", "));

/**
 * Returns a function that renders the marks of a history entry: whether it is current, is a rollback, or was rolled back.
 * @param {Api.HistoryEntry[]} history oldest first
 * @param {string} unverifiedUntil the time up to which entries may name a source that they did not deploy
 * @returns {(entry: Api.HistoryEntry) => Content}
 */
function marksIn(history, unverifiedUntil) {
  const rollbacks = findRollbacks(history);
  const undone = new Set([...rollbacks.values()].map((rollback) => rollback.undone));
  return (entry) => [
    entry === history.at(-1) && h("span.mark.busy", {}, "Current"),
    rollbacks.has(entry.id) && h("span.mark.warn", {}, `Rollback to ID ${rollbacks.get(entry.id)?.restored}`),
    undone.has(entry.id) && h("span.mark.idle", {}, "Rolled back"),
    Date.parse(entry.deployedAt ?? "") <= Date.parse(unverifiedUntil) && h("span.mark.warn", {}, "Source unknown"),
  ];
}

/** @typedef {{app: ApplicationRow, fullApp: Api.Application}} Props */

/** @extends {View<Props>} */
class History extends View {
  render() {
    const { app, fullApp } = this.props;
    const entries = asArray(fullApp.status?.history).toReversed();
    const marks = marksIn(asArray(fullApp.status?.history), fullApp.status?.unverifiedSourcesUntil ?? "");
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
          ["ID", (entry) => entry.id, "minor narrow"],
          ["Revision", (entry) => row(revisionLinks(entry), marks(entry))],
          ["Commit", (entry) => commits(app, revisionsOf(entry)), "prose minor"],
          ["Deployed", (entry) => time(entry.deployedAt)],
          ["Initiated by", initiator, "minor"],
          ["Actions", (entry) => (entry !== entries[0] || hasMovedOn(app)) && rollbackButton(app, entry), "bare"],
        ],
        "This Application has not been deployed yet.",
      ),
      from &&
        section(`From ${nameOf(from)} to ${nameOf(to)}`, renderContent(this.request(`${from.id} ${to.id}`, () => this.#compare(from, to)))),
    ];
  }

  /** @param {Api.HistoryEntry[]} entries */
  async #compare(...entries) {
    const [before, after] = await Promise.all(entries.map((entry) => this.#manifests(entry)));
    const titles = [...new Set([...before.keys(), ...after.keys()])].sort();
    const versions = titles.map((title) => ({ title, before: before.get(title), after: after.get(title) }));
    // Both sides are rendered with the cluster's current values.
    const [old, current] = entries.map((entry) => entry.clusterValues ?? {});
    const changed = Object.keys(current).filter((key) => key in old && old[key] !== current[key]);
    const values = changed.map((key) => `The cluster value ${key} changed from ${old[key]} to ${current[key]}. `).join("");
    return manifestDiffs(
      versions,
      `${values}− was removed, + was added. Secret values are not compared.`,
      `${values}No ${values && "other "}differences. Secret values are not compared.`,
    );
  }

  /**
   * Returns the manifests of a past deployment by resource title. The hub renders them again from that deployment's sources.
   * @param {Api.HistoryEntry} entry
   */
  async #manifests(entry) {
    const { items } = await api.subresource("GET", "applications", this.props.app, "manifests", { query: { history: entry.id } });
    return new Map(
      asArray(items).map((item) => [
        `${item.kind} ${[item.metadata.namespace, item.metadata.name ?? item.metadata.generateName].filter(Boolean).join("/")}`,
        item,
      ]),
    );
  }
}

export const history = define("wl-history", History);

/** Returns whether the cluster may differ from the latest entry. The history lacks a running or failed sync. @param {ApplicationRow} app */
const hasMovedOn = ({ sync, activity }) => sync !== "Synced" || activity === "Syncing" || activity === "SyncFailed";

/** @param {ApplicationRow} app @param {Api.HistoryEntry | undefined} entry */
export const rollbackButton = (app, entry) => entry && mayApp("rollback", app) && button("Roll back", () => rollBack(app, entry));

/** @param {ApplicationRow} app @param {Api.HistoryEntry} entry */
function rollBack(app, entry) {
  const terminateOperation = app.activity === "Syncing";
  confirmAction({
    title: `Roll ${app.name} back to ${nameOf(entry)}?`,
    body: [
      terminateOperation && notice("warn", "A sync is running", "The rollback ends it."),
      h(
        "p",
        {},
        "Automated sync will not undo the rollback. It lasts until a new commit changes the manifests or a user syncs the Application.",
      ),
      checkbox(
        "Delete resources",
        "resources",
        true,
        "Delete the resources that are not in that revision, except those that may contain data.",
      ),
      checkbox("Delete data", "data", false, "Also delete those that may contain data, such as PersistentVolumeClaims."),
    ],
    button: "Roll back",
    isDangerous: true,
    requests({ resources, data }) {
      if (data && !resources) throw new Error("Select Delete resources too, or clear Delete data.");
      const body = { id: entry.id, appNamespace: app.namespace, keepResources: !resources, prune: Boolean(data), terminateOperation };
      return [api.argoRequest("POST", ["applications", app.name, "rollback"], { body })];
    },
    verify: () => getUnlessRecreated(app),
    done: () => `Requested a rollback of ${app.name}.`,
  });
}

// The list of rollouts. Active rollouts come first, then the others from newest to oldest.

import { param } from "../lib/address.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { bar, choice, empty, heading, link, revisions, row, search, status, table, time, unavailable } from "../lib/parts.js";
import { asArray, displayPhaseOf, isFinished, isOpen, revisionsOf } from "../lib/status.js";
import { memo } from "../lib/view.js";
import { filterBySearch, formatMessage, number } from "../lib/words.js";

const PHASES = ["Pending", "Progressing", "Paused", "Degraded", "Succeeded", "RolledBack", "Aborted", "Superseded"];

/** @param {RolloutRow} rollout */
const startTime = (rollout) => Date.parse(rollout.object.metadata.creationTimestamp);
/** @param {RolloutRow} a @param {RolloutRow} b */
const newestFirst = (a, b) =>
  startTime(b) - startTime(a) || (b.object.status?.number ?? 0) - (a.object.status?.number ?? 0) || Number(b.version) - Number(a.version);
const ordered = memo((/** @type {RolloutRow[]} */ all) =>
  all.toSorted((a, b) => Number(isOpen(b)) - Number(isOpen(a)) || newestFirst(a, b)),
);

/** Returns the finished rollouts that rolled Applications back, unless a newer rollout of the same owner has succeeded since. */
export const recentRollbacks = memo((/** @type {RolloutRow[]} */ all) => {
  const owners = Map.groupBy(all.toSorted(newestFirst), ({ object: { spec, status } }) =>
    [spec?.ownerKind, spec?.owner?.namespace, spec?.owner?.name, status?.repository].join(" "),
  );
  const sinceSuccess = [...owners.values()].flatMap((own) => {
    const success = own.findIndex(({ object }) => object.status?.phase === "Succeeded");
    // A successful rollout can itself have rolled back single Applications.
    return success < 0 ? own : own.slice(0, success + 1);
  });
  return sinceSuccess
    .filter((one) => !isOpen(one) && (one.object.status?.phase === "RolledBack" || (one.object.status?.returned ?? 0) > 0))
    .sort(newestFirst);
});

/**
 * Returns the rollouts of an ApplicationSet, Application or AppProject, in the order of the rollout list.
 * @param {string} kind @param {ObjectName} owner
 */
export function rolloutsOf(kind, { namespace, name }) {
  return ordered(live.rollouts.all).filter(
    ({ object: { spec } }) => spec?.ownerKind === kind && spec.owner?.name === name && spec.owner.namespace === namespace,
  );
}

/** @param {RolloutRow} rollout */
function progress({ object }) {
  const { members = 0, proven = 0, failed } = object.status ?? {};
  const bad = asArray(failed).length;
  return h("span.progress", {}, bar({ good: proven, bad, idle: members - proven - bad }), `${number(proven)} of ${number(members)}`);
}

/**
 * Returns a rollout's status message without the trailing CLI commands, which the rollout view offers as buttons.
 * @param {RolloutRow} rollout
 */
function message({ object }) {
  const { message: text = "", why, manual = 0 } = object.status ?? {};
  return formatMessage(why ?? text) || (manual > 0 && "Automated sync is off. See the status of each Application.");
}

/** @param {RolloutRow[]} rows @param {string} [none] */
export function rolloutTable(rows, none) {
  return table(
    rows,
    [
      ["Rollout of", (one) => link("rollouts", one, one.object.spec?.owner?.name || one.name), "name"],
      ["Commit", ({ object }) => revisions(revisionsOf(object.spec))],
      ["Phase", (one) => status(displayPhaseOf(one))],
      ["Verified", (one) => displayPhaseOf(one) !== "Manual sync" && progress(one), "minor"],
      ["Message", message, "minor prose"],
      ["Started", (one) => time(startTime(one)), "minor"],
    ],
    none,
  );
}

export function rollouts() {
  const all = ordered(live.rollouts.all);
  const found = filterBySearch(all, param("search"), ({ name, object }) => [name, object.spec?.revision]);
  const shown = found.filter(({ object }) => ["", object.status?.phase].includes(param("phase")));
  const emptyState =
    all.length === 0 &&
    empty(
      "No rollouts yet",
      "Each commit that changes a cluster's manifests appears here. To deploy commits in steps, create a rollout policy under Settings.",
    );
  return [
    heading("Rollouts", `${number(all.filter((one) => !isFinished(one)).length)} in progress`),
    unavailable(live.rollouts) ||
      emptyState || [row(search("Search names and commits"), choice("Phase", "phase", PHASES)), rolloutTable(shown)],
  ];
}

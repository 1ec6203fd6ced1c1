// All rollouts: those on their way first, then the newest.

import { param } from "../lib/address.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { bar, choice, empty, heading, link, revisions, row, search, status, table, time, unavailable } from "../lib/parts.js";
import { isOpen, isOver, list, outcomeOf, revisionsOf } from "../lib/status.js";
import { memo } from "../lib/view.js";
import { matching, number, sentence } from "../lib/words.js";

const PHASES = ["Progressing", "Paused", "Degraded", "Succeeded", "RolledBack", "Aborted", "Superseded"];

/** @param {RolloutRow} rollout */
const begun = (rollout) => Date.parse(rollout.object.metadata.creationTimestamp);
const ordered = memo((/** @type {RolloutRow[]} */ all) =>
  all.toSorted((a, b) => Number(isOpen(b)) - Number(isOpen(a)) || begun(b) - begun(a) || Number(b.version) - Number(a.version)),
);

/** @param {string} kind @param {Named} owner */
export function rolloutsOf(kind, { namespace, name }) {
  return ordered(live.rollouts.all).filter(
    ({ object: { spec } }) => spec?.ownerKind === kind && spec.owner?.name === name && spec.owner.namespace === namespace,
  );
}

/** @param {RolloutRow} rollout */
function progress({ object }) {
  const { members = 0, proven = 0, failed } = object.status ?? {};
  const bad = list(failed).length;
  return h("span.progress", {}, bar({ good: proven, bad, idle: members - proven - bad }), `${number(proven)} of ${number(members)}`);
}

/** Without the commands at its end: they are buttons on the rollout's page. @param {RolloutRow} rollout */
function message({ object }) {
  const { message: words = "", manual = 0 } = object.status ?? {};
  return (
    sentence(words.replace(/[:;,] `?windlass .*/, "")) || (manual > 0 && "Without automated sync: its Applications say how they stand")
  );
}

/** @param {RolloutRow[]} rows @param {string} [none] */
export function rolloutTable(rows, none) {
  return table(
    rows,
    [
      ["Rollout of", (one) => link("rollouts", one, one.object.spec?.owner?.name || one.name), "name"],
      ["Commit", ({ object }) => revisions(revisionsOf(object.spec))],
      ["Phase", (one) => status(outcomeOf(one))],
      ["Proven", (one) => outcomeOf(one) !== "By hand" && progress(one), "minor"],
      ["Message", message, "minor prose"],
      ["Begun", (one) => time(begun(one)), "minor"],
    ],
    none,
  );
}

export function rollouts() {
  const all = ordered(live.rollouts.all);
  const found = matching(all, param("search"), ({ name, object }) => [name, object.spec?.revision]);
  const shown = found.filter(({ object }) => ["", object.status?.phase].includes(param("phase")));
  const first =
    all.length === 0 &&
    empty(
      "No rollouts yet",
      "Each commit that changes what clusters run shows here. A rollout policy, under Settings, lets it travel step by step.",
    );
  return [
    heading("Rollouts", `${number(all.filter((one) => !isOver(one)).length)} on their way`),
    unavailable(live.rollouts) || first || [row(search("Search names and commits"), choice("Phase", "phase", PHASES)), rolloutTable(shown)],
  ];
}

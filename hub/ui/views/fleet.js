// The fleet: a cell for each cluster in the tone of the worst that is true of it, and below them what needs a person.

import { here, pageOf, param } from "../lib/address.js";
import { cellsOf } from "../lib/cells.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { actions, choice, empty, heading, loading, row, search, section, status, tally, unavailable } from "../lib/parts.js";
import { agentProblems, isOpen, phaseOf, TONES, toneOf, worst, worstFirst } from "../lib/status.js";
import { memo } from "../lib/view.js";
import { count, matching, number, pairs } from "../lib/words.js";
import { appTable } from "./application-table.js";
import { addClusterButton } from "./join.js";
import { rolloutTable } from "./rollouts.js";

/** Values of a label that get a group of their own. */
const GROUPS_MAX = 48;
/** Clusters of a group that shares its row with others. */
const NARROW_MAX = 3500;
/** Rows of each list below the cells. */
const URGENT_MAX = 8;
/** The first of these that clusters have groups them until somebody chooses. */
const USUAL_LABELS = ["region", "ring", "environment", "env", "tenant"];
const UNGROUPED = "(nothing)";
const TITLES = {
  bad: "Failing",
  silent: "Silent or unknown",
  warn: "Out of sync",
  busy: "Progressing",
  good: "Healthy",
  idle: "No agent yet",
};

/** Address and words are made only for those few of thousands that somebody points at. */
class ClusterCell {
  /** @param {ClusterRow} cluster @param {App[]} apps @param {boolean} isStale */
  constructor(cluster, apps, isStale) {
    this.name = cluster.name;
    this.labels = cluster.labels;
    this.apps = apps;
    this.phase = phaseOf(cluster);
    this.isStale = isStale;
    this.problem = agentProblems(cluster).at(0);
    const own = isStale ? "silent" : worst([toneOf(this.phase), this.problem?.tone ?? "idle"]);
    /** @type {Tone} */
    this.tone = this.phase === "Pending" ? "idle" : worst([own, ...apps.map((app) => app.tone)]);
  }

  get href() {
    return pageOf("clusters", this);
  }

  get note() {
    const { phase, tone, apps } = this;
    if (this.isStale) return `${phase} (stale)`;
    if (phase !== "Connected") return phase;
    if (this.problem && this.problem.tone === tone) return this.problem.message;
    if (tone === "good") return count(apps.length, "application");
    return `${tally(apps)[tone]} of ${apps.length} ${tone === "silent" ? "unknown" : TITLES[tone].toLowerCase()}`;
  }
}

const survey = memo((/** @type {ClusterRow[]} */ clusters, /** @type {App[]} */ apps, /** @type {boolean} */ isStale) => {
  const byCluster = Map.groupBy(apps, (app) => app.cluster);
  const cells = clusters.map((cluster) => new ClusterCell(cluster, byCluster.get(cluster.name) ?? [], isStale));
  return {
    cells,
    counts: tally(cells),
    keys: [...new Set(clusters.flatMap(({ labels }) => Object.keys(labels)))].sort(),
    unwell: apps.filter(({ tone }) => tone !== "good" && tone !== "busy").sort((a, b) => worstFirst(a, b) || (a.key < b.key ? -1 : 1)),
  };
});

/** @param {ClusterCell[]} cells @param {string} label @param {string} words @param {string} tone */
function grouped(cells, label, words, tone) {
  const shown = matching(cells, words, (cell) => [cell.name, ...pairs(cell.labels)]).filter((cell) => !tone || cell.tone === tone);
  const without = label === UNGROUPED ? "All clusters" : `without ${label}`;
  const groups = [...Map.groupBy(shown, (cell) => cell.labels[label] || without)].sort(([a], [b]) => (a < b ? -1 : 1));
  const rest = groups.splice(GROUPS_MAX);
  if (rest.length > 0) groups.push([count(rest.length, "other value"), rest.flatMap(([, members]) => members)]);
  const cards = groups.map(([title, members]) => {
    const counts = tally(members);
    const shares = TONES.map((one) => counts[one] > 0 && h("span", { title: TITLES[one] }, status(number(counts[one]), one)));
    return h(
      members.length > NARROW_MAX ? "section.card.stack.wide" : "section.card.stack",
      { key: title },
      row(h("h2", {}, title), actions(shares)),
      cellsOf({ cells: members, total: shown.length, label: title }),
    );
  });
  return cards.length > 0 ? h("div.groups", {}, cards) : h("p.quiet", {}, "No cluster matches.");
}
const groups = memo(grouped);

function overview() {
  if (!live.applications.isLoaded) return loading();
  const { cells, counts, keys, unwell } = survey(live.clusters.all, live.applications.unsorted, live.isStale());
  if (cells.length === 0 && live.applications.all.length > 0)
    return [h("p.dim", {}, "This account sees no cluster."), section("Applications", appTable(live.applications.all.toSorted(worstFirst)))];
  if (cells.length === 0)
    return empty(
      "No clusters yet",
      "Add a cluster, and run the command that you get beside it. Its agent dials the hub: no port has to be opened.",
    );
  const usual = USUAL_LABELS.find((key) => keys.includes(key)) ?? UNGROUPED;
  const moving = live.rollouts.all.filter(isOpen);
  const totals = TONES.map((tone) => {
    const isChosen = param("tone") === tone;
    const total = [status(TITLES[tone], counts[tone] ? tone : "idle"), h(counts[tone] ? "strong" : "strong.dim", {}, number(counts[tone]))];
    return h("a", { href: here({ tone: isChosen ? "" : tone }), "aria-current": isChosen }, total);
  });
  /** @param {unknown[]} all @param {string} href */
  const more = (all, href) => all.length > URGENT_MAX && h("a", { href }, `and ${number(all.length - URGENT_MAX)} more`);
  return [
    h("nav.totals", { "aria-label": "Clusters by state" }, totals),
    row(
      search("Search clusters and labels"),
      choice(
        "Group by",
        "group",
        [...keys, UNGROUPED].filter((key) => key !== usual),
        usual,
      ),
    ),
    groups(cells, param("group") || usual, param("search"), param("tone")),
    moving.length > 0 && section("Rollouts", rolloutTable(moving.slice(0, URGENT_MAX)), more(moving, "/rollouts")),
    unwell.length > 0 && section("Worth a look", appTable(unwell.slice(0, URGENT_MAX)), more(unwell, "/applications?order=worst+first")),
  ];
}

export function fleet() {
  const size = `${count(live.clusters.all.length, "cluster")} · ${count(live.applications.unsorted.length, "application")}`;
  return [
    heading("Fleet", live.clusters.isLoaded && live.applications.isLoaded && size, addClusterButton()),
    unavailable(live.clusters) || overview(),
  ];
}

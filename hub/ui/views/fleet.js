// The fleet view: one cell per cluster, followed by rollouts, rollbacks and unhealthy Applications. A second tab shows the matrix.

import { pageOf, param, urlWith } from "../lib/address.js";
import { cellsOf } from "../lib/cells.js";
import { h } from "../lib/dom.js";
import { lazy } from "../lib/lazy.js";
import * as live from "../lib/live.js";
import {
  actions,
  choice,
  countByTone,
  empty,
  heading,
  loading,
  notice,
  row,
  search,
  section,
  status,
  tabs,
  unavailable,
} from "../lib/parts.js";
import { rooted } from "../lib/root.js";
import { widespreadFailures } from "../lib/services.js";
import {
  agentProblems,
  awaitsDrive,
  isOpen,
  phaseOf,
  TONE_TITLES,
  TONES,
  toneOf,
  tooOldProblem,
  worst,
  worstFirst,
} from "../lib/status.js";
import { memo } from "../lib/view.js";
import { count, filterBySearch, labelPairs, number } from "../lib/words.js";
import { appTable } from "./application-table.js";
import { addClusterButton } from "./join.js";
import { recentRollbacks, rolloutTable } from "./rollouts.js";
import { airGappedSites } from "./sites.js";

/** The maximum number of label values that get their own group. The remaining values share one group. */
const GROUPS_MAX = 48;
/** A group with more clusters than this takes up the full width of the view. */
const NARROW_MAX = 3500;
/** The maximum number of rows in each table below the grid. */
const TABLE_ROWS_MAX = 8;
/** Candidates for the default grouping label. The first label that any cluster has is used. */
const DEFAULT_GROUP_LABELS = ["region", "ring", "environment", "env", "tenant"];
const UNGROUPED = "(nothing)";
const BY_AGENT = "(agent version)";
/** The maximum number of services that the notice about widespread failures names. */
const FAILURES_MAX = 3;

const matrix = lazy(async () => (await import("./matrix.js")).matrix);

/**
 * Returns the worst tone that, together with the worse ones, covers at least half of the Applications.
 * @param {ApplicationRow[]} apps @returns {Tone}
 */
function prevailingTone(apps) {
  const counts = countByTone(apps);
  let covered = 0;
  for (const tone of TONES) {
    covered += counts[tone];
    if (2 * covered >= apps.length) return tone;
  }
  return "idle";
}

/** A cluster's cell in the grid. `href` and `note` are computed lazily, because only a few of thousands of cells ever need them. */
class ClusterCell {
  /** @param {ClusterRow} cluster @param {ApplicationRow[]} apps @param {boolean} isStale */
  constructor(cluster, apps, isStale) {
    this.name = cluster.name;
    this.labels = cluster.labels;
    this.agentVersion = cluster.object.status?.facts?.agentVersion ?? "";
    this.isTooOld = Boolean(tooOldProblem(cluster.object.status));
    this.apps = apps;
    this.phase = phaseOf(cluster);
    this.isStale = isStale;
    this.problem = agentProblems(cluster).at(0);
    const own = isStale ? "unknown" : worst([toneOf(this.phase), this.problem?.tone ?? "idle"]);
    /** @type {Tone} */
    this.tone = this.phase === "Pending" ? "idle" : worst([own, ...apps.map((app) => app.tone)]);
    // One failing service must not make its clusters look as if they were down.
    const base = this.tone === own || this.tone === "idle" ? this.tone : worst([own, prevailingTone(apps)]);
    this.baseTone = base === this.tone ? undefined : base;
  }

  get href() {
    return pageOf("clusters", this);
  }

  get note() {
    return this.agentVersion ? `${this.state} · agent ${this.agentVersion}` : this.state;
  }

  get state() {
    const { phase, tone, apps } = this;
    if (this.isStale) return `${phase} (stale)`;
    if (this.isTooOld) return "Agent too old";
    if (toneOf(phase) !== "good") return phase;
    if (this.problem && this.problem.tone === tone) return this.problem.message;
    if (tone === "good" && phase !== "Connected") return phase;
    if (tone === "good") return count(apps.length, "application");
    return `${countByTone(apps)[tone]} of ${apps.length} ${tone === "unknown" ? "unknown" : TONE_TITLES[tone].toLowerCase()}`;
  }
}

/** Counts the cells by the tone of their area, and by the tone of their stripe. @param {ClusterCell[]} cells */
function countCells(cells) {
  const [counts, partialCounts] = [countByTone([]), countByTone([])];
  for (const { tone, baseTone } of cells) {
    counts[baseTone ?? tone] += 1;
    if (baseTone) partialCounts[tone] += 1;
  }
  return { counts, partialCounts };
}

const summarizeFleet = memo(
  (/** @type {ClusterRow[]} */ clusters, /** @type {ApplicationRow[]} */ apps, /** @type {boolean} */ isStale) => {
    const appsOfCluster = Map.groupBy(apps, (app) => app.cluster);
    const cells = clusters.map((cluster) => new ClusterCell(cluster, appsOfCluster.get(cluster.name) ?? [], isStale));
    return {
      cells,
      ...countCells(cells),
      failures: widespreadFailures(apps),
      keys: [...new Set(clusters.flatMap(({ labels }) => Object.keys(labels)))].sort(),
      agentVersions: [...new Set(cells.map((cell) => cell.agentVersion))]
        .filter(Boolean)
        .sort((a, b) => b.localeCompare(a, "en", { numeric: true })),
      needAttention: apps
        .filter((app) => app.tone !== "good" && app.tone !== "busy" && !awaitsDrive(app))
        .sort((a, b) => worstFirst(a, b) || (a.key < b.key ? -1 : 1)),
    };
  },
);

/** @param {ClusterCell[]} cells @param {string} label @param {string} searchText @param {string} tone @param {string} agent */
function grouped(cells, label, searchText, tone, agent) {
  const shown = filterBySearch(cells, searchText, (cell) => [cell.name, ...labelPairs(cell.labels)]).filter(
    (cell) => (!tone || cell.tone === tone || cell.baseTone === tone) && (!agent || cell.agentVersion === agent),
  );
  const without = label === UNGROUPED ? "All clusters" : `without ${label}`;
  /** @param {ClusterCell} cell */
  const titleOf = (cell) => (label === BY_AGENT ? cell.agentVersion : cell.labels[label]) || without;
  const groups = [...Map.groupBy(shown, titleOf)].sort(([a], [b]) => (a < b ? -1 : 1));
  const rest = groups.splice(GROUPS_MAX);
  if (rest.length > 0) groups.push([count(rest.length, "other value"), rest.flatMap(([, members]) => members)]);
  const cards = groups.map(([title, members]) => {
    const { counts, partialCounts } = countCells(members);
    const shares = TONES.map((one) => {
      const parts = [counts[one] > 0 && number(counts[one]), partialCounts[one] > 0 && `${number(partialCounts[one])} partly`];
      const label = parts.filter(Boolean).join(" + ");
      return label && h("span", { title: TONE_TITLES[one] }, status(label, one));
    });
    return h(
      members.length > NARROW_MAX ? "section.card.stack.wide" : "section.card.stack",
      { key: title },
      row(h("h2", {}, title), actions(shares)),
      cellsOf({ cells: members, total: shown.length, label: title }),
    );
  });
  return cards.length > 0 ? h("div.groups", {}, cards) : h("p.quiet", {}, "No matching clusters.");
}
const groups = memo(grouped);

/** Renders a notice that names the services that fail on several clusters. @param {{name: string, clusters: number}[]} failures */
function failuresNotice([first, ...rest]) {
  if (!first) return undefined;
  const others = rest.slice(0, FAILURES_MAX - 1).map(({ name, clusters }) => `${name} on ${number(clusters)}`);
  if (rest.length > others.length) others.push(`${number(rest.length - others.length)} more`);
  const open = h("a.button", { href: rooted("/clusters?tab=by+application&show=problems") }, "Show by application");
  return notice(
    "bad",
    `${first.name} is failing on ${count(first.clusters, "cluster")}`,
    others.length > 0 && `Also: ${others.join(", ")}`,
    open,
  );
}

function overview() {
  if (!live.applications.isLoaded) return loading();
  const summary = summarizeFleet(live.clusters.all, live.applications.unsorted, live.isStale());
  const { cells, keys } = summary;
  if (cells.length === 0 && live.applications.all.length > 0)
    return [
      h("p.dim", {}, "No clusters are visible to your account."),
      section("Applications", appTable(live.applications.all.toSorted(worstFirst))),
    ];
  if (cells.length === 0)
    return empty(
      "No clusters yet",
      "Add a cluster, then run the join command to start its agent. The agent connects to the hub, so the cluster needs no open inbound port.",
    );
  const defaultLabel = DEFAULT_GROUP_LABELS.find((key) => keys.includes(key));
  return tabs("tab", {
    "By cluster": () => h("div.view", {}, byCluster(summary, defaultLabel)),
    "By application": () => matrix({ clusterLabels: keys, defaultLabel }),
  });
}

/** @param {ReturnType<typeof summarizeFleet>} summary */
function byCluster({ cells, counts, partialCounts, failures, keys, agentVersions, needAttention }, defaultLabel = UNGROUPED) {
  const activeRollouts = live.rollouts.all.filter(isOpen);
  const rollbacks = recentRollbacks(live.rollouts.all);
  const totals = TONES.map((tone) => {
    const isChosen = param("tone") === tone;
    const partly = partialCounts[tone] > 0 && h(`small.${tone}`, {}, ` + ${number(partialCounts[tone])} partly`);
    const amount = h(counts[tone] ? "strong" : "strong.dim", {}, number(counts[tone]), partly);
    const total = [status(TONE_TITLES[tone], counts[tone] || partly ? tone : "idle"), amount];
    return h("a", { href: urlWith({ tone: isChosen ? "" : tone }), "aria-current": isChosen }, total);
  });
  /** @param {unknown[]} all @param {string} path */
  const more = (all, path) =>
    all.length > TABLE_ROWS_MAX && h("a", { href: rooted(path) }, `and ${number(all.length - TABLE_ROWS_MAX)} more`);
  return [
    h("nav.totals", { "aria-label": "Clusters by state" }, totals),
    failuresNotice(failures),
    row(
      search("Search clusters and labels"),
      choice("Agent version", "agent", agentVersions),
      choice(
        "Group by",
        "group",
        [...keys, BY_AGENT, UNGROUPED].filter((key) => key !== defaultLabel),
        defaultLabel,
      ),
    ),
    groups(cells, param("group") || defaultLabel, param("search"), param("tone"), param("agent")),
    activeRollouts.length > 0 &&
      section("Rollouts", rolloutTable(activeRollouts.slice(0, TABLE_ROWS_MAX)), more(activeRollouts, "/rollouts")),
    rollbacks.length > 0 && section("Rollbacks", rolloutTable(rollbacks.slice(0, TABLE_ROWS_MAX)), more(rollbacks, "/rollouts")),
    airGappedSites(live.clusters.all),
    needAttention.length > 0 &&
      section(
        "Applications that need attention",
        appTable(needAttention.slice(0, TABLE_ROWS_MAX)),
        more(needAttention, "/applications?order=worst+first"),
      ),
  ];
}

export function fleet() {
  const size = `${count(live.clusters.all.length, "cluster")} · ${count(live.applications.unsorted.length, "application")}`;
  return [
    heading("Fleet", live.clusters.isLoaded && live.applications.isLoaded && size, addClusterButton()),
    unavailable(live.clusters) || overview(),
  ];
}

// The fleet by application: a matrix that shows the version and the status of each service in each region, rollout step or cluster.

import { pageOf, param, urlWith } from "../lib/address.js";
import { searchApplications } from "../lib/application-search.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { BY_CLUSTER, BY_PROJECT, BY_SET, BY_STEP, columnsOf, rowsOf, versionsIn } from "../lib/matrix-model.js";
import { actions, choice, empty, icon, loading, notice, paged, row, search, table, tags } from "../lib/parts.js";
import { TONE_TITLES, worst, worstFirst } from "../lib/status.js";
import { define, every, memo, View } from "../lib/view.js";
import { count, number } from "../lib/words.js";
import { COLUMNS, deployedRevisions } from "./application-table.js";

/** @import {MatrixColumn, MatrixRow} from "../lib/matrix-model.js" */
/** @typedef {{rows: MatrixRow[], columns: MatrixColumn[], columnOf: (app: ApplicationRow) => string}} Model */

/** The maximum number of versions that a cell names. */
const VERSIONS_MAX = 2;
/** The minimum interval between two requests for the steps of all Applications. */
const STEPS_SECONDS = 15;
const SHOWN = { problems: "problems", mixed: "mixed versions" };

const labelKeys = memo((/** @type {ApplicationRow[]} */ apps) => [...new Set(apps.flatMap(({ labels }) => Object.keys(labels)))].sort());
const allRows = memo(rowsOf);

/**
 * Builds the matrix for the query parameters. The unused arguments make `memo` build it again when the lists change.
 * @param {ApplicationRow[]} apps @param {string} grouping @param {string} query @param {unknown} _inventory @param {unknown} _clusters
 * @returns {Model}
 */
function buildModel(apps, grouping, query, _inventory, _clusters) {
  const { search: text = "", rows: rowGrouping = "", show } = Object.fromEntries(new URLSearchParams(query));
  let rows = allRows(apps, rowGrouping);
  if (text.trim()) {
    const found = new Set(searchApplications(apps, text));
    const isNamed = (/** @type {MatrixRow} */ one) => one.title.toLowerCase().includes(text.trim().toLowerCase());
    rows = rows.flatMap((one) => {
      const members = isNamed(one) ? one.apps : one.apps.filter((app) => found.has(app));
      return members.length > 0 ? { ...one, apps: members, tone: worst(members.map(({ tone }) => tone)) } : [];
    });
  }
  if (show === SHOWN.problems) rows = rows.filter(({ tone }) => tone !== "good" && tone !== "busy");
  if (show === SHOWN.mixed) rows = rows.filter((one) => new Set(one.apps.map(versionsIn(one)).map(({ name }) => name)).size > 1);
  return {
    rows,
    ...columnsOf(
      rows.flatMap((one) => one.apps),
      grouping,
    ),
  };
}
const modelOf = memo(buildModel);

/** @typedef {{clusterLabels: string[], defaultLabel?: string}} Props */

/** @extends {View<Props>} */
class Matrix extends View {
  render() {
    const apps = live.applications.unsorted;
    if (apps.length === 0)
      return empty("No applications yet", "This view shows the version of each application in each region or rollout step.");
    const { clusterLabels, defaultLabel = BY_CLUSTER } = this.props;
    const grouping = param("columns") || defaultLabel;
    // A new rollout can move an Application to another step without changing the Application, so the watch does not report that.
    const gated = () => live.rollouts.unsorted.flatMap(({ key, object }) => (object.status?.number === undefined ? [] : key));
    const isByStep = grouping === BY_STEP;
    const load = () => live.loadInventory(isByStep ? gated().sort().join() : undefined);
    const { error } = this.request("inventory", load, isByStep && every(STEPS_SECONDS));
    const failure = error && notice("warn", "Failed to load the versions", error.message);
    if (!live.inventory.isLoaded) return failure || loading();
    const model = modelOf(apps, grouping, location.search, live.inventory.unsorted, live.clusters.unsorted);
    if (param("row")) return [failure, members(model)];
    const groupings = [BY_STEP, BY_CLUSTER, ...clusterLabels].filter((one) => one !== defaultLabel);
    return [
      failure,
      row(
        search("Search applications and images"),
        choice("Columns", "columns", groupings, defaultLabel),
        choice("Rows", "rows", [BY_SET, BY_PROJECT, ...labelKeys(apps)], "application"),
        actions(choice("Show", "show", Object.values(SHOWN))),
      ),
      model.rows.length > 0 ? grid(model, live.isStale()) : h("p.quiet", {}, "No matching applications."),
    ];
  }
}

export const matrix = define("wl-matrix", Matrix);

const grid = memo((/** @type {Model} */ { rows, columns, columnOf }, /** @type {boolean} */ isStale) => {
  /** @param {MatrixRow} one */
  const line = (one) => {
    const [cells, versionOf] = [Map.groupBy(one.apps, columnOf), versionsIn(one)];
    /** @param {ApplicationRow[]} apps @param {string} column */
    const hrefOf = (apps, column) => (apps.length === 1 ? pageOf("applications", apps[0]) : urlWith({ row: one.title, column }));
    return h(
      "tr",
      { key: one.title },
      h("th", { scope: "row" }, h("a", { href: hrefOf(one.apps, "") }, one.title)),
      columns.map(({ id }) => {
        const apps = cells.get(id);
        return h(
          "td",
          {},
          apps ? cell(apps, apps.map(versionOf), hrefOf(apps, id), isStale) : h("span.absent", { title: "No Application" }, "–"),
        );
      }),
    );
  };
  const head = h(
    "tr",
    {},
    h("th", { scope: "col" }, "Application"),
    columns.map(({ title }) => h("th", { scope: "col", style: `width: ${100 / columns.length}%` }, title)),
  );
  return paged(rows, (some) =>
    h("div.table.matrix", { tabindex: 0 }, h("table", {}, h("thead", {}, head), h("tbody", {}, some.map(line)))),
  );
});

/** @param {ApplicationRow[]} apps @param {{name: string, revision: string}[]} versions @param {string} href @param {boolean} isStale */
function cell(apps, versions, href, isStale) {
  const reported = worst(apps.map((app) => app.tone));
  const tone = isStale ? worst([reported, "unknown"]) : reported;
  const groups = [...Map.groupBy(versions, ({ name }) => name)].sort(([a, as], [b, bs]) => bs.length - as.length || (a < b ? -1 : 1));
  const lines = groups.slice(0, VERSIONS_MAX).map(([name, same]) => {
    const all = [...new Set(same.map(({ revision }) => revision))].filter((revision) => revision && revision !== name);
    return h(
      "span.version",
      { title: [name, ...all.slice(0, VERSIONS_MAX)].join("\n") },
      h(name ? "strong" : "span.dim", {}, name || "not deployed"),
      all.length > 0 && h("code.dim", {}, all.length > 1 ? `${all.length} revisions` : all[0]),
      groups.length > 1 && h("span.dim", {}, `×${number(same.length)}`),
    );
  });
  const affected = apps.filter((app) => app.tone === reported).length;
  const share = apps.length === 1 ? "" : reported === "good" ? `${number(affected)} ` : `${number(affected)} of ${number(apps.length)} `;
  const state = reported === "unknown" || reported === "idle" ? "unknown" : TONE_TITLES[reported].toLowerCase();
  const more = groups.length > VERSIONS_MAX && ` · ${count(groups.length - VERSIONS_MAX, "more version")}`;
  return h(`a.cell.${tone}`, { href }, lines, h("small", {}, icon(tone), share, state, isStale && " (stale)", more));
}

/** Renders the Applications of the selected row or cell. */
const members = memo((/** @type {Model} */ { rows, columns, columnOf }) => {
  const selected = rows.find(({ title }) => title === param("row"));
  const column = columns.find(({ id }) => id === param("column"));
  const apps = (selected?.apps ?? []).filter((app) => !param("column") || columnOf(app) === param("column"));
  const byKey = new Map(apps.map((app) => [app.key, app]));
  const inOrder = live.sorted([...byKey.keys()]).flatMap((key) => byKey.get(key) ?? []);
  /** @type {Column<ApplicationRow>[]} */
  const running = [
    ["Images", (app) => tags(live.inventory.withKey(app.key)?.images ?? [])],
    ["Deployed revision", deployedRevisions, "minor"],
    ["Step", (app) => live.inventory.withKey(app.key)?.step, "minor"],
  ];
  const title = h("h2", {}, param("row"), param("column") && ` · ${column?.title ?? param("column")}`);
  const back = h("a.button", { href: urlWith({ row: "", column: "" }) }, "All applications");
  return [
    row(title, h("span.dim", {}, count(apps.length, "application")), actions(back)),
    table(inOrder.sort(worstFirst), [...COLUMNS.slice(0, 4), ...running]),
  ];
});

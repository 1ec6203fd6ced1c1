// The list of Applications, as a table or tiles, with search, filters and bulk actions.

import { param } from "../lib/address.js";
import { h } from "../lib/dom.js";
import { newButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { actions, button, choice, empty, heading, paged, revisions, row, search, status, table, unavailable } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { worstFirst } from "../lib/status.js";
import { define, memo, View } from "../lib/view.js";
import { filterBySearch, labelPairs, number } from "../lib/words.js";
import { appLink, COLUMNS, lastSync } from "./application-table.js";
import { createApplication, operationButtons } from "./operations.js";

const HEALTHS = ["Healthy", "Progressing", "Degraded", "Suspended", "Missing", "Unknown"];
const SYNCS = ["Synced", "OutOfSync", "Unknown"];

const EXAMPLE = {
  apiVersion: "argoproj.io/v1alpha1",
  kind: "Application",
  metadata: { name: "shop" },
  spec: {
    project: "default",
    source: { repoURL: "https://git.example.com/gitops.git", path: "shop" },
    destination: { name: "east", namespace: "shop" },
  },
};

const projects = memo((/** @type {ApplicationRow[]} */ apps) => [...new Set(apps.map((app) => app.project))].sort());

const filtered = memo((/** @type {ApplicationRow[]} */ apps, /** @type {string} */ query, /** @type {ClusterRow[]} */ _clusters) => {
  const { search: searchText = "", health, sync, proj, cluster, namespace, order } = Object.fromEntries(new URLSearchParams(query));
  /**
   * Returns whether a value passes a filter. In Argo CD links, a filter can be a comma-separated list.
   * @param {string | undefined} wanted @param {string} [value]
   */
  const fits = (wanted, value) => !wanted || wanted.split(",").some((one) => one === value);
  const chosen = apps.filter(
    (app) =>
      fits(health, app.health) &&
      fits(sync, app.sync) &&
      fits(proj, app.project) &&
      fits(namespace, app.destination) &&
      (fits(cluster, app.cluster) || fits(cluster, app.target)),
  );
  const found = filterBySearch(chosen, searchText, (app) => [
    app.name,
    app.cluster,
    app.destination,
    ...labelPairs(app.labels),
    ...labelPairs(live.clusters.find({ name: app.cluster })?.labels ?? {}),
  ]);
  return order ? found.sort(worstFirst) : found;
});

/** @extends {View<{}>} */
class Applications extends View {
  /** @type {Set<string>} */
  #selected = new Set();

  render() {
    const { all } = live.applications;
    const shown = filtered(all, location.search, live.clusters.all);
    const size = shown.length === all.length ? number(all.length) : `${number(shown.length)} of ${number(all.length)}`;
    const emptyState =
      all.length === 0 &&
      empty(
        "No applications yet",
        "An Application deploys a directory of a Git repository to a cluster. Create one here, or apply your existing Argo CD manifests.",
      );
    return [
      heading(
        "Applications",
        size,
        may("create", "applications") && button("New application", createApplication),
        newButton("From YAML", "applications", EXAMPLE),
      ),
      unavailable(live.applications) || emptyState || this.#list(shown),
    ];
  }

  /** @param {ApplicationRow[]} shown */
  #list(shown) {
    // Bulk actions never apply to selected Applications that a filter hides.
    const chosen = shown.filter(({ key }) => this.#selected.has(key));
    const selectAll = h(
      "label.checkbox",
      {},
      this.#box(shown, "Select all"),
      chosen.length > 0 ? `${number(chosen.length)} selected` : "Select all",
    );
    return [
      row(
        search("Search names, clusters and labels"),
        choice("Health", "health", HEALTHS),
        choice("Sync", "sync", SYNCS),
        choice("Project", "proj", projects(live.applications.all)),
        param("cluster") && choice("Cluster", "cluster", []),
        param("namespace") && choice("Namespace", "namespace", []),
        actions(choice("Order", "order", ["worst first"], "by name"), choice("View", "view", ["tiles"], "table")),
      ),
      h("div.row.selection", {}, selectAll, operationButtons(chosen)),
      param("view") === "tiles" && shown.length > 0
        ? paged(shown, (some) =>
            h(
              "div.tiles",
              {},
              some.map((app) => this.#tile(app)),
            ),
          )
        : table(shown, [["Selected", (app) => this.#box([app], `Select ${app.name}`), "bare"], ...COLUMNS]),
    ];
  }

  /** @param {ApplicationRow} app */
  #tile(app) {
    return h(
      `div.card.tile.stack.${app.tone}`,
      { key: app.key },
      row(h("strong", {}, appLink(app)), actions(this.#box([app], `Select ${app.name}`))),
      row(status(app.health), status(app.sync), status(app.activity)),
      h("div.row.dim", {}, app.cluster, revisions(app.revisions), actions(lastSync(app))),
    );
  }

  /** @param {ApplicationRow[]} apps @param {string} label */
  #box(apps, label) {
    const checked = apps.length > 0 && apps.every(({ key }) => this.#selected.has(key));
    const onchange = () => {
      for (const { key } of apps) this.#selected[checked ? "delete" : "add"](key);
      this.draw();
    };
    return h("input", { type: "checkbox", "aria-label": label, checked, disabled: apps.length === 0, onchange });
  }
}

export const applications = define("wl-applications", Applications);

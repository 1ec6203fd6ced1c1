// All Applications, as a table or as tiles: search, filters, and operations on many at a time.

import { param } from "../lib/address.js";
import { h } from "../lib/dom.js";
import { newButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { actions, button, choice, empty, heading, paged, revisions, row, search, status, table, unavailable } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { worstFirst } from "../lib/status.js";
import { define, memo, View } from "../lib/view.js";
import { matching, number, pairs } from "../lib/words.js";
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

const projects = memo((/** @type {App[]} */ apps) => [...new Set(apps.map((app) => app.project))].sort());

const filtered = memo((/** @type {App[]} */ apps, /** @type {string} */ query, /** @type {ClusterRow[]} */ _clusters) => {
  const { search: words = "", health, sync, proj, cluster, namespace, order } = Object.fromEntries(new URLSearchParams(query));
  /** Argo CD's links name several, with commas. @param {string | undefined} wanted @param {string} [value] */
  const fits = (wanted, value) => !wanted || wanted.split(",").some((one) => one === value);
  const chosen = apps.filter(
    (app) =>
      fits(health, app.health) &&
      fits(sync, app.sync) &&
      fits(proj, app.project) &&
      fits(namespace, app.destination) &&
      (fits(cluster, app.cluster) || fits(cluster, app.target)),
  );
  const found = matching(chosen, words, (app) => [
    app.name,
    app.cluster,
    app.destination,
    ...pairs(app.labels),
    ...pairs(live.clusters.find({ name: app.cluster })?.labels ?? {}),
  ]);
  return order ? found.sort(worstFirst) : found;
});

/** @extends {View<{}>} */
class Applications extends View {
  /** @type {Set<string>} */
  #ticked = new Set();

  render() {
    const { all } = live.applications;
    const shown = filtered(all, location.search, live.clusters.all);
    const size = shown.length === all.length ? number(all.length) : `${number(shown.length)} of ${number(all.length)}`;
    const first =
      all.length === 0 &&
      empty(
        "No applications yet",
        "An Application puts a folder of a Git repository into a cluster. Make one here, or apply Argo CD's manifests as they are.",
      );
    return [
      heading(
        "Applications",
        size,
        may("create", "applications") && button("New application", createApplication),
        newButton("From YAML", "applications", EXAMPLE),
      ),
      unavailable(live.applications) || first || this.#list(shown),
    ];
  }

  /** @param {App[]} shown */
  #list(shown) {
    // What a filter hides is never acted on.
    const chosen = shown.filter(({ key }) => this.#ticked.has(key));
    const tickAll = h(
      "label.tick",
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
      h("div.row.selection", {}, tickAll, operationButtons(chosen)),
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

  /** @param {App} app */
  #tile(app) {
    return h(
      `div.card.tile.stack.${app.tone}`,
      { key: app.key },
      row(h("strong", {}, appLink(app)), actions(this.#box([app], `Select ${app.name}`))),
      row(status(app.health), status(app.sync), status(app.activity)),
      h("div.row.dim", {}, app.cluster, revisions(app.revisions), actions(lastSync(app))),
    );
  }

  /** @param {App[]} apps @param {string} label */
  #box(apps, label) {
    const checked = apps.length > 0 && apps.every(({ key }) => this.#ticked.has(key));
    const onchange = () => {
      for (const { key } of apps) this.#ticked[checked ? "delete" : "add"](key);
      this.draw();
    };
    return h("input", { type: "checkbox", "aria-label": label, checked, disabled: apps.length === 0, onchange });
  }
}

export const applications = define("wl-applications", Applications);

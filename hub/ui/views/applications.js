// The list of Applications, as a table or tiles, with search, filters and bulk actions.

import { param, setParams } from "../lib/address.js";
import { countValues, FILTERS, filterApplications, searchApplications } from "../lib/application-search.js";
import { h } from "../lib/dom.js";
import { newButton } from "../lib/editor.js";
import { favouriteButton, favourites, starIcon } from "../lib/favourites.js";
import { filter } from "../lib/filter.js";
import * as live from "../lib/live.js";
import { actions, button, choice, empty, heading, loading, notice, paged, row, search, status, table, unavailable } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { worstFirst } from "../lib/status.js";
import { define, memo, View } from "../lib/view.js";
import { number } from "../lib/words.js";
import { appLink, COLUMNS, deployedRevisions, lastSync, SOURCE_COLUMN, syncStatuses } from "./application-table.js";
import { newFreezeButton } from "./freeze-list.js";
import { createApplication } from "./new-application.js";
import { operationButtons } from "./operations.js";

/** The query parameter that shows only favourites, as in Argo CD. */
const FAVOURITES = "showFavorites";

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

/**
 * Returns the Applications that match the search, before the filters apply. The unused arguments make `memo` search again when the lists
 * change.
 * @param {ApplicationRow[]} apps @param {string} text @param {Set<string> | false} only @param {unknown} _clusters @param {unknown} _inventory
 */
const findCandidates = (apps, text, only, _clusters, _inventory) =>
  searchApplications(only ? apps.filter(({ key }) => only.has(key)) : apps, text);
const candidatesOf = memo(findCandidates);

const filtered = memo((/** @type {ApplicationRow[]} */ apps, /** @type {string} */ query, /** @type {unknown} */ _inventory) => {
  const params = new URLSearchParams(query);
  const found = filterApplications(apps, params);
  return params.get("order") ? found.toSorted(worstFirst) : found;
});

const countsOf = memo(
  (/** @type {ApplicationRow[]} */ apps, /** @type {string} */ query, /** @type {string} */ name, /** @type {unknown} */ _inventory) =>
    countValues(apps, new URLSearchParams(query), name),
);

/** Returns whether the results depend on the sources and images of the Applications. */
const needsInventory = () =>
  Boolean(param("search").trim()) || Object.entries(FILTERS).some(([name, { needsInventory }]) => needsInventory && param(name));

/** @extends {View<{}>} */
class Applications extends View {
  /** @type {Set<string>} */
  #selected = new Set();
  /** Whether the user has opened a filter that lists values of the inventory. */
  #hasOpenedInventory = false;

  render() {
    const { all } = live.applications;
    const only = param(FAVOURITES) === "true" && favourites();
    const candidates = candidatesOf(all, param("search"), only, live.clusters.unsorted, live.inventory.unsorted);
    const shown = filtered(candidates, location.search, live.inventory.unsorted);
    const isWanted = all.length > 0 && (needsInventory() || this.#hasOpenedInventory);
    const error = isWanted ? this.request("inventory", () => live.loadInventory()).error : undefined;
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
        all.length > 0 && newFreezeButton(),
        may("create", "applications") && button("New application", createApplication),
        newButton("From YAML", "applications", EXAMPLE),
      ),
      unavailable(live.applications) || emptyState || [this.#controls(candidates, error), this.#list(shown, error)],
    ];
  }

  /** @param {ApplicationRow[]} candidates @param {Error | undefined} error the reason why the inventory is unavailable */
  #controls(candidates, error) {
    const filters = Object.entries(FILTERS).map(([name, { label, known, needsInventory }]) => {
      const counts = () => {
        this.#hasOpenedInventory ||= Boolean(needsInventory);
        if (needsInventory && !live.inventory.isLoaded) return error?.message ?? "Loading…";
        return countsOf(candidates, location.search, name, live.inventory.unsorted);
      };
      return filter({ label, name, counts, show: known && status }, name);
    });
    const isOnlyFavourites = param(FAVOURITES) === "true";
    const onclick = () => setParams({ [FAVOURITES]: isOnlyFavourites ? "" : "true" });
    const names = [...Object.keys(FILTERS), FAVOURITES];
    const clear = () => setParams(Object.fromEntries(names.map((name) => [name, ""])));
    return h(
      "div.stack",
      {},
      h(
        "div.row.wide-search",
        {},
        search("Search names, labels, repositories, paths and images"),
        actions(choice("Order", "order", ["worst first"], "by name"), choice("View", "view", ["tiles"], "table")),
      ),
      row(
        h("button.toggle", { type: "button", "aria-pressed": isOnlyFavourites, onclick }, starIcon(), "Favourites"),
        filters,
        names.some(param) && button("Clear filters", clear, "plain"),
      ),
      error && notice("warn", "Repositories, paths and images cannot be searched", error.message),
    );
  }

  /** @param {ApplicationRow[]} shown @param {Error | undefined} error the reason why the inventory is unavailable */
  #list(shown, error) {
    const isIncomplete = needsInventory() && !live.inventory.isLoaded && !error;
    if (isIncomplete && shown.length === 0) return loading();
    if (param(FAVOURITES) === "true" && favourites().size === 0)
      return empty("No favourites yet", "Select the star next to an Application to add it. Favourites are stored in this browser.");
    // Bulk actions never apply to selected Applications that a filter hides.
    const chosen = shown.filter(({ key }) => this.#selected.has(key));
    const selectAll = h(
      "label.checkbox",
      {},
      this.#box(shown, "Select all"),
      chosen.length > 0 ? `${number(chosen.length)} selected` : "Select all",
    );
    // Show the fields that a search may have matched, instead of the namespace and the project.
    const columns = needsInventory() ? COLUMNS.toSpliced(4, 2, SOURCE_COLUMN) : COLUMNS;
    return [
      h(
        "div.row.selection",
        {},
        selectAll,
        operationButtons(chosen),
        isIncomplete && actions(h("span.dim", {}, "Searching sources and images…")),
      ),
      param("view") === "tiles" && shown.length > 0
        ? paged(shown, (some) =>
            h(
              "div.tiles",
              {},
              some.map((app) => this.#tile(app)),
            ),
          )
        : table(shown, [
            ["Selected", (app) => this.#box([app], `Select ${app.name}`), "bare"],
            ["Favourite", favouriteButton, "bare favourite"],
            ...columns,
          ]),
    ];
  }

  /** @param {ApplicationRow} app */
  #tile(app) {
    return h(
      `div.card.tile.stack.${app.tone}`,
      { key: app.key },
      row(h("strong", {}, appLink(app)), actions(favouriteButton(app), this.#box([app], `Select ${app.name}`))),
      row(status(app.health), syncStatuses(app)),
      h("div.row.dim", {}, app.cluster, deployedRevisions(app), actions(lastSync(app))),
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

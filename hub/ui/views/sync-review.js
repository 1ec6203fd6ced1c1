// The part of the sync dialog that shows the revision and the resources that a sync would change, and lets the user select resources.

import * as api from "../lib/api.js";
import { valuesOf } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { parseState } from "../lib/manifest.js";
import { actions, button, notice, row, status } from "../lib/parts.js";
import { asArray, revisionsOf, sourcesOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { messageOf, number } from "../lib/words.js";
import { revisionLinks } from "./links.js";

/** The maximum number of listed resources. The others can be found with the filter. */
const ROWS_MAX = 200;
/** The interval between redraws. Dialogs are outside the page, so its redraws do not reach them. */
const TICK_MS = 500;
/** The tone of each effect that a sync can have on a resource, in the order in which resources are listed. */
const EFFECTS = /** @type {const} */ ({ Prune: "bad", Keep: "idle", Create: "good", Update: "warn", Hook: "busy", Unchanged: "idle" });

/** @typedef {keyof typeof EFFECTS} Effect */
/** @typedef {{id: string, key: Api.ResourceKey, effect: Effect, note?: string}} Change */

/** @param {Api.ResourceKey} resource @param {Effect} effect @param {string} [note] @returns {Change} */
function changeOf({ group = "", kind, namespace = "", name }, effect, note) {
  return { id: [group, kind, namespace, name].join("/"), key: { group, kind, namespace, name }, effect, note };
}

/** @param {Api.ResourceDiff} diff @param {string[]} applicationOptions */
function changeOfDiff(diff, applicationOptions) {
  if (diff.hook) return changeOf(diff, "Hook");
  if (diff.withheld) return changeOf(diff, diff.targetState === "null" ? "Prune" : "Update", "not compared");
  if (diff.targetState !== "null") return changeOf(diff, diff.liveState === "null" ? "Create" : diff.modified ? "Update" : "Unchanged");
  const own = parseState(diff.liveState)?.metadata.annotations?.["argocd.argoproj.io/sync-options"] ?? "";
  const option = [...own.split(",").map((one) => one.trim()), ...applicationOptions].find((one) => one.startsWith("Prune="));
  return option === "Prune=false" ? changeOf(diff, "Keep", option) : changeOf(diff, "Prune", option === "Prune=confirm" ? option : "");
}

/** @param {Api.ResourceStatus} reported */
function changeOfStatus(reported) {
  if (reported.hook || reported.requiresPruning) return changeOf(reported, reported.hook ? "Hook" : "Prune");
  return changeOf(reported, reported.status === "Synced" ? "Unchanged" : reported.health?.status === "Missing" ? "Create" : "Update");
}

/** The version of an Application that the dialog shows, and the user's selection of its resources. */
export class SyncReview {
  /** Undefined while they are loading. @type {Change[] | undefined} */
  changes;
  /** The reason why `changes` comes from the last status report and not from the agent. */
  problem = "";

  /** @param {ApplicationRow} app @param {Api.Application} fullApp @param {Api.ResourceKey} [only] the initial selection */
  constructor(app, fullApp, only) {
    this.app = app;
    this.fullApp = fullApp;
    this.revisions = app.revisions;
    /** The selected resources by ID. Undefined selects the whole Application. @type {Map<string, Api.ResourceKey> | undefined} */
    this.selected = only && new Map([[changeOf(only, "Update").id, only]]);
  }

  async load() {
    const options = asArray(this.fullApp.spec.syncPolicy?.syncOptions);
    const changes = await api.subresource("GET", "applications", this.app, "managedresources").then(
      ({ items }) => {
        this.problem = "";
        const existing = asArray(items).filter(
          (diff) => diff.targetState !== "null" || (!diff.hook && (diff.withheld || diff.liveState !== "null")),
        );
        return existing.map((diff) => changeOfDiff(diff, options));
      },
      (error) => {
        this.problem = messageOf(error);
        return asArray(this.fullApp.status?.resources).map(changeOfStatus);
      },
    );
    const order = Object.keys(EFFECTS);
    this.changes = changes.sort((a, b) => order.indexOf(a.effect) - order.indexOf(b.effect));
  }

  /** Switches to the current version of the Application. */
  async reload() {
    const fullApp = await api.get("applications", this.app);
    Object.assign(this, { fullApp, revisions: revisionsOf(fullApp.status?.sync), changes: undefined });
    await this.load();
  }

  /** Makes the hub poll Git, so that a commit that was just pushed is offered. The hub also checks Git when it accepts the sync. */
  poll() {
    api.annotate("applications", this.app, { "argocd.argoproj.io/refresh": "normal" }).catch(() => {});
  }

  /** @param {Change} change */
  isSelected = ({ id, effect }) => !this.selected || (effect !== "Hook" && this.selected.has(id));

  /** @param {(change: Change) => boolean} isWanted */
  select(isWanted) {
    const selectable = asArray(this.changes).filter(({ effect }) => effect !== "Hook");
    const wanted = selectable.filter(isWanted);
    this.selected = wanted.length === selectable.length ? undefined : new Map(wanted.map(({ id, key }) => [id, key]));
  }

  /** Returns the `resources` of the sync request. */
  resources() {
    if (this.selected?.size === 0) throw new Error("No resources are selected. Select at least one resource.");
    return this.selected && [...this.selected.values()];
  }
}

/** @typedef {{review: SyncReview}} Props */

/** @extends {View<Props>} */
class ReviewView extends View {
  #timer = 0;
  #filter = "";
  #redraw = () => this.draw();

  connectedCallback() {
    this.#timer = setInterval(this.#redraw, TICK_MS);
    this.closest("form")?.addEventListener("input", this.#redraw);
    this.props.review.poll();
    this.props.review.load().then(this.#redraw);
    this.draw();
  }

  disconnectedCallback() {
    clearInterval(this.#timer);
  }

  render() {
    const { review } = this.props;
    const form = this.closest("form");
    const options = form ? valuesOf(form) : {};
    const shown = revisionLinks({ sources: sourcesOf(review.fullApp.spec), revisions: review.revisions });
    const other = "The list shows the changes of the target revision. Use a dry run to preview the revision that you entered.";
    return [
      options.revision ? notice("warn", "You are syncing another revision", other) : this.#outdatedNotice(),
      shown && h("p", {}, "Changes at revision ", shown),
      review.problem && notice("warn", "This list is from the last status report", review.problem),
      review.changes ? this.#list(review.changes, options) : h("p.quiet", { "aria-busy": true }, "Comparing with the cluster…"),
    ];
  }

  /** @returns {Content} */
  #outdatedNotice() {
    const { review } = this.props;
    const now = live.applications.find(review.app);
    if (!now) return false;
    const generation = this.request("generation", () => api.get("applications", now), now.version).value?.metadata.generation ?? 0;
    const isModified = generation > (review.fullApp.metadata.generation ?? 0);
    if (!isModified && String(now.revisions) === String(review.revisions)) return false;
    // After a failure, the notice and its button remain.
    const reload = () =>
      review
        .reload()
        .then(() => this.dispatchEvent(new Event("reviewed", { bubbles: true })))
        .then(this.#redraw, this.#redraw);
    const title = isModified ? "The Application has changed" : "A newer revision is available";
    return notice("warn", title, "Review the changes before you sync.", button("Review", reload));
  }

  /** @param {Change[]} changes @param {Record<string, string>} options the dialog's checkboxes */
  #list(changes, options) {
    const { review } = this.props;
    if (changes.length === 0) return h("p.quiet", {}, "No resources have been reported yet.");
    /** @param {Change} change @returns {Change} */
    const withOptions = (change) => {
      if (change.effect === "Prune" && !options.prune) return { ...change, effect: "Keep", note: "Prune is off" };
      return change.effect === "Hook" && options.applyOnly ? { ...change, note: "skipped" } : change;
    };
    const all = changes.map(withOptions);
    const totals = [...Map.groupBy(all.filter(review.isSelected), ({ effect }) => effect)];
    const found = all.filter(({ key }) => `${key.kind} ${key.namespace}/${key.name}`.toLowerCase().includes(this.#filter));
    /** @param {string} label @param {(change: Change) => boolean} isWanted */
    const choose = (label, isWanted) => button(label, () => this.#select(isWanted), "plain");
    /** @param {{target: HTMLInputElement}} event */
    const oninput = ({ target }) => {
      this.#filter = target.value.toLowerCase();
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      if (event.key === "Enter") event.preventDefault();
    };
    const summary = totals.map(([effect, some]) => `${effect} ${number(some.length)}`).join(" · ");
    return [
      row(
        h("input", { type: "search", "aria-label": "Filter resources", placeholder: "Filter resources", oninput, onkeydown }),
        actions(
          h("span.dim", {}, "Select"),
          choose("All", () => true),
          choose("Out of sync", ({ effect }) => effect !== "Unchanged"),
          choose("None", () => false),
        ),
      ),
      h(
        "ul.changes",
        { "aria-label": "Resources" },
        found.slice(0, ROWS_MAX).map((change) => this.#row(change)),
        found.length > ROWS_MAX && h("li.dim", {}, `and ${number(found.length - ROWS_MAX)} more; use the filter to find them`),
      ),
      h("p.dim", {}, summary || "Nothing is selected", review.selected && ". A sync of selected resources runs no hooks."),
    ];
  }

  /** @param {Change} change */
  #row(change) {
    const { id, key, effect, note } = change;
    const { isSelected } = this.props.review;
    const oninput = () => this.#select((other) => (other.id === id) !== isSelected(other));
    const box = h("input", { type: "checkbox", checked: isSelected(change), disabled: effect === "Hook", oninput });
    const name = h("span", {}, h("span.dim", {}, key.kind), " ", [key.namespace, key.name].filter(Boolean).join("/"), " ");
    return h("li", { key: id }, h("label", {}, box, name, status(note ? `${effect} (${note})` : effect, EFFECTS[effect])));
  }

  /** @param {(change: Change) => boolean} isWanted */
  #select(isWanted) {
    this.props.review.select(isWanted);
    this.draw();
  }
}

export const syncReview = define("wl-sync-review", ReviewView);

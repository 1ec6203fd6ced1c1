// The part of the sync dialog that lets the user select resources by their sync status. The effect of the sync is in the forecast.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { actions, button, notice, row, status } from "../lib/parts.js";
import { asArray, revisionsOf, sourcesOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { messageOf, number } from "../lib/words.js";
import { revisionLinks } from "./links.js";

/** The maximum number of listed resources. The others can be found with the filter. */
const ROWS_MAX = 200;
/** The interval between redraws. Dialogs are outside the page, so its redraws do not reach them. */
const TICK_MS = 500;
/** The tone of each state of a resource, in the order in which resources are listed. */
const STATES = /** @type {const} */ ({
  Extraneous: "warn",
  Missing: "warn",
  OutOfSync: "warn",
  Unknown: "unknown",
  Hook: "idle",
  Synced: "idle",
});

/** @typedef {{id: string, key: Api.ResourceKey, state: keyof typeof STATES}} Resource */

/** @param {Api.ResourceKey} resource @param {Resource["state"]} state @returns {Resource} */
function resourceOf({ group = "", kind, namespace = "", name }, state) {
  return { id: [group, kind, namespace, name].join("/"), key: { group, kind, namespace, name }, state };
}

/** @param {Api.ResourceDiff} diff @returns {Resource["state"]} */
function stateOfDiff({ hook, targetState, liveState, withheld, modified }) {
  if (hook) return "Hook";
  if (targetState === "null") return "Extraneous";
  if (withheld) return "Unknown";
  return liveState === "null" ? "Missing" : modified ? "OutOfSync" : "Synced";
}

/** @param {Api.ResourceStatus} reported @returns {Resource["state"]} */
function stateOfStatus({ hook, requiresPruning, status, health }) {
  if (hook || requiresPruning) return hook ? "Hook" : "Extraneous";
  return status === "Synced" ? "Synced" : health?.status === "Missing" ? "Missing" : "OutOfSync";
}

/** The version of an Application that the dialog shows, and the user's selection of its resources. */
export class SyncReview {
  /** Undefined while they are loading. @type {Resource[] | undefined} */
  all;
  /** The reason why `all` comes from the last status report and not from the agent. */
  problem = "";

  /** @param {ApplicationRow} app @param {Api.Application} fullApp @param {Api.ResourceKey} [only] the initial selection */
  constructor(app, fullApp, only) {
    this.app = app;
    this.fullApp = fullApp;
    this.revisions = app.revisions;
    /** The selected resources by ID. Undefined selects the whole Application. @type {Map<string, Api.ResourceKey> | undefined} */
    this.selected = only && new Map([[resourceOf(only, "Unknown").id, only]]);
  }

  async load() {
    const all = await api.subresource("GET", "applications", this.app, "managedresources", { query: { view: "summary" } }).then(
      ({ items }) => {
        this.problem = "";
        const existing = asArray(items).filter(
          (diff) => diff.targetState !== "null" || (!diff.hook && (diff.withheld || diff.liveState !== "null")),
        );
        return existing.map((diff) => resourceOf(diff, stateOfDiff(diff)));
      },
      (error) => {
        this.problem = messageOf(error);
        return asArray(this.fullApp.status?.resources).map((reported) => resourceOf(reported, stateOfStatus(reported)));
      },
    );
    const order = Object.keys(STATES);
    this.all = all.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state));
  }

  /** Switches to the current version of the Application. */
  async reload() {
    const fullApp = await api.get("applications", this.app);
    Object.assign(this, { fullApp, revisions: revisionsOf(fullApp.status?.sync), all: undefined });
    await this.load();
  }

  /** Makes the hub poll Git, so that a commit that was just pushed is offered. The hub also checks Git when it accepts the sync. */
  poll() {
    api.annotate("applications", this.app, { "argocd.argoproj.io/refresh": "normal" }).catch(() => {});
  }

  /** @param {Resource} resource */
  isSelected = ({ id, state }) => !this.selected || (state !== "Hook" && this.selected.has(id));

  /** @param {(resource: Resource) => boolean} isWanted */
  select(isWanted) {
    const selectable = asArray(this.all).filter(({ state }) => state !== "Hook");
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
    this.props.review.poll();
    this.props.review.load().then(this.#redraw);
    this.draw();
  }

  disconnectedCallback() {
    clearInterval(this.#timer);
  }

  render() {
    const { review } = this.props;
    const shown = revisionLinks({ sources: sourcesOf(review.fullApp.spec), revisions: review.revisions });
    return [
      this.#outdatedNotice(),
      shown && h("p", {}, "Resources at the target revision ", shown),
      review.problem && notice("warn", "This list is from the last status report", review.problem),
      review.all ? this.#list(review.all) : h("p.quiet", { "aria-busy": true }, "Comparing with the cluster…"),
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
    const reload = () => review.reload().then(() => this.#reportChange(), this.#redraw);
    const title = isModified ? "The Application has changed" : "A newer revision is available";
    return notice("warn", title, "Review the changes before you sync.", button("Review", reload));
  }

  /** @param {Resource[]} all */
  #list(all) {
    const { review } = this.props;
    if (all.length === 0) return h("p.quiet", {}, "No resources have been reported yet.");
    /** @param {Resource} resource */
    const isFound = ({ key }) => `${key.kind} ${key.namespace}/${key.name}`.toLowerCase().includes(this.#filter);
    const found = all.filter(isFound);
    /** @param {string} label @param {(resource: Resource) => boolean} isWanted */
    const choose = (label, isWanted) => button(label, () => this.#select((one) => isFound(one) && isWanted(one)), "plain");
    /** @param {{target: HTMLInputElement}} event */
    const oninput = ({ target }) => {
      this.#filter = target.value.toLowerCase();
      this.draw();
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      if (event.key === "Enter") event.preventDefault();
    };
    const selected = all.filter(review.isSelected);
    const hidden = selected.filter((one) => !isFound(one)).length;
    return [
      row(
        h("input", { type: "search", "aria-label": "Filter resources", placeholder: "Filter resources", oninput, onkeydown }),
        actions(
          h("span.dim", {}, "Select"),
          choose("All", () => true),
          choose("Out of sync", ({ state }) => state !== "Synced"),
          choose("None", () => false),
        ),
      ),
      h(
        "ul.changes",
        { "aria-label": "Resources" },
        found.slice(0, ROWS_MAX).map((resource) => this.#row(resource)),
        found.length > ROWS_MAX && h("li.dim", {}, `and ${number(found.length - ROWS_MAX)} more; use the filter to find them`),
      ),
      h(
        "p.dim",
        {},
        `${number(selected.length)} of ${number(all.length)} selected`,
        hidden > 0 && `, of which the filter hides ${number(hidden)}`,
        review.selected && ". A sync of selected resources runs no hooks.",
      ),
    ];
  }

  /** @param {Resource} resource */
  #row(resource) {
    const { id, key, state } = resource;
    const { isSelected } = this.props.review;
    const oninput = () => this.#select((other) => (other.id === id) !== isSelected(other));
    const box = h("input", { type: "checkbox", checked: isSelected(resource), disabled: state === "Hook", oninput });
    const name = h("span", {}, h("span.dim", {}, key.kind), " ", [key.namespace, key.name].filter(Boolean).join("/"), " ");
    return h("li", { key: id }, h("label", {}, box, name, status(state, STATES[state])));
  }

  /** @param {(resource: Resource) => boolean} isWanted */
  #select(isWanted) {
    this.props.review.select(isWanted);
    this.#reportChange();
  }

  /** Makes the dialog request a new forecast. */
  #reportChange() {
    this.draw();
    this.dispatchEvent(new Event("reviewed", { bubbles: true }));
  }
}

export const syncReview = define("wl-sync-review", ReviewView);

// The panel next to the resource tree that shows one resource: manifests, diff, events, logs and actions.

import { NO_POD, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { manifest, parseState, syncDiff } from "../lib/manifest.js";
import { actions, button, renderContent, renderResult, row, status, table, tabs, tags, time } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { resourceLinks } from "./links.js";
import { logs } from "./logs.js";
import { podSummary } from "./pod-summary.js";
import { mayReadLogs, queryOf, resourceCommands } from "./resource-menu.js";
import { terminalTab } from "./terminal.js";

/** Closes the resource panel and returns the focus to the resource's node in the tree. */
export function closeResource() {
  const node = document.querySelector("a.node[aria-current=true]");
  setParams({ ...NO_POD, resource: "", part: "" });
  requestAnimationFrame(() => node instanceof HTMLElement && node.focus());
}

/** @typedef {{app: ApplicationRow, node: TreeNode}} Props */

/** @extends {View<Props>} */
class Resource extends View {
  connectedCallback() {
    this.draw();
    this.querySelector("section")?.focus();
  }

  render() {
    const { app, node } = this.props;
    const isManaged = !node.parentRefs;
    /** @param {string} state @param {string} none */
    const shown = (state = "null", none) => (state === "null" ? h("p.quiet", {}, none) : manifest(parseState(state)));
    const logQuery = node.kind === "Pod" ? { namespace: node.namespace, podName: node.name } : queryOf(node);
    return h(
      "section.card.stack",
      { tabindex: -1, "aria-label": `${node.kind} ${node.name}` },
      row(h("h2", {}, h("span.dim", {}, node.kind), " ", node.name), actions(button("Close", closeResource, "plain"))),
      row(status(node.health?.status), status(node.sync), time(node.createdAt), tags(asArray(node.images))),
      node.health?.message && h("p", {}, node.health.message),
      resourceLinks(this, app, node),
      row(
        resourceCommands(this, app, node, isManaged).map(({ label, run, isDangerous }) => button(label, run, isDangerous ? "danger" : "")),
      ),
      tabs("part", {
        Live: () => this.#withDiffs("live", ([one]) => liveState(parseState(one?.liveState ?? "null"))),
        Desired: isManaged && (() => this.#withDiffs("desired", ([one]) => shown(one?.targetState, "This resource is no longer in Git."))),
        Diff: isManaged && (() => this.#withDiffs("diff", syncDiff)),
        Events: () => events(this, app, { ...queryOf(node), resourceNamespace: node.namespace, resourceUID: node.uid }),
        Logs: mayReadLogs(app, node) && (() => logs({ app, query: logQuery })),
        Terminal: terminalTab(this, app, node),
      }),
    );
  }

  /** @param {string} part @param {(items: Api.ResourceDiff[]) => Content} show */
  #withDiffs(part, show) {
    const { app, node } = this.props;
    const query = { ...queryOf(node), name: node.name };
    const fetchValue = async () => show((await api.subresource("GET", "applications", app, "managedresources", { query })).items);
    return renderContent(this.request(part, fetchValue, [app.version, every(part === "live" ? 2 : 10)]));
  }
}

export const resource = define("wl-resource", Resource);

/** Renders a live object, preceded by a summary if it is a Pod. @param {Api.Manifest | null} object */
function liveState(object) {
  if (!object) return h("p.quiet", {}, "This resource does not exist in the cluster.");
  return [object.apiVersion === "v1" && object.kind === "Pod" && podSummary(/** @type {Core.Pod} */ (object)), manifest(object)];
}

/**
 * Renders the events of a resource, or of the Application itself if `query` is empty.
 * @param {Pick<View<unknown>, "request">} view @param {ApplicationRow} app @param {api.Query} query
 */
export function events(view, app, query) {
  /** @param {Api.Event} event */
  const lastSeen = (event) => Date.parse(event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp ?? "") || undefined;
  return renderResult(
    view.request("events", () => api.subresource("GET", "applications", app, "events", { query }), every(2)),
    ({ items }) =>
      table(
        asArray(items).toSorted((a, b) => (lastSeen(b) ?? 0) - (lastSeen(a) ?? 0)),
        [
          ["Reason", (event) => status(event.reason, event.type === "Warning" ? "warn" : "idle")],
          ["Message", (event) => [event.message, (event.count ?? 0) > 1 && ` (${event.count} times)`], "prose"],
          ["Last seen", (event) => time(lastSeen(event))],
        ],
        "No recent events.",
      ),
  );
}

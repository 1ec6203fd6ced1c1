// The panel next to the resource tree that shows one resource: manifests, diff, events, logs and actions.

import { setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirm, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { manifest, parseState, syncDiff } from "../lib/manifest.js";
import { actions, button, renderContent, renderResult, row, status, table, tabs, tags, time } from "../lib/parts.js";
import { mayApp, maySync } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { resourceLinks } from "./links.js";
import { logs } from "./logs.js";
import { sync } from "./operations.js";
import { podSummary } from "./pod-summary.js";
import { terminalTab } from "./terminal.js";

const KINDS_WITH_LOGS = ["Pod", "ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout"];

/** Closes the resource panel and returns the focus to the resource's node in the tree. */
export function closeResource() {
  const node = document.querySelector("a.node[aria-current=true]");
  setParams({ resource: "", part: "" });
  requestAnimationFrame(() => node instanceof HTMLElement && node.focus());
}

/** @typedef {{app: ApplicationRow, fullApp: Api.Application, node: TreeNode}} Props */

/** @extends {View<Props>} */
class Resource extends View {
  connectedCallback() {
    this.draw();
    this.querySelector("section")?.focus();
  }

  /** The query parameters that identify the resource in API requests. */
  get #query() {
    const { group, kind, namespace, name } = this.props.node;
    return { group, kind, namespace, resourceName: name };
  }

  render() {
    const { app, node } = this.props;
    const isManaged = !node.parentRefs;
    /** @param {string} state @param {string} none */
    const shown = (state = "null", none) => (state === "null" ? h("p.quiet", {}, none) : manifest(parseState(state)));
    const logQuery = node.kind === "Pod" ? { namespace: node.namespace, podName: node.name } : this.#query;
    return h(
      "section.card.stack",
      { tabindex: -1, "aria-label": `${node.kind} ${node.name}` },
      row(h("h2", {}, h("span.dim", {}, node.kind), " ", node.name), actions(button("Close", closeResource, "plain"))),
      row(status(node.health?.status), status(node.sync), time(node.createdAt), tags(asArray(node.images))),
      node.health?.message && h("p", {}, node.health.message),
      resourceLinks(this, app, node),
      row(this.#buttons(isManaged)),
      tabs("part", {
        Live: () => this.#withDiffs("live", ([one]) => liveState(parseState(one?.liveState ?? "null"))),
        Desired: isManaged && (() => this.#withDiffs("desired", ([one]) => shown(one?.targetState, "This resource is no longer in Git."))),
        Diff: isManaged && (() => this.#withDiffs("diff", syncDiff)),
        Events: () => events(this, app, { ...this.#query, resourceNamespace: node.namespace, resourceUID: node.uid }),
        Logs: KINDS_WITH_LOGS.includes(node.kind) && mayApp("get", app, "logs") && (() => logs({ app, query: logQuery })),
        Terminal: terminalTab(this, app, node),
      }),
    );
  }

  /** @param {string} part @param {(items: Api.ResourceDiff[]) => Content} show */
  #withDiffs(part, show) {
    const { app, node } = this.props;
    const query = { ...this.#query, name: node.name };
    const fetchValue = async () => show((await api.subresource("GET", "applications", app, "managedresources", { query })).items);
    return renderContent(this.request(part, fetchValue, [app.version, every(part === "live" ? 2 : 10)]));
  }

  /** @param {boolean} isManaged */
  #buttons(isManaged) {
    const { app, fullApp, node } = this.props;
    const { group = "", kind, namespace = "", name } = node;
    const query = this.#query;
    const available =
      isManaged && node.uid
        ? this.request("actions", () => api.subresource("GET", "applications", app, "actions", { query }), app.version)
        : undefined;
    const allowed = asArray(available?.value?.actions).filter(
      (action) => !action.disabled && mayApp(`action/${group}/${kind}/${action.name}`, app),
    );
    const effect = `The resource and all resources that it owns will be deleted from cluster ${app.cluster}. ${isManaged ? "A sync or self-heal" : "Its owner"} may recreate it.`;
    const remove = () =>
      confirm("Delete", `${kind} ${name}`, effect, () => api.subresource("DELETE", "applications", app, "managedresources", { query }));
    return [
      isManaged && maySync(app) && button("Sync", () => sync([app], fullApp, { group, kind, namespace, name })),
      allowed.map((action) => button(action.name.charAt(0).toUpperCase() + action.name.slice(1), () => this.#runAction(action))),
      node.uid && mayApp(`delete/${group}/${kind}/${namespace}/${name}`, app) && button("Delete", remove, "danger"),
    ];
  }

  /** @param {Api.ResourceAction} action */
  #runAction({ name: action, params }) {
    const { app, node } = this.props;
    dialog({
      title: `Run ${action} on ${node.kind} ${node.name}?`,
      body: [
        h("p", {}, `The action changes the live resource in cluster ${app.cluster}, not Git. A sync or self-heal may undo it.`),
        asArray(params).map(({ name }) => field(name, name, { required: true })),
      ],
      verb: "Run",
      run: async (parameters) => {
        await api.subresource("POST", "applications", app, "actions", { body: { ...this.#query, action, parameters } });
        return `Ran the action ${action}.`;
      },
    });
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

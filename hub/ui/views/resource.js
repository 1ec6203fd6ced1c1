// One resource of an Application, beside the tree: manifests, diff, events, logs, and what can be done with it.

import { setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirm, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { drift, manifest, parseState } from "../lib/manifest.js";
import { actions, answered, button, renderContent, row, status, table, tabs, tags, time } from "../lib/parts.js";
import { mayApp, maySync } from "../lib/rights.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { logs } from "./logs.js";
import { sync } from "./operations.js";

const WITH_PODS = ["Pod", "ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout"];

/** Back to its place in the tree. */
export function closeResource() {
  const node = document.querySelector("a.node[aria-current=true]");
  setParams({ resource: "", part: "" });
  requestAnimationFrame(() => node instanceof HTMLElement && node.focus());
}

/** @typedef {{app: App, whole: Api.Application, node: TreeNode}} Props */

/** @extends {View<Props>} */
class Resource extends View {
  connectedCallback() {
    this.draw();
    this.querySelector("section")?.focus();
  }

  /** How the API names it. */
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
      row(status(node.health?.status), status(node.sync), time(node.createdAt), tags(list(node.images))),
      node.health?.message && h("p", {}, node.health.message),
      row(this.#buttons(isManaged)),
      tabs("part", {
        Live: () => this.#compared("live", ([one]) => shown(one?.liveState, "It is not in the cluster.")),
        Desired: isManaged && (() => this.#compared("desired", ([one]) => shown(one?.targetState, "Git no longer has it."))),
        Diff: isManaged && (() => this.#compared("diff", drift)),
        Events: () => events(this, app, { ...this.#query, resourceNamespace: node.namespace, resourceUID: node.uid }),
        Logs: WITH_PODS.includes(node.kind) && mayApp("get", app, "logs") && (() => logs({ app, query: logQuery })),
      }),
    );
  }

  /** @param {string} part @param {(items: Api.ResourceDiff[]) => Content} show */
  #compared(part, show) {
    const { app, node } = this.props;
    const query = { ...this.#query, name: node.name };
    const question = async () => show((await api.below("GET", "applications", app, "managedresources", { query })).items);
    return renderContent(this.ask(part, question, [app.version, every(part === "live" ? 2 : 10)]));
  }

  /** @param {boolean} isManaged */
  #buttons(isManaged) {
    const { app, whole, node } = this.props;
    const { group = "", kind, namespace = "", name } = node;
    const query = this.#query;
    const offers =
      isManaged && node.uid
        ? this.ask("actions", () => api.below("GET", "applications", app, "actions", { query }), app.version)
        : undefined;
    const allowed = list(offers?.value?.actions).filter(
      (action) => !action.disabled && mayApp(`action/${group}/${kind}/${action.name}`, app),
    );
    const effect = `It is deleted in cluster ${app.cluster}, with all that it owns. ${isManaged ? "A sync or self-heal" : "Its owner"} may make it again.`;
    const remove = () =>
      confirm("Delete", `${kind} ${name}`, effect, () => api.below("DELETE", "applications", app, "managedresources", { query }));
    return [
      isManaged && maySync(app) && button("Sync", () => sync([app], whole, { group, kind, namespace, name })),
      allowed.map((action) => button(action.name.charAt(0).toUpperCase() + action.name.slice(1), () => this.#act(action))),
      node.uid && mayApp(`delete/${group}/${kind}/${namespace}/${name}`, app) && button("Delete", remove, "danger"),
    ];
  }

  /** @param {Api.ResourceAction} action */
  #act({ name: action, params }) {
    const { app, node } = this.props;
    dialog({
      title: `Run ${action} on ${node.kind} ${node.name}?`,
      body: [
        h("p", {}, `This changes cluster ${app.cluster}, not Git: a sync or self-heal may undo it.`),
        list(params).map(({ name }) => field(name, name, { required: true })),
      ],
      verb: "Run",
      run: async (parameters) => {
        await api.below("POST", "applications", app, "actions", { body: { ...this.#query, action, parameters } });
        return `The action ${action} has run.`;
      },
    });
  }
}

export const resource = define("wl-resource", Resource);

/**
 * Events of a resource; with an empty query, of the Application.
 *  @param {Pick<View<unknown>, "ask">} view  @param {App} app  @param {api.Query} query
 */
export function events(view, app, query) {
  /** @param {Api.Event} event */
  const seen = (event) => Date.parse(event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp ?? "") || undefined;
  return answered(
    view.ask("events", () => api.below("GET", "applications", app, "events", { query }), every(2)),
    ({ items }) =>
      table(
        list(items).toSorted((a, b) => (seen(b) ?? 0) - (seen(a) ?? 0)),
        [
          ["Reason", (event) => status(event.reason, event.type === "Warning" ? "warn" : "idle")],
          ["Message", (event) => [event.message, (event.count ?? 0) > 1 && ` (${event.count} times)`], "prose"],
          ["Seen", (event) => time(seen(event))],
        ],
        "No recent events.",
      ),
  );
}

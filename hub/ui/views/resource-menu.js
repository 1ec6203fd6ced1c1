// The commands for one resource of an Application: sync, logs, edit, resource actions and delete.

import { navigate, pageOf } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { dialog, field, showFailure } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { menu } from "../lib/menu.js";
import { mayApp, maySync } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { editLive, mayEditLive } from "./live-edit.js";
import { getUnlessRecreated, sync } from "./operations.js";

/** @import { MenuItem } from "../lib/menu.js" */
/** @import { View } from "../lib/view.js" */

const KINDS_WITH_LOGS = ["Pod", "ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout"];

/** Returns the query parameters that identify a resource in API requests. @param {Api.ResourceKey} resource */
export const queryOf = ({ group, kind, namespace, name }) => ({ group, kind, namespace, resourceName: name });

/** @param {ApplicationRow} app @param {Api.ResourceKey} resource */
export const mayReadLogs = (app, { kind }) => KINDS_WITH_LOGS.includes(kind) && mayApp("get", app, "logs");

/** @param {ApplicationRow} app @param {Api.ResourceKey} resource */
export const mayDeleteResource = (app, { group = "", kind, namespace = "", name }) =>
  mayApp(`delete/${group}/${kind}/${namespace}/${name}`, app);

/** @param {ApplicationRow} app @param {Api.ResourceKey} resource */
export const resourceDeletion = (app, resource) =>
  api.objectRequest("DELETE", "applications", app, { part: "managedresources", query: queryOf(resource) });

/** @param {ApplicationRow} app @param {TreeNode} node @param {Api.ResourceAction} action */
function runAction(app, node, { name: action, params }) {
  dialog({
    title: `Run ${action} on ${node.kind} ${node.name}?`,
    body: [
      h("p", {}, `The action changes the live resource in cluster ${app.cluster}, not Git. A sync or self-heal may undo it.`),
      asArray(params).map(({ name }) => field(name, name, { required: true })),
    ],
    verb: "Run",
    run: async (parameters) => {
      await api.subresource("POST", "applications", app, "actions", { body: { ...queryOf(node), action, parameters } });
      return `Ran the action ${action}.`;
    },
  });
}

/**
 * Returns the commands that change a resource and that the user may use.
 * @param {Pick<View<unknown>, "request">} view @param {ApplicationRow} app @param {TreeNode} node
 * @param {boolean} isManaged whether the Application applies the resource, as opposed to an owner in the cluster
 * @returns {MenuItem[]}
 */
export function resourceCommands(view, app, node, isManaged) {
  const { group = "", kind, namespace = "", name } = node;
  // A child Application is stored on the hub, where no agent can change it. Its own view has Edit and Delete.
  const isChild = app.isParent && group === "argoproj.io" && kind === "Application";
  const load = () => api.subresource("GET", "applications", app, "actions", { query: queryOf(node) });
  const available = isManaged && node.uid && !isChild ? view.request("actions", load, app.version).value?.actions : [];
  const allowed = asArray(available).filter((action) => !action.disabled && mayApp(`action/${group}/${kind}/${action.name}`, app));
  const openSync = () => getUnlessRecreated(app).then((fullApp) => sync([app], fullApp, { group, kind, namespace, name }), showFailure);
  const remove = () => confirmAction({ title: `Delete ${kind} ${name}?`, button: "Delete", requests: [resourceDeletion(app, node)] });
  return [
    ...(isManaged && maySync(app) ? [{ label: "Sync", run: openSync }] : []),
    ...(isChild && node.uid ? [{ label: "Open", run: () => navigate(pageOf("applications", node)) }] : []),
    ...(!isChild && mayEditLive(app, node) ? [{ label: "Edit", run: () => editLive(app, node) }] : []),
    ...allowed.map((action) => ({
      label: action.name.charAt(0).toUpperCase() + action.name.slice(1),
      run: () => runAction(app, node, action),
    })),
    ...(!isChild && node.uid && mayDeleteResource(app, node) ? [{ label: "Delete", isDangerous: true, run: remove }] : []),
  ];
}

/** @param {ApplicationRow} app @param {TreeNode} node @param {boolean} isManaged @param {() => string} logsHref */
export function resourceMenu(app, node, isManaged, logsHref) {
  /** @param {Pick<View<unknown>, "request">} view */
  const items = (view) => [
    ...(mayReadLogs(app, node) ? [{ label: "Logs", run: () => navigate(logsHref()) }] : []),
    ...resourceCommands(view, app, node, isManaged),
  ];
  return menu({ label: `Actions for ${node.kind} ${node.name}`, isCompact: true, items });
}

// Finds the Pods and containers of a resource, for the lists of the log viewer and the terminal.

import * as api from "./api.js";
import { asArray } from "./status.js";

/** The number of Pods whose containers are read. Pods with the same owner have the same containers, so one of them is enough. */
const SAMPLED_PODS_MAX = 10;

/** @typedef {{name: string}[]} Containers */
/** @typedef {{spec?: {containers?: Containers, initContainers?: Containers, ephemeralContainers?: Containers}}} Pod */

/**
 * Returns the names of a Pod's containers, including sidecars, init containers and debug containers.
 * @param {ObjectName} app @param {{namespace?: string, name: string}} pod
 */
export async function containersOf(app, { namespace, name }) {
  const { items } = await api.subresource("GET", "applications", app, "managedresources", { query: { kind: "Pod", namespace, name } });
  /** @type {Pod | null} */
  const pod = JSON.parse(items[0]?.liveState ?? "null");
  const { containers, initContainers, ephemeralContainers } = pod?.spec ?? {};
  return [containers, initContainers, ephemeralContainers].flatMap((list) => asArray(list)).map((container) => container.name);
}

/**
 * Returns the names of the Pods that a log query selects, and of their containers.
 * @param {ObjectName} app @param {api.Query} query
 */
export async function podsAndContainers(app, { kind, namespace, resourceName, podName }) {
  if (podName) return { pods: [], containers: await containersOf(app, { namespace: String(namespace), name: String(podName) }) };
  const nodes = asArray((await api.subresource("GET", "applications", app, "resourcetree")).nodes);
  const roots = nodes.filter((node) => !kind || (node.kind === kind && node.namespace === namespace && node.name === resourceName));
  const children = Map.groupBy(nodes, (node) => node.parentRefs?.[0]?.uid ?? "");
  // Iterating a set also visits the nodes that are added to it.
  const selected = new Set(roots);
  for (const { uid } of selected) for (const child of asArray(uid ? children.get(uid) : [])) selected.add(child);
  const pods = [...selected].filter((node) => node.kind === "Pod" && node.uid);
  const samples = [...new Map(pods.map((pod) => [pod.parentRefs?.[0]?.uid ?? pod.uid, pod])).values()].slice(0, SAMPLED_PODS_MAX);
  const containers = [];
  // A Pod can be deleted at any time, which must not empty the list.
  for (const pod of samples) containers.push(...(await containersOf(app, pod).catch(() => [])));
  return { pods: pods.map(({ name }) => name).sort(), containers: [...new Set(containers)] };
}

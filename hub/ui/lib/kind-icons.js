// Icons for the kinds of Kubernetes resources. Kinds with the same purpose share an icon.

import { h } from "./dom.js";
import { pathIcon } from "./parts.js";

/** Each SVG path, with the kinds that it represents. @type {[path: string, kinds: string][]} */
const ICONS = [
  ["M8 1.5l5.5 3v7l-5.5 3-5.5-3v-7zM2.5 4.5l5.5 3 5.5-3M8 7.5v7", "Pod"],
  ["M13.5 8a5.5 5.5 0 1 1-2-4.2M12 1.5v2.8H9.2M6.5 6.5h3v3h-3z", "Deployment Rollout"],
  ["M2 6h8v8H2zM4 4h8v8M6 2h8v8", "ReplicaSet ReplicationController ControllerRevision"],
  ["M2 2.5h12v3H2zM2 6.5h12v3H2zM2 10.5h12v3H2z", "StatefulSet"],
  ["M2 3.5h4.5V8H2zM9.5 3.5H14V8H9.5zM2 12h4.5M9.5 12H14", "DaemonSet"],
  ["M2.5 2.5h11v11h-11zM6.5 5.5l4 2.5-4 2.5z", "Job Workflow"],
  ["M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0M8 4.5V8l2.5 1.5", "CronJob CronWorkflow"],
  ["M6 2h4v3.5H6zM1.5 10.5h4V14h-4zM10.5 10.5h4V14h-4zM8 5.5V8M3.5 10.5V8h9v2.5", "Service"],
  ["M2 4h.1M2 8h.1M2 12h.1M5.5 4H14M5.5 8H14M5.5 12H14", "Endpoints EndpointSlice"],
  [
    "M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0M2 8h12M8 2q-4.5 6 0 12M8 2q4.5 6 0 12",
    "Ingress IngressClass Gateway HTTPRoute GRPCRoute Route VirtualService",
  ],
  ["M2 4h12M2 8h12M2 12h12M5.5 2.5v3M10.5 6.5v3M7 10.5v3", "ConfigMap"],
  ["M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 10v1.2", "Secret SealedSecret ExternalSecret Certificate"],
  ["M3 4c0-2.6 10-2.6 10 0S3 6.6 3 4v8c0 2.6 10 2.6 10 0V4M3 8c0 2.6 10 2.6 10 0", "PersistentVolumeClaim PersistentVolume StorageClass"],
  ["M10.5 5a2.5 2.5 0 1 1-5 0 2.5 2.5 0 0 1 5 0M3 14c0-5.5 10-5.5 10 0", "ServiceAccount"],
  [
    "M8 1.5l5.5 2V8c0 3.5-3 5.5-5.5 6.5C5.5 13.5 2.5 11.5 2.5 8V3.5z",
    "Role ClusterRole RoleBinding ClusterRoleBinding NetworkPolicy PodDisruptionBudget",
  ],
  ["M2 5V2h3M11 2h3v3M14 11v3h-3M5 14H2v-3", "Namespace AppProject ResourceQuota LimitRange"],
  ["M2 8h12M4.5 5L1.5 8l3 3M11.5 5l3 3-3 3", "HorizontalPodAutoscaler VerticalPodAutoscaler ScaledObject"],
  ["M6 2.5Q4 2.5 4 5T2 8q2 .5 2 3t2 2.5M10 2.5q2 0 2 2.5t2 3q-2 .5-2 3t-2 2.5", "CustomResourceDefinition"],
  ["M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3", "Application ApplicationSet"],
];
const PATH_OF = new Map(ICONS.flatMap(([path, kinds]) => kinds.split(" ").map((kind) => [kind, path])));
/** The icon of all other kinds: a document. */
const OTHER = "M3.5 1.5H9l3.5 3.5v9.5h-9zM9 1.5V5h3.5";

/** @param {string} kind */
export const kindIcon = (kind) => h("span.kind-icon", {}, pathIcon(PATH_OF.get(kind) ?? OTHER));

// The form that creates an Application.

import { navigate, pageOf } from "../lib/address.js";
import * as api from "../lib/api.js";
import { checkbox, columns, dialog, field } from "../lib/dialog.js";
import * as live from "../lib/live.js";
import { asArray } from "../lib/status.js";
import { linesOf } from "./parameters.js";
import { isLiteral, sourceFields, withLocation } from "./source-fields.js";

const required = true;

/**
 * Returns the project or namespace of the user's tenant, or else the one that all visible Applications share, or else the hub's default.
 * @param {"project" | "namespace"} name
 */
function initialValue(name) {
  const [first, ...others] = live.applications.all;
  const isShared = !api.session?.tenant && others.every((app) => app[name] === first[name]);
  return (isShared && first?.[name]) || api.defaultScope()[name];
}

/** @param {import("./source-fields.js").SourceFields} fields */
function sourceAndDestination(fields) {
  const destinations = asArray(fields.project?.spec?.destinations);
  const clusters = [...destinations.map(({ name }) => name).filter(isLiteral), ...live.clusters.all.map(({ name }) => name)];
  const isHelm = fields.details?.type === "Helm";
  return [
    fields.location(),
    isHelm && field("Value files", "valueFiles", { rows: 2, placeholder: "values-production.yaml" }),
    isHelm && fields.chartFiles(),
    isHelm && field("Values", "values", { rows: 4, placeholder: "replicaCount: 2" }),
    isHelm && checkbox("Follow Helm's lifecycle: lookup, revisions and hooks", "followsHelm", true),
    columns(
      fields.picker("Cluster", "cluster", clusters, { required }),
      fields.picker("Namespace", "namespace", destinations.map(({ namespace }) => namespace).filter(isLiteral), { required }),
    ),
  ];
}

/** @param {Record<string, string>} values @returns {Api.ApplicationSpec} */
function specOf(values) {
  const { project, cluster, namespace, creates, followsHelm, isAutomated, prune, valueFiles = "" } = values;
  const options = [...(creates ? ["CreateNamespace=true"] : []), ...(followsHelm ? ["HelmLifecycle=true"] : [])];
  const helm = {
    valueFiles: valueFiles.trim() ? linesOf(valueFiles) : undefined,
    values: values.values?.trim() ? values.values : undefined,
  };
  const source = withLocation({ repoURL: "" }, values);
  return {
    project,
    source: { ...source, targetRevision: source.targetRevision ?? "HEAD", helm: helm.valueFiles || helm.values ? helm : undefined },
    destination: { name: cluster, namespace },
    syncPolicy: {
      automated: isAutomated ? { selfHeal: true, prune: Boolean(prune) } : undefined,
      syncOptions: options.length > 0 ? options : undefined,
    },
  };
}

export function createApplication() {
  dialog({
    title: "New application",
    body: [
      columns(field("Name", "name", { required }), field("Namespace on the hub", "home", { required, value: initialValue("namespace") })),
      sourceFields({ project: initialValue("project"), source: { repoURL: "" }, show: sourceAndDestination }),
      columns(
        checkbox("Create the namespace", "creates", true),
        checkbox("Automated sync and self-heal", "isAutomated"),
        checkbox("Prune during automated sync", "prune"),
        checkbox("Skip source validation", "unchecked"),
      ),
    ],
    verb: "Create",
    async run(values) {
      const { name, home, cluster, unchecked } = values;
      const isUnknown = cluster !== "in-cluster" && !live.clusters.find({ name: cluster }) && (await api.canI(["clusters", "get", "*"]));
      if (isUnknown) throw new Error(`Cluster “${cluster}” does not exist. Select a cluster from the list, or add it under Fleet.`);
      const metadata = { name, namespace: home };
      const body = { apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec: specOf(values) };
      if (!unchecked) await api.subresource("POST", "applications", metadata, "manifests", { body });
      await api.create("applications", body);
      navigate(pageOf("applications", metadata));
      return `Created Application ${name}.`;
    },
  });
}

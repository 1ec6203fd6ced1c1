// The form that creates an Application.

import { navigate, pageOf } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox, columns, field } from "../lib/dialog.js";
import * as live from "../lib/live.js";
import { asArray } from "../lib/status.js";
import { linesOf } from "./parameters.js";
import { isLiteral, sourceFields, withLocation } from "./source-fields.js";

const required = true;
/** The attributes of a field for the name of a Kubernetes namespace. */
const NAMESPACE = {
  required,
  pattern: "[a-z0-9]([a-z0-9\\-]{0,61}[a-z0-9])?",
  title: "Use up to 63 lowercase letters, digits and hyphens. Start and end with a letter or digit.",
};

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
      fields.picker("Namespace", "namespace", destinations.map(({ namespace }) => namespace).filter(isLiteral), NAMESPACE),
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
  confirmAction({
    title: "New application",
    body: [
      columns(
        field("Name", "name", { required }),
        field("Namespace on the hub", "home", { ...NAMESPACE, value: initialValue("namespace") }),
      ),
      sourceFields({ project: initialValue("project"), source: { repoURL: "" }, show: sourceAndDestination }),
      columns(
        checkbox("Create the namespace", "creates", true),
        checkbox("Automated sync and self-heal", "isAutomated"),
        checkbox("Prune during automated sync", "prune"),
        checkbox("Skip source validation", "unchecked"),
      ),
    ],
    button: "Create",
    isEdit: true,
    async requests(values) {
      const { name, home, cluster, unchecked } = values;
      const isUnknown = cluster !== "in-cluster" && !live.clusters.find({ name: cluster }) && (await api.canI(["clusters", "get", "*"]));
      if (isUnknown) throw new Error(`Cluster “${cluster}” does not exist. Select a cluster from the list, or add it under Fleet.`);
      const metadata = { name, namespace: home };
      const body = { apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec: specOf(values) };
      if (!unchecked) await api.subresource("POST", "applications", metadata, "manifests", { body });
      return [api.creationRequest("applications", body)];
    },
    done(_, { name, home }) {
      navigate(pageOf("applications", { name, namespace: home }));
      return `Created Application ${name}.`;
    },
  });
}

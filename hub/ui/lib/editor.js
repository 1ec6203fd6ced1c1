// The YAML editor and the Edit, View, New and Delete buttons for hub objects. The hub parses and validates the YAML, as it does for
// kubectl.

import * as api from "./api.js";
import { confirmAction } from "./confirm.js";
import { dialog, field, reportOutcome } from "./dialog.js";
import { h } from "./dom.js";
import { manifest } from "./manifest.js";
import { button, notice } from "./parts.js";
import { may } from "./rights.js";
import { yaml } from "./yaml.js";

/** Returns an object as YAML, without its status and server-managed metadata. @param {Api.Manifest} object */
function editableYaml({ apiVersion, kind, metadata, status, ...rest }, resourceVersion = metadata.resourceVersion) {
  const { managedFields, uid, generation, creationTimestamp, ...own } = metadata;
  return yaml({ apiVersion, kind, metadata: { ...own, resourceVersion }, ...rest });
}

/**
 * Returns the request that replaces an object with a YAML manifest, or creates the object if `objectName` has no name.
 * @param {Kind} kind @param {Partial<ObjectName>} objectName @param {string} body
 */
const yamlRequest = (kind, objectName, body) =>
  api.objectRequest(objectName.name ? "PUT" : "POST", kind, objectName, {
    body,
    query: { fieldValidation: "Strict" },
    type: "application/yaml",
  });

/** @param {string} title @param {Api.Manifest} object @param {(text: string) => Promise<Api.ActionRequest> | Api.ActionRequest} write */
function editor(title, object, write) {
  const parent = object.metadata.annotations?.["argocd.argoproj.io/tracking-id"]?.split(":")[0];
  const owner = object.metadata.ownerReferences?.[0] ?? (parent && { kind: "Application", name: parent });
  confirmAction({
    title,
    body: [
      owner && notice("warn", `This object is managed by ${owner.kind} ${owner.name}`, `The ${owner.kind} may overwrite your changes.`),
      field("YAML", "text", { rows: 22, value: editableYaml(object), wrap: "off", class: "editor" }),
    ],
    button: "Save",
    isEdit: true,
    hasCheck: true,
    requests: async ({ text }) => [await write(text)],
    done: ([{ body, warnings = [] }]) => {
      const { kind, metadata } = /** @type {Api.Manifest} */ (body);
      const message = `Saved ${kind} ${metadata.name}.`;
      if (warnings.length === 0) return message;
      dialog({ title: message, body: notice("warn", "The manifest has warnings", warnings.join("\n")) });
    },
  });
}

/** @param {Kind} kind @param {ObjectName} objectName */
async function edit(kind, objectName) {
  const opened = await api.getExact(kind, objectName);
  let lastSeen = opened;
  /** @param {Api.Manifest} object */
  const versionLine = ({ metadata }) => `resourceVersion: "${metadata.resourceVersion}"`;
  editor(`Edit ${objectName.name}`, opened, async (text) => {
    // A status update since the editor was opened is not a conflict, but any other change to the object is.
    const now = await api.getExact(kind, objectName);
    const [before, after] = [lastSeen, now].map((object) => editableYaml(object, "").split("\n"));
    if (String(before) !== String(after)) {
      lastSeen = now;
      const removed = before.filter((line) => !after.includes(line)).map((line) => `- ${line}`);
      const added = after.filter((line) => !before.includes(line)).map((line) => `+ ${line}`);
      const advice = "To keep these changes, copy them into your YAML. Saving again will overwrite them.";
      throw new Error([`${objectName.name} was modified while you were editing it:`, ...removed, ...added, advice].join("\n"));
    }
    return yamlRequest(kind, objectName, text.replace(versionLine(opened), versionLine(now)));
  });
}

/** @param {Kind} kind @param {ObjectName} objectName */
export const editButton = (kind, objectName) =>
  may("update", kind, objectName) && button("Edit", () => reportOutcome(edit(kind, objectName), ""));

/** @param {Api.Manifest} object */
export const viewButton = (object) => button("View", () => dialog({ title: object.metadata.name, body: manifest(object) }));

/** @param {string} label @param {Kind} kind @param {Api.Manifest} example */
export function newButton(label, kind, example) {
  const open = () => {
    const { namespace, project } = api.defaultScope();
    const fallback = kind === "appprojects" ? api.controlNamespace() : namespace;
    const own = JSON.parse(JSON.stringify(example, (key, value) => (key === "project" ? project : value)));
    return editor(label, own, (text) => yamlRequest(kind, { namespace: namespaceOf(text) ?? fallback }, text));
  };
  // A tenant may create policies only in its own namespace.
  const scope = kind === "rolloutpolicies" ? { namespace: api.defaultScope().namespace } : {};
  return may("create", kind, scope) && button(label, open);
}

/**
 * Extracts the namespace from a YAML manifest, for the request URL. The hub rejects the request if the manifest names a different
 * namespace.
 * @param {string} text
 */
function namespaceOf(text) {
  const metadata = /^metadata:.*(\n( .*)?)*/m.exec(text)?.[0] ?? "";
  return /(?:^ +|[{,] *)namespace: *["']?([\w-]+)/m.exec(metadata)?.[1];
}

/** @param {Kind} kind @param {ObjectName} objectName @param {string} [note] a fact about deleting any object of the kind */
export function deleteButton(kind, objectName, note) {
  const { name } = objectName;
  // Argo CD's REST endpoint refuses to delete a project that still has Applications.
  const request = kind === "appprojects" ? api.argoRequest("DELETE", ["projects", name]) : api.objectRequest("DELETE", kind, objectName);
  const uid = async () => (await api.get(kind, objectName)).metadata.uid;
  const openDialog = async () => {
    const originalUid = await uid();
    confirmAction({
      title: `Delete ${name}?`,
      body: note && h("p", {}, note),
      button: "Delete",
      isDangerous: true,
      typedName: ["applicationsets", "appprojects", "clusters"].includes(kind) ? name : undefined,
      requests: [request],
      verify: async () => {
        if ((await uid()) !== originalUid) throw new Error(`${name} was recreated after this dialog was opened. Nothing was deleted.`);
      },
    });
  };
  return may("delete", kind, objectName) && button("Delete", () => reportOutcome(openDialog(), ""), "danger");
}

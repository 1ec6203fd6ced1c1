// The YAML editor and the Edit, View, New and Delete buttons for hub objects. The hub parses and validates the YAML, as it does for
// kubectl.

import * as api from "./api.js";
import { confirm, dialog, field, reportOutcome } from "./dialog.js";
import { applications } from "./live.js";
import { manifest } from "./manifest.js";
import { button, notice } from "./parts.js";
import { may } from "./rights.js";
import { asArray } from "./status.js";
import { count, number } from "./words.js";
import { yaml } from "./yaml.js";

/** The maximum number of Application names listed per kind of change when an ApplicationSet is checked. */
const NAMES_MAX = 12;
/** The maximum number of attempts to save an edit. A status update between the read and the write causes a conflict. */
const SAVE_ATTEMPTS_MAX = 5;

/** Returns an object as YAML, without its status and server-managed metadata. @param {Api.Manifest} object */
function editableYaml({ apiVersion, kind, metadata, status, ...rest }, resourceVersion = metadata.resourceVersion) {
  const { managedFields, uid, generation, creationTimestamp, ...own } = metadata;
  return yaml({ apiVersion, kind, metadata: { ...own, resourceVersion }, ...rest });
}

/** @param {string} title @param {string[]} names */
function listNames(title, names) {
  const more = names.length > NAMES_MAX ? ` and ${number(names.length - NAMES_MAX)} more` : "";
  return names.length > 0 ? ` ${title}: ${names.slice(0, NAMES_MAX).join(", ")}${more}.` : "";
}

/**
 * Returns a description of how an edited ApplicationSet would change its Applications, and the hub's warnings.
 * @param {Api.ApplicationSet} set
 */
async function previewGeneration(set) {
  const { namespace, name } = set.metadata;
  const { object, warnings } = await api.generate(set);
  const wanted = new Map(asArray(object.items).map(({ metadata, spec }) => [String(metadata.name), spec]));
  const current = applications.all.filter((app) => app.set === name && app.namespace === namespace);
  const names = new Set(current.map((app) => app.name));
  /** @param {ApplicationRow} app */
  const isMoved = (app) => {
    const { project, destination: to = {} } = wanted.get(app.name) ?? {};
    return (project || "default") !== app.project || (to.namespace ?? "") !== app.destination || (to.name || to.server) !== app.target;
  };
  const changes = {
    New: [...wanted.keys()].filter((one) => !names.has(one)),
    "No longer generated": [...names].filter((one) => !wanted.has(one)),
    "Moved to another cluster, namespace or project": current.filter((app) => wanted.has(app.name) && isMoved(app)).map((app) => app.name),
  };
  return {
    summary: `It generates ${count(wanted.size, "application")}.${Object.entries(changes)
      .map(([title, all]) => listNames(title, all))
      .join("")}`,
    warnings,
  };
}

/**
 * @param {string} title
 * @param {Api.Manifest} object
 * @param {(text: string, isDryRun: boolean) => Promise<api.WithWarnings<Api.Objects[Kind]>>} write
 */
function editor(title, object, write) {
  const parent = object.metadata.annotations?.["argocd.argoproj.io/tracking-id"]?.split(":")[0];
  const owner = object.metadata.ownerReferences?.[0] ?? (parent && { kind: "Application", name: parent });
  dialog({
    title,
    body: [
      owner && notice("warn", `This object is managed by ${owner.kind} ${owner.name}`, `The ${owner.kind} may overwrite your changes.`),
      field("YAML", "text", { rows: 22, value: editableYaml(object), wrap: "off", class: "editor" }),
    ],
    verb: "Save",
    check: async ({ text }) => {
      const { object, warnings } = await write(text, true);
      if (object.kind === "Application") await api.subresource("POST", "applications", object.metadata, "manifests", { body: object });
      const preview = object.kind === "ApplicationSet" ? await previewGeneration(object) : { summary: "", warnings: [] };
      warnings.push(...preview.warnings);
      if (warnings.length > 0) throw new Error(`The manifest can be saved, but has warnings:\n${warnings.join("\n")}\n${preview.summary}`);
      return `The manifest is valid. ${preview.summary}`;
    },
    run: async ({ text }) => {
      const { object, warnings } = await write(text, false);
      const message = `Saved ${object.kind} ${object.metadata.name}.`;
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
  /** @param {string} text @param {boolean} isDryRun */
  const save = async (text, isDryRun) => {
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
    return api.writeYaml(kind, objectName, text.replace(versionLine(opened), versionLine(now)), isDryRun);
  };
  editor(`Edit ${objectName.name}`, opened, async (text, isDryRun) => {
    for (let attempt = 1; attempt < SAVE_ATTEMPTS_MAX; attempt++) {
      try {
        return await save(text, isDryRun);
      } catch (error) {
        if (!api.hasCode(error, 409)) throw error;
      }
    }
    return save(text, isDryRun);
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
    return editor(label, own, (text, isDryRun) => api.writeYaml(kind, { namespace: namespaceOf(text) ?? fallback }, text, isDryRun));
  };
  return may("create", kind) && button(label, open);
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

/** @param {Kind} kind @param {ObjectName} objectName @param {string} effect */
export function deleteButton(kind, objectName, effect) {
  const pattern = objectName.name.replaceAll(".", "\\.");
  const confirmField =
    ["applicationsets", "appprojects", "clusters"].includes(kind) &&
    field(`Type “${objectName.name}” to confirm`, "typed", { required: true, pattern });
  // Argo CD's REST endpoint refuses to delete a project that still has Applications.
  const remove = () => (kind === "appprojects" ? api.argo("DELETE", ["projects", objectName.name]) : api.remove(kind, objectName));
  const uid = async () => (await api.get(kind, objectName)).metadata.uid;
  const openDialog = async () => {
    const originalUid = await uid();
    confirm("Delete", objectName.name, [effect, confirmField], async () => {
      if ((await uid()) !== originalUid)
        throw new Error(`${objectName.name} was recreated after this dialog was opened. Nothing was deleted.`);
      return remove();
    });
  };
  return may("delete", kind, objectName) && button("Delete", () => reportOutcome(openDialog(), ""), "danger");
}

// The YAML editor for a live resource. The hub parses the YAML, and patches only the fields that the user has changed.

import * as api from "../lib/api.js";
import { dialog, field, reportOutcome } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { parseState } from "../lib/manifest.js";
import { notice } from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { yaml } from "../lib/yaml.js";

/** The maximum number of attempts to save an edit. A status update between the read and the patch makes one fail. */
const SAVE_ATTEMPTS_MAX = 5;
const EDIT_TYPE = "application/vnd.windlass.edit+json";
/** The texts that the hub shows in place of a secret value, and of the password in a URL. */
const MASKS = ["++++++++", "***@", "=***"];

/** Returns a live object as YAML, without the fields that change by themselves. @param {Api.Manifest} object */
function editableYaml({ apiVersion, kind, metadata, status, ...rest }) {
  const { managedFields, uid, generation, creationTimestamp, resourceVersion, ...own } = metadata;
  const { "kubectl.kubernetes.io/last-applied-configuration": _, ...annotations } = own.annotations ?? {};
  return yaml({ apiVersion, kind, metadata: { ...own, annotations: own.annotations && annotations }, ...rest });
}

/** Returns whether anything but the status differs between two reads. @param {Api.Manifest} opened @param {Api.Manifest} now */
function hasChanged(opened, now) {
  const [before, after, text] = [opened.metadata, now.metadata, editableYaml(opened)];
  if (after.uid !== before.uid || editableYaml(now) !== text) return true;
  if (!MASKS.some((mask) => text.includes(mask))) return false;
  // A mask hides a change of its value. A kind without a generation, such as Secret, has no status either.
  return before.generation ? after.generation !== before.generation : after.resourceVersion !== before.resourceVersion;
}

/** Renders what will undo an edit. @param {ApplicationRow} app @param {Api.Application} fullApp @param {TreeNode} node */
function undoNotice(app, { spec }, node) {
  const place = `This edit changes cluster ${app.cluster}, not Git.`;
  if (node.parentRefs) return notice("warn", "Another resource owns this one", `${place} The owner may undo it.`);
  const { automated } = spec.syncPolicy ?? {};
  if (!automated?.selfHeal || automated.enabled === false)
    return h("p", {}, `${place} The next sync resets the fields that the manifest in Git sets.`);
  const advice = "To keep the change, commit it, or turn self-heal off first.";
  return notice(
    "warn",
    "Self-heal will undo this edit",
    `${place} Self-heal resets every field that the manifest in Git sets, unless ignoreDifferences covers it. ${advice}`,
  );
}

/** @param {ApplicationRow} app @param {TreeNode} node */
async function openEditor(app, node) {
  const { group, kind, namespace, name } = node;
  const query = { group, kind, namespace, name, resourceName: name };
  const read = async () => {
    const [found] = (await api.subresource("GET", "applications", app, "managedresources", { query })).items;
    const object = parseState(found?.liveState ?? "null");
    if (!object) throw new Error(`${kind} ${name} cannot be edited: ${found?.withheld || "it does not exist in the cluster"}.`);
    return object;
  };
  const [opened, fullApp] = await Promise.all([read(), api.get("applications", app)]);
  const original = editableYaml(opened);
  /** @param {string} edited */
  async function save(edited) {
    let now = await read();
    for (let attempt = 1; ; attempt++) {
      if (hasChanged(opened, now))
        throw new Error(`${kind} ${name} has changed since you opened it. Nothing was saved. Copy your changes, and open it again.`);
      const { resourceVersion } = now.metadata;
      try {
        const body = { original, edited, resourceVersion };
        return await api.subresource("PATCH", "applications", app, "managedresources", { query, body, type: EDIT_TYPE });
      } catch (error) {
        // After any other error, such as a timeout, the patch may have been applied.
        if (attempt === SAVE_ATTEMPTS_MAX || !(api.hasCode(error, 409) || api.hasCode(error, 422))) throw error;
        now = await read();
        if (now.metadata.resourceVersion === resourceVersion) throw error;
      }
    }
  }
  dialog({
    title: `Edit ${kind} ${name}`,
    body: [undoNotice(app, fullApp, node), field("YAML", "text", { rows: 17, value: original, wrap: "off", class: "editor" })],
    verb: "Save",
    async run({ text }) {
      if (text === original) return "Nothing was changed.";
      await save(text);
      return `Saved ${kind} ${name} in cluster ${app.cluster}.`;
    },
  });
}

/** Returns whether a resource exists, and the user may edit it. @param {ApplicationRow} app @param {TreeNode} node */
export const mayEditLive = (app, { uid, group = "", kind, namespace = "", name }) =>
  Boolean(uid) && mayApp(`update/${group}/${kind}/${namespace}/${name}`, app);

/** @param {ApplicationRow} app @param {TreeNode} node */
export const editLive = (app, node) => reportOutcome(openEditor(app, node), "");

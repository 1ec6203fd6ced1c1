// Dialogs that edit a part of an Application's spec, and the switch for automated sync. They explain an edit that would be overwritten.

import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, notice } from "../lib/parts.js";
import { may } from "../lib/rights.js";

const SAVE_ANYWAY = "Save even if the change will be overwritten";
const OVERWRITE_TIMES = {
  Immediately: "would overwrite this change immediately",
  NextSync: "would overwrite this change at its next sync",
  Unknown: "may overwrite this change; its manifests cannot be read at the moment",
};
const OVERWRITE_ADVICE = {
  ApplicationSet: "Change its template instead, or add the fields to its ignoreApplicationDifferences",
  Application: "Change the manifest in Git instead, or add the fields to its ignoreDifferences and set RespectIgnoreDifferences=true",
};

/** @typedef {{op: string, path: string, value?: unknown}} PatchOperation */

/** @param {unknown} value @returns {value is Record<string, unknown>} */
const isContainer = (value) => typeof value === "object" && value !== null;

/**
 * Returns the JSON patch from `before` to `after`. Unchanged fields are never sent, so integers that JavaScript rounds keep their values.
 * @param {unknown} before @param {unknown} after @param {string} path @returns {PatchOperation[]}
 */
function patchBetween(before, after, path) {
  if (JSON.stringify(before) === JSON.stringify(after)) return [];
  if (after === undefined) return [{ op: "remove", path }];
  if (!isContainer(before) || !isContainer(after) || (Array.isArray(before) && before.length !== after.length))
    return [{ op: before === undefined ? "add" : "replace", path, value: after }];
  const pointer = (/** @type {string} */ key) => `${path}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`;
  return Object.keys({ ...before, ...after }).flatMap((key) => patchBetween(before[key], after[key], pointer(key)));
}

/** Returns the ApplicationSet or parent Application that manages an Application, if any. @param {Api.Application} fullApp */
function managerOf({ metadata }) {
  const set = metadata.ownerReferences?.find(({ kind }) => kind === "ApplicationSet");
  const parent = metadata.annotations?.["argocd.argoproj.io/tracking-id"]?.split(":")[0];
  return set ? `ApplicationSet ${set.name}` : parent && `Application ${parent}`;
}

/** Throws an explanation if an edit would be overwritten. @param {ApplicationRow} app @param {Api.ApplicationSpec} spec @param {string[]} paths */
async function refuseOverwrittenEdit(app, spec, paths) {
  /** @type {Api.List<Api.Overwrite>} */
  const { items } = await api.argo("POST", ["applications", app.name, "overwrites"], {
    query: { appNamespace: app.namespace },
    body: { spec },
  });
  const reasons = items.map(({ kind, name, when }) => `${kind} ${name} ${OVERWRITE_TIMES[when]}. ${OVERWRITE_ADVICE[kind]}.`);
  if (reasons.length > 0) throw new Error(["Nothing was saved.", ...reasons, `Changed fields: ${paths.join(", ")}`].join("\n"));
}

/**
 * Opens a dialog that saves the spec which `edit` returns. With `renders`, a spec that cannot be rendered is refused.
 * @param {ApplicationRow} app
 * @param {Api.Application} opened the Application whose values the form shows
 * @param {{title: string, body: Content, verb: string, renders?: boolean, edit: (values: Record<string, string>) => Api.ApplicationSpec}} form
 */
export function editSpec(app, opened, { title, body, verb, renders, edit }) {
  const manager = managerOf(opened);
  confirmAction({
    title,
    body: [
      manager && notice("warn", `${manager} manages this Application`, "The hub checks whether it would overwrite your change."),
      body,
      manager && checkbox(SAVE_ANYWAY, "anyway"),
    ],
    button: verb,
    isEdit: true,
    async requests(values) {
      const spec = edit(values);
      const changes = patchBetween(opened.spec, spec, "/spec");
      if (changes.length === 0) return [];
      const now = await api.get("applications", app);
      if (now.metadata.uid !== opened.metadata.uid || patchBetween(opened.spec, now.spec, "").length > 0)
        throw new Error("The Application was edited after this dialog was opened. Nothing was saved. Cancel and review its spec.");
      const paths = changes.map(({ path }) => path);
      if (!values.anyway) await refuseOverwrittenEdit(app, spec, paths);
      if (renders) await api.subresource("POST", "applications", app, "manifests", { body: { ...now, spec, status: undefined } });
      const { uid, generation } = now.metadata;
      const guards = Object.entries({ uid, generation }).map(([name, value]) => ({ op: "test", path: `/metadata/${name}`, value }));
      return [api.objectRequest("PATCH", "applications", app, { body: [...guards, ...changes], type: "application/json-patch+json" })];
    },
    done: () => `Saved Application ${app.name}.`,
  });
}

/** @param {ApplicationRow} app @param {Api.Application} fullApp @param {"Enable" | "Save" | "Disable"} verb */
function editAutomatedSync(app, fullApp, verb) {
  const { spec } = fullApp;
  const before = spec.syncPolicy?.automated ?? {};
  const options = [
    checkbox("Prune", "prune", Boolean(before.prune), "Delete resources that are no longer in Git."),
    checkbox("Self-heal", "selfHeal", Boolean(before.selfHeal), "Undo changes that are made in the cluster."),
  ];
  /** @param {Record<string, string>} values */
  const automated = (values) => {
    // Prune and self-heal are kept, so that enabling automated sync again restores them.
    if (verb === "Disable") return { ...before, enabled: false };
    const flag = (/** @type {"prune" | "selfHeal"} */ name) => (values[name] ? true : before[name] === false ? false : undefined);
    return { ...before, enabled: before.enabled || undefined, prune: flag("prune"), selfHeal: flag("selfHeal") };
  };
  editSpec(app, fullApp, {
    title: verb === "Save" ? `Auto-sync options of ${app.name}` : `${verb} auto-sync for ${app.name}?`,
    body: verb === "Disable" ? h("p", {}, "New commits will wait for a manual sync, and drift will not be corrected.") : options,
    verb,
    edit: (values) => ({ ...spec, syncPolicy: { ...spec.syncPolicy, automated: automated(values) } }),
  });
}

/** Renders the sync policy, with a switch for users who may change it. @param {ApplicationRow} app @param {Api.Application} fullApp */
export function syncPolicy(app, fullApp) {
  const automated = fullApp.spec.syncPolicy?.automated;
  const isOn = Boolean(automated) && automated?.enabled !== false;
  const words = isOn ? ["automated", automated?.selfHeal && "self-heal", automated?.prune && "prune"] : ["manual"];
  const text = words.filter(Boolean).join(", ");
  if (!may("update", "applications", app)) return text;
  const onclick = () => editAutomatedSync(app, fullApp, isOn ? "Disable" : "Enable");
  return h(
    "span.policy",
    {},
    h("button.switch", { type: "button", role: "switch", "aria-label": "Auto-sync", "aria-checked": isOn, onclick }),
    text,
    isOn && button("Options", () => editAutomatedSync(app, fullApp, "Save"), "plain"),
  );
}

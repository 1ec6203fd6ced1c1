// Any object of the hub as YAML. The hub reads and checks the text, as it does for kubectl.

import * as api from "./api.js";
import { attempt, confirm, dialog, field } from "./dialog.js";
import { applications } from "./live.js";
import { manifest } from "./manifest.js";
import { button, notice } from "./parts.js";
import { may } from "./rights.js";
import { list } from "./status.js";
import { count, number } from "./words.js";
import { yaml } from "./yaml.js";

/** Applications that a check names of those that come, and of those that go. */
const NAMES_MAX = 12;

/** What people write of an object. @param {Api.Manifest} object */
function written({ apiVersion, kind, metadata, status, ...rest }, resourceVersion = metadata.resourceVersion) {
  const { managedFields, uid, generation, creationTimestamp, ...own } = metadata;
  return yaml({ apiVersion, kind, metadata: { ...own, resourceVersion }, ...rest });
}

/** @param {string} title @param {string[]} names */
function some(title, names) {
  const more = names.length > NAMES_MAX ? ` and ${number(names.length - NAMES_MAX)} more` : "";
  return names.length > 0 ? ` ${title}: ${names.slice(0, NAMES_MAX).join(", ")}${more}.` : "";
}

/** What a set would make, beside what it has now. @param {Api.ApplicationSet} set */
async function generated(set) {
  const { namespace, name } = set.metadata;
  const { object, warnings } = await api.generate(set);
  const wanted = new Map(list(object.items).map(({ metadata, spec }) => [String(metadata.name), spec]));
  const had = applications.all.filter((app) => app.set === name && app.namespace === namespace);
  const names = new Set(had.map((app) => app.name));
  /** @param {App} app */
  const moves = (app) => {
    const { project, destination: to = {} } = wanted.get(app.name) ?? {};
    return (project || "default") !== app.project || (to.namespace ?? "") !== app.destination || (to.name || to.server) !== app.target;
  };
  const changes = {
    New: [...wanted.keys()].filter((one) => !names.has(one)),
    "No longer generated": [...names].filter((one) => !wanted.has(one)),
    "To another cluster, namespace or project": had.filter((app) => wanted.has(app.name) && moves(app)).map((app) => app.name),
  };
  return {
    words: `It makes ${count(wanted.size, "application")}.${Object.entries(changes)
      .map(([title, all]) => some(title, all))
      .join("")}`,
    warnings,
  };
}

/**
 * @param {string} title
 *
 * @param {Api.Manifest} object
 *
 * @param {(text: string, isDryRun: boolean) => Promise<api.WithWarnings<Api.Objects[Kind]>>} write
 */
function editor(title, object, write) {
  const parent = object.metadata.annotations?.["argocd.argoproj.io/tracking-id"]?.split(":")[0];
  const owner = object.metadata.ownerReferences?.[0] ?? (parent && { kind: "Application", name: parent });
  dialog({
    title,
    body: [
      owner && notice("warn", `${owner.kind} ${owner.name} makes this object`, "It may undo what you change here."),
      field("YAML", "text", { rows: 22, value: written(object), wrap: "off", class: "editor" }),
    ],
    verb: "Save",
    check: async ({ text }) => {
      const { object, warnings } = await write(text, true);
      if (object.kind === "Application") await api.below("POST", "applications", object.metadata, "manifests", { body: object });
      const made = object.kind === "ApplicationSet" ? await generated(object) : { words: "", warnings: [] };
      warnings.push(...made.warnings);
      if (warnings.length > 0) throw new Error(`The hub would store this, but warns:\n${warnings.join("\n")}\n${made.words}`);
      return `The hub would accept this. ${made.words}`;
    },
    run: async ({ text }) => {
      const { object, warnings } = await write(text, false);
      const said = `${object.kind} ${object.metadata.name} is saved.`;
      if (warnings.length === 0) return said;
      dialog({ title: said, body: notice("warn", "The hub warns", warnings.join("\n")) });
    },
  });
}

/** @param {Kind} kind @param {Named} named */
async function edit(kind, named) {
  const opened = await api.getExact(kind, named);
  let known = opened;
  /** @param {Api.Manifest} object */
  const versionLine = ({ metadata }) => `resourceVersion: "${metadata.resourceVersion}"`;
  editor(`Edit ${named.name}`, opened, async (text, isDryRun) => {
    // A status that has moved on meanwhile is no conflict; what somebody else has written is.
    const now = await api.getExact(kind, named);
    const [before, after] = [known, now].map((object) => written(object, "").split("\n"));
    if (String(before) !== String(after)) {
      known = now;
      const went = before.filter((line) => !after.includes(line)).map((line) => `- ${line}`);
      const came = after.filter((line) => !before.includes(line)).map((line) => `+ ${line}`);
      const advice = "Take that into your text if it is to stay: saving again replaces it.";
      throw new Error([`${named.name} has been modified meanwhile:`, ...went, ...came, advice].join("\n"));
    }
    return api.writeYaml(kind, named, text.replace(versionLine(opened), versionLine(now)), isDryRun);
  });
}

/** @param {Kind} kind @param {Named} named */
export const editButton = (kind, named) => may("update", kind, named) && button("Edit", () => attempt(edit(kind, named), ""));

/** @param {Api.Manifest} object */
export const viewButton = (object) => button("View", () => dialog({ title: object.metadata.name, body: manifest(object) }));

/** @param {string} label @param {Kind} kind @param {Api.Manifest} example */
export function newButton(label, kind, example) {
  const open = () => editor(label, example, (text, isDryRun) => api.writeYaml(kind, { namespace: namespaceOf(text) }, text, isDryRun));
  return may("create", kind) && button(label, open);
}

/** Only for the address: the hub refuses a text that says otherwise. @param {string} text */
function namespaceOf(text) {
  const metadata = /^metadata:.*(\n( .*)?)*/m.exec(text)?.[0] ?? "";
  return /(?:^ +|[{,] *)namespace: *["']?([\w-]+)/m.exec(metadata)?.[1] ?? api.CONTROL_NAMESPACE;
}

/** @param {Kind} kind @param {Named} named @param {string} effect */
export function deleteButton(kind, named, effect) {
  const pattern = named.name.replaceAll(".", "\\.");
  const typed =
    ["applicationsets", "appprojects", "clusters"].includes(kind) &&
    field(`Type “${named.name}” to confirm`, "typed", { required: true, pattern });
  // This way a project that is in use is refused.
  const remove = () => (kind === "appprojects" ? api.argo("DELETE", ["projects", named.name]) : api.remove(kind, named));
  const uid = async () => (await api.get(kind, named)).metadata.uid;
  const ask = async () => {
    const meant = await uid();
    confirm("Delete", named.name, [effect, typed], async () => {
      if ((await uid()) !== meant) throw new Error("Another object has this name by now, and is left alone.");
      return remove();
    });
  };
  return may("delete", kind, named) && button("Delete", () => attempt(ask(), ""), "danger");
}

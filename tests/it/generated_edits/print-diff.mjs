// Prints the diff that the web UI renders for a response of the hub. diffs.rs runs it.
// Usage: node print-diff.mjs sync|rollout FILE

import { readFileSync } from "node:fs";
import { parseExact } from "../../../hub/ui/lib/exact-json.js";

// The diff is a custom element, which needs only these parts of a browser to render.
const elements = new Map();
globalThis.HTMLElement = class {};
globalThis.customElements = { define: (tag, view) => elements.set(tag, view) };
Object.defineProperty(globalThis, "localStorage", { value: { getItem: () => null } });
const { manifestDiffs, syncDiff } = await import("../../../hub/ui/lib/manifest.js");

/** Returns the lines of the removed and added text in virtual DOM content. */
function changedLines(content) {
  if (Array.isArray(content)) return content.flatMap(changedLines);
  if (!content?.tag) return [];
  const View = elements.get(content.tag);
  if (View) return changedLines(Object.assign(new View(), { props: content.attributes.props }).render());
  return ["del", "ins"].includes(content.tag) ? content.children : changedLines(content.children);
}

const [view, file] = process.argv.slice(2);
const response = parseExact(readFileSync(file, "utf8"));
const resources = view === "sync" ? response : response.status.groups.flatMap((group) => group.resources);
for (const resource of resources) {
  const content = view === "sync" ? syncDiff([resource]) : manifestDiffs([{ ...resource, title: resource.name }], "", "");
  console.log(["", `===== ${resource.name} =====`, ...changedLines(content)].join("\n"));
}

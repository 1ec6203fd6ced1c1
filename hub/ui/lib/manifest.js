// Renders manifests and the diffs between them.

import { diff, folded, sideBySide } from "./diff.js";
import { h } from "./dom.js";
import { parseExact } from "./exact-json.js";
import { define, View } from "./view.js";
import { count, resourceTitle } from "./words.js";
import { yamlLines } from "./yaml.js";

/** The maximum number of lines with syntax highlighting. Further lines are rendered as plain text. */
const COLOURED_MAX = 2000;
/** The maximum number of resources shown in a diff. */
const CHANGES_MAX = 100;
/** The key under which the browser stores whether diffs are shown side by side. */
const SIDES_KEY = "diffs side by side";
const TAGS = { " ": "span", "-": "del", "+": "ins", "…": "span.dim" };

/**
 * Returns the YAML lines of an object, without `managedFields` and the last-applied-configuration annotation.
 * @param {Partial<Api.Manifest> | null} [object]
 */
function linesOf(object) {
  if (!object) return [];
  const { "kubectl.kubernetes.io/last-applied-configuration": _, ...rest } = object.metadata?.annotations ?? {};
  const annotations = Object.keys(rest).length > 0 ? rest : undefined;
  return yamlLines({ ...object, metadata: object.metadata && { ...object.metadata, managedFields: undefined, annotations } });
}

/** @param {Api.Manifest | null} object */
export function manifest(object) {
  const lines = linesOf(object);
  const coloured = lines.slice(0, COLOURED_MAX).map((line) => {
    const key = /^[ -]*[\w./-]+:(?= |$)/.exec(line)?.[0] ?? "";
    return [h("span.key", {}, key), `${line.slice(key.length)}\n`];
  });
  return h("pre", { tabindex: 0 }, coloured, lines.slice(COLOURED_MAX).join("\n"));
}

/**
 * Renders the diffs of the resources that changed.
 * @param {{title: string, before?: Partial<Api.Manifest> | null, after?: Partial<Api.Manifest> | null}[]} versions
 * @param {string} legend
 * @param {string} unchangedMessage the message shown if nothing changed
 * @returns {Content}
 */
export function manifestDiffs(versions, legend, unchangedMessage) {
  const changed = versions
    .map(({ title, before, after }) => ({ title, lines: diff(linesOf(before), linesOf(after)) }))
    .filter(({ lines }) => lines.some(({ sign }) => sign !== " "));
  if (changed.length === 0) return h("p.quiet", {}, unchangedMessage);
  return diffs({ changed, legend });
}

/** @param {import("./diff.js").Line | undefined} line */
const diffLine = (line) => (line ? h(TAGS[line.sign], {}, `${line.sign} ${line.text}`) : h("span"));

/** @typedef {{changed: {title: string, lines: import("./diff.js").Line[]}[], legend: string}} Props */

/** @extends {View<Props>} */
class Diffs extends View {
  render() {
    const { changed, legend } = this.props;
    const hasSides = localStorage.getItem(SIDES_KEY) === "true";
    const onclick = () => {
      localStorage.setItem(SIDES_KEY, String(!hasSides));
      for (const view of document.querySelectorAll("wl-diffs")) if (view instanceof Diffs) view.draw();
    };
    const more = changed.length > CHANGES_MAX && ` The first ${CHANGES_MAX} are shown.`;
    return [
      h(
        "div.row",
        {},
        h("p.dim", {}, `${count(changed.length, "resource")}: ${legend}`, more),
        h("div.row.end", {}, h("button.toggle", { type: "button", "aria-pressed": hasSides, onclick }, "Side by side")),
      ),
      changed.slice(0, CHANGES_MAX).map(({ title, lines }) => {
        const shown = hasSides ? sideBySide(folded(lines)).flat() : folded(lines);
        const text = h(hasSides ? "pre.sides" : "pre", { tabindex: 0 }, shown.map(diffLine));
        return h("details.diff", { open: true, key: title }, h("summary", {}, title), text);
      }),
    ];
  }
}

const diffs = define("wl-diffs", Diffs);

/** Parses one of the states in an `Api.ResourceDiff`. @param {string} state @returns {Api.Manifest | null} */
export const parseState = (state) => parseExact(state);

/** Renders the changes that a sync would make. @param {Api.ResourceDiff[]} resources */
export function syncDiff(resources) {
  const versions = resources
    .filter((one) => !one.hook && (one.modified || [one.targetState, one.liveState].includes("null")))
    .map((one) => ({
      title: `${resourceTitle(one)}${one.withheld ? ` (live state not shown: ${one.withheld})` : ""}`,
      before: parseState(one.normalizedLiveState),
      after: parseState(one.targetState) && (parseState(one.predictedLiveState) ?? parseState(one.targetState)),
    }));
  return manifestDiffs(versions, "− is the live state, + is the desired state.", "The live state matches the desired state.");
}

// Small UI components that the views share.

import { pageOf, param, setParams, urlWith } from "./address.js";
import { h } from "./dom.js";
import { rooted } from "./root.js";
import { TONES, toneOf } from "./status.js";
import { ago, labelPairs, number, shortenShas } from "./words.js";

const PAGE_ROWS = 100;
/** SVG paths of the icons. Each tone has its own shape, so that statuses can be distinguished without colour vision. */
const ICONS = {
  good: "M3.5 8.5l3 3 6-7",
  bad: "M4 4l8 8M12 4l-8 8",
  warn: "M8 2.5l6 10.5H2zM8 7v2.5",
  busy: "M13 8a5 5 0 1 1-2-4M11.5 1.5v3h-3",
  unknown: "M5.5 5.5a2.5 2.5 0 1 1 3.5 2.3Q8 8.3 8 9.5M8 12.5v.1",
  idle: "M5 8h6",
  fleet: "M2.5 2.5h4v4h-4zM9.5 2.5h4v4h-4zM2.5 9.5h4v4h-4zM9.5 9.5h4v4h-4z",
  rollouts: "M2 13h4V9h4V5h4",
  applications: "M8 1.5l5.5 3v7l-5.5 3-5.5-3v-7zM2.5 4.5l5.5 3 5.5-3M8 7.5v7",
  sets: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  plan: "M3.5 1.5h9v13h-9zM8 4v4M6 6h4M6 11h4",
  hubs: "M2.5 2.5h11v4h-11zM2.5 9.5h11v4h-11zM5 4.5h.1M5 11.5h.1",
  notifications: "M2.5 11.5h11L12 9.5v-3a4 4 0 0 0-8 0v3zM6.5 14h3",
  settings: "M2 5h12M2 11h12M6 3v4M10 9v4",
  audit: "M3.5 2h9v12h-9zM6 6h4M6 9h4",
};

/** Renders an icon from an SVG path in a square of 16 units. @param {string} d */
export const pathIcon = (d) => h("svg", { viewBox: "0 0 16 16", "aria-hidden": true }, h("path", { d }));

/** @param {keyof typeof ICONS} name */
export const icon = (name) => pathIcon(ICONS[name]);

/** @param {string | undefined} label @param {Tone} [tone] */
export const status = (label, tone = toneOf(label ?? "")) => label && h(`span.status.${tone}`, {}, icon(tone), label);

/** @param {string} label @param {() => unknown} onclick @param {"" | "primary" | "danger" | "plain"} look */
export const button = (label, onclick, look = "") => h(`button.${look}`, { type: "button", key: label, onclick }, label);

/** @param {Kind} kind @param {ObjectName} objectName @param {Content} label */
export const link = (kind, objectName, label = objectName.name) => h("a", { href: pageOf(kind, objectName) }, label);

/** @param {string | number | null | undefined} at */
export const time = (at) => at && h("time", { title: new Date(at).toString() }, ago(at));

/** @param {string[]} all */
export const revisions = (all) => all.length > 0 && h("code", { title: all.join(", ") }, shortenShas(all.join(", ")));

/** @param {string[]} texts */
export const tags = (texts) =>
  texts.length > 0 &&
  h(
    "span.tags",
    {},
    texts.map((label) => h("span", {}, label)),
  );

/** @param {ListRow} summary */
export const labels = (summary) => tags(labelPairs(summary.labels));

/** @param {Content[]} content */
export const row = (...content) => h("div.row", {}, content);

/** @param {Content[]} content */
export const actions = (...content) => h("div.row.end", {}, content);

/**
 * Renders the header of a view and sets the title of the browser tab.
 * @param {string} title @param {Content} subtitle @param {Content[]} buttons
 */
export function heading(title, subtitle, ...buttons) {
  if (document.title !== `${title} · Windlass`) document.title = `${title} · Windlass`;
  return h("header.row", {}, h("h1", {}, title), h("div.row.dim", {}, subtitle), actions(buttons));
}

/** @param {string} title @param {Content[]} content */
export const section = (title, ...content) => h("section.stack", {}, h("h2", {}, title), content);

/** @param {Tone} tone @param {Content} title @param {Content} text @param {Content[]} buttons */
export function notice(tone, title, text, ...buttons) {
  return h(`div.notice.${tone}`, {}, icon(tone), h("div", {}, h("strong", {}, title), h("div", {}, text)), actions(buttons));
}

/**
 * Renders the placeholder for a view that has nothing to show.
 * @param {string} title @param {string} next the suggested next step @param {Content} [action]
 */
export const empty = (title, next, action) => h("div.empty", {}, h("h2", {}, title), h("p", {}, next), action);

/** Renders the parts of a message that are in backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

export const loading = () => h("p.quiet", { "aria-busy": true }, "Loading…");

/**
 * Renders the result of a request with `show`, or else its error or a loading indicator.
 * @template Value @param {RequestResult<Value>} result @param {(value: Value) => Content} show @returns {Content}
 */
export function renderResult({ value, error }, show) {
  if (error?.code === 403)
    return notice("warn", "Permission denied", ["Ask an administrator for access. ", h("span.dim", {}, error.message)]);
  if (error) return notice("warn", "Failed to load the data", error.message);
  return value === undefined ? loading() : show(value);
}

/** Renders the state of a request whose result is already rendered content. @param {RequestResult<Content>} result */
export const renderContent = (result) => renderResult(result, (content) => content);

/**
 * Renders a placeholder if a live list is loading or forbidden, and returns false otherwise.
 * @param {{kind: Kind, isLoaded: boolean, isForbidden: boolean}} asArray
 */
export function unavailable({ kind, isLoaded, isForbidden }) {
  return isLoaded ? isForbidden && empty(`You do not have permission to view ${kind}`, "Ask an administrator for access.") : loading();
}

/** Renders the view for an object that is not in its live list. @param {{isLoaded: boolean}} asArray @param {string} name */
export function notFound({ isLoaded }, name) {
  const next = "The object may have been deleted, or you may not have permission to view it.";
  return [heading(name, ""), isLoaded ? empty("Not found", next, h("a", { href: rooted("/") }, "Go to Fleet")) : loading()];
}

/** Renders a list of labelled values, omitting the empty ones. @param {[string, Content][]} all */
export function facts(all) {
  return h(
    "dl.facts",
    {},
    all.map(([name, value]) => value && h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );
}

/**
 * Renders a bar with one proportional segment per tone. It has no accessible label, so show the numbers as text next to it.
 * @param {Partial<Record<Tone, number>>} shares
 */
export function bar(shares) {
  return h(
    "span.bar",
    {},
    TONES.map((tone) => (shares[tone] ?? 0) > 0 && h(`span.${tone}`, { style: `flex-grow: ${shares[tone]}` })),
  );
}

/** @param {{tone: Tone}[]} all */
export function countByTone(all) {
  const counts = { bad: 0, unknown: 0, warn: 0, busy: 0, good: 0, idle: 0 };
  for (const { tone } of all) counts[tone] += 1;
  return counts;
}

/**
 * Renders the current page of `rows` with Previous and Next buttons.
 * @template Row @param {Row[]} rows @param {(rows: Row[]) => Content} show
 */
export function paged(rows, show) {
  const last = Math.ceil(rows.length / PAGE_ROWS) - 1;
  const page = Math.max(0, Math.min(Number.parseInt(param("page"), 10) || 0, last));
  const [from, to] = [page * PAGE_ROWS, Math.min(rows.length, (page + 1) * PAGE_ROWS)];
  /** @param {string} label @param {number} other */
  const pageButton = (label, other) =>
    h("button", { disabled: other < 0 || other > last, onclick: () => setParams({ page: String(other) }) }, label);
  const range = h("span.dim", {}, `${number(from + 1)}–${number(to)} of ${number(rows.length)}`);
  return [show(rows.slice(from, to)), last > 0 && actions(range, pageButton("Previous", page - 1), pageButton("Next", page + 1))];
}

/**
 * Returns the key that identifies a table row across redraws, if the row has one.
 * @param {object & {key?: string, metadata?: Api.ObjectMeta, id?: string | number}} row
 */
const rowKey = ({ key, metadata, id }) => key ?? metadata?.uid ?? id;

/**
 * Renders a paged table. Columns with the class `minor` are hidden on phones. The header of a `bare` column is visible only to screen
 * readers.
 * @template {object} Row @param {Row[]} rows @param {Column<Row>[]} columns
 */
export function table(rows, columns, none = "No matches.") {
  if (rows.length === 0) return h("p.quiet", {}, none);
  const head = h(
    "tr",
    {},
    columns.map(([title, , classes]) => h("th", { class: classes }, h("span", {}, title))),
  );
  /** @param {Row} one */
  const line = (one) =>
    h(
      "tr",
      { key: rowKey(one) },
      columns.map(([, cell, classes]) => h("td", { class: classes }, cell(one))),
    );
  return paged(rows, (some) => h("div.table", { tabindex: 0 }, h("table", {}, h("thead", {}, head), h("tbody", {}, some.map(line)))));
}

/** Renders a search field whose value is stored in the query parameter `name`. @param {string} label */
export function search(label, name = "search") {
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => setParams({ [name]: target.value });
  return h("input", { type: "search", "aria-label": label, placeholder: label, value: param(name), oninput });
}

/**
 * Renders a drop-down list whose value is stored in the query parameter `name`.
 * @param {string} label @param {string} name @param {string[]} values
 */
export function choice(label, name, values, unset = "all") {
  /** @param {{target: HTMLSelectElement}} event */
  const onchange = ({ target }) => setParams({ [name]: target.value });
  const all = [...new Set(["", ...values, param(name)])];
  const options = all.map((value) => h("option", { value }, value || unset));
  return h("label.choice", {}, label, h("select", { "aria-label": label, key: all.join(), value: param(name), onchange }, options));
}

/**
 * Renders tabs whose selection is stored in the query parameter `name`. Only the selected tab's content is rendered.
 * @param {string} name @param {Record<string, false | (() => Content)>} all @param {Record<string, string>} changes to other parameters
 */
export function tabs(name, all, changes = {}) {
  const titles = Object.keys(all).filter((title) => all[title]);
  const open = titles.find((title) => title.toLowerCase() === param(name)) ?? titles[0];
  const links = titles.map((title) =>
    h("a", { key: title, href: urlWith({ ...changes, [name]: title.toLowerCase() }), "aria-current": title === open }, title),
  );
  const show = all[open];
  return [h("nav.tabs", { "aria-label": `Choose a ${name}` }, links), h("div.stack", { key: open }, show ? show() : "")];
}

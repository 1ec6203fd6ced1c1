// Searches and filters Applications by their summaries, and by the sources and images in the inventory.

import { parseValues } from "./filter.js";
import * as live from "./live.js";
import { filterBySearch, labelPairs } from "./words.js";

/** @typedef {(app: ApplicationRow) => string[]} Field */

/** @param {"repositories" | "paths" | "images"} column @returns {Field} */
const fromInventory = (column) => (app) => live.inventory.withKey(app.key)?.[column] ?? [];

/**
 * The filters, by their query parameter. `known` are the values that are always offered, and `aliases` also pass the filter.
 * @type {Record<string, {label: string, values: Field, aliases?: Field, known?: string[], needsInventory?: boolean}>}
 */
export const FILTERS = {
  health: {
    label: "Health",
    values: (app) => [app.health],
    known: ["Healthy", "Progressing", "Degraded", "Suspended", "Missing", "Unknown"],
  },
  sync: { label: "Sync", values: (app) => [app.sync], known: ["Synced", "OutOfSync", "Unknown"] },
  blocker: { label: "Blocker", values: (app) => app.blockers.map(({ label }) => label) },
  proj: { label: "Project", values: (app) => [app.project] },
  cluster: { label: "Cluster", values: (app) => [app.cluster], aliases: (app) => [app.target ?? ""] },
  namespace: { label: "Namespace", values: (app) => [app.destination] },
  repo: { label: "Repository", values: fromInventory("repositories"), needsInventory: true },
  image: { label: "Image", values: fromInventory("images"), needsInventory: true },
};

/** The prefixes that restrict a search word to one field. @type {Map<string, Field>} */
const QUALIFIERS = new Map([
  ["name:", (app) => [app.name]],
  ["repo:", fromInventory("repositories")],
  ["path:", fromInventory("paths")],
  ["image:", fromInventory("images")],
]);

/** @type {Field} */
const summaryTexts = (app) => [
  app.name,
  app.cluster,
  app.destination,
  ...labelPairs(app.labels),
  ...labelPairs(live.clusters.find({ name: app.cluster })?.labels ?? {}),
];

/** @type {Field} */
function allTexts(app) {
  const found = live.inventory.withKey(app.key);
  return found ? summaryTexts(app).concat(found.repositories, found.paths, found.images) : summaryTexts(app);
}

/**
 * Returns the Applications that match every word of a search. Those that match only by a source or an image come last, because one
 * repository or registry can match the whole fleet.
 * @param {ApplicationRow[]} apps @param {string} search
 */
export function searchApplications(apps, search) {
  let candidates = apps;
  const plain = [];
  for (const word of search.toLowerCase().split(" ").filter(Boolean)) {
    const prefix = word.slice(0, word.indexOf(":") + 1);
    const field = QUALIFIERS.get(prefix);
    if (field) candidates = filterBySearch(candidates, word.slice(prefix.length), field);
    else plain.push(word);
  }
  if (plain.length === 0) return candidates;
  const first = new Set(filterBySearch(candidates, plain.join(" "), summaryTexts));
  const others = candidates.filter((app) => !first.has(app));
  return [...first, ...filterBySearch(others, plain.join(" "), allTexts)];
}

/**
 * Returns the Applications that have one of the selected values of every filter.
 * @param {ApplicationRow[]} apps @param {URLSearchParams} query @param {string} [except] a filter to ignore
 */
export function filterApplications(apps, query, except) {
  let passing = apps;
  for (const [name, { values, aliases }] of Object.entries(FILTERS)) {
    const wanted = new Set(parseValues(query.get(name) ?? ""));
    const isWanted = (/** @type {string} */ value) => wanted.has(value);
    if (name !== except && wanted.size > 0) passing = passing.filter((app) => values(app).some(isWanted) || aliases?.(app).some(isWanted));
  }
  return passing;
}

/**
 * Returns the values of a filter in display order, each with the number of Applications that have it and pass the other filters.
 * @param {ApplicationRow[]} apps @param {URLSearchParams} query @param {string} name
 */
export function countValues(apps, query, name) {
  const { values, known = [] } = FILTERS[name];
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const app of filterApplications(apps, query, name)) {
    for (const value of new Set(values(app))) if (value) counts.set(value, (counts.get(value) ?? 0) + 1);
  }
  return new Map([...known, ...live.sorted([...counts.keys()])].map((value) => [value, counts.get(value) ?? 0]));
}

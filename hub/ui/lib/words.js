// Formats numbers, times and messages for display, and filters rows by search terms.

/** The maximum number of names in one list. */
const NAMES_MAX = 12;
/** @type {[string, number][]} */
const UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
];

/**
 * Formats an integer as `12,345`. It avoids `Intl`, which takes longer to initialize than the fleet view takes to render.
 * @param {number} value
 */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");

/** Formats a count with its noun, such as `2 clusters`. @param {number} value @param {string} noun */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Lists the first names, and counts the others. @param {string[]} names */
export function listNames(names, total = names.length, separator = ", ") {
  const shown = names.slice(0, NAMES_MAX);
  return shown.join(separator) + (total > shown.length ? ` and ${number(total - shown.length)} more` : "");
}

/** Shortens the commit SHAs in a string to seven characters. @param {string} text */
export const shortenShas = (text = "") => text.replace(/\b([0-9a-f]{7})[0-9a-f]{33}\b/g, "$1");

/**
 * Formats a hub message for display: shortens commit SHAs, and capitalizes the first word if it consists only of letters.
 * @param {string} text
 */
export const formatMessage = (text) => shortenShas(text).replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());

/** @param {string | number} time */
export function ago(time) {
  const seconds = (Date.now() - new Date(time).getTime()) / 1000;
  // Show a date if the time is further in the future than clock skew could explain.
  if (seconds < -3600) return new Date(time).toDateString();
  const unit = UNITS.find(([, length]) => seconds >= length);
  return unit ? `${Math.floor(seconds / unit[1])} ${unit[0]} ago` : "just now";
}

/** Formats the time remaining until a timestamp as `1:05:09`. @param {string} until */
export function countdown(until) {
  const left = Math.max(0, Math.round((Date.parse(until) - Date.now()) / 1000));
  const parts = [Math.floor(left / 3600), Math.floor(left / 60) % 60, left % 60].slice(left < 3600 ? 1 : 0);
  return parts.map((part, index) => String(part).padStart(index ? 2 : 1, "0")).join(":");
}

/** Formats a resource as `KIND NAMESPACE/NAME`. @param {{kind: string, namespace?: string, name?: string}} resource */
export const resourceTitle = ({ kind, namespace, name }) => `${kind} ${[namespace, name].filter(Boolean).join("/")}`;

/** @param {Record<string, string>} labels */
export const labelPairs = (labels) => Object.entries(labels).map(([key, value]) => `${key}=${value}`);

/**
 * Returns the rows that contain every word of `search`, ignoring case.
 * @template Row @param {Row[]} rows @param {string} search @param {(row: Row) => unknown[]} texts
 */
export function filterBySearch(rows, search, texts) {
  const words = search.toLowerCase().split(" ").filter(Boolean);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = `${texts(row).join(" ").toLowerCase()} `;
    // Label values must match in full: ring=1 must not match ring=10.
    return words.every((word) => text.includes(/=./.test(word) ? `${word} ` : word));
  });
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

// Numbers, times and names as people read them.

/** @type {[string, number][]} */
const UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
];

/** `12,345`. By hand: setting up `Intl` takes longer than drawing a fleet. @param {number} value a whole one */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");

/** @param {number} value @param {string} noun */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Cuts the commits in a text to seven digits. @param {string} text */
export const short = (text = "") => text.replace(/\b([0-9a-f]{7})[0-9a-f]{33}\b/g, "$1");

/** @param {string} text */
export const sentence = (text) => short(text).replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());

/** @param {string | number} time */
export function ago(time) {
  const seconds = (Date.now() - new Date(time).getTime()) / 1000;
  // Further ahead than clocks differ.
  if (seconds < -3600) return new Date(time).toDateString();
  const unit = UNITS.find(([, length]) => seconds >= length);
  return unit ? `${Math.floor(seconds / unit[1])} ${unit[0]} ago` : "just now";
}

/** `1:05:09` @param {string} until */
export function countdown(until) {
  const left = Math.max(0, Math.round((Date.parse(until) - Date.now()) / 1000));
  const parts = [Math.floor(left / 3600), Math.floor(left / 60) % 60, left % 60].slice(left < 3600 ? 1 : 0);
  return parts.map((part, index) => String(part).padStart(index ? 2 : 1, "0")).join(":");
}

/** @param {Record<string, string>} labels */
export const pairs = (labels) => Object.entries(labels).map(([key, value]) => `${key}=${value}`);

/**
 * Those that hold every word of a search.
 *  @template Row  @param {Row[]} rows  @param {string} search  @param {(row: Row) => unknown[]} texts
 */
export function matching(rows, search, texts) {
  const words = search.toLowerCase().split(" ").filter(Boolean);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = `${texts(row).join(" ").toLowerCase()} `;
    // The value of a label is meant whole: ring=1 is not ring=10.
    return words.every((word) => text.includes(/=./.test(word) ? `${word} ` : word));
  });
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

// Writes YAML. Reading it is left to the hub, so that the page and kubectl never disagree about a text.

/** Texts that no reader takes for anything else; all others are quoted. */
const PLAIN = /^(?!(?:y|n|yes|no|on|off|true|false|null)$)[a-z_/](?:[\w./@=+-]|[: ](?=[\w/]))*$/i;
/** Lines that a literal block gives back as they are. */
const BLOCK = /^[!-~][ -~\n]*[!-~]\n?$/;
/** What JSON leaves bare, and YAML takes for a line break or refuses. */
const UNPRINTABLE = /[\u007f-\u009f\u2028\u2029\ufeff]/g;

/** @param {unknown} value */
function scalar(value) {
  if (typeof value === "bigint") return String(value);
  if (typeof value === "string" && PLAIN.test(value)) return value;
  return JSON.stringify(value).replace(UNPRINTABLE, (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** @param {unknown} value @returns {value is Record<string, unknown>} */
const isNested = (value) => typeof value === "object" && value !== null && Object.keys(value).length > 0;
/** @param {string} line */
const indent = (line) => line && `  ${line}`;

/** @param {unknown} value @returns {string[]} */
export function yamlLines(value) {
  if (typeof value === "string" && value.includes("\n") && BLOCK.test(value)) {
    return [value.endsWith("\n") ? "|" : "|-", ...value.trimEnd().split("\n")];
  }
  if (!isNested(value)) return [scalar(value)];
  return Object.entries(value).flatMap(([key, inner]) => {
    if (inner === undefined) return [];
    const lines = yamlLines(inner);
    const lead = Array.isArray(value) ? "-" : `${scalar(key)}:`;
    if (lead !== "-" && isNested(inner)) return [lead, ...lines.map(indent)];
    return [`${lead} ${lines[0]}`, ...lines.slice(1).map(indent)];
  });
}

/** @param {unknown} value */
export const yaml = (value) => `${yamlLines(value).join("\n")}\n`;

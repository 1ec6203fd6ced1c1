// A YAML serializer. Parsing is left to the hub, so that the web UI and kubectl always interpret a manifest the same way.

/** Matches strings that every YAML parser reads as a string without quotes. All other strings are quoted. */
const PLAIN = /^(?!(?:y|n|yes|no|on|off|true|false|null)$)[a-z_/](?:[\w./@=+-]|[: ](?=[\w/]))*$/i;
/** The characters that YAML prints as they are, other than the space. */
const VISIBLE = "!-~\\u00a0-\\u2027\\u202a-\\ud7ff\\ue000-\\ufefe\\uff00-\\ufffd\\u{10000}-\\u{10ffff}";
/** Matches multi-line strings that a literal block scalar preserves exactly. */
const BLOCK = new RegExp(`^[${VISIBLE}][${VISIBLE} \\n]*[${VISIBLE}]\\n?$`, "u");
/** Matches characters that JSON does not escape but that YAML rejects or treats as line breaks. */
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
    return [value.endsWith("\n") ? "|" : "|-", ...value.replace(/\n$/, "").split("\n")];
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

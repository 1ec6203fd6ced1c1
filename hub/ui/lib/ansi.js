// Parses escape sequences (ECMA-48) and colours, for the log viewer and the terminal.
// biome-ignore-all lint/suspicious/noControlCharactersInRegex: the patterns describe control sequences

/** @typedef {{color?: string, background?: string} & Partial<Record<Attribute, boolean>>} Style */
/** @typedef {"bold" | "faint" | "italic" | "underline" | "inverse" | "strike"} Attribute */
/** @typedef {{text: string, style: Style, kind?: string}} Run text in one style; `kind` is a CSS class */
/**
 * A piece of output. `value` is the text, the control character, or the final characters of the sequence.
 * @typedef {{type: "text" | "control" | "csi" | "escape" | "string", value: string, parameters: string}} Token
 */

const TOKEN = /\x1b\[([0-?]*)([ -/]*[@-~])|(\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\))|\x1b([ -/]*[0-~])|(\p{Cc})|\P{Cc}+/gu;
const UNFINISHED = /\x1b(?:\[[0-?]*[ -/]*|[\]PX^_][^\x07\x1b]*\x1b?|[ -/]*)$/;
/** The length at which an unfinished sequence is shown as text, so that it cannot hide the output that follows. */
const SEQUENCE_MAX = 4096;
/** @type {Style} */
export const PLAIN = {};
/** @type {Record<number, Style | undefined>} */
const ATTRIBUTES = {
  1: { bold: true },
  2: { faint: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  9: { strike: true },
  22: { bold: false, faint: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  29: { strike: false },
  39: { color: undefined },
  49: { background: undefined },
};

/** @param {string} text @returns {Generator<Token>} */
export function* tokens(text) {
  for (const [all, parameters = "", final, string, escaped, control] of text.matchAll(TOKEN)) {
    const type = final ? "csi" : string ? "string" : escaped ? "escape" : control ? "control" : "text";
    yield { type, value: final ?? escaped ?? all, parameters };
  }
}

/** Splits a chunk of a stream before a sequence that continues in the next chunk. @param {string} text */
export function splitUnfinished(text) {
  const at = text.length - (UNFINISHED.exec(text.slice(-SEQUENCE_MAX))?.[0].length ?? 0);
  return [text.slice(0, at), text.slice(at)];
}

/** Returns the CSS colour of an entry in xterm's palette of 256 colours. @param {number} index */
function paletteColor(index) {
  if (index < 16) return `var(--ansi-${index})`;
  if (index >= 232) return rgb([0, 0, 0].fill(8 + (index - 232) * 10));
  return rgb([36, 6, 1].map((unit) => Math.floor((index - 16) / unit) % 6).map((level) => level && 55 + level * 40));
}

/** @param {number[]} levels */
const rgb = ([red = 0, green = 0, blue = 0]) => `rgb(${red} ${green} ${blue})`;

/** Returns the style after a "select graphic rendition" sequence. @param {Style} before @param {string} parameters */
export function applyStyle(before, parameters) {
  if (/[^\d;:]/.test(parameters)) return before;
  let style = before;
  const queue = parameters.split(";");
  while (queue.length > 0) {
    const [code, ...details] = (queue.shift() ?? "").split(":").map(Number);
    const target = Math.floor(code / 10) % 2 ? "color" : "background";
    if (code === 0) style = PLAIN;
    else if (code === 38 || code === 48 || code === 58) {
      // The colour follows after colons, or else in the next parameters. Underline colours (58) are skipped.
      const mode = details[0] ?? Number(queue.shift());
      const count = mode === 2 ? 3 : 1;
      const values = details.length > 0 ? details.slice(-count) : queue.splice(0, count).map(Number);
      if (code !== 58) style = { ...style, [target]: mode === 2 ? rgb(values) : paletteColor(values[0] || 0) };
    } else if ([3, 4, 9, 10].includes(Math.floor(code / 10)) && code % 10 < 8) {
      style = { ...style, [target]: paletteColor((code % 10) + (code >= 90 ? 8 : 0)) };
    } else style = { ...style, ...ATTRIBUTES[code === 4 && details[0] === 0 ? 24 : code] };
  }
  return style;
}

/** Returns the CSS declarations of a style. They contain no text from the output. @param {Style} style */
export function cssOf({ color, background, bold, faint, italic, underline, inverse, strike }) {
  const [ink, ground] = inverse ? [background ?? "var(--console-ground)", color ?? "var(--console-ink)"] : [color, background];
  // Black text would be invisible on the console's own background.
  const readable = ink === paletteColor(0) && !ground ? paletteColor(8) : ink;
  const declarations = [
    readable && `color:${readable}`,
    ground && `background:${ground}`,
    bold && "font-weight:700",
    faint && "opacity:.75",
    italic && "font-style:italic",
    (underline || strike) && `text-decoration:${underline ? "underline" : "line-through"}`,
  ];
  return declarations.filter(Boolean).join(";");
}

/** Returns the styled text of a log line. Other sequences are dropped, and control characters are shown as U+FFFD. @param {string} line */
export function styledRuns(line) {
  /** @type {Run[]} */
  const runs = [];
  let style = PLAIN;
  for (const { type, value, parameters } of tokens(line)) {
    if (type === "csi" && value === "m") style = applyStyle(style, parameters);
    else if (type === "text" || value === "\t") runs.push({ text: value, style });
    else if (type === "control") runs.push({ text: "\ufffd", style });
  }
  return runs;
}

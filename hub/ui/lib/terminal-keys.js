// Translates key presses and pasted text into the input that xterm would send.

/** The final letters of the keys whose sequence depends on the cursor key mode. @type {Record<string, string | undefined>} */
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
/** @type {Record<string, string | undefined>} */
const FUNCTION_KEYS = { F1: "P", F2: "Q", F3: "R", F4: "S" };
/** @type {Record<string, number | undefined>} */
const NUMBERED_KEYS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21 };
/** @type {Record<string, string | undefined>} */
const CONTROL_KEYS = { Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b" };

/**
 * Returns the input for a key, or undefined if the browser handles it: as text, to copy or paste, or to move the focus with Shift+Tab.
 * @param {Pick<KeyboardEvent, "key" | "ctrlKey" | "altKey" | "shiftKey" | "metaKey">} event @param {boolean} hasApplicationKeys
 */
export function keyInput({ key, ctrlKey, altKey, shiftKey, metaKey }, hasApplicationKeys) {
  if (metaKey || (shiftKey && (["Tab", "Insert"].includes(key) || (ctrlKey && /^[a-z]$/i.test(key))))) return undefined;
  const modifiers = (shiftKey ? 1 : 0) + (altKey ? 2 : 0) + (ctrlKey ? 4 : 0);
  const letter = CURSOR_KEYS[key] ?? FUNCTION_KEYS[key];
  if (letter) return `\x1b${modifiers ? `[1;${modifiers + 1}` : hasApplicationKeys || FUNCTION_KEYS[key] ? "O" : "["}${letter}`;
  if (NUMBERED_KEYS[key]) return `\x1b[${NUMBERED_KEYS[key]}${modifiers ? `;${modifiers + 1}` : ""}~`;
  if (CONTROL_KEYS[key]) return (altKey ? "\x1b" : "") + CONTROL_KEYS[key];
  // Ctrl with Alt is AltGr, and Option on a Mac produces punctuation. Both are text.
  if (ctrlKey && !altKey && /^[ @-_a-z]$/.test(key)) return String.fromCharCode(key.charCodeAt(0) % 32);
  if (altKey && !ctrlKey && /^[a-z.]$/i.test(key)) return `\x1b${key}`;
  return undefined;
}

/**
 * Returns the input for pasted text. Control characters are removed, so that the text cannot end a bracketed paste.
 * @param {string} text @param {boolean} isBracketed
 */
export function pasteInput(text, isBracketed) {
  const typed = text.replace(/\r?\n/g, "\r").replace(/[^\P{Cc}\r\t]/gu, "");
  return isBracketed ? `\x1b[200~${typed}\x1b[201~` : typed;
}

// The screen of a terminal: the subset of xterm that shells, pagers and editors use. It has no DOM and no mouse support.
// Invariant: the screen has exactly `rows` lines of `columns` cells, and the cursor is inside it.

import { applyStyle, PLAIN, splitUnfinished, tokens } from "./ansi.js";

const SCROLLBACK_MAX = 2000;
/** The maximum length of a character with its combining marks. */
const CELL_LENGTH_MAX = 16;
const TAB_WIDTH = 8;
const COMBINING = /[\p{Mn}\p{Me}\p{Cf}]/u;
const WIDE = /[\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;
/** DEC's line drawing characters, which replace "`" to "~". */
const LINE_DRAWING = "◆▒␉␌␍␊°±␤␋┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│≤≥π≠£·";

/** @typedef {import("./ansi.js").Run} Run */
/** @typedef {{cells: Run[], runs?: Run[]}} Line the cell after a wide character is empty; `runs` caches the rendering */

/** @param {number} value @param {number} low @param {number} high */
const clamp = (value, low, high) => Math.max(low, Math.min(value, high));

export class TerminalScreen {
  /** Whether cursor keys use the sequences of application mode. */
  hasApplicationKeys = false;
  hasBracketedPaste = false;
  /** @type {Line[]} */
  #lines = [];
  /** The normal screen, while a full-screen program uses the alternate one. @type {Line[] | undefined} */
  #normal;
  /** @type {Run[][]} */
  #scrollback = [];
  #cursor = { x: 0, y: 0, style: PLAIN };
  #saved = { ...this.#cursor };
  /** Whether the last column was just written, so that the next character starts a new line. */
  #isWrapDue = false;
  #region = { top: 0, bottom: 0 };
  #modes = { wraps: true, inserts: false, showsCursor: true, drawsLines: false };
  #lastCharacter = " ";
  #unfinished = "";
  #replies = "";

  /** @param {number} columns @param {number} rows */
  constructor(columns, rows) {
    this.columns = columns;
    this.rows = rows;
    this.resize(columns, rows);
  }

  /** Changes the size. Lines are cut or padded, not wrapped again. @param {number} columns @param {number} rows */
  resize(columns, rows) {
    [this.columns, this.rows] = [columns, rows];
    /** Keeps the cursor's line on the screen. @param {Line[]} lines @param {{y: number}} cursor @param {boolean} isNormal */
    const fit = (lines, cursor, isNormal) => {
      const above = lines.splice(0, Math.max(0, cursor.y + 1 - rows));
      if (isNormal) this.#keep(above);
      cursor.y -= above.length;
      const cellsOf = (/** @type {Line=} */ line) =>
        Array.from({ length: columns }, (_, x) => line?.cells[x] ?? { text: " ", style: PLAIN });
      return Array.from({ length: rows }, (_, y) => ({ cells: cellsOf(lines[y]) }));
    };
    this.#lines = fit(this.#lines, this.#cursor, !this.#normal);
    this.#normal &&= fit(this.#normal, this.#saved, true);
    this.#region = { top: 0, bottom: rows - 1 };
    this.#move(this.#cursor.x, this.#cursor.y);
  }

  /** Applies output. Returns the answers to the program's queries, which must be sent as input. @param {string} output */
  write(output) {
    const [complete, unfinished] = splitUnfinished(this.#unfinished + output);
    [this.#unfinished, this.#replies] = [unfinished, ""];
    for (const { type, value, parameters } of tokens(complete)) {
      if (type === "text") for (const character of value) this.#print(character);
      else if (type === "control") this.#control(value);
      else if (type === "escape") this.#escape(value);
      else if (type === "csi") this.#sequence(value, parameters);
    }
    return this.#replies;
  }

  /** Returns the scrollback and the screen. A line that has not changed is the same array as before. @param {boolean} hasCursor */
  render(hasCursor) {
    const screen = this.#lines.map((line, y) => {
      if (hasCursor && this.#modes.showsCursor && y === this.#cursor.y) return runsOf(line.cells, this.#cursor.x);
      line.runs ??= runsOf(line.cells);
      return line.runs;
    });
    return this.#normal ? screen : [...this.#scrollback, ...screen];
  }

  /** @param {Line[]} lines */
  #keep(lines) {
    this.#scrollback.push(...lines.map(({ cells, runs }) => runs ?? runsOf(cells)));
    this.#scrollback.splice(0, this.#scrollback.length - SCROLLBACK_MAX);
  }

  /** Returns erased cells, which have the current background colour. @param {number} count @returns {Run[]} */
  #blanks(count) {
    const { background } = this.#cursor.style;
    return Array(count).fill({ text: " ", style: background ? { background } : PLAIN });
  }

  /** Returns the cells of a line that is about to change. */
  #edit(y = this.#cursor.y) {
    this.#lines[y].runs = undefined;
    return this.#lines[y].cells;
  }

  /** @param {number} x @param {number} y */
  #move(x, y) {
    Object.assign(this.#cursor, { x: clamp(x, 0, this.columns - 1), y: clamp(y, 0, this.rows - 1) });
    this.#isWrapDue = false;
  }

  /** Moves the lines from `top` to the end of the scrolling region up, or down if `count` is negative. @param {number} count */
  #scroll(count, top = this.#region.top) {
    const { bottom } = this.#region;
    if (top < this.#region.top || top > bottom) return [];
    const length = Math.min(Math.abs(count), bottom + 1 - top);
    const removed = this.#lines.splice(count > 0 ? top : bottom + 1 - length, length);
    this.#lines.splice(count > 0 ? bottom + 1 - length : top, 0, ...removed.map(() => ({ cells: this.#blanks(this.columns) })));
    return removed;
  }

  /** @param {number} x */
  #nextLine(x) {
    const { y } = this.#cursor;
    const removed = y === this.#region.bottom ? this.#scroll(1) : [];
    if (this.#region.top === 0 && !this.#normal) this.#keep(removed);
    this.#move(x, y === this.#region.bottom ? y : y + 1);
  }

  /** @param {string} character */
  #print(character) {
    const cursor = this.#cursor;
    if (COMBINING.test(character)) {
      const cells = this.#edit();
      const before = this.#isWrapDue ? cursor.x : cursor.x - 1;
      const x = cells[before]?.text === "" ? before - 1 : before;
      if (x >= 0 && cells[x].text.length < CELL_LENGTH_MAX) cells[x] = { ...cells[x], text: cells[x].text + character };
      return;
    }
    const text = (this.#modes.drawsLines && LINE_DRAWING[character.charCodeAt(0) - 0x60]) || character;
    const { style } = cursor;
    const written = WIDE.test(text)
      ? [
          { text, style, kind: "wide" },
          { text: "", style },
        ]
      : [{ text, style }];
    if (this.#modes.wraps && (this.#isWrapDue || cursor.x + written.length > this.columns)) this.#nextLine(0);
    this.#replace(cursor.x, this.#modes.inserts ? 0 : written.length, written);
    const end = cursor.x + written.length;
    this.#move(end, cursor.y);
    [this.#isWrapDue, this.#lastCharacter] = [end >= this.columns, character];
  }

  /** Replaces cells of a line, and keeps its length. @param {number} x @param {number} count @param {Run[]} replacement */
  #replace(x, count, replacement, y = this.#cursor.y) {
    const cells = this.#edit(y);
    // Half of a wide character cannot remain.
    for (const edge of [x, x + count]) if (edge > 0 && cells[edge]?.text === "") cells.splice(edge - 1, 2, ...this.#blanks(2));
    cells.splice(x, count, ...replacement);
    if (cells.length < this.columns) cells.push(...this.#blanks(this.columns - cells.length));
    cells.length = this.columns;
  }

  /** @param {number} from @param {number} to */
  #erase(from, to, y = this.#cursor.y) {
    const count = Math.min(to, this.columns) - from;
    this.#replace(from, count, this.#blanks(count), y);
  }

  /** @param {string} character */
  #control(character) {
    const { x, y } = this.#cursor;
    if (character === "\r") this.#move(0, y);
    else if (character === "\b") this.#move(x - 1, y);
    else if (character === "\t") this.#move(x - (x % TAB_WIDTH) + TAB_WIDTH, y);
    else if ("\n\v\f".includes(character)) this.#nextLine(x);
  }

  /** @param {string} name */
  #escape(name) {
    const { x, y } = this.#cursor;
    if (name === "7") this.#saved = { ...this.#cursor };
    else if (name === "8") {
      this.#cursor.style = this.#saved.style;
      this.#move(this.#saved.x, this.#saved.y);
    } else if (name === "D" || name === "E") this.#nextLine(name === "D" ? x : 0);
    else if (name === "M" && y === this.#region.top) this.#scroll(-1);
    else if (name === "M") this.#move(x, y - 1);
    else if (name.startsWith("(")) this.#modes.drawsLines = name === "(0";
    else if (name === "c") {
      this.#setMode("?1049", false);
      this.#sequence("!p", "");
      this.#sequence("J", "2");
      this.#move(0, 0);
    }
  }

  /** Applies a control sequence. @param {string} name @param {string} parameters */
  #sequence(name, parameters) {
    if (name === "h" || name === "l") {
      const prefix = parameters.startsWith("?") ? "?" : "";
      for (const mode of parameters.slice(prefix.length).split(";")) this.#setMode(prefix + mode, name === "h");
    } else if (name === "m") this.#cursor.style = applyStyle(this.#cursor.style, parameters);
    else if (/^[\d;]*$/.test(parameters)) {
      const [first = 0, second = 0] = parameters.split(";").map(Number);
      this.#moveCursor(name, first || 1, second || 1);
      this.#editText(name, first);
      this.#configure(name, first, second);
    }
  }

  /** @param {string} name @param {number} count @param {number} column */
  #moveCursor(name, count, column) {
    const { x, y } = this.#cursor;
    const { top, bottom } = this.#region;
    const [up, down] = [Math.max(y - count, y >= top ? top : 0), Math.min(y + count, y <= bottom ? bottom : this.rows)];
    /** @type {Record<string, [number, number] | undefined>} */
    const targets = {
      A: [x, up],
      B: [x, down],
      C: [x + count, y],
      D: [x - count, y],
      E: [0, down],
      F: [0, up],
      G: [count - 1, y],
      H: [column - 1, count - 1],
      Z: [(Math.ceil(x / TAB_WIDTH) - count) * TAB_WIDTH, y],
      d: [x, count - 1],
      f: [column - 1, count - 1],
    };
    if (targets[name]) this.#move(...targets[name]);
  }

  /** @param {string} name @param {number} parameter */
  #editText(name, parameter) {
    const { x, y } = this.#cursor;
    const count = Math.min(parameter || 1, Math.max(this.columns, this.rows));
    if (name === "J" && parameter === 3) this.#scrollback = [];
    else if (name === "J" || name === "K") {
      this.#erase(parameter === 0 ? x : 0, parameter === 1 ? x + 1 : this.columns);
      for (let other = 0; name === "J" && other < this.rows; other++) {
        if (other < y ? parameter !== 0 : other > y && parameter !== 1) this.#erase(0, this.columns, other);
      }
    } else if (name === "X") this.#erase(x, x + count);
    else if (name === "P") this.#replace(x, count, []);
    else if (name === "@") this.#replace(x, 0, this.#blanks(count));
    else if (name === "S" || name === "T") this.#scroll(name === "S" ? count : -count);
    else if (name === "L" || name === "M") {
      this.#scroll(name === "M" ? count : -count, y);
      this.#move(0, y);
    } else if (name === "b") for (let done = 0; done < count; done++) this.#print(this.#lastCharacter);
  }

  /** Applies the sequences that change settings or query the terminal. @param {string} name @param {number} first @param {number} second */
  #configure(name, first, second) {
    const region = { top: (first || 1) - 1, bottom: Math.min(second || this.rows, this.rows) - 1 };
    if (name === "r" && region.top < region.bottom) {
      this.#region = region;
      this.#move(0, 0);
    } else if (name === "s" || name === "u") this.#escape(name === "s" ? "7" : "8");
    else if (name === "n" && first === 6) this.#replies += `\x1b[${this.#cursor.y + 1};${this.#cursor.x + 1}R`;
    else if (name === "c") this.#replies += "\x1b[?1;2c";
    else if (name === "!p") {
      this.#modes = { wraps: true, inserts: false, showsCursor: true, drawsLines: false };
      [this.#cursor.style, this.hasApplicationKeys, this.#region] = [PLAIN, false, { top: 0, bottom: this.rows - 1 }];
    }
  }

  /** @param {string} mode @param {boolean} isOn */
  #setMode(mode, isOn) {
    if (mode === "4") this.#modes.inserts = isOn;
    else if (mode === "?1") this.hasApplicationKeys = isOn;
    else if (mode === "?7") this.#modes.wraps = isOn;
    else if (mode === "?25") this.#modes.showsCursor = isOn;
    else if (mode === "?2004") this.hasBracketedPaste = isOn;
    else if (["?47", "?1047", "?1049"].includes(mode) && isOn !== Boolean(this.#normal)) {
      if (mode === "?1049") this.#escape(isOn ? "7" : "8");
      const lines = this.#normal ?? this.#lines.map(() => ({ cells: this.#blanks(this.columns) }));
      [this.#normal, this.#lines] = [isOn ? this.#lines : undefined, lines];
    }
  }
}

/** Joins the cells that have the same style, and drops trailing spaces so that they are not copied. @param {Run[]} cells */
function runsOf(cells, cursor = -1) {
  /** @type {Run[]} */
  const runs = [];
  const end = cells.findLastIndex(({ text, style }, x) => x === cursor || text !== " " || style.background || style.inverse) + 1;
  cells.slice(0, end).forEach((cell, x) => {
    const last = runs.at(-1);
    const kind = x === cursor ? `${cell.kind ?? ""} caret`.trim() : cell.kind;
    if (last && !last.kind && !kind && last.style === cell.style) last.text += cell.text;
    else runs.push({ ...cell, kind });
  });
  return runs;
}

// Unit tests of the colour parser, the terminal's screen and keys, and the log viewer's buffer.

import assert from "node:assert/strict";
import { test } from "node:test";
import { cssOf, styledRuns } from "../../hub/ui/lib/ansi.js";
import { LINES_MAX, LogBuffer, lineOf } from "../../hub/ui/lib/log-buffer.js";
import { keyInput, pasteInput } from "../../hub/ui/lib/terminal-keys.js";
import { TerminalScreen } from "../../hub/ui/lib/terminal-screen.js";

/** Returns a seeded generator of integers below its argument. */
function generator(seed) {
  let state = seed;
  return (limit) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return (state >>> 8) % limit;
  };
}

/** Expands `^` to the start of a control sequence. */
const csi = (text) => text.replaceAll("^", "\x1b[");
const textOf = (screen) => screen.render(false).map((runs) => runs.map(({ text }) => text).join(""));

test("colours become styles, and other sequences are dropped", () => {
  for (const [line, expected] of [
    ["^1;31mERROR^0m ok", ["ERROR color:var(--ansi-1);font-weight:700", " ok "]],
    ["^38;5;196;48;2;1;2;3ma^39mb", ["a color:rgb(255 0 0);background:rgb(1 2 3)", "b background:rgb(1 2 3)"]],
    ["^38:2::9:8:7;4ma^4:0;102mb", ["a color:rgb(9 8 7);text-decoration:underline", "b color:rgb(9 8 7);background:var(--ansi-10)"]],
    ["^58;5;1;30ma^7mb", ["a color:var(--ansi-8)", "b color:var(--console-ground);background:var(--ansi-0)"]],
    ["^2J^>4;2m\x1b]0;title\x07a\tb\x00", ["a ", "\t ", "b ", "\ufffd "]],
    ["\x1b]0;no end", ["0;no end "]],
  ]) {
    const runs = styledRuns(csi(line)).map(({ text, style }) => `${text} ${cssOf(style)}`);
    assert.deepEqual(runs, expected, line);
  }
});

test("the screen follows xterm", () => {
  for (const [name, output, expected] of [
    ["wrapping waits for the next character", "abcde\r\nfghijk", "abcde|fghij|k"],
    ["scrolled lines are kept", "1\r\n2\r\n3\r\n4", "1|2|3|4"],
    ["no wrapping", "^?7labcdefg", "abcdg||"],
    ["backspace and tab", "abc\b\bX\tY", "aXc Y||"],
    ["erase in line", "abcde^3G^K\r\nabcde^3G^1K", "ab|   de|"],
    ["erase below", "aaa\r\nbbb\r\nccc^2;2H^J", "aaa|b|"],
    ["erase above", "aaa\r\nbbb\r\nccc^2;2H^1J", "|  b|ccc"],
    ["insert, delete and erase characters", "abcd^2G^2@\r\nabcd^2G^2P\r\nabcd^2G^2X", "a  bc|ad|a  d"],
    ["insert mode", "abc\r^4hX^4lY", "XYbc||"],
    ["insert a line", "a\r\nb\r\nc^2H^L", "a||b"],
    ["delete a line", "a\r\nb\r\nc^H^M", "b|c|"],
    ["a region scrolls alone", "a\r\nb\r\nc^2;3r^3H\nd", "a|c|d"],
    ["reverse index", "a\r\nb\r\nc^H\x1bMz", "z|a|b"],
    ["the alternate screen has no scrollback", "$ vi^?1049h^H1\r\n2\r\n3\r\n4", "2|3|4"],
    ["the normal screen returns", "$ vi^?1049h^Hfile^?1049l!", "$ vi!||"],
    ["line drawing and repetition", "\x1b(0lq^2bk\x1b(B\r\nq", "┌───┐|q|"],
    ["wide and combining characters", "e\u0301世界語", "e\u0301世界|語|"],
    ["half of a wide character is overwritten", "世界^2Gx", " x界||"],
    ["reset", "a^?1049h^2;3r\x1bcb", "b||"],
  ]) {
    const screen = new TerminalScreen(5, 3);
    screen.write(csi(output));
    assert.equal(textOf(screen).join("|"), expected, name);
  }
});

test("the screen answers queries, and keeps the cursor's line when it shrinks", () => {
  const screen = new TerminalScreen(10, 4);
  assert.equal(screen.write(csi("a\r\nb\r\ncd^6n^c")), csi("^3;3R^?1;2c"));
  screen.resize(4, 2);
  assert.equal(screen.write(csi("^6n^999;999H^6n")), csi("^2;3R^2;4R"));
  assert.deepEqual(textOf(screen), ["a", "b", "cd"]);
});

test("any output stays inside the screen, however it is split", () => {
  const finals = "@ABCDEFGHJKLMPSTXZbdfmrsu";
  const fixed = ["text", "世", "\u0301", "\r", "\n", "\b", "\t", "\x1bM", "\x1b7", "\x1b8", "\x1bc", "\x1b(0", "\x1b]0;t\x1b\\"];
  const modes = ["?1049h", "?1049l", "?47h", "?7l", "?7h", "4h", "4l"];
  for (let seed = 0; seed < 300; seed++) {
    const next = generator(seed);
    const pick = (list) => list[next(list.length)];
    const parameter = () => pick(["", "1", "2", "3", "7", "9".repeat(400)]);
    const piece = () => pick([pick(fixed), pick(fixed), csi(`^${pick(modes)}`), csi(`^${parameter()};${parameter()}${pick(finals)}`)]);
    const [whole, split] = [new TerminalScreen(7, 4), new TerminalScreen(7, 4)];
    for (let round = 0; round < 4; round++) {
      const output = Array.from({ length: 30 }, piece).join("");
      whole.write(output);
      for (let at = 0, size = 1; at < output.length; at += size, size = 1 + next(90)) split.write(output.slice(at, at + size));
      assert.deepEqual(split.render(true), whole.render(true), `seed ${seed}`);
      const size = [2 + next(9), 2 + next(5)];
      for (const screen of [whole, split]) screen.resize(...size);
      const [row, column] = whole.write(csi("^6n")).match(/\d+/g).map(Number);
      assert.ok(column >= 1 && column <= size[0] && row >= 1 && row <= size[1], `seed ${seed}`);
      const visible = textOf(whole).slice(-size[1]);
      assert.ok(visible.length === size[1] && visible.every((line) => line.replaceAll("\u0301", "").length <= size[0]), `seed ${seed}`);
    }
  }
});

test("keys and pastes become xterm's input", () => {
  for (const [event, expected, hasApplicationKeys = false] of [
    [{ key: "c", ctrlKey: true }, "\x03"],
    [{ key: "[", ctrlKey: true }, "\x1b"],
    [{ key: "ArrowUp" }, "\x1b[A"],
    [{ key: "ArrowUp" }, "\x1bOA", true],
    [{ key: "ArrowLeft", ctrlKey: true }, "\x1b[1;5D", true],
    [{ key: "Delete" }, "\x1b[3~"],
    [{ key: "b", altKey: true }, "\x1bb"],
    [{ key: "a" }, undefined],
    [{ key: "@", ctrlKey: true, altKey: true }, undefined],
    [{ key: "V", ctrlKey: true, shiftKey: true }, undefined],
    [{ key: "Tab", shiftKey: true }, undefined],
  ]) {
    assert.equal(keyInput(event, hasApplicationKeys), expected, JSON.stringify(event));
  }
  assert.equal(pasteInput(csi("a\r\n\tb^201~\n"), true), csi("^200~a\r\tb[201~\r^201~"));
});

test("overlapping streams show each line once, in time order", () => {
  for (let seed = 0; seed < 200; seed++) {
    const next = generator(seed);
    let tick = 0;
    const all = Array.from({ length: 30 }, (_, index) => {
      tick += next(2);
      const timeStampStr = new Date(tick * 250).toISOString().replace(/\.?0*Z/, (end) => (end.startsWith(".") || tick % 4 ? "Z" : end));
      return lineOf({ podName: `pod-${next(3)}`, timeStampStr, content: String(index) });
    });
    const ofPods = (select) => ["pod-0", "pod-1", "pod-2"].flatMap((name) => select(all.filter(({ pod }) => pod === name)));
    const buffer = new LogBuffer();
    buffer.add(ofPods((lines) => lines.slice(0, next(lines.length + 1))));
    buffer.resume();
    for (const line of ofPods((lines) => lines)) buffer.add([line]);
    assert.deepEqual(new Set(buffer.lines), new Set(all), `seed ${seed}`);
    const times = (lines) => lines.map(({ time }) => Date.parse(time));
    assert.deepEqual(times(buffer.lines), times(all), `seed ${seed}`);
  }
});

test("the buffer keeps the newest lines, and counts the others", () => {
  const buffer = new LogBuffer();
  buffer.add(Array.from({ length: LINES_MAX + 7 }, (_, index) => lineOf({ content: String(index) })));
  assert.deepEqual([buffer.lines.length, buffer.lines[0].content, buffer.total], [LINES_MAX, "7", LINES_MAX + 7]);
  buffer.add(Array.from({ length: 20 }, () => lineOf({ content: "x".repeat(250_000) })));
  assert.equal(buffer.lines.length, 16);
});

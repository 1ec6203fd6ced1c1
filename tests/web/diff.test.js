// Unit tests of the line diff.

import assert from "node:assert/strict";
import { test } from "node:test";
import { diff, folded, sideBySide } from "../../hub/ui/lib/diff.js";

test("both inputs can be reconstructed from their diff", () => {
  const texts = Array.from({ length: 127 }, (_, index) => [...(index + 1).toString(2).slice(1)]);
  const long = (letter) => Array.from({ length: 2100 }, (_, index) => letter + index);
  for (const [before, after] of [...texts.flatMap((one) => texts.map((other) => [one, other])), [long("a"), long("b")]]) {
    const without = (left) => diff(before, after).flatMap(({ sign, text }) => (sign === left ? [] : [text]));
    assert.deepEqual([without("+"), without("-")], [before, after]);
  }
});

test("lines far from any change are folded", () => {
  const lines = folded(diff([..."abcdefghijk"], [..."Abcdefghij"]));
  assert.equal(lines.map(({ sign, text }) => sign + text).join(""), "-a+A b c d… h i j-k");
});

test("side by side, a removed line is next to the line that replaces it", () => {
  const rows = sideBySide(diff([..."abcde"], [..."aBdEF"]));
  assert.equal(rows.map((row) => row.map((line) => line?.text ?? "_").join("")).join(" "), "aa bB c_ dd eE _F");
});

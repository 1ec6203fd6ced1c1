// Rejects an explicit `any` in the web UI. Biome's `noExplicitAny` covers the .d.ts files, but it does not read JSDoc types.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

const UI = new URL("../../hub/ui/", import.meta.url);
const SUPPRESSION = /@ts-(?:ignore|nocheck|expect-error)|noExplicitAny/g;
/** `any`, and `*` and `?`, which mean the same in JSDoc. `Function` and `Object` are as unchecked. */
const UNTYPED = /\b(?:any|Function|Object)\b|[{<(,:=>|] *[*?] *[}>),|[]/;

/** Returns the type expressions of all JSDoc tags in a source file. */
function jsdocTypes(source) {
  const text = source.replace(/\n *\* /g, " ");
  return [...text.matchAll(/@\w+ +(?=\{)/g)].map((tag) => {
    const start = tag.index + tag[0].length;
    let [end, depth] = [start, 0];
    do {
      depth += { "{": 1, "}": -1 }[text[end++]] ?? 0;
    } while (depth > 0 && end < text.length);
    return text.slice(start, end);
  });
}

const violations = (source) => [...jsdocTypes(source).filter((type) => UNTYPED.test(type)), ...(source.match(SUPPRESSION) ?? [])];

test("the check finds each spelling of any, and ignores prose", () => {
  for (const type of ["{any}", "{*}", "{?}", "{Map<string, *>}", "{{a: {b: 1}, c: any[]}}", "{Function}"]) {
    assert.deepEqual(violations(`/** @param ${type} value */`), [type]);
  }
  assert.deepEqual(violations("// @ts-ignore"), ["@ts-ignore"]);
  assert.deepEqual(violations("/** Accepts any name. @param {{name?: string}} value any object */"), []);
});

test("the web UI has no explicit any and suppresses no type error", () => {
  const files = readdirSync(UI, { recursive: true }).filter((name) => /\.[jt]s$/.test(name));
  assert.ok(files.includes("main.js"));
  const found = files.flatMap((name) => violations(readFileSync(new URL(name, UI), "utf8")).map((text) => `${name}: ${text}`));
  assert.deepEqual(found, []);
});

// A line-based diff.

/** The maximum number of line pairs to compare. For larger inputs, all lines between the first and last change are shown as replaced. */
const PAIRS_MAX = 4_000_000;
/** The number of unchanged lines shown before and after a change. */
const CONTEXT = 3;

/** @typedef {{sign: " " | "-" | "+" | "…", text: string}} Line */

/**
 * Returns the diff of two lists of lines, based on their longest common subsequence.
 * @param {string[]} before @param {string[]} after @returns {Line[]}
 */
export function diff(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const middle = changes(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  return [...signed(" ", before.slice(0, head)), ...middle, ...signed(" ", before.slice(before.length - tail))];
}

/** @param {Line["sign"]} sign @param {string[]} texts */
const signed = (sign, texts) => texts.map((text) => ({ sign, text }));

/** @param {string[]} a @param {string[]} b */
function changes(a, b) {
  if (a.length * b.length > PAIRS_MAX) return [...signed("-", a), ...signed("+", b)];
  // common[i][j] is the length of the longest common subsequence of a[i..] and b[j..].
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) {
    const sign = a[i] === b[j] ? " " : common[i + 1][j] >= common[i][j + 1] ? "-" : "+";
    lines.push({ sign, text: sign === "+" ? b[j] : a[i] });
    if (sign !== "+") i += 1;
    if (sign !== "-") j += 1;
  }
  return [...lines, ...signed("-", a.slice(i)), ...signed("+", b.slice(j))];
}

/**
 * Replaces each run of unchanged lines that is outside the context of any change with one `…` line.
 * @param {Line[]} lines @returns {Line[]}
 */
export function folded(lines) {
  const isNear = lines.map((_, at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ sign }) => sign !== " "));
  return lines.flatMap((line, at) => (isNear[at] ? [line] : at === 0 || isNear[at - 1] ? signed("…", [""]) : []));
}

/**
 * Arranges a diff in two columns. In each run of changes, the removed lines are paired with the added ones in order.
 * @param {Line[]} lines @returns {[before: Line | undefined, after: Line | undefined][]}
 */
export function sideBySide(lines) {
  /** @type {[Line[], Line[]][]} */
  const runs = [[[], []]];
  for (const line of lines) {
    if (line.sign === "-" || line.sign === "+") runs.at(-1)?.[line.sign === "-" ? 0 : 1].push(line);
    else runs.push([[line], [line]], [[], []]);
  }
  return runs.flatMap(([left, right]) => Array.from({ length: Math.max(left.length, right.length) }, (_, at) => [left[at], right[at]]));
}

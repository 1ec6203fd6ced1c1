// The lines that the log viewer keeps: the newest ones in time order, each once, although a new stream repeats earlier lines.

export const LINES_MAX = 5000;
/** The total length of the kept lines. It limits the time and memory that very long lines need for rendering. */
const CHARACTERS_MAX = 4_000_000;
/** How far a new stream starts before the newest line. The Pods of one request are read one after another, within 15 seconds. */
const OVERLAP_MS = 20_000;

/** @typedef {{pod: string, time: string, content: string}} LogLine */

/** Returns a timestamp with nine decimal places, so that timestamps can be compared as strings. @param {string} time */
const sortable = (time) => time.replace(/(?:\.(\d+))?Z$/, (_, fraction = "") => `.${fraction.padEnd(9, "0")}Z`);

/** @param {Api.LogEntry} entry @returns {LogLine} */
export const lineOf = ({ podName = "", timeStampStr = "", content = "" }) => ({ pod: podName, time: sortable(timeStampStr), content });

export class LogBuffer {
  /** The kept lines. The array is replaced when it changes. @type {LogLine[]} */
  lines = [];
  /** The number of lines that were added, including those that are no longer kept. */
  total = 0;
  /** For each Pod, the time of its latest line, and the number of its lines with that time. @type {Map<string, {time: string, count: number}>} */
  #latest = new Map();
  /** The value of `#latest` when the current stream started, until each Pod's stream has passed it. @type {Map<string, {time: string, count: number}>} */
  #repeated = new Map();

  /** Prepares for a stream that overlaps the earlier ones. Returns the time from which it must start, if there are lines. */
  resume() {
    this.#repeated = structuredClone(this.#latest);
    const newest = Date.parse(this.lines.at(-1)?.time ?? "");
    return newest ? new Date(newest - OVERLAP_MS).toISOString().replace(/\.\d+/, "") : undefined;
  }

  /** @param {LogLine[]} lines */
  add(lines) {
    const added = lines.filter((line) => !this.#isRepeated(line));
    if (added.length === 0) return;
    for (const { pod, time } of added) {
      const before = this.#latest.get(pod);
      this.#latest.set(pod, { time, count: before?.time === time ? before.count + 1 : 1 });
    }
    this.total += added.length;
    const all = [...this.lines, ...added].sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time)).slice(-LINES_MAX);
    let length = 0;
    const lastDropped = all.findLastIndex(({ content }) => {
      length += content.length;
      return length > CHARACTERS_MAX;
    });
    this.lines = all.slice(lastDropped + 1);
  }

  /** @param {LogLine} line */
  #isRepeated({ pod, time }) {
    const known = this.#repeated.get(pod);
    if (known && (time < known.time || (time === known.time && known.count-- > 0))) return true;
    this.#repeated.delete(pod);
    return false;
  }
}

// The log viewer. It loads the selected part of the log, states what that part covers, and then follows new lines. A search runs in the
// cluster, over the whole selected time range.

import { param, setParams } from "../lib/address.js";
import { PLAIN, styledRuns } from "../lib/ansi.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { LogBuffer, lineOf } from "../lib/log-buffer.js";
import { actions, button, choice, notice, row, search } from "../lib/parts.js";
import { podsAndContainers } from "../lib/pods.js";
import { asArray } from "../lib/status.js";
import { fullScreenButton, styledLines } from "../lib/styled-lines.js";
import { define, every, redraw, View } from "../lib/view.js";
import { count, messageOf, number } from "../lib/words.js";

/** The number of existing lines that are loaded from each Pod if there is no search and no time range. */
const TAIL_LINES = 1000;
/** The pause in typing after which a search starts. */
const TYPING_MS = 300;
/** The interval at which the lists of Pods and containers are refreshed. */
const PODS_SECONDS = 30;
/** The relative time ranges, in seconds. @type {Record<string, number | undefined>} */
const RANGES = { "5 min": 300, "30 min": 1800, "1 h": 3600, "6 h": 21_600, "24 h": 86_400 };
const INTERRUPTED = "The log stream was interrupted because the hub is shutting down or your permissions changed.";

/** @typedef {import("../lib/log-buffer.js").LogLine} LogLine */
/** @typedef {{query: api.Query, from: number, until: number, coverage: string}} LogSelection `from` and `until` are Unix milliseconds */
/** @typedef {{app: ApplicationRow, query: api.Query}} Props */

/** @extends {View<Props>} */
class Logs extends View {
  #buffer = new LogBuffer();
  #connection = new AbortController();
  /** @type {{pods: string[], containers: string[]} | undefined} */
  #choices;
  /** The selection of the current stream, as JSON. */
  #loaded = "";
  #search = param("grep");
  /** @type {"loading" | "following" | "complete" | "incomplete"} */
  #phase = "loading";
  /** The reason why the stream ended. Empty while it is open, and if it was not meant to continue. */
  #end = "";
  /** The Application's resource version when the stream was started. */
  #version = "";
  #download = { isRunning: false, error: "" };
  #downloads = new AbortController();

  connectedCallback() {
    this.#downloads = new AbortController();
    this.onkeydown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== "Escape" || !this.classList.contains("full-screen")) return;
      event.stopPropagation();
      this.classList.remove("full-screen");
      redraw();
    };
    this.draw();
  }

  disconnectedCallback() {
    this.#connection.abort();
    this.#downloads.abort();
    this.#loaded = "";
  }

  render() {
    const { app, query } = this.props;
    this.#choices = this.request("pods", () => podsAndContainers(app, query), every(PODS_SECONDS)).value ?? this.#choices;
    const selection = selectionOf(query);
    // Restart an ended stream when the Application changes, because its Pods may have been replaced.
    const isReplaced = this.#end && !selection.query.podName && this.#version !== app.version;
    if (this.#loaded !== JSON.stringify(selection) || isReplaced) this.#load(selection);
    const [hasTime, hasPod] = [Boolean(param("times")), !selection.query.podName];
    /** @param {LogLine} line */
    const runsOf = (line) => lineRuns(line, hasTime, hasPod, param("grep"));
    const lines = { lines: this.#buffer.lines, runsOf, version: `${this.#loaded} ${hasTime}` };
    const download = { type: "button", disabled: this.#download.isRunning, onclick: () => this.#save(selection) };
    return [
      row(
        search("Search the log", "grep"),
        !query.podName && choice("Pod", "pod", asArray(this.#choices?.pods)),
        choice("Container", "container", asArray(this.#choices?.containers), "default"),
        choice("Run", "run", ["previous"], "current"),
        choice("Time", "range", [...Object.keys(RANGES), "all", "custom"], "latest"),
        param("range") === "custom" && [timeField("From", "from"), timeField("Until", "until")],
      ),
      this.#end &&
        notice(
          this.#phase === "incomplete" ? "warn" : "idle",
          this.#end,
          "",
          button("Reconnect", () => this.#load(selection)),
        ),
      this.#download.error && notice("warn", "The log was not downloaded", this.#download.error),
      styledLines(lines, "Log", param("wrap") === "no" ? "log unwrapped" : "log"),
      row(
        h("span.dim.coverage", { "aria-busy": this.#phase === "loading" || undefined }, this.#summary(selection)),
        actions(
          checkbox("Timestamps", hasTime, (isOn) => setParams({ times: isOn ? "yes" : "" })),
          checkbox("Wrap", param("wrap") !== "no", (isOn) => setParams({ wrap: isOn ? "" : "no" })),
          h("button", download, this.#download.isRunning ? "Downloading…" : "Download"),
          fullScreenButton(this),
        ),
      ),
    ];
  }

  /** Returns the text that states which lines are shown. @param {LogSelection} selection */
  #summary({ query, coverage }) {
    const { lines, total } = this.#buffer;
    const found = count(total, query.search ? "matching line" : "line");
    const shown = lines.length < total ? ` Showing the last ${number(lines.length)}; download the log to get all of them.` : "";
    if (this.#phase === "loading") return `${query.search ? "Searching" : "Loading"} ${coverage}…`;
    if (this.#phase === "incomplete") return `${found} before the error. The result is incomplete.${shown}`;
    return `${found} from ${coverage}${this.#phase === "following" ? ", and following" : ""}.${shown}`;
  }

  /** Loads the existing lines first, because a followed stream does not show where they end. @param {LogSelection} selection */
  async #load(selection) {
    this.#connection.abort();
    this.#connection = new AbortController();
    const [{ signal }, { app }, buffer] = [this.#connection, this.props, new LogBuffer()];
    const isTyping = this.#search !== param("grep");
    [this.#buffer, this.#loaded, this.#search] = [buffer, JSON.stringify(selection), param("grep")];
    [this.#phase, this.#end, this.#version] = ["loading", "", app.version];
    /** @param {LogLine[]} lines */
    const show = (lines) => {
      buffer.add(lines);
      redraw();
    };
    try {
      if (isTyping) await new Promise((resolve) => setTimeout(resolve, TYPING_MS));
      await readLog(app, selection, signal, show);
      signal.throwIfAborted();
      this.#phase = selection.query.previous || selection.until < Date.now() ? "complete" : "following";
      redraw();
      if (this.#phase === "complete") return;
      const sinceTime = buffer.resume();
      const from = selection.query.sinceSeconds ? Date.parse(buffer.lines[0]?.time ?? "") || 0 : selection.from;
      const range = sinceTime && { sinceTime, sinceSeconds: undefined, tailLines: undefined };
      await readLog(app, { ...selection, from, query: { ...selection.query, ...range, follow: true } }, signal, show);
      signal.throwIfAborted();
      [this.#phase, this.#end] = ["complete", "The log has ended because the container stopped."];
    } catch (error) {
      if (!signal.aborted) [this.#phase, this.#end] = [this.#phase === "loading" ? "incomplete" : "complete", messageOf(error)];
    }
    redraw();
  }

  /** Saves all lines of the selected time range as a text file. A log that fails halfway is not saved. @param {LogSelection} selection */
  async #save(selection) {
    const { app } = this.props;
    const { podName, resourceName, container } = selection.query;
    const hasTime = Boolean(param("times"));
    /** @param {LogLine} line */
    const textOf = ({ time, pod, content }) => [hasTime && time, !podName && pod].filter(Boolean).concat(plainText(content)).join(" ");
    /** @type {Blob[]} */
    const parts = [];
    this.#download = { isRunning: true, error: "" };
    redraw();
    try {
      const whole = { ...selection, query: { ...selection.query, tailLines: undefined } };
      await readLog(app, whole, this.#downloads.signal, (lines) => parts.push(new Blob(lines.map((line) => `${textOf(line)}\n`))));
      const link = document.createElement("a");
      link.href = URL.createObjectURL(new Blob(parts, { type: "text/plain" }));
      link.download = `${[podName || resourceName || app.name, container].filter(Boolean).join("-")}.log`;
      link.click();
      URL.revokeObjectURL(link.href);
    } catch (error) {
      this.#download.error = messageOf(error);
    }
    this.#download.isRunning = false;
    redraw();
  }
}

export const logs = define("wl-logs", Logs);

/** Returns the part of the log that the URL selects. @param {api.Query} resource @returns {LogSelection} */
function selectionOf(resource) {
  const [range, search] = [param("range"), param("grep")];
  const [from, until] = ["from", "until"].map((name) => (range === "custom" && Date.parse(param(name))) || undefined);
  const sinceSeconds = Object.hasOwn(RANGES, range) ? RANGES[range] : undefined;
  const tailLines = range || search ? undefined : TAIL_LINES;
  const podName = resource.podName || param("pod");
  const sinceTime = from && new Date(from).toISOString().replace(/\.\d+/, "");
  const previous = Boolean(param("run"));
  const query = { ...resource, podName, container: param("container"), previous, search, tailLines, sinceSeconds, sinceTime };
  let coverage = from || until ? "the selected time range" : "the whole log";
  if (sinceSeconds) coverage = `the last ${range}`;
  if (tailLines) coverage = `the end of the log (up to ${number(tailLines)} existing lines${podName ? "" : " per Pod"})`;
  return { query, from: from ?? 0, until: until ?? Number.MAX_SAFE_INTEGER, coverage };
}

/**
 * Passes the selected lines to `receive` as they arrive. Throws unless the hub reports the end of the log.
 * @param {ObjectName} app @param {LogSelection} selection @param {AbortSignal} signal @param {(lines: LogLine[]) => unknown} receive
 */
async function readLog(app, { query, from, until }, signal, receive) {
  /** @param {LogLine} line */
  const isSelected = ({ time }) => !(Date.parse(time) < from || Date.parse(time) > until);
  for await (const entries of await api.logs(app, query, signal)) {
    const lines = entries.filter(({ last, error }) => !last && !error).map(lineOf);
    receive(lines.filter(isSelected));
    const { last, error } = entries.at(-1) ?? {};
    if (error) throw new Error(error.message);
    if (last) return;
  }
  throw new Error(INTERRUPTED);
}

/** @param {string} content */
const plainText = (content) =>
  styledRuns(content)
    .map(({ text }) => text)
    .join("");

/** Returns the styled parts of a line, with the matches of `search` marked. @param {LogLine} line @param {boolean} hasTime @param {boolean} hasPod @param {string} search */
function lineRuns({ time, pod, content }, hasTime, hasPod, search) {
  const prefix = [hasTime && time && `${time.slice(0, 23)}Z `, hasPod && `${pod} `].filter(Boolean).join("");
  const pattern = search && !search.startsWith("!") && new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i");
  const runs = styledRuns(content).flatMap(({ text, style }) =>
    (pattern ? text.split(pattern) : [text]).map((text, index) => (index % 2 ? { text, style: PLAIN, kind: "match" } : { text, style })),
  );
  return prefix ? [{ text: prefix, style: PLAIN, kind: "prefix" }, ...runs] : runs;
}

/** @param {string} label @param {boolean} checked @param {(isOn: boolean) => void} set */
function checkbox(label, checked, set) {
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => set(target.checked);
  return h("label.checkbox", {}, h("input", { type: "checkbox", checked, onchange }), label);
}

/** Renders a field for a time in UTC, like the timestamps of the log. @param {string} label @param {string} name */
function timeField(label, name) {
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => setParams({ [name]: target.value && `${target.value}Z` });
  return h(
    "label.choice",
    {},
    `${label} (UTC)`,
    h("input", { type: "datetime-local", step: 1, value: param(name).replace("Z", ""), onchange }),
  );
}

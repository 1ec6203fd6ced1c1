// The streaming log viewer. It follows new lines while scrolled to the bottom, and pauses while the user scrolls up or selects text.

import { param, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { button, choice, notice, row, search } from "../lib/parts.js";
import { define, redraw, View } from "../lib/view.js";
import { filterBySearch, messageOf } from "../lib/words.js";

const LINES_MAX = 2000;
/** The number of existing lines to fetch from each Pod when the stream starts. */
const TAIL_LINES = 200;
/** The distance from the bottom, in pixels, within which the log is treated as scrolled to the bottom. */
const NEAR_END = 24;

/** @typedef {{app: ApplicationRow, query: api.Query}} Props */

/** @extends {View<Props>} */
class Logs extends View {
  /** @type {Api.LogEntry[]} */
  #lines = [];
  /** @type {Api.LogEntry[]} */
  #shown = [];
  #connection = new AbortController();
  /** The values of the `container` and `run` query parameters for the current stream. */
  #followed = "";
  /** The reason why the stream ended. Empty while it is open. */
  #end = "";
  /** The Application's resource version when the stream was started. */
  #version = "";

  disconnectedCallback() {
    this.#connection.abort();
  }

  draw() {
    const wanted = `${param("container")} ${param("run")}`;
    // Restart an ended stream when the Application changes, because its Pods may have been replaced.
    const isReplaced = this.#end && !this.props.query.podName && this.#version !== this.props.app.version;
    if (this.#followed !== wanted || isReplaced) this.#follow();
    this.#followed = wanted;
    const box = this.querySelector("pre");
    const isAtEnd = !box || box.scrollHeight - box.scrollTop - box.clientHeight < NEAR_END;
    const isSelecting = getSelection()?.type === "Range" && box?.contains(getSelection()?.anchorNode ?? null);
    if (isAtEnd && !isSelecting) this.#shown = this.#lines;
    super.draw();
    if (box && isAtEnd) box.scrollTop = box.scrollHeight;
  }

  render() {
    const lines = filterBySearch(this.#shown, param("grep"), (line) => [line.podName, line.content]);
    const text = lines.map(({ podName, content }) => (this.props.query.podName ? content : `${podName}  ${content}`)).join("\n");
    /** @param {{target: HTMLInputElement}} event */
    const onchange = ({ target }) => setParams({ container: target.value });
    const container = h("input", {
      "aria-label": "Container",
      placeholder: "Default container",
      size: 14,
      value: param("container"),
      onchange,
    });
    return [
      row(search("Search lines", "grep"), container, choice("Run", "run", ["previous"], "current")),
      this.#end &&
        notice(
          "idle",
          this.#end,
          "",
          button("Reconnect", () => this.#follow()),
        ),
      h("pre.log.lines", { tabindex: 0, role: "log", "aria-live": "off", "aria-label": "Log" }, text || "No log lines."),
    ];
  }

  async #follow() {
    this.#connection.abort();
    this.#connection = new AbortController();
    this.#lines = this.#shown = [];
    this.#end = "";
    this.#version = this.props.app.version;
    const { signal } = this.#connection;
    const previous = Boolean(param("run"));
    const query = { ...this.props.query, container: param("container"), previous, follow: !previous, tailLines: TAIL_LINES };
    let end = "The log stream was interrupted because the hub is shutting down or your permissions changed.";
    try {
      for await (const entries of await api.logs(this.props.app, query, signal)) {
        end = entries.at(-1)?.last ? "The log stream has ended." : (entries.at(-1)?.error?.message ?? end);
        this.#lines = [...this.#lines, ...entries.filter(({ last, error }) => !last && !error)].slice(-LINES_MAX);
        redraw();
      }
    } catch (error) {
      end = messageOf(error);
    }
    if (!signal.aborted) this.#end = end;
    redraw();
  }
}

export const logs = define("wl-logs", Logs);

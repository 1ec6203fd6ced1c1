// A terminal into a Pod, over Argo CD's `/terminal` WebSocket. It connects only on request, so that opening a link never starts a shell.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { actions, button, choice, notice, row, status } from "../lib/parts.js";
import { containersOf } from "../lib/pods.js";
import { mayApp } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { fullScreenButton, styledLines } from "../lib/styled-lines.js";
import { keyInput, pasteInput } from "../lib/terminal-keys.js";
import { TerminalScreen } from "../lib/terminal-screen.js";
import { define, every, redraw, View } from "../lib/view.js";
import { formatMessage } from "../lib/words.js";

/** Splits input into messages that stay below the hub's limit of 32 KiB, even if JSON escapes every character. */
const MESSAGE = /.{1,4096}/gsu;
/** The smallest number of columns and rows. */
const SIZE_MIN = 2;
/** The interval at which the hub's settings and the Pod's containers are fetched again. */
const REFRESH_SECONDS = 30;

/** @typedef {{operation: "stdout", data: string} | {operation: "start", container: string, shell: string} | {operation: "exit", data: string, code: number | null}} Message */
/** @typedef {{app: ApplicationRow, node: TreeNode}} Props */

/** @extends {View<Props>} */
class Terminal extends View {
  #screen = new TerminalScreen(80, 24);
  /** The rendered screen, until it changes. @type {import("../lib/ansi.js").Run[][] | undefined} */
  #lines;
  /** @type {WebSocket | undefined} */
  #socket;
  /** The shell and container of the open terminal. Empty until the shell runs. */
  #running = "";
  /** @type {{tone: Tone, reason: string} | undefined} */
  #end;
  #observer = new ResizeObserver(() => this.#fit());

  connectedCallback() {
    this.draw();
    for (const box of this.querySelectorAll("wl-lines")) this.#observer.observe(box);
    // Browsers have no `oncompositionend` property, and some send no `input` event after it.
    this.addEventListener("compositionend", ({ target }) => target?.dispatchEvent(new Event("input")));
  }

  disconnectedCallback() {
    this.#observer.disconnect();
    this.#close();
  }

  render() {
    const { app, node } = this.props;
    const containers = this.request("containers", () => containersOf(app, node), every(REFRESH_SECONDS)).value;
    this.#lines ??= this.#screen.render(Boolean(this.#running));
    const onclick = () => getSelection()?.type !== "Range" && this.querySelector("textarea")?.focus({ preventScroll: true });
    const hint = this.#socket
      ? "Shift+Tab leaves the terminal, and Ctrl+Shift+V pastes. The shell ends when you leave this tab."
      : "The audit log records the start and end of each terminal, but not its content.";
    return [
      row(
        this.#socket
          ? status(this.#running || "Connecting…", this.#running ? "good" : "busy")
          : choice("Container", "container", asArray(containers), "default"),
        actions(
          this.#socket ? button("Disconnect", () => this.#close()) : button("Connect", () => this.#connect(), "primary"),
          fullScreenButton(this),
        ),
      ),
      this.#end && notice(this.#end.tone, formatMessage(this.#end.reason), ""),
      h(
        "div.screen",
        { onclick },
        styledLines({ lines: this.#lines, runsOf: (runs) => runs, version: this.#screen }, "Terminal output", ""),
        this.#input(),
        h("span.ruler", { "aria-hidden": true }, "x".repeat(10)),
      ),
      h("small", {}, hint),
    ];
  }

  /** Renders the invisible field that receives keys, including those of input methods and on-screen keyboards. */
  #input() {
    /** @param {Event & {target: HTMLTextAreaElement, isComposing?: boolean}} event */
    const oninput = ({ target, isComposing }) => {
      if (isComposing) return;
      this.#type(target.value.replaceAll("\n", "\r"));
      target.value = "";
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      const input = this.#running && !event.isComposing && keyInput(event, this.#screen.hasApplicationKeys);
      if (!input) return;
      event.preventDefault();
      this.#type(input);
    };
    /** @param {ClipboardEvent} event */
    const onpaste = (event) => {
      event.preventDefault();
      this.#type(pasteInput(event.clipboardData?.getData("text/plain") ?? "", this.#screen.hasBracketedPaste));
    };
    const attributes = {
      "aria-label": "Terminal input",
      autocapitalize: "off",
      autocomplete: "off",
      autocorrect: "off",
      spellcheck: "false",
    };
    return h("textarea", { ...attributes, oninput, onkeydown, onpaste });
  }

  #connect() {
    const { app, node } = this.props;
    const application = { appName: app.name, appNamespace: app.namespace, projectName: app.project };
    const query = { ...application, namespace: node.namespace, pod: node.name, container: param("container") };
    const socket = api.terminal(query);
    [this.#socket, this.#end, this.#lines] = [socket, undefined, undefined];
    this.#screen = new TerminalScreen(this.#screen.columns, this.#screen.rows);
    socket.onmessage = ({ data }) => this.#receive(JSON.parse(data));
    socket.onclose = () => this.#close({ tone: "warn", reason: "The connection to the hub was lost." });
    // Browsers hide the response to a refused WebSocket, so a plain request fetches the reason.
    socket.onerror = async () => {
      socket.onclose = null;
      const reason = await api.terminalRefusal(query);
      if (this.#socket === socket) this.#close({ tone: "warn", reason });
    };
    socket.onopen = () => {
      socket.onerror = null;
    };
    this.scrollIntoView({ block: "nearest" });
    this.querySelector("textarea")?.focus({ preventScroll: true });
    redraw();
  }

  /** @param {Message} message */
  #receive(message) {
    if (message.operation === "stdout") this.#send(this.#screen.write(message.data));
    else if (message.operation === "exit") this.#close({ tone: message.code === null ? "warn" : "idle", reason: message.data });
    else if (message.operation === "start") {
      this.#running = `${message.shell} in ${message.container}`;
      this.#sendSize();
    }
    this.#lines = undefined;
    redraw();
  }

  /** @param {{tone: Tone, reason: string}} [end] */
  #close(end) {
    if (this.#socket) Object.assign(this.#socket, { onmessage: null, onclose: null, onerror: null }).close();
    [this.#socket, this.#running, this.#lines, this.#end] = [undefined, "", undefined, end];
    redraw();
  }

  /** Sends the user's input, and scrolls to the prompt. @param {string} input */
  #type(input) {
    const box = this.querySelector("wl-lines");
    box?.scrollTo(0, box.scrollHeight);
    this.#send(input);
  }

  /** @param {string} input */
  #send(input) {
    if (!this.#running) return;
    for (const [data] of input.toWellFormed().matchAll(MESSAGE)) this.#socket?.send(JSON.stringify({ operation: "stdin", data }));
  }

  #sendSize() {
    if (this.#running) this.#socket?.send(JSON.stringify({ operation: "resize", cols: this.#screen.columns, rows: this.#screen.rows }));
  }

  /** Gives the screen as many columns and rows as fit into its box. */
  #fit() {
    const box = this.querySelector("wl-lines");
    const ruler = this.querySelector(".ruler")?.getBoundingClientRect();
    if (!box || !ruler?.width) return;
    const [columns, rows] = [(box.clientWidth * 10) / ruler.width, box.clientHeight / ruler.height].map((size) =>
      Math.max(SIZE_MIN, Math.floor(size)),
    );
    if (columns === this.#screen.columns && rows === this.#screen.rows) return;
    this.#screen.resize(columns, rows);
    this.#sendSize();
    this.#lines = undefined;
    redraw();
  }
}

const terminal = define("wl-terminal", Terminal);
/** The last known value of `exec.enabled`. A failed request must not remove the tab of an open terminal. */
let isEnabled = false;

/**
 * Returns the content of a resource's Terminal tab, or false if the user cannot open a terminal there.
 * @param {Pick<View<unknown>, "request">} view @param {ApplicationRow} app @param {TreeNode} node
 */
export function terminalTab(view, app, node) {
  if (node.kind !== "Pod" || node.group || !node.uid) return false;
  /** @type {RequestResult<{execEnabled: boolean}>} */
  const settings = view.request("settings", () => api.argo("GET", ["settings"]), every(REFRESH_SECONDS));
  isEnabled = settings.value?.execEnabled ?? isEnabled;
  return isEnabled && mayApp("create", app, "exec") && (() => terminal({ app, node }));
}

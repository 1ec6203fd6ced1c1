// A scrolling box of styled lines, for the log viewer and the terminal. It follows new lines while it is scrolled to the bottom, and
// pauses otherwise. Each line is rendered once, because the page redraws too often to compare thousands of lines.

import { cssOf } from "./ansi.js";
import { h } from "./dom.js";
import { define, redraw, View } from "./view.js";

/** The distance from the bottom, in pixels, within which the box is treated as scrolled to the bottom. */
const NEAR_END = 8;

/** @typedef {import("./ansi.js").Run} Run */
/** @typedef {{lines: object[], runsOf: (line: never) => Run[], version: unknown}} Props */

/** @extends {View<Props>} */
class StyledLines extends View {
  /** @type {Map<object, HTMLElement>} */
  #elements = new Map();
  /** @type {Partial<Props>} */
  #drawn = {};
  #isAtEnd = true;
  #observer = new ResizeObserver(() => this.#keepAtEnd());

  connectedCallback() {
    this.onscroll = () => {
      this.#isAtEnd = this.scrollHeight - this.scrollTop - this.clientHeight < NEAR_END;
      this.draw();
    };
    this.#observer.observe(this);
    this.draw();
  }

  disconnectedCallback() {
    this.#observer.disconnect();
  }

  draw() {
    const { lines, runsOf, version } = this.props;
    if (version !== this.#drawn.version) {
      this.#elements.clear();
      this.replaceChildren();
      this.#isAtEnd = true;
    } else if (lines === this.#drawn.lines || !this.#isAtEnd) return;
    this.#drawn = this.props;
    const elements = new Map(lines.map((line) => [line, this.#elements.get(line) ?? lineElement(runsOf(/** @type {never} */ (line)))]));
    for (const [line, element] of this.#elements) if (!elements.has(line)) element.remove();
    let next = this.firstChild;
    for (const element of elements.values()) {
      if (element === next) next = element.nextSibling;
      else this.insertBefore(element, next);
    }
    this.#elements = elements;
    this.#keepAtEnd();
  }

  #keepAtEnd() {
    if (this.#isAtEnd) this.scrollTop = this.scrollHeight;
  }
}

define("wl-lines", StyledLines);

/** @param {Run[]} runs */
function lineElement(runs) {
  const line = document.createElement("div");
  for (const { text, style, kind = "" } of runs) {
    const span = line.appendChild(document.createElement("span"));
    span.textContent = text;
    span.className = kind;
    span.style.cssText = cssOf(style);
  }
  return line;
}

/**
 * Renders lines, which must not change once they are shown. A new `version` renders all lines again and scrolls to the bottom.
 * @template {object} Line
 * @param {{lines: Line[], runsOf: (line: Line) => Run[], version: unknown}} props @param {string} label @param {string} classes
 */
export const styledLines = (props, label, classes) =>
  h("wl-lines", { props, class: classes, tabindex: 0, role: "log", "aria-live": "off", "aria-label": label });

/** Renders the button that expands a view to the whole window. The browser's own full screen would take Escape from `vi`. @param {Element} view */
export function fullScreenButton(view) {
  const toggle = () => {
    view.classList.toggle("full-screen");
    view.querySelector("textarea")?.focus();
    redraw();
  };
  return h("button", { type: "button", onclick: toggle }, view.classList.contains("full-screen") ? "Exit full screen" : "Full screen");
}

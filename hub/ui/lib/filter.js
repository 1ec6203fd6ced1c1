// A drop-down filter that accepts several values, which are stored in a query parameter.

import { param, setParams } from "./address.js";
import { h } from "./dom.js";
import { button, pathIcon } from "./parts.js";
import { define, memo, View } from "./view.js";
import { filterBySearch, number } from "./words.js";

/** The maximum number of values that are listed in addition to the selected ones. The others can be found by typing. */
const OPTIONS_MAX = 50;
/** A list with more values than this gets a search field. */
const UNSEARCHED_MAX = 8;
/** The button shows the number of selected values instead of their names if these have more characters than this. */
const LABEL_MAX = 24;

/** Returns the values of a filter parameter. As in Argo CD's links, they are separated by commas and may be percent-encoded. @param {string} text */
export const parseValues = (text) => text.split(",").filter(Boolean).map(decode);

/** @param {string} value */
function decode(value) {
  try {
    return decodeURIComponent(value);
  } catch {
    return value;
  }
}

/**
 * @typedef {object} Props
 * @property {string} label
 * @property {string} name the query parameter
 * @property {() => Map<string, number> | string} counts returns the number of results for each value, or a message while they are
 *   unavailable. It is called only while the list is open.
 * @property {(value: string) => Content} [show]
 */

/** @extends {View<Props>} */
class Filter extends View {
  #isOpen = false;
  #typed = "";
  /** The values that were selected when the list was opened. They come first, and do not move when they are toggled. @type {string[]} */
  #pinned = [];

  connectedCallback() {
    // Safari does not focus buttons and checkboxes on a click, so the loss of focus alone cannot close the list.
    for (const type of ["pointerdown", "focusin"]) document.addEventListener(type, this.#closeIfOutside);
    this.onkeydown = (/** @type {KeyboardEvent} */ { key }) => {
      if (key !== "Escape") return;
      this.querySelector("button")?.focus();
      this.#setOpen(false);
    };
    this.draw();
  }

  disconnectedCallback() {
    for (const type of ["pointerdown", "focusin"]) document.removeEventListener(type, this.#closeIfOutside);
  }

  /** @param {Event} event */
  #closeIfOutside = (event) => this.#isOpen && !event.composedPath().includes(this) && this.#setOpen(false);

  get #chosen() {
    return parseValues(param(this.props.name));
  }

  /** @param {boolean} isOpen */
  #setOpen(isOpen) {
    [this.#isOpen, this.#typed, this.#pinned] = [isOpen, "", this.#chosen];
    this.draw();
    const list = this.querySelector("fieldset");
    if (!list) return;
    list.style.setProperty("--shift", `${Math.min(0, document.documentElement.clientWidth - list.getBoundingClientRect().right - 12)}px`);
    list.querySelector("input")?.focus();
  }

  /** @param {string[]} values */
  #choose(values) {
    setParams({ [this.props.name]: values.map((value) => value.replace(/[%,]/g, encodeURIComponent)).join() });
  }

  render() {
    const { label } = this.props;
    const chosen = this.#chosen;
    const state = chosen.length > 1 && chosen.join().length > LABEL_MAX ? `${chosen.length} values` : chosen.join(", ");
    const attributes = { type: "button", title: chosen.join("\n"), "aria-label": state ? `${label}: ${state}` : `${label} filter` };
    return [
      h(
        chosen.length > 0 ? "button.active" : "button",
        { ...attributes, "aria-expanded": this.#isOpen, onclick: () => this.#setOpen(!this.#isOpen) },
        h("span.dim", {}, label),
        " ",
        state && h("span", {}, state),
        pathIcon("M4.5 6.5L8 10l3.5-3.5"),
      ),
      this.#isOpen && h("fieldset", { "aria-label": label, tabindex: -1 }, this.#options(chosen)),
    ];
  }

  #listed = memo((/** @type {Map<string, number>} */ counts, /** @type {string[]} */ pinned, /** @type {string} */ typed) =>
    filterBySearch([...new Set([...pinned, ...counts.keys()])], typed, (value) => [value]),
  );

  /** @param {string[]} chosen */
  #options(chosen) {
    const { label, show = (value) => value } = this.props;
    const counts = this.props.counts();
    const clear = chosen.length > 0 && button("Clear", () => this.#choose([]), "plain");
    if (typeof counts === "string") return [h("small", { role: "status" }, counts), clear];
    const values = this.#listed(counts, this.#pinned, this.#typed);
    const shown = values.slice(0, this.#pinned.length + OPTIONS_MAX);
    /** @param {{target: HTMLInputElement}} event */
    const oninput = ({ target }) => {
      this.#typed = target.value;
      this.draw();
    };
    /** @param {string} value */
    const option = (value) => {
      const checked = chosen.includes(value);
      const onchange = () =>
        this.#choose(this.#chosen.includes(value) ? this.#chosen.filter((one) => one !== value) : [...this.#chosen, value]);
      const box = h("input", { type: "checkbox", "aria-label": value, checked, onchange });
      return h("label.checkbox", { key: value }, box, h("span", {}, show(value)), h("span.dim.end", {}, number(counts.get(value) ?? 0)));
    };
    const find = `Find ${label.toLowerCase()}`;
    return [
      (counts.size > UNSEARCHED_MAX || this.#typed) && h("input", { type: "text", "aria-label": find, placeholder: find, oninput }),
      h("div.options", {}, shown.map(option)),
      values.length === 0 && h("small", {}, "No matches."),
      values.length > shown.length && h("small", {}, `${number(values.length - shown.length)} more. Type to find them.`),
      clear,
    ];
  }
}

export const filter = define("wl-filter", Filter);

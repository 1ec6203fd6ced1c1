// A button that opens a menu of actions, each with an optional sentence about its effect.

import { h } from "./dom.js";
import { pathIcon } from "./parts.js";
import { define, View } from "./view.js";

/** The distance in pixels between the menu and its button, and between the menu and the edge of the window. */
const GAP = 6;

/** @typedef {{label: string, hint?: string, isDangerous?: boolean, run: () => unknown}} MenuItem */

/**
 * @typedef {object} Props
 * @property {string} label
 * @property {boolean} [isCompact] whether the button shows three dots instead of the label
 * @property {(menu: Pick<View<unknown>, "request">) => MenuItem[]} items is called only while the menu is open, so a closed menu sends no
 *   requests
 */

/** @extends {View<Props>} */
class Menu extends View {
  #isOpen = false;

  connectedCallback() {
    this.onkeydown = (/** @type {KeyboardEvent} */ event) => this.#onKeyDown(event);
    this.draw();
  }

  disconnectedCallback() {
    this.#setOpen(false);
  }

  /** @param {Event} event */
  #closeIfOutside = (event) => !event.composedPath().includes(this) && this.#setOpen(false);

  /** @param {boolean} isOpen */
  #setOpen(isOpen) {
    if (isOpen === this.#isOpen) return;
    this.#isOpen = isOpen;
    const listen = isOpen ? addEventListener : removeEventListener;
    for (const type of ["pointerdown", "focusin"]) listen(type, this.#closeIfOutside);
    for (const type of ["scroll", "resize"]) listen(type, this.#place, true);
    this.draw();
  }

  #close() {
    this.querySelector("button")?.focus();
    this.#setOpen(false);
  }

  /** @param {KeyboardEvent} event */
  #onKeyDown(event) {
    const step = { ArrowDown: 1, ArrowUp: -1, Escape: 0 }[event.key];
    if (!this.#isOpen || step === undefined) return;
    event.preventDefault();
    event.stopPropagation();
    if (step === 0) return this.#close();
    const items = [...this.querySelectorAll("button")].slice(1);
    const current = items.findIndex((item) => item.matches(":focus"));
    items.at(current < 0 ? Math.min(step, 0) : (current + step) % items.length)?.focus();
  }

  render() {
    const { label, isCompact } = this.props;
    const attributes = { type: "button", "aria-haspopup": "menu", "aria-expanded": this.#isOpen, "aria-label": label };
    const onclick = () => this.#setOpen(!this.#isOpen);
    const content = isCompact ? pathIcon("M3 8h.1M8 8h.1M13 8h.1") : [label, pathIcon("M4.5 6.5L8 10l3.5-3.5")];
    return [h(isCompact ? "button.plain.dots" : "button", { ...attributes, onclick }, content), this.#isOpen && this.#list()];
  }

  #list() {
    const items = this.props.items(this).map(({ label, hint, isDangerous, run }) => {
      const onclick = () => {
        this.#close();
        run();
      };
      const attributes = { type: "button", role: "menuitem", key: label, onclick };
      return h(isDangerous ? "button.danger" : "button", attributes, h("span", {}, label), hint && h("small", {}, hint));
    });
    const none = h("small", { role: "menuitem", "aria-disabled": true }, "No actions are available to you.");
    // A popover is not clipped by a scrolling ancestor, such as the resource tree.
    return h("div", { role: "menu", popover: "manual", "aria-label": this.props.label }, items.length > 0 ? items : none);
  }

  draw() {
    super.draw();
    if (this.#isOpen) this.#place();
  }

  #place = () => {
    const list = this.lastElementChild;
    if (!(list instanceof HTMLElement) || !list.popover || !this.isConnected) return;
    list.style.zoom = String(1 / (this.currentCSSZoom || 1));
    list.togglePopover(true);
    const [anchor, { width, height }] = [this.getBoundingClientRect(), list.getBoundingClientRect()];
    const { clientWidth, clientHeight } = document.documentElement;
    const fitsBelow = anchor.bottom + height + 2 * GAP <= clientHeight;
    list.style.left = `${Math.max(GAP, Math.min(anchor.right, clientWidth - GAP) - width)}px`;
    list.style.top = `${fitsBelow ? anchor.bottom + GAP : Math.max(GAP, anchor.top - GAP - height)}px`;
  };
}

export const menu = define("wl-menu", Menu);

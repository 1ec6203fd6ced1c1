// A view is a custom element that draws itself from what is known now. Whatever changes anything calls `redraw`.
// A tab that nobody looks at gets no frames, so it neither draws nor asks.

import { h, patch } from "./dom.js";

/** A question that has failed is asked again after this time. */
const RETRY_MS = 5000;
let isDue = false;
let writes = 0;

export function redraw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    const page = document.querySelector("wl-page");
    if (page instanceof View) page.draw();
  });
}

/** After a write, every answer may be old. */
export function askAgain() {
  writes += 1;
  redraw();
}

/** A version for `ask` that changes by the clock. @param {number} seconds */
export const every = (seconds) => Math.floor(performance.now() / 1000 / seconds);

/** @template Props */
export class View extends HTMLElement {
  #props = /** @type {Props} */ ({});
  /** @type {Map<string, Answer<unknown> & {version?: string, isOpen?: boolean, retryAt?: number}>} */
  #answers = new Map();
  /** @type {Set<string>} */
  #asked = new Set();

  get props() {
    return this.#props;
  }

  set props(props) {
    this.#props = props;
    if (this.isConnected) this.draw();
  }

  connectedCallback() {
    this.draw();
  }

  /** @returns {Content} */
  render() {
    return [];
  }

  draw() {
    this.#asked.clear();
    patch(this, this.render());
    for (const name of this.#answers.keys()) if (!this.#asked.has(name)) this.#answers.delete(name);
  }

  /**
   * The newest answer to a question. It is asked again when `version` changes, one at a time, and forgotten when it is not drawn.
   * @template Value @param {string} name @param {() => Promise<Value>} question @param {unknown} [version] @returns {Answer<Value>}
   */
  ask(name, question, version) {
    const answer = this.#answers.get(name) ?? {};
    this.#answers.set(name, answer);
    this.#asked.add(name);
    const wanted = `${writes} ${version}`;
    // Each refusal is a record of the audit: the same question is not asked again by the clock.
    const isRefused = answer.error?.code === 403 && answer.version?.startsWith(`${writes} `);
    if (!answer.isOpen && !isRefused && (answer.version !== wanted || Date.now() > (answer.retryAt ?? Infinity))) {
      Object.assign(answer, { isOpen: true, version: wanted, retryAt: undefined });
      question()
        .then((value) => Object.assign(answer, { isOpen: false, value, error: undefined }))
        .catch((error) => Object.assign(answer, { isOpen: false, value: undefined, error, retryAt: Date.now() + RETRY_MS }))
        .finally(redraw);
    }
    return /** @type {Answer<Value>} */ (answer);
  }
}

/**
 * Registers a view, and gives the function that sketches it.
 * @template Props @param {string} tag @param {new () => View<Props>} view @returns {(props: Props, key?: string) => Sketch}
 */
export function define(tag, view) {
  customElements.define(tag, view);
  return (props, key) => h(tag, { props: { ...props }, key });
}

/**
 * Remembers the last result for as long as the arguments are the same.
 * @template {unknown[]} A @template R @param {(...given: A) => R} compute @returns {(...given: A) => R}
 */
export function memo(compute) {
  /** @type {{given: A, result: R} | undefined} */
  let last;
  return (...given) => {
    if (!last?.given.every((one, index) => one === given[index])) last = { given, result: compute(...given) };
    return last.result;
  };
}

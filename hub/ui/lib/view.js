// The base class of views. A view is a custom element that renders itself from the current state. Call `redraw` after any state change.
// Hidden browser tabs get no animation frames, so they neither render nor poll.

import { h, patch } from "./dom.js";

/** The delay before a failed request is retried. */
const RETRY_MS = 5000;
let isScheduled = false;
let writes = 0;

/** Schedules a redraw of the whole page for the next animation frame. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    const page = document.querySelector("wl-page");
    if (page instanceof View) page.draw();
  });
}

/** Makes all views repeat their requests. Call it after a write, which may have made any response stale. */
export function refetchAll() {
  writes += 1;
  redraw();
}

/** Returns a value that changes every `seconds`. Pass it as the `version` of `request` to poll at that interval. @param {number} seconds */
export const every = (seconds) => Math.floor(performance.now() / 1000 / seconds);

/** @template Props */
export class View extends HTMLElement {
  #props = /** @type {Props} */ ({});
  /** @type {Map<string, RequestResult<unknown> & {version?: string, isPending?: boolean, retryAt?: number}>} */
  #results = new Map();
  /** @type {Set<string>} */
  #used = new Set();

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
    this.#used.clear();
    patch(this, this.render());
    for (const name of this.#results.keys()) if (!this.#used.has(name)) this.#results.delete(name);
  }

  /**
   * Returns the latest result of the request called `name`, and calls `fetchValue` again whenever `version` changes. At most one request
   * per name is in progress. The result is discarded after a render that does not use it.
   * @template Value
   * @param {string} name
   * @param {() => Promise<Value>} fetchValue
   * @param {unknown} [version]
   * @returns {RequestResult<Value>}
   */
  request(name, fetchValue, version) {
    const result = this.#results.get(name) ?? {};
    this.#results.set(name, result);
    this.#used.add(name);
    const wanted = `${writes} ${version}`;
    // Do not poll a request that was denied, because each denial adds an audit record.
    const isDenied = result.error?.code === 403 && result.version?.startsWith(`${writes} `);
    if (!result.isPending && !isDenied && (result.version !== wanted || Date.now() > (result.retryAt ?? Infinity))) {
      Object.assign(result, { isPending: true, version: wanted, retryAt: undefined });
      fetchValue()
        .then((value) => Object.assign(result, { isPending: false, value, error: undefined }))
        .catch((error) => Object.assign(result, { isPending: false, value: undefined, error, retryAt: Date.now() + RETRY_MS }))
        .finally(redraw);
    }
    return /** @type {RequestResult<Value>} */ (result);
  }
}

/**
 * Registers a view as a custom element, and returns a function that renders the element.
 * @template Props @param {string} tag @param {new () => View<Props>} view @returns {(props: Props, key?: string) => VNode}
 */
export function define(tag, view) {
  customElements.define(tag, view);
  return (props, key) => h(tag, { props: { ...props }, key });
}

/**
 * Wraps a function so that it reuses its last result while the arguments stay identical.
 * @template {unknown[]} A @template R @param {(...args: A) => R} compute @returns {(...args: A) => R}
 */
export function memo(compute) {
  /** @type {{args: A, result: R} | undefined} */
  let last;
  return (...args) => {
    if (!last?.args.every((one, index) => one === args[index])) last = { args, result: compute(...args) };
    return last.result;
  };
}

// A cell for each of many. Few are links with their names; thousands are painted on a canvas, where arrow keys walk them.

import { go } from "./address.js";
import { h } from "./dom.js";
import { icon } from "./parts.js";
import { TONES } from "./status.js";
import { define, memo, View } from "./view.js";

/** Cells of a whole view that still get their names. */
const NAMED_MAX = 72;
/** So few keep their names beside thousands, as a canary does. */
const FEW = 4;
/** Pixels that all cells of a view share, and the least and the most from one cell to the next. */
const [AREA, PITCH_MIN, PITCH_MAX] = [380_000, 6, 22];

/** @typedef {{cells: Cell[], total: number, label: string}} Props */

/** @extends {View<Props>} */
class Cells extends View {
  /** Index of the cell under the pointer or the keys. */
  #at = -1;
  #width = 0;
  #observer = new ResizeObserver(() => requestAnimationFrame(() => this.#fit()));

  connectedCallback() {
    this.#observer.observe(this);
    this.draw();
    // Once its neighbours are there, and before the frame is shown: nothing jumps.
    if (this.querySelector("canvas")) queueMicrotask(() => this.#fit());
  }

  #fit() {
    if (this.#width === this.clientWidth) return;
    this.#width = this.clientWidth;
    this.draw();
  }

  disconnectedCallback() {
    this.#observer.disconnect();
  }

  get #grid() {
    const pitch = Math.max(PITCH_MIN, Math.min(PITCH_MAX, Math.floor(Math.sqrt(AREA / this.props.total))));
    return { pitch, across: Math.max(1, Math.floor(this.#width / pitch)) };
  }

  render() {
    const { cells, total, label } = this.props;
    if (total <= NAMED_MAX || cells.length <= FEW) return h("div.cells", {}, cells.map(namedCell));
    const { pitch, across } = this.#grid;
    const cell = cells[this.#at];
    /** @param {MouseEvent} event */
    const under = ({ offsetX, offsetY }) => Math.floor(offsetY / pitch) * across + Math.floor(offsetX / pitch);
    const place = `left: ${(this.#at % across) * pitch}px; top: ${Math.floor(this.#at / across) * pitch}px; width: ${pitch}px`;
    return [
      h("canvas", {
        tabindex: 0,
        role: "application",
        "aria-label": `${label}: arrow keys choose, Enter opens`,
        onmousemove: (/** @type {MouseEvent} */ event) => this.#point(under(event)),
        onclick: (/** @type {MouseEvent} */ event) => cells[under(event)] && go(cells[under(event)].href),
        onkeydown: (/** @type {KeyboardEvent} */ event) => this.#press(event),
        onfocus: () => this.#point(Math.max(0, this.#at)),
        onmouseleave: () => this.#point(-1),
        onblur: () => this.#point(-1),
      }),
      cell && h("span.cursor", { style: place }),
      h("small", { "aria-live": "polite" }, cell && `${cell.name}: ${cell.note}`),
    ];
  }

  draw() {
    super.draw();
    const canvas = this.querySelector("canvas");
    const { pitch, across } = this.#grid;
    // As a text, so that only a group in which a tone has changed is painted again.
    if (canvas && this.#width) this.#paint(canvas, this.props.cells.map(({ tone }) => tone).join(), pitch, across, devicePixelRatio);
  }

  #paint = memo(paint);

  /** @param {number} at */
  #point(at) {
    this.#at = at;
    this.draw();
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    const { cells } = this.props;
    const { across } = this.#grid;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -across, ArrowDown: across }[event.key];
    if (event.key === "Enter" && cells[this.#at]) go(cells[this.#at].href);
    if (!step) return;
    event.preventDefault();
    this.#point(Math.max(0, Math.min(cells.length - 1, this.#at + step)));
  }
}

/** @param {Cell} cell */
function namedCell({ name, href, tone, note }) {
  return h(`a.cell.${tone}`, { key: href, href, title: `${name}: ${note}` }, h("strong", {}, icon(tone), name), h("small", {}, note));
}

/** @param {HTMLCanvasElement} canvas @param {string} tones @param {number} pitch @param {number} across @param {number} scale */
function paint(canvas, tones, pitch, across, scale) {
  const cells = tones.split(",");
  canvas.width = across * pitch * scale;
  canvas.height = Math.ceil(cells.length / across) * pitch * scale;
  canvas.style.width = `${across * pitch}px`;
  const pen = canvas.getContext("2d");
  if (!pen) return;
  pen.scale(scale, scale);
  const [style, side] = [getComputedStyle(canvas), pitch - Math.ceil(pitch / 8)];
  for (const tone of TONES) {
    pen.fillStyle = style.getPropertyValue(`--fill-${tone}`);
    // What is well steps back, and what is silent is hollow: neither needs an eye for colours.
    pen.globalAlpha = tone === "good" ? 0.5 : 1;
    cells.forEach((cell, index) => {
      if (cell !== tone) return;
      const [x, y] = [(index % across) * pitch, Math.floor(index / across) * pitch];
      pen.fillRect(x, y, side, side);
      if (tone === "silent") pen.clearRect(x + side / 4, y + side / 4, side / 2, side / 2);
    });
  }
}

export const cellsOf = define("wl-cells", Cells);

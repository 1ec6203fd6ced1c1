// A status grid with one cell per cluster or rollout member. Small grids are labelled links. Large grids are drawn on a canvas and support
// the arrow keys.

import { navigate } from "./address.js";
import { h } from "./dom.js";
import { icon } from "./parts.js";
import { TONES } from "./status.js";
import { define, memo, View } from "./view.js";

/** The maximum number of cells in a view for which all cells are labelled links. */
const LABELLED_MAX = 72;
/** A group with at most this many cells, such as a canary step, is labelled even in a large view. */
const SMALL_GROUP_MAX = 4;
/** The area in pixels that all cells of a view share, and the minimum and maximum distance between cell origins. */
const [AREA, PITCH_MIN, PITCH_MAX] = [380_000, 6, 22];

/** @typedef {{cells: Cell[], total: number, label: string}} Props */

/** @extends {View<Props>} */
class Cells extends View {
  /** The index of the cell selected with the pointer or keyboard, or -1. */
  #selected = -1;
  #width = 0;
  #observer = new ResizeObserver(() => requestAnimationFrame(() => this.#fit()));

  connectedCallback() {
    this.#observer.observe(this);
    this.draw();
    // Measure after the sibling elements are inserted but before the browser paints, to avoid a layout shift.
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
    return { pitch, columns: Math.max(1, Math.floor(this.#width / pitch)) };
  }

  render() {
    const { cells, total, label } = this.props;
    if (total <= LABELLED_MAX || cells.length <= SMALL_GROUP_MAX) return h("div.cells", {}, cells.map(labelledCell));
    const { pitch, columns } = this.#grid;
    const cell = cells[this.#selected];
    /** @param {MouseEvent} event */
    const indexAt = ({ offsetX, offsetY }) => Math.floor(offsetY / pitch) * columns + Math.floor(offsetX / pitch);
    const cursorStyle = `left: ${(this.#selected % columns) * pitch}px; top: ${Math.floor(this.#selected / columns) * pitch}px; width: ${pitch}px`;
    return [
      h("canvas", {
        tabindex: 0,
        role: "application",
        "aria-label": `${label}: use the arrow keys to select a cell and Enter to open it`,
        onmousemove: (/** @type {MouseEvent} */ event) => this.#select(indexAt(event)),
        onclick: (/** @type {MouseEvent} */ event) => cells[indexAt(event)] && navigate(cells[indexAt(event)].href),
        onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKeyDown(event),
        onfocus: () => this.#select(Math.max(0, this.#selected)),
        onmouseleave: () => this.#select(-1),
        onblur: () => this.#select(-1),
      }),
      cell && h("span.cursor", { style: cursorStyle }),
      h("small", { "aria-live": "polite" }, cell && `${cell.name}: ${cell.note}`),
    ];
  }

  draw() {
    super.draw();
    const canvas = this.querySelector("canvas");
    const { pitch, columns } = this.#grid;
    // The tones are joined into a string so that `memo` repaints a group only when one of its tones has changed.
    if (canvas && this.#width) this.#paint(canvas, this.props.cells.map(tonesOf).join(), pitch, columns, devicePixelRatio);
  }

  #paint = memo(paint);

  /** @param {number} index */
  #select(index) {
    this.#selected = index;
    this.draw();
  }

  /** @param {KeyboardEvent} event */
  #onKeyDown(event) {
    const { cells } = this.props;
    const { columns } = this.#grid;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (event.key === "Enter" && cells[this.#selected]) navigate(cells[this.#selected].href);
    if (!step) return;
    event.preventDefault();
    this.#select(Math.max(0, Math.min(cells.length - 1, this.#selected + step)));
  }
}

/** Returns the tone of a cell's area, followed by the tone of its stripe if it has one. @param {Cell} cell */
const tonesOf = ({ tone, baseTone }) => (baseTone ? `${baseTone} ${tone}` : tone);

/** @param {Cell} cell */
function labelledCell({ name, href, tone, baseTone, note }) {
  const attributes = { key: href, href, title: `${name}: ${note}`, style: baseTone && `--base: var(--fill-${baseTone})` };
  return h(`a.cell.${tone}${baseTone ? ".partial" : ""}`, attributes, h("strong", {}, icon(tone), name), h("small", {}, note));
}

/** @param {HTMLCanvasElement} canvas @param {string} tones @param {number} pitch @param {number} columns @param {number} scale */
function paint(canvas, tones, pitch, columns, scale) {
  const cells = tones.split(",");
  canvas.width = columns * pitch * scale;
  canvas.height = Math.ceil(cells.length / columns) * pitch * scale;
  canvas.style.width = `${columns * pitch}px`;
  const context = canvas.getContext("2d");
  if (!context) return;
  context.scale(scale, scale);
  const [style, side] = [getComputedStyle(canvas), pitch - Math.ceil(pitch / 8)];
  for (const tone of TONES) {
    context.fillStyle = style.getPropertyValue(`--fill-${tone}`);
    // Healthy cells are faded and unknown cells are hollow, so that both can be recognized without colour vision.
    context.globalAlpha = tone === "good" ? 0.5 : 1;
    cells.forEach((cell, index) => {
      const isArea = cell.startsWith(tone);
      if (!isArea && !cell.endsWith(tone)) return;
      const [x, y] = [(index % columns) * pitch, Math.floor(index / columns) * pitch];
      const stripe = cell === tone ? 0 : Math.ceil(side / 4);
      if (isArea) context.fillRect(x + stripe, y, side - stripe, side);
      else context.fillRect(x, y, stripe, side);
      if (isArea && tone === "unknown") context.clearRect(x + side / 4, y + side / 4, side / 2, side / 2);
    });
  }
}

export const cellsOf = define("wl-cells", Cells);

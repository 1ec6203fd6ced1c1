// The steps of a rollout policy as a pipeline from left to right. It shows commits for a rollout, and image versions for an owner.

import { h } from "../lib/dom.js";
import { actions, row } from "../lib/parts.js";

/**
 * @typedef {object} PipelineStage
 * @property {string} name
 * @property {Content} [state]
 * @property {boolean} [isCurrent]
 * @property {Content} [summary]
 * @property {Content[]} running the versions that the step's clusters run
 * @property {Content[]} waiting the versions that are yet to reach or pass the step
 * @property {Content[]} [stopped] the versions that Git specifies, but that have failed or were rolled back
 * @property {Content} [footer]
 */

/** @param {string} title @param {Content[]} lines */
const group = (title, lines) =>
  lines.length > 0 &&
  h(
    "div",
    {},
    h("small", {}, title),
    lines.map((line) => h("div.step-version", {}, line)),
  );

/** @param {PipelineStage[]} stages */
export function pipeline(stages) {
  const cards = stages.map(({ name, state, isCurrent, summary, running, waiting, stopped = [], footer }) =>
    h(
      "li.card.stack",
      { key: name, "aria-current": Boolean(isCurrent) && "step" },
      row(h("h2", {}, name), actions(state)),
      summary,
      group("Running", running),
      group("Waiting", waiting),
      group("Stopped", stopped),
      footer,
    ),
  );
  return cards.length > 0 && h("ol.pipeline", { "aria-label": "Steps" }, cards);
}

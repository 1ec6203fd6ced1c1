// The versions of each image and chart by rollout step, for an ApplicationSet or a project.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { empty, renderResult, row, status, table } from "../lib/parts.js";
import { define, every, View } from "../lib/view.js";
import { count, number } from "../lib/words.js";

/** The maximum number of versions in one cell. */
const VERSIONS_MAX = 3;
/** The length to which a digest is shortened: `sha256:` and twelve digits. */
const DIGEST_LENGTH = 19;
/** The states, most important first. @type {Record<Api.StepImage["state"], Tone>} */
const TONES = { RolledBack: "bad", Failed: "bad", Soaking: "busy", Verified: "good", Pending: "idle", Unverified: "warn" };

/** @param {Api.StepImage} one */
const titleOf = (one) => `${one.repository}${one.chart ? " (chart)" : ""}`;
/** @param {Api.StepImage} one */
const isCurrent = (one) => one.clusters > 0 || one.desiredBy.length > 0;
/** @param {Api.StepImage} one */
const rank = (one) => Object.keys(TONES).indexOf(one.state);

/** @param {Api.StepImage[]} all */
function versions(all) {
  const shown = all.toSorted((a, b) => rank(a) - rank(b) || b.clusters - a.clusters).slice(0, VERSIONS_MAX);
  return [
    shown.map(({ tag, digest, state, clusters }) =>
      row(
        h("code", { title: digest }, [tag, digest?.slice(0, DIGEST_LENGTH)].filter(Boolean).join("@")),
        status(state, TONES[state]),
        h("span.dim", {}, count(clusters, "cluster")),
      ),
    ),
    all.length > shown.length && `and ${number(all.length - shown.length)} more`,
  ];
}

/** @param {{status: Api.ImageReport}} report */
function imageTable({ status: { steps, requireVerifiedImages } }) {
  const titles = [...new Set(steps.flatMap((step) => step.images.filter(isCurrent).map(titleOf)))].sort();
  /** @type {Column<{title: string}>[]} */
  const columns = steps.map((step) => [
    step.name,
    ({ title }) => versions(step.images.filter((one) => isCurrent(one) && titleOf(one) === title)),
  ]);
  return [
    table(
      titles.map((title) => ({ title })),
      [["Image", ({ title }) => title, "name"], ...columns],
      "The manifests contain no images.",
    ),
    requireVerifiedImages && h("p.dim", {}, "A step needs an approval for a version that the earlier step has not verified."),
  ];
}

/** @extends {View<Record<string, string>>} */
class Images extends View {
  render() {
    const result = this.request(JSON.stringify(this.props), () => api.images(this.props), every(5));
    if (result.error?.code === 404) return empty("No rollout steps", "Images are listed for Applications that follow a rollout policy.");
    return renderResult(result, imageTable);
  }
}

export const images = define("wl-images", Images);

// The versions of each image and chart by rollout step, for an ApplicationSet or a project.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { empty, renderResult, row, search, status } from "../lib/parts.js";
import { define, every, View } from "../lib/view.js";
import { count, filterBySearch, number } from "../lib/words.js";
import { pipeline } from "./pipeline.js";

/** The maximum number of running versions in one step, and of waiting ones. */
const VERSIONS_MAX = 12;
/** The length to which a digest is shortened: `sha256:` and twelve digits. */
const DIGEST_LENGTH = 19;
/** The states, most important first. @type {Record<Api.StepImage["state"], Tone>} */
const TONES = { RolledBack: "bad", Failed: "bad", Soaking: "busy", Unverified: "warn", Pending: "idle", Verified: "good" };

/** @param {Api.StepImage} one */
const titleOf = (one) => `${one.repository}${one.chart ? " (chart)" : ""}`;
/** @param {Api.StepImage} one */
const isCurrent = (one) => one.clusters > 0 || one.desiredBy.length > 0;
/** @param {Api.StepImage} one */
const idOf = (one) => [titleOf(one), one.tag, one.digest].join(" ");
/** Returns whether a version has failed or was rolled back in a step, and no longer runs there. @param {Api.StepImage} one */
const hasFailed = (one) => one.clusters === 0 && TONES[one.state] === "bad";
/** @param {Api.StepImage} one */
const rank = (one) => Object.keys(TONES).indexOf(one.state);

/** @param {Api.StepImage} one */
function line(one) {
  const { tag, digest, state, clusters } = one;
  const notes = [one.notRun && "not run", one.notChecked && "not checked", one.hotfix && "hotfix"].filter(Boolean);
  return [
    h("span.repository", {}, titleOf(one)),
    h("code", { title: digest }, [tag, digest?.slice(0, DIGEST_LENGTH)].filter(Boolean).join("@")),
    one.starting ? status("Starting", "busy") : status(state, TONES[state]),
    clusters > 0 && h("span.dim", {}, count(clusters, "cluster")),
    notes.length > 0 && h("span.dim", {}, notes.join(", ")),
  ];
}

/** @param {Api.StepImage[]} all */
function lines(all) {
  const important = new Set(all.toSorted((a, b) => rank(a) - rank(b) || b.clusters - a.clusters).slice(0, VERSIONS_MAX));
  // The order by name keeps an image in about the same place in every step.
  const shown = [...important].sort((a, b) => titleOf(a).localeCompare(titleOf(b)));
  const more = all.length - shown.length;
  return [...shown.map(line), ...(more > 0 ? [`and ${number(more)} more; search to find them`] : [])];
}

/** @param {{status: Api.ImageReport}} report */
function imagePipeline({ status: { steps, requireVerifiedImages } }) {
  if (!steps.some((step) => step.images.some(isCurrent))) return h("p.quiet", {}, "The manifests contain no images.");
  const stages = steps.map(({ name, images: all }, index) => {
    const found = filterBySearch(all.filter(isCurrent), param("image"), (one) => [one.repository, one.tag]);
    const failed = new Set(steps.slice(0, index + 1).flatMap((step) => step.images.filter(hasFailed).map(idOf)));
    const groups = Object.groupBy(found, (one) =>
      one.clusters > 0 ? "running" : failed.has(idOf(one)) && !one.starting ? "stopped" : "waiting",
    );
    return { name, running: lines(groups.running ?? []), waiting: lines(groups.waiting ?? []), stopped: lines(groups.stopped ?? []) };
  });
  return h(
    "div.stack",
    {},
    row(search("Search images", "image")),
    pipeline(stages),
    requireVerifiedImages && h("p.dim", {}, "A step needs an approval for a version that the earlier step has not verified."),
  );
}

/** @extends {View<Record<string, string>>} */
class Images extends View {
  render() {
    const result = this.request(JSON.stringify(this.props), () => api.images(this.props), every(5));
    if (result.error?.code === 404) return empty("No rollout steps", "Images are listed for Applications that follow a rollout policy.");
    return renderResult(result, imagePipeline);
  }
}

export const images = define("wl-images", Images);

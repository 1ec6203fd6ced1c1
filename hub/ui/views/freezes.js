// The banners for the freezes that cover Applications which the user can see.

import * as api from "../lib/api.js";
import { showFailure } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, notice } from "../lib/parts.js";
import { rooted } from "../lib/root.js";
import { every } from "../lib/view.js";
import { count } from "../lib/words.js";

const POLL_SECONDS = 10;
/** The maximum number of banners, and of clusters that one banner names. */
const SHOWN_MAX = 3;

/** The freezes of the latest response. @type {Api.Freeze[]} */
let freezes = [];

/** @param {string} id */
export const findFreeze = (id) => freezes.find((one) => one.id === id);

/** @param {Pick<import("../lib/view.js").View<unknown>, "request">} page */
export function freezeBanners(page) {
  freezes = page.request("freezes", api.freezes, every(POLL_SECONDS)).value?.items ?? [];
  const more = freezes.length - SHOWN_MAX;
  return [freezes.slice(0, SHOWN_MAX).map(banner), more > 0 && notice("warn", `Further freezes: ${more}`, "", listLink())];
}

const listLink = () => h("a.button", { href: rooted("/settings?tab=freezes") }, "All freezes");

/** Returns the Applications that a freeze selects, in words. @param {Pick<Api.Freeze, "project" | "selector" | "clusterSelector">} freeze */
export function freezeScope({ project, selector, clusterSelector }) {
  const conditions = [
    project && `of project ${project}`,
    selector && `with the labels ${selector}`,
    clusterSelector && `on clusters with the labels ${clusterSelector}`,
  ];
  return ["Applications", ...conditions].filter(Boolean).join(" ");
}

/** @param {{until?: string}} freeze */
export const freezeEnd = ({ until }) =>
  until ? `until ${new Date(until).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })}` : "until a user ends the freeze";

/** @param {Api.Freeze} freeze */
export const describeFreeze = ({ by, reason, applicationCount }) => `${by} froze ${count(applicationCount, "Application")}: ${reason}`;

/** @param {Api.Freeze} freeze */
function banner(freeze) {
  const { by, unconfirmed, mayEnd } = freeze;
  const clusters = unconfirmed.slice(0, SHOWN_MAX).map(({ cluster }) => cluster);
  const more = unconfirmed.length > SHOWN_MAX ? ` and ${unconfirmed.length - SHOWN_MAX} more` : "";
  const text = [
    `It covers all ${freezeScope(freeze)}, ${freezeEnd(freeze)}.`,
    !mayEnd && ` To end the freeze, ask ${by} or an administrator.`,
    clusters.length > 0 && ` Not confirmed by the agents of ${clusters.join(", ")}${more}.`,
  ];
  const end = () => import("./freeze-list.js").then(({ endFreeze }) => endFreeze(freeze)).catch(showFailure);
  return notice("warn", describeFreeze(freeze), text, listLink(), mayEnd && button("End freeze", end));
}

// The banners for the freezes that cover Applications which the user can see.

import * as api from "../lib/api.js";
import { confirm } from "../lib/dialog.js";
import { button, notice } from "../lib/parts.js";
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
  return [
    freezes.slice(0, SHOWN_MAX).map(banner),
    more > 0 && notice("warn", `Further freezes: ${more}`, "List them with windlass freeze list."),
  ];
}

/** @param {Api.Freeze} freeze */
export const describeFreeze = ({ by, reason, until, applicationCount }) =>
  `${by} froze ${count(applicationCount, "Application")}${until ? ` until ${until}` : ""}: ${reason}`;

/** @param {Api.Freeze} freeze */
function banner(freeze) {
  const { id, by, unconfirmed, mayEnd } = freeze;
  const clusters = unconfirmed.slice(0, SHOWN_MAX).map(({ cluster }) => cluster);
  const more = unconfirmed.length > SHOWN_MAX ? ` and ${unconfirmed.length - SHOWN_MAX} more` : "";
  const open = clusters.length ? ` Not confirmed by the agents of ${clusters.join(", ")}${more}.` : "";
  const effect = `${describeFreeze(freeze)}. The changes and deletions that wait for this freeze will be carried out.`;
  const end = () => confirm("End", "the freeze", effect, () => api.endFreeze(id));
  const text = `${mayEnd ? "" : `To end the freeze, ask ${by} or an administrator.`}${open}`.trim();
  return notice("warn", describeFreeze(freeze), text, mayEnd && button("End freeze", end));
}

// The banners for the freezes that cover Applications which the user can see.

import * as api from "../lib/api.js";
import { notice } from "../lib/parts.js";
import { every } from "../lib/view.js";

const POLL_SECONDS = 10;
/** The maximum number of banners, and of clusters that one banner names. */
const SHOWN_MAX = 3;

/** @param {Pick<import("../lib/view.js").View<unknown>, "request">} page */
export function freezeBanners(page) {
  const freezes = page.request("freezes", api.freezes, every(POLL_SECONDS)).value?.items ?? [];
  const more = freezes.length - SHOWN_MAX;
  return [
    freezes.slice(0, SHOWN_MAX).map(banner),
    more > 0 && notice("warn", `Further freezes: ${more}`, "List them with windlass freeze list."),
  ];
}

/** @param {Api.Freeze} freeze */
function banner({ id, by, reason, until, applicationCount, unconfirmed }) {
  const title = `${by} froze ${applicationCount} Application${applicationCount === 1 ? "" : "s"}${until ? ` until ${until}` : ""}: ${reason}`;
  const clusters = unconfirmed.slice(0, SHOWN_MAX).map(({ cluster }) => cluster);
  const more = unconfirmed.length > SHOWN_MAX ? ` and ${unconfirmed.length - SHOWN_MAX} more` : "";
  const open = clusters.length ? ` Not confirmed by the agents of ${clusters.join(", ")}${more}.` : "";
  return notice("warn", title, `To end the freeze, run windlass unfreeze ${id}.${open}`);
}

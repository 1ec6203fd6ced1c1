// The announcement that an administrator sets with `ui.bannercontent` in argocd-cm.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { button } from "../lib/parts.js";
import { every, redraw } from "../lib/view.js";

const POLL_SECONDS = 60;
/** The key in local storage of the text that the user dismissed. A banner with another text appears again. */
const DISMISSED = "dismissedBanner";

/** @returns {Promise<Api.Banner>} */
const fetchBanner = () => api.argo("GET", ["settings", "banner"]);

/**
 * Renders the banner if it is configured for this position.
 * @param {Pick<import("../lib/view.js").View<unknown>, "request">} page @param {"top" | "bottom"} position
 */
export function announcement(page, position) {
  const banner = page.request("banner", fetchBanner, every(POLL_SECONDS)).value;
  if (!banner?.uiBannerContent) return false;
  const { uiBannerContent: text, uiBannerURL: url, uiBannerPermanent: isPermanent, uiBannerPosition: wanted } = banner;
  const isHere = wanted === "both" || (wanted === "bottom") === (position === "bottom");
  if (!isHere || (!isPermanent && localStorage.getItem(DISMISSED) === text)) return false;
  const dismiss = () => {
    localStorage.setItem(DISMISSED, text);
    redraw();
  };
  // The hub returns only safe URLs.
  const content = url ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, text) : text;
  return h(`div.announcement.${position}`, {}, h("p", {}, content), !isPermanent && button("Dismiss", dismiss, "plain"));
}

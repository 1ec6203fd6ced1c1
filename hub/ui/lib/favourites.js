// The user's favourite Applications. They are stored in the browser, separately for each account.

import { session } from "./api.js";
import { h } from "./dom.js";
import { pathIcon } from "./parts.js";
import { memo, redraw } from "./view.js";

/** The maximum number of favourites. Adding another one removes the oldest. */
const FAVOURITES_MAX = 1000;
export const starIcon = () => pathIcon("M8 1.8l1.9 3.9 4.3.6-3.1 3 .7 4.3L8 11.6l-3.8 2 .7-4.3-3.1-3 4.3-.6z");

const storageKey = () => `favourites ${session?.username}`;
const parse = memo((/** @type {string} */ text) => new Set(text.split("\n").filter(Boolean)));

/** Returns the keys of the favourite Applications. The set is reused until they change, in this tab or another one. */
export const favourites = () => parse(localStorage.getItem(storageKey()) ?? "");

/** @param {ApplicationRow} app */
function toggle({ key }) {
  const keys = new Set(favourites());
  if (!keys.delete(key)) keys.add(key);
  localStorage.setItem(storageKey(), [...keys].slice(-FAVOURITES_MAX).join("\n"));
  redraw();
}

/** Renders the star that adds an Application to the favourites, or removes it. @param {ApplicationRow} app */
export function favouriteButton(app) {
  const attributes = {
    type: "button",
    title: "Favourite",
    "aria-label": `Favourite ${app.name}`,
    "aria-pressed": favourites().has(app.key),
  };
  return h("button.plain.star", { ...attributes, onclick: () => toggle(app) }, starIcon());
}

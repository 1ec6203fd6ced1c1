// The frame of the page: who is signed in, the navigation, which view an address means, and the keys.

import { go, param } from "./lib/address.js";
import * as api from "./lib/api.js";
import { attempt, dialog } from "./lib/dialog.js";
import { h } from "./lib/dom.js";
import { lazy, loadTheRest } from "./lib/lazy.js";
import * as live from "./lib/live.js";
import { answered, button, icon, loading, notice, status } from "./lib/parts.js";
import { may } from "./lib/rights.js";
import { isOver, withheld } from "./lib/status.js";
import { define, redraw, View } from "./lib/view.js";
import { number } from "./lib/words.js";
import { fleet } from "./views/fleet.js";

/** Well within the life of the cookie. */
const RENEW_MS = 120_000;
/** Clocks move, and views ask again for what no watch tells. */
const TICK_MS = 500;
/** @type {Record<string, string | undefined>} */
const PROBLEM_TITLES = {
  MajorityLost: "The hubs have no majority: this data is stale",
  OperatorKeyFile: "An operator key is missing from its file",
};

const login = lazy(async () => (await import("./views/login.js")).login);
const applications = lazy(async () => (await import("./views/applications.js")).applications);
const application = lazy(async () => (await import("./views/application.js")).application);
const cluster = lazy(async () => (await import("./views/cluster.js")).cluster);
const rollouts = lazy(async () => (await import("./views/rollouts.js")).rollouts);
const rollout = lazy(async () => (await import("./views/rollout.js")).rollout);
const sets = lazy(async () => (await import("./views/sets.js")).sets);
const set = lazy(async () => (await import("./views/sets.js")).set);
const settings = lazy(async () => (await import("./views/settings.js")).settings);
const audit = lazy(async () => (await import("./views/audit.js")).audit);

/**
 * @typedef {object} Place
 * @property {string} path
 * @property {string} title
 * @property {string} key leads there after `g`
 * @property {Sketch} sign
 * @property {(props: {}) => Content} all
 * @property {(named: Named) => Content} [one]
 * @property {[Tone, string, () => unknown[]]} [urgent] what is counted beside its title
 */

/** @type {Place[]} */
const PLACES = [
  { path: "clusters", title: "Fleet", key: "f", sign: icon("fleet"), all: fleet, one: ({ name }) => cluster({ name }) },
  {
    path: "rollouts",
    title: "Rollouts",
    key: "r",
    sign: icon("rollouts"),
    all: rollouts,
    one: rollout,
    urgent: ["busy", "on their way", () => live.rollouts.all.filter((one) => !isOver(one))],
  },
  {
    path: "applications",
    title: "Applications",
    key: "a",
    sign: icon("applications"),
    all: applications,
    one: application,
    urgent: ["bad", "failing", () => live.applications.unsorted.filter(({ tone }) => tone === "bad")],
  },
  {
    path: "applicationsets",
    title: "ApplicationSets",
    key: "s",
    sign: icon("sets"),
    all: sets,
    one: set,
    urgent: ["warn", "at the brake", () => live.sets.all.filter(({ object }) => withheld(object))],
  },
  { path: "settings", title: "Settings", key: "c", sign: icon("settings"), all: settings },
  { path: "audit", title: "Audit", key: "u", sign: icon("audit"), all: audit },
];

/** @extends {View<{}>} */
class Page extends View {
  render() {
    if (!api.session) return h("main", {}, answered(this.ask("session", api.renewSession), loading));
    if (!api.session.loggedIn) return h("main.door", {}, login({}));
    live.follow();
    if (live.applications.isLoaded && live.clusters.isLoaded) loadTheRest();
    const [first, ...rest] = location.pathname.split("/").filter(Boolean);
    const home = live.clusters.isForbidden ? PLACES[2] : PLACES[0];
    const place = PLACES.find(({ path }) => path === first) ?? home;
    const [name, namespace = api.CONTROL_NAMESPACE] = rest.reverse();
    const view = name && place.one ? place.one({ namespace, name }) : place.all({});
    return [
      h("a.skip", { href: "#main" }, "Skip to the content"),
      sidebar(place),
      h("main", { id: "main", tabindex: -1 }, h("div", { role: "alert" }, banners()), h("div.view", { key: location.pathname }, view)),
    ];
  }
}

/** Returns the warnings that appear above every view. */
function banners() {
  const trouble = live.trouble && notice("warn", "What you see may be old", `${live.trouble} The page keeps trying.`);
  const problems = (live.hubProblems ?? []).map(({ reason, message }) =>
    notice("bad", PROBLEM_TITLES[reason] ?? "A hub has a problem", message),
  );
  return [trouble, problems];
}

function connection() {
  if (live.trouble) return status("Offline", "warn");
  if (live.isMajorityLost()) return status("No majority", "bad");
  return live.hubProblems ? status("Live", "good") : status("Connecting", "idle");
}

/** @param {Place} place */
function isOffered({ path }) {
  const shown = [live.clusters, live.rollouts, live.sets].find(({ kind }) => kind === path);
  return path === "audit" ? may("list", "auditrecords") : !shown?.isForbidden;
}

/** @param {Place} open */
function sidebar(open) {
  const links = PLACES.filter(isOffered).map((place) => {
    const [tone, title, find] = place.urgent ?? [];
    const count = find?.().length ?? 0;
    const mark = count > 0 && h(`span.count.${tone}`, { title }, number(count));
    return h("a", { href: `/${place.path}`, "aria-current": place === open }, place.sign, place.title, mark);
  });
  const who = h("div.who", {}, h("strong", { title: api.session?.username }, api.session?.username), connection());
  const tools = [
    button("Theme", switchTheme, "plain"),
    button("Keys", explainKeys, "plain"),
    button("Sign out", () => attempt(api.signOut(), ""), "plain"),
  ];
  return h(
    "header.sidebar",
    {},
    h("a.brand", { href: "/" }, h("img", { src: "/ui/icon.svg", alt: "" }), "Windlass"),
    h("nav", { "aria-label": "Views" }, links),
    h("div.account", {}, who, tools),
  );
}

/** Between the system's theme and the other one. */
function switchTheme() {
  const other = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
  const { style } = document.documentElement;
  style.colorScheme = style.colorScheme === other ? "" : other;
  localStorage.setItem("theme", style.colorScheme);
}

function explainKeys() {
  const keys = [
    ["/", "Search"],
    ["j k", "Next and previous row, cell or resource"],
    ["Esc", "Close"],
    ...PLACES.map(({ key, title }) => [`g ${key}`, `Go to ${title}`]),
    ["t", "Dark or light"],
    ["?", "This list"],
  ];
  const lines = keys.map(([strokes, effect]) => [
    h(
      "dt",
      {},
      strokes.split(" ").map((key) => h("kbd", {}, key)),
    ),
    h("dd", {}, effect),
  ]);
  dialog({ title: "Keys", body: h("dl.keys", {}, lines) });
}

function focusSearch() {
  const field = () => /** @type {HTMLElement | null} */ (document.querySelector("input[type=search]"));
  if (field()) return field()?.focus();
  go("/applications");
  requestAnimationFrame(() => field()?.focus());
}

/** @param {number} step */
function walk(step) {
  const stops = [...document.querySelectorAll("td.name a, .tile strong a, a.cell, a.node, canvas")];
  const next = stops[Math.max(0, stops.findIndex((stop) => stop.matches(":focus")) + step)];
  if (next instanceof HTMLElement) next.focus();
}

/** @type {Record<string, (() => unknown) | undefined>} */
const KEYS = {
  "/": focusSearch,
  "?": explainKeys,
  t: switchTheme,
  j: () => walk(1),
  k: () => walk(-1),
  Escape: async () => param("resource") && (await import("./views/resource.js")).closeResource(),
};
let lastKey = "";

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (event.target instanceof Element && event.target.matches("input:not([type=checkbox]), textarea, select")) {
    if (event.key === "Enter" && event.target.matches("[type=search]")) {
      event.preventDefault();
      walk(1);
    }
    return;
  }
  const place = lastKey === "g" && PLACES.find(({ key }) => key === event.key);
  const act = place ? () => go(`/${place.path}`) : KEYS[event.key];
  lastKey = event.key;
  if (act) event.preventDefault();
  act?.();
});

document.documentElement.style.colorScheme = localStorage.getItem("theme") ?? "";
define("wl-page", Page);
setInterval(redraw, TICK_MS);
// A hub that is away shows in the live lists already.
setInterval(() => api.renewSession().catch(() => {}), RENEW_MS);

// The application shell: session handling, sidebar, routing and keyboard shortcuts.

import { navigate, param, urlWith } from "./lib/address.js";
import * as api from "./lib/api.js";
import { dialog, reportOutcome } from "./lib/dialog.js";
import { h } from "./lib/dom.js";
import { lazy, preloadViews } from "./lib/lazy.js";
import * as live from "./lib/live.js";
import { button, icon, loading, notice, renderResult, status } from "./lib/parts.js";
import { may } from "./lib/rights.js";
import { rooted, viewPath } from "./lib/root.js";
import { isFinished, pendingApprovalId } from "./lib/status.js";
import { define, redraw, View } from "./lib/view.js";
import { formatMessage, number } from "./lib/words.js";
import { announcement } from "./views/banner.js";
import { fleet } from "./views/fleet.js";
import { freezeBanners } from "./views/freezes.js";

/** The interval between session renewals. It is much shorter than the lifetime of the session cookie. */
const RENEW_MS = 120_000;
/** The interval between periodic redraws, which update timers and poll data that has no watch. */
const TICK_MS = 500;
/** @type {Record<string, string | undefined>} */
const PROBLEM_TITLES = {
  MajorityLost: "The hubs have lost their majority, so this data is stale",
  OperatorKeyFile: "An operator key is missing from its file",
  TlsCertificate: "The TLS certificate of the API needs attention",
};

const login = lazy(async () => (await import("./views/login.js")).login);
const applications = lazy(async () => (await import("./views/applications.js")).applications);
const application = lazy(async () => (await import("./views/application.js")).application);
const cluster = lazy(async () => (await import("./views/cluster.js")).cluster);
const rollouts = lazy(async () => (await import("./views/rollouts.js")).rollouts);
const rollout = lazy(async () => (await import("./views/rollout.js")).rollout);
const sets = lazy(async () => (await import("./views/sets.js")).sets);
const set = lazy(async () => (await import("./views/sets.js")).set);
const plan = lazy(async () => (await import("./views/plan.js")).plan);
const hubs = lazy(async () => (await import("./views/hubs.js")).hubs);
const settings = lazy(async () => (await import("./views/settings.js")).settings);
const notifications = lazy(async () => (await import("./views/notifications.js")).notifications);
const audit = lazy(async () => (await import("./views/audit.js")).audit);

/**
 * A top-level section of the UI, with an entry in the sidebar.
 * @typedef {object} Section
 * @property {string} path
 * @property {string} title
 * @property {string} key the key that opens the section when pressed after `g`
 * @property {VNode} icon
 * @property {(props: {}) => Content} listView
 * @property {(name: ObjectName) => Content} [detailView]
 * @property {[verb: string, resource: api.ReviewedResource]} [needs] the permission for a section without a live list
 * @property {{tone: Tone, title: string, items: () => unknown[]}} [badge] the counter next to the section's title
 */

/** @type {Section[]} */
const SECTIONS = [
  { path: "clusters", title: "Fleet", key: "f", icon: icon("fleet"), listView: fleet, detailView: ({ name }) => cluster({ name }) },
  {
    path: "rollouts",
    title: "Rollouts",
    key: "r",
    icon: icon("rollouts"),
    listView: rollouts,
    detailView: rollout,
    badge: { tone: "busy", title: "Rollouts in progress", items: () => live.rollouts.all.filter((one) => !isFinished(one)) },
  },
  {
    path: "applications",
    title: "Applications",
    key: "a",
    icon: icon("applications"),
    listView: applications,
    detailView: application,
    badge: { tone: "bad", title: "Failing Applications", items: () => live.applications.unsorted.filter(({ tone }) => tone === "bad") },
  },
  {
    path: "applicationsets",
    title: "ApplicationSets",
    key: "s",
    icon: icon("sets"),
    listView: sets,
    detailView: set,
    badge: {
      tone: "warn",
      title: "ApplicationSets waiting for approval",
      items: () => live.sets.all.filter(({ object }) => pendingApprovalId(object)),
    },
  },
  { path: "plan", title: "Plan", key: "p", icon: icon("plan"), listView: plan, needs: ["create", "plans"] },
  { path: "hubs", title: "Hubs", key: "h", icon: icon("hubs"), listView: hubs, needs: ["list", "hubstatus"] },
  {
    path: "notifications",
    title: "Notifications",
    key: "n",
    icon: icon("notifications"),
    listView: notifications,
    needs: ["list", "notificationdeliveries"],
  },
  { path: "settings", title: "Settings", key: "c", icon: icon("settings"), listView: settings },
  { path: "audit", title: "Audit", key: "u", icon: icon("audit"), listView: audit, needs: ["list", "auditrecords"] },
];

/** @extends {View<{}>} */
class Page extends View {
  render() {
    if (!api.session) return h("main", {}, renderResult(this.request("session", api.renewSession), loading));
    const isReading = api.session.anonymous && !param("signin") && viewPath() !== "/login";
    if (!api.session.loggedIn && !isReading) return h("main.login", {}, login({}));
    if (param("signin")) history.replaceState(null, "", urlWith({ signin: "" }));
    live.follow();
    if (live.applications.isLoaded && live.clusters.isLoaded) preloadViews();
    const [first, ...rest] = viewPath().split("/").filter(Boolean);
    const home = live.clusters.isForbidden ? SECTIONS[2] : SECTIONS[0];
    const section = SECTIONS.find(({ path }) => path === first) ?? home;
    const [name, namespace = api.controlNamespace()] = rest.reverse();
    const view = name && section.detailView ? section.detailView({ namespace, name }) : section.listView({});
    return [
      h("a.skip", { href: "#main" }, "Skip to content"),
      sidebar(section),
      h(
        "main",
        { id: "main", tabindex: -1 },
        announcement(this, "top"),
        h("div", { role: "alert" }, banners()),
        h("div.stack.freezes", {}, live.applications.isLoaded && !live.applications.isForbidden && freezeBanners(this)),
        h("div.view", { key: location.pathname }, view),
        announcement(this, "bottom"),
      ),
    ];
  }
}

/** Returns the warnings that appear above every view. */
function banners() {
  const offline = live.connectionError && notice("warn", "This data may be out of date", `${live.connectionError} Reconnecting…`);
  const problems = (live.hubProblems ?? []).map(({ reason, message }) =>
    notice("bad", PROBLEM_TITLES[reason] ?? "A hub has a problem", message),
  );
  const held = live.heldProblem && notice("warn", "Applications are held", formatMessage(live.heldProblem.message));
  return [offline, problems, held];
}

function connection() {
  if (live.connectionError) return status("Offline", "warn");
  if (live.isMajorityLost()) return status("No majority", "bad");
  return live.hubProblems ? status("Live", "good") : status("Connecting", "idle");
}

/** Returns whether the user has permission to open a section. @param {Section} section */
function isPermitted({ path, needs }) {
  const shown = [live.clusters, live.rollouts, live.sets].find(({ kind }) => kind === path);
  return needs ? may(...needs) : !shown?.isForbidden;
}

/** @param {Section} open */
function sidebar(open) {
  const links = SECTIONS.filter(isPermitted).map((section) => {
    const { badge } = section;
    const count = badge?.items().length ?? 0;
    const counter = badge && count > 0 && h(`span.count.${badge.tone}`, { title: badge.title }, number(count));
    return h("a", { href: rooted(`/${section.path}`), "aria-current": section === open }, section.icon, section.title, counter);
  });
  const name = api.session?.anonymous ? "Not signed in" : api.session?.username;
  const user = h("div.user", {}, h("strong", { title: name }, name), connection());
  const tools = [
    button("Theme", switchTheme, "plain"),
    button("Shortcuts", showShortcuts, "plain"),
    api.session?.anonymous
      ? button("Sign in", () => navigate(urlWith({ signin: "true" })), "plain")
      : button("Sign out", () => reportOutcome(api.signOut(), ""), "plain"),
  ];
  return h(
    "header.sidebar",
    {},
    h("a.brand", { href: rooted("/") }, h("img", { src: rooted("/ui/icon.svg"), alt: "" }), "Windlass"),
    h("nav", { "aria-label": "Views" }, links),
    h("div.account", {}, user, tools),
  );
}

/** Toggles between the system colour scheme and its opposite, and saves the choice. */
function switchTheme() {
  const other = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
  const { style } = document.documentElement;
  style.colorScheme = style.colorScheme === other ? "" : other;
  localStorage.setItem("theme", style.colorScheme);
}

function showShortcuts() {
  const keys = [
    ["/", "Search"],
    ["j k", "Select the next or previous row, cell or resource"],
    ["Esc", "Close the dialog or resource panel"],
    ...SECTIONS.filter(isPermitted).map(({ key, title }) => [`g ${key}`, `Go to ${title}`]),
    ["t", "Toggle the dark theme"],
    ["?", "Show keyboard shortcuts"],
  ];
  const lines = keys.map(([strokes, effect]) => [
    h(
      "dt",
      {},
      strokes.split(" ").map((key) => h("kbd", {}, key)),
    ),
    h("dd", {}, effect),
  ]);
  dialog({ title: "Keyboard shortcuts", body: h("dl.keys", {}, lines) });
}

function focusSearch() {
  const field = () => /** @type {HTMLElement | null} */ (document.querySelector("input[type=search]"));
  if (field()) return field()?.focus();
  navigate(rooted("/applications"));
  requestAnimationFrame(() => field()?.focus());
}

/** Moves the keyboard focus by `step` rows, cells or resources. @param {number} step */
function moveFocus(step) {
  const targets = [...document.querySelectorAll("td.name a, .tile strong a, a.cell, a.node, canvas")];
  const next = targets[Math.max(0, targets.findIndex((target) => target.matches(":focus")) + step)];
  if (next instanceof HTMLElement) next.focus();
}

/** @type {Record<string, (() => unknown) | undefined>} */
const SHORTCUTS = {
  "/": focusSearch,
  "?": showShortcuts,
  t: switchTheme,
  j: () => moveFocus(1),
  k: () => moveFocus(-1),
  Escape: async () => param("resource") && (await import("./views/resource.js")).closeResource(),
};
let lastKey = "";

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (event.target instanceof Element && event.target.matches("input:not([type=checkbox]), textarea, select")) {
    if (event.key === "Enter" && event.target.matches("[type=search]")) {
      event.preventDefault();
      moveFocus(1);
    }
    return;
  }
  const section = lastKey === "g" && SECTIONS.filter(isPermitted).find(({ key }) => key === event.key);
  const action = section ? () => navigate(rooted(`/${section.path}`)) : SHORTCUTS[event.key];
  lastKey = event.key;
  if (action) event.preventDefault();
  action?.();
});

document.documentElement.style.colorScheme = localStorage.getItem("theme") ?? "";
define("wl-page", Page);
setInterval(redraw, TICK_MS);
// Errors are ignored because the live lists already report an unreachable hub.
setInterval(() => api.renewSession().catch(() => {}), RENEW_MS);

// Routing. The URL stores the view, filters, tab and selected resource, so that every screen can be shared as a link.

import { rooted, viewPath } from "./root.js";
import { redraw } from "./view.js";

/** Returns a query parameter of the current URL, or an empty string. @param {string} name */
export const param = (name) => new URLSearchParams(location.search).get(name) ?? "";

/** The changes that remove the selection of a Pod and a container, which belongs to one resource. */
export const NO_POD = { pod: "", container: "", run: "" };

/**
 * Returns the current URL with changed query parameters. Empty values remove a parameter, and paging is reset unless `page` or `before` is
 * given.
 * @param {Record<string, string>} changes
 */
export function urlWith(changes) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries({ page: "", before: "", ...changes })) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  return url.pathname + url.search;
}

/** Changes query parameters without adding an entry to the browser history. @param {Record<string, string>} changes */
export function setParams(changes) {
  history.replaceState(null, "", urlWith(changes));
  redraw();
}

/** Opens a URL of the web UI without reloading the page. @param {string} href */
export function navigate(href) {
  const before = location.pathname;
  history.pushState(null, "", href);
  if (location.pathname !== before) {
    document.querySelector("main")?.focus();
    scrollTo(0, 0);
  }
  redraw();
}

/** Returns the URL path of an object's detail view. @param {Kind} kind @param {ObjectName} objectName */
export function pageOf(kind, { namespace, name }) {
  return rooted(`/${(namespace ? [kind, namespace, name] : [kind, name]).map(encodeURIComponent).join("/")}`);
}

/** Rewrites a URL of the Argo CD UI to the equivalent Windlass URL. */
function rewriteArgoLink() {
  const returnUrl = URL.parse(param("return_url"), location.origin);
  if (viewPath() === "/login" && returnUrl?.origin === location.origin) history.replaceState(null, "", returnUrl);
  /** @type {Record<string, string | undefined>} */
  const redirects = {
    "/settings/accounts": "/settings?tab=accounts",
    "/settings/certs": "/settings?tab=configuration",
    "/settings/clusters": "/clusters",
    "/settings/repos": "/settings?tab=repositories",
    "/user-info": "/settings?tab=accounts",
  };
  const project = /^\/settings\/projects\/([^/]+)/.exec(viewPath())?.[1];
  if (project) history.replaceState(null, "", rooted(`/settings?search=${project}`));
  const redirect = redirects[viewPath().split("/").slice(0, 3).join("/")];
  // This also moves a link without the sub-path below it.
  history.replaceState(null, "", location.origin + rooted(redirect ?? viewPath() + location.search + location.hash));
  if (param("operation") === "true") setParams({ operation: "", tab: "operation" });
  if (param("rollback")) setParams({ rollback: "", tab: "history" });
  if (param("node")) {
    // Argo CD's `node` ends with a container index, which is ignored. Its `tab` selects a tab of that resource.
    const [group, kind, namespace, name] = param("node").split("/");
    const tab = param("tab") === "manifest" ? "" : param("tab");
    if (group === "argoproj.io" && kind === "Application" && location.pathname.endsWith(`/${name}`)) setParams({ node: "" });
    else setParams({ node: "", resource: [group, kind, namespace, name].join("/"), tab: "", part: tab });
  } else if (/^(kind|name|health|sync):/.test(param("resource"))) {
    // In Argo CD, `resource` is a filter, not a selection.
    const {
      kind = "",
      name = "",
      health,
      sync = "",
    } = Object.fromEntries(
      param("resource")
        .split(",")
        .map((one) => one.split(":")),
    );
    setParams({ resource: "", kind, search: name, state: health ?? sync });
  }
  if (param("view") === "list" && viewPath().startsWith("/applications/")) setParams({ layout: "list" });
  if (!["", "tiles"].includes(param("view"))) setParams({ view: "" });
  // Bookmarks may use `silent` for the tone `unknown`.
  if (param("tone") === "silent") setParams({ tone: "unknown", page: param("page") });
  // Argo CD URL-encodes `labels` twice.
  const labels = new URLSearchParams(`labels=${param("labels")}`).get("labels");
  if (labels) setParams({ labels: "", search: `${param("search")} ${labels.replaceAll(",", " ")}`.trim() });
  // `cluster` is also encoded twice. Each entry is `NAME (URL)`, `NAME` or `URL`.
  const clusters = new URLSearchParams(`all=${param("cluster")}`).get("all");
  if (clusters) setParams({ cluster: clusters.replace(/ \(.*?\)/g, "") });
}

rewriteArgoLink();
addEventListener("popstate", redraw);
addEventListener("click", (event) => {
  const link = event.target instanceof Element && event.target.closest("a");
  const isPlain = !(event.metaKey || event.ctrlKey || event.shiftKey || event.altKey);
  if (!link || !isPlain || link.target || link.hash || link.origin !== location.origin) return;
  event.preventDefault();
  navigate(link.href);
});

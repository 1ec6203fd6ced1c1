// The address holds what a person looks at: view, filters, tab, chosen resource. So every picture can be sent as a link.

import { redraw } from "./view.js";

/** @param {string} name */
export const param = (name) => new URLSearchParams(location.search).get(name) ?? "";

/** This address with other parameters; empty ones go, and lists begin at their first page. @param {Record<string, string>} changes */
export function here(changes) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries({ page: "", ...changes })) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  return url.pathname + url.search;
}

/** Changes parameters without a step in the browser's history. @param {Record<string, string>} changes */
export function setParams(changes) {
  history.replaceState(null, "", here(changes));
  redraw();
}

/** @param {string} href */
export function go(href) {
  const before = location.pathname;
  history.pushState(null, "", href);
  if (location.pathname !== before) {
    document.querySelector("main")?.focus();
    scrollTo(0, 0);
  }
  redraw();
}

/** The page of an object. @param {Kind} kind @param {Named} named */
export function pageOf(kind, { namespace, name }) {
  return `/${(namespace ? [kind, namespace, name] : [kind, name]).map(encodeURIComponent).join("/")}`;
}

/** Turns a link of Argo CD into ours. */
function translate() {
  const back = URL.parse(param("return_url"), location.origin);
  if (location.pathname === "/login" && back?.origin === location.origin) history.replaceState(null, "", back);
  /** @type {Record<string, string | undefined>} */
  const moved = {
    "/settings/accounts": "/settings?tab=accounts",
    "/settings/certs": "/settings?tab=configuration",
    "/settings/clusters": "/clusters",
    "/settings/repos": "/settings?tab=repositories",
    "/user-info": "/settings?tab=accounts",
  };
  const project = /^\/settings\/projects\/([^/]+)/.exec(location.pathname)?.[1];
  if (project) history.replaceState(null, "", `/settings?search=${project}`);
  history.replaceState(null, "", moved[location.pathname.split("/").slice(0, 3).join("/")]);
  if (param("operation") === "true") setParams({ operation: "", tab: "operation" });
  if (param("rollback")) setParams({ rollback: "", tab: "history" });
  if (param("node")) {
    // Its last part is the number of a container, and its tabs are those of the node.
    const [group, kind, namespace, name] = param("node").split("/");
    const tab = param("tab") === "manifest" ? "" : param("tab");
    if (group === "argoproj.io" && kind === "Application" && location.pathname.endsWith(`/${name}`)) setParams({ node: "" });
    else setParams({ node: "", resource: [group, kind, namespace, name].join("/"), tab: "", part: tab });
  } else if (/^(kind|name|health|sync):/.test(param("resource"))) {
    // There it is a filter.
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
  if (!["", "tiles"].includes(param("view"))) setParams({ view: "" });
  // Its labels are encoded twice.
  const labels = new URLSearchParams(`labels=${param("labels")}`).get("labels");
  if (labels) setParams({ labels: "", search: `${param("search")} ${labels.replaceAll(",", " ")}`.trim() });
  // So are its clusters, each as `NAME (URL)` or one of the two.
  const clusters = new URLSearchParams(`all=${param("cluster")}`).get("all");
  if (clusters) setParams({ cluster: clusters.replace(/ \(.*?\)/g, "") });
}

translate();
addEventListener("popstate", redraw);
addEventListener("click", (event) => {
  const link = event.target instanceof Element && event.target.closest("a");
  const isPlain = !(event.metaKey || event.ctrlKey || event.shiftKey || event.altKey);
  if (!link || !isPlain || link.target || link.hash || link.origin !== location.origin) return;
  event.preventDefault();
  go(link.href);
});

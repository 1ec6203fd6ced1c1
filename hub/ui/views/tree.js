// The resources of an Application down to Pods, as a tree or a list. They are requested from the agent, whose data is more recent than the
// status stored on the hub.

import { NO_POD, pageOf, param, urlWith } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { kindIcon } from "../lib/kind-icons.js";
import * as live from "../lib/live.js";
import { actions, choice, notice, paged, renderResult, row, search, status, table, time } from "../lib/parts.js";
import { asArray, TONES, toneOf, worst } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { filterBySearch, number } from "../lib/words.js";
import { nodeFacts } from "./node-facts.js";
import { resource } from "./resource.js";
import { resourceMenu } from "./resource-menu.js";

/** The maximum number of children shown per resource. The others can be found by searching. */
const CHILDREN_MAX = 50;
/** The polling interval grows by one second per this number of resources, because the agent must list them in its cluster. */
const NODES_PER_SECOND = 100;
/**
 * The factor by which polling slows down for a healthy, synced Application. A status change still triggers an immediate request through the
 * watch.
 */
const HEALTHY_SLOWDOWN = 5;
const ZOOMS = ["50%", "75%", "125%"];

/** @param {Api.ResourceKey} node */
const idOf = ({ group = "", kind, namespace = "", name }) => [group, kind, namespace, name].join("/");

/** @typedef {{app: ApplicationRow, fullApp: Api.Application}} Props */

/** @extends {View<Props>} */
class Tree extends View {
  #seconds = 1;

  render() {
    const { app, fullApp } = this.props;
    const seconds = this.#seconds * (app.tone === "good" ? HEALTHY_SLOWDOWN : 1);
    const result = this.request("tree", () => api.subresource("GET", "applications", app, "resourcetree"), [app.version, every(seconds)]);
    return renderResult(result, (value) => {
      const managed = new Map(asArray(fullApp.status?.resources).map((one) => [idOf(one), one]));
      const nodes = asArray(value.nodes).map((node) => {
        const id = idOf(node);
        // The sync status of an individual resource may be older than the sync status of the Application.
        const isDecided = app.sync === "Synced" || (app.sync === "Unknown" && app.health === "Unknown");
        const sync = managed.has(id) && isDecided ? app.sync : managed.get(id)?.status;
        const isCreatedSinceReport = node.uid && node.health?.status === "Missing";
        // The status report detects a workload whose Pods cannot start, while the live tree still shows it as Progressing.
        const reported = managed.get(id)?.health;
        const isStuck = node.health?.status === "Progressing" && app.health === "Degraded" && reported?.status === "Degraded";
        const health = isStuck ? reported : node.health;
        return { ...node, id, sync, requiresPruning: managed.get(id)?.requiresPruning, health: isCreatedSinceReport ? undefined : health };
      });
      this.#seconds = 1 + Math.floor(nodes.length / NODES_PER_SECOND);
      if (nodes.length === 0) return h("p.quiet", {}, "No resources have been reported yet.");
      const chosen = nodes.find(({ id }) => id === param("resource"));
      const isList = param("layout") === "list";
      const kinds = [...new Set(nodes.map(({ kind }) => kind))].sort();
      return [
        degradedNotice(nodes),
        asArray(value.warnings).map((warning) => notice("idle", "The tree may be incomplete", warning)),
        param("resource") && !chosen && notice("idle", "The selected resource no longer exists", param("resource")),
        row(
          search("Search resources"),
          choice("Kind", "kind", kinds),
          choice("State", "state", ["Degraded", "Progressing", "Missing", "OutOfSync"]),
          actions(!isList && choice("Zoom", "zoom", ZOOMS, "100%"), choice("Layout", "layout", ["list"], "tree")),
        ),
        h("div.split", {}, h("div.stack", {}, (isList ? list : forest)(app, nodes)), chosen && resource({ app, node: chosen }, chosen.id)),
      ];
    });
  }
}

export const tree = define("wl-tree", Tree);

/**
 * Renders a notice for the last Degraded resource. Owned resources such as Pods come last and have the most specific message.
 * @param {TreeNode[]} nodes
 */
function degradedNotice(nodes) {
  const degraded = nodes.findLast(({ health }) => health?.status === "Degraded");
  const changes = h("a.button", { href: urlWith({ tab: "history" }) }, "See what changed");
  return degraded && notice("bad", `${degraded.kind} ${degraded.name} is Degraded`, degraded.health?.message, changes);
}

/** @param {TreeNode[]} nodes */
function matching(nodes) {
  const [kind, state] = [param("kind"), param("state")];
  return filterBySearch(nodes, param("search"), (node) => [node.kind, node.name]).filter(
    (node) => ["", node.kind].includes(kind) && ["", node.health?.status, node.sync].includes(state),
  );
}

/** Returns a function that finds the owner of a resource. @param {TreeNode[]} nodes */
function ownersIn(nodes) {
  const byUid = new Map(nodes.filter(({ uid }) => uid).map((node) => [node.uid, node]));
  return (/** @type {TreeNode} */ node) => byUid.get(node.parentRefs?.[0]?.uid);
}

/** @param {TreeNode | undefined} node */
const asApplication = (node) => (node?.kind === "Application" ? live.applications.find(node) : undefined);

/**
 * Returns the link and the menu of a resource. A resource below a child Application belongs to that child.
 * @param {ApplicationRow} app @param {TreeNode} node @param {(node: TreeNode) => TreeNode | undefined} ownerOf
 */
function controlsOf(app, node, ownerOf) {
  // The set ends the search if the owners form a cycle.
  const lineage = new Set([node]);
  for (const one of lineage) lineage.add(ownerOf(one) ?? one);
  const child = [...lineage].slice(1).map(asApplication).find(Boolean);
  /** @param {Record<string, string>} [more] */
  const hrefWith = (more) =>
    child
      ? `${pageOf("applications", child)}?${new URLSearchParams({ resource: node.id, ...more })}`
      : urlWith({ ...NO_POD, resource: node.id, page: param("page"), ...more });
  const [own, isManaged] = [asApplication(node), !node.parentRefs || Boolean(asApplication(ownerOf(node)))];
  return {
    href: own ? pageOf("applications", own) : hrefWith(),
    menu: resourceMenu(child ?? app, node, isManaged, () => hrefWith({ part: "logs" })),
  };
}

/** Renders the resources that match the filters as a table, worst first. @param {ApplicationRow} app @param {TreeNode[]} nodes */
function list(app, nodes) {
  const ownerOf = ownersIn(nodes);
  const rank = (/** @type {TreeNode} */ { health, sync }) =>
    TONES.indexOf(worst([toneOf(health?.status ?? ""), toneOf(sync ?? ""), "good"]));
  /** @param {TreeNode} node */
  const nameLink = (node) =>
    h("a", { href: controlsOf(app, node, ownerOf).href, "aria-current": node.id === param("resource") }, node.name);
  /** @type {Column<TreeNode>[]} */
  const columns = [
    ["Name", nameLink, "name"],
    ["Kind", (node) => node.kind],
    ["Namespace", (node) => node.namespace, "minor"],
    ["Status", (node) => row(status(node.health?.status), status(node.sync), node.requiresPruning && status("Requires pruning", "warn"))],
    ["Created", (node) => time(node.createdAt), "minor"],
    ["Actions", (node) => controlsOf(app, node, ownerOf).menu, "bare"],
  ];
  return table(
    matching(nodes).toSorted((a, b) => rank(a) - rank(b)),
    // The panel of a resource leaves little room.
    param("resource") ? columns.filter(([title]) => ["Name", "Kind", "Actions"].includes(title)) : columns,
    "No matching resources.",
  );
}

/** Renders the resources that match the filters, together with their owners. @param {ApplicationRow} app @param {TreeNode[]} nodes */
function forest(app, nodes) {
  const ownerOf = ownersIn(nodes);
  const shown = new Set(matching(nodes));
  for (const node of shown) shown.add(ownerOf(node) ?? node);
  const owned = Map.groupBy(
    nodes.filter((node) => shown.has(node)),
    ownerOf,
  );
  /** @param {TreeNode} node @returns {VNode} */
  const branch = (node) => {
    const children = owned.get(node) ?? [];
    const { href, menu } = controlsOf(app, node, ownerOf);
    const more = children.length > CHILDREN_MAX && h("li.dim", {}, `and ${number(children.length - CHILDREN_MAX)} more`);
    return h(
      "li",
      { key: node.id },
      h("div.node-box", {}, card(node, href), menu),
      children.length > 0 && h("ul", {}, children.slice(0, CHILDREN_MAX).map(branch), more),
    );
  };
  const roots = owned.get(undefined);
  /** @param {TreeNode[]} level @returns {number} */
  const depthOf = (level) => (level.length > 0 ? 1 + depthOf(level.flatMap((node) => owned.get(node) ?? [])) : 0);
  const style = `--depth: ${depthOf(asArray(roots))}; zoom: ${ZOOMS.includes(param("zoom")) ? param("zoom") : "100%"}`;
  return roots
    ? paged(roots, (some) => h("div.tree", {}, h("ul", { style }, some.map(branch))))
    : h("p.quiet", {}, "No matching resources.");
}

/** @param {TreeNode} node @param {string} href */
function card(node, href) {
  const { id, kind, name, health, sync, requiresPruning } = node;
  const statuses = [health?.status, (sync !== "Synced" || !health) && sync].flatMap((label) => label || []);
  return h(
    `a.node.${worst(statuses.map(toneOf))}`,
    { href, title: name, "aria-current": id === param("resource") },
    kindIcon(kind),
    h(
      "small",
      {},
      h("span", {}, kind),
      statuses.map((label) => status(label)),
      requiresPruning && status("Requires pruning", "warn"),
    ),
    h("strong", {}, name),
    nodeFacts(node),
  );
}

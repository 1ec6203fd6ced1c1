// The resources of an Application and what they own, down to Pods. The agent is asked directly: the hub's state is slower.

import { here, pageOf, param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { actions, answered, choice, notice, paged, row, search, status } from "../lib/parts.js";
import { list, toneOf, worst } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { matching, number } from "../lib/words.js";
import { resource } from "./resource.js";

/** Children that are drawn of one resource; a search finds the others. */
const CHILDREN_MAX = 50;
/** A larger tree is asked for a second later for each so many resources: the agent lists them in its cluster. */
const NODES_A_SECOND = 100;
/** So much more rarely where all is well: a change of health or sync comes by the watch, and asks at once. */
const AT_REST = 5;
const ZOOMS = ["50%", "75%", "125%"];

/** @param {Api.ResourceKey} node */
const idOf = ({ group = "", kind, namespace = "", name }) => [group, kind, namespace, name].join("/");

/** @typedef {{app: App, whole: Api.Application}} Props */

/** @extends {View<Props>} */
class Tree extends View {
  #seconds = 1;

  render() {
    const { app, whole } = this.props;
    const seconds = this.#seconds * (app.tone === "good" ? AT_REST : 1);
    const answer = this.ask("tree", () => api.below("GET", "applications", app, "resourcetree"), [app.version, every(seconds)]);
    return answered(answer, (value) => {
      const managed = new Map(list(whole.status?.resources).map((one) => [idOf(one), one]));
      const nodes = list(value.nodes).map((node) => {
        const id = idOf(node);
        // What is reported of single resources may be older than what is reported of all.
        const sync = managed.has(id) && app.sync === "Synced" ? "Synced" : managed.get(id)?.status;
        const hasCome = node.uid && node.health?.status === "Missing";
        // A report knows that the Pods of a workload will not come.
        const reported = managed.get(id)?.health;
        const isStuck = node.health?.status === "Progressing" && app.health === "Degraded" && reported?.status === "Degraded";
        const health = isStuck ? reported : node.health;
        return { ...node, id, sync, requiresPruning: managed.get(id)?.requiresPruning, health: hasCome ? undefined : health };
      });
      this.#seconds = 1 + Math.floor(nodes.length / NODES_A_SECOND);
      if (nodes.length === 0) return h("p.quiet", {}, "No resources are reported yet.");
      const chosen = nodes.find(({ id }) => id === param("resource"));
      const kinds = [...new Set(nodes.map(({ kind }) => kind))].sort();
      return [
        complaint(nodes),
        param("resource") && !chosen && notice("idle", "The chosen resource is not there any more", param("resource")),
        row(
          search("Search resources"),
          choice("Kind", "kind", kinds),
          choice("State", "state", ["Degraded", "Progressing", "Missing", "OutOfSync"]),
          actions(choice("Zoom", "zoom", ZOOMS, "100%")),
        ),
        h("div.split", {}, h("div.stack", {}, forest(nodes)), chosen && resource({ app, whole, node: chosen }, chosen.id)),
      ];
    });
  }
}

export const tree = define("wl-tree", Tree);

/** What is owned comes last, and knows best what is wrong. @param {TreeNode[]} nodes */
function complaint(nodes) {
  const sick = nodes.findLast(({ health }) => health?.status === "Degraded");
  const changes = h("a.button", { href: here({ tab: "history" }) }, "See what changed");
  return sick && notice("bad", `${sick.kind} ${sick.name} is Degraded`, sick.health?.message, changes);
}

/** Those that the filters take, each with its owners. @param {TreeNode[]} nodes */
function forest(nodes) {
  const [kind, state] = [param("kind"), param("state")];
  const byUid = new Map(nodes.filter(({ uid }) => uid).map((node) => [node.uid, node]));
  /** @param {TreeNode} node */
  const ownerOf = (node) => byUid.get(node.parentRefs?.[0]?.uid);
  /** @type {Set<TreeNode>} */
  const shown = new Set();
  for (const found of matching(nodes, param("search"), (node) => [node.kind, node.name])) {
    if (!["", found.kind].includes(kind) || !["", found.health?.status, found.sync].includes(state)) continue;
    for (let /** @type {TreeNode | undefined} */ node = found; node && !shown.has(node); node = ownerOf(node)) shown.add(node);
  }
  const owned = Map.groupBy(
    nodes.filter((node) => shown.has(node)),
    ownerOf,
  );
  /** @param {TreeNode} node @param {App} [child] the Application below this one that it belongs to @returns {Sketch} */
  const branch = (node, child) => {
    const children = owned.get(node) ?? [];
    const inner = node.kind === "Application" && live.applications.find(node);
    const of = inner || child;
    const href = of
      ? pageOf("applications", of) + (inner ? "" : `?resource=${encodeURIComponent(node.id)}`)
      : here({ resource: node.id, page: param("page") });
    const more = children.length > CHILDREN_MAX && h("li.dim", {}, `and ${number(children.length - CHILDREN_MAX)} more`);
    return h(
      "li",
      { key: node.id },
      card(node, href),
      children.length > 0 &&
        h(
          "ul",
          {},
          children.slice(0, CHILDREN_MAX).map((one) => branch(one, of)),
          more,
        ),
    );
  };
  const roots = owned.get(undefined);
  const style = ZOOMS.includes(param("zoom")) ? `zoom: ${param("zoom")}` : undefined;
  return roots
    ? paged(roots, (some) =>
        h(
          "div.tree",
          {},
          h(
            "ul",
            { style },
            some.map((root) => branch(root)),
          ),
        ),
      )
    : h("p.quiet", {}, "No resource matches.");
}

/** @param {TreeNode} node @param {string} href */
function card({ id, kind, name, health, sync, requiresPruning }, href) {
  const words = [health?.status, (sync !== "Synced" || !health) && sync].flatMap((word) => word || []);
  return h(
    `a.node.${worst(words.map(toneOf))}`,
    { href, title: name, "aria-current": id === param("resource") },
    h(
      "small",
      {},
      h("span", {}, kind),
      words.map((word) => status(word)),
      requiresPruning && status("To prune", "warn"),
    ),
    h("strong", {}, name),
  );
}

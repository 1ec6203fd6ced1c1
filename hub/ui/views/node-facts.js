// The facts on a node of the resource tree: ready count, state, restarts and age.

import { h } from "../lib/dom.js";
import { asArray } from "../lib/status.js";
import { ago, count } from "../lib/words.js";

/** Renders the facts that the agent has reported for a resource. @param {TreeNode} node */
export function nodeFacts({ info, createdAt }) {
  const values = new Map(asArray(info).map(({ name, value }) => [name, value]));
  const reason = values.get("Status Reason");
  const isFinished = reason === "Completed" || reason === "Succeeded";
  const ready = values.get("Ready") ?? values.get("Containers");
  const restarts = Number(values.get("Restart Count") ?? 0);
  const facts = [
    ready && !isFinished && h("span", {}, ready === "0/0" ? "no replicas" : `${ready} ready`),
    reason && reason !== "Running" && h("span", {}, reason),
    restarts > 0 && h("span.status.warn", {}, count(restarts, "restart")),
  ];
  return [
    createdAt && h("time", { title: `Created ${new Date(createdAt)}` }, ago(createdAt).replace(" ago", "")),
    facts.some(Boolean) && h("span.node-facts", {}, facts),
  ];
}

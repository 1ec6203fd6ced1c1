// Dialogs for adding a cluster and for creating the command that starts its agent.

import * as api from "../lib/api.js";
import { commandLine } from "../lib/command.js";
import { confirmAction } from "../lib/confirm.js";
import { copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray } from "../lib/status.js";

/** @param {string} name @param {{status: Api.JoinToken}} reply @returns {undefined} */
function showJoinCommand(name, { status: join }) {
  /** @type {[string, string][]} */
  const flags = asArray(join.hubs).map((hub) => ["--hub", hub]);
  flags.push(["--root-pin", join.rootPin], ["--token", join.token], ["--data", `./windlass-agent-${name}`]);
  const manifestCommand = commandLine("windlass cluster token", [name], [["--manifest"]]);
  const until = new Date(join.expirationTimestamp).toLocaleTimeString();
  dialog({
    title: `Start the agent of ${name}`,
    body: [
      h(
        "p",
        {},
        `Run this command on a host that can reach the cluster's API server and the hub. The token is valid for one agent until ${until}.`,
      ),
      copyable(`${commandLine("windlass-agent", [], flags)} --kubeconfig "\${KUBECONFIG:-$HOME/.kube/config}"`),
      h("p.dim", {}, "To run the agent inside the cluster, use: ", h("code", {}, manifestCommand)),
    ],
  });
}

/** @param {ObjectName} objectName */
export function rejoin({ name }) {
  const body = h(
    "p",
    {},
    "Anyone who has the command can join as this cluster's agent and receive all manifests that are deployed to the cluster.",
  );
  confirmAction({
    title: `Create a join command for ${name}?`,
    body,
    button: "Create",
    requests: [api.objectRequest("POST", "clusters", { name }, { part: "token", body: {} })],
    done: ([response]) => showJoinCommand(name, /** @type {{status: Api.JoinToken}} */ (response.body)),
  });
}

function addCluster() {
  confirmAction({
    title: "Add a cluster",
    body: [
      field("Name", "name", { required: true }),
      field("Labels", "labels", { placeholder: "region=eu ring=canary" }),
      field("Restrict to project", "project", { value: api.session?.tenant ?? "" }),
    ],
    button: "Add",
    isEdit: true,
    requests(values) {
      const pairs = values.labels
        .split(/[\s,]+/)
        .filter(Boolean)
        .map((pair) => pair.split("="));
      if (pairs.some((pair) => pair.length !== 2)) throw new Error("Invalid labels. Enter KEY=VALUE pairs separated by spaces.");
      const metadata = { name: values.name, labels: Object.fromEntries(pairs) };
      const spec = { project: values.project || undefined };
      return [api.creationRequest("clusters", { apiVersion: "windlass.io/v1alpha1", kind: "Cluster", metadata, spec })];
    },
    // As a second request of the action, this would also be sent if the name is taken, and would revoke that cluster's agent.
    done: async (_, { name }) => showJoinCommand(name, await api.subresource("POST", "clusters", { name }, "token", { body: {} })),
  });
}

export const addClusterButton = () => may("create", "clusters") && button("Add cluster", addCluster);

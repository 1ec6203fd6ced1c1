// Dialogs for adding a cluster and for creating the command that starts its agent.

import * as api from "../lib/api.js";
import { copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray } from "../lib/status.js";

/** Quotes an argument for a POSIX shell, if necessary. @param {string} arg */
const quoted = (arg) => (/^[\w./:,@%+=-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);

/** @param {string} name @returns {Promise<undefined>} */
async function showJoinCommand(name) {
  const { status: join } = await api.subresource("POST", "clusters", { name }, "token", { body: {} });
  const args = [
    ...asArray(join.hubs).flatMap((hub) => ["--hub", hub]),
    "--root-pin",
    join.rootPin,
    "--token",
    join.token,
    "--data",
    `./windlass-agent-${name}`,
  ];
  const until = new Date(join.expirationTimestamp).toLocaleTimeString();
  dialog({
    title: `Start the agent of ${name}`,
    body: [
      h(
        "p",
        {},
        `Run this command on a host that can reach the cluster's API server and the hub. The token is valid for one agent until ${until}.`,
      ),
      copyable(`windlass-agent ${args.map(quoted).join(" ")} --kubeconfig "\${KUBECONFIG:-$HOME/.kube/config}"`),
      h("p.dim", {}, "To run the agent inside the cluster, use: ", h("code", {}, `windlass cluster token ${name} --manifest`)),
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
  dialog({ title: `Create a join command for ${name}?`, body, verb: "Create", run: () => showJoinCommand(name) });
}

function addCluster() {
  dialog({
    title: "Add a cluster",
    body: [
      field("Name", "name", { required: true }),
      field("Labels", "labels", { placeholder: "region=eu ring=canary" }),
      field("Restrict to project", "project", { value: api.session?.tenant ?? "" }),
    ],
    verb: "Add",
    async run(values) {
      const pairs = values.labels
        .split(/[\s,]+/)
        .filter(Boolean)
        .map((pair) => pair.split("="));
      if (pairs.some((pair) => pair.length !== 2)) throw new Error("Invalid labels. Enter KEY=VALUE pairs separated by spaces.");
      const metadata = { name: values.name, labels: Object.fromEntries(pairs) };
      await api.create("clusters", {
        apiVersion: "windlass.io/v1alpha1",
        kind: "Cluster",
        metadata,
        spec: { project: values.project || undefined },
      });
      return showJoinCommand(values.name);
    },
  });
}

export const addClusterButton = () => may("create", "clusters") && button("Add cluster", addCluster);

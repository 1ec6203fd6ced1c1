// How a cluster joins: its object, and the command of its agent.

import * as api from "../lib/api.js";
import { copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { list } from "../lib/status.js";

/** A word for a POSIX shell. @param {string} word */
const quoted = (word) => (/^[\w./:,@%+=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** @param {string} name @returns {Promise<undefined>} */
async function showJoinCommand(name) {
  const { status: join } = await api.below("POST", "clusters", { name }, "token", { body: {} });
  const words = [
    ...list(join.hubs).flatMap((hub) => ["--hub", hub]),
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
      h("p", {}, `Run this where the cluster's API server and the hub (UDP) can be reached. It admits one agent until ${until}.`),
      copyable(`windlass-agent ${words.map(quoted).join(" ")} --kubeconfig "\${KUBECONFIG:-$HOME/.kube/config}"`),
      h("p.dim", {}, "For an agent inside of the cluster: ", h("code", {}, `windlass cluster token ${name} --manifest`)),
    ],
  });
}

/** @param {Named} named */
export function rejoin({ name }) {
  const body = h("p", {}, "Whoever has the command can start the agent of this cluster, and gets all that is deployed to it.");
  dialog({ title: `Make a join command for ${name}?`, body, verb: "Make it", run: () => showJoinCommand(name) });
}

function addCluster() {
  dialog({
    title: "Add a cluster",
    body: [
      field("Name", "name", { required: true }),
      field("Labels", "labels", { placeholder: "region=eu ring=canary" }),
      field("Only for project", "project"),
    ],
    verb: "Add",
    async run(values) {
      const pairs = values.labels
        .split(/[\s,]+/)
        .filter(Boolean)
        .map((pair) => pair.split("="));
      if (pairs.some((pair) => pair.length !== 2)) throw new Error("Labels: write KEY=VALUE, with blanks between them.");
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

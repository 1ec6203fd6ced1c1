// One cluster: what its agent says of it, and its Applications. And how a new one joins.

import * as api from "../lib/api.js";
import { copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { deleteButton, editButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { answered, button, facts, heading, labels, missing, notice, section, status, tags, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { list, phaseOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { appTable } from "./applications.js";

/** @type {Record<string, string | undefined>} */
const ADVICE = {
  Pending: "No agent has joined yet. Get a join command, and run it beside the cluster.",
  Disconnected: "An agent that runs keeps healing what it has, and gets newer commits when it is back.",
  Silent: "Look whether its agent runs, and whether it reaches the hubs over UDP.",
  Revoked: "Its agent is shut out.",
};

/** @extends {View<Named>} */
class Cluster extends View {
  render() {
    const found = live.clusters.find(this.props);
    if (!found) return missing(live.clusters, this.props.name);
    const phase = phaseOf(found);
    const apps = live.applications.all.filter((app) => app.cluster === found.name);
    const effect =
      "Its agent is shut out, and ApplicationSets take away the Applications that they made for it. Nothing in the cluster is deleted, and the agent heals it until you stop it.";
    return [
      heading(
        found.name,
        status(phase),
        may("update", "clusters", found) && button("Join command", () => rejoin(found)),
        editButton("clusters", found),
        deleteButton("clusters", found, effect),
      ),
      ADVICE[phase] && notice("silent", "Nothing is heard of this cluster", ADVICE[phase]),
      answered(
        this.ask("cluster", () => api.get("clusters", found), found.version),
        ({ spec = {}, status: said = {} }) =>
          facts([
            [
              "Last word",
              phase === "Connected" ? "in session now" : phase === "Pending" ? "never" : time(said.silentSince ?? said.lastTransitionTime),
            ],
            ["Connected", phase === "Connected" && [time(said.lastTransitionTime), ` to hub ${said.hub}`]],
            ["Agent", said.facts?.agentVersion],
            ["Kubernetes", said.facts?.kubernetesVersion],
            ["Platform", said.facts?.platform],
            ["Reserved for", spec.project],
            ["Servers", tags(list(spec.servers))],
            ["Labels", labels(found)],
          ]),
      ),
      section("Applications", appTable(apps, "No Application names this cluster as its destination.")),
    ];
  }
}

export const cluster = define("wl-cluster", Cluster);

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
function rejoin({ name }) {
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

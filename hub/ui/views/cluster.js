// One cluster: what its agent says of it, and its Applications.

import * as api from "../lib/api.js";
import { deleteButton, editButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { answered, button, facts, heading, labels, missing, notice, section, status, tags, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { agentProblems, list, phaseOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { appTable } from "./application-table.js";
import { rejoin } from "./join.js";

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
    const isStale = live.isStale();
    const inSession = isStale ? "unknown: this state is stale" : "in session now";
    const apps = live.applications.all.filter((app) => app.cluster === found.name);
    const effect =
      "Its agent is shut out, and ApplicationSets take away the Applications that they made for it. Nothing in the cluster is deleted, and the agent heals it until you stop it.";
    return [
      heading(
        found.name,
        isStale ? status(`${phase} (stale)`, "silent") : status(phase),
        may("update", "clusters", found) && button("Join command", () => rejoin(found)),
        editButton("clusters", found),
        deleteButton("clusters", found, effect),
      ),
      ADVICE[phase] && notice("silent", "Nothing is heard of this cluster", ADVICE[phase]),
      agentProblems(found).map(({ tone, message }) => notice(tone, "This cluster needs attention", message)),
      answered(
        this.ask("cluster", () => api.get("clusters", found), found.version),
        ({ spec = {}, status: said = {} }) =>
          facts([
            [
              "Last word",
              phase === "Connected" ? inSession : phase === "Pending" ? "never" : time(said.silentSince ?? said.lastTransitionTime),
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

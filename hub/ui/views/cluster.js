// The cluster view: the status that the agent reports, and the cluster's Applications.

import * as api from "../lib/api.js";
import { deleteButton, editButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { button, facts, heading, labels, notFound, notice, renderResult, section, status, tags, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { agentProblems, asArray, phaseOf, tooOldProblem } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { appTable } from "./application-table.js";
import { rejoin } from "./join.js";
import { airGapFacts, airGapNotice } from "./sites.js";

/** The explanation shown for each phase in which no agent is connected. @type {Record<string, string | undefined>} */
const ADVICE = {
  Pending: "No agent has joined yet. Create a join command and run it on a host that can reach the cluster's API server.",
  Disconnected:
    "If the agent is still running, it continues to self-heal, and it will receive new revisions when it reconnects. Check that it can reach the hubs over UDP or TCP.",
  Revoked: "The agent's access has been revoked.",
};

/** @extends {View<ObjectName>} */
class Cluster extends View {
  render() {
    const found = live.clusters.find(this.props);
    if (!found) return notFound(live.clusters, this.props.name);
    const phase = phaseOf(found);
    const airGap = found.object.status?.airGap;
    // A too old agent is refused, so the advice about its connection would mislead.
    const advice = !tooOldProblem(found.object.status) && ADVICE[phase];
    const isStale = live.isStale();
    const lastSeenNow = isStale ? "unknown (the data is stale)" : "now";
    const apps = live.applications.all.filter((app) => app.cluster === found.name);
    return [
      heading(
        found.name,
        isStale ? status(`${phase} (stale)`, "unknown") : status(phase),
        !airGap && may("create", "clusters", found, "token") && button("Join command", () => rejoin(found)),
        editButton("clusters", found),
        deleteButton("clusters", found, "A running agent continues to self-heal the resources in the cluster until you stop it."),
      ),
      airGapNotice(found),
      advice && (!airGap || phase === "Revoked") && notice("unknown", "No agent is connected", advice),
      agentProblems(found).map(({ tone, message }) =>
        notice(tone, tone === "busy" ? "A download is in progress" : "This cluster needs attention", message),
      ),
      renderResult(
        this.request("cluster", () => api.get("clusters", found), found.version),
        ({ spec = {}, status: clusterStatus = {} }) =>
          facts([
            [
              "Last seen",
              phase === "Connected"
                ? lastSeenNow
                : !airGap && (phase === "Pending" ? "never" : time(clusterStatus.silentSince ?? clusterStatus.lastTransitionTime)),
            ],
            ["Connected", phase === "Connected" && [time(clusterStatus.lastTransitionTime), ` to hub ${clusterStatus.hub}`]],
            ["Transport", phase === "Connected" && clusterStatus.facts?.transport],
            ["Connects", clusterStatus.schedule],
            ...airGapFacts(airGap),
            ["Agent", clusterStatus.facts?.agentVersion],
            ["Credential expires", clusterStatus.facts?.credentialExpiresAt],
            ["Kubernetes", clusterStatus.facts?.kubernetesVersion],
            ["Platform", clusterStatus.facts?.platform],
            ["Mode", spec.mode === "Observe" && status("Observe mode", "idle")],
            ["Restricted to project", spec.project],
            ["Servers", tags(asArray(spec.servers))],
            ["Labels", labels(found)],
            ["Values", spec.publishValues && publishedValues(clusterStatus.values)],
          ]),
      ),
      section("Applications", appTable(apps, "No Applications are deployed to this cluster.")),
    ];
  }
}

/** @param {Api.ClusterStatus["values"]} values */
function publishedValues(values) {
  if (!values) return "not reported yet";
  if (values.problem) return `unavailable (${values.problem})`;
  const valid = Object.entries(values.data ?? {}).map(([key, value]) => `${key}=${value}`);
  return tags([...valid, ...asArray(values.invalid).map((key) => `${key} (invalid)`)]);
}

export const cluster = define("wl-cluster", Cluster);

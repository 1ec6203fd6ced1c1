// The Hubs view: the members of the hub cluster, their problems, quorum and versions, and the last scheduled backup.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { facts, heading, notice, renderResult, section, status, table, tags, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { count, formatMessage, number } from "../lib/words.js";

/** The ConfigMap in which the leader records the results of scheduled backups. */
const backupStatus = () => ({ namespace: api.controlNamespace(), name: "windlass-backup" });
const ROLES = { voter: "Follower", learner: "Learner", joining: "Joining" };
/** @type {Record<string, string | undefined>} */
const PROBLEM_TITLES = {
  DiskSpace: "A hub is low on disk space",
  Clock: "The clocks of the hubs differ",
  MissingManifests: "A hub lacks stored manifests",
  Lagging: "A hub is behind the others",
  Unreachable: "A hub does not respond",
  CertificateExpiring: "A certificate must be renewed",
  UpgradePending: "The upgrade of the hubs is unfinished",
  BackupOverdue: "The scheduled backup is overdue",
};

/** @extends {View<{}>} */
class Hubs extends View {
  render() {
    const result = this.request("status", api.hubStatus, every(5));
    return [
      heading("Hubs", result.value && quorumStatus(result.value.status)),
      renderResult(result, (value) => members(value.status)),
      may("get", "configmaps", backupStatus()) && section("Last scheduled backup", this.#backup()),
    ];
  }

  #backup() {
    const result = this.request(
      "backup",
      () => api.get("configmaps", backupStatus()).then(({ data }) => data ?? {}, ignoreNotFound),
      every(5),
    );
    return renderResult(result, backup);
  }
}

export const hubs = define("wl-hubs", Hubs);

/** @param {unknown} error @returns {Record<string, string>} */
function ignoreNotFound(error) {
  if (api.hasCode(error, 404)) return {};
  throw error;
}

/** Counts the voting hubs. `spare` is the number of further hubs that can fail without losing the majority. @param {Api.HubStatus} cluster */
function quorum(cluster) {
  const voters = asArray(cluster.hubs).filter(({ kind }) => kind === "voter");
  const [up, needed] = [voters.filter((hub) => hub.up).length, Math.floor(voters.length / 2) + 1];
  return { voters: voters.length, up, needed, spare: up - needed };
}

/** @param {Api.HubStatus} cluster */
function quorumStatus(cluster) {
  const { voters, up, spare } = quorum(cluster);
  if (spare < 0 || live.isMajorityLost()) return status("No majority", "bad");
  if (cluster.leader === null) return status("No leader", "warn");
  if (up < voters) return status(`${count(voters - up, "hub")} unreachable`, "warn");
  const { length } = asArray(cluster.allProblems);
  return length > 0 ? status(count(length, "problem"), "warn") : status("Healthy");
}

/** Renders the problems that are not already banners. @param {Api.HubStatus} cluster */
function problems(cluster) {
  const banners = new Set(asArray(cluster.problems).map(({ message }) => message));
  return asArray(cluster.allProblems)
    .filter(({ reason, message }) => !banners.has(message) && reason !== "HeldApplications")
    .map(({ reason, message }) => notice("warn", PROBLEM_TITLES[reason] ?? "A hub has a problem", formatMessage(message)));
}

/** @param {Api.HubStatus} cluster */
function members(cluster) {
  const { voters, up, needed, spare } = quorum(cluster);
  const rows = asArray(cluster.hubs).map((hub) => ({ ...hub, id: hub.node }));
  const versions = [...new Set(rows.flatMap(({ version }) => version ?? []))];
  return [
    problems(cluster),
    versions.length > 1 && notice("warn", "The hubs run different versions", "Upgrade the remaining hubs, one at a time."),
    facts([
      ["Quorum", `${up} of ${count(voters, "voting hub")} reachable, ${needed} needed`],
      ["Tolerates", spare > 0 ? `the loss of ${count(spare, "hub")}` : "no further failure"],
      ["Version", tags(versions)],
      ["State version", String(cluster.stateVersion)],
      ["Reported by", `hub ${cluster.node}`],
    ]),
    table(rows, [
      ["Hub", (hub) => [`hub ${hub.node} `, h("span.dim", {}, hub.name)], "name"],
      ["Status", (hub) => (hub.up ? status("Up", "good") : status("Unreachable"))],
      ["Role", (hub) => (hub.leader ? "Leader" : ROLES[hub.kind])],
      ["Version", (hub) => hub.version],
      ["Agents", (hub) => hub.up && number(hub.sessions ?? 0), "minor"],
      ["Applied log index", (hub) => hub.up && number(hub.applied ?? 0), "minor"],
      ["Address", (hub) => hub.address, "minor"],
      ["Problem", (hub) => hub.problem, "prose minor"],
    ]),
  ];
}

/** @param {Record<string, string | undefined>} data the data of the status ConfigMap */
function backup({
  lastSuccess,
  lastBytes,
  lastAddresses,
  lastMissing,
  lastFailure,
  lastError,
  attempts,
  nextAttempt,
  nextDue,
  retentionError,
}) {
  if (!lastSuccess && !lastFailure) {
    return notice("warn", "No scheduled backup has run", "To schedule backups, add a [backup] section to the configuration of every hub.");
  }
  const next = nextAttempt ?? nextDue;
  return [
    lastFailure && notice("bad", "The last backup failed", formatMessage(lastError ?? "")),
    lastMissing && notice("warn", "The last backup is incomplete", "A restore renders the missing manifests again from Git."),
    retentionError && notice("warn", "Old backups were not deleted", formatMessage(retentionError)),
    facts([
      ["Last success", time(lastSuccess) || "never"],
      ["Size", lastBytes && count(Number(lastBytes), "byte")],
      ["Stored at", lastAddresses?.replaceAll("\n", ", ")],
      ["Last failure", time(lastFailure)],
      ["Failed attempts", attempts],
      ["Next attempt", next && new Date(next).toLocaleString()],
    ]),
  ];
}

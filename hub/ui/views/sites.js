// Air-gapped sites: which file has to be carried next, and the age of each site's report.

import { commandLine } from "../lib/command.js";
import { h } from "../lib/dom.js";
import { link, notice, section, status, table, time } from "../lib/parts.js";
import { phaseOf, tooOldProblem } from "../lib/status.js";
import { count, number } from "../lib/words.js";

/** @param {ClusterRow} cluster */
const airGapOf = (cluster) => cluster.object.status?.airGap;

/**
 * Returns the next step of a site's round trip. `windlass airgap status` shows the same steps, and an upgrade in its message.
 * @param {ClusterRow} cluster @returns {{label: string, tone: Tone, command?: string}}
 */
function nextStep(cluster) {
  const [phase, airGap] = [phaseOf(cluster), airGapOf(cluster)];
  /** @param {[string, string][]} flags */
  const importCommand = (...flags) => commandLine("windlass airgap import", [`${cluster.name}.report`], flags);
  /** @param {[string, string][]} flags */
  const exportCommand = (...flags) => commandLine("windlass airgap export", [], [["--cluster", cluster.name], ...flags, ["-o", "DIR"]]);
  if (phase === "Revoked") return { label: phase, tone: "unknown" };
  if (phase === "Pending") return { label: "Awaits enrolment", tone: "idle", command: importCommand(["--key", "AGENT_KEY"]) };
  if (tooOldProblem(cluster.object.status))
    return { label: "Needs an upgrade", tone: "bad", command: exportCommand(["--agent-binary", "FILE"]) };
  if (airGap?.needsExport) return { label: "Needs an export", tone: "warn", command: exportCommand() };
  if (airGap?.awaitsReport) return { label: "Awaits a report", tone: "busy", command: importCommand() };
  return { label: "Up to date", tone: "good" };
}

/** @param {string | undefined} at */
const timeOrNever = (at) => time(at) || "never";

/** Orders the sites that need an export first, and then the oldest reports. @param {ClusterRow} a @param {ClusterRow} b */
function mostUrgentFirst(a, b) {
  const [first, second] = [airGapOf(a), airGapOf(b)];
  return Number(second?.needsExport) - Number(first?.needsExport) || (first?.lastReportAt ?? "").localeCompare(second?.lastReportAt ?? "");
}

/** @param {ClusterRow} cluster */
function stepCell(cluster) {
  const { label, tone } = nextStep(cluster);
  return status(label, tone);
}

/** @type {Column<ClusterRow>[]} */
const COLUMNS = [
  ["Site", (site) => link("clusters", site)],
  ["State", stepCell],
  ["Last export", (site) => timeOrNever(airGapOf(site)?.lastExportAt), "minor"],
  ["Last report", (site) => timeOrNever(airGapOf(site)?.lastReportAt)],
];

/** Renders the table of air-gapped sites, if there are any. @param {ClusterRow[]} clusters */
export function airGappedSites(clusters) {
  const sites = clusters.filter(airGapOf).sort(mostUrgentFirst);
  const due = sites.filter((site) => airGapOf(site)?.needsExport).length;
  const summary = h("p.dim", {}, `An export is due for ${number(due)} of ${count(sites.length, "site")}.`);
  return sites.length > 0 && section("Air-gapped sites", summary, table(sites, COLUMNS));
}

/** Renders the command for a site's next step, if it has one. @param {ClusterRow} cluster */
export function airGapNotice(cluster) {
  const { label, tone, command } = nextStep(cluster);
  return airGapOf(cluster) && command && notice(tone, `This site ${label.toLowerCase()}`, ["Next: ", h("code", {}, command)]);
}

/** @param {Api.AirGapStatus | undefined} airGap @returns {[string, Content][]} */
export const airGapFacts = (airGap) =>
  airGap
    ? [
        ["Last export", timeOrNever(airGap.lastExportAt)],
        ["Last report", timeOrNever(airGap.lastReportAt)],
        ["Report deadline", airGap.reportDeadline],
        ["Export needed", airGap.needsExportReason],
        ["In transit", airGap.transitWarning],
      ]
    : [];

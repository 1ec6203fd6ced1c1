// What the hub's words mean to the eye: each has one of six tones, and of several the worst shows.

import { number } from "./words.js";

/** The worst first. @type {Record<Tone, string[]>} */
const WORDS = {
  bad: ["Degraded", "Failed", "Error", "SyncFailed", "SyncError", "InvalidSpecError", "Stopped", "Outside", "denied"],
  silent: ["Unknown", "Silent", "Disconnected", "Unreachable", "Revoked", "ComparisonError"],
  warn: ["OutOfSync", "Missing", "Paused", "RolledBack", "Returned", "Aborted", "Warning", "Held", "PruneSkipped"],
  busy: ["Progressing", "Running", "Syncing", "Terminating", "Deleting", "Current"],
  good: ["Healthy", "Synced", "Succeeded", "Connected", "Proven", "Done", "Within", "Pruned", "allowed"],
  idle: [],
};
export const TONES = /** @type {Tone[]} */ (Object.keys(WORDS));
const TONE_OF = new Map(TONES.flatMap((tone) => WORDS[tone].map((word) => [word, tone])));
const NO_LABELS = Object.freeze({});
const ACTIVITIES = new Map([
  ["Running", "Syncing"],
  ["Terminating", "Syncing"],
  ["Failed", "SyncFailed"],
  ["Error", "SyncFailed"],
]);

/** @param {string} word */
export const toneOf = (word) => TONE_OF.get(word) ?? (word?.endsWith(", paused") ? "warn" : "idle");

/** @param {Tone[]} tones */
export const worst = (tones) => TONES.find((tone) => tones.includes(tone)) ?? "idle";

/** @param {{tone: Tone}} a @param {{tone: Tone}} b */
export const worstFirst = (a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone);

/** A list of the API, which leaves out empty ones. @param {Json} value @returns {Json[]} */
export const list = (value) => (Array.isArray(value) ? value : []);

/** @param {Json} holder a sync status, or an entry of the history @returns {string[]} */
export const revisionsOf = (holder) => (holder?.revisions?.length ? holder.revisions : [holder?.revision].filter(Boolean));

/** @param {Json} holder a spec, or an entry of the history @returns {Json[]} */
export const sourcesOf = (holder) => (holder?.sources?.length ? holder.sources : [holder?.source].filter(Boolean));

/** @param {Named} named */
export const keyOf = ({ namespace, name }) => `${name} ${namespace ?? ""}`;

/** @param {Json} row of a table of summaries @returns {Summary} */
export function summaryOf({ object }) {
  const { namespace, name, labels, resourceVersion: version } = object.metadata;
  return { key: keyOf(object.metadata), namespace, name, labels: labels ?? NO_LABELS, version, object };
}

/** By index: taking a list apart is slow in code that runs for the first time. @param {Json} row of their table @returns {App} */
export function appOf({ cells }) {
  const health = cells[9] || "Unknown";
  const sync = cells[10] || "Unknown";
  const activity = cells[4] ? "Deleting" : (ACTIVITIES.get(cells[13]) ?? cells[17] ?? "");
  return {
    key: keyOf({ name: cells[0], namespace: cells[1] }),
    name: cells[0],
    namespace: cells[1],
    version: cells[2],
    labels: cells[3] ?? NO_LABELS,
    set: cells[5] ?? undefined,
    project: cells[6] || "default",
    cluster: cells[18] || cells[7] || "",
    target: cells[7],
    destination: cells[8] ?? "",
    health,
    sync,
    revisions: cells[12]?.length ? cells[12] : cells[11] ? [cells[11]] : [],
    activity,
    createdAt: cells[16],
    finishedAt: cells[14],
    isDryRun: cells[15],
    tone: worst([toneOf(health), toneOf(sync), toneOf(activity)]),
  };
}

/** @param {Summary} cluster @returns {string} */
export function phaseOf({ object: { status } }) {
  return status?.silentSince && status.phase !== "Revoked" ? "Silent" : (status?.phase ?? "Pending");
}

/**
 * Returns the problems that the agent of a cluster reports, the worst first, in the words of `windlass cluster list`.
 * @param {Summary} cluster @returns {{tone: Tone, message: string}[]}
 */
export function agentProblems({ object: { status } }) {
  const { diskError, apiServerError, writesBlocked, leaseWarning, clockSkewSeconds: skew } = status?.facts ?? {};
  const isConnected = status?.phase === "Connected";
  /** @type {{tone: Tone, message: string}[]} */
  const found = [];
  if (diskError && (isConnected || status.phase === "Disconnected"))
    found.push({ tone: "bad", message: `its agent cannot keep what it is to deploy: ${diskError}` });
  if (status?.message) found.push({ tone: "silent", message: status.message });
  if (!isConnected) return found;
  if (apiServerError) found.push({ tone: "silent", message: `its agent cannot reach the API server: ${apiServerError}` });
  if (writesBlocked) found.push({ tone: "warn", message: writesBlocked });
  if (leaseWarning) found.push({ tone: "warn", message: leaseWarning });
  if (skew) {
    const amount = `${number(Math.abs(skew))} s ${skew > 0 ? "ahead of" : "behind"}`;
    found.push({ tone: "warn", message: `clock skew: the agent's clock is ${amount} the hub's; check NTP on its host` });
  }
  return found;
}

/** @param {Summary} rollout */
export const isOver = (rollout) => ["Succeeded", "RolledBack", "Superseded", "Aborted"].includes(rollout.object.status?.phase);

/** On its way, or over and holding the next one. @param {Summary} rollout */
export const isOpen = (rollout) => !isOver(rollout) || Boolean(rollout.object.status.pausedBy);

/** One that has left all its members to a sync by hand says nothing of how that went. @param {Summary} rollout @returns {string} */
export function outcomeOf(rollout) {
  const { status } = rollout.object;
  if (status?.pausedBy && isOver(rollout)) return `${status.phase}, paused`;
  return status?.phase === "Succeeded" && status.manual > 0 && !status.proven ? "By hand" : status?.phase;
}

/** The name of what a set's brake holds, if anything. @param {Json} set @returns {string | undefined} */
export const withheld = (set) => set.metadata.annotations?.["windlass.io/withheld"];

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

/** A list of the API, which leaves out empty ones. @template Item @param {Item[] | undefined} value @returns {Item[]} */
export const list = (value) => (Array.isArray(value) ? value : []);

/** @param {Api.RevisionFields | undefined} holder a sync status, or an entry of the history @returns {string[]} */
export const revisionsOf = (holder) => (holder?.revisions?.length ? holder.revisions : holder?.revision ? [holder.revision] : []);

/** @param {Api.SourceFields | undefined} holder a spec, or an entry of the history @returns {Api.Source[]} */
export const sourcesOf = (holder) => (holder?.sources?.length ? holder.sources : holder?.source ? [holder.source] : []);

/** @param {Named} named */
export const keyOf = ({ namespace, name }) => `${name} ${namespace ?? ""}`;

/**
 * Converts a row of a summary table.
 *  @template {{metadata: Api.SummaryMeta}} Fields  @param {{object: Fields}} row  @returns {Summary<Fields>}
 */
export function summaryOf({ object }) {
  const { namespace, name, labels, resourceVersion: version } = object.metadata;
  return { key: keyOf(object.metadata), namespace, name, labels: labels ?? NO_LABELS, version, object };
}

/** The index of each column in the Application summary table, keyed by the hub's column name in camel case. */
export const APPLICATION_COLUMN = /** @type {const} */ ({
  name: 0,
  namespace: 1,
  resourceVersion: 2,
  labels: 3,
  deletionTimestamp: 4,
  applicationSet: 5,
  project: 6,
  destination: 7,
  destinationNamespace: 8,
  healthStatus: 9,
  syncStatus: 10,
  revision: 11,
  revisions: 12,
  operationPhase: 13,
  operationFinished: 14,
  dryRun: 15,
  creationTimestamp: 16,
  error: 17,
  cluster: 18,
});

/**
 * Converts a row of the Application summary table. It indexes the cells because array destructuring is slow until the JavaScript engine has
 * optimized the function.
 *  @param {Api.SummaryRows["applications"]} row  @returns {App}
 */
export function appOf({ cells }) {
  const column = APPLICATION_COLUMN;
  const name = cells[column.name];
  const namespace = cells[column.namespace];
  const health = cells[column.healthStatus] || "Unknown";
  const sync = cells[column.syncStatus] || "Unknown";
  const revision = cells[column.revision];
  const revisions = cells[column.revisions];
  const operation = ACTIVITIES.get(cells[column.operationPhase] ?? "");
  const activity = cells[column.deletionTimestamp] ? "Deleting" : (operation ?? cells[column.error] ?? "");
  return {
    key: keyOf({ name, namespace }),
    name,
    namespace,
    version: cells[column.resourceVersion],
    labels: cells[column.labels] ?? NO_LABELS,
    set: cells[column.applicationSet] ?? undefined,
    project: cells[column.project] || "default",
    cluster: cells[column.cluster] || cells[column.destination] || "",
    target: cells[column.destination] ?? undefined,
    destination: cells[column.destinationNamespace] ?? "",
    health,
    sync,
    revisions: revisions?.length ? revisions : revision ? [revision] : [],
    activity,
    createdAt: cells[column.creationTimestamp],
    finishedAt: cells[column.operationFinished] ?? undefined,
    isDryRun: cells[column.dryRun] ?? undefined,
    tone: worst([toneOf(health), toneOf(sync), toneOf(activity)]),
  };
}

/** @param {ClusterRow} cluster @returns {string} */
export function phaseOf({ object: { status } }) {
  return status?.silentSince && status.phase !== "Revoked" ? "Silent" : (status?.phase ?? "Pending");
}

/**
 * Returns the problems that the agent of a cluster reports, the worst first, in the words of `windlass cluster list`.
 * @param {ClusterRow} cluster @returns {{tone: Tone, message: string}[]}
 */
export function agentProblems({ object: { status } }) {
  const { diskError, apiServerError, writesBlocked, leaseWarning, clockSkewSeconds: skew } = status?.facts ?? {};
  const isConnected = status?.phase === "Connected";
  /** @type {{tone: Tone, message: string}[]} */
  const found = [];
  if (diskError && (isConnected || status?.phase === "Disconnected"))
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

/** @param {RolloutRow} rollout */
export const isOver = (rollout) => ["Succeeded", "RolledBack", "Superseded", "Aborted"].includes(rollout.object.status?.phase ?? "");

/** On its way, or over and holding the next one. @param {RolloutRow} rollout */
export const isOpen = (rollout) => !isOver(rollout) || Boolean(rollout.object.status?.pausedBy);

/**
 * One that has left all its members to a sync by hand says nothing of how that went.
 *  @param {RolloutRow} rollout  @returns {string | undefined}
 */
export function outcomeOf(rollout) {
  const { status } = rollout.object;
  if (status?.pausedBy && isOver(rollout)) return `${status.phase}, paused`;
  return status?.phase === "Succeeded" && (status.manual ?? 0) > 0 && !status.proven ? "By hand" : status?.phase;
}

/** The name of what a set's brake holds, if anything. @param {Api.ApplicationSetSummary} set @returns {string | undefined} */
export const withheld = (set) => set.metadata.annotations?.["windlass.io/withheld"];

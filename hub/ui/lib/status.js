// What the hub's words mean to the eye: each has one of six tones, and of several the worst shows.

/** The worst first. @type {Record<Tone, string[]>} */
const WORDS = {
  bad: ["Degraded", "Failed", "Error", "SyncFailed", "Stopped", "Outside", "denied"],
  silent: ["Unknown", "Silent", "Disconnected", "Unreachable", "Revoked"],
  warn: ["OutOfSync", "Missing", "Paused", "RolledBack", "Returned", "Aborted", "Warning", "Held", "PruneSkipped"],
  busy: ["Progressing", "Running", "Syncing", "Terminating", "Deleting", "Current"],
  good: ["Healthy", "Synced", "Succeeded", "Connected", "Proven", "Done", "Within", "Pruned", "allowed"],
  idle: [],
};
export const TONES = /** @type {Tone[]} */ (Object.keys(WORDS));
const TONE_OF = new Map(TONES.flatMap((tone) => WORDS[tone].map((word) => [word, tone])));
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

/** @param {Summary} summary @returns {App} */
export function appOf(summary) {
  const { metadata, spec, status, cluster } = summary.object;
  const health = status?.health?.status || "Unknown";
  const sync = status?.sync?.status || "Unknown";
  const activity = metadata.deletionTimestamp ? "Deleting" : (ACTIVITIES.get(status?.operationState?.phase) ?? "");
  return Object.assign(summary, {
    project: spec?.project || "default",
    cluster: cluster || spec?.destination?.name || spec?.destination?.server || "",
    set: list(metadata.ownerReferences).find(({ kind }) => kind === "ApplicationSet")?.name,
    health,
    sync,
    activity,
    revisions: revisionsOf(status?.sync),
    tone: worst([health, sync, activity].map(toneOf)),
  });
}

/** @param {Summary} cluster @returns {string} */
export function phaseOf({ object: { status } }) {
  return status?.silentSince && status.phase !== "Revoked" ? "Silent" : (status?.phase ?? "Pending");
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

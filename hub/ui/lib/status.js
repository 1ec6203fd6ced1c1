// Interprets API objects for display. Each status maps to one of six tones (severities), and a group of statuses shows the worst tone.

import { count, number } from "./words.js";

/** The statuses of each tone, worst tone first. @type {Record<Tone, string[]>} */
const STATUSES = {
  bad: ["Degraded", "Failed", "Error", "SyncFailed", "SyncError", "InvalidSpecError", "ComparisonError", "Stopped", "Outside", "denied"],
  unknown: ["Unknown", "Disconnected", "Unreachable", "Revoked"],
  warn: ["OutOfSync", "Missing", "Paused", "Rolling back", "RolledBack", "Returned", "Aborted", "Warning", "Held", "PruneSkipped"],
  busy: ["Progressing", "Running", "Syncing", "Terminating", "Deleting", "Current"],
  good: ["Healthy", "Synced", "Succeeded", "Connected", "Scheduled", "AirGapped", "Proven", "Done", "Within", "Pruned", "allowed"],
  idle: [],
};
export const TONES = /** @type {Tone[]} */ (Object.keys(STATUSES));
/** The word for a group of statuses with each tone. */
export const TONE_TITLES = {
  bad: "Failing",
  unknown: "Status unknown",
  warn: "Out of sync",
  busy: "Progressing",
  good: "Healthy",
  idle: "No agent yet",
};
const TONE_OF = new Map(TONES.flatMap((tone) => STATUSES[tone].map((status) => [status, tone])));
const NO_LABELS = Object.freeze({});
export const DRY_RUN_FAILED = "Dry run failed";
/** The status to display for each phase of a sync operation. */
const ACTIVITIES = new Map([
  ["Running", "Syncing"],
  ["Terminating", "Syncing"],
  ["Failed", "SyncFailed"],
  ["Error", "SyncFailed"],
]);

/** The reasons of blockers that each label in a list stands for. Any other reason is shown by its name. */
const WAIT_REASONS = {
  "Invalid spec": ["InvalidSpec", "InvalidDependency"],
  "Cannot compare": ["ComparisonFailed"],
  "Unverified signature": ["UnverifiedSignature"],
  "Sync failed": ["SyncFailed", "SyncRetrying"],
  "Rolled back": ["Quarantined", "RolledBackAtSite"],
  "Rollout aborted": ["Aborted"],
  "Observe mode": ["ObserveMode"],
  "Awaiting agent": ["AgentPending", "AgentTooOld"],
  Disconnected: ["AgentDisconnected"],
  "Awaiting export": ["ExportNeeded"],
  "Spec behind Git": ["OwnerPending", "OwnerFailing", "OwnerPaused", "RemovedFromGit"],
  "Awaiting review": ["Held", "RenderingChanged", "UnappliedEdits"],
  "Awaiting rollout": ["RolloutStep"],
  "Awaiting decision": ["RolloutDecision"],
  "Unverified image": ["UnverifiedImage"],
  "Sync pending": ["SyncPending", "Throttled"],
  "Awaiting window": ["SyncWindow"],
  "Awaiting dependency": ["Dependency"],
  "Paused at the site": ["LocalHold"],
  "Awaiting sync": ["ManualSync"],
  "Sync running": ["SyncRunning"],
  "Deletion waiting": ["DeletionBlocked", "DeletionNotSent", "DeletionPending", "Terminating"],
  "Awaiting confirmation": ["Confirmation"],
  "Awaiting prune": ["PruneDisabled", "LeftByArgoCd"],
  "Prune blocked": [
    "GeneratedValue",
    ...["DataSwap", "EmptyManifests", "Protected", "KeptAfterRestore", "MayBeTakenOver", "KeptForRollback", "KeptSinceUpgrade"],
    ...["IncompleteBundle", "LargePrune", "ReplacedClaim", "UnknownReceiver", "BrokenReceiver", "EarlierStep", "ReceiverLoading"],
    ...["KeptContents", "ForeignContents", "RestoredData", "StillInGit"],
  ],
};
const WAIT_LABELS = new Map(Object.entries(WAIT_REASONS).flatMap(([label, reasons]) => reasons.map((reason) => [reason, label])));
/** The label of a blocker whose remedy is a decision about its rollout. @type {Record<string, string | undefined>} */
const DECISION_LABELS = { approve: "Awaiting approval", resume: "Rollout paused" };
/** @type {ApplicationRow["blockers"]} */
const NO_BLOCKERS = [];

/** @param {Api.BriefBlocker} blocker */
const labelled = (blocker) => ({
  ...blocker,
  label: DECISION_LABELS[blocker.decision ?? ""] ?? WAIT_LABELS.get(blocker.reason) ?? blocker.reason,
});

/** The blockers of the rows whose wait is only a reason. A whole fleet can share one. @type {Map<string, ApplicationRow["blockers"]>} */
const sharedBlockers = new Map();

/** @param {string} reason */
function blockersOf(reason) {
  const blockers = sharedBlockers.get(reason) ?? [labelled({ reason })];
  sharedBlockers.set(reason, blockers);
  return blockers;
}

/** @param {string} status */
export const toneOf = (status) => TONE_OF.get(status) ?? (status?.endsWith(", paused") ? "warn" : "idle");

/** @param {Tone[]} tones */
export const worst = (tones) => TONES.find((tone) => tones.includes(tone)) ?? "idle";

/** @param {{tone: Tone}} a @param {{tone: Tone}} b */
export const worstFirst = (a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone);

/**
 * Returns `value` if it is an array, and otherwise an empty array. The API omits empty lists.
 * @template Item @param {Item[] | undefined} value @returns {Item[]}
 */
export const asArray = (value) => (Array.isArray(value) ? value : []);

/**
 * Returns the revisions of all sources.
 * @param {Api.RevisionFields | undefined} fields a sync status or a history entry @returns {string[]}
 */
export const revisionsOf = (fields) => (fields?.revisions?.length ? fields.revisions : fields?.revision ? [fields.revision] : []);

/**
 * Returns all sources, whether `source` or `sources` is used.
 * @param {Api.SourceFields | undefined} fields a spec or a history entry @returns {Api.Source[]}
 */
export const sourcesOf = (fields) => (fields?.sources?.length ? fields.sources : fields?.source ? [fields.source] : []);

/** @param {ObjectName} objectName */
export const keyOf = ({ namespace, name }) => `${name} ${namespace ?? ""}`;

/** @param {string} qualified a name in the form `NAMESPACE/NAME` @returns {ObjectName} */
export function nameOf(qualified) {
  const [namespace, name] = qualified.split("/");
  return { namespace, name };
}

/**
 * Converts a row of a summary table.
 * @template {{metadata: Api.SummaryMeta}} Fields @param {{object: Fields}} row @returns {Summary<Fields>}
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
  wait: 19,
});

/**
 * Converts a row of the Application summary table. It indexes the cells because array destructuring is slow until the JavaScript engine has
 * optimized the function.
 * @param {Api.SummaryRows["applications"]} row @returns {ApplicationRow}
 */
export function appOf({ cells }) {
  const column = APPLICATION_COLUMN;
  const name = cells[column.name];
  const namespace = cells[column.namespace];
  const health = cells[column.healthStatus] || "Unknown";
  const sync = cells[column.syncStatus] || "Unknown";
  const revision = cells[column.revision];
  const several = cells[column.revisions];
  const revisions = several?.length ? several : revision ? [revision] : [];
  const cell = cells[column.wait];
  const wait = typeof cell === "string" ? undefined : cell;
  const operation = ACTIVITIES.get(cells[column.operationPhase] ?? "");
  // A dry run has changed nothing, so its failure does not affect the tone, and hides no error.
  const hasDryRunFailed = operation === "SyncFailed" && cells[column.dryRun];
  const ownActivity = hasDryRunFailed ? (cells[column.error] ?? DRY_RUN_FAILED) : (operation ?? cells[column.error] ?? "");
  const activity = cells[column.deletionTimestamp] ? "Deleting" : ownActivity;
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
    revisions,
    // Only a synced Application has no wait.
    deployed: wait?.deployedRevisions ?? revisions,
    partial: wait?.partialRevisions,
    blockers: typeof cell === "string" ? blockersOf(cell) : (wait?.blockers.map(labelled) ?? NO_BLOCKERS),
    // The hub's own API is a cluster without a name.
    isParent: cells[column.cluster] === "",
    activity,
    createdAt: cells[column.creationTimestamp],
    finishedAt: cells[column.operationFinished] ?? undefined,
    isDryRun: cells[column.dryRun] ?? undefined,
    tone: wait?.blockers.some(({ error }) => error) ? "bad" : worst([toneOf(health), toneOf(sync), toneOf(activity)]),
  };
}

/** Returns whether a healthy Application only waits for the next export to its site, which is routine. @param {ApplicationRow} app */
export const awaitsDrive = ({ health, blockers }) =>
  health === "Healthy" && blockers.length > 0 && blockers.every(({ reason }) => reason === "ExportNeeded");

/** @param {ApplicationRow} app */
export const isFrozen = ({ blockers }) => blockers.some(({ reason }) => reason === "Frozen");

/** Converts a row of the Application inventory table. @param {{cells: Api.InventoryCells}} row @returns {InventoryRow} */
export function inventoryOf({ cells: [name, namespace, repositories, paths, images, revisions, step, stepIndex] }) {
  return { key: keyOf({ name, namespace }), repositories, paths, images, revisions, step, stepIndex };
}

/** @param {ClusterRow} cluster @returns {string} */
export const phaseOf = ({ object: { status } }) => status?.phase ?? "Pending";

/** Returns a row that is marked as outdated if its cluster is disconnected. @param {ApplicationRow} app @param {boolean} isDisconnected */
export function markedForCluster(app, isDisconnected) {
  if (!isDisconnected) return app.unmarked ?? app;
  if (app.unmarked) return app;
  const others = app.blockers.filter(({ reason }) => reason !== "AgentDisconnected");
  return { ...app, unmarked: app, tone: worst([app.tone, "unknown"]), blockers: [...others, ...blockersOf("AgentDisconnected")] };
}

/** The oldest agent version that the hub sends changes to. */
const OLDEST_AGENT = "0.4.0";
const VERSION_ORDER = new Intl.Collator("en", { numeric: true });

/** Returns the problem of an agent that is too old, with the next step. @param {Api.ClusterStatus | undefined} status */
export function tooOldProblem(status) {
  const version = status?.facts?.agentVersion;
  if (!version || ["Pending", "Revoked"].includes(status.phase ?? "Pending")) return undefined;
  if (VERSION_ORDER.compare(version, OLDEST_AGENT) >= 0) return undefined;
  const where = status.airGap ? "with a drive" : "in its cluster";
  return `the agent is too old, and gets no changes: upgrade it to ${OLDEST_AGENT} or newer ${where}`;
}

/**
 * Returns the problems and the download that a cluster's agent reports, worst first. `windlass cluster list` shows the same problems.
 * @param {ClusterRow} cluster @returns {{tone: Tone, message: string}[]}
 */
export function agentProblems({ object: { status } }) {
  const { diskError, apiServerError, writesBlocked, leaseWarning, clockSkewSeconds: skew, localHold, download } = status?.facts ?? {};
  const isConnected = status?.phase === "Connected";
  /** @type {{tone: Tone, message: string}[]} */
  const found = [];
  const tooOld = tooOldProblem(status);
  if (tooOld) found.push({ tone: "bad", message: tooOld });
  if (diskError && ["Connected", "Disconnected", "Scheduled"].includes(status?.phase ?? ""))
    found.push({ tone: "bad", message: `the agent cannot save the desired state to disk: ${diskError}` });
  if (status?.message) found.push({ tone: "unknown", message: status.message });
  if ((isConnected || status?.airGap) && apiServerError)
    found.push({ tone: "unknown", message: `the agent cannot use its cluster: ${apiServerError}` });
  if (localHold) found.push({ tone: "warn", message: `updates are paused at the site${localHold.reason ? `: ${localHold.reason}` : ""}` });
  for (const message of [status?.scheduleError, status?.airGap?.problem]) if (message) found.push({ tone: "warn", message });
  if (!isConnected) return found;
  if (writesBlocked) found.push({ tone: "warn", message: writesBlocked });
  if (leaseWarning) found.push({ tone: "warn", message: leaseWarning });
  if (skew) {
    const amount = `${number(Math.abs(skew))} s ${skew > 0 ? "ahead of" : "behind"}`;
    found.push({ tone: "warn", message: `clock skew: the agent's clock is ${amount} the hub's; check NTP on its host` });
  }
  if (download) {
    const [received, total] = [download.receivedBytes, download.totalBytes].map((bytes) => number(Math.ceil(bytes / 1024)));
    found.push({ tone: "busy", message: `downloading ${count(download.applications, "application")}: ${received} of ${total} KiB` });
  }
  return found;
}

/** @param {RolloutRow} rollout */
export const isFinished = (rollout) => ["Succeeded", "RolledBack", "Superseded", "Aborted"].includes(rollout.object.status?.phase ?? "");

/**
 * Returns whether a rollout is in progress, or has finished but is paused and therefore blocks the next rollout.
 * @param {RolloutRow} rollout
 */
export const isOpen = (rollout) => !isFinished(rollout) || Boolean(rollout.object.status?.pausedBy);

/**
 * Returns whether a rollout is being undone. Every other unfinished rollout with a number reports what it is waiting for.
 * @param {RolloutRow} rollout
 */
const isRollingBack = ({ object: { status } }) => status?.phase === "Degraded" && status.number !== undefined && !status.waitingFor;

/**
 * Returns the phase to display for a rollout. It is `Manual sync` if no member was synced automatically, because `Succeeded` would be
 * misleading.
 * @param {RolloutRow} rollout @returns {string | undefined}
 */
export function displayPhaseOf(rollout) {
  const { status } = rollout.object;
  if (status?.pausedBy && isFinished(rollout)) return `${status.phase}, paused`;
  // A rollback that is stuck on failed Applications keeps the more severe phase.
  if (isRollingBack(rollout) && asArray(status?.failed).length === 0) return "Rolling back";
  return status?.phase === "Succeeded" && (status.manual ?? 0) > 0 && !status.proven ? "Manual sync" : status?.phase;
}

/**
 * Returns the ID of the ApplicationSet changes that the deletion safeguard is blocking until approval, if there are any.
 * @param {Api.ApplicationSetSummary} set @returns {string | undefined}
 */
export const pendingApprovalId = (set) => set.metadata.annotations?.["windlass.io/withheld"];

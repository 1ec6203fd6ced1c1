// Live lists of Application, ApplicationSet, Cluster and Rollout summaries. Each is fetched once and then updated by one watch per browser
// tab. The inventory of the Applications joins that watch once a view needs it.

import * as api from "./api.js";
import { expirePermissions } from "./rights.js";
import { appOf, asArray, inventoryOf, keyOf, markedForCluster, pendingApprovalId, phaseOf, summaryOf } from "./status.js";
import { redraw, refetchAll } from "./view.js";

/** The time without data after which the watch connection is considered dead. The hub sends a bookmark every 30 s. */
const IDLE_TIMEOUT_MS = 40_000;
/** The initial and the maximum delay before reconnecting. */
const PAUSE_MS = 250;
const PAUSE_MAX_MS = 8000;
/** Numbers in names are sorted numerically if they have at most this many digits. */
const DIGITS = 10;
/** The reason with which the watch is aborted in order to start it again with other lists. */
const RESTART = Symbol("restart");
/** The minimum delay before the Applications are fetched again after a change of an owner. The changes of one commit share that list. */
const RELIST_DELAY_MS = 3000;

/** Sorts keys in natural order (`c-9` before `c-10`). This is much faster than `Intl.Collator`. @param {string[]} keys */
export function sorted(keys) {
  const padded = keys.map((key) => `${key.replace(/\d+/g, (digits) => digits.padStart(DIGITS, "0"))}\n${key}`);
  return padded.sort().map((text) => text.slice(text.indexOf("\n") + 1));
}

/** @template TableRow @template {{key: string}} Row */
class LiveList {
  /** The resource version at which the watch resumes. Empty if the list must be fetched first. */
  version = "";
  isLoaded = false;
  isForbidden = false;
  /** Returns the part of a row on which the blockers of its Applications depend. @type {((row: Row) => string) | undefined} */
  ownerState;
  /** @type {Map<string, Row>} */
  #rows = new Map();
  /** @type {string[] | undefined} */
  #order;
  /** @type {Row[] | undefined} */
  #all;
  /** @type {Row[] | undefined} */
  #unsorted;

  /** @param {keyof Api.SummaryRows} kind @param {(row: TableRow) => Row} read converts a table row @param {Api.RowFormat} format */
  constructor(kind, read, format = "Summary") {
    this.format = format;
    this.kind = kind;
    this.read = read;
  }

  /** All rows, sorted by name. The array is reused until the list changes. */
  get all() {
    this.#order ??= sorted([...this.#rows.keys()]);
    this.#all ??= this.#order.map((key) => /** @type {Row} */ (this.#rows.get(key)));
    return this.#all;
  }

  /** All rows in no particular order, for callers that can avoid the cost of sorting. The array is reused until the list changes. */
  get unsorted() {
    this.#unsorted ??= [...this.#rows.values()];
    return this.#unsorted;
  }

  /** @param {ObjectName} objectName */
  find(objectName) {
    return this.#rows.get(keyOf(objectName));
  }

  /** @param {string} key */
  withKey(key) {
    return this.#rows.get(key);
  }

  async load() {
    const table = await api.summaries(this.kind, this.format).catch((error) => {
      if (!api.hasCode(error, 403)) throw error;
    });
    this.#rows.clear();
    this.#order = this.#all = this.#unsorted = undefined;
    this.isLoaded = true;
    this.isForbidden = !table;
    if (table) this.applyEvent("ADDED", table);
    markDisconnected();
    redraw();
  }

  /** Applies a watch event to the list. @param {string} type @param {Api.Table<unknown>} table */
  applyEvent(type, table) {
    this.version = table.metadata.resourceVersion;
    if (type === "BOOKMARK") return;
    const size = this.#rows.size;
    for (const row of /** @type {TableRow[]} */ (table.rows).map(this.read)) {
      if (type !== "ADDED") this.#noticeOwnerChange(row, type === "DELETED");
      if (type === "DELETED") this.#rows.delete(row.key);
      else this.#rows.set(row.key, row);
    }
    this.#all = this.#unsorted = undefined;
    if (this.#rows.size !== size) this.#order = undefined;
  }

  /** @param {(row: Row) => Row} replace */
  replaceRows(replace) {
    for (const [key, row] of this.#rows) {
      const replacement = replace(row);
      if (replacement === row) continue;
      this.#rows.set(key, replacement);
      this.#all = this.#unsorted = undefined;
    }
  }

  /** @param {Row} row @param {boolean} isDeleted */
  #noticeOwnerChange(row, isDeleted) {
    const before = this.#rows.get(row.key);
    if (before && this.ownerState && this.ownerState(before) !== (isDeleted ? "" : this.ownerState(row))) relistSoon();
  }
}

export const applications = new LiveList("applications", appOf);
/** @type {LiveList<Api.SummaryRows["clusters"], ClusterRow>} */
export const clusters = new LiveList("clusters", summaryOf);
/** @type {LiveList<Api.SummaryRows["rollouts"], RolloutRow>} */
export const rollouts = new LiveList("rollouts", summaryOf);
/** @type {LiveList<Api.SummaryRows["applicationsets"], ApplicationSetRow>} */
export const sets = new LiveList("applicationsets", summaryOf);
// A parent is OutOfSync before its report names the outdated children, and that report changes only the row's resource version.
applications.ownerState = ({ isParent, sync, version, blockers }) =>
  isParent && (sync !== "Synced" || blockers.length > 0) ? version : "";
sets.ownerState = ({ object }) => {
  const isBehind = asArray(object.status?.conditions).some(({ type, status }) => type === "ResourcesUpToDate" && status === "False");
  return pendingApprovalId(object) ?? (isBehind ? "behind" : "");
};
const LISTS = [applications, clusters, rollouts, sets];
/** The sources and running versions of the Applications. The first view does not need them, so call `loadInventory` first. */
export const inventory = new LiveList("applications", inventoryOf, "Inventory");

/** The error that prevents the lists from being updated. Empty while the watch is connected. */
export let connectionError = "";
/** The problems that the hub reports; undefined until its first report. @type {Api.HubProblem[] | undefined} */
export let hubProblems;
/** The problem that Applications are held after a restore. @type {Api.HubProblem | undefined} */
export let heldProblem;
let isFollowing = false;
let hasMarkedRows = false;
let drawnAt = 0;
let isRedrawScheduled = false;
let isRelistScheduled = false;
/** @type {AbortController | undefined} */
let currentWatch;
/** @type {Promise<void> | undefined} */
let inventoryRequest;
/** @type {string | undefined} */
let inventoryTag;

export const isMajorityLost = () => hubProblems?.some(({ reason }) => reason === "MajorityLost") ?? false;

/** Returns whether the lists may be out of date, because the hub is unreachable or has lost its Raft majority. */
export const isStale = () => Boolean(connectionError) || isMajorityLost();

/** Keeps the lists up to date for as long as the tab is open, and reconnects after errors. */
export async function follow() {
  if (isFollowing) return;
  isFollowing = true;
  for (let pause = PAUSE_MS; ; pause = Math.min(2 * pause, PAUSE_MAX_MS)) {
    const startedAt = Date.now();
    try {
      await Promise.all(LISTS.filter((list) => !list.version).map((list) => list.load()));
      await watch([...LISTS, ...(inventory.version ? [inventory] : [])].filter((list) => !list.isForbidden));
      // Do not pause before a restart, because the hub reports a change of permissions only to an open watch.
      if (currentWatch?.signal.reason === RESTART) continue;
    } catch (error) {
      connectionError = error instanceof api.ApiError ? error.message : "The connection to the hub was lost.";
      // A hub restored from a backup may never reach the requested resource version, so fetch the lists again.
      if ([410, 504].some((code) => api.hasCode(error, code))) resetLists();
      redraw();
    }
    if (Date.now() - startedAt > PAUSE_MAX_MS) pause = PAUSE_MS;
    // Add jitter so that tabs that lost the same hub do not all reconnect at once.
    await new Promise((resolve) => setTimeout(resolve, pause * (0.5 + Math.random())));
  }
}

/**
 * Fetches the inventory and adds it to the watch, unless it is being watched already. Call it from a view's `request`, which repeats it
 * after the watch was reset.
 * @param {string} [tag] a value that causes a new fetch if it differs from the last one
 */
export function loadInventory(tag = inventoryTag) {
  if (inventory.version && tag === inventoryTag) return Promise.resolve();
  inventoryRequest ??= inventory
    .load()
    .then(() => {
      inventoryTag = tag;
      currentWatch?.abort(RESTART);
    })
    .finally(() => {
      inventoryRequest = undefined;
    });
  return inventoryRequest;
}

/** Marks the Applications of disconnected clusters. The hub sends no event for them until the heartbeat timeout has expired. */
function markDisconnected() {
  const names = new Set(clusters.unsorted.filter((cluster) => phaseOf(cluster) === "Disconnected").map(({ name }) => name));
  if (names.size > 0 || hasMarkedRows) applications.replaceRows((app) => markedForCluster(app, names.has(app.cluster)));
  hasMarkedRows = names.size > 0;
}

/** Redraws immediately, or after a delay if the last redraw was less than `BATCH_MS` ago. This limits the work during a burst of events. */
function redrawSoon() {
  if (isRedrawScheduled) return;
  isRedrawScheduled = true;
  const draw = () => {
    [isRedrawScheduled, drawnAt] = [false, performance.now()];
    markDisconnected();
    redraw();
  };
  setTimeout(draw, drawnAt + api.BATCH_MS - performance.now());
}

/**
 * Fetches the Applications again. The hub sends no event for an Application whose only change is a blocker from its ApplicationSet or parent.
 * A hidden tab waits until it is shown.
 */
function relistSoon() {
  if (isRelistScheduled) return;
  isRelistScheduled = true;
  const relist = () => {
    isRelistScheduled = false;
    // Without an open watch, a list may be loading whose rows are too old.
    if (currentWatch?.signal.aborted) return relistSoon();
    applications.version = "";
    currentWatch?.abort(RESTART);
  };
  setTimeout(() => requestAnimationFrame(relist), RELIST_DELAY_MS * (1 + Math.random()));
}

function resetLists() {
  for (const list of [...LISTS, inventory]) list.version = "";
  refetchAll();
}

/** @param {((typeof LISTS)[number] | typeof inventory)[]} lists */
async function watch(lists) {
  const connection = new AbortController();
  currentWatch = connection;
  let idleTimer = setTimeout(() => connection.abort(), IDLE_TIMEOUT_MS);
  try {
    const stream = await api.watch(lists, connection.signal);
    connectionError = "";
    // Permissions may have changed while disconnected. From now on, the hub ends the watch when they change.
    expirePermissions();
    redraw();
    for await (const events of stream) {
      // Events that were already received must not advance a list that was fetched again.
      connection.signal.throwIfAborted();
      clearTimeout(idleTimer);
      idleTimer = setTimeout(() => connection.abort(), IDLE_TIMEOUT_MS);
      for (const event of events) {
        // The resource version is too old, or the user's permissions have changed.
        if (event.type === "ERROR") return resetLists();
        if (event.type === "HUB") [hubProblems, heldProblem] = [event.object.problems, event.object.held];
        else lists[event.watch].applyEvent(event.type, event.object);
      }
      redrawSoon();
      // If every list is forbidden, no event would announce newly granted permissions, so request the lists again.
      if (lists.length === 0) return;
    }
  } catch (error) {
    if (connection.signal.reason !== RESTART) throw error;
  } finally {
    clearTimeout(idleTimer);
    connection.abort();
  }
}

// Live lists: the summaries of four kinds, listed once and kept current by the one watch of this tab.

import * as api from "./api.js";
import { forgetRights } from "./rights.js";
import { appOf, keyOf, summaryOf } from "./status.js";
import { askAgain, redraw } from "./view.js";

/** The hub sends a bookmark every 30 s: a connection that is silent for longer is dead. */
const SILENCE_MS = 40_000;
const PAUSE_MS = 250;
const PAUSE_MAX_MS = 8000;
/** Digits up to which numbers in names are sorted by their value. */
const DIGITS = 10;

/** `c-9` before `c-10`, in a fraction of the time that a collator takes. @param {string[]} keys */
function sorted(keys) {
  const padded = keys.map((key) => `${key.replace(/\d+/g, (digits) => digits.padStart(DIGITS, "0"))}\n${key}`);
  return padded.sort().map((text) => text.slice(text.indexOf("\n") + 1));
}

/** @template {keyof Api.SummaryRows} K @template {Listed} Row */
class LiveList {
  /** Where the watch goes on; empty where it has to be listed first. */
  version = "";
  isLoaded = false;
  isForbidden = false;
  /** @type {Map<string, Row>} */
  #rows = new Map();
  /** @type {string[] | undefined} */
  #order;
  /** @type {Row[] | undefined} */
  #all;
  /** @type {Row[] | undefined} */
  #unsorted;

  /** @param {K} kind @param {(row: Api.SummaryRows[K]) => Row} read */
  constructor(kind, read) {
    this.kind = kind;
    this.read = read;
  }

  /** By name; the same array until something changes. */
  get all() {
    this.#order ??= sorted([...this.#rows.keys()]);
    this.#all ??= this.#order.map((key) => /** @type {Row} */ (this.#rows.get(key)));
    return this.#all;
  }

  /** For who only counts: sorting thousands takes longer than that. The same array until something changes. */
  get unsorted() {
    this.#unsorted ??= [...this.#rows.values()];
    return this.#unsorted;
  }

  /** @param {Named} named */
  find(named) {
    return this.#rows.get(keyOf(named));
  }

  async load() {
    const table = await api.summaries(this.kind).catch((error) => {
      if (!api.hasCode(error, 403)) throw error;
    });
    this.#rows.clear();
    this.#order = this.#all = this.#unsorted = undefined;
    this.isLoaded = true;
    this.isForbidden = !table;
    if (table) this.take("ADDED", table);
    redraw();
  }

  /** @param {string} type of an event @param {Api.Table<unknown>} table */
  take(type, table) {
    this.version = table.metadata.resourceVersion;
    if (type === "BOOKMARK") return;
    const size = this.#rows.size;
    for (const row of /** @type {Api.SummaryRows[K][]} */ (table.rows).map(this.read)) {
      if (type === "DELETED") this.#rows.delete(row.key);
      else this.#rows.set(row.key, row);
    }
    this.#all = this.#unsorted = undefined;
    if (this.#rows.size !== size) this.#order = undefined;
  }
}

export const applications = new LiveList("applications", appOf);
export const clusters = new LiveList("clusters", summaryOf);
export const rollouts = new LiveList("rollouts", summaryOf);
export const sets = new LiveList("applicationsets", summaryOf);
const LISTS = [applications, clusters, rollouts, sets];

/** Why the lists are not current; empty while they are. */
export let trouble = "";
/** The problems that the hub reports; undefined until its first report. @type {Api.HubProblem[] | undefined} */
export let hubProblems;
let isFollowing = false;
let drawnAt = 0;
let isGathering = false;

export const isMajorityLost = () => hubProblems?.some(({ reason }) => reason === "MajorityLost") ?? false;

/** Whether the lists show states that the hubs cannot confirm at present. */
export const isStale = () => Boolean(trouble) || isMajorityLost();

/** Keeps the lists current for as long as the tab is open. */
export async function follow() {
  if (isFollowing) return;
  isFollowing = true;
  for (let pause = PAUSE_MS; ; pause = Math.min(2 * pause, PAUSE_MAX_MS)) {
    const begun = Date.now();
    try {
      await Promise.all(LISTS.filter((list) => !list.version).map((list) => list.load()));
      await watch(LISTS.filter((list) => !list.isForbidden));
    } catch (error) {
      trouble = error instanceof api.ApiError ? error.message : "The connection to the hub is lost.";
      // A hub that was restored may never reach the version that was asked for.
      if (api.hasCode(error, 410) || api.hasCode(error, 504)) startOver();
      redraw();
    }
    if (Date.now() - begun > PAUSE_MAX_MS) pause = PAUSE_MS;
    // Tabs that lost the same hub do not come back together.
    await new Promise((resolve) => setTimeout(resolve, pause * (0.5 + Math.random())));
  }
}

/** At once, but for a flood: that comes in more pieces than can be drawn. */
function redrawSoon() {
  if (isGathering) return;
  isGathering = true;
  const draw = () => {
    [isGathering, drawnAt] = [false, performance.now()];
    redraw();
  };
  setTimeout(draw, drawnAt + api.GATHER_MS - performance.now());
}

function startOver() {
  for (const list of LISTS) list.version = "";
  askAgain();
}

/** @param {typeof LISTS} lists */
async function watch(lists) {
  const connection = new AbortController();
  let silence = setTimeout(() => connection.abort(), SILENCE_MS);
  try {
    const stream = await api.watch(lists, connection.signal);
    trouble = "";
    // From here on, other rights end the watch.
    forgetRights();
    redraw();
    for await (const events of stream) {
      clearTimeout(silence);
      silence = setTimeout(() => connection.abort(), SILENCE_MS);
      for (const event of events) {
        // Too far behind, or the account's rights have changed.
        if (event.type === "ERROR") return startOver();
        if (event.type === "HUB") hubProblems = event.object.problems;
        else lists[event.watch].take(event.type, event.object);
      }
      // A hub of an older version reports no problems.
      hubProblems ??= [];
      redrawSoon();
      // Nothing tells of rights that are given later: the lists are asked for again.
      if (lists.length === 0) return;
    }
  } finally {
    clearTimeout(silence);
    connection.abort();
  }
}

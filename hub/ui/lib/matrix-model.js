// Arranges Applications in a matrix of services against regions, rollout steps or clusters.

import { controlNamespace } from "./api.js";
import * as live from "./live.js";
import { serviceNamer } from "./services.js";
import { worst } from "./status.js";
import { versionNamer } from "./versions.js";
import { count, shortenShas } from "./words.js";

/** The maximum number of columns with one value. The remaining values share one more column. */
const COLUMNS_MAX = 16;
// The groupings that are not labels. A label key cannot contain parentheses.
export const BY_STEP = "(rollout step)";
export const BY_CLUSTER = "(cluster)";
export const BY_SET = "(ApplicationSet)";
export const BY_PROJECT = "(project)";
/** The ID of the column that the values beyond `COLUMNS_MAX` share. */
const OTHERS = "(others)";
const NONE = "(none)";

/** @typedef {{id: string, title: string}} MatrixColumn */
/** @typedef {{title: string, service: string, tone: Tone, apps: ApplicationRow[]}} MatrixRow */

/**
 * Returns the rows, those with failures first and then by name.
 * @param {ApplicationRow[]} apps @param {string} grouping an Application label, `BY_SET`, `BY_PROJECT`, or empty for services
 * @returns {MatrixRow[]}
 */
export function rowsOf(apps, grouping) {
  /** @type {Record<string, ((app: ApplicationRow) => string) | undefined>} */
  const namers = { [BY_SET]: (app) => app.set ?? "without an ApplicationSet", [BY_PROJECT]: (app) => app.project };
  const nameOf = grouping ? (namers[grouping] ?? ((app) => app.labels[grouping] || `without ${grouping}`)) : serviceNamer(apps);
  // Tenants choose their names independently, so equal names in two namespaces are different services.
  const isQualified = (/** @type {ApplicationRow} */ app) => grouping !== BY_PROJECT && app.namespace !== controlNamespace();
  const groups = Map.groupBy(apps, (app) => (isQualified(app) ? `${app.namespace}/${nameOf(app)}` : nameOf(app)));
  const rows = live.sorted([...groups.keys()]).flatMap((title) => {
    const members = groups.get(title);
    if (!members) return [];
    return { title, service: nameOf(members[0]), tone: worst(members.map(({ tone }) => tone)), apps: members };
  });
  return rows.sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
}

/**
 * Returns the columns, and a function that returns the ID of an Application's column.
 * @param {ApplicationRow[]} apps @param {string} grouping a Cluster label, `BY_STEP` or `BY_CLUSTER`
 * @returns {{columns: MatrixColumn[], columnOf: (app: ApplicationRow) => string}}
 */
export function columnsOf(apps, grouping) {
  /** @param {ApplicationRow} app */
  const valueIn = (app) => {
    if (grouping === BY_STEP) return live.inventory.withKey(app.key)?.step || NONE;
    return (grouping === BY_CLUSTER ? app.cluster : live.clusters.find({ name: app.cluster })?.labels[grouping]) || NONE;
  };
  const groups = Map.groupBy(apps, valueIn);
  const values = live.sorted([...groups.keys()].filter((value) => value !== NONE));
  if (grouping === BY_STEP) {
    // Policies can have a step of the same name at different positions. The latest position keeps a final step at the end.
    const position = (/** @type {string} */ step) =>
      (groups.get(step) ?? []).reduce((latest, app) => Math.max(latest, live.inventory.withKey(app.key)?.stepIndex ?? 0), 0);
    const positions = new Map(values.map((step) => [step, position(step)]));
    values.sort((a, b) => (positions.get(a) ?? 0) - (positions.get(b) ?? 0));
  }
  const rest = new Set(values.splice(values.length > COLUMNS_MAX + 1 ? COLUMNS_MAX : values.length));
  const columns = values.map((id) => ({ id, title: id }));
  if (rest.size > 0) columns.push({ id: OTHERS, title: count(rest.size, "other") });
  if (groups.has(NONE)) columns.push({ id: NONE, title: `without ${grouping.replace(/[()]/g, "")}` });
  return { columns, columnOf: (app) => (rest.has(valueIn(app)) ? OTHERS : valueIn(app)) };
}

/**
 * Returns a function that returns the version that an Application of a row runs. `name` is made of image tags, or is the revision if the
 * Application has no images. It is empty if nothing is deployed.
 * @param {MatrixRow} row @returns {(app: ApplicationRow) => {name: string, revision: string}}
 */
export function versionsIn({ service, apps }) {
  const nameOf = versionNamer(
    service,
    apps.map((app) => live.inventory.withKey(app.key)?.images ?? []),
  );
  /** Most Applications of a row run the same images. @type {Map<string, string>} */
  const names = new Map();
  return (app) => {
    const { images = [], revisions = [] } = live.inventory.withKey(app.key) ?? {};
    const [key, revision] = [images.join(), shortenShas([...new Set(revisions)].join(", "))];
    if (!names.has(key)) names.set(key, nameOf(images));
    return { name: names.get(key) || revision, revision };
  };
}

// The table of Applications that several views share.

import { controlNamespace } from "../lib/api.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { link, revisions, row, status, table, time } from "../lib/parts.js";

/** @param {ApplicationRow} app */
export const appLink = (app) => link("applications", app, app.namespace === controlNamespace() ? app.name : `${app.namespace}/${app.name}`);
/** @param {ApplicationRow} app */
export const clusterLink = ({ cluster: name }) => (live.clusters.find({ name }) ? link("clusters", { name }) : name);
/** @param {ApplicationRow} app */
export const lastSync = (app) => [app.isDryRun && "dry run: ", time(app.finishedAt)];

/** Renders the revisions that an Application runs. @param {ApplicationRow} app */
export function deployedRevisions({ deployed, partial }) {
  if (!partial) return revisions(deployed);
  return h("span", {}, revisions(deployed), deployed.length > 0 ? ", partly " : "partly ", revisions(partial));
}

/** The maximum number of blockers in a row. */
const BLOCKERS_MAX = 2;
/** The reasons of the blockers that each activity already shows. @type {Record<string, string[] | undefined>} */
const SHOWN_BY_ACTIVITY = {
  Syncing: ["SyncRunning"],
  SyncFailed: ["SyncFailed"],
  SyncError: ["SyncFailed"],
  ComparisonError: ["ComparisonFailed"],
  InvalidSpecError: ["InvalidSpec"],
  Deleting: ["DeletionBlocked"],
};

/** Renders the sync status, the activity and the first blockers. @param {ApplicationRow} app */
export function syncStatuses({ sync, activity, blockers }) {
  const others = blockers.filter(({ reason }) => !SHOWN_BY_ACTIVITY[activity]?.includes(reason));
  const shown = [...Map.groupBy(others, ({ label }) => label)].slice(0, BLOCKERS_MAX);
  return [status(sync), status(activity), shown.map(([label, [{ error }]]) => h(error ? "span.wait.bad" : "span.wait.warn", {}, label))];
}

/** @type {Column<ApplicationRow>[]} */
export const COLUMNS = [
  ["Application", appLink, "name"],
  ["Health", (app) => status(app.health)],
  ["Sync", (app) => row(syncStatuses(app))],
  ["Cluster", clusterLink, "minor long"],
  ["Namespace", (app) => app.destination, "minor"],
  ["Project", (app) => app.project, "minor"],
  ["Deployed", deployedRevisions, "minor"],
  ["Last sync", lastSync, "minor"],
];

/** The maximum number of images in a row. */
const IMAGES_MAX = 3;

/** @param {ApplicationRow} app */
function sourcesAndImages({ key }) {
  const { repositories = [], paths = [], images = [] } = live.inventory.withKey(key) ?? {};
  const more = images.length > IMAGES_MAX && ` and ${images.length - IMAGES_MAX} more`;
  return [
    repositories.map((url, index) => h("div", {}, [url.replace(/^\w+:\/\//, ""), paths[index]].filter(Boolean).join(" · "))),
    h("small", { title: images.join("\n") }, images.slice(0, IMAGES_MAX).join(", "), more),
  ];
}

/** The column of sources and images. It is empty until the inventory is loaded. @type {Column<ApplicationRow>} */
export const SOURCE_COLUMN = ["Source and images", sourcesAndImages, "prose minor"];

/** @param {ApplicationRow[]} apps @param {string} [none] */
export const appTable = (apps, none) => table(apps, COLUMNS, none);

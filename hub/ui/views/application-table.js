// The table of Applications that several views share.

import { controlNamespace } from "../lib/api.js";
import * as live from "../lib/live.js";
import { link, revisions, row, status, table, time } from "../lib/parts.js";

/** @param {ApplicationRow} app */
export const appLink = (app) => link("applications", app, app.namespace === controlNamespace() ? app.name : `${app.namespace}/${app.name}`);
/** @param {ApplicationRow} app */
export const clusterLink = ({ cluster: name }) => (live.clusters.find({ name }) ? link("clusters", { name }) : name);
/** @param {ApplicationRow} app */
export const lastSync = (app) => [app.isDryRun && "dry run: ", time(app.finishedAt)];

/** @type {Column<ApplicationRow>[]} */
export const COLUMNS = [
  ["Application", appLink, "name"],
  ["Health", (app) => status(app.health)],
  ["Sync", (app) => row(status(app.sync), status(app.activity))],
  ["Cluster", clusterLink, "minor long"],
  ["Namespace", (app) => app.destination, "minor"],
  ["Project", (app) => app.project, "minor"],
  ["Revision", (app) => revisions(app.revisions), "minor"],
  ["Last sync", lastSync, "minor"],
];

/** @param {ApplicationRow[]} apps @param {string} [none] */
export const appTable = (apps, none) => table(apps, COLUMNS, none);

// Applications in a table, as several views show them.

import { CONTROL_NAMESPACE } from "../lib/api.js";
import * as live from "../lib/live.js";
import { link, revisions, row, status, table, time } from "../lib/parts.js";

/** @param {App} app */
export const appLink = (app) => link("applications", app, app.namespace === CONTROL_NAMESPACE ? app.name : `${app.namespace}/${app.name}`);
/** @param {App} app */
export const clusterLink = ({ cluster: name }) => (live.clusters.find({ name }) ? link("clusters", { name }) : name);
/** @param {App} app */
export const lastSync = (app) => [app.isDryRun && "dry run: ", time(app.finishedAt)];

/** @type {Column<App>[]} */
export const COLUMNS = [
  ["Application", appLink, "name"],
  ["Health", (app) => status(app.health)],
  ["Sync", (app) => row(status(app.sync), status(app.activity))],
  ["Cluster", clusterLink, "minor long"],
  ["Namespace", (app) => app.destination, "minor"],
  ["Project", (app) => app.project, "minor"],
  ["In Git", (app) => revisions(app.revisions), "minor"],
  ["Last sync", lastSync, "minor"],
];

/** @param {App[]} apps @param {string} [none] */
export const appTable = (apps, none) => table(apps, COLUMNS, none);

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

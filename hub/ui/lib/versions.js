// Derives versions for display: from the images that Applications run, and from their sync history.

import { revisionsOf, sourcesOf } from "./status.js";

/** The number of hexadecimal digits of an image digest that are shown. */
const DIGEST_DIGITS = 7;
/** The maximum number of images whose tags make up a version. */
const IMAGES_MAX = 2;

/**
 * Splits an image reference. The name excludes the registry and its directories, because regions often use their own mirrors.
 * @param {string} image
 */
export function parseImage(image) {
  const [reference, digest] = image.split("@");
  const [name, tag] = reference.slice(reference.lastIndexOf("/") + 1).split(":");
  return { name, tag: tag ?? (digest ? `@${digest.replace(/^.*:/, "").slice(0, DIGEST_DIGITS)}` : "latest") };
}

/**
 * Returns a function that turns the images of one of a service's Applications into a version, such as `2.1` or `2.1, envoy 1.30`. The
 * version is the tag of the service's main image, followed by other images whose tags differ between the Applications.
 * @param {string} service @param {string[][]} imageLists the images of each Application @returns {(images: string[]) => string}
 */
export function versionNamer(service, imageLists) {
  const parsed = new Map([...new Set(imageLists.flat())].map((image) => [image, parseImage(image)]));
  const byName = Map.groupBy(parsed.values(), ({ name }) => name);
  const names = [...byName.keys()].sort();
  const varying = names.filter((name) => new Set(byName.get(name)?.map(({ tag }) => tag)).size > 1);
  const main = names.find((name) => name === service) ?? names.find((name) => name.includes(service) || service.includes(name)) ?? names[0];
  const shown = [...new Set([main, ...varying])].slice(0, IMAGES_MAX);
  return (images) => {
    const own = images.map((image) => parsed.get(image) ?? parseImage(image));
    const present = shown.filter((name) => own.some((image) => image.name === name));
    const label = (/** @type {string} */ name) => {
      const tags = [...new Set(own.filter((image) => image.name === name).map(({ tag }) => tag))].join(" + ");
      return name === main ? tags : `${name} ${tags}`;
    };
    return (present.length > 0 ? present : own.slice(0, 1).map(({ name }) => name)).map(label).join(", ");
  };
}

/**
 * Finds the rollbacks in a sync history. An entry is a rollback if it deploys a version that was first deployed before the version that it
 * replaces. Deploying the newer version again afterwards is therefore not a rollback.
 * @param {Api.HistoryEntry[]} history oldest first
 * @returns {Map<number, {restored: number, undone: number}>} the IDs of the entries that each rollback restored and undid, by its own ID
 */
export function findRollbacks(history) {
  const revisions = history.map((entry) => revisionsOf(entry).join());
  // An edit of Helm parameters or of cluster values does not change the revision.
  const versions = history.map((entry, index) =>
    JSON.stringify([revisions[index], sourcesOf(entry).map(({ targetRevision, ...rest }) => rest), entry.clusterValues]),
  );
  const rollbacks = new Map();
  for (let index = 1; index < history.length; index++) {
    const keys = revisions[index] === revisions[index - 1] ? versions : revisions;
    if (keys.indexOf(keys[index]) >= keys.indexOf(keys[index - 1])) continue;
    const restored = history[keys.lastIndexOf(keys[index], index - 1)];
    rollbacks.set(history[index].id, { restored: restored.id, undone: history[index - 1].id });
  }
  return rollbacks;
}

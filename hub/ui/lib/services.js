// Groups the Applications that deploy the same software to different clusters. The code calls such a group a service.

const NAME_LABEL = "app.kubernetes.io/name";

/** Returns an Application's name without the name of its cluster: `shop` for `shop-east` or `east-shop`. @param {ApplicationRow} app */
function withoutCluster({ name, cluster }) {
  if (!cluster) return name;
  const isSeparator = (/** @type {string | undefined} */ character) => character === "-" || character === ".";
  // Search from the end, where most templates put the cluster.
  for (let at = name.lastIndexOf(cluster); at >= 0; at = at > 0 ? name.lastIndexOf(cluster, at - 1) : -1) {
    const end = at + cluster.length;
    if (at === 0 && isSeparator(name[end])) return name.slice(end + 1);
    if (isSeparator(name[at - 1]) && (end === name.length || isSeparator(name[end]))) return name.slice(0, at - 1) + name.slice(end);
  }
  return name;
}

/**
 * Returns a function that names the service of any of `apps`.
 * @param {ApplicationRow[]} apps @returns {(app: ApplicationRow) => string}
 */
export function serviceNamer(apps) {
  /** @type {Map<string | undefined, boolean>} */
  const isNamedAfterSet = new Map();
  /** @param {ApplicationRow} app */
  const setOf = ({ set, namespace }) => set && `${namespace}/${set}`;
  const sets = Map.groupBy(apps, setOf);
  /**
   * Returns whether the Applications of an ApplicationSet are one service although their names differ in more than the cluster. An
   * ApplicationSet with two Applications on one cluster, such as one with a matrix generator, deploys several services.
   * @param {ApplicationRow[]} members
   */
  const needsSetName = (members) =>
    new Set(members.map(({ cluster }) => cluster)).size === members.length && new Set(members.map(withoutCluster)).size > 1;
  return (app) => {
    const key = setOf(app);
    if (!isNamedAfterSet.has(key)) isNamedAfterSet.set(key, Boolean(key) && needsSetName(sets.get(key) ?? []));
    return app.labels[NAME_LABEL] || (app.set && isNamedAfterSet.get(key) ? app.set : withoutCluster(app));
  };
}

/**
 * Returns the services that fail on more than one cluster, the most widespread failure first.
 * @param {ApplicationRow[]} apps @returns {{name: string, clusters: number}[]}
 */
export function widespreadFailures(apps) {
  const failing = apps.filter(({ tone }) => tone === "bad");
  if (failing.length < 2) return [];
  const nameOf = serviceNamer(apps);
  return [...Map.groupBy(failing, (app) => `${app.namespace}/${nameOf(app)}`).values()]
    .map((members) => ({ name: nameOf(members[0]), clusters: new Set(members.map(({ cluster }) => cluster)).size }))
    .filter(({ clusters }) => clusters > 1)
    .sort((a, b) => b.clusters - a.clusters || (a.name < b.name ? -1 : 1));
}

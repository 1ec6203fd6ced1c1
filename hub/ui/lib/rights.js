// Cached permission checks, used to hide actions that the user may not perform. A check returns false until the hub has responded.

import * as api from "./api.js";
import { isFrozen } from "./status.js";
import { redraw } from "./view.js";

const CACHE_MAX = 500;
/** How long to cache a permission that also depends on objects, such as the project of an Application. */
const TTL_MS = 60_000;
const RETRY_MS = 5000;
/** @type {Map<string, {isAllowed: boolean, until: number}>} */
const cache = new Map();

/**
 * Returns the cached result of a permission check, and refreshes it in the background if it has expired.
 * @param {string} key @param {() => Promise<boolean>} check
 */
function cachedPermission(key, check, ttl = TTL_MS) {
  const entry = cache.get(key) ?? { isAllowed: false, until: 0 };
  if (entry.until < Date.now()) {
    if (cache.size >= CACHE_MAX) cache.clear();
    cache.set(key, entry);
    entry.until = Date.now() + ttl;
    check()
      .then((isAllowed) => Object.assign(entry, { isAllowed }))
      .catch(() => Object.assign(entry, { until: Date.now() + RETRY_MS }))
      .finally(redraw);
  }
  return entry.isAllowed;
}

/** Marks all cached permissions as expired. The old results are used until the hub responds. */
export function expirePermissions() {
  for (const entry of cache.values()) entry.until = 0;
}

/**
 * Returns whether the user may perform a Kubernetes verb on an object, or on any object of the kind if no name is given.
 * @param {string} verb @param {api.ReviewedResource} kind @param {Partial<ObjectName>} objectName @param {string} [subresource]
 */
export function may(verb, kind, objectName = {}, subresource = undefined) {
  const ttl = objectName.namespace || objectName.name ? TTL_MS : Infinity;
  const key = [verb, kind, objectName.namespace, objectName.name, subresource].join(" ");
  return cachedPermission(key, () => api.review(verb, kind, objectName, subresource), ttl);
}

/**
 * Returns whether Argo CD RBAC allows the user an action.
 * @param {string[]} segments resource, action, and the segments of the object name
 */
export function canI(...segments) {
  return cachedPermission(segments.join("/"), () => api.canI(segments));
}

/** Returns whether Argo CD RBAC allows the user an action on an Application. @param {string} action @param {ApplicationRow} app */
export function mayApp(action, { project, namespace = "", name }, resource = "applications") {
  return canI(resource, action, project, ...(namespace === api.controlNamespace() ? [name] : [namespace, name]));
}

/**
 * Returns whether the user may sync an Application. The hub decides this, because under a rollout policy or a freeze the `sync` permission
 * alone is not enough.
 * @param {ApplicationRow} app
 */
export const maySync = (app) => cachedPermission(`sync ${app.key} ${isFrozen(app)}`, () => api.review("sync", "applications", app));

// The sub-path below which the hub serves the web UI.

/** The sub-path without a trailing slash, or an empty string. The hub puts it into the URLs of the scripts. */
const ROOT = new URL("../..", import.meta.url).pathname.slice(0, -1);

/** Returns the URL path for a path of the hub, such as `/applications`. @param {string} path */
export const rooted = (path) => ROOT + path;

/** Returns the path of the open view without the sub-path. */
export function viewPath() {
  const { pathname } = location;
  return `${pathname}/`.startsWith(`${ROOT}/`) ? pathname.slice(ROOT.length) || "/" : pathname;
}

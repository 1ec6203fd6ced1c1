// Lazy loading of views. Only the fleet view and the requested view are loaded at first. The rest are preloaded afterwards, so that they
// are available if the hub goes offline.

import { connectionError } from "./live.js";
import { button, loading, notice } from "./parts.js";
import { redraw } from "./view.js";

/** The delay before preloading starts, so that it does not compete with the first view. */
const PRELOAD_DELAY_MS = 300;
/** @type {(() => Promise<void>)[]} */
const pendingLoads = [];

/** Renders the error for a view that failed to load. It offers a page reload, because browsers do not retry a failed module import. */
function loadFailed() {
  const reload = button("Reload page", () => location.reload());
  return notice("warn", "This view could not be loaded", "The hub did not respond.", reload);
}

let isReloading = false;

/**
 * Reloads the page when the user opens a view whose preload failed. This cannot loop: after the reload, the view is requested directly, and
 * a failure shows an error.
 */
function reloadOnce() {
  if (connectionError) return loadFailed();
  if (!isReloading) location.reload();
  isReloading = true;
  return loading();
}

/**
 * Returns a view that imports its module on first use and shows a loading indicator until then.
 * @template Props @param {() => Promise<(props: Props) => Content>} get @returns {(props: Props) => Content}
 */
export function lazy(get) {
  /** @type {(props: Props) => Content} */
  let view = loading;
  /** @type {Promise<void> | undefined} */
  let loaded;
  let isRequested = false;
  function load() {
    loaded ??= get()
      .catch(() => (isRequested ? loadFailed : reloadOnce))
      .then((found) => {
        view = found;
        redraw();
      });
    return loaded;
  }
  pendingLoads.push(load);
  return (props) => {
    isRequested = true;
    load();
    return view(props);
  };
}

/** Preloads the remaining views one at a time. The hub keeps memory allocated for a connection's peak number of concurrent requests. */
export function preloadViews() {
  const rest = pendingLoads.splice(0);
  if (rest.length === 0) return;
  setTimeout(async () => {
    for (const load of rest) await load();
  }, PRELOAD_DELAY_MS);
}

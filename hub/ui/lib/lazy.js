// Beside the fleet, only the view of the address is loaded at first. The others follow once it shows, so that they are there when the hub
// is not.

import { trouble } from "./live.js";
import { button, loading, notice } from "./parts.js";
import { redraw } from "./view.js";

/** Time that the first view has to itself. */
const HEAD_START_MS = 300;
/** @type {(() => Promise<void>)[]} */
const waiting = [];

/** A browser does not ask again for a module that it has failed to get, short of loading the page again. */
function lost() {
  const again = button("Load the page again", () => location.reload());
  return notice("warn", "This view could not be loaded", "The hub did not answer.", again);
}

let isReloading = false;

/** The hub was away when nobody wanted the view yet. After the reload it is wanted from the start, so this cannot loop. */
function missed() {
  if (trouble) return lost();
  if (!isReloading) location.reload();
  isReloading = true;
  return loading();
}

/** @template Props @param {() => Promise<(props: Props) => Content>} get @returns {(props: Props) => Content} */
export function lazy(get) {
  /** @type {(props: Props) => Content} */
  let view = loading;
  /** @type {Promise<void> | undefined} */
  let loaded;
  let isWanted = false;
  function load() {
    loaded ??= get()
      .catch(() => (isWanted ? lost : missed))
      .then((found) => {
        view = found;
        redraw();
      });
    return loaded;
  }
  waiting.push(load);
  return (props) => {
    isWanted = true;
    load();
    return view(props);
  };
}

/** One at a time: a connection keeps room in the hub for as many requests as it has ever made at once. */
export function loadTheRest() {
  const rest = waiting.splice(0);
  if (rest.length === 0) return;
  setTimeout(async () => {
    for (const load of rest) await load();
  }, HEAD_START_MS);
}

// Entry point. Requests the session and the lists first, so that the hub prepares them while the browser loads the other modules.

import * as api from "./lib/api.js";
import { follow } from "./lib/live.js";

const RETRY_MS = 3000;

// Errors are ignored here because main.js repeats the request and displays the error.
api.renewSession().then(
  () => (api.session?.loggedIn || api.session?.anonymous ? follow() : undefined),
  () => {},
);
import("./main.js").catch(() => {
  document.body.textContent = "The connection to the hub was lost while the page was loading. It will reload when the hub responds.";
  // Browsers do not retry a failed module import, so the whole page must be reloaded.
  setInterval(
    () =>
      api.renewSession().then(
        () => location.reload(),
        () => {},
      ),
    RETRY_MS,
  );
});

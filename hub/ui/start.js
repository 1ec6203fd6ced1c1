// Asks for the session and the lists first: the hub writes them while the browser loads the frame and a view.

import * as api from "./lib/api.js";
import { follow } from "./lib/live.js";

const RETRY_MS = 3000;

// The frame asks again, and says what went wrong.
api.renewSession().then(
  () => (api.session?.loggedIn ? follow() : undefined),
  () => {},
);
import("./main.js").catch(() => {
  document.body.textContent = "The hub went away while this page was loaded. It is loaded again when the hub answers.";
  // A browser does not ask again for a module that it has failed to get.
  setInterval(
    () =>
      api.renewSession().then(
        () => location.reload(),
        () => {},
      ),
    RETRY_MS,
  );
});

// Asks for the session and the lists while the views are still being loaded.

import * as api from "./lib/api.js";
import { follow } from "./lib/live.js";

// The frame asks again, and says what went wrong.
api.renewSession().then(
  () => (api.session?.loggedIn ? follow() : undefined),
  () => {},
);

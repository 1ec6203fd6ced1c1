// Asks for the session and the lists first: the hub writes them while the browser loads the frame and a view.

import * as api from "./lib/api.js";
import { follow } from "./lib/live.js";

// The frame asks again, and says what went wrong.
api.renewSession().then(
  () => (api.session?.loggedIn ? follow() : undefined),
  () => {},
);
import("./main.js");

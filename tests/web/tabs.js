// Compares the hub's load from open browser tabs with the load from as many plain watches: node tabs.js [TABS [MINUTES [CHANGES A SECOND]]]
// It records the requests of one real tab, then replays them with the same timing on many connections.

import { once, setMaxListeners } from "node:events";
import { connect } from "node:http2";
import { setTimeout } from "node:timers/promises";
import { BrowserUser, launch } from "./browser-user.js";
import { Fleet, WINDLASS_API } from "./fleet.js";

const [tabs = 500, minutes = 3, rate = 10] = process.argv.slice(2).map(Number);
const SIZE = 200;
/** The period over which the clients connect. It is excluded from the measurement. */
const RAMP_UP_MS = 60_000;
const SETTLE_MS = 5000;
const BOTH = ["applications", "clusters"];
const fleet = new Fleet();

/** Changes labels at the configured rate for the given time, alternating between `kinds`. */
async function changeFor(milliseconds, kinds) {
  for (let [change, end] = [0, Date.now() + milliseconds]; Date.now() < end; change++) {
    await Promise.all([fleet.relabel(kinds[change % kinds.length], change % SIZE, `r-${Date.now()}`), setTimeout(1000 / rate)]);
  }
}

/** Records the requests of a tab that shows the fleet view, with their times. */
async function recordTab() {
  const browser = await launch();
  try {
    const admin = await new BrowserUser().openTab(browser, fleet);
    await admin.open("/");
    await admin.signIn(fleet.token);
    const [recorded, startedAt] = [[], Date.now()];
    admin.page.on("request", (request) => recorded.push({ at: Date.now() - startedAt, request, headers: request.allHeaders() }));
    await admin.open("/");
    await changeFor(RAMP_UP_MS + SETTLE_MS + minutes * 60_000, BOTH);
    const replay = async ({ at, request, headers }) => {
      const path = request.url().slice(fleet.url.length);
      return { at, headers: { ...(await headers), ":method": request.method(), ":path": path }, body: request.postData() ?? undefined };
    };
    return await Promise.all(recorded.map(replay));
  } finally {
    await browser.close();
  }
}

/** Opens a connection that replays `requests` and counts the bytes received. */
function client(requests, delay, version) {
  const state = { bytes: 0, failures: [], connection: connect(fleet.url, { ca: fleet.ca }), end: new AbortController() };
  setMaxListeners(requests.length, state.end.signal);
  const send = async ({ at, headers, body }) => {
    await setTimeout(delay + at, undefined, { signal: state.end.signal });
    const path = headers[":path"].replace(/(resourceVersion(=|%3D))\d+/g, `$1${version}`);
    const stream = state.connection.request({ ...headers, ":path": path }, { endStream: !body }).end(body);
    stream.on("data", (piece) => {
      state.bytes += piece.length;
    });
    const [reply] = await once(stream, "response");
    if (reply[":status"] >= 400) state.failures.push(`${path}: ${reply[":status"]}`);
  };
  for (const request of requests) send(request).catch((error) => state.end.signal.aborted || state.failures.push(error.message));
  return state;
}

/** Measures the load from clients that send `requests`. The hub is restarted first, so that earlier runs do not affect its memory. */
async function measure(label, requests, kinds) {
  await fleet.killHub();
  await fleet.startHub();
  const version = (await fleet.api("GET", `${WINDLASS_API}/clusters?limit=1`)).metadata.resourceVersion;
  const clients = Array.from({ length: tabs }, (_, index) => client(requests, (index * RAMP_UP_MS) / tabs, version));
  const read = () => clients.reduce((sum, { bytes }) => sum + bytes, 0);
  await setTimeout(RAMP_UP_MS + SETTLE_MS);
  const [before, readBefore] = [fleet.usage(), read()];
  await changeFor(minutes * 60_000, kinds);
  const [after, bytes] = [fleet.usage(), read() - readBefore];
  for (const { end, connection, failures } of clients) {
    end.abort();
    connection.destroy();
    if (failures.length > 0) throw new Error(failures.join("\n"));
  }
  const seconds = after.seconds - before.seconds;
  console.log(`${tabs} ${label}: ${seconds.toFixed(1)} s of CPU time, ${after.mebibytes} MiB, ${Math.round(bytes / 1e6)} MB sent`);
  return seconds;
}

try {
  await fleet.start();
  await fleet.fill(SIZE, SIZE);
  const requests = await recordTab();
  console.log(
    `after its first minute, a tab made ${requests.filter(({ at }) => at > RAMP_UP_MS).length} requests in addition to its watch`,
  );
  const ofTabs = await measure("tabs", requests, BOTH);
  // The request that `kubectl get --watch` sends. A watch covers one kind, so all changes are made to that kind.
  const headers = {
    ":path": "/apis/argoproj.io/v1alpha1/applications?watch=true&resourceVersion=0",
    accept: "application/json;as=Table;v=v1;g=meta.k8s.io",
    authorization: `Bearer ${fleet.token}`,
  };
  const ofWatchers = await measure("watches with the same change rate", [{ at: 0, headers }], ["applications"]);
  console.log(`tabs take ${(ofTabs / ofWatchers).toFixed(2)} of the watches' CPU time`);
} finally {
  await fleet.stop();
}

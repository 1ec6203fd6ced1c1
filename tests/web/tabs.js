// What open tabs cost the hub, beside as many plain watches: node tabs.js [TABS [MINUTES [CHANGES A SECOND]]]
// One real tab is listened to for that time; then all that it asked for is asked again by each of many connections, at the same moments.

import { once, setMaxListeners } from "node:events";
import { connect } from "node:http2";
import { setTimeout } from "node:timers/promises";
import { Fleet, OWN } from "./fleet.js";
import { launch, Person } from "./person.js";

const [tabs = 500, minutes = 3, rate = 10] = process.argv.slice(2).map(Number);
const SIZE = 200;
/** In which all of them connect; it does not count. */
const ARRIVAL_MS = 60_000;
const SETTLE_MS = 5000;
const BOTH = ["applications", "clusters"];
const fleet = new Fleet();

/** Labels of these kinds change in turn. */
async function changeFor(milliseconds, kinds) {
  for (let [change, end] = [0, Date.now() + milliseconds]; Date.now() < end; change++) {
    await Promise.all([fleet.relabel(kinds[change % kinds.length], change % SIZE, `r-${Date.now()}`), setTimeout(1000 / rate)]);
  }
}

/** The requests of a tab that shows the fleet, each with its time. */
async function listen() {
  const browser = await launch();
  try {
    const me = await new Person().arrive(browser, fleet);
    await me.open("/");
    await me.signIn(fleet.token);
    const [asked, begun] = [[], Date.now()];
    me.page.on("request", (request) => asked.push({ at: Date.now() - begun, request, headers: request.allHeaders() }));
    await me.open("/");
    await changeFor(ARRIVAL_MS + SETTLE_MS + minutes * 60_000, BOTH);
    const replay = async ({ at, request, headers }) => {
      const path = request.url().slice(fleet.url.length);
      return { at, headers: { ...(await headers), ":method": request.method(), ":path": path }, body: request.postData() ?? undefined };
    };
    return await Promise.all(asked.map(replay));
  } finally {
    await browser.close();
  }
}

/** A connection of its own that makes these requests; counts what it reads. */
function client(requests, delay, version) {
  const state = { bytes: 0, failures: [], connection: connect(fleet.url, { ca: fleet.ca }), end: new AbortController() };
  setMaxListeners(requests.length, state.end.signal);
  const ask = async ({ at, headers, body }) => {
    await setTimeout(delay + at, undefined, { signal: state.end.signal });
    const path = headers[":path"].replace(/(resourceVersion(=|%3D))\d+/g, `$1${version}`);
    const stream = state.connection.request({ ...headers, ":path": path }, { endStream: !body }).end(body);
    stream.on("data", (piece) => {
      state.bytes += piece.length;
    });
    const [answer] = await once(stream, "response");
    if (answer[":status"] >= 400) state.failures.push(`${path}: ${answer[":status"]}`);
  };
  for (const request of requests) ask(request).catch((error) => state.end.signal.aborted || state.failures.push(error.message));
  return state;
}

/** With a hub that is started anew, so that its memory is theirs. */
async function measure(what, requests, kinds) {
  await fleet.killHub();
  await fleet.startHub();
  const version = (await fleet.api("GET", `${OWN}/clusters?limit=1`)).metadata.resourceVersion;
  const clients = Array.from({ length: tabs }, (_, index) => client(requests, (index * ARRIVAL_MS) / tabs, version));
  const read = () => clients.reduce((sum, { bytes }) => sum + bytes, 0);
  await setTimeout(ARRIVAL_MS + SETTLE_MS);
  const [before, readBefore] = [fleet.usage(), read()];
  await changeFor(minutes * 60_000, kinds);
  const [after, bytes] = [fleet.usage(), read() - readBefore];
  for (const { end, connection, failures } of clients) {
    end.abort();
    connection.destroy();
    if (failures.length > 0) throw new Error(failures.join("\n"));
  }
  const seconds = after.seconds - before.seconds;
  console.log(`${tabs} ${what}: ${seconds.toFixed(1)} s of processor, ${after.mebibytes} MiB, ${Math.round(bytes / 1e6)} MB sent`);
  return seconds;
}

try {
  await fleet.start();
  await fleet.fill(SIZE, SIZE);
  const requests = await listen();
  console.log(`after its first minute, a tab made ${requests.filter(({ at }) => at > ARRIVAL_MS).length} requests beside its watch`);
  const ofTabs = await measure("tabs", requests, BOTH);
  // What kubectl asks for with --watch. One watch has one kind, so that kind has all the changes.
  const headers = {
    ":path": "/apis/argoproj.io/v1alpha1/applications?watch=true&resourceVersion=0",
    accept: "application/json;as=Table;v=v1;g=meta.k8s.io",
    authorization: `Bearer ${fleet.token}`,
  };
  const ofWatchers = await measure("watches of as many changes", [{ at: 0, headers }], ["applications"]);
  console.log(`tabs take ${(ofTabs / ofWatchers).toFixed(2)} of the watches' processor time`);
} finally {
  await fleet.stop();
}

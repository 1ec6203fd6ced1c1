// The web UI shows the problems of hubs and agents instead of an all-clear.

import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { after, before, test } from "node:test";
import { Fleet, OWN } from "./fleet.js";
import { launch, Person } from "./person.js";

const fleet = new Fleet();
const me = new Person();
let browser;

before(async () => {
  await fleet.start();
  await fleet.join("edge", {});
  browser = await launch();
  await me.arrive(browser, fleet);
  await me.open("/clusters/edge");
  await me.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a cluster shows the problems that its agent reports", async () => {
  // The agent sends its facts again only when they change.
  await me.sees("simulated");
  const facts = { apiServerError: "connection refused", clockSkewSeconds: -7200 };
  await fleet.api("PATCH", `${OWN}/clusters/edge/status`, { status: { facts } });
  await me.sees("its agent cannot reach the API server: connection refused");
  await me.sees("7,200 s behind");
  await me.follow("Fleet");
  await me.sees("its agent cannot reach the API server", "a.cell");
});

test("a missing operator key file is shown until it is back", async () => {
  const file = `${fleet.folder}/hub/operator.key`;
  renameSync(file, `${file}.moved`);
  await me.sees("is missing. Do not stop the hub", "[role=alert]");
  renameSync(`${file}.moved`, file);
  await me.page.getByText("Do not stop the hub").waitFor({ state: "detached" });
});

test("a lost majority replaces Live by a banner on every view", async () => {
  await me.sees(/^Live$/, ".sidebar");
  await fleet.loseMajority();
  await me.sees("cannot reach a majority", "[role=alert]");
  for (const path of ["/", "/applications", "/settings", "/clusters/edge"]) {
    await me.open(path);
    await me.sees("cannot reach a majority", "[role=alert]");
    await me.sees("No majority", ".sidebar");
  }
  await me.sees("(stale)", "main header");
  await me.inspect("no-majority");
  assert.deepEqual(me.errors, []);
});

// Tests that the web UI shows the problems of hubs and agents instead of reporting that all is healthy.

import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { Fleet, WINDLASS_API } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

before(async () => {
  await fleet.start();
  await fleet.join("edge", {});
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/clusters/edge");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a cluster shows the problems that its agent reports", async () => {
  // The agent sends its facts again only when they change.
  await admin.waitForText("simulated");
  const facts = { apiServerError: "connection refused", clockSkewSeconds: -7200 };
  await fleet.api("PATCH", `${WINDLASS_API}/clusters/edge/status`, { status: { facts } });
  await admin.waitForText("the agent cannot use its cluster: connection refused");
  await admin.waitForText("7,200 s behind");
  await admin.follow("Fleet");
  await admin.waitForText("the agent cannot use its cluster", "a.cell");
});

test("a missing operator key file is reported until it is restored", async () => {
  const file = `${fleet.folder}/hub/operator.key`;
  renameSync(file, `${file}.moved`);
  await admin.waitForText("An operator key is missing from its file", "[role=alert]");
  await admin.waitForText(/hub \d+/, "[role=alert]");
  renameSync(`${file}.moved`, file);
  await admin.page.getByText("An operator key is missing from its file").waitFor({ state: "detached" });
});

test("a lost majority shows a banner on every view and replaces the Live status", async () => {
  await admin.waitForText(/^Live$/, ".sidebar");
  await fleet.loseMajority();
  await admin.waitForText("The hubs have lost their majority", "[role=alert]");
  await admin.waitForText("windlass hub members", "[role=alert]");
  for (const path of ["/", "/applications", "/settings", "/clusters/edge"]) {
    await admin.open(path);
    await admin.waitForText("The hubs have lost their majority", "[role=alert]");
    await admin.waitForText("No majority", ".sidebar");
  }
  await admin.waitForText("(stale)", "main header");
  await admin.checkAccessibility("no-majority");
  assert.deepEqual(admin.errors, []);
});

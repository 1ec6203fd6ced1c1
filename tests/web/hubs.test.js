// Tests that the Hubs view shows the quorum, the versions and the result of scheduled backups.

import assert from "node:assert/strict";
import { appendFileSync, mkdirSync } from "node:fs";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { Fleet, WINDLASS_API } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

before(async () => {
  await fleet.start();
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/hubs");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a healthy hub is shown with its role and its version", async () => {
  const { status } = await fleet.api("GET", `${WINDLASS_API}/hubstatus`);
  await admin.waitForStatus("Healthy");
  await admin.waitForText("1 of 1 voting hub reachable, 1 needed");
  await admin.row("Leader").filter({ hasText: status.version }).waitFor();
  await admin.waitForText("No scheduled backup has run");
});

test("a failed backup is shown until a backup succeeds", async () => {
  const directory = `${fleet.folder}/backups`;
  appendFileSync(`${fleet.folder}/hub.toml`, `[backup]\nevery_seconds = 3600\ndirectory = "${directory}"\n`);
  await fleet.killHub();
  await fleet.startHub();
  await admin.waitForText("The last backup failed");
  mkdirSync(directory);
  await admin.waitForText(/backups\/\d+-\d+\.windlass-backup$/, "dl.facts");
  assert.equal(await admin.page.getByText("The last backup failed").count(), 0);
  await admin.checkAccessibility("hubs");
});

test("an unreachable hub and the lost quorum are shown", async () => {
  await fleet.loseMajority();
  await admin.row("Unreachable").waitFor();
  await admin.waitForText("A hub does not respond");
  await admin.waitForText("1 of 2 voting hubs reachable, 2 needed");
  await admin.waitForStatus("No majority");
  assert.deepEqual(admin.errors, []);
});

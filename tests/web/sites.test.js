// Tests that the web UI shows the round trip of an air-gapped site, and the link of an edge site.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

before(async () => {
  await fleet.start();
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("an air-gapped site shows the next step and the age of its report", async () => {
  const enrol = fleet.shell("windlass cluster add plant --air-gapped");
  await admin.waitForText("Awaits enrolment", "td");
  const printed = fleet.shell(enrol.replace("/var/lib/windlass-agent", "./windlass-agent-plant"));
  fleet.shell(`windlass airgap import plant.report --key ${/^Agent key: (\w+)/m.exec(printed)?.[1]}`);
  fleet.commit("shop", workload("shop", "1"));
  await fleet.create(`${ARGO}/applications`, "Application", { name: "shop" }, { spec: fleet.spec("shop", "plant") });
  await admin.waitForText("Needs an export", "td");
  await admin.waitForText(/just now| ago/, "td time");
  await admin.checkAccessibility("air-gapped-sites");
  await admin.open("/clusters/plant");
  await admin.waitForText("windlass airgap export --cluster plant", "code");
  await admin.open("/applications/shop");
  await admin.waitForText("from the last report of the air-gapped cluster plant");
  await admin.open("/clusters/plant");
  fleet.shell("windlass airgap export --cluster plant -o out");
  await admin.waitForText("This site awaits a report");
  assert.deepEqual(admin.errors, []);
});

test("an edge site shows its transport, schedule, download and local hold", async () => {
  await fleet.join("store", {});
  await admin.open("/clusters/store");
  await admin.waitForText(/QUIC|TCP/, "dd");
  await admin.waitForText("simulated");
  await fleet.api("PATCH", `${WINDLASS_API}/clusters/store`, { metadata: { annotations: { "windlass.io/connect-every": "1h" } } });
  await admin.waitForText("every 1h", "dd");
  const download = { applications: 2, receivedBytes: 1024, totalBytes: 4096 };
  await fleet.api("PATCH", `${WINDLASS_API}/clusters/store/status`, { status: { facts: { download } } });
  await admin.waitForText("downloading 2 applications: 1 of 4 KiB");
  fleet.shell("windlass-agent hold --data store --reason stocktaking");
  await admin.follow("Fleet");
  await admin.waitForText("updates are paused at the site: stocktaking", "a.cell");
  assert.deepEqual(admin.errors, []);
});

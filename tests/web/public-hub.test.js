// Tests the web UI of a hub that is served below a sub-path and allows anonymous reading.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { CONFIG_MAPS, Fleet } from "./fleet.js";

const fleet = new Fleet();
const visitor = new BrowserUser();
const requested = [];
let browser;

before(async () => {
  await fleet.start();
  await fleet.fill(1, 1);
  for (const [name, data] of Object.entries({
    "argocd-cmd-params-cm": { "server.rootpath": "/cd" },
    "argocd-cm": { "users.anonymous.enabled": "true" },
    "argocd-rbac-cm": { "policy.default": "role:readonly" },
  })) {
    await fleet.create(CONFIG_MAPS, "ConfigMap", { name }, { data });
  }
  const file = `${fleet.folder}/hub.toml`;
  writeFileSync(file, `anonymous_access = true\n${readFileSync(file, "utf8")}`);
  await fleet.killHub();
  await fleet.startHub();
  browser = await launch();
  await visitor.openTab(browser, fleet);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a visitor reads and signs in without leaving the sub-path", async () => {
  await visitor.open("/hubs");
  await visitor.waitForText("Not signed in");
  assert.equal(visitor.page.url(), `${fleet.url}/cd/hubs`);
  visitor.page.on("request", (request) => requested.push(request.url()));
  await visitor.open("/cd/applications");
  await visitor.follow("app-0");
  await visitor.waitForText("app-0", "main h1");
  assert.equal(await visitor.find("button", "Refresh").count(), 0);
  await visitor.press("Sign in");
  await visitor.signIn(fleet.token);
  await visitor.find("button", "Refresh").waitFor();
  assert.equal(visitor.page.url(), `${fleet.url}/cd/applications/argocd/app-0`);
  await visitor.press("Sign out");
  await visitor.waitForText("Not signed in");
  const outside = requested.filter((url) => !url.startsWith(`${fleet.url}/cd/`));
  assert.deepEqual([outside, visitor.errors], [[], []]);
});

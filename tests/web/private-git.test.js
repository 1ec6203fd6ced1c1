// Tests the pickers of the form for a new Application with a Git server that requires a password.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, freeAddress, until, workload } from "./fleet.js";

const TOOLS = process.env.WINDLASS_TOOLS_BIN;
const PASSWORD = "open-sesame";

describe("a private Git server", { skip: !TOOLS && "WINDLASS_TOOLS_BIN is not set: see `tests/tools/install`" }, () => {
  const admin = new BrowserUser();
  const offered = (label) => admin.find("combobox", `Choose: ${label}`).locator("option:not([value=''])").allTextContents();
  let fleet;
  let browser;
  let url;

  before(async () => {
    fleet = new Fleet();
    await fleet.start();
    await fleet.join("berlin", {});
    fleet.commit("mail", workload("mail", "1.0"));
    fleet.shell("git -C gitops branch release && git -C gitops tag v1.0");
    fleet.commit("shop", workload("shop", "1.0"));
    fleet.shell("git clone --bare gitops served/private.git");
    const address = await freeAddress();
    fleet.startPeer(join(TOOLS, "githttp"), "-dir", "served", "-listen", address, "-basic", `ann:${PASSWORD}`);
    url = `http://${address}/private.git`;
    await until(async () => (await fetch(url).catch(() => undefined))?.status === 401);
    browser = await launch();
    await admin.openTab(browser, fleet);
    await admin.open("/applications");
    await admin.signIn(fleet.token);
  });

  after(async () => {
    await browser?.close();
    await fleet?.stop();
  });

  test("the pickers list nothing without credentials", async () => {
    await admin.press("New application");
    await admin.fill({ Repository: url });
    await admin.page.keyboard.press("Tab");
    await admin.waitForText("No list is available", "dialog");
    assert.deepEqual(await offered("Revision"), []);
    await admin.clickInDialog("Cancel");
  });

  test("the pickers use the stored password, which never reaches the browser", async () => {
    await admin.open("/settings?tab=repositories");
    await admin.press("Add repository");
    await admin.fill({ URL: url, Username: "ann", "Password or token": "wrong" });
    await admin.press("Save");
    await admin.waitForText("The action failed", "dialog");
    await admin.fill({ "Password or token": PASSWORD });
    await admin.clickInDialog("Save");

    await admin.open("/applications");
    const bodies = [];
    // A cached script has no body.
    const isListing = (response) => response.url().includes("/repositories") && response.status() !== 304;
    admin.page.on("response", (response) => isListing(response) && bodies.push(response.text()));
    await admin.press("New application");
    await admin.fill({ Name: "mail", Namespace: "mail" });
    await admin.choose("Choose: Cluster", "berlin");
    await admin.choose("Choose: Repository", url);
    await until(async () => (await offered("Path or chart")).join() === "mail,shop");
    await until(async () => (await offered("Revision")).join() === "HEAD,main,release,v1.0");
    await admin.choose("Choose: Revision", "release");
    await until(async () => (await offered("Path or chart")).join() === "mail");
    await admin.choose("Choose: Path or chart", "mail");
    await admin.find("checkbox", "Automated sync and self-heal").check();
    await admin.clickInDialog("Create");
    await admin.waitForStatus("Synced");

    const { spec } = await fleet.api("GET", `${ARGO}/applications/mail`);
    assert.deepEqual(spec.source, { repoURL: url, targetRevision: "release", path: "mail" });
    const received = (await Promise.all(bodies)).join();
    assert.ok(received.includes("release") && !received.includes(PASSWORD), received);
    assert.deepEqual(admin.errors, []);
  });
});

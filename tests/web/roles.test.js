// Tests that each built-in role, a tenant and a user without Applications is offered exactly the controls that work.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until } from "./fleet.js";

const READING = ["Hubs", "Notifications"];
/** The controls that each account is offered. */
const OFFERED = {
  ada: ["Plan", ...READING, "Audit", "Revoke", "New policy", "New freeze"],
  reader: READING,
  tenant: ["Plan", ...READING, "New policy", "New freeze"],
  outsider: [],
};
const APPLICATIONS = "/apis/argoproj.io/v1alpha1/namespaces/retail/applications";
const fleet = new Fleet();
const configMap = (value) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "till" }, data: { value } });
const newToken = async (name, id) => (await fleet.api("POST", `/api/v1/account/${name}/token`, { name, id })).token;
const statusOf = async (path) => (await fleet.api("GET", path).catch(() => ({}))).status;
let browser;

before(async () => {
  await fleet.start();
  await fleet.join("berlin", {});
  const accounts = Object.fromEntries(Object.keys(OFFERED).map((name) => [`accounts.${name}`, "apiKey"]));
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: accounts });
  const policy = "g, ada, role:admin\ng, reader, role:readonly\np, outsider, clusters, get, *, allow";
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": policy } });
  fleet.shell(`windlass proj create retail --tenant --group tenant --dest 'berlin,retail-*' --src ${fleet.repoURL}`);
  await fleet.api("PATCH", `${ARGO}/appprojects/retail`, { spec: { clusterResourceWhitelist: [{ group: "", kind: "Namespace" }] } });

  // The two entries of the history have different sources.
  fleet.commit("old", [configMap("first")]);
  fleet.commit("new", [configMap("second")]);
  const spec = { ...fleet.spec("old", "berlin", "retail-till"), project: "retail" };
  await fleet.create(APPLICATIONS, "Application", { name: "till" }, { spec });
  await until(async () => (await statusOf(`${APPLICATIONS}/till`))?.history?.length === 1);
  await fleet.api("PATCH", `${APPLICATIONS}/till`, { spec: { source: { path: "new" } } });
  await until(async () => (await statusOf(`${APPLICATIONS}/till`)).history.length === 2);
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

for (const [name, offered] of Object.entries(OFFERED)) {
  describe(name, () => {
    const user = new BrowserUser();
    /** The requests that have no response yet, other than watches. */
    const pending = new Set();

    /** Opens a view, and waits until it has all responses. A control is also absent while its permission is being checked. */
    async function open(path) {
      pending.clear();
      await user.open(path);
      await user.page.locator("main h1").waitFor();
      await until(async () => {
        const isIdle = pending.size === 0;
        await user.page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
        return isIdle && pending.size === 0;
      });
    }

    /** Checks whether a control is offered, and returns that. */
    async function isOffered(role, label, within) {
      if (offered.includes(label)) await user.find(role, label, within).waitFor();
      else assert.equal(await user.find(role, label, within).count(), 0, `${label} is offered`);
      return offered.includes(label);
    }

    before(async () => {
      await user.openTab(browser, fleet);
      user.page.on("request", (request) => request.url().includes("/watches") || pending.add(request));
      for (const event of ["requestfinished", "requestfailed"]) user.page.on(event, (request) => pending.delete(request));
      await user.open("/settings");
      await user.signIn(await newToken(name, "browser"));
    });

    after(() => user.page.close());

    test("the sidebar", async () => {
      await open("/settings");
      for (const [label, content] of [
        ["Hubs", "Quorum"],
        ["Notifications", "No notification has been sent"],
        ["Audit", "Client address"],
      ]) {
        if (!(await isOffered("link", label))) continue;
        await user.follow(label);
        await user.waitForText(content);
      }
      if (!(await isOffered("link", "Plan"))) return;
      await user.follow("Plan");
      await user.fill({ "Repository URL": fleet.repoURL, "Branch or commit": "main" });
      const [response] = await Promise.all([user.page.waitForResponse(/\/plans$/), user.press("Plan")]);
      assert.ok(response.ok(), await response.text());
    });

    test("Revoke", async () => {
      await newToken(name, `spare-${name}`);
      await open("/settings?tab=accounts");
      const row = user.row(`spare-${name}`);
      await row.waitFor();
      if (!(await isOffered("button", "Revoke", row))) return;
      await user.press("Revoke", row);
      await user.clickInDialog("Revoke");
      await row.waitFor({ state: "detached" });
    });

    test("New policy", async () => {
      await open("/settings?tab=policies");
      if (!(await isOffered("button", "New policy"))) return;
      await user.press("New policy");
      const editor = user.find("textbox", "YAML");
      await editor.fill((await editor.inputValue()).replace("careful", `of-${name}`));
      await user.clickInDialog("Save");
      await user.row(`of-${name}`).waitFor();
    });

    test("New freeze", async () => {
      await open("/settings?tab=freezes");
      if (!(await isOffered("button", "New freeze"))) return;
      await user.press("New freeze");
      await user.fill({ Reason: `by ${name}` });
      await user.clickInDialog("Freeze");
      await user.press("End", user.row(`by ${name}`));
      await user.clickInDialog("End the freeze");
      await user.waitForText("Nothing is frozen.");
    });

    if (offered.length > 0) {
      test("the diff of the history", async () => {
        await user.open("/applications/retail/till?tab=history");
        await user.waitForText("value: first", ".diff");
        await user.waitForText("value: second", ".diff");
        assert.deepEqual(user.errors, []);
      });
    }
  });
}

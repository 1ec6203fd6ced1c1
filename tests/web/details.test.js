// Tests freezes, the audit search, and that views show what is true, with a real hub and two agents.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
const configMap = (name, data = {}) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data });
const find = (name) => fleet.api("GET", `${ARGO}/applications/${name}`).catch(() => undefined);
const freezes = async () => (await fleet.api("GET", `${WINDLASS_API}/freezes`)).items;
const receiver = createServer((_, response) => response.writeHead(503).end());
let browser;

const untilDeployed = (name, commit) =>
  until(async () => {
    const { sync, health } = (await find(name))?.status ?? {};
    return sync?.status === "Synced" && sync.revision.startsWith(commit) && health.status === "Healthy";
  });

/** Deploys objects with automated sync. */
async function deploy(name, objects, cluster = "berlin") {
  const commit = fleet.commit(name, objects);
  await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec: fleet.spec(name, cluster) });
  await untilDeployed(name, commit);
}

const setAutomated = (name, automated) => fleet.api("PATCH", `${ARGO}/applications/${name}`, { spec: { syncPolicy: { automated } } });

before(async () => {
  await fleet.start();
  await fleet.join("berlin", { ring: "canary" });
  await fleet.join("ohio", { ring: "fleet" });
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "login" } });
  await deploy("web", [...workload("web", "1.0"), ...workload("mail", "1.0")]);
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/");
  await admin.signIn(fleet.token);
});

afterEach(() => assert.deepEqual(admin.errors.splice(0), []));

after(async () => {
  await browser?.close();
  receiver.close();
  await fleet.stop();
});

test("a freeze is created by cluster labels, edited and ended", async () => {
  await deploy("till", [configMap("till")], "ohio");
  await admin.open("/settings?tab=freezes");
  await admin.press("New freeze");
  assert.ok(await admin.find("button", "Freeze").isDisabled());
  assert.doesNotMatch(await admin.page.innerText("dialog"), /Correct the input|Try again|Forecasting/);
  await admin.fill({ Reason: "sale", "Labels of the Applications": "ring=fleet" });
  await admin.waitForText("the freeze matches no Application", "dialog");
  assert.doesNotMatch(await admin.page.innerText("dialog"), /--/);
  await admin.fill({ "Labels of the Applications": "", "Labels of their clusters": "ring=fleet" });
  await admin.clickInDialog("Freeze");
  await admin.waitForText("It covers all Applications on clusters with the labels ring=fleet, until a user ends the freeze.");
  assert.deepEqual((await freezes())[0].applications, ["argocd/till"]);
  await admin.checkAccessibility("freezes");

  await admin.press("Edit", admin.row("sale"));
  await admin.fill({ "Labels of their clusters": "ring=canary", "Until (local time, optional)": "2099-01-02T08:00" });
  await admin.clickInDialog("Replace the freeze");
  await admin.waitForText(/ring=canary, until .*2099/);
  const [edited, ...others] = await freezes();
  assert.deepEqual([edited.applications, Date.parse(edited.until), others], [["argocd/web"], Date.parse("2099-01-02T08:00"), []]);
  await admin.press("End freeze");
  await admin.clickInDialog("End the freeze");
  await admin.waitForText("Nothing is frozen.");
});

test("the CLI freezes by cluster labels, and refuses a selector that matches nothing", async () => {
  assert.throws(() => fleet.shell("windlass freeze --reason x -l ring=canary"), /--cluster-selector.*--allow-empty/);
  assert.match(fleet.shell("windlass freeze --reason x -l ring=canary --allow-empty"), /frozen Applications: 0/);
  assert.match(fleet.shell("windlass freeze --reason x --cluster-selector ring=canary"), /frozen Applications: 1/);
  fleet.shell("windlass unfreeze --all");
});

test("the audit search covers all records, ignores case, and starts at the newest", async () => {
  await admin.open("/audit?before=2");
  await admin.find("searchbox", "Search objects").fill("APPLICATION argocd/WEB");
  await admin.find("searchbox", "User").fill("ADMIN");
  await admin.find("searchbox", "Action").fill("Create");
  await until(async () => (await admin.page.locator("tbody tr").count()) === 1);
  await admin.row("Application argocd/web").waitFor();
  await admin.fill({ To: "2020-01-01" });
  await admin.waitForText("No matching records.");
  await admin.fill({ To: new Date().toLocaleDateString("sv"), From: "2020-01-01" });
  await admin.row("Application argocd/web").waitFor();
});

test("the tree fits a laptop, and the Pod of one resource's log is not kept for another", async () => {
  await admin.page.setViewportSize({ width: 1280, height: 800 });
  await admin.open("/applications/web");
  await admin.page.locator(".tree li li li").first().waitFor();
  assert.ok(await admin.page.locator(".tree").evaluate((tree) => tree.scrollWidth <= tree.clientWidth));
  for (const link of [admin.page.locator("a.node[title=mail]").first(), admin.find("link", "Logs").first()]) {
    await admin.open("/applications/web?resource=apps/Deployment/web/web&part=logs&pod=web-1&container=web");
    await link.click();
    assert.doesNotMatch(admin.page.url(), /pod=|container=/);
  }
});

test("a failed dry run is not a failed sync, and diff titles have the namespace", async () => {
  await deploy("maps", [configMap("maps")]);
  await setAutomated("maps", null);
  const commit = fleet.commit("maps", [
    configMap("maps", { value: "2" }),
    { apiVersion: "none.example.com/v1", kind: "None", metadata: { name: "x" } },
  ]);
  await until(async () => (await find("maps")).status.sync.revision.startsWith(commit));
  await fleet.api("POST", "/api/v1/applications/maps/sync", { dryRun: true });
  await admin.open("/applications/maps?tab=diff");
  await admin.waitForText("The dry run failed, and changed nothing");
  await admin.waitForText("ConfigMap maps/maps", ".diff");
  assert.doesNotMatch(await admin.page.innerText("main"), /SyncFailed|sync failed/);
});

test("a notice counts the resources that it does not name", async () => {
  const names = Array.from({ length: 23 }, (_, index) => `old-${index}`);
  await deploy("many", [configMap("kept"), ...names.map((name) => configMap(name))]);
  await setAutomated("many", { prune: false });
  fleet.commit("many", [configMap("kept")]);
  await admin.open("/applications/many");
  await admin.waitForText(/ConfigMap old-\d+ and 3 more$/, ".notice");
});

test("All selects only the resources that the filter shows", async () => {
  await admin.open("/applications/web");
  await admin.press("Sync");
  await admin.press("None");
  await admin.find("searchbox", "Filter resources").fill("mail");
  await admin.press("All");
  await admin.waitForText("2 of 4 selected", "dialog");
  await admin.clickInDialog("Cancel");
});

test("a step whose failure was skipped is not shown as done", async () => {
  const first = fleet.commit("shop", workload("shop", "1.0"));
  const steps = ["canary", "fleet"].map((name) => ({ name, clusters: { matchLabels: { ring: name } }, soak: "0s" }));
  steps[1].approval = true;
  const spec = { minReady: "0s", onFailure: "pause", steps };
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "rings" }, { spec });
  const template = { metadata: { name: "shop-{{name}}" }, spec: fleet.spec("shop", "{{name}}") };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "shop" }, { spec: { generators: [{ clusters: {} }], template } });
  for (const name of ["shop-berlin", "shop-ohio"]) await untilDeployed(name, first);
  await fleet.api("PATCH", `${ARGO}/applicationsets/shop`, { metadata: { annotations: { "windlass.io/rollout-policy": "rings" } } });
  fleet.commit("shop", workload("shop", "bad"));
  await admin.open("/applicationsets/shop");
  const canary = admin.page.locator("li.card", { has: admin.find("heading", "canary") });
  await admin.waitForText("1 failed", "li.card");
  fleet.shell("windlass rollout skip shop");
  await canary.locator(".status.warn", { hasText: "Skipped" }).waitFor();
});

test("an undeleted Application whose directory is gone names that cause", async () => {
  const commits = ["kept", "gone"].map((name) => fleet.commit(`teams/${name}`, [configMap(name)]));
  const generators = [{ git: { repoURL: fleet.repoURL, revision: "HEAD", directories: [{ path: "teams/*" }] } }];
  const template = { metadata: { name: "{{path.basename}}" }, spec: fleet.spec("{{path}}", "berlin", "teams") };
  const metadata = { name: "teams", annotations: { "windlass.io/deletion-budget": "unlimited", "windlass.io/undelete-hold": "0s" } };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", metadata, { spec: { generators, template } });
  await untilDeployed("gone", commits[1]);
  fleet.shell("rm -r gitops/teams/gone");
  fleet.commit("other", []);
  await until(async () => !(await find("gone")));
  await fleet.api("POST", `${ARGO}/applicationsets/teams/undelete`, { applications: ["gone"] });
  await admin.open("/applications/gone");
  await admin.waitForText("It was undeleted, which does not bring back a removed directory or cluster");
});

test("the filter Failed includes a delivery that is retried", async () => {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const data = {
    "service.webhook.busy": `url: http://127.0.0.1:${receiver.address().port}`,
    "template.hello": "webhook: {busy: {method: POST, body: hello}}",
    "trigger.always": "[{when: 'true', send: [hello]}]",
  };
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-notifications-cm" }, { data });
  const annotations = { "notifications.argoproj.io/subscribe.always.busy": "" };
  await fleet.create(`${ARGO}/applications`, "Application", { name: "loud", annotations }, { spec: fleet.spec("maps", "ohio") });
  await admin.open("/notifications?status=Failed");
  await admin.row("Retrying").filter({ hasText: "503" }).waitFor();
});

test("a child Application is opened from its parent's tree, where it cannot be edited", async () => {
  fleet.commit("child", [configMap("child")]);
  const metadata = { name: "child", namespace: "argocd" };
  fleet.commit("root", [{ apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec: fleet.spec("child", "berlin") }]);
  await fleet.create(`${ARGO}/applications`, "Application", { name: "root" }, { spec: fleet.spec("root", "in-cluster", "argocd") });
  await admin.open("/applications/root");
  await admin.page.locator(".tree li li a.node").waitFor();
  await admin.press("Actions for Application child");
  await admin.menuItem("Sync").waitFor();
  assert.deepEqual(await admin.page.getByRole("menuitem").allInnerTexts(), ["Sync", "Open"]);
  await admin.menuItem("Open").click();
  await admin.find("heading", "child").waitFor();
});

test("the editor keeps lines of any script, and the form refuses an invalid namespace", async () => {
  const data = { text: "Grüße\n東京 🚀\u3000\n", breaks: "a\u2028b\nc" };
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "greeting" }, { data });
  await admin.open("/settings?tab=configuration");
  await admin.press("Edit", admin.row("greeting"));
  const editor = admin.find("textbox", "YAML");
  assert.match(await editor.inputValue(), /text: \|\n {4}Grüße\n {4}東京 🚀/);
  await editor.fill((await editor.inputValue()).replace("\ndata:\n", "\ndata:\n  added: x\n"));
  await admin.clickInDialog("Save");
  assert.deepEqual((await fleet.api("GET", `${CONFIG_MAPS}/greeting`)).data, { ...data, added: "x" });

  await admin.open("/applications");
  await admin.press("New application");
  for (const [Namespace, isValid] of Object.entries({ "My Shop": false, "shop-": false, "my-shop2": true })) {
    await admin.fill({ Namespace });
    assert.equal(await admin.page.getByLabel("Namespace", { exact: true }).evaluate((input) => input.checkValidity()), isValid, Namespace);
  }
  await admin.clickInDialog("Cancel");
});

test("the sign-in page explains that the password was changed", async () => {
  await fleet.api("PUT", "/api/v1/account/password", { name: "kim", newPassword: "first password" });
  const kim = await new BrowserUser().openTab(browser, fleet);
  await kim.open("/settings?tab=accounts");
  await kim.fill({ Username: "kim", Password: "first password" });
  await kim.press("Sign in");
  await kim.press("Set password");
  const next = "second password";
  await kim.fill({ "Current password or initial token": "first password", "New password": next, "Confirm new password": next });
  await kim.press("Save");
  await kim.waitForText(/password was changed/, "main.login");
});

// Tests the tasks of a working day that concern lists, blockers, rollouts and resources. An administrator and a tenant each do all tasks in
// the browser, in their own project. The tasks of one user run in order.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, afterEach, before, describe, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const [admin, tenant, reader] = [new BrowserUser(), new BrowserUser(), new BrowserUser()];
const configMap = (name, value = "1") => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data: { value } });
const statusOf = async (name) => (await fleet.api("GET", `${ARGO}/applications/${name}`).catch(() => ({}))).status;
const tokens = new Map();
const apiAs = (user, ...request) => fleet.api.call({ ...fleet, token: tokens.get(user) }, ...request);
let browser;

/** Waits until an Application is synced and healthy at a commit. */
const untilDeployed = (name, commit) =>
  until(async () => {
    const { sync, health } = (await statusOf(name)) ?? {};
    return sync?.status === "Synced" && sync.revision.startsWith(commit) && health?.status === "Healthy";
  });

before(async () => {
  await fleet.start();
  await fleet.join("staging", { ring: "staging" });
  await fleet.join("production", { ring: "production" });
  const steps = [
    { name: "staging", clusters: { matchLabels: { ring: "staging" } }, soak: "0s" },
    { name: "production", approval: true, soak: "0s" },
  ];
  const policy = { spec: { minReady: "0s", steps } };
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "careful" }, policy);
  for (const name of ["bank", "retail"]) {
    const destinations = [{ name: "*", namespace: `${name}-*` }];
    const spec = { sourceRepos: ["*"], destinations, clusterResourceWhitelist: [{ group: "", kind: "Namespace" }] };
    await fleet.create(`${ARGO}/appprojects`, "AppProject", { name }, { spec });
  }
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "apiKey", "accounts.lee": "apiKey" } });
  const rules = ["applications, *", "applicationsets, *", "logs, get"].map((rule) => `p, kim, ${rule}, retail/*, allow`);
  const data = { "policy.csv": [...rules, "g, lee, role:readonly"].join("\n") };
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data });
  const tokenOf = async (name) => (await fleet.api("POST", `/api/v1/account/${name}/token`, { name })).token;
  browser = await launch();
  for (const [user, token] of [
    [admin, fleet.token],
    [tenant, await tokenOf("kim")],
    [reader, await tokenOf("lee")],
  ]) {
    tokens.set(user, token);
    await user.openTab(browser, fleet);
    await user.open("/settings");
    await user.signIn(token);
  }
});

afterEach(() => {
  for (const user of [admin, tenant, reader]) assert.deepEqual(user.errors.splice(0), []);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

/** Defines the tasks for a user who works in `project`. */
function workingDay(user, project) {
  const [mail, shop] = [`${project}-mail`, `${project}-shop`];
  const specOf = (path, cluster) => ({ ...fleet.spec(path, cluster), project });
  const step = (name) => user.page.locator(".pipeline li", { has: user.find("heading", name) });
  const hasText = (locator, text) => locator.filter({ hasText: text }).waitFor();
  /** Checks a view once, because both users get the same layout. */
  const check = (name) => user === admin && user.checkAccessibility(name);

  /** Filters the list by a blocker, and opens the only Application that has it. It must show the commit that is deployed. */
  async function findBy(blocker, name, deployed) {
    await user.open(`/applications?proj=${project}`);
    await user.press("Blocker filter");
    await user.find("checkbox", blocker).click();
    await user.page.keyboard.press("Escape");
    await hasText(user.row(name), new RegExp(`${blocker}.*${deployed}`));
    await until(async () => (await user.page.locator("tbody tr").count()) === 1);
    await user.follow(name);
  }

  const setMailPolicy = (automated) => fleet.api("PATCH", `${ARGO}/applications/${mail}`, { spec: { syncPolicy: { automated } } });

  test("find the change that awaits a sync, and sync it", async () => {
    const first = fleet.commit(mail, [configMap("kept"), configMap("old")]);
    await fleet.create(`${ARGO}/applications`, "Application", { name: mail }, { spec: specOf(mail, "staging") });
    await untilDeployed(mail, first);
    await setMailPolicy(null);
    const second = fleet.commit(mail, [configMap("kept", "2"), configMap("old")]);
    await findBy("Awaiting sync", mail, first);
    await reader.open(`/applications/${mail}`);
    await reader.waitForText(`ask a user with the permission to run windlass app sync argocd/${mail}`);
    assert.equal(await reader.find("button", "Sync now").count(), 0);
    await user.press("Sync now");
    await user.waitForText(/^Updated$/, ".forecast");
    await user.clickInDialog("Sync now");
    await untilDeployed(mail, second);
  });

  test("prune a resource that Git no longer contains", async () => {
    await setMailPolicy({ prune: false });
    const commit = fleet.commit(mail, [configMap("kept", "2")]);
    await user.press("Sync and prune");
    await user.waitForText(/^Deleted$/, ".forecast");
    await user.clickInDialog("Sync and prune");
    await untilDeployed(mail, commit);
    await until(async () => (await statusOf(mail)).resources.length === 1);
  });

  test("find a frozen Application, and end the freeze", async () => {
    const before = (await statusOf(mail)).history.at(-1).revision.slice(0, 7);
    await apiAs(user, "POST", `${WINDLASS_API}/freezes`, { reason: "stocktaking", project });
    const commit = fleet.commit(mail, [configMap("kept", "3")]);
    await until(async () => (await statusOf(mail)).sync.revision.startsWith(commit));
    await findBy("Frozen", mail, before);
    for (const verb of ["Sync", "Delete"]) {
      await user.press(verb);
      await user.waitForText(/freeze|frozen/i, ".forecast .notice.bad");
      await user.clickInDialog("Cancel");
    }
    await reader.open(`/applications/${mail}`);
    await reader.waitForText("To end the freeze, ask");
    assert.equal(await reader.find("button", /^(Override|End freeze)$/).count(), 0);
    await user.pick("Override", "End the freeze");
    await user.waitForText("lets their waiting changes deploy", "dialog");
    await user.clickInDialog("End the freeze");
    await untilDeployed(mail, commit);
  });

  test("see that a broken kustomization is failing, and what still runs", async () => {
    const before = (await statusOf(mail)).history.at(-1).revision.slice(0, 7);
    writeFileSync(`${fleet.folder}/gitops/${mail}/kustomization.yaml`, "resources: [missing.yaml]\n");
    fleet.commit(mail, [configMap("kept", "3")]);
    await user.open("/applications?view=tiles");
    await hasText(user.page.locator(".tile.bad", { hasText: mail }), before);
  });

  test("approve a rollout from its ApplicationSet", async () => {
    const first = fleet.commit(shop, workload("shop", "1.0"));
    const template = { metadata: { name: `${shop}-{{env}}` }, spec: specOf(shop, "{{env}}") };
    const generators = [{ list: { elements: [{ env: "staging" }, { env: "production" }] } }];
    await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: shop }, { spec: { generators, template } });
    for (const env of ["staging", "production"]) await untilDeployed(`${shop}-${env}`, first);
    await fleet.api("PATCH", `${ARGO}/applicationsets/${shop}`, { metadata: { annotations: { "windlass.io/rollout-policy": "careful" } } });
    // The list is open before the commit, so the watch must report the blocker.
    await user.open("/applications");
    await hasText(user.row(`${shop}-production`), first);
    const second = fleet.commit(shop, workload("shop", "2.0"));
    await hasText(user.row(`${shop}-production`), new RegExp(`Awaiting approval.*${first}`));
    await check("blockers-in-list");
    await user.follow(`${shop}-production`);
    await user.find("button", "Approve").waitFor();
    assert.match(await user.find("link", "Open the rollout").getAttribute("href"), new RegExp(`^/rollouts/argocd/${shop}-`));
    await user.follow(shop);
    await hasText(step("staging"), new RegExp(`1 of 1 verified.*Running${second}`));
    await hasText(step("production"), new RegExp(`Running${first}.*Waiting${second}This rollout waits for an approval`));
    const [left, right] = [await step("staging").boundingBox(), await step("production").boundingBox()];
    assert.ok(left.y === right.y && left.x < right.x);
    await user.press("More");
    await user.waitForText("All remaining steps will be updated at once", "[role=menu]");
    assert.equal(await user.menuItem("Approve").count(), 0);
    assert.equal(await user.find("button", /Promote/i).count(), 0);
    await check("set-rollout");
    await user.page.keyboard.press("Escape");
    await user.press("Approve");
    await user.clickInDialog("Approve");
    await untilDeployed(`${shop}-production`, second);
  });

  test("see what runs after a rollback, and the risk of its override", async () => {
    const good = (await statusOf(`${shop}-staging`)).sync.revision.slice(0, 7);
    const bad = fleet.commit(shop, workload("shop", "bad"));
    await user.open(`/applicationsets/${shop}`);
    await hasText(user.page.locator("wl-rollout-summary"), new RegExp(`Rollout ${bad}RolledBack`));
    await hasText(user.row(`${shop}-staging`), new RegExp(`Healthy.*Rolled back.*${good}`));
    await check("set-rolled-back");
    await user.follow("Images");
    for (const name of ["staging", "production"]) await hasText(step(name), /Running.*shop2\.0.*Stopped.*shopbad/);
    await user.open(`/applicationsets/${shop}`);
    await user.follow(`${shop}-staging`, user.page.getByRole("table"));
    await user.waitForText("Next step: fix or revert the commit");
    await user.press("Override");
    await check("blocker-override");
    await user.menuItem("Sync anyway").click();
    await user.waitForText("This deploys a revision that has failed", "dialog");
    assert.equal(await user.page.getByRole("dialog").getByRole("checkbox").count(), 0);
    await check("override-dialog");
    // An override applies only to the blocker that its dialog shows.
    await untilDeployed(`${shop}-staging`, fleet.commit(shop, workload("shop", "3.0")));
    await user.press("Sync anyway", user.page.getByRole("dialog"));
    await user.waitForText("The blocker changed after this dialog was opened", "dialog");
    await user.clickInDialog("Cancel");
  });

  test("deploy a revision again that a user has rolled back", async () => {
    await user.open(`/applicationsets/${shop}`);
    await user.pick("More", "Roll back");
    await user.clickInDialog("Roll back");
    await hasText(user.row(`${shop}-staging`), "Rolled back");
    await hasText(user.page.locator("wl-rollout-summary"), "RolledBack");
    await user.follow(`${shop}-staging`, user.page.getByRole("table"));
    await user.pick("Override", "Sync anyway");
    await user.clickInDialog("Sync anyway");
    await user.waitForStatus("Synced");
  });

  test("tell an aborted rollout from one that was rolled back", async () => {
    const commit = fleet.commit(shop, workload("shop", "4.0"));
    await user.open(`/applicationsets/${shop}`);
    await hasText(step("production"), `${commit}This rollout waits for an approval`);
    await user.pick("More", "Abort");
    await user.clickInDialog("Abort");
    await hasText(user.row(`${shop}-production`), "Rollout aborted");
    await hasText(step("staging"), /^stagingDone/);
    await user.pick("More", "Roll back");
    await user.clickInDialog("Roll back");
    await hasText(step("staging"), /^stagingRolledBack/);
  });

  test("read logs, scale, sync and delete from the menu of a resource", async () => {
    const name = `${project}-cart`;
    const commit = fleet.commit(name, [...workload("cart", "1.0"), ...Array.from({ length: 120 }, (_, at) => configMap(`map-${at}`))]);
    await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec: specOf(name, "staging") });
    await untilDeployed(name, commit);
    await fleet.api("PATCH", `${ARGO}/applications/${name}`, { spec: { syncPolicy: { automated: null } } });
    await user.open(`/applications/${name}?search=cart`);
    await user.pick("Actions for Deployment cart", "Logs");
    await user.waitForText("request served");
    await user.press("Close");
    await user.press("Actions for Deployment cart");
    await user.menuItem("Scale").waitFor();
    await check("resource-menu");
    await user.menuItem("Scale").click();
    await user.fill({ replicas: "1" });
    await user.clickInDialog("Run");
    await user.waitForStatus("OutOfSync");

    await user.open(`/applications/${name}`);
    await user.choose("Layout", "list");
    await user.waitForText(/^1–100 of 12\d$/);
    await hasText(user.page.locator("tbody tr").first(), /cartDeployment.*OutOfSync/);
    await check("resource-list");
    await user.pick("Actions for Deployment cart", "Sync");
    await user.clickInDialog("Sync");
    await user.waitForStatus("Synced");
    await user.fill({ "Search resources": "map-119" });
    await user.pick("Actions for ConfigMap map-119", "Delete");
    await user.clickInDialog("Delete");
    await hasText(user.row("map-119"), "OutOfSync");

    await reader.open(`/applications/${name}?search=cart`);
    await reader.press("Actions for Service cart");
    await reader.waitForText("No actions are available to you");
  });
}

describe("an administrator", () => workingDay(admin, "bank"));
describe("a tenant", () => workingDay(tenant, "retail"));

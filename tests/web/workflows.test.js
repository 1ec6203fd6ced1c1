// End-to-end tests of the web UI, starting from an empty hub. The tests run in order, and each depends on the state left by earlier ones.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { APPLICATION_COLUMN } from "../../hub/ui/lib/status.js";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const HOSTILE = `<img src=x onerror="alert(1)"></pre><script>alert(2)</script>`;
const fleet = new Fleet();
const admin = new BrowserUser();
/** The HTTP endpoint that the rollout's check requests. */
const shop = createServer((_, response) => response.end("ok"));
const stored = (name) => fleet.api("GET", `${ARGO}/applications/${name}`);
let browser;
let hasFailed = false;

before(async () => {
  await once(shop.listen(0, "127.0.0.1"), "listening");
  await fleet.start();
  browser = await launch();
  await admin.openTab(browser, fleet);
});

after(async () => {
  shop.close();
  await browser?.close();
  await fleet.stop();
});

/** Defines a test that is skipped if an earlier one failed, and that fails on any browser or accessibility error. */
function sequentialTest(name, body) {
  test(name, async (context) => {
    if (hasFailed) return context.skip("an earlier test failed");
    await body().catch(async (error) => {
      hasFailed = true;
      context.diagnostic(`${admin.errors.join("\n")}\npage text: ${(await admin.page.innerText("body")).replace(/\s+/g, " ")}`);
      throw error;
    });
    assert.deepEqual(admin.errors.splice(0), []);
  });
}

sequentialTest("signing in opens the requested URL", async () => {
  await admin.open("/auth/callback?error=access_denied");
  await admin.waitForText("access_denied", "[role=alert]");
  await admin.open("/rollouts");
  await admin.fill({ Username: "admin", Password: "wrong" });
  await admin.press("Sign in");
  await admin.waitForText(/./, "[role=alert]");
  await admin.checkAccessibility("login");
  await admin.signIn(fleet.token);
  await admin.waitForText("No rollouts yet");
  assert.deepEqual(await admin.page.evaluate(() => [document.cookie, localStorage.length, sessionStorage.length]), ["", 0, 0]);
});

sequentialTest("the UI reads each Application column at the index that the hub uses", async () => {
  const { columnDefinitions } = await admin.page.evaluate(async (path) => {
    const headers = { Accept: "application/json;as=Table;g=meta.k8s.io;v=v1" };
    return (await fetch(path, { headers })).json();
  }, `${ARGO}/applications?includeObject=Summary`);
  const camelCase = (name) => name[0].toLowerCase() + name.slice(1).replaceAll(" ", "");
  assert.deepEqual(APPLICATION_COLUMN, Object.fromEntries(columnDefinitions.map(({ name }, index) => [camelCase(name), index])));
});

sequentialTest("the first cluster joins with the command that the UI shows", async () => {
  await admin.follow("Fleet");
  await admin.waitForText("No clusters yet");
  await admin.checkAccessibility("empty");
  await admin.press("Add cluster");
  await admin.fill({ Name: "berlin", Labels: "region=eu ring=production" });
  await admin.clickInDialog("Add");
  fleet.startAgent(await admin.page.innerText("dialog pre"));
  await admin.checkAccessibility("join");
  await admin.clickInDialog("Close");
  await admin.follow(/^berlin/);
  await admin.waitForStatus("Connected");
  await admin.waitForText("simulated");
  await admin.waitForText("Agent", "dl");
  await fleet.join("dublin", { region: "eu", ring: "canary" }, `--endpoint shop=http://127.0.0.1:${shop.address().port}`);
  await fleet.join("ohio", { region: "us", ring: "production" });
});

sequentialTest("an Application is created, diffed, dry-run and synced", async () => {
  fleet.commit("billing", workload("billing", "1.0"));
  await admin.follow("Applications");
  await admin.press("New application");
  await admin.fill({ Name: "billing", Repository: fleet.repoURL, "Path or chart": "billing", Cluster: "berln", Namespace: "billing" });
  await admin.press("Create");
  await admin.waitForText("Cluster “berln” does not exist");
  await admin.fill({ Cluster: "berlin", "Path or chart": "biling" });
  await admin.press("Create");
  await admin.waitForText("biling", "dialog [role=alert]");
  await admin.fill({ "Path or chart": "billing" });
  await admin.checkAccessibility("create");
  await admin.clickInDialog("Create");
  await admin.waitForStatus("Missing");
  await admin.follow("Diff");
  await admin.waitForText("billing:1.0", "ins");
  await admin.follow("Operation");
  await admin.press("Sync");
  await admin.find("checkbox", /^Dry run/).check();
  await admin.page.getByText("More options").click();
  await admin.checkAccessibility("sync");
  await admin.clickInDialog("Sync");
  await admin.waitForText(/Dry run\s*Succeeded/, "main");
  assert.equal((await stored("billing")).status.health.status, "Missing");
  await admin.press("Sync");
  await admin.clickInDialog("Sync");
  await admin.waitForStatus("Healthy");
  await admin.checkAccessibility("operation");
});

sequentialTest("the tree leads to Pods, logs, events, manifests and actions", async () => {
  await admin.open("/applications/billing");
  await admin.follow(/^Pod/);
  const pod = admin.find("region", /^Pod /);
  await admin.waitForText("kind: Pod");
  await admin.follow("Events", pod);
  await pod.getByRole("table").waitFor();
  await admin.follow("Logs", pod);
  await admin.waitForText("request served");
  const log = await admin.page.innerText(".log");
  await admin.checkAccessibility("logs");
  await until(async () => (await admin.page.innerText(".log")).length > log.length);
  await admin.press("Delete", pod);
  await admin.clickInDialog("Delete");
  await admin.page.keyboard.press("Escape");
  await admin.page.locator(".split section").waitFor({ state: "detached" });
  await admin.follow(/^Service/);
  await admin.press("Close");
  await admin.page.locator(".node:focus").waitFor();
  await admin.follow(/^Deployment/);
  await admin.waitForText("readyReplicas: 2");
  await admin.checkAccessibility("resource");
  await admin.press("Scale");
  await admin.fill({ replicas: "3" });
  await admin.clickInDialog("Run");
  await admin.waitForStatus("OutOfSync");
  await admin.follow("Diff", admin.find("region", /^Deployment /));
  await admin.waitForText("replicas: 3", "del");
  await admin.choose("Kind", "Service");
  await until(async () => (await admin.page.locator(".node").count()) === 1);
  await admin.open("/applications/argocd/billing?view=tree&resource=&node=apps%2FDeployment%2Fbilling%2Fbilling%2F0&tab=diff");
  await admin.waitForText("replicas: 3", "del");
});

sequentialTest("a bad commit is shown as failing, diagnosed and rolled back", async () => {
  const good = (await stored("billing")).status.sync.revision.slice(0, 7);
  await admin.follow("Fleet");
  fleet.commit("billing", workload("billing", "bad"), "Charge in cents\n\nFloats lose money.");
  await fleet.api("PATCH", `${ARGO}/applications/billing`, { spec: fleet.spec("billing", "berlin") });
  await admin.waitForText("1 of 1 failing");
  await admin.checkAccessibility("fleet");
  await admin.follow(/^berlin/);
  await admin.waitForText("Last seen");
  await admin.checkAccessibility("cluster");
  await admin.follow("billing");
  await admin.waitForText(/billing\S* is Degraded/);
  await admin.page.getByText("Charge in cents").click();
  await admin.waitForText("Floats lose money.");
  await admin.checkAccessibility("tree");
  await admin.follow("See what changed");
  await admin.waitForText("billing:bad", "ins");
  await admin.waitForText("billing:1.0", "del");
  await admin.waitForText(/Charge in cents Test, just now/, "table");
  await admin.checkAccessibility("history");
  await admin.press("Roll back", admin.row(good).first());
  await admin.clickInDialog("Roll back");
  await admin.waitForStatus("Healthy");
  await admin.waitForText("The latest revision has failed or was rolled back");
});

sequentialTest("a rollout soaks, and each decision button takes effect", async () => {
  fleet.commit("shop", workload("shop", "1.0"));
  const canary = {
    name: "canary",
    clusters: { matchLabels: { ring: "canary" } },
    soak: "1h",
    checks: [{ name: "smoke", endpoint: "shop", path: "/" }],
  };
  const steps = [canary, { name: "fleet", approval: true, soak: "1h", maxFailures: 1 }];
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "careful" }, { spec: { steps } });
  const template = { metadata: { name: "shop-{{name}}" }, spec: fleet.spec("shop", "{{name}}") };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "shop" }, { spec: { generators: [{ clusters: {} }], template } });
  await admin.follow("ApplicationSets");
  await admin.waitForText("3 of 3");
  await admin.checkAccessibility("sets");
  await fleet.api("PATCH", `${ARGO}/applicationsets/shop`, { metadata: { annotations: { "windlass.io/rollout-policy": "careful" } } });
  const commit = fleet.commit("shop", workload("shop", "2.0"), "A faster basket");
  const openRollout = () => admin.follow("shop", admin.row(commit).filter({ hasText: "Progressing" }));
  const decide = async (verb, phase) => {
    await (["Approve", "Resume"].includes(verb) ? admin.press(verb) : admin.pick("More", verb));
    await admin.clickInDialog(verb);
    if (phase) await admin.waitForStatus(phase);
  };
  await admin.follow(/^Rollouts/);
  await admin.checkAccessibility("rollouts");
  await openRollout();
  for (const text of [/^5\d:\d\d$/, "Within limits", "Next step: fleet", "1 failure allowed", "A faster basket"])
    await admin.waitForText(text);
  await admin.checkAccessibility("rollout");
  assert.equal(await admin.find("button", "Approve").count(), 0);
  await decide("Pause", "Paused");
  await decide("Resume", "Progressing");
  await decide("Promote", "Paused");
  for (const text of ["waits for an approval", "Changes that an approval deploys", "2 Applications:"]) await admin.waitForText(text);
  await admin.waitForText("+ is this rollout");
  await admin.checkAccessibility("approval");
  await decide("Approve", "Progressing");
  await decide("Roll back", "RolledBack");
  await admin.waitForText("Next step: fix or revert the commit.");
  await admin.follow("Fleet");
  await admin.waitForText("Rollbacks");
  await admin.follow("shop", admin.row(commit).filter({ hasText: "RolledBack" }));
  await decide("Retry");
  await openRollout();
  await decide("Abort", "Aborted");
  await admin.press("More");
  await admin.menuItem("Retry").waitFor();
  assert.equal(await admin.menuItem("Pause").count(), 0);
  await fleet.shell("windlass rollout pause shop");
  await admin.waitForStatus("Aborted, paused");
  await admin.follow("Fleet");
  await admin.row("shop").filter({ hasText: "Aborted, paused" }).locator("td.prose", { hasText: /\S/ }).waitFor();
  await admin.follow("shop");
  await decide("Resume", "Aborted");
});

sequentialTest("the Skip dialog names the Applications to skip", async () => {
  await fleet.create(
    `${WINDLASS_API}/namespaces/argocd/rolloutpolicies`,
    "RolloutPolicy",
    { name: "stops" },
    { spec: { onFailure: "pause" } },
  );
  fleet.commit("cart", workload("cart", "bad"));
  const metadata = { name: "cart", annotations: { "windlass.io/rollout-policy": "stops" } };
  await fleet.create(`${ARGO}/applications`, "Application", metadata, { spec: fleet.spec("cart", "ohio") });
  await admin.follow(/^Rollouts/);
  await admin.follow("cart");
  // A failure that appears after the forecast would refuse the decision.
  await until(async () => {
    await admin.pick("More", "Skip");
    await admin.waitForText("passes without having verified", "dialog");
    if (/is Degraded on|has failed on/.test(await admin.page.getByRole("dialog").innerText())) return true;
    await admin.clickInDialog("Cancel");
    return false;
  });
  await admin.waitForText("Will be skipped: cart.", "dialog");
  await admin.clickInDialog("Skip");
  await admin.waitForStatus("Succeeded");
  await fleet.api("DELETE", `${ARGO}/applications/cart`);
});

sequentialTest("the deletion safeguard requires approval, and deleted Applications can be undeleted", async () => {
  // The deletions must reach the safeguard, and not wait for a rollout first.
  const annotations = { "windlass.io/gate-deletions": "false" };
  await fleet.api("PATCH", `${WINDLASS_API}/namespaces/argocd/rolloutpolicies/careful`, { metadata: { annotations } });
  const generators = [{ clusters: { selector: { matchLabels: { ring: "canary" } } } }];
  await admin.open("/applicationsets/shop?tab=generators");
  await admin.press("Edit");
  const text = await admin.page.inputValue("textarea");
  for (const [from, to, expected] of [
    ["shop-{{name}}", "same", "duplicate name"],
    ["namespace: shop", "namespace: moved", "change the destination or project of 3 Applications"],
  ]) {
    await admin.fill({ YAML: text.replaceAll(from, to) });
    await admin.press("Check");
    await admin.waitForText(expected, "dialog");
  }
  await admin.fill({ YAML: text.replace(/\n {2}generators:\n.*/, `\n  generators: ${JSON.stringify(generators)}`) });
  await admin.press("Check");
  await admin.waitForText("Blocked by the deletion safeguard", ".forecast");
  // The first write has an outdated resource version, as it has after a concurrent status update.
  let writes = 0;
  await admin.page.route("**/actions", (route) => {
    if (writes++ > 0) return route.fallback();
    return route.fallback({
      postData: route
        .request()
        .postData()
        .replace(/(resourceVersion: \\")\d+/, (_, name) => `${name}1`),
    });
  });
  await admin.clickInDialog("Save anyway");
  await admin.page.unroute("**/actions");
  assert.ok(writes > 1);
  await admin.waitForStatus("Approval required");
  await admin.waitForText("generators[0].clusters");
  await admin.checkAccessibility("deletion-approval");
  await admin.press("Approve");
  await admin.waitForText("shop-ohio", ".forecast");
  await admin.clickInDialog("Approve");
  await admin.waitForText(/for [45]:\d\d/, "table");
  await admin.press("Undelete all that are still running");
  await admin.clickInDialog("Undelete");
  assert.equal((await stored("shop-ohio")).metadata.deletionTimestamp, undefined);
});

sequentialTest("shortcuts and filters find Applications, and bulk actions ignore hidden ones", async () => {
  for (const name of ["job-a", "job-b", "job-kept"]) {
    const spec = { ...fleet.spec("shop", "ohio", name), syncPolicy: { syncOptions: ["CreateNamespace=true"] } };
    await fleet.create(`${ARGO}/applications`, "Application", { name, labels: { old: String(name !== "job-kept") } }, { spec });
  }
  await admin.page.keyboard.type("ga?");
  await admin.waitForText("Go to Fleet");
  await admin.clickInDialog("Close");
  await admin.waitForText("job-kept");
  await admin.find("link", "job-kept").focus();
  await fleet.create(`${ARGO}/applications`, "Application", { name: "ahead" }, { spec: fleet.spec("shop", "nowhere") });
  await admin.waitForText("ahead");
  assert.equal(await admin.page.innerText(":focus"), "job-kept");
  await admin.find("checkbox", "Select all").check();
  await admin.checkAccessibility("applications");
  await admin.choose("View", "tiles");
  await admin.find("heading", "Applications").click();
  await admin.checkAccessibility("tiles");
  await admin.page.keyboard.type("/job old=true");
  await admin.waitForText("2 selected");
  await admin.press("Refresh");
  await admin.waitForText("Requested a refresh of 2 applications");
  await admin.press("Sync");
  await admin.clickInDialog("Sync");
  await admin.press(/^Sync filter/);
  await admin.find("checkbox", "Synced").click();
  await admin.page.reload();
  await admin.waitForText("2 of 8");
  await admin.find("checkbox", "Select all").check();
  await admin.press("Delete");
  await admin.fill({ "Type “2 applications” to confirm": "2 applications" });
  await admin.clickInDialog("Delete");
  await admin.waitForText("0 of 6");
  assert.equal((await stored("job-kept")).status.operationState, undefined);
});

sequentialTest("HTML in API data is rendered as text", async () => {
  fleet.commit("odd", [{ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "odd" }, data: { page: `${HOSTILE}\nmore` } }], HOSTILE);
  await fleet.create(
    `${ARGO}/applications`,
    "Application",
    { name: "odd" },
    { spec: { ...fleet.spec("odd", "ohio"), info: [{ name: HOSTILE, value: "javascript:alert(3)" }] } },
  );
  await fleet.create(`${ARGO}/applications`, "Application", { name: "lost" }, { spec: fleet.spec("odd", HOSTILE) });
  for (const [path, where] of [
    ["", "td"],
    ["/lost", "dd"],
    ["/odd", "wl-commit"],
    ["/argocd/odd?resource=/ConfigMap/odd/odd&part=desired", "pre"],
  ]) {
    await admin.open(`/applications${path}`);
    await admin.waitForText(HOSTILE, where);
    assert.equal(await admin.page.locator("main :is(img, script, [href^=javascript])").count(), 0);
  }
});

sequentialTest("the editor preserves every string, shows validation errors and detects conflicts", async () => {
  const texts = [
    "no",
    "1e3",
    "010",
    "",
    " a",
    "a: b",
    "a #b",
    "a\n  b\n\nc\n",
    "a\nb",
    "a\n\n",
    "a\n \n---\nb",
    "\ta\r\n",
    "~",
    "é\u2028\u0085😀",
    "2026-01-01",
    HOSTILE,
  ];
  const data = Object.fromEntries(texts.entries());
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "texts" }, { data });
  await admin.open("/settings?tab=configuration");
  await admin.press("Edit", admin.row("texts"));
  const text = await admin.page.inputValue("textarea");
  await admin.fill({ YAML: `${text}typo: 1\n` });
  await admin.press("Check");
  await admin.waitForText('unknown field "typo"');
  await admin.checkAccessibility("editor");
  await admin.fill({ YAML: `${text}  more: words\n` });
  await admin.clickInDialog("Save");
  assert.deepEqual((await fleet.api("GET", `${CONFIG_MAPS}/texts`)).data, { ...data, more: "words" });
  await admin.press("Edit", admin.row("texts"));
  await admin.waitForText("Edit texts");
  await fleet.api("PATCH", `${CONFIG_MAPS}/texts`, { data: { more: "concurrent edit" } });
  await admin.press("Save");
  await admin.waitForText("was modified while you were editing it");
  await admin.clickInDialog("Cancel");
});

sequentialTest("a stored setting that has no effect is reported", async () => {
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cmd-params-cm" }, { data: { "server.insecure": "true" } });
  await admin.open("/settings?tab=configuration");
  await admin.waitForText("server.insecure", "wl-setting-warnings");
  await fleet.api("DELETE", `${CONFIG_MAPS}/argocd-cmd-params-cm`);
  await admin.open("/settings?tab=configuration");
});

sequentialTest("projects, policies and repositories can be configured", async () => {
  await admin.follow("Projects");
  await admin.press("New project");
  await admin.clickInDialog("Save");
  await admin.waitForText("team-*");
  await admin.checkAccessibility("projects");
  await admin.open("/settings/projects/team");
  await admin.waitForText("team-*");
  assert.equal(await admin.row("default").count(), 0);
  await admin.follow("Policies");
  await admin.waitForText("canary → fleet");
  await admin.press("New policy");
  await admin.fill({
    YAML: "apiVersion: windlass.io/v1alpha1\nkind: RolloutPolicy\nmetadata: {name: typo}\nspec: {steps: [{soak: soon}]}",
  });
  await admin.press("Check");
  await admin.waitForText(/\bsoak\b/i, ".forecast .notice");
  for (const _ of "many") await admin.page.keyboard.press("Escape");
  await admin.waitForText("You have unsaved changes");
  await admin.clickInDialog("Cancel");
  await admin.open("/settings/repos");
  await admin.press("Add repository");
  await admin.fill({ URL: `${fleet.repoURL}-missing` });
  await admin.press("Check");
  await admin.waitForText("The action failed");
  await admin.fill({ URL: fleet.repoURL });
  await admin.clickInDialog("Save");
  await admin.press("Test");
  await admin.waitForText("Connection successful");
  await admin.checkAccessibility("repositories");
  const ignoresClicks = await admin.find("button", "Delete").evaluate((button) => {
    button.click();
    return getComputedStyle(document.querySelector("dialog .primary")).pointerEvents === "none";
  });
  assert.ok(ignoresClicks, "a double tap must not confirm the dialog");
  await admin.clickInDialog("Delete");
  await admin.waitForText("No repositories yet");
});

sequentialTest("a sync that needs prune confirmation can be terminated or confirmed", async () => {
  const annotations = { "argocd.argoproj.io/sync-options": "Prune=confirm" };
  const maps = ["kept", "precious"].map((name) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name, annotations } }));
  fleet.commit("data", maps);
  await fleet.create(`${ARGO}/applications`, "Application", { name: "data" }, { spec: fleet.spec("data", "ohio") });
  await admin.open("/applications/data");
  await admin.waitForStatus("Synced");
  await fleet.api("PATCH", `${ARGO}/applications/data`, { spec: { syncPolicy: null } });
  fleet.commit("data", maps.slice(0, 1));
  await admin.waitForStatus("OutOfSync");
  for (const [verb, outcome] of [
    ["Terminate", "SyncFailed"],
    ["Confirm", "Synced"],
  ]) {
    await admin.press("Sync");
    await admin.find("checkbox", /^Prune Delete/).check();
    await admin.clickInDialog("Sync");
    await admin.waitForText("requires confirmation");
    await admin.press(verb);
    await admin.clickInDialog(verb);
    await admin.waitForStatus(outcome);
  }
});

sequentialTest("an account gets a token and a password, signs in and out", async () => {
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "login, apiKey" } });
  await admin.open("/settings?tab=accounts");
  await admin.press("New token", admin.row("kim"));
  await admin.fill({ ID: "pipeline" });
  await admin.clickInDialog("Create");
  await admin.clickInDialog("Close");
  await admin.waitForText("pipeline");
  await admin.checkAccessibility("accounts");
  await admin.press("Revoke", admin.row("pipeline"));
  await admin.clickInDialog("Revoke");
  await admin.row("pipeline").waitFor({ state: "detached" });
  await admin.press("Set password", admin.row("kim"));
  await admin.fill({ "New password": "long enough", "Confirm new password": "long enough" });
  await admin.clickInDialog("Save");

  const kim = await new BrowserUser().openTab(browser, fleet);
  await kim.open("/");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.press("Sign out");
  await kim.waitForText("Use a token");
  await kim.page.close();
  assert.deepEqual(kim.errors, []);
});

sequentialTest("the UI reports an offline hub, reconnects and draws a large fleet on a canvas", async () => {
  await admin.open("/?group=ring");
  await admin.waitForText("3 clusters");
  await fleet.killHub();
  await admin.waitForText("This data may be out of date");
  await fleet.startHub();
  const names = Array.from({ length: 80 }, (_, index) => `edge-${index}`);
  for (const name of names) await fleet.create(`${WINDLASS_API}/clusters`, "Cluster", { name, labels: { ring: "edge" } }, { spec: {} });
  await admin.waitForText("83 clusters");
  assert.equal(await admin.page.getByText("This data may be out of date").count(), 0);
  await admin.checkAccessibility("many");
  await admin.find("application", /^edge/).press("ArrowRight");
  await admin.waitForText("edge-1: Pending");
  await admin.page.keyboard.press("Enter");
  await admin.waitForText("No agent has joined yet");
});

sequentialTest("a view that failed to load is retried, and offers a reload if it fails again", async () => {
  await admin.page.route("**/views/audit.js", (route) => route.abort(), { times: 2 });
  await Promise.all([admin.page.waitForEvent("requestfailed", (request) => request.url().endsWith("audit.js")), admin.open("/")]);
  await admin.follow("Audit");
  await admin.press("Reload page");
  await admin.find("heading", "Audit").waitFor();
});

sequentialTest("the page reloads after losing the hub during startup", async () => {
  await admin.page.route("**/main.js", (route) => route.abort(), { times: 1 });
  await admin.open("/applications?cluster=berlin%2520(https%253A%252F%252Fb)%2Cdub");
  await admin.waitForText("The connection to the hub was lost while the page was loading");
  await admin.waitForText("billing");
  assert.equal(await admin.row("shop-dublin").count(), 0);
});

sequentialTest("a dialog refuses to act on changed data, and the list shows a ComparisonError", async () => {
  const spec = { ...fleet.spec("swap", "ohio"), syncPolicy: {} };
  const make = () => fleet.create(`${ARGO}/applications`, "Application", { name: "swap" }, { spec });
  const first = fleet.commit("swap", workload("swap", "1.0"));
  await make();
  await admin.open("/applications/swap");
  await admin.waitForText(first);
  await admin.press("Delete");
  await admin.fill({ "Type “swap” to confirm": "swap" });
  await admin.waitForText("swap on ohio", ".forecast");
  const { creationTimestamp } = (await stored("swap")).metadata;
  await until(() => Date.now() > Date.parse(creationTimestamp) + 2000);
  await fleet.api("DELETE", `${ARGO}/applications/swap`);
  await until(() => make().catch(() => false));
  await admin.press("Delete", admin.page.getByRole("dialog"));
  await admin.waitForText("The Application was recreated");
  await admin.clickInDialog("Cancel");
  await fleet.api("PATCH", `${ARGO}/applications/swap`, { spec: { source: { repoURL: `${fleet.repoURL}-gone` } } });
  await admin.follow(/^Applications/);
  await admin.row("swap").filter({ hasText: "ComparisonError" }).waitFor();
  await fleet.api("DELETE", `${ARGO}/applications/swap`);
});

sequentialTest("an edited Application keeps its history, and shows several sources", async () => {
  await admin.open("/applications/odd?tab=history");
  await admin.waitForStatus("Synced");
  fleet.commit("extra", workload("extra", "1.0"));
  await admin.press("Edit");
  const sources = ["odd", "extra"].map((path) => ({ repoURL: fleet.repoURL, path }));
  const text = await admin.page.inputValue("textarea");
  await admin.fill({ YAML: text.replace(/source:(\n {4}.*)+/, `sources: ${JSON.stringify(sources)}`) });
  await admin.clickInDialog("Save");
  await admin.waitForText(/extra · HEAD [0-9a-f]{7}/);
  await admin.waitForText("extra:1.0", "ins");
});

sequentialTest("a user sees only permitted actions, and the audit log records them", async () => {
  const policy = "p, kim, applications, get, default/job-*, allow\np, kim, applications, sync, default/job-*, allow\n";
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": policy } });
  const kim = await new BrowserUser().openTab(browser, fleet);
  await kim.open("/applications");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.follow("job-kept");
  await kim.press("Sync");
  await kim.clickInDialog("Sync");
  await kim.waitForStatus("Healthy");
  assert.deepEqual(await kim.page.locator("main header button:not(.star)").allInnerTexts(), ["Sync", "Refresh", "Hard refresh"]);
  await kim.press("Refresh");
  await kim.waitForText("Requested a refresh");
  assert.equal(await kim.find("link", "Audit").count(), 0);
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "g, kim, role:admin" } });
  await kim.find("link", "Audit").waitFor();
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": policy } });
  await kim.find("link", "Audit").waitFor({ state: "detached" });
  await kim.open("/applications/billing");
  await kim.find("heading", "Not found").waitFor();
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "g, kim, role:readonly" } });
  await kim.follow("History");
  await kim.waitForText("billing:bad", "del");
  const syncs = "g, kim, role:readonly\np, kim, applications, sync, */*, allow";
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": syncs } });
  await kim.open("/applications/job-kept");
  await kim.find("button", "Sync").waitFor();
  // Under a rollout policy, a manual sync bypasses the gates, so the sync permission alone is not enough.
  const review = kim.page.waitForResponse((response) => response.request().postData()?.includes('"verb":"sync"'));
  await kim.open("/applications/shop-dublin");
  assert.equal((await (await review).json()).status.allowed, false);
  assert.deepEqual(await kim.page.locator("main header button:not(.star)").allInnerTexts(), ["Refresh", "Hard refresh"]);
  await kim.page.close();
  assert.deepEqual(kim.errors, []);

  await admin.follow("Audit");
  await admin.fill({ User: "kim" });
  await admin.row("kim").filter({ hasText: "job-kept" }).first().waitFor();
  await admin.checkAccessibility("audit");
});

sequentialTest("a tenant works in its own namespace, and its project cannot be deleted while in use", async () => {
  await fleet.create("/api/v1/namespaces", "Namespace", { name: "team" }, {});
  const roles = [{ name: "owner", groups: ["kim"], policies: ["p, proj:team:owner, *, *, team/*, allow"] }];
  const spec = { sourceRepos: ["*"], sourceNamespaces: ["team"], roles };
  await fleet.api("PATCH", `${ARGO}/appprojects/team`, { spec });
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "" } });
  const kim = await new BrowserUser().openTab(browser, fleet);
  await kim.open("/applications");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.press("From YAML");
  const own = { project: "team", source: { repoURL: fleet.repoURL, path: "extra" }, destination: { name: "ohio", namespace: "team-a" } };
  const head = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata:\n  name: first\n  namespace: team";
  await kim.fill({ YAML: `${head}\nspec: ${JSON.stringify(own)}` });
  await kim.clickInDialog("Save");
  await kim.find("link", /first/).waitFor();
  await kim.press("New application");
  await kim.fill({ Name: "second", Repository: fleet.repoURL, "Path or chart": "extra", Cluster: "ohio", Namespace: "team-b" });
  await kim.clickInDialog("Create");
  await kim.page.waitForURL(/applications\/team\/second/);
  await kim.follow("Fleet");
  await kim.waitForText("No clusters are visible to your account");
  await kim.press("Add cluster");
  await kim.fill({ Name: "own", "Restrict to project": "team" });
  await kim.clickInDialog("Add");
  await kim.clickInDialog("Close");
  await kim.open("/settings/repos");
  await kim.find("button", "Add repository").waitFor();
  await kim.follow("Accounts");
  await kim.row("kim").waitFor();
  await kim.page.close();
  assert.deepEqual(kim.errors, []);

  await admin.open("/settings");
  await admin.press("Delete", admin.row("team-*"));
  await admin.waitForText("referenced by 2 applications");
  await admin.clickInDialog("Cancel");
});

// A day at the page, from an empty hub on. Each chapter builds on those before it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { APPLICATION_COLUMN } from "../../hub/ui/lib/status.js";
import { ARGO, CONFIG_MAPS, Fleet, OWN, until, workload } from "./fleet.js";
import { launch, Person } from "./person.js";

const HOSTILE = `<img src=x onerror="alert(1)"></pre><script>alert(2)</script>`;
const fleet = new Fleet();
const me = new Person();
/** What a check of the rollout asks. */
const shop = createServer((_, response) => response.end("ok"));
const stored = (name) => fleet.api("GET", `${ARGO}/applications/${name}`);
let browser;
let hasFailed = false;

before(async () => {
  await once(shop.listen(0, "127.0.0.1"), "listening");
  await fleet.start();
  browser = await launch();
  await me.arrive(browser, fleet);
});

after(async () => {
  shop.close();
  await browser?.close();
  await fleet.stop();
});

function chapter(name, story) {
  test(name, async (context) => {
    if (hasFailed) return context.skip("an earlier chapter has failed");
    await story().catch(async (error) => {
      hasFailed = true;
      context.diagnostic(`${me.errors.join("\n")}\nthe page says: ${(await me.page.innerText("body")).replace(/\s+/g, " ")}`);
      throw error;
    });
    assert.deepEqual(me.errors.splice(0), []);
  });
}

chapter("signing in leads where the link pointed", async () => {
  await me.open("/auth/callback?error=access_denied");
  await me.sees("the provider says access_denied", "[role=alert]");
  await me.open("/rollouts");
  await me.fill({ Username: "admin", Password: "wrong" });
  await me.press("Sign in");
  await me.sees(/./, "[role=alert]");
  await me.inspect("login");
  await me.signIn(fleet.token);
  await me.sees("No rollouts yet");
  assert.deepEqual(await me.page.evaluate(() => [document.cookie, localStorage.length, sessionStorage.length]), ["", 0, 0]);
});

chapter("the UI reads each Application column at the index that the hub uses", async () => {
  const { columnDefinitions } = await me.page.evaluate(async (path) => {
    const headers = { Accept: "application/json;as=Table;g=meta.k8s.io;v=v1" };
    return (await fetch(path, { headers })).json();
  }, `${ARGO}/applications?includeObject=Summary`);
  const camelCase = (name) => name[0].toLowerCase() + name.slice(1).replaceAll(" ", "");
  assert.deepEqual(APPLICATION_COLUMN, Object.fromEntries(columnDefinitions.map(({ name }, index) => [camelCase(name), index])));
});

chapter("the first cluster joins by the command that the page gives", async () => {
  await me.follow("Fleet");
  await me.sees("No clusters yet");
  await me.inspect("empty");
  await me.press("Add cluster");
  await me.fill({ Name: "berlin", Labels: "region=eu ring=production" });
  await me.agree("Add");
  fleet.startAgent(await me.page.innerText("dialog pre"));
  await me.inspect("join");
  await me.agree("Close");
  await me.follow(/^berlin/);
  await me.seesState("Connected");
  await me.sees("simulated");
  await me.sees("Agent", "dl");
  await fleet.join("dublin", { region: "eu", ring: "canary" }, `--endpoint shop=http://127.0.0.1:${shop.address().port}`);
  await fleet.join("ohio", { region: "us", ring: "production" });
});

chapter("an Application is made, compared, tried and synced", async () => {
  fleet.commit("billing", workload("billing", "1.0"));
  await me.follow("Applications");
  await me.press("New application");
  await me.fill({ Name: "billing", Repository: fleet.repoURL, "Path, or chart": "billing", Cluster: "berln", Namespace: "billing" });
  await me.press("Create");
  await me.sees("there is none named");
  await me.fill({ Cluster: "berlin", "Path, or chart": "biling" });
  await me.press("Create");
  await me.sees("biling", "dialog [role=alert]");
  await me.fill({ "Path, or chart": "billing" });
  await me.inspect("create");
  await me.agree("Create");
  await me.seesState("Missing");
  await me.follow("Diff");
  await me.sees("billing:1.0", "ins");
  await me.follow("Operation");
  await me.press("Sync");
  await me.find("checkbox", /^Dry run/).check();
  await me.page.getByText("More options").click();
  await me.inspect("sync");
  await me.agree("Sync");
  await me.sees(/Dry run\s*Succeeded/, "main");
  assert.equal((await stored("billing")).status.health.status, "Missing");
  await me.press("Sync");
  await me.agree("Sync");
  await me.seesState("Healthy");
  await me.inspect("operation");
});

chapter("the tree leads to Pods, logs, events, manifests and actions", async () => {
  await me.open("/applications/billing");
  await me.follow(/^Pod/);
  const pod = me.find("region", /^Pod /);
  await me.sees("kind: Pod");
  await me.follow("Events", pod);
  await pod.getByRole("table").waitFor();
  await me.follow("Logs", pod);
  await me.sees("request served");
  const log = await me.page.innerText(".log");
  await me.inspect("logs");
  await until(async () => (await me.page.innerText(".log")).length > log.length);
  await me.press("Delete", pod);
  await me.agree("Delete");
  await me.page.keyboard.press("Escape");
  await me.page.locator(".split section").waitFor({ state: "detached" });
  await me.follow(/^Service/);
  await me.press("Close");
  await me.page.locator(".node:focus").waitFor();
  await me.follow(/^Deployment/);
  await me.sees("readyReplicas: 2");
  await me.inspect("resource");
  await me.press("Scale");
  await me.fill({ replicas: "3" });
  await me.agree("Run");
  await me.seesState("OutOfSync");
  await me.follow("Diff", me.find("region", /^Deployment /));
  await me.sees("replicas: 3", "del");
  await me.choose("Kind", "Service");
  await until(async () => (await me.page.locator(".node").count()) === 1);
  await me.open("/applications/argocd/billing?view=tree&resource=&node=apps%2FDeployment%2Fbilling%2Fbilling%2F0&tab=diff");
  await me.sees("replicas: 3", "del");
});

chapter("a bad commit is seen, understood and rolled back", async () => {
  const good = (await stored("billing")).status.sync.revision.slice(0, 7);
  await me.follow("Fleet");
  fleet.commit("billing", workload("billing", "bad"), "Charge in cents\n\nFloats lose money.");
  await fleet.api("PATCH", `${ARGO}/applications/billing`, { spec: fleet.spec("billing", "berlin") });
  await me.sees("1 of 1 failing");
  await me.inspect("fleet");
  await me.follow(/^berlin/);
  await me.sees("Last word");
  await me.inspect("cluster");
  await me.follow("billing");
  await me.sees(/billing\S* is Degraded/);
  await me.page.getByText("Charge in cents").click();
  await me.sees("Floats lose money.");
  await me.inspect("tree");
  await me.follow("See what changed");
  await me.sees("billing:bad", "ins");
  await me.sees("billing:1.0", "del");
  await me.sees(/Charge in cents Test, just now/, "table");
  await me.inspect("history");
  await me.press("Roll back", me.row(good).first());
  await me.agree("Roll back");
  await me.seesState("Healthy");
  await me.sees("The newest commit was taken back");
});

chapter("a rollout soaks, and people decide about it", async () => {
  fleet.commit("shop", workload("shop", "1.0"));
  const canary = {
    name: "canary",
    clusters: { matchLabels: { ring: "canary" } },
    soak: "1h",
    checks: [{ name: "smoke", endpoint: "shop", path: "/" }],
  };
  const steps = [canary, { name: "fleet", approval: true, soak: "1h", maxFailures: 1 }];
  await fleet.create(`${OWN}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "careful" }, { spec: { steps } });
  const template = { metadata: { name: "shop-{{name}}" }, spec: fleet.spec("shop", "{{name}}") };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "shop" }, { spec: { generators: [{ clusters: {} }], template } });
  await me.follow("ApplicationSets");
  await me.sees("3 of 3");
  await me.inspect("sets");
  await fleet.api("PATCH", `${ARGO}/applicationsets/shop`, { metadata: { annotations: { "windlass.io/rollout-policy": "careful" } } });
  const commit = fleet.commit("shop", workload("shop", "2.0"), "A faster basket");
  const openRollout = () => me.follow("shop", me.row(commit).filter({ hasText: "Progressing" }));
  const decide = async (verb, phase) => {
    await me.press(verb);
    await me.agree(verb);
    if (phase) await me.seesState(phase);
  };
  await me.follow(/^Rollouts/);
  await me.inspect("rollouts");
  await openRollout();
  for (const words of [/^5\d:\d\d$/, "Within", "Then step fleet", "1 may fail", "A faster basket"]) await me.sees(words);
  await me.inspect("rollout");
  assert.equal(await me.find("button", "Approve").count(), 0);
  await decide("Pause", "Paused");
  await decide("Resume", "Progressing");
  await decide("Promote", "Paused");
  await me.sees(/^What it changes for shop-/);
  await me.sees("+ is desired");
  await me.inspect("approval");
  await decide("Approve", "Progressing");
  await decide("Roll back", "RolledBack");
  await decide("Retry");
  await openRollout();
  await decide("Abort", "Aborted");
  await decide("Pause", "Aborted, paused");
  await me.follow("Fleet");
  await me.sees("so no other one begins");
  await me.follow("shop");
  await decide("Resume", "Aborted");
});

chapter("whoever skips is told whom", async () => {
  await fleet.create(`${OWN}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "stops" }, { spec: { onFailure: "pause" } });
  fleet.commit("cart", workload("cart", "bad"));
  const metadata = { name: "cart", annotations: { "windlass.io/rollout-policy": "stops" } };
  await fleet.create(`${ARGO}/applications`, "Application", metadata, { spec: fleet.spec("cart", "ohio") });
  await me.follow(/^Rollouts/);
  await me.follow("cart");
  await me.press("Skip");
  await me.sees("Left out: cart.", "dialog");
  await me.agree("Skip");
  await me.seesState("Succeeded");
  await fleet.api("DELETE", `${ARGO}/applications/cart`);
});

chapter("the brake holds a deletion, and what went comes back", async () => {
  const generators = [{ clusters: { selector: { matchLabels: { ring: "canary" } } } }];
  await me.open("/applicationsets/shop?tab=generators");
  await me.press("Edit");
  const text = await me.page.inputValue("textarea");
  for (const [from, to, said] of [
    ["shop-{{name}}", "same", "duplicate name"],
    ["namespace: shop", "namespace: moved", "namespace or project: shop-berlin, shop-dublin, shop-ohio."],
  ]) {
    await me.fill({ YAML: text.replaceAll(from, to) });
    await me.press("Check");
    await me.sees(said);
  }
  await me.fill({ YAML: text.replace(/\n {2}generators:\n.*/, `\n  generators: ${JSON.stringify(generators)}`) });
  await me.press("Check");
  await me.sees("It makes 1 application. No longer generated: shop-berlin, shop-ohio.");
  await me.agree("Save");
  await me.sees("The brake holds this set");
  await me.sees("generators[0].clusters");
  await me.inspect("brake");
  await me.press("Approve");
  await me.sees("shop-ohio", "dialog");
  await me.agree("Approve");
  await me.sees(/for [45]:\d\d/, "table");
  await me.press("Undelete all that still run");
  await me.agree("Undelete");
  assert.equal((await stored("shop-ohio")).metadata.deletionTimestamp, undefined);
});

chapter("keys and filters find Applications, and only those in sight are acted on", async () => {
  for (const name of ["job-a", "job-b", "job-kept"]) {
    const spec = { ...fleet.spec("shop", "ohio", name), syncPolicy: { syncOptions: ["CreateNamespace=true"] } };
    await fleet.create(`${ARGO}/applications`, "Application", { name, labels: { old: String(name !== "job-kept") } }, { spec });
  }
  await me.page.keyboard.type("ga?");
  await me.sees("Go to Fleet");
  await me.agree("Close");
  await me.sees("job-kept");
  await me.find("link", "job-kept").focus();
  await fleet.create(`${ARGO}/applications`, "Application", { name: "ahead" }, { spec: fleet.spec("shop", "nowhere") });
  await me.sees("ahead");
  assert.equal(await me.page.innerText(":focus"), "job-kept");
  await me.find("checkbox", "Select all").check();
  await me.inspect("applications");
  await me.choose("View", "tiles");
  await me.find("heading", "Applications").click();
  await me.inspect("tiles");
  await me.page.keyboard.type("/job old=true");
  await me.sees("2 selected");
  await me.press("Refresh");
  await me.sees("Git is asked again for 2 applications");
  await me.press("Sync");
  await me.agree("Sync");
  await me.choose("Sync", "Synced");
  await me.page.reload();
  await me.sees("2 of 8");
  await me.find("checkbox", "Select all").check();
  await me.press("Delete");
  await me.fill({ "Type “2 applications” to confirm": "2 applications" });
  await me.agree("Delete");
  await me.sees("0 of 6");
  assert.equal((await stored("job-kept")).status.operationState, undefined);
});

chapter("hostile texts stay texts", async () => {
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
    await me.open(`/applications${path}`);
    await me.sees(HOSTILE, where);
    assert.equal(await me.page.locator("main :is(img, script, [href^=javascript])").count(), 0);
  }
});

chapter("the editor keeps every text, shows refusals, and writes over nobody", async () => {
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
  await me.open("/settings?tab=configuration");
  await me.press("Edit", me.row("texts"));
  const text = await me.page.inputValue("textarea");
  await me.fill({ YAML: `${text}typo: 1\n` });
  await me.press("Check");
  await me.sees('unknown field "typo"');
  await me.inspect("editor");
  await me.fill({ YAML: `${text}  more: words\n` });
  await me.agree("Save");
  assert.deepEqual((await fleet.api("GET", `${CONFIG_MAPS}/texts`)).data, { ...data, more: "words" });
  await me.press("Edit", me.row("texts"));
  await me.sees("Edit texts");
  await fleet.api("PATCH", `${CONFIG_MAPS}/texts`, { data: { more: "of another" } });
  await me.press("Save");
  await me.sees("has been modified");
  await me.agree("Cancel");
});

chapter("a stored setting without effect is shown", async () => {
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cmd-params-cm" }, { data: { "server.insecure": "true" } });
  await me.open("/settings?tab=configuration");
  await me.sees("key server.insecure is not supported");
  await fleet.api("DELETE", `${CONFIG_MAPS}/argocd-cmd-params-cm`);
  await me.open("/settings?tab=configuration");
});

chapter("projects and repositories are set up", async () => {
  await me.follow("Projects");
  await me.press("New project");
  await me.agree("Save");
  await me.sees("team-*");
  await me.inspect("projects");
  await me.open("/settings/projects/team");
  await me.sees("team-*");
  assert.equal(await me.row("default").count(), 0);
  await me.follow("Policies");
  await me.sees("canary → fleet");
  await me.press("New policy");
  await me.fill({ YAML: "apiVersion: windlass.io/v1alpha1\nkind: RolloutPolicy\nmetadata: {name: typo}\nspec: {steps: [{soak: soon}]}" });
  await me.press("Check");
  await me.sees("changes that follow this policy are held");
  for (const _ of "many") await me.page.keyboard.press("Escape");
  await me.sees("Your text is not saved");
  await me.agree("Cancel");
  await me.open("/settings/repos");
  await me.press("Add repository");
  await me.fill({ URL: `${fleet.repoURL}-missing` });
  await me.press("Check");
  await me.sees("That did not work");
  await me.fill({ URL: fleet.repoURL });
  await me.agree("Save");
  await me.press("Test");
  await me.sees("The repository answers");
  await me.inspect("repositories");
  const isDeaf = await me.find("button", "Delete").evaluate((button) => {
    button.click();
    return getComputedStyle(document.querySelector("dialog .primary")).pointerEvents === "none";
  });
  assert.ok(isDeaf, "a double tap would answer the question");
  await me.agree("Delete");
  await me.sees("None yet");
});

chapter("a sync that waits is terminated, and then confirmed", async () => {
  const annotations = { "argocd.argoproj.io/sync-options": "Prune=confirm" };
  const maps = ["kept", "precious"].map((name) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name, annotations } }));
  fleet.commit("data", maps);
  await fleet.create(`${ARGO}/applications`, "Application", { name: "data" }, { spec: fleet.spec("data", "ohio") });
  await me.open("/applications/data");
  await me.seesState("Synced");
  await fleet.api("PATCH", `${ARGO}/applications/data`, { spec: { syncPolicy: null } });
  fleet.commit("data", maps.slice(0, 1));
  await me.seesState("OutOfSync");
  for (const [verb, outcome] of [
    ["Terminate", "SyncFailed"],
    ["Confirm", "Synced"],
  ]) {
    await me.press("Sync");
    await me.find("checkbox", /^Prune Delete/).check();
    await me.agree("Sync");
    await me.sees("only when a person agrees");
    await me.press(verb);
    await me.agree(verb);
    await me.seesState(outcome);
  }
});

chapter("an account gets a token and a password, signs in and out", async () => {
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "login, apiKey" } });
  await me.open("/settings?tab=accounts");
  await me.press("New token", me.row("kim"));
  await me.fill({ Id: "pipeline" });
  await me.agree("Create");
  await me.agree("Close");
  await me.sees("pipeline");
  await me.inspect("accounts");
  await me.press("Revoke", me.row("pipeline"));
  await me.agree("Revoke");
  await me.row("pipeline").waitFor({ state: "detached" });
  await me.press("Set password", me.row("kim"));
  await me.fill({ "New password": "long enough", "Once more": "long enough" });
  await me.agree("Save");

  const kim = await new Person().arrive(browser, fleet);
  await kim.open("/");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.press("Sign out");
  await kim.sees("Use a token");
  await kim.page.close();
  assert.deepEqual(kim.errors, []);
});

chapter("the page says that its hub is away, catches up, and paints a large fleet", async () => {
  await me.open("/?group=ring");
  await me.sees("3 clusters");
  await fleet.killHub();
  await me.sees("What you see may be old");
  await fleet.startHub();
  const names = Array.from({ length: 80 }, (_, index) => `edge-${index}`);
  await Promise.all(names.map((name) => fleet.create(`${OWN}/clusters`, "Cluster", { name, labels: { ring: "edge" } }, { spec: {} })));
  await me.sees("83 clusters");
  assert.equal(await me.page.getByText("What you see may be old").count(), 0);
  await me.inspect("many");
  await me.find("application", /^edge/).press("ArrowRight");
  await me.sees("edge-1: Pending");
  await me.page.keyboard.press("Enter");
  await me.sees("No agent has joined yet");
});

chapter("a view that could not be loaded is had again, and says so if it is not", async () => {
  await me.page.route("**/views/audit.js", (route) => route.abort(), { times: 2 });
  await Promise.all([me.page.waitForEvent("requestfailed", (request) => request.url().endsWith("audit.js")), me.open("/")]);
  await me.follow("Audit");
  await me.press("Load the page again");
  await me.find("heading", "Audit").waitFor();
});

chapter("a page that lost its hub while it was loaded comes back", async () => {
  await me.page.route("**/main.js", (route) => route.abort(), { times: 1 });
  await me.open("/applications?cluster=berlin%2520(https%253A%252F%252Fb)%2Cdub");
  await me.sees("The hub went away");
  await me.sees("billing");
  assert.equal(await me.row("shop-dublin").count(), 0);
});

chapter("a dialog acts only on what it has shown, and lists tell when Git cannot be read", async () => {
  const spec = { ...fleet.spec("swap", "ohio"), syncPolicy: {} };
  const make = () => fleet.create(`${ARGO}/applications`, "Application", { name: "swap" }, { spec });
  const first = fleet.commit("swap", workload("swap", "1.0"));
  await make();
  await me.open("/applications/swap");
  await me.sees(first);
  await me.press("Sync");
  await me.sees(fleet.commit("swap", workload("swap", "2.0")));
  await me.press("Sync", me.page.getByRole("dialog"));
  await me.sees("Git has another commit by now");
  await me.agree("Cancel");
  await me.press("Delete");
  await me.fill({ "Type “swap” to confirm": "swap" });
  const { creationTimestamp } = (await stored("swap")).metadata;
  await until(() => Date.now() > Date.parse(creationTimestamp) + 2000);
  await fleet.api("DELETE", `${ARGO}/applications/swap`);
  await until(() => make().catch(() => false));
  await me.press("Delete", me.page.getByRole("dialog"));
  await me.sees("Another Application has this name");
  await me.agree("Cancel");
  await fleet.api("PATCH", `${ARGO}/applications/swap`, { spec: { source: { repoURL: `${fleet.repoURL}-gone` } } });
  await me.follow(/^Applications/);
  await me.row("swap").filter({ hasText: "ComparisonError" }).waitFor();
  await fleet.api("DELETE", `${ARGO}/applications/swap`);
});

chapter("an edited Application keeps its history, and shows several sources", async () => {
  await me.open("/applications/odd?tab=history");
  await me.seesState("Synced");
  fleet.commit("extra", workload("extra", "1.0"));
  await me.press("Edit");
  const sources = ["odd", "extra"].map((path) => ({ repoURL: fleet.repoURL, path }));
  const text = await me.page.inputValue("textarea");
  await me.fill({ YAML: text.replace(/source:(\n {4}.*)+/, `sources: ${JSON.stringify(sources)}`) });
  await me.agree("Save");
  await me.sees(/extra · HEAD [0-9a-f]{7}/);
  await me.sees("extra:1.0", "ins");
});

chapter("an account is offered only what it may do, and the audit tells what it did", async () => {
  const policy = "p, kim, applications, get, default/job-*, allow\np, kim, applications, sync, default/job-*, allow\n";
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": policy } });
  const kim = await new Person().arrive(browser, fleet);
  await kim.open("/applications");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.follow("job-kept");
  await kim.press("Sync");
  await kim.agree("Sync");
  await kim.seesState("Healthy");
  assert.deepEqual(await kim.page.locator("main header button").allInnerTexts(), ["Sync", "Refresh", "Hard refresh"]);
  await kim.press("Refresh");
  await kim.sees("Git is asked again");
  assert.equal(await kim.find("link", "Audit").count(), 0);
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "g, kim, role:admin" } });
  await kim.find("link", "Audit").waitFor();
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": policy } });
  await kim.find("link", "Audit").waitFor({ state: "detached" });
  await kim.open("/applications/billing");
  await kim.sees("Nothing of this name");
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "g, kim, role:readonly" } });
  await kim.follow("History");
  await kim.sees("billing:bad", "del");
  const syncs = "g, kim, role:readonly\np, kim, applications, sync, */*, allow";
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": syncs } });
  await kim.open("/applications/job-kept");
  await kim.find("button", "Sync").waitFor();
  // Under a policy, a sync passes gates.
  const answered = kim.page.waitForResponse((response) => response.request().postData()?.includes('"verb":"sync"'));
  await kim.open("/applications/shop-dublin");
  assert.equal((await (await answered).json()).status.allowed, false);
  assert.deepEqual(await kim.page.locator("main header button").allInnerTexts(), ["Refresh", "Hard refresh"]);
  await kim.page.close();
  assert.deepEqual(kim.errors, []);

  await me.follow("Audit");
  await me.fill({ Who: "kim" });
  await me.row("kim").filter({ hasText: "job-kept" }).first().waitFor();
  await me.inspect("audit");
});

chapter("a tenant works in its own namespace, and its project is not deleted under it", async () => {
  await fleet.create("/api/v1/namespaces", "Namespace", { name: "team" }, {});
  const roles = [{ name: "owner", groups: ["kim"], policies: ["p, proj:team:owner, *, *, team/*, allow"] }];
  const spec = { sourceRepos: ["*"], sourceNamespaces: ["team"], roles };
  await fleet.api("PATCH", `${ARGO}/appprojects/team`, { spec });
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "" } });
  const kim = await new Person().arrive(browser, fleet);
  await kim.open("/applications");
  await kim.fill({ Username: "kim", Password: "long enough" });
  await kim.press("Sign in");
  await kim.press("From YAML");
  const own = { project: "team", source: { repoURL: fleet.repoURL, path: "extra" }, destination: { name: "ohio", namespace: "team-a" } };
  const head = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata:\n  name: first\n  namespace: team";
  await kim.fill({ YAML: `${head}\nspec: ${JSON.stringify(own)}` });
  await kim.agree("Save");
  await kim.find("link", /first/).waitFor();
  await kim.press("New application");
  await kim.fill({ Name: "second", Repository: fleet.repoURL, "Path, or chart": "extra", Cluster: "ohio", Namespace: "team-b" });
  await kim.agree("Create");
  await kim.page.waitForURL(/applications\/team\/second/);
  await kim.follow("Fleet");
  await kim.sees("This account sees no cluster");
  await kim.press("Add cluster");
  await kim.fill({ Name: "own", "Only for project": "team" });
  await kim.agree("Add");
  await kim.agree("Close");
  await kim.open("/settings/repos");
  await kim.find("button", "Add repository").waitFor();
  await kim.follow("Accounts");
  await kim.row("kim").waitFor();
  await kim.page.close();
  assert.deepEqual(kim.errors, []);

  await me.open("/settings");
  await me.press("Delete", me.row("team-*"));
  await me.fill({ "Type “team” to confirm": "team" });
  await me.press("Delete", me.page.getByRole("dialog"));
  await me.sees("referenced by 2 applications");
  await me.agree("Cancel");
});

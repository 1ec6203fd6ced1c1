// Tests that a confirmation shows what then happens in the clusters, with a real hub and two agents.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const FINALIZERS = ["resources-finalizer.argocd.argoproj.io"];
const fleet = new Fleet();
const admin = new BrowserUser();
const pathOf = (name) => `${ARGO}/applications/${name}`;
const find = (name) => fleet.api("GET", pathOf(name)).catch(() => undefined);
const configMap = (name, value = "1", annotations = {}) => ({
  apiVersion: "v1",
  kind: "ConfigMap",
  metadata: { name, annotations },
  data: { value },
});
const claim = (name, annotations = {}) => ({
  apiVersion: "v1",
  kind: "PersistentVolumeClaim",
  metadata: { name, annotations },
  spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } },
});
const dialog = () => admin.page.getByRole("dialog");
const forecast = () => admin.find("region", "Forecast");
const option = (name) => admin.find("checkbox", name);
const untilStatus = (name, isMet) => until(async () => isMet((await find(name))?.status ?? {}));
const untilRevision = (name, commit) => untilStatus(name, ({ sync }) => sync?.revision?.startsWith(commit));
const untilDeployed = (name, commit) =>
  untilStatus(name, ({ history, operationState }) => history?.at(-1).revision.startsWith(commit) && operationState.phase === "Succeeded");
const isDeleted = async (name) => {
  const app = await find(name);
  return !app || Boolean(app.metadata.deletionTimestamp);
};
let browser;

/** Returns the live resources of an Application by name. */
async function live(name) {
  const { items } = await fleet.api("GET", `${pathOf(name)}/managedresources`);
  return new Map(items.filter(({ liveState }) => liveState !== "null").map((item) => [item.name, JSON.parse(item.liveState)]));
}

const untilLive = (name, expected) => until(async () => String([...(await live(name)).keys()].sort()) === String(expected));

/** Deploys each version in turn with automated sync, and returns the commits. */
async function deploy(name, ...versions) {
  const commits = [];
  for (const objects of versions) {
    commits.push(fleet.commit(name, objects));
    if (commits.length === 1) await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec: fleet.spec(name, "berlin") });
    await untilDeployed(name, commits.at(-1));
  }
  return commits;
}

/** Switches off automated sync, and commits a version that then waits for a manual sync. */
async function stage(name, objects, syncOptions = []) {
  await fleet.api("PATCH", pathOf(name), { spec: { syncPolicy: { automated: null, syncOptions } } });
  const commit = fleet.commit(name, objects);
  await untilRevision(name, commit);
  await admin.open(`/applications/${name}`);
  await admin.waitForText(commit);
  return commit;
}

async function deploySet(name, generator, members, annotations = {}, objects = [configMap(name)]) {
  const commit = fleet.commit(name, objects);
  const template = { metadata: { name: `${name}-{{name}}`, finalizers: FINALIZERS }, spec: fleet.spec(name, "{{name}}") };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name, annotations }, { spec: { generators: [generator], template } });
  for (const member of members) await untilDeployed(`${name}-${member}`, commit);
}

const listOf = (...names) => ({ list: { elements: names.map((name) => ({ name })) } });
const createPolicy = (name, spec) => fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name }, { spec });

async function editYaml(from, to) {
  const editor = admin.find("textbox", "YAML");
  await editor.fill((await editor.inputValue()).replace(from, to));
}

/** Returns the resources that the forecast lists with an effect, as `KIND NAMESPACE/NAME`. */
async function listedAs(effect) {
  await forecast().locator(".effect").first().waitFor();
  const rows = forecast()
    .getByRole("listitem")
    .filter({ has: admin.page.getByText(effect, { exact: true }) });
  return (await rows.locator("> :first-child").allTextContents()).map((text) => text.trim()).sort();
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", { ring: "production" });
  await fleet.join("dublin", { ring: "production" });
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/");
  await admin.signIn(fleet.token);
});

afterEach(() => assert.deepEqual(admin.errors.splice(0), []));

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a sync does not use an option of the Application that the user has cleared", async () => {
  await deploy("notes", [configMap("notes")]);
  const commit = await stage("notes", [configMap("notes", "2")], ["Replace=true"]);
  await fleet.api("PATCH", `${pathOf("notes")}/managedresources?kind=ConfigMap&namespace=notes&resourceName=notes`, { data: { own: "x" } });
  await admin.press("Sync");
  await dialog().getByText("More options").click();
  await option("Replace instead of apply").uncheck();
  await admin.clickInDialog("Sync");
  await untilDeployed("notes", commit);
  await until(async () => (await live("notes")).get("notes").data.value === "2");
  assert.deepEqual((await live("notes")).get("notes").data, { value: "2", own: "x" });
});

test("a rollback has separate choices for resources and for data", async () => {
  const kept = ["a", "b", "c"].map((name) => configMap(name));
  const [first] = await deploy("store", kept, [...kept, configMap("added"), claim("orders")]);
  await admin.open("/applications/store?tab=history");
  await admin.press("Roll back", admin.row(first).last());
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap store/added"]);
  await option(/^Delete data/).check();
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap store/added", "PersistentVolumeClaim store/orders"]);
  await admin.waitForText("Data can be lost", "dialog");
  await admin.checkAccessibility("rollback-forecast");
  await option(/^Delete data/).uncheck();
  await option(/^Delete resources/).uncheck();
  assert.deepEqual(await listedAs("Deleted"), []);
  await admin.clickInDialog("Roll back");
  await untilDeployed("store", first);
  assert.deepEqual([...(await live("store")).keys()].sort(), ["a", "added", "b", "c", "orders"]);
});

test("a rolled-back Application shows the real cause of its extra resources, and the risk of an override", async () => {
  const [first] = await deploy("blog", [configMap("kept")], [configMap("kept"), claim("posts")]);
  await fleet.api("POST", "/api/v1/applications/blog/rollback", { id: (await find("blog")).status.history[0].id });
  await untilDeployed("blog", first);
  await admin.open("/applications/blog");
  await admin.waitForText("Resources of a newer revision remain in the cluster");
  assert.doesNotMatch(await admin.page.innerText("main"), /Git no longer contains/);
  await admin.press("Sync");
  await option(/^Override/).check();
  await admin.waitForText("This bypasses a safeguard", "dialog");
  await admin.clickInDialog("Cancel");
});

test("a rollback ends a sync that waits for a broken image", async () => {
  const later = configMap("later", "1", { "argocd.argoproj.io/sync-wave": "1" });
  const [good] = await deploy("api", [...workload("api", "1.0"), later]);
  const [deployment, service] = workload("api", "bad");
  deployment.spec.progressDeadlineSeconds = 600;
  const hook = configMap("hook", "1", { "argocd.argoproj.io/hook": "PostSync" });
  await stage("api", [deployment, service, later, hook]);
  await admin.press("Sync");
  await admin.clickInDialog("Sync");
  await admin.waitForText("A sync is running");
  await admin.follow("History");
  await admin.find("button", "Roll back", admin.row(good)).waitFor();
  await admin.press("Roll back", admin.page.locator(".notice"));
  await admin.waitForText("The rollback ends it", "dialog");
  await admin.clickInDialog("Roll back");
  await untilStatus("api", ({ history, health }) => history.length === 2 && health.status === "Healthy");
  assert.ok((await find("api")).status.history[1].revision.startsWith(good));
});

test("the sync dialog names exactly the resources that a prune deletes", async () => {
  const kept = ["a", "b", "c"].map((name) => configMap(name));
  await deploy("mail", [...kept, configMap("old"), claim("inbox", { "helm.sh/resource-policy": "keep" })]);
  const commit = await stage("mail", kept);
  await admin.press("Sync");
  await option(/^Prune Delete/).check();
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap mail/old"]);
  await admin.waitForText("mail/inbox", ".forecast");
  await admin.checkAccessibility("prune-forecast");
  await admin.clickInDialog("Sync");
  await untilDeployed("mail", commit);
  await until(async () => !(await live("mail")).has("old"));
  const { resources } = (await find("mail")).status.operationState.syncResult;
  const pruned = resources.filter(({ status }) => status === "Pruned").map(({ name }) => name);
  assert.deepEqual(pruned, ["old"]);
});

test("a sync that would now delete more is refused, and an unrelated commit refuses nothing", async () => {
  const maps = ["a", "b", "c", "d", "e"].map((name) => configMap(name));
  await deploy("race", maps);
  await stage("race", maps.slice(0, 4));
  await admin.press("Sync");
  await option(/^Prune Delete/).check();
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap race/e"]);
  await untilRevision("race", fleet.commit("race", maps.slice(0, 3)));
  await admin.press("Sync", dialog());
  await admin.waitForText("Nothing was done, because the effect has changed", "dialog [role=alert]");
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap race/d", "ConfigMap race/e"]);
  assert.equal((await live("race")).size, 5);
  await untilRevision("race", fleet.commit("unrelated", [configMap("unrelated")]));
  await admin.clickInDialog("Sync");
  await untilLive("race", ["a", "b", "c"]);
});

test("a bulk sync and a deletion name their resources", async () => {
  for (const name of ["job-a", "job-b"]) {
    await deploy(name, [configMap("task"), claim("results")]);
    await stage(name, [configMap("task", "2"), claim("results")]);
  }
  await admin.open("/applications?search=job-");
  await admin.waitForText("job-b");
  await option("Select all").check();
  await admin.press("Sync");
  assert.deepEqual(await listedAs("Updated"), ["ConfigMap job-a/task", "ConfigMap job-b/task"]);
  await admin.clickInDialog("Sync");
  await until(async () => (await live("job-b")).get("task").data.value === "2");
  await admin.open("/applications/job-a");
  await admin.press("Delete");
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap job-a/task", "PersistentVolumeClaim job-a/results"]);
  await admin.checkAccessibility("delete-forecast");
  await option(/^Also delete/).uncheck();
  assert.deepEqual(await listedAs("Deleted"), []);
  await admin.fill({ "Type “job-a” to confirm": "job-b" });
  await admin.press("Delete", dialog());
  await admin.waitForText("Nothing was done", "dialog [role=alert]");
  await admin.fill({ "Type “job-a” to confirm": "job-a" });
  await admin.clickInDialog("Delete");
  await until(async () => !(await find("job-a")));
});

test("Skip, Retry and a bypassing sync name the failure of the commit that they deploy", async () => {
  const steps = ["berlin", "dublin"].map((name) => ({ name, take: 1, soak: "0s" }));
  await createPolicy("stops", { minReady: "0s", onFailure: "pause", steps });
  await deploySet("cart", listOf("berlin", "dublin"), ["berlin", "dublin"], {}, workload("cart", "1.0"));
  await fleet.api("PATCH", `${ARGO}/applicationsets/cart`, { metadata: { annotations: { "windlass.io/rollout-policy": "stops" } } });
  const bad = fleet.commit("cart", workload("cart", "bad"));
  await admin.open("/applicationsets/cart");
  await admin.page.locator("wl-rollout-summary", { hasText: new RegExp(`${bad}Degraded`) }).waitFor();
  const expectFailure = async (decision) => {
    await admin.pick("More", decision);
    await forecast()
      .locator(".notice", { hasText: /This bypasses a safeguard.*fail/s })
      .waitFor();
    await admin.clickInDialog("Cancel");
  };
  await expectFailure("Skip");
  await expectFailure("Retry");
  await admin.open("/applications/cart-dublin");
  await admin.press("Sync");
  await option(/^Override/).check();
  await admin.waitForText(/This bypasses a safeguard.*fail/s, ".forecast");
  await admin.clickInDialog("Cancel");
});

test("a label edit shows the Applications that it deletes, and a harmless one is saved at once", async () => {
  for (const name of ["berlin", "dublin"])
    await fleet.api("PATCH", `${WINDLASS_API}/clusters/${name}`, { metadata: { labels: { till: "open", floor: "first" } } });
  await deploySet("till", { clusters: { selector: { matchLabels: { till: "open" } } } }, ["berlin", "dublin"]);
  // Deleting the last Application of a cluster would need an approval.
  await deploySet("lights", listOf("dublin"), ["dublin"]);
  await admin.open("/clusters/dublin");
  await admin.press("Edit");
  await editYaml("floor: first", "floor: second");
  await admin.clickInDialog("Save");
  await admin.press("Edit");
  await editYaml("till: open", "till: closed");
  // The second click must not confirm the forecast that the first one requests.
  await admin.find("button", "Save").dblclick({ delay: 100 });
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap till/till"]);
  await admin.waitForText("till-dublin on dublin", "dialog");
  await admin.checkAccessibility("label-forecast");
  assert.equal(await isDeleted("till-dublin"), false);
  await admin.clickInDialog("Save anyway");
  await until(() => isDeleted("till-dublin"));
});

test("an approval shows the Applications that it deletes", async () => {
  await createPolicy("asks", { minReady: "0s", steps: [{ name: "all", approval: true, soak: "0s" }] });
  await deploySet("bank", listOf("berlin", "dublin"), ["berlin", "dublin"]);
  const path = `${ARGO}/applicationsets/bank`;
  await fleet.api("PATCH", path, { metadata: { annotations: { "windlass.io/rollout-policy": "asks" } } });
  await fleet.api("PATCH", path, { spec: { generators: [listOf("berlin")] } });
  await admin.open("/applicationsets/bank");
  await admin.find("button", "Approve").waitFor();
  await admin.follow(/^Rollout\b/, admin.page.locator("wl-rollout-summary"));
  await admin.waitForText("An approval deletes 1 Application");
  await admin.press("Approve");
  await admin.waitForText("Applications: 1 to delete", "dialog");
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap bank/bank"]);
  await admin.clickInDialog("Approve");
  await until(() => isDeleted("bank-dublin"));
});

test("the check of an ApplicationSet shows what saving does, and its deletion can be undone", async () => {
  await deploySet("wiki", listOf("berlin", "dublin"), ["berlin", "dublin"], { "windlass.io/undelete-hold": "0" });
  await deploySet("docs", listOf("berlin", "dublin"), ["berlin", "dublin"]);
  await fleet.api("PATCH", `${ARGO}/applicationsets/docs`, { spec: { syncPolicy: { applicationsSync: "create-update" } } });
  const checkWithoutDublin = async (name) => {
    await admin.open(`/applicationsets/${name}`);
    await admin.press("Edit");
    await editYaml(/ *- name: dublin\n/, "");
    await admin.press("Check");
  };
  // This ApplicationSet may not delete the Application that it no longer generates.
  await checkWithoutDublin("docs");
  await admin.waitForText("No Application or resource changes", "dialog");
  await admin.clickInDialog("Save");
  await checkWithoutDublin("wiki");
  assert.deepEqual(await listedAs("Deleted"), ["ConfigMap wiki/wiki"]);
  await admin.clickInDialog("Save anyway");
  await until(async () => !(await find("wiki-dublin")));
  assert.equal(await isDeleted("docs-dublin"), false);

  await admin.press("Undelete");
  await admin.waitForText(/Restore\s*wiki-dublin on dublin/, ".forecast");
  assert.doesNotMatch(await forecast().innerText(), /Rollout/);
  await admin.clickInDialog("Undelete");
  await untilStatus("wiki-dublin", ({ sync, health }) => sync?.status === "Synced" && health?.status === "Healthy");
});

test("Join command announces that it revokes the connected agent, and a failed forecast confirms nothing", async () => {
  await admin.page.route("**/forecasts", (route) => route.abort(), { times: 1 });
  await admin.open("/clusters/berlin");
  await admin.press("Join command");
  await admin.waitForText("The hub is not responding", "dialog [role=alert]");
  assert.ok(await admin.find("button", "Create").isDisabled());
  await admin.press("Try again");
  await admin.waitForText("This revokes access", "dialog");
  await admin.clickInDialog("Cancel");
  assert.equal((await fleet.api("GET", `${WINDLASS_API}/clusters/berlin`)).status.phase, "Connected");
});

test("a sync that the hub refuses cannot be confirmed", async () => {
  await deploy("shut", [configMap("shut")]);
  writeFileSync(`${fleet.folder}/gitops/shut/kustomization.yaml`, "resources: [missing.yaml]\n");
  await fleet.api("PATCH", pathOf("shut"), { spec: { syncPolicy: { automated: null } } });
  fleet.commit("shut", [configMap("shut", "2")]);
  await untilStatus("shut", ({ conditions }) => conditions?.some(({ type }) => type === "ComparisonError"));
  await admin.open("/applications/shut");
  await admin.press("Sync");
  await admin.waitForText(/The hub refuses this.*missing\.yaml/s, "dialog [role=alert]");
  assert.ok(await admin.find("button", "Sync", dialog()).isDisabled());
  await admin.clickInDialog("Cancel");
});

test("the deletion of one resource names its dependents and its data", async () => {
  await deploy("desk", [...workload("desk", "1.0"), claim("papers")]);
  await admin.open("/applications/desk");
  await admin.pick("Actions for PersistentVolumeClaim papers", "Delete");
  await admin.waitForText("Data can be lost", "dialog");
  assert.deepEqual(await listedAs("Deleted"), ["PersistentVolumeClaim desk/papers"]);
  await admin.clickInDialog("Cancel");
  const dryRun = (flags) => fleet.shell(`windlass app delete-resource desk --kind Deployment --dry-run ${flags}`);
  assert.match(dryRun(""), /Delete +Deployment desk\/desk.*Delete +ReplicaSet.*Delete +Pod/s);
  assert.match(dryRun("--orphan"), /Delete +Deployment desk\/desk.*Keep +ReplicaSet/s);
  assert.deepEqual([...(await live("desk")).keys()].sort(), ["desk", "papers"]);
});

test("a dry run names the credential that a command revokes, and a script is not asked", () => {
  const run = (command) => fleet.shell(`windlass ${command}`);
  run("account generate-token --account ci");
  run("account generate-token --account ci --id nightly");
  run(`repo add ${fleet.repoURL}`);
  fleet.shell(
    "echo 'git.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl' | windlass cert add-ssh",
  );
  const keyFile = `--key-file ${fleet.folder}/eu.key`;
  run(`key-group create eu berlin ${keyFile}`);
  for (const [command, credential, confirmation] of [
    ["account delete-token --account ci nightly", /Account ci: .*token nightly/, ""],
    ["account generate-token --account ci --replace-primary", /Account ci: .*primary token/, "--yes"],
    ["account delete-token --account ci", /Account ci: .*primary token/, "--yes"],
    [`repo rm ${fleet.repoURL}`, /Repository .*gitops.*: the hub loses/, "--yes"],
    ["cert rm git.example.com", /SSH host key SHA256:\S+ of git.example.com/, ""],
    ["key-group remove eu berlin", /Cluster berlin: .*key group eu/, ""],
  ]) {
    assert.match(run(`${command} --dry-run`).split("Revoked credentials:")[1], credential);
    // The command would fail if the dry run had removed the credential.
    run(`${command} ${confirmation}`);
  }
  assert.match(run("key-group delete eu --dry-run"), /Delete +ConfigMap/);
  run("key-group delete eu");
});

test("diff titles have the destination namespace, and a rolled-back Application does not claim its rollout", async () => {
  await createPolicy("looks", { minReady: "0s", steps: [{ name: "all", approval: true, soak: "0s" }] });
  await deploySet("news", listOf("berlin"), ["berlin"]);
  await fleet.api("PATCH", `${ARGO}/applicationsets/news`, { metadata: { annotations: { "windlass.io/rollout-policy": "looks" } } });
  const commit = fleet.commit("news", [configMap("news", "2")]);
  await admin.open("/applicationsets/news");
  await admin.page.locator("wl-rollout-summary", { hasText: commit }).waitFor();
  await admin.follow(/^Rollout\b/, admin.page.locator("wl-rollout-summary"));
  await admin.waitForText("ConfigMap news/news", ".diff");
  await admin.press("Approve");
  await admin.clickInDialog("Approve");
  await untilDeployed("news-berlin", commit);
  await admin.open("/applications/news-berlin?tab=history");
  await admin.waitForText("ConfigMap news/news", ".diff");
  await admin.find("link", "Succeeded").waitFor();
  fleet.shell("windlass app rollback news-berlin");
  await admin.waitForText("This Application was rolled back after the latest rollout");
  assert.equal(await admin.find("link", "Succeeded").count(), 0);
});

test("a double click opens one dialog", async () => {
  await admin.open("/clusters/berlin");
  await admin.find("button", "Edit").waitFor();
  await admin.waitForText("Last seen");
  let loaded = 0;
  admin.page.on("requestfinished", (request) => {
    loaded += Number(request.url().endsWith("/clusters/berlin"));
  });
  await admin.find("button", "Edit").evaluate((button) => [button.click(), button.click()]);
  await until(() => loaded >= 2);
  await admin.clickInDialog("Cancel");
  assert.equal(await admin.page.locator("dialog").count(), 0);
});

// Tests links, the banner, the sync dialog and the forms that edit an Application, with a real hub and agent.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
const pathOf = (name) => `${ARGO}/applications/${name}`;
const stored = (name) => fleet.api("GET", pathOf(name));
const create = (name, spec, annotations) => fleet.create(`${ARGO}/applications`, "Application", { name, annotations }, { spec });
const manual = (path) => ({ ...fleet.spec(path, "berlin"), syncPolicy: { syncOptions: ["CreateNamespace=true"] } });
const configMap = (name, value, annotations) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name, annotations }, data: { value } });
const dialog = () => admin.page.getByRole("dialog");
const hrefOf = (name, within) => admin.find("link", name, within).first().getAttribute("href");
const configure = (data) => fleet.api("PATCH", `${CONFIG_MAPS}/argocd-cm`, { data });
const untilStatus = (name, isMet) => until(async () => isMet((await stored(name).catch(() => ({}))).status ?? {}));
const untilRevision = (name, short) => untilStatus(name, ({ sync }) => sync?.revision?.startsWith(short));
let browser;

/** Returns the live value of each ConfigMap of an Application. */
async function liveValues(name) {
  const { items } = await fleet.api("GET", `${pathOf(name)}/managedresources`);
  const existing = items.filter(({ kind, liveState }) => kind === "ConfigMap" && liveState !== "null");
  return Object.fromEntries(existing.map(({ name, liveState }) => [name, JSON.parse(liveState).data.value]));
}

/** Writes files that the next commit includes. */
function write(files) {
  for (const [name, text] of Object.entries(files)) {
    const path = join(fleet.folder, "gitops", name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }
}

/** Requests a sync of the current revision, which the agent can start only after a later commit. Returns both revisions. */
async function syncAfterLaterCommit(name, value, options) {
  const expectedRevision = (await stored(name)).status.sync.revision;
  fleet.shell("windlass-agent hold --data berlin --reason test");
  try {
    await fleet.api("POST", `/api/v1/applications/${name}/sync`, { expectedRevision, ...options });
    await until(async () => !(await stored(name)).operation);
    const later = fleet.commit(name, [configMap(name, value)]);
    await untilRevision(name, later);
    // The agent must also have downloaded the later commit.
    await until(async () => JSON.stringify(await fleet.api("GET", `${pathOf(name)}/managedresources`)).includes(value));
    return [expectedRevision, later];
  } finally {
    fleet.shell("windlass-agent resume --data berlin");
  }
}

async function toggleAutoSync(name) {
  await admin.open(`/applications/${name}`);
  await admin.find("switch", "Auto-sync").click();
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", { region: "eu" });
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: {} });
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

test("Ingress hosts, annotations and deep links become links, without Secret values", async () => {
  const ingress = (name, annotations) => {
    const paths = [{ path: "/", pathType: "Prefix", backend: { service: { name: "shop", port: { number: 80 } } } }];
    const spec = { tls: [{}], rules: [{ host: `${name}.example.com`, http: { paths } }] };
    return { apiVersion: "networking.k8s.io/v1", kind: "Ingress", metadata: { name, annotations }, spec };
  };
  const [deployment, service] = workload("shop", "1.0");
  deployment.metadata.annotations = {
    "link.argocd.argoproj.io/external-link": "Dashboard|https://grafana.example.com/d/shop",
    "link.argocd.argoproj.io/script": "Script|javascript:void(0)",
  };
  const secret = { apiVersion: "v1", kind: "Secret", metadata: { name: "db" }, stringData: { password: "hunter2" } };
  const hidden = ingress("hidden", { "argocd.argoproj.io/ignore-default-links": "true" });
  fleet.commit("shop", [deployment, service, secret, ingress("shop"), hidden]);
  const resourceLinks = [
    { title: "Pod logs", url: "https://logs.example.com/{{.project.metadata.name}}/{{.resource.kind}}", if: 'resource.kind == "Pod"' },
    { title: "Dump", url: "https://dump.example.com/?{{toJson .resource | urlquery}}", if: 'resource.kind == "Secret"' },
    { title: "Guess", url: "https://guess.example.com", if: `resource.data?.password == "${btoa("hunter2")}"` },
  ];
  await configure({
    "application.links": "- {title: Traces, url: 'https://traces.example.com/{{.cluster.labels.region}}/{{.app.metadata.name}}'}",
    "project.links": "- {title: Wiki, url: 'https://wiki.example.com/{{.project.metadata.name}}'}",
    "resource.links": JSON.stringify(resourceLinks),
  });
  await create("shop", fleet.spec("shop", "berlin"), { "link.argocd.argoproj.io/runbook": "Runbook|https://docs.example.com/shop" });
  await admin.open("/applications/shop");
  assert.equal(await hrefOf("shop.example.com"), "https://shop.example.com/");
  assert.equal(await hrefOf("Traces"), "https://traces.example.com/eu/shop");
  await admin.waitForStatus("Healthy");
  await admin.find("link", "Dashboard").waitFor();
  assert.deepEqual(await admin.page.locator(".facts .links a").allInnerTexts(), ["Runbook", "Traces", "Dashboard", "shop.example.com"]);
  await admin.follow(/^Pod/);
  assert.equal(await hrefOf("Pod logs"), "https://logs.example.com/default/Pod");
  await admin.checkAccessibility("links");
  await admin.follow(/^Secret/);
  const dump = decodeURIComponent(await hrefOf("Dump"));
  assert.ok(dump.includes('"password"') && !dump.includes("hunter2") && !dump.includes(btoa("hunter2")), dump);
  assert.deepEqual(
    await admin
      .find("region", /^Secret /)
      .locator(".links a")
      .allInnerTexts(),
    ["Dump"],
  );
  await admin.open("/settings");
  assert.equal(await hrefOf("Wiki"), "https://wiki.example.com/default");
  assert.deepEqual((await fleet.api("GET", "/api/v1/settings/warnings")).items, []);
});

test("the repository and its commits are linked without credentials", async () => {
  // Reconciliation is skipped, so the hub never fetches the repository. The UI's request for the commit message is answered here.
  await admin.page.route("**/revisions/*/metadata*", (route) => route.fulfill({ status: 404, json: {} }));
  const source = { repoURL: "https://kim:hunter2@gitlab.windlass.invalid/acme/shop.git", path: "deploy" };
  const [home, revision] = ["https://gitlab.windlass.invalid/acme/shop", "a".repeat(40)];
  await create("remote", { ...manual("remote"), source }, { "argocd.argoproj.io/skip-reconcile": "true" });
  const history = [{ id: 0, revision, source, deployedAt: "2026-01-01T00:00:00Z" }];
  await fleet.api("PATCH", `${pathOf("remote")}/status`, { status: { sync: { status: "Synced", revision }, history } });
  await admin.open("/applications/remote?tab=history");
  assert.equal(await hrefOf(`${home}.git`), home);
  assert.equal(await hrefOf("deploy"), `${home}/-/tree/${revision}/deploy`);
  assert.equal(await hrefOf("aaaaaaa", admin.page.getByRole("table")), `${home}/-/commit/${revision}`);
  assert.doesNotMatch(await admin.page.innerHTML("main"), /hunter2/);
  await admin.checkAccessibility("repository-links");
  await admin.open("/");
  await admin.page.unrouteAll();
});

test("the banner can be dismissed until its text changes, unless it is permanent", async () => {
  await configure({ "ui.bannercontent": "Frozen until <b>Monday</b>", "ui.bannerurl": "https://status.example.com/" });
  await admin.open("/");
  assert.equal(await hrefOf("Frozen until <b>Monday</b>"), "https://status.example.com/");
  await admin.checkAccessibility("banner");
  await admin.press("Dismiss");
  await admin.page.locator(".announcement").waitFor({ state: "detached" });
  await configure({ "ui.bannercontent": "Frozen until Friday" });
  await admin.open("/");
  await admin.press("Dismiss");
  await configure({ "ui.bannerpermanent": "true", "ui.bannerposition": "both" });
  await admin.open("/");
  await admin.waitForText("Frozen until Friday", ".announcement.bottom");
  assert.deepEqual([await admin.page.locator(".announcement").count(), await admin.find("button", "Dismiss").count()], [2, 0]);
  await configure({ "ui.bannercontent": null });
});

test("the sync dialog lists every resource, and syncs only the selected resources", async () => {
  const kept = configMap("kept", "1", { "argocd.argoproj.io/sync-options": "Prune=false" });
  fleet.commit("maps", [...["same", "changed", "skipped", "gone"].map((name) => configMap(name, "1")), kept]);
  await create("maps", manual("maps"));
  await admin.open("/applications/maps");
  await admin.waitForStatus("OutOfSync");
  await admin.press("Sync");
  await admin.waitForText("maps/skipped", ".forecast");
  await admin.clickInDialog("Sync");
  await admin.waitForStatus("Synced");
  await untilStatus("maps", ({ operationState }) => operationState?.phase === "Succeeded");
  const hook = configMap("hook", "2", { "argocd.argoproj.io/hook": "PreSync" });
  const changed = ["changed", "skipped", "new"].map((name) => configMap(name, "2"));
  await admin.waitForText(fleet.commit("maps", [configMap("same", "1"), ...changed, hook]));
  await admin.waitForStatus("OutOfSync");
  await admin.press("Sync");
  await admin.find("checkbox", "ConfigMap maps/gone Extraneous").waitFor();
  await admin.find("checkbox", /^Prune Delete/).check();
  const rows = (await admin.page.locator(".changes li").allTextContents()).map((text) => text.replace("ConfigMap maps/", ""));
  const states = [
    "gone Extraneous",
    "kept Extraneous",
    "new Missing",
    "changed OutOfSync",
    "skipped OutOfSync",
    "hook Hook",
    "same Synced",
  ];
  assert.deepEqual(rows, states);
  await admin.press("None");
  await admin.waitForText("No resources are selected");
  await admin.fill({ "Filter resources": "changed" });
  await admin.press("All");
  await admin.fill({ "Filter resources": "" });
  await admin.waitForText("1 of 7 selected");
  await admin.press("Out of sync");
  await admin.find("checkbox", /maps\/skipped/).uncheck();
  await admin.checkAccessibility("sync-review");
  await admin.clickInDialog("Sync");
  await until(async () => {
    const values = await liveValues("maps");
    return values.changed === "2" && values.new && !values.gone;
  });
  assert.deepEqual(await liveValues("maps"), { changed: "2", kept: "1", new: "2", same: "1", skipped: "1" });
});

test("the sync dialog offers a newer revision, and the hub refuses a sync after an edit of the spec", async () => {
  const first = fleet.commit("race", [configMap("race", "1")]);
  await create("race", manual("race"));
  await admin.open("/applications/race");
  await admin.waitForText(first);
  await admin.press("Sync");
  await admin.waitForText(first, ".forecast");
  const second = fleet.commit("race", [configMap("race", "2")]);
  await admin.waitForText("A newer revision is available");
  await fleet.api("PATCH", pathOf("race"), { spec: { revisionHistoryLimit: 5 } });
  await admin.press("Sync", dialog());
  await admin.waitForText("the Application was edited or synced", "dialog [role=alert]");
  assert.equal((await stored("race")).status.operationState, undefined);
  await admin.press("Review");
  await admin.waitForText(second, ".forecast");
  await admin.clickInDialog("Sync");
  await admin.waitForStatus("Synced");
  assert.deepEqual(await liveValues("race"), { race: "2" });
});

test("an accepted sync applies the reviewed revision or nothing", async () => {
  const first = fleet.commit("late", [configMap("late", "1")]);
  await create("late", manual("late"));
  await untilRevision("late", first);
  // This is the stored request of a sync that a commit overtook before the planner started it.
  const info = [{ name: "windlass.io/expected-revision", value: "0".repeat(40) }];
  await fleet.api("PATCH", pathOf("late"), { operation: { sync: {}, info } });
  await untilStatus("late", ({ operationState }) => operationState?.phase === "Error");
  await syncAfterLaterCommit("late", "later");
  await untilStatus("late", ({ operationState }) => operationState?.phase === "Succeeded");
  assert.deepEqual(await liveValues("late"), { late: "1" });
});

test("with automated sync, a later commit replaces a reviewed sync unless that sync prunes", async () => {
  fleet.commit("auto", [configMap("auto", "start")]);
  await create("auto", fleet.spec("auto", "berlin"));
  await untilStatus("auto", ({ operationState }) => operationState?.phase === "Succeeded");
  for (const prune of [false, true]) {
    const earlier = (await stored("auto")).status.history.length;
    const [reviewed, later] = await syncAfterLaterCommit("auto", `prune-${prune}`, { prune });
    await untilStatus("auto", ({ history }) => history.at(-1).revision.startsWith(later));
    assert.equal((await stored("auto")).status.history[earlier].revision === reviewed, prune);
  }
});

test("Helm and Kustomize parameters are edited in a form, and auto-sync deploys them", async () => {
  write({
    "chart/Chart.yaml": "{apiVersion: v2, name: chart, version: 1.0.0}",
    "chart/templates/map.yaml": JSON.stringify(configMap("chart", "{{ .Values.colour }}-{{ .Values.size }}")),
    "overlay/kustomization.yaml": "resources: [all.yaml]",
  });
  fleet.commit("overlay", workload("cart", "1.0"));
  const helm = { parameters: [{ name: "size", value: "small" }], skipCrds: true };
  const sources = [{ path: "chart", helm }, { path: "overlay" }].map((source) => ({ repoURL: fleet.repoURL, ...source }));
  await create("tools", { ...manual("tools"), source: undefined, sources });
  await admin.open("/applications/tools?tab=parameters");
  await admin.waitForText("Kustomize", "h2");
  await admin.press("Edit parameters", admin.find("region", "Source 1"));
  await admin.find("textbox", "Value files").fill("missing.yaml");
  await admin.press("Save");
  await admin.waitForText("missing.yaml", "dialog [role=alert]");
  await admin.find("textbox", "Value files").fill("");
  await admin.find("textbox", "Values").fill("colour: red\n");
  await admin.press("Add parameter");
  await admin.find("textbox", "Parameter").last().fill("size");
  await admin.find("textbox", "Value").last().fill("010");
  await admin.find("checkbox", "String").last().check();
  await admin.checkAccessibility("helm-form");
  await admin.find("button", "Remove").first().click();
  await admin.clickInDialog("Save");
  await admin.waitForText("colour: red", "pre");
  await admin.press("Edit parameters", admin.find("region", "Source 2"));
  await admin.find("textbox", "Images").fill("registry.example.com/cart:2.0");
  await admin.find("textbox", "Replicas").fill("cart=many");
  await admin.press("Save");
  await admin.waitForText("Write it as NAME=COUNT");
  await admin.find("textbox", "Replicas").fill("cart=1");
  await admin.checkAccessibility("kustomize-form");
  await admin.clickInDialog("Save");
  await admin.waitForText("cart:2.0", "pre");
  await admin.checkAccessibility("parameters");
  assert.deepEqual((await stored("tools")).spec.sources, [
    { ...sources[0], helm: { parameters: [{ name: "size", value: "010", forceString: true }], skipCrds: true, values: "colour: red\n" } },
    { ...sources[1], kustomize: { images: ["registry.example.com/cart:2.0"], replicas: [{ name: "cart", count: 1 }] } },
  ]);
  await toggleAutoSync("tools");
  await admin.find("checkbox", /^Prune/).check();
  await admin.checkAccessibility("auto-sync");
  await admin.clickInDialog("Enable");
  await admin.waitForStatus("Synced");
  assert.deepEqual(await liveValues("tools"), { chart: "red-010" });
  await toggleAutoSync("tools");
  await admin.clickInDialog("Disable");
  assert.deepEqual((await stored("tools")).spec.syncPolicy.automated, { enabled: false, prune: true });
  await admin.waitForText("manual", ".policy");
  await admin.press("Sync");
  await admin.clickInDialog("Sync");
});

test("an edit that an ApplicationSet would overwrite is explained, and one that it ignores is saved", async () => {
  fleet.commit("member", [configMap("member", "1")]);
  const template = { metadata: { name: "member" }, spec: fleet.spec("member", "{{name}}") };
  const spec = { generators: [{ list: { elements: [{ name: "berlin" }] } }], template };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "members" }, { spec });
  await toggleAutoSync("member");
  await admin.press("Disable");
  await admin.waitForText("ApplicationSet members would overwrite this change immediately");
  await admin.checkAccessibility("overwritten");
  assert.equal((await stored("member")).metadata.generation, 1);
  await admin.find("checkbox", /^Save even if/).check();
  await admin.clickInDialog("Disable");
  await until(async () => (await stored("member")).spec.syncPolicy.automated.enabled === undefined);
  const ignoreApplicationDifferences = [{ jsonPointers: ["/spec/syncPolicy/automated"] }];
  await fleet.api("PATCH", `${ARGO}/applicationsets/members`, { spec: { ignoreApplicationDifferences } });
  await toggleAutoSync("member");
  await admin.clickInDialog("Disable");
  await fleet.api("PATCH", `${ARGO}/applicationsets/members`, { spec: { template: { metadata: { labels: { run: "2" } } } } });
  await until(async () => (await stored("member")).metadata.labels?.run);
  assert.equal((await stored("member")).spec.syncPolicy.automated.enabled, false);
});

test("the hub predicts which edits of a child Application survive its parent's sync", async () => {
  const spec = { ...manual("child"), source: { repoURL: fleet.repoURL, path: "member", targetRevision: "main" } };
  const child = (run) => ({ apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata: { name: "child", labels: { run } }, spec });
  const ignoreDifferences = [{ group: "argoproj.io", kind: "Application", jsonPointers: ["/spec/source/targetRevision"] }];
  const syncOptions = ["RespectIgnoreDifferences=true"];
  const retargeted = { source: { ...spec.source, targetRevision: "HEAD" } };
  await configure({ "windlass.trustedProjects": "default" });
  fleet.commit("parent", [child("start")]);
  await create("parent", { ...fleet.spec("parent", "in-cluster", "argocd"), syncPolicy: { automated: { selfHeal: true } } });
  await until(() => stored("child").catch(() => false));
  await admin.open("/applications/child?tab=parameters");
  await admin.press("Edit parameters");
  await admin.fill({ "Target revision": "HEAD" });
  await admin.press("Save");
  await admin.waitForText("Application parent would overwrite this change immediately");
  await admin.clickInDialog("Cancel");
  for (const [run, parent, edit, expected] of [
    ["added", {}, { revisionHistoryLimit: 3 }, []],
    ["changed", { syncPolicy: { automated: { selfHeal: false } } }, retargeted, ["NextSync"]],
    ["ignored", { ignoreDifferences }, retargeted, ["NextSync"]],
    ["respected", { syncPolicy: { syncOptions } }, retargeted, []],
  ]) {
    await fleet.api("PATCH", pathOf("parent"), { spec: parent });
    const edited = { ...(await stored("child")).spec, ...edit };
    const { items } = await fleet.api("POST", "/api/v1/applications/child/overwrites", { spec: edited });
    const predicted = items.map(({ when }) => when);
    assert.deepEqual(predicted, expected, run);
    await fleet.api("PATCH", pathOf("child"), { spec: edit });
    fleet.commit("parent", [child(run)]);
    await until(async () => (await stored("child")).metadata.labels.run === run);
    assert.deepEqual((await stored("child")).spec, predicted.length > 0 ? { ...edited, ...spec } : edited, run);
  }
});

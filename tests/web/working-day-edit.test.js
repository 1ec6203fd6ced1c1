// Tests the tasks of a working day that create, inspect and edit. An administrator and a tenant each do all tasks in the browser, in their
// own project. The tasks of one user run in order.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { dirname, join } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, workload } from "./fleet.js";

const fleet = new Fleet();
const [admin, tenant, reader] = [new BrowserUser(), new BrowserUser(), new BrowserUser()];
const VERSIONS = ["1.9.0", "1.10.0"];
/** A Helm repository, which serves the directory `served`. */
const charts = createServer(({ url }, response) => {
  const name = url.slice(1);
  if (/^(index\.yaml|cache-[\d.]+\.tgz)$/.test(name)) response.end(readFileSync(join(fleet.folder, "served", name)));
  else response.writeHead(404).end();
});
let browser;
let chartsURL;

function write(files) {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(fleet.folder, name)), { recursive: true });
    writeFileSync(join(fleet.folder, name), text);
  }
}

/** Writes a chart whose ConfigMap contains its version and three values. */
function writeChart(directory, name, version) {
  const data = { version, text: "{{ .Values.colour }} {{ .Values.image.tag }} {{ .Values.replicas }}" };
  write({
    [`${directory}/Chart.yaml`]: `{apiVersion: v2, name: ${name}, version: ${version}}`,
    [`${directory}/values.yaml`]: "colour: grey\nimage:\n  tag: v1\nreplicas: 1\npassword: none\n",
    [`${directory}/values-prod.yaml`]: "replicas: 3\npassword: hunter2\n",
    [`${directory}/templates/map.yaml`]: JSON.stringify({ apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data }),
  });
}

async function publishSources() {
  writeChart("gitops/charts/shop", "shop", "1.0.0");
  const secret = { apiVersion: "v1", kind: "Secret", metadata: { name: "db" }, stringData: { user: "shop", password: "old" } };
  write({ "gitops/overlay/kustomization.yaml": "configMapGenerator: [{name: shop, literals: [colour=red]}]\n" });
  fleet.commit("mail", [...workload("mail", "1.0"), secret]);
  fleet.shell("git -C gitops branch release && git -C gitops tag v1.0");
  const cache = VERSIONS.map((version) => ({ version, urls: [`cache-${version}.tgz`] }));
  write({ "served/index.yaml": JSON.stringify({ entries: { cache } }) });
  for (const version of VERSIONS) {
    writeChart("cache", "cache", version);
    fleet.shell(`tar -czf served/cache-${version}.tgz cache`);
  }
  await once(charts.listen(0, "127.0.0.1"), "listening");
  chartsURL = `http://127.0.0.1:${charts.address().port}`;
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", {});
  await publishSources();
  await fleet.create("/api/v1/namespaces", "Namespace", { name: "retail" }, {});
  for (const name of ["bank", "retail"]) {
    const spec = {
      sourceRepos: [fleet.repoURL],
      sourceNamespaces: [name],
      destinations: [{ name: "berlin", namespace: `${name}-*` }],
      clusterResourceWhitelist: [{ group: "", kind: "Namespace" }],
    };
    const annotations = name === "retail" ? { "windlass.io/tenant": "true", "windlass.io/private-hosts": "127.0.0.1" } : {};
    await fleet.create(`${ARGO}/appprojects`, "AppProject", { name, annotations }, { spec });
    for (const repo of [chartsURL, `${chartsURL}/gone-${name}`])
      await fleet.api("POST", "/api/v1/repositories?validate=false", { repo, type: "helm", project: name });
  }
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "apiKey", "accounts.lee": "apiKey" } });
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": "g, lee, role:readonly" } });
  const policies = ["applications, *, retail/retail/*", "repositories, *, retail/*"].map((rule) => `p, proj:retail:owner, ${rule}, allow`);
  await fleet.api("PATCH", `${ARGO}/appprojects/retail`, { spec: { roles: [{ name: "owner", groups: ["kim"], policies }] } });
  const tokenOf = async (name) => (await fleet.api("POST", `/api/v1/account/${name}/token`, { name })).token;
  browser = await launch();
  for (const [user, token] of [
    [admin, fleet.token],
    [tenant, await tokenOf("kim")],
    [reader, await tokenOf("lee")],
  ]) {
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
  charts.close();
  await fleet.stop();
});

/** Defines the tasks for a user who works in `project`, with Applications in `namespace`. */
function workingDay(user, project, namespace) {
  const applications = `/apis/argoproj.io/v1alpha1/namespaces/${namespace}/applications`;
  const open = (name, query) => user.open(`/applications/${namespace}/${name}?${query}`);
  const choose = (label, value) => user.choose(`Choose: ${label}`, value);
  const offered = (label) => user.find("combobox", `Choose: ${label}`).locator("option:not([value=''])").allTextContents();
  /** Checks a view once, because both users get the same layout. */
  const check = (name) => user === admin && user.checkAccessibility(name);

  async function liveObject(application, kind) {
    const { items } = await fleet.api("GET", `${applications}/${application}/managedresources`).catch(() => ({ items: [] }));
    return JSON.parse(items.find((item) => item.kind === kind)?.liveState ?? "null");
  }

  async function startCreating(name) {
    await user.open("/applications");
    await user.press("New application");
    await user.fill({ Name: name, Namespace: `${project}-${name}` });
    // The tenant's own project is already selected.
    if (user === admin) await choose("Project", project);
    await choose("Cluster", "berlin");
    await user.find("checkbox", "Automated sync and self-heal").check();
  }

  async function editYaml(change) {
    const editor = user.find("textbox", "YAML");
    await editor.fill(change(await editor.inputValue()));
  }

  const editResource = (kind, name) => user.pick(`Actions for ${kind} ${name}`, "Edit");

  test("create an Application from lists, with Helm values", async () => {
    await startCreating("shop");
    await choose("Repository", fleet.repoURL);
    await choose("Revision", "release");
    assert.deepEqual(await offered("Revision"), ["HEAD", "main", "release", "v1.0"]);
    await choose("Path or chart", "charts/shop");
    assert.deepEqual(await offered("Path or chart"), ["charts/shop", "mail", "overlay"]);
    await user.choose("Add a value file", "values-prod.yaml");
    await user.find("textbox", "Values").fill("colour: red\n");
    await check("create-from-lists");
    await user.clickInDialog("Create");
    await user.page.waitForURL(`**/applications/${namespace}/shop`);
    await until(async () => (await liveObject("shop", "ConfigMap"))?.data.text === "red v1 3");
  });

  test("find where each Helm value comes from, and override one", async () => {
    await open("shop", "tab=parameters");
    await user.row(/colour\s*red\s*Application values/).waitFor();
    await user.row(/password\s*hunter2\s*Value file values-prod.yaml/).waitFor();
    await user.row(/image.tag\s*v1\s*Chart default values.yaml/).waitFor();
    await user.press("Edit parameters");
    await user.press("Add parameter");
    await user.fill({ Parameter: "image.tag", Value: "v2" });
    await check("edit-parameters");
    await user.clickInDialog("Save");
    await user.row(/image.tag\s*v2\s*Parameter image.tag/).waitFor();
    await check("helm-values");

    await reader.open(`/applications/${namespace}/shop?tab=parameters`);
    await reader.row(/password\s*hidden\s*Value file values-prod.yaml/).waitFor();
    assert.equal(await reader.find("button", "Edit source").count(), 0);
  });

  test("switch from Helm to Kustomize, which removes the Helm settings", async () => {
    await open("shop", "tab=parameters");
    await user.press("Edit source");
    await choose("Path or chart", "overlay");
    await user.waitForText("Saving removes the field helm", "dialog");
    await user.clickInDialog("Save");
    const { spec } = await fleet.api("GET", `${applications}/shop`);
    assert.deepEqual(spec.source, { repoURL: fleet.repoURL, path: "overlay", targetRevision: "release" });
  });

  test("install a chart, and upgrade it to a version from the list", async () => {
    await startCreating("cache");
    await choose("Repository", chartsURL);
    await choose("Path or chart", "cache");
    await choose("Revision", "1.9.0");
    assert.deepEqual(await offered("Revision"), ["1.10.0", "1.9.0"]);
    await user.clickInDialog("Create");
    await until(async () => (await liveObject("cache", "ConfigMap"))?.data.version === "1.9.0");
    await user.follow("Parameters");
    await user.press("Edit source");
    await choose("Revision", "1.10.0");
    await check("edit-source");
    await user.clickInDialog("Save");
    await until(async () => (await liveObject("cache", "ConfigMap")).data.version === "1.10.0");
    const { spec } = await fleet.api("GET", `${applications}/cache`);
    assert.deepEqual(spec.source, { repoURL: chartsURL, chart: "cache", targetRevision: "1.10.0" });
  });

  test("edit a live resource, after turning off the self-heal that would undo it", async () => {
    const spec = { ...fleet.spec("mail", "berlin", `${project}-mail`), project };
    await fleet.create(applications, "Application", { name: "mail" }, { spec });
    await open("mail", "");
    await user.waitForStatus("Healthy");
    await editResource("Deployment", "mail");
    await user.waitForText("Self-heal will undo this edit");
    await check("live-edit");
    await user.clickInDialog("Cancel");
    await user.find("switch", "Auto-sync").click();
    await user.clickInDialog("Disable");
    await editResource("Deployment", "mail");
    await user.waitForText("The next sync resets");
    await editYaml((text) => text.replace("replicas: 2", "replicas: [3"));
    await user.press("Save");
    await user.waitForText("error converting YAML", "dialog [role=alert]");
    await editYaml((text) => text.replace("replicas: [3", "replicas: 3"));
    await user.clickInDialog("Save");
    await user.waitForStatus("OutOfSync");
    assert.equal((await liveObject("mail", "Deployment")).spec.replicas, 3);
  });

  test("compare the live state with Git side by side", async () => {
    await open("mail", "tab=diff");
    await user.press("Side by side");
    await user.page.reload();
    const [live, desired] = await Promise.all(["del", "ins"].map((tag) => user.page.locator(tag, { hasText: "replicas" }).boundingBox()));
    assert.ok(live.y === desired.y && live.x + live.width <= desired.x + 1, JSON.stringify([live, desired]));
    await check("side-by-side");
  });

  test("change one key of a Secret, and never overwrite another user's edit", async () => {
    await open("mail", "");
    await editResource("Secret", "db");
    await editYaml((text) => text.replace(/password: .*/, `password: ${btoa("new")}`));
    await user.clickInDialog("Save");
    await user.follow("Diff");
    await user.waitForText("password", "ins");
    assert.equal(await user.page.locator("ins", { hasText: "user" }).count(), 0);

    await user.follow("Resources");
    await editResource("Secret", "db");
    await editYaml((text) => text.replace(/password: .*/, `password: ${btoa("late")}`));
    const { resourceVersion } = (await liveObject("mail", "Secret")).metadata;
    const secret = `kind=Secret&namespace=${project}-mail&resourceName=db`;
    await fleet.api("PATCH", `${applications}/mail/managedresources?${secret}`, { data: { password: btoa("rotated") } });
    await until(async () => (await liveObject("mail", "Secret")).metadata.resourceVersion !== resourceVersion);
    await user.press("Save");
    await user.waitForText("has changed since you opened it", "dialog [role=alert]");
    await user.clickInDialog("Cancel");

    await editResource("Service", "mail");
    await editYaml((text) => text.replace("port: 80", "port: 81"));
    const target = `kind=Service&namespace=${project}-mail&resourceName=mail`;
    await fleet.api("PATCH", `${applications}/mail/managedresources?${target}`, { spec: { ports: [{ port: 82 }] } });
    await until(async () => (await liveObject("mail", "Service")).spec.ports[0].port === 82);
    await user.press("Save");
    await user.waitForText("has changed since you opened it", "dialog [role=alert]");
    await user.clickInDialog("Cancel");
  });

  test("see which repository cannot be reached, and why", async () => {
    await user.open("/settings?tab=repositories");
    await user.row(new RegExp(`gone-${project}\\s*Failed\\s*\\S.*gone-${project}`)).waitFor();
    await user.row(new RegExp(`\\d\\s*Successful.*${project}`)).waitFor();
    await check("repository-connections");
  });
}

describe("an administrator", () => workingDay(admin, "bank", "argocd"));

describe("a tenant", () => {
  workingDay(tenant, "retail", "retail");

  test("gets no list for a repository of another project", async () => {
    await tenant.open("/applications");
    await tenant.press("New application");
    await tenant.choose("Choose: Repository", chartsURL);
    assert.equal(await tenant.page.locator("option", { hasText: "bank" }).count(), 0);
    await tenant.fill({ Repository: `${chartsURL}/gone-bank` });
    await tenant.page.keyboard.press("Tab");
    await tenant.waitForText("does not permit the repository");
  });
});

test("a connection test that outlasts the request for the list is reported later", async (context) => {
  const slow = createServer();
  context.after(() => slow.close().closeAllConnections());
  await once(slow.listen(0, "127.0.0.1"), "listening");
  const repo = `http://127.0.0.1:${slow.address().port}`;
  const status = async () => (await fleet.api("GET", `/api/v1/repositories/${encodeURIComponent(repo)}`)).connectionState.status;
  // Only the first request ever gets a response.
  const firstRequest = once(slow, "request");
  await fleet.api("POST", "/api/v1/repositories?validate=false", { repo, type: "helm" });
  assert.equal(await status(), "Unknown");
  const [, response] = await firstRequest;
  response.writeHead(404).end();
  assert.equal(await status(), "Failed");
});

// Tests that a row of an open list shows the revisions that run after an incomplete sync, and the blockers of a Synced Application.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
const configMap = (name, value) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data: { value } });
const statusOf = async (name) => (await fleet.api("GET", `${ARGO}/applications/${name}`).catch(() => ({}))).status;
const rowOf = (name) => admin.page.getByRole("row").filter({ has: admin.find("link", name) });
const untilRowHas = (name, hasText) => rowOf(name).filter({ hasText }).waitFor();
const untilRowLacks = (name, hasNotText) => rowOf(name).filter({ hasNotText }).waitFor();
let browser;

function failingHook(phase) {
  const template = { spec: { restartPolicy: "Never", containers: [{ name: "test", image: "registry.example.com/test:bad" }] } };
  const metadata = { name: "test", annotations: { "argocd.argoproj.io/hook": phase } };
  return { apiVersion: "batch/v1", kind: "Job", metadata, spec: { backoffLimit: 0, template } };
}

/** Commits objects, and waits until the Application of that directory is compared with them. */
async function commit(name, objects) {
  const revision = fleet.commit(name, objects);
  await until(async () => (await statusOf(name))?.sync?.revision?.startsWith(revision));
  return revision;
}

/** Syncs an Application, and waits until the sync has ended in a phase. */
async function sync(name, phase, request = {}) {
  const ended = async () => (await statusOf(name))?.operationState;
  const before = JSON.stringify(await ended());
  await fleet.api("POST", `/api/v1/applications/${name}/sync`, request);
  await until(async () => {
    const state = await ended();
    return state?.phase === phase && JSON.stringify(state) !== before;
  });
}

/** Creates an Application with manual sync, syncs it, and returns the revision. */
async function deploy(name, objects) {
  const revision = fleet.commit(name, objects);
  const spec = { ...fleet.spec(name, "berlin"), syncPolicy: { syncOptions: ["CreateNamespace=true"] } };
  await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec });
  await sync(name, "Succeeded");
  return revision;
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", {});
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/applications");
  await admin.signIn(fleet.token);
});

afterEach(() => assert.deepEqual(admin.errors.splice(0), []));

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a sync that fails before its resources deploys nothing, and one that fails after them deploys its revision", async () => {
  const first = await deploy("shop", workload("shop", "1.0"));
  const second = await commit("shop", [...workload("shop", "2.0"), failingHook("PreSync")]);
  await sync("shop", "Failed");
  await untilRowHas("shop", new RegExp(`SyncFailed.*${first}`));
  await untilRowLacks("shop", second);

  const third = await commit("shop", [...workload("shop", "3.0"), failingHook("PostSync")]);
  await sync("shop", "Failed");
  await commit("shop", workload("shop", "4.0"));
  await untilRowHas("shop", new RegExp(`OutOfSync.*${third}`));
  await untilRowLacks("shop", first);
});

test("a sync of some resources deploys its revision partly, and a dry run does not", async () => {
  const first = await deploy("mail", [configMap("a", "1"), configMap("b", "1")]);
  const second = await commit("mail", [configMap("a", "2"), configMap("b", "2")]);
  const resources = [{ kind: "ConfigMap", namespace: "mail", name: "a" }];
  await sync("mail", "Succeeded", { resources, dryRun: true });
  await untilRowHas("mail", new RegExp(`${first}\\s*dry run`));
  await sync("mail", "Succeeded", { resources });
  await untilRowHas("mail", `${first}, partly ${second}`);
  await sync("mail", "Succeeded");
  await untilRowLacks("mail", first);
});

test("a Synced Application shows that its ApplicationSet has not updated it", async () => {
  fleet.commit("cart", [configMap("cart", "1")]);
  const template = { metadata: { name: "cart" }, spec: fleet.spec("cart", "berlin") };
  const spec = { generators: [{ list: { elements: [{}] } }], template };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "carts" }, { spec });
  await untilRowHas("cart", /Healthy\s*Synced/);
  const setGenerators = (generators) => fleet.api("PATCH", `${ARGO}/applicationsets/carts`, { spec: { generators } });
  await setGenerators([{ git: { repoURL: fleet.repoURL, revision: "missing", directories: [{ path: "*" }] } }]);
  await untilRowHas("cart", /Synced\s*Spec behind Git/);
  await setGenerators(spec.generators);
  await untilRowLacks("cart", "Spec behind Git");
});

test("a Synced Application shows that its parent has not updated it", async () => {
  const child = (labels) => {
    const metadata = { name: "child", namespace: "argocd", labels };
    return { apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec: fleet.spec("child", "berlin") };
  };
  fleet.commit("child", [configMap("child", "1")]);
  fleet.commit("parent", [child({ team: "a" })]);
  const spec = { ...fleet.spec("parent", "in-cluster", "argocd"), syncPolicy: undefined };
  await fleet.create(`${ARGO}/applications`, "Application", { name: "parent" }, { spec });
  await sync("parent", "Succeeded");
  await untilRowHas("child", /Healthy\s*Synced/);
  await commit("parent", [child({ team: "b" })]);
  await untilRowHas("child", /Synced\s*Spec behind Git/);
  await commit("parent", [child({ team: "a" })]);
  await untilRowLacks("child", "Spec behind Git");
});

test("a Synced Application shows that its cluster is in observe mode", async () => {
  await fleet.api("PATCH", `${WINDLASS_API}/clusters/berlin`, { spec: { mode: "Observe" } });
  await untilRowHas("mail", /Synced\s*Observe mode/);
});

// Tests the buttons for the remedies of blockers that a working day does not need, and that a freeze hides the operations that it refuses.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API } from "./fleet.js";

const SKIP_RECONCILE = "argocd.argoproj.io/skip-reconcile";
const fleet = new Fleet();
const [admin, operator] = [new BrowserUser(), new BrowserUser()];
const configMap = (name, value = "1") => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data: { value } });
const find = (name) => fleet.api("GET", `${ARGO}/applications/${name}`).catch(() => undefined);
const annotate = (path, annotations) => fleet.api("PATCH", path, { metadata: { annotations } });
let browser;

const untilDeployed = (name, commit) =>
  until(async () => {
    const { sync } = (await find(name))?.status ?? {};
    return sync?.status === "Synced" && sync.revision.startsWith(commit);
  });

/** Deploys objects with automated sync, and opens their Application. */
async function deploy(name, objects, metadata = {}) {
  const commit = fleet.commit(name, objects);
  await fleet.create(`${ARGO}/applications`, "Application", { name, ...metadata }, { spec: fleet.spec(name, "berlin") });
  await untilDeployed(name, commit);
  await admin.open(`/applications/${name}`);
}

/** Creates an ApplicationSet with one Application for each name, and waits until they are deployed. */
async function deploySet(set, names, annotations = {}) {
  const commit = fleet.commit(set, [configMap(set)]);
  const template = { metadata: { name: "{{name}}" }, spec: fleet.spec(set, "berlin", "{{name}}") };
  const spec = { generators: [{ list: { elements: names.map((name) => ({ name })) } }], template };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: set, annotations }, { spec });
  for (const name of names) await untilDeployed(name, commit);
}

async function useRemedy(label) {
  await admin.press(label);
  await admin.clickInDialog(label);
}

async function useOverride(label) {
  await admin.pick("Override", label);
  await admin.waitForText("This overrides a safeguard", "dialog");
  await admin.clickInDialog(label);
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", {});
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "apiKey" } });
  const rules = ["get", "sync", "delete"].map((action) => `p, kim, applications, ${action}, */*, allow`);
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": rules.join("\n") } });
  browser = await launch();
  for (const [user, token] of [
    [admin, fleet.token],
    [operator, (await fleet.api("POST", "/api/v1/account/kim/token", { name: "kim" })).token],
  ]) {
    await user.openTab(browser, fleet);
    await user.open("/settings");
    await user.signIn(token);
  }
});

afterEach(() => {
  for (const user of [admin, operator]) assert.deepEqual(user.errors.splice(0), []);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("resume a paused Application, and a paused cluster", async () => {
  await deploy("mail", [configMap("mail")]);
  for (const path of [`${ARGO}/applications/mail`, `${WINDLASS_API}/clusters/berlin`]) {
    await annotate(path, { [SKIP_RECONCILE]: "true" });
    const commit = fleet.commit("mail", [configMap("mail", path)]);
    await admin.waitForText("Reconciliation is paused");
    await useRemedy("Resume reconciliation");
    await untilDeployed("mail", commit);
    await admin.find("button", "Resume reconciliation").waitFor({ state: "detached" });
  }
});

test("approve the deletions of an ApplicationSet from one of its Applications", async () => {
  await deploySet("shops", ["shop-a", "shop-b"]);
  await fleet.api("PATCH", `${ARGO}/applicationsets/shops`, { spec: { generators: [{ list: { elements: [] } }] } });
  await admin.open("/applications/shop-a");
  await useOverride("Approve the changes");
  await until(async () => {
    const app = await find("shop-a");
    return !app || app.metadata.deletionTimestamp;
  });
});

test("approve the prune of all resources", async () => {
  await deploy("cart", [configMap("cart")]);
  fleet.commit("cart", []);
  await useOverride("Sync and prune");
  await until(async () => !(await find("cart")).status.resources?.length);
});

test("confirm the deletion of a resource with Delete=confirm", async () => {
  const guarded = configMap("ledger");
  guarded.metadata.annotations = { "argocd.argoproj.io/sync-options": "Delete=confirm" };
  await deploy("ledger", [guarded], { finalizers: ["resources-finalizer.argocd.argoproj.io"] });
  await fleet.api("DELETE", `${ARGO}/applications/ledger`);
  await useRemedy("Confirm");
  await until(async () => !(await find("ledger")));
});

test("resume a paused rollout from an Application that waits for it", async () => {
  const spec = { minReady: "0s", steps: [{ name: "all", approval: true, soak: "0s" }] };
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "careful" }, { spec });
  await deploySet("banks", ["bank"]);
  await annotate(`${ARGO}/applicationsets/banks`, { "windlass.io/rollout-policy": "careful" });
  const commit = fleet.commit("banks", [configMap("banks", "2")]);
  await admin.open("/applicationsets/banks");
  await admin.find("button", "Approve").waitFor();
  await admin.pick("More", "Pause");
  await admin.clickInDialog("Pause");
  await admin.open("/applications/bank");
  await useRemedy("Resume");
  await useRemedy("Approve");
  await untilDeployed("bank", commit);
});

test("a freeze hides Sync and Delete from a user who may not override it", async () => {
  const untilButtons = async (state) => {
    for (const name of ["Sync", "Delete"]) await operator.find("button", name).waitFor({ state });
  };
  await operator.open("/applications/mail");
  await untilButtons("visible");
  // A button is also absent while its permission is being checked.
  const deniesSync = async (response) => {
    const review = response.url().endsWith("reviews") && (await response.json());
    return review && review.spec.resourceAttributes.verb === "sync" && !review.status.allowed;
  };
  const [{ id }] = await Promise.all([
    fleet.api("POST", `${WINDLASS_API}/freezes`, { reason: "stocktaking" }),
    operator.page.waitForResponse(deniesSync),
  ]);
  await untilButtons("detached");
  await fleet.api("DELETE", `${WINDLASS_API}/freezes/${id}`);
  await untilButtons("visible");
});

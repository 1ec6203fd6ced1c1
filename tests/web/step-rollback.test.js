// Tests the rollback of one step, and the cause of the deletion that follows, with a real hub and two agents.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, until, WINDLASS_API } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
const ROLLOUTS = `${WINDLASS_API}/namespaces/argocd/rollouts`;
const configMap = (name) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name } });
const deployed = async (name) =>
  (await fleet.api("GET", `${ARGO}/applications/${name}`).catch(() => ({}))).status?.history?.at(-1).revision;
const runs = async (name, commit) => (await deployed(name))?.startsWith(commit);
let browser;

before(async () => {
  await fleet.start();
  await fleet.join("staging", { ring: "staging" });
  await fleet.join("production", { ring: "production" });
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("one step is rolled back, and its deletion shows the cause", async () => {
  const first = fleet.commit("shop", [configMap("kept")]);
  const steps = ["staging", "production"].map((name) => ({ name, clusters: { matchLabels: { ring: name } }, soak: "0s" }));
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "rings" }, { spec: { steps } });
  const template = { metadata: { name: "shop-{{name}}" }, spec: fleet.spec("shop", "{{name}}") };
  const metadata = { name: "shop", annotations: { "windlass.io/rollout-policy": "rings" } };
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", metadata, { spec: { generators: [{ clusters: {} }], template } });
  const finished = async (commit) =>
    (await fleet.api("GET", ROLLOUTS)).items.find(({ spec, status }) => spec.revision?.startsWith(commit) && status?.phase === "Succeeded");
  await until(() => finished(first));
  const second = fleet.commit("shop", [configMap("kept"), configMap("added")]);
  await until(() => finished(second));

  await admin.open(`/rollouts/${(await finished(second)).metadata.name}`);
  await admin.press("Roll back this step", admin.page.locator("li.card", { has: admin.find("heading", "production") }));
  await admin.page.locator(".effect", { hasText: new RegExp(`shop-production on production\\s+to ${first}.*added\\s+Deleted`) }).waitFor();
  assert.doesNotMatch(await admin.page.innerText(".forecast"), /shop-staging/);
  await admin.clickInDialog("Roll back");
  await until(() => runs("shop-production", first));
  assert.ok(await runs("shop-staging", second));
  await admin.checkAccessibility("step-rollback");

  const cause = new RegExp(`\\(removed (by a rollback|from the manifests), revision ${first}`);
  await admin.open("/applications/shop-production?tab=operation");
  await admin.waitForText(cause, "td");
  await admin.open("/applications/shop-production?tab=events");
  await admin.waitForText(cause, "td");
  assert.deepEqual(admin.errors, []);
});

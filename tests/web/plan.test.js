// Tests the plan view against a hub and a branch that changes an image, removes a volume and breaks an Application.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

before(async () => {
  await fleet.start();
  const claim = { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name: "orders" }, spec: {} };
  fleet.commit("shop", [...workload("web", "1"), claim]);
  fleet.commit("tools", workload("tools", "1"));
  for (const cluster of ["east", "west"]) await fleet.create(`${WINDLASS_API}/clusters`, "Cluster", { name: cluster }, { spec: {} });
  for (const [path, cluster] of [
    ["shop", "east"],
    ["shop", "west"],
    ["tools", "east"],
  ]) {
    const name = `${path}-${cluster}`;
    const spec = { ...fleet.spec(path, cluster), source: { repoURL: fleet.repoURL, path, targetRevision: "main" } };
    await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec });
    await until(async () => (await fleet.api("GET", `${ARGO}/applications/${name}`)).status?.sync?.revision);
  }
  fleet.shell("git -C gitops checkout --quiet -b change");
  fleet.commit("shop", workload("web", "2"));
  fleet.commit("tools", [{ apiVersion: "v1", kind: "ConfigMap" }]);
  fleet.shell("git -C gitops checkout --quiet main");
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/plan");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a plan shows grouped diffs, errors and endangered data, and its link can be shared", async () => {
  await admin.fill({ "Repository URL": fleet.repoURL, "Branch or commit": "missing" });
  await admin.press("Plan");
  await admin.waitForText("The plan failed");
  await admin.fill({ "Branch or commit": "change" });
  await admin.press("Plan");
  await admin.waitForText("2 Applications on 2 clusters");
  await admin.page.reload();
  await admin.waitForText("2 deleted resources may contain data");
  await admin.waitForText("Error: Application argocd/tools-east");
  await admin.waitForText("registry.example.com/web:2");
  await admin.checkAccessibility("plan");
  assert.deepEqual(admin.errors, []);
});

test("a plan merges a branch that is behind, or warns that it cannot", async () => {
  await admin.waitForText("If it is behind");
  fleet.shell("git -C gitops checkout --quiet -b late");
  fleet.commit("shop", workload("web", "3"));
  fleet.shell("git -C gitops checkout --quiet main");
  fleet.commit("tools", workload("tools", "3"));
  await admin.fill({ "Branch or commit": "late" });
  await admin.press("Plan");
  await admin.waitForText("merged into");
  fleet.commit("shop", workload("web", "4"));
  await admin.page.reload();
  await admin.waitForText("late is behind main");
});

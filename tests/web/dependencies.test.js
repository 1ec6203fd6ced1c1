// Tests that the web UI shows what an Application is waiting for, including one that the hub syncs itself.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, until, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

const create = (name, dependsOn, spec) => {
  const annotations = { "windlass.io/depends-on": dependsOn };
  const metadata = { name, annotations, finalizers: ["resources-finalizer.argocd.argoproj.io"] };
  return fleet.create(`${ARGO}/applications`, "Application", metadata, { spec });
};
const names = async () => (await fleet.api("GET", `${ARGO}/applications`)).items.map(({ metadata }) => metadata.name);

before(async () => {
  await fleet.start();
  await fleet.join("edge", {});
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/");
  await admin.signIn(fleet.token);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
  assert.deepEqual(admin.errors, []);
});

test("an Application lists its dependencies, with their states while it waits", async () => {
  for (const name of ["database", "operator", "shop"]) fleet.commit(name, workload(name, name === "operator" ? "bad" : "1"));
  await create("database", "", fleet.spec("database", "edge"));
  await create("operator", "", fleet.spec("operator", "edge"));
  await create("shop", "database, operator", fleet.spec("shop", "edge"));
  await admin.open("/applications/argocd/shop");
  await admin.row("operator is Degraded").waitFor();
  await admin.row("database is synced and healthy").waitFor();
  await admin.checkAccessibility("dependencies-waiting");

  fleet.commit("operator", workload("operator", "2"));
  await admin.waitForStatus("Healthy");
  await admin.waitForText("Depends on");
  await admin.checkAccessibility("dependencies-met");
  await admin.follow("operator");
  await admin.find("heading", "operator").waitFor();
});

test("the sync dialog can ignore dependencies", async () => {
  fleet.commit("urgent", workload("urgent", "1"));
  await create("urgent", "missing", { ...fleet.spec("urgent", "edge"), syncPolicy: { syncOptions: ["CreateNamespace=true"] } });
  await admin.open("/applications/argocd/urgent");
  await admin.waitForText("The dependencies cannot be met");
  await admin.waitForStatus("OutOfSync");
  await admin.press("Sync");
  await admin.find("checkbox", /^Override/).check();
  await admin.clickInDialog("Sync");
  await admin.waitForStatus("Healthy");
});

test("app-of-apps parents are synced and deleted in order", async () => {
  for (const name of ["first", "second"]) {
    fleet.commit(`${name}-child`, workload(name, "1"));
    const child = { metadata: { name: `${name}-child`, namespace: "argocd" }, spec: fleet.spec(`${name}-child`, "edge") };
    fleet.commit(name, [{ apiVersion: "argoproj.io/v1alpha1", kind: "Application", ...child }]);
  }
  await create("first", "", { ...fleet.spec("first", "in-cluster", "argocd"), syncPolicy: {} });
  await create("second", "first", fleet.spec("second", "in-cluster", "argocd"));
  await admin.open("/applications/argocd/second");
  await admin.row("first needs a manual sync").waitFor();
  await admin.waitForText("A sync is waiting to start");
  assert.ok(!(await names()).includes("second-child"));
  fleet.shell("windlass app sync first");
  await until(async () => (await names()).includes("second-child"));

  await fleet.api("DELETE", `${ARGO}/applications/first`);
  await admin.open("/applications/argocd/first");
  await admin.waitForText("deletion waits for the dependants");
  assert.ok((await names()).includes("first-child"));
  await fleet.api("DELETE", `${ARGO}/applications/second`);
  await until(async () => !(await names()).includes("first"));
});

test("a dependant waits for a change that a parent makes to the spec of its dependency", async () => {
  const child = (name, path, annotations) => {
    const metadata = { name, namespace: "argocd", annotations };
    return { apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec: fleet.spec(path, "edge", name) };
  };
  const wave = (number) => ({ "argocd.argoproj.io/sync-wave": String(number) });
  // The last wave makes the parent wait for the dependant.
  const children = (path) => [
    child("queue", path, wave(0)),
    child("worker", "worker", { ...wave(1), "windlass.io/depends-on": "queue" }),
    child("report", "report", wave(2)),
  ];
  for (const name of ["queue", "worker", "report"]) fleet.commit(name, workload(name, "1"));
  fleet.commit("queue-bad", workload("queue", "bad"));
  fleet.commit("root", children("queue"));
  await create("root", "", fleet.spec("root", "in-cluster", "argocd"));
  await until(async () => (await names()).includes("report"));

  writeFileSync(
    `${fleet.folder}/gitops/worker/all.yaml`,
    workload("worker", "2")
      .map((object) => JSON.stringify(object))
      .join("\n---\n"),
  );
  fleet.commit("root", children("queue-bad"));
  const status = async (name) => (await fleet.api("GET", `${ARGO}/applications/${name}`)).status;
  await until(async () => (await status("queue")).health.status === "Degraded");
  assert.deepEqual((await status("worker")).summary.images, ["registry.example.com/worker:1"]);
});

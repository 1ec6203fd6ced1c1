// Tests the pipeline of images for an ApplicationSet and for a project.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, Fleet, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
let browser;

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("each step shows its version, state and clusters", async () => {
  await fleet.start();
  await fleet.join("east", {});
  fleet.commit("staging", workload("web", "2"));
  fleet.commit("production", workload("web", "1"));
  const steps = [
    { name: "staging", applications: { matchLabels: { env: "staging" } } },
    { name: "production", approval: true },
  ];
  await fleet.create(
    `${WINDLASS_API}/namespaces/argocd/rolloutpolicies`,
    "RolloutPolicy",
    { name: "careful" },
    { spec: { minReady: "0s", steps } },
  );
  const project = {
    sourceRepos: ["*"],
    destinations: [{ name: "*", namespace: "*" }],
    clusterResourceWhitelist: [{ group: "*", kind: "*" }],
  };
  await fleet.create(
    `${ARGO}/appprojects`,
    "AppProject",
    { name: "retail", annotations: { "windlass.io/rollout-policy": "careful" } },
    { spec: project },
  );
  const template = {
    metadata: { name: "{{env}}", labels: { env: "{{env}}" } },
    spec: { ...fleet.spec("{{env}}", "east"), project: "retail" },
  };
  const generators = [{ list: { elements: [{ env: "staging" }, { env: "production" }] } }];
  await fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name: "shop" }, { spec: { generators, template } });
  browser = await launch();
  await admin.openTab(browser, fleet);
  await admin.open("/applicationsets/argocd/shop");
  await admin.signIn(fleet.token);
  const pipeline = admin.page.locator(".pipeline", {
    hasText: /staging.*Running.*web2Verified1 cluster.*production.*Waiting.*web1Pending/,
  });
  await admin.follow("Images");
  await pipeline.waitFor();
  await admin.checkAccessibility("images");
  await admin.open("/settings");
  await admin.follow("By step");
  await pipeline.waitFor();
  assert.deepEqual(admin.errors, []);
});

// Tests the functions that derive services, versions and rollbacks from API data.

import assert from "node:assert/strict";
import { test } from "node:test";
import { serviceNamer, widespreadFailures } from "../../hub/ui/lib/services.js";
import { findRollbacks, parseImage, versionNamer } from "../../hub/ui/lib/versions.js";

const app = (name, cluster, rest) => ({ name, cluster, namespace: "argocd", labels: {}, tone: "good", ...rest });

test("every naming template gives one service per directory", () => {
  const templates = [(one, on) => `${one}-${on}`, (one, on) => `${on}-${one}`, (one, on) => `${one}.${on}`];
  const [services, clusters] = [
    ["shop", "shop-eu2", "queue"],
    ["eu", "eu-1", "eu-10", "us"],
  ];
  for (const template of templates)
    for (const set of [undefined, "everything"]) {
      const apps = services.flatMap((one) => clusters.map((on) => app(template(one, on), on, { set, expected: one })));
      const nameOf = serviceNamer(apps);
      for (const one of apps) assert.equal(nameOf(one), one.expected, one.name);
    }
});

test("a user who may read only one service of an ApplicationSet sees the same name", () => {
  const apps = ["east", "west"].map((on) => app(`${on}-cart`, on, { set: "everything" }));
  assert.deepEqual(apps.map(serviceNamer(apps)), ["cart", "cart"]);
});

test("a label or an ApplicationSet with one Application per cluster names the service", () => {
  const apps = [
    app("a1", "east", { set: "shop" }),
    app("b2", "west", { set: "shop" }),
    app("c3", "north", { set: "shop", labels: { "app.kubernetes.io/name": "cart" } }),
    app("east", "east"),
  ];
  assert.deepEqual(apps.map(serviceNamer(apps)), ["shop", "shop", "cart", "east"]);
});

test("a failure is widespread if one service of one namespace fails on several clusters", () => {
  const bad = { tone: "bad" };
  const apps = [
    app("a-x", "x", bad),
    app("a-y", "y", bad),
    app("a-z", "z"),
    app("b-x", "x", bad),
    app("b-y", "y", { ...bad, namespace: "team" }),
  ];
  assert.deepEqual(widespreadFailures(apps), [{ name: "a", clusters: 2 }]);
});

test("image references are split into name and tag", () => {
  for (const [image, name, tag] of [
    ["nginx", "nginx", "latest"],
    ["registry:5000/team/shop", "shop", "latest"],
    ["registry:5000/shop:1.2@sha256:0123456789", "shop", "1.2"],
    ["shop@sha256:0123456789", "shop", "@0123456"],
  ])
    assert.deepEqual(parseImage(image), { name, tag });
});

test("a version shows the main image, and a sidecar only if it varies", () => {
  const versions = (...lists) => lists.map(versionNamer("shop", lists));
  assert.deepEqual(versions(["envoy:1", "eu/shop:2"], ["envoy:1", "us/shop:3"], []), ["2", "3", ""]);
  assert.deepEqual(versions(["envoy:1", "shop:2"], ["envoy:4", "shop:2"]), ["2, envoy 1", "2, envoy 4"]);
  assert.deepEqual(versions(["shop:1", "shop:2"], ["other:5"]), ["1 + 2", "other 5"]);
});

test("in every history of commits and parameter edits, exactly the steps backwards are rollbacks", () => {
  const entryOf = [
    (version) => ({ revision: `r${version}`, source: { path: "a", targetRevision: `v${version}` } }),
    (version) => ({ revisions: ["r", "s"], sources: [{ path: "a" }, { helm: { values: `v: ${version}` } }] }),
  ];
  /** Yields each sequence in which a deployment is of an earlier version or of the next new one. */
  function* histories(versions) {
    yield versions;
    if (versions.length < 6) for (let next = 0; next <= Math.max(...versions) + 1; next++) yield* histories([...versions, next]);
  }
  for (const entry of entryOf)
    for (const versions of histories([0])) {
      const expected = versions.flatMap((version, id) =>
        version < versions[id - 1] ? [[id, { restored: versions.lastIndexOf(version, id - 1), undone: id - 1 }]] : [],
      );
      assert.deepEqual([...findRollbacks(versions.map((version, id) => ({ id, ...entry(version) })))], expected, versions.join());
    }
});

test("a return to earlier cluster values is a rollback", () => {
  const history = ["a", "b", "a"].map((value, id) => ({ id, revision: "v1", source: {}, clusterValues: { KEY: value } }));
  assert.deepEqual([...findRollbacks(history)], [[2, { restored: 0, undone: 1 }]]);
});

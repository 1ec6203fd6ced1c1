// Tests the fleet matrix, the search, the details of the resource tree and the history, with a real hub and three agents.
// The tests run in order, and each depends on the state left by earlier ones.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API, workload } from "./fleet.js";

const fleet = new Fleet();
const admin = new BrowserUser();
const MATRIX = "/clusters?tab=by+application";
let browser;
let firstShopCommit;

/** Waits until the elements that match a selector have these texts, in this order. */
async function expectTexts(selector, expected, user = admin) {
  const texts = async () => (await user.page.locator(selector).allInnerTexts()).map((text) => text.replace(/\s+/g, " ").trim());
  const matches = (text, index) => (typeof expected[index] === "string" ? text === expected[index] : expected[index].test(text));
  await until(async () => {
    const found = await texts();
    return found.length === expected.length && found.every(matches);
  }).catch(async () => assert.deepEqual(await texts(), expected));
}
const expectNames = (names) => expectTexts("td.name", names);
const cellsOf = (service) => `.matrix tr:has(th a:text-is("${service}")) td`;

/** Toggles values of a filter. */
async function toggle(label, ...values) {
  await admin.press(new RegExp(`^${label} filter`));
  for (const value of values) await admin.find("checkbox", value).click();
  await admin.page.keyboard.press("Escape");
}

before(async () => {
  await fleet.start();
  await fleet.join("berlin", { region: "eu" });
  await fleet.join("dublin", { region: "eu", ring: "canary" });
  await fleet.join("ohio", { region: "us" });
  for (const name of ["cart", "mail", "search"]) fleet.commit(`services/${name}`, workload(name, "1.0"));
  firstShopCommit = fleet.commit("shop", workload("storefront", "1.0"));
  const steps = [
    { name: "trial", clusters: { matchLabels: { ring: "canary" } }, minReady: "0s" },
    { name: "production", approval: true },
  ];
  await fleet.create(`${WINDLASS_API}/namespaces/argocd/rolloutpolicies`, "RolloutPolicy", { name: "careful" }, { spec: { steps } });
  const createSet = (name, generator, template) =>
    fleet.create(`${ARGO}/applicationsets`, "ApplicationSet", { name }, { spec: { generators: [generator], template } });
  await createSet("shop", { clusters: {} }, { metadata: { name: "shop-{{name}}" }, spec: fleet.spec("shop", "{{name}}") });
  const list = { elements: ["cart", "mail", "search"].map((service) => ({ service })) };
  await createSet(
    "services",
    { matrix: { generators: [{ clusters: {} }, { list }] } },
    { metadata: { name: "{{name}}-{{service}}" }, spec: fleet.spec("services/{{service}}", "{{name}}", "{{service}}") },
  );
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

test("the matrix shows the version of each application in each region, and only the matrix loads the inventory", async () => {
  await expectTexts("a.cell.good", [/^berlin 4 applications/, /^dublin 4 applications/, /^ohio 4 applications/]);
  const hasInventory = () =>
    admin.page.evaluate(() => performance.getEntriesByType("resource").some(({ name }) => name.endsWith("Inventory")));
  assert.equal(await hasInventory(), false);
  await admin.follow("By application");
  await expectTexts(".matrix th", ["Application", "eu", "us", "cart", "mail", "search", "shop"]);
  await expectTexts(cellsOf("shop"), [`1.0${firstShopCommit} 2 healthy`, `1.0${firstShopCommit} healthy`]);
  assert.equal(await hasInventory(), true);
  await admin.choose("Rows", "(ApplicationSet)");
  await admin.choose("Columns", "(cluster)");
  await expectTexts(".matrix th", ["Application", "berlin", "dublin", "ohio", "services", "shop"]);
});

test("the fleet shows the version of each agent, marks a too old one, and filters and groups by version", async () => {
  const path = `${WINDLASS_API}/clusters/ohio`;
  const { agentVersion } = (await fleet.api("GET", path)).status.facts;
  await fleet.api("PATCH", `${path}/status`, { status: { facts: { agentVersion: "0.0.9" } } });
  await admin.open("/clusters");
  await expectTexts("a.cell", [/^berlin .* agent \d/, /^dublin .* agent \d/, /^ohio .*Agent too old · agent 0\.0\.9$/]);
  await admin.choose("Group by", "(agent version)");
  await expectTexts(".groups h2", ["0.0.9", agentVersion]);
  await admin.choose("Agent version", "0.0.9");
  await expectTexts("a.cell", [/^ohio/]);
  await admin.open("/clusters/ohio");
  await admin.waitForText("upgrade it to 0.4.0 or newer in its cluster");
  await fleet.api("PATCH", `${path}/status`, { status: { facts: { agentVersion } } });
});

test("during a rollout, the matrix shows the versions that run, not the target", async () => {
  await admin.open(`${MATRIX}&columns=(rollout+step)`);
  await expectTexts(".matrix thead th", ["Application", "without rollout step"]);
  await fleet.api("PATCH", `${ARGO}/applicationsets/shop`, { metadata: { annotations: { "windlass.io/rollout-policy": "careful" } } });
  const commit = fleet.commit("shop", workload("storefront", "2.0"));
  await expectTexts(".matrix thead th", ["Application", "trial", "production", "without rollout step"]);
  await expectTexts(cellsOf("shop"), [`2.0${commit} healthy`, `1.0${firstShopCommit} 2 of 2 out of sync`, "–"]);
  await admin.checkAccessibility("matrix-steps");
  await admin.choose("Columns", "");
  await admin.choose("Show", "mixed versions");
  await expectTexts(".matrix tbody th", ["shop"]);
  await expectTexts(cellsOf("shop"), [/^1\.0\w+×1 2\.0\w+×1 1 of 2 out of sync$/, /^1\.0/]);
  await admin.follow(/1 of 2 out of sync/);
  await expectTexts("tbody tr", [/^shop-berlin .*storefront:1\.0 \w+ production$/, /^shop-dublin .*storefront:2\.0 \w+ trial$/]);
  await admin.checkAccessibility("matrix-cell");
});

test("one failing service does not make its clusters look down", async () => {
  fleet.commit("services/mail", workload("mail", "bad"));
  await admin.open("/");
  await admin.waitForText("mail is failing on 3 clusters");
  await expectTexts("a.cell.partial", [/^berlin 1 of 4 failing/, /^dublin 1 of 4 failing/, /^ohio 1 of 4 failing/]);
  await expectTexts(".totals strong", ["0 + 3 partly", "0", "2", "0", "1", "0"]);
  await admin.checkAccessibility("partly-failing");
  await admin.follow("Show by application");
  await expectTexts(".matrix tbody th", ["mail", "shop"]);
  await admin.choose("Show", "");
  await expectTexts(".matrix .cell.bad", [/^bad\w+ 2 of 2 failing$/, /^bad\w+ failing$/]);
  await admin.checkAccessibility("matrix");
  await admin.fill({ "Search applications and images": "storefront:2" });
  await expectTexts(".matrix th", ["Application", "eu", "shop"]);
});

test("the search finds repositories, paths and running images", async () => {
  const spec = { ...fleet.spec("odd", "ohio"), source: { repoURL: `${fleet.repoURL},old%`, path: "legacy/storefront" } };
  await fleet.create(`${ARGO}/applications`, "Application", { name: "zone" }, { spec });
  await fleet.create(`${ARGO}/applications`, "Application", { name: "zz-storefront" }, { spec });
  await admin.open("/applications");
  for (const [text, names] of [
    ["storefront:2.0", ["shop-dublin"]],
    ["services/cart region=eu", ["berlin-cart", "dublin-cart"]],
    ["repo:,OLD", ["zone", "zz-storefront"]],
    ["path:storefront", ["zone", "zz-storefront"]],
    ["image:storefront ohio", ["shop-ohio"]],
    ["name:storefront", ["zz-storefront"]],
    ["storefront", ["zz-storefront", "shop-berlin", "shop-dublin", "shop-ohio", "zone"]],
  ]) {
    await admin.page.getByRole("searchbox").fill(text);
    await expectNames(names);
  }
  await admin.checkAccessibility("search");
});

test("a filter accepts several values, which survive a reload", async () => {
  await admin.open("/applications");
  await toggle("Cluster", "berlin", "ohio");
  await toggle("Image", "registry.example.com/mail:bad", "registry.example.com/storefront:1.0");
  const expected = ["berlin-mail", "ohio-mail", "shop-berlin", "shop-ohio"];
  await expectNames(expected);
  await admin.page.reload();
  await expectNames(expected);
  await admin.press("Cluster: berlin, ohio");
  await expectTexts("wl-filter label", ["berlin 2", "ohio 2", "dublin 1"]);
  await admin.checkAccessibility("filter");
  await admin.page.keyboard.press("Escape");
  await admin.press("Clear filters");
  await toggle("Repository", `${fleet.repoURL},old%`);
  await admin.page.reload();
  await expectNames(["zone", "zz-storefront"]);
});

test("a failed inventory is reported, and the other lists stay live", async () => {
  const isInventory = (url) => url.searchParams.get("includeObject") === "Inventory";
  let isFailing = true;
  const refusal = { status: 500, json: { message: "the inventory is unreadable" } };
  await admin.page.route(isInventory, (route) => (isFailing ? route.fulfill(refusal) : route.fallback()));
  await admin.open("/applications?search=storefront");
  await admin.waitForText("Repositories, paths and images cannot be searched");
  await fleet.api("DELETE", `${ARGO}/applications/zz-storefront`);
  await expectNames([]);
  isFailing = false;
  await expectNames(["shop-berlin", "shop-dublin", "shop-ohio", "zone"]);
});

test("favourites are kept in the browser", async () => {
  await admin.open("/applications?showFavorites=true");
  await admin.waitForText("No favourites yet");
  await admin.press("Favourites");
  for (const name of ["shop-ohio", "berlin-cart"]) await admin.press(`Favourite ${name}`);
  await admin.open("/applications?showFavorites=true");
  await expectNames(["berlin-cart", "shop-ohio"]);
  await admin.choose("View", "tiles");
  await admin.checkAccessibility("favourites");
  await admin.press("Favourite shop-ohio");
  await expectTexts(".tile strong", ["berlin-cart"]);
});

test("the tree shows icons, ready counts and age, and a Pod's summary precedes its manifest", async () => {
  await admin.open("/applications/ohio-cart");
  const pod = /^Pod .* (just now|\d+ min) 1\/1 ready$/;
  await expectTexts(".node", [/^Service/, /^Deployment .* 2\/2 ready/, /^ReplicaSet .* 2\/2 ready/, pod, pod]);
  const icons = await admin.page.locator(".node .kind-icon path").evaluateAll((all) => all.map((path) => path.getAttribute("d")));
  assert.equal(new Set(icons).size, 4);
  await admin.open("/applications/ohio-mail");
  await admin.waitForText("ImagePullBackOff", ".node-facts");
  await admin.checkAccessibility("tree-facts");
  await admin.follow(/^Pod.*ImagePullBackOff/);
  await admin.waitForText("registry.example.com/mail:bad", ".containers:has(~ pre)");
});

test("restarts and the last exit of a container are shown", async () => {
  // Embedded clusters run no containers, so add the status that a kubelet reports for one that ran out of memory.
  const terminated = { reason: "OOMKilled", exitCode: 137, finishedAt: new Date().toISOString() };
  const waiting = { reason: "CrashLoopBackOff", message: "back-off 40s restarting failed container" };
  const amend = (pattern, change) =>
    admin.page.route(pattern, async (route) => {
      const { pathname, search } = new URL(route.request().url());
      const json = await fleet.api("GET", pathname + search);
      change(json);
      await route.fulfill({ json });
    });
  await amend(/ohio-cart\/resourcetree/, ({ nodes }) =>
    nodes.find(({ kind }) => kind === "Pod").info.push({ name: "Restart Count", value: "3" }),
  );
  await amend(/ohio-cart\/managedresources.*kind=Pod/, ({ items: [item] }) => {
    const pod = JSON.parse(item.liveState);
    pod.status.containerStatuses = [{ name: "cart", restartCount: 3, state: { waiting }, lastState: { terminated } }];
    item.liveState = JSON.stringify(pod);
  });
  await admin.open("/applications/ohio-cart");
  await admin.follow(/^Pod.*3 restarts/);
  await expectTexts(".containers li", [/^cart CrashLoopBackOff 3 restarts .*back-off 40s.* Last exit: OOMKilled \(exit code 137\)/]);
  await admin.checkAccessibility("pod-summary");
});

test("the tree names a kind that the agent cannot list", async () => {
  const pattern = /ohio-cart\/resourcetree/;
  await admin.page.route(pattern, async (route) => {
    const json = await fleet.api("GET", new URL(route.request().url()).pathname);
    await route.fulfill({ json: { ...json, warnings: ["failed to list Shard.shop.invalid: denied"] } });
  });
  await admin.open("/applications/ohio-cart");
  await expectTexts("wl-tree .notice", [/The tree may be incomplete.*Shard\.shop\.invalid/]);
  await admin.page.unroute(pattern);
});

test("the history marks a rollback and the current entry", async () => {
  await admin.open("/applications/ohio-mail?tab=history");
  await expectTexts("tbody .mark", ["Current"]);
  await admin.press("Roll back", admin.page.locator("tbody tr").last());
  await admin.clickInDialog("Roll back");
  await expectTexts("tbody tr", [/^2 \w+ Current Rollback to ID 0 /, /^1 \w+ Rolled back /, /^0 \w+ (?!Current|Roll)/]);
  await admin.checkAccessibility("history-marks");
  await admin.open(MATRIX);
  await expectTexts(cellsOf("mail"), [/^bad/, /^1\.0\w+ out of sync$/]);
});

test("the matrix contains only the Applications that the user may read", async () => {
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { "accounts.kim": "apiKey" } });
  const policy = "p, kim, applications, get, default/*-cart, allow\np, kim, clusters, get, *, allow";
  await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": policy } });
  const { token } = await fleet.api("POST", "/api/v1/account/kim/token", { name: "kim" });
  const kim = await new BrowserUser().openTab(browser, fleet);
  await kim.open(MATRIX);
  const inventory = kim.page.waitForResponse((response) => response.url().endsWith("Inventory"));
  const watch = kim.page.waitForResponse(/watches.*Inventory/);
  await kim.signIn(token);
  const { rows } = await (await inventory).json();
  assert.deepEqual(
    rows.map(({ cells }) => cells[0]),
    ["berlin-cart", "dublin-cart", "ohio-cart"],
  );
  await expectTexts(".matrix tbody th", ["cart"], kim);
  await watch;
  await fleet.api("PATCH", `${CONFIG_MAPS}/argocd-rbac-cm`, { data: { "policy.csv": "g, kim, role:readonly" } });
  await expectTexts(cellsOf("search"), [/^1\.0/, /^1\.0/], kim);
  await kim.page.close();
});

test("the matrix and the filters stay bounded in a large fleet", async () => {
  await fleet.fill(160, 80);
  await admin.open(`${MATRIX}&columns=(cluster)`);
  await admin.waitForText("67 others");
  assert.equal(await admin.page.locator(".matrix td").count(), 100 * 17);
  await admin.open("/applications");
  await admin.press(/^Cluster filter/);
  await admin.waitForText("33 more");
  await admin.fill({ "Find cluster": "c-79" });
  await expectTexts("wl-filter label", [/^c-79 \d$/]);
});

test("on a canvas, a partly failing cluster has only a red stripe", async () => {
  await admin.open("/?group=(nothing)");
  // The first cell is berlin, where only mail is failing.
  const isRed = (canvas) => [1, 12].map((x) => canvas.getContext("2d").getImageData(x, 5, 1, 1).data).map(([r, g]) => r > 2 * g);
  await until(async () => (await admin.page.locator("canvas").evaluate(isRed)).join() === "true,false");
  await admin.checkAccessibility("stripes");
});

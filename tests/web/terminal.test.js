// End-to-end tests of terminals and the log viewer, with two hubs and simulated clusters. `tests/node/logs-and-terminal` uses real Pods.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { ARGO, CONFIG_MAPS, Fleet, until, WINDLASS_API, workload } from "./fleet.js";
import { TerminalClient } from "./terminal-client.js";

const fleet = new Fleet();
const POLICY = "p, ann, applications, get, */*, allow\n";
const MAY_EXEC = `${POLICY}p, ann, exec, create, default/shop, allow\n`;
/** For each Application, the query of a terminal into one of its Pods. */
const target = {};
let browser;
let ann;

const configure = (name, data) => fleet.api("PATCH", `${CONFIG_MAPS}/${name}`, { data });
const open = (changes, headers) => TerminalClient.open(fleet, { ...target.shop, ...changes }, headers);

async function audited() {
  const { items } = await fleet.api("GET", `${WINDLASS_API}/auditrecords`);
  return items.map(({ decision: { by, verdict, inputs } }) => {
    const { verb, object, changed } = Object.fromEntries(inputs);
    return { subject: by, verdict, verb, object, detail: changed ?? "" };
  });
}

before(async () => {
  await fleet.start();
  await fleet.join("east", {}, "--allow-exec");
  await fleet.join("west", {});
  for (const [name, data] of Object.entries({ "argocd-cm": { "accounts.ann": "apiKey" }, "argocd-rbac-cm": { "policy.csv": POLICY } })) {
    await configure(name, data).catch(() => fleet.create(CONFIG_MAPS, "ConfigMap", { name }, { data }));
  }
  ann = { Authorization: `Bearer ${(await fleet.api("POST", "/api/v1/account/ann/token", { id: "one" })).token}` };
  for (const [name, cluster] of Object.entries({ shop: "east", bank: "east", closed: "west" })) {
    fleet.commit(name, workload(name, "1"));
    await fleet.create(`${ARGO}/applications`, "Application", { name }, { spec: fleet.spec(name, cluster) });
    await until(async () => {
      const { nodes } = await fleet.api("GET", `${ARGO}/applications/${name}/resourcetree`);
      const pod = nodes.find(({ kind, health }) => kind === "Pod" && health?.status === "Healthy");
      target[name] = { appName: name, projectName: "default", namespace: name, pod: pod?.name };
      return pod;
    });
  }
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

test("a terminal needs the setting, the permission, the hub's origin and the agent's consent", async () => {
  await assert.rejects(open(), /404: terminals are disabled/);
  await configure("argocd-cm", { "exec.enabled": "true" });
  await assert.rejects(open({}, {}), /401/);
  await assert.rejects(open({}, ann), /403: .*exec, create/);
  await assert.rejects(open({}, { Cookie: `argocd.token=${fleet.token}`, Origin: "https://other.invalid" }), /403: cross-site/);
  await assert.rejects(open({ projectName: "other" }), /404/);
  await assert.rejects(open({ shell: "python" }), /400: .*exec.shells/);
  await assert.rejects(open({ pod: "" }), /400: .*pod is required/);
  for (const [changes, reason] of [
    [target.closed, /--allow-exec/],
    [{ namespace: "bank", pod: target.bank.pod }, /does not belong to this Application/],
    [{ container: "other" }, /no container named "other"/],
    [{ shell: "bash" }, /none of the shells bash/],
  ]) {
    const terminal = await open(changes);
    assert.equal(terminal.start, undefined);
    assert.match(await terminal.ended(), reason);
  }
  await until(async () => (await audited()).some(({ verb, verdict, subject }) => [verb, verdict, subject].join() === "exec,denied,ann"));
});

test("a terminal works through a hub that the agent is not connected to, and is audited without its content", async () => {
  const url = await fleet.startSecondHub();
  const terminal = await TerminalClient.open({ ...fleet, url }, target.shop);
  assert.deepEqual(terminal.start, { operation: "start", container: "shop", shell: "sh" });
  terminal.send({ operation: "resize", cols: 101, rows: 33 });
  await terminal.run("stty size", "33 101");
  const words = Array.from({ length: 60 }, (_, index) => `hunter${index}é`).join(" ");
  for (const key of `echo ${words}`) terminal.type(key);
  await terminal.run("", `\n${words}\r`);
  terminal.type("exit 3\r");
  await terminal.ended();
  assert.equal(terminal.exit.code, 3);
  const records = await audited();
  const end = records.find(({ verb, detail }) => verb === "exec/end" && detail.endsWith("exited with code 3"));
  const start = records.find(({ verb, detail }) => verb === "exec" && detail.startsWith(end.detail.split(",")[0]));
  assert.match(start.object, new RegExp(`^Application argocd/shop: .*${target.shop.pod}$`));
  assert.doesNotMatch(JSON.stringify(records) + readFileSync(`${fleet.folder}/log`), /hunter/);
});

test("an open terminal ends with its permission, setting, project rules or credential", async () => {
  const project = (namespaceResourceBlacklist) =>
    fleet.api("PATCH", `${ARGO}/appprojects/default`, { spec: { namespaceResourceBlacklist } });
  for (const [change, reason] of [
    [() => configure("argocd-rbac-cm", { "policy.csv": POLICY }), /no longer has the permission/],
    [() => configure("argocd-cm", { "exec.enabled": "false" }), /disabled/],
    [() => project([{ group: "", kind: "Secret" }]), /restrictions/],
    [() => fleet.api("DELETE", "/api/v1/account/ann/token/one"), /no longer valid/],
  ]) {
    await configure("argocd-rbac-cm", { "policy.csv": MAY_EXEC });
    await configure("argocd-cm", { "exec.enabled": "true" });
    const terminal = await open({}, ann);
    await terminal.run("hostname", target.shop.pod);
    await change();
    assert.match(await terminal.ended(), reason);
  }
  await project([{ group: "", kind: "Pod" }]);
  assert.match(await (await open()).ended(), /not permitted/);
  await project(null);
});

test("a cluster has few terminals, and a bad message or a lost client frees one", async () => {
  const terminals = [];
  const openOne = async () => {
    const terminal = await open();
    return terminal.start && terminals.push(terminal);
  };
  for (let count = 0; count < 4; count++) await until(openOne);
  assert.match(await (await open()).ended(), /limit of 4 open terminals/);
  terminals[0].send({ operation: "resize", cols: -1 });
  assert.match(await terminals[0].ended(), /invalid message/);
  terminals[1].type("x".repeat(40_000));
  assert.match(await terminals[1].ended(), /larger than/);
  terminals[2].socket.destroy();
  for (let count = 0; count < 3; count++) await until(openOne);
  for (const terminal of terminals.slice(3)) terminal.type("exit\r");
  await Promise.all(terminals.slice(3).map((terminal) => terminal.ended()));
});

test("the web UI searches and downloads logs, and its terminal ends with the session", async () => {
  browser = await launch();
  const user = await new BrowserUser().openTab(browser, fleet);
  await user.open(`/applications/shop?resource=/Pod/shop/${target.shop.pod}&part=logs`);
  await user.signIn(fleet.token);
  await user.choose("Container", "shop");
  await user.fill({ "Search the log": "STARTING" });
  await user.waitForText("1 matching line from the whole log, and following.");
  await user.waitForText("starting", ".log .match");
  const [download] = await Promise.all([user.page.waitForEvent("download"), user.press("Download")]);
  assert.match(readFileSync(await download.path(), "utf8"), /^level=info .* msg="starting"\n$/);
  await user.choose("Run", "previous");
  await user.waitForText("The result is incomplete.");

  await user.follow("Terminal");
  await user.press("Connect");
  await user.waitForText("sh in shop");
  await user.page.keyboard.type("hostnamx");
  for (const key of ["Backspace", "Escape", "e", "Enter"]) await user.page.keyboard.press(key);
  await user.waitForText(target.shop.pod, "wl-lines");
  await user.checkAccessibility("terminal");
  const { csrfToken } = await user.page.evaluate(async () => (await fetch("/auth/session")).json());
  // A tab that learns of the sign-out reloads, which also closes the terminal. This tab must not, so that only the hub can end it.
  await user.page.route("**/auth/session", (route) => (route.request().method() === "GET" ? undefined : route.fallback()));
  await user.page.evaluate(async (token) => {
    await fetch("/auth/session", { method: "DELETE", headers: { "X-CSRF-Token": token } });
  }, csrfToken);
  const isSignedOut = ({ verb, detail, subject }) => verb === "exec/end" && subject === "admin" && detail.endsWith("no longer valid");
  await until(async () => (await audited()).some(isSignedOut));
  assert.deepEqual(user.errors, []);
});

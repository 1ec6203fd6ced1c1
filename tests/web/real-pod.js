// The browser's part of `tests/node/logs-and-terminal`: the log viewer and the terminal, on a real Pod.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { BrowserUser, launch } from "./browser-user.js";
import { until } from "./fleet.js";

const inPod = (command) => execFileSync("kubectl", ["exec", "web", "-c", "web", "--", "sh", "-c", command], { encoding: "utf8" });
const browser = await launch();
const user = await new BrowserUser().openTab(browser, { url: process.env.HUB_URL });
const { keyboard } = user.page;
const waitForOutput = (text) => user.waitForText(text, "wl-lines");

async function logs() {
  // The kubelet counts each 16 KiB of a long line as a line of the tail.
  await user.waitForText(/^9\d\d lines from the end of the log/);
  assert.equal(await user.page.locator(".log span", { hasText: "orange" }).evaluate((span) => span.style.color), "rgb(255, 135, 0)");
  await user.find("checkbox", "Timestamps").check();
  await waitForOutput(/^\d{4}-\d\d-\d\dT[\d:.]+Z/);
  await user.checkAccessibility("real-logs");
  const [download] = await Promise.all([user.page.waitForEvent("download"), user.press("Download")]);
  assert.equal(readFileSync(await download.path(), "utf8").split("\n").length - 1, 6034);
  await user.fill({ "Search the log": "Needle" });
  await user.waitForText("1 matching line from the whole log, and following.");
  inPod("echo another needle >/proc/1/fd/1");
  await user.waitForText("2 matching lines");
  await user.choose("Time", "custom");
  await user.fill({ "Until (UTC)": "2020-01-01T00:00" });
  await user.waitForText("0 matching lines from the selected time range.");
  await user.saveScreenshot("real-range");
  await user.choose("Time", "5 min");
  await user.fill({ "Search the log": "" });
  await user.waitForText("6,035 lines from the last 5 min, and following. Showing the last 5,000");
  await user.choose("Container", "sidecar");
  await waitForOutput("second run");
  await user.choose("Run", "previous");
  await waitForOutput("first run");
  await user.choose("Container", "web");
}

async function terminal() {
  await user.follow("Terminal");
  await user.press("Connect");
  await user.waitForText("sh in web");
  await keyboard.type("echo é世界 $((6 * 7)); ls --color /\n");
  await waitForOutput("é世界 42");
  await user.checkAccessibility("real-shell");
  await keyboard.type("seq 100000 | tail -n 90000; echo done $?\n");
  await waitForOutput("done 0");

  await user.press("Full screen");
  await user.waitForText("Exit full screen");
  await keyboard.type("vi /note\n");
  await waitForOutput("/note 1/1");
  await keyboard.type("ifirst\nsecond");
  await keyboard.press("Escape");
  await waitForOutput("- /note [Modified]");
  await keyboard.press("ArrowUp");
  await keyboard.type("dd");
  await waitForOutput("Delete 1 lines");
  await user.saveScreenshot("real-vi");
  const rows = await user.page.locator("wl-lines > div").count();
  await keyboard.type(":wq\n");
  await until(() => inPod("cat /note || true") === "second\n");
  await waitForOutput(/^\/ #\s*$/);
  await keyboard.type("clear; stty size\n");
  await waitForOutput(new RegExp(`^${rows} 1\\d\\d$`));

  await keyboard.type("seq 500 | sed s/^/line-/ | less\n");
  await waitForOutput(/^line-1$/);
  await keyboard.type(" ");
  await waitForOutput(`line-${rows + 5}`);
  await keyboard.type("q");
  await waitForOutput(/^\/ #\s*$/);
  await keyboard.type("top\n");
  await waitForOutput("Load average");
  await user.saveScreenshot("real-top");
  await user.press("Disconnect");
  await until(() => !/pts|136,/.test(inPod("ps -o tty,args")));

  await user.press("Connect");
  await user.waitForText("sh in web");
  await keyboard.type("exit 7\n");
  await user.waitForText("The shell exited with code 7");
}

try {
  await user.open("/applications/shop?resource=/Pod/default/web&part=logs");
  await user.signIn(process.env.HUB_TOKEN);
  await logs();
  await terminal();
  assert.deepEqual(user.errors, []);
} catch (error) {
  await user.saveScreenshot("real-failure");
  console.error(user.errors, (await user.page.innerText("body")).slice(-1500), inPod("ps -o tty,args"));
  throw error;
} finally {
  await browser.close();
}

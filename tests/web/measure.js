// Benchmarks the web UI's load time, update latency and memory: node measure.js [APPLICATIONS [CLUSTERS [MINUTES OF CHANGES]]]
// Clusters have no agents, and Applications are not deployed.

import { setTimeout } from "node:timers/promises";
import { BrowserUser, launch } from "./browser-user.js";
import { Fleet } from "./fleet.js";

const [applications = 10_000, clusters = 10_000, minutes = 60] = process.argv.slice(2).map(Number);
const fleet = new Fleet();
const browser = await launch();

/** Calls `run` five times and prints the durations in milliseconds that it returns. */
async function report(label, run) {
  const times = [];
  for (let round = 0; round < 5; round++) times.push(Math.round(await run(round)));
  print(label, times);
}

const print = (label, times) => console.log(`${label}: ${times.sort((a, b) => a - b).join(", ")} ms`);

/** Runs in the browser and records the time from navigation to the first frame with cluster cells. Polling would distort the result. */
function noteFirstView() {
  window.firstView = new Promise((resolve) => {
    new MutationObserver((_, observer) => {
      if (!document.querySelector("canvas[style], a.cell")) return;
      observer.disconnect();
      requestAnimationFrame(() => resolve(performance.now()));
    }).observe(document, { childList: true, attributes: true, subtree: true });
  });
}

/** Measures the views that load the inventory, and returns to the first view. */
async function measureMatrixAndSearch(admin) {
  const { page } = admin;
  const timeUntil = async (action, selector) => {
    const startedAt = performance.now();
    await action();
    await page.waitForFunction((selector) => document.querySelector(selector), selector);
    return performance.now() - startedAt;
  };
  const openFleet = async () => {
    await admin.open("/");
    await page.evaluate(() => window.firstView);
  };
  await report("matrix, including the inventory", async () => {
    await openFleet();
    await fleet.untilIdle();
    return timeUntil(() => admin.follow("By application"), ".matrix .cell");
  });
  console.log(`elements with the matrix: ${await page.evaluate(() => document.querySelectorAll("*").length)}`);
  await admin.saveScreenshot("large-matrix");
  await admin.follow(/^Applications/);
  await report("search by name and path", (round) => {
    const name = `app-${applications - 1 - round}`;
    return timeUntil(() => page.getByRole("searchbox").fill(`${name} empty`), `tbody tr:only-child a[href$="/${name}"]`);
  });
  await openFleet();
}

try {
  await fleet.start();
  await fleet.fill(applications, clusters);
  const admin = await new BrowserUser().openTab(browser, fleet);
  const context = admin.page.context();
  await context.addInitScript(noteFirstView);
  const shown = (text) => admin.page.waitForFunction((text) => document.body.textContent.includes(text), text);
  const move = (index, region) => fleet.relabel("clusters", index % clusters, region);
  /** The hub's CPU time for each first view. Other load on the machine affects it less than the elapsed time. */
  const hubTimes = [];
  /** Returns the time to the first view in a new tab. */
  async function firstView(prepare) {
    await admin.page.close();
    admin.page = await context.newPage();
    await prepare?.();
    await fleet.untilIdle();
    const before = fleet.usage().seconds;
    await admin.open("/");
    const elapsed = await admin.page.evaluate(() => window.firstView);
    hubTimes.push(Math.round(1000 * (fleet.usage().seconds - before)));
    return elapsed;
  }
  await admin.open("/");
  await admin.signIn(fleet.token);
  await report("first view after a hub restart", () => firstView(() => fleet.killHub().then(() => fleet.startHub())));
  print("  the hub's CPU time", hubTimes.splice(0));
  await report("first view", () => firstView());
  print("  the hub's CPU time", hubTimes.splice(0));
  const { page } = admin;
  const lists = await page.evaluate(() =>
    performance
      .getEntriesByType("resource")
      .filter(({ name }) => name.endsWith("Summary"))
      .map(({ duration }) => duration),
  );
  console.log(`time spent waiting for the hub's lists in the last run: ${Math.round(Math.max(...lists))} ms`);
  await admin.saveScreenshot("large");
  await report("latency from an acknowledged write to the screen", async (round) => {
    await move(0, `moved-${round}`);
    const startedAt = performance.now();
    await shown(`moved-${round}`);
    return performance.now() - startedAt;
  });
  await measureMatrixAndSearch(admin);
  const tools = await context.newCDPSession(page);
  await tools.send("Performance.enable", { timeDomain: "threadTicks" });
  for (let [minute, changes] = [1, 0]; minute <= minutes; minute++) {
    for (const end = Date.now() + 60_000; Date.now() < end; await setTimeout(100)) {
      const region = `r-${(++changes + minute) % 6}`;
      await (changes % 2 ? move(changes, region) : fleet.relabel("applications", changes % applications, region));
    }
    await tools.send("HeapProfiler.collectGarbage");
    const { metrics } = await tools.send("Performance.getMetrics");
    const { JSHeapUsedSize, Nodes, TaskDuration } = Object.fromEntries(metrics.map(({ name, value }) => [name, value]));
    console.log(
      `minute ${minute}: ${changes} changes, heap ${(JSHeapUsedSize / 1e6).toFixed(1)} MB, ${Nodes} nodes, ${TaskDuration.toFixed(1)} s of CPU time`,
    );
  }
} finally {
  await browser.close();
  await fleet.stop();
}

// Prints the figures of the page: node measure.js [APPLICATIONS [CLUSTERS [MINUTES OF CHANGES]]]
// Clusters have no agents, and Applications are not deployed.

import { setTimeout } from "node:timers/promises";
import { Fleet } from "./fleet.js";
import { launch, Person } from "./person.js";

const [applications = 10_000, clusters = 10_000, minutes = 60] = process.argv.slice(2).map(Number);
const fleet = new Fleet();
const browser = await launch();

/** Five runs; each gives its milliseconds. */
async function report(what, run) {
  const times = [];
  for (let round = 0; round < 5; round++) times.push(Math.round(await run(round)));
  console.log(`${what}: ${times.sort((a, b) => a - b).join(", ")} ms`);
}

/** Runs in the page: the time from the navigation to the frame that has the cells. Polling would cost a part of it. */
function noteFirstView() {
  window.firstView = new Promise((resolve) => {
    new MutationObserver((_, observer) => {
      if (!document.querySelector("canvas[style], a.cell")) return;
      observer.disconnect();
      requestAnimationFrame(() => resolve(performance.now()));
    }).observe(document, { childList: true, attributes: true, subtree: true });
  });
}

try {
  await fleet.start();
  await fleet.fill(applications, clusters);
  const me = await new Person().arrive(browser, fleet);
  const context = me.page.context();
  await context.addInitScript(noteFirstView);
  const shown = (text) => me.page.waitForFunction((text) => document.body.textContent.includes(text), text);
  const move = (index, region) => fleet.relabel("clusters", index % clusters, region);
  /** In a new tab. */
  async function firstView(prepare) {
    await me.page.close();
    me.page = await context.newPage();
    await prepare?.();
    await fleet.untilIdle();
    await me.open("/");
    return me.page.evaluate(() => window.firstView);
  }
  await me.open("/");
  await me.signIn(fleet.token);
  await report("first view, the first that a hub serves", () => firstView(() => fleet.killHub().then(() => fleet.startHub())));
  await report("first view", () => firstView());
  const { page } = me;
  const lists = await page.evaluate(() =>
    performance
      .getEntriesByType("resource")
      .filter(({ name }) => name.endsWith("Summary"))
      .map(({ duration }) => duration),
  );
  console.log(`of the last, waiting for the hub's lists: ${Math.round(Math.max(...lists))} ms`);
  await me.picture("large");
  await report("a change, from its acknowledgement to the screen", async (round) => {
    await move(0, `moved-${round}`);
    const begun = performance.now();
    await shown(`moved-${round}`);
    return performance.now() - begun;
  });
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
      `minute ${minute}: ${changes} changes, heap ${(JSHeapUsedSize / 1e6).toFixed(1)} MB, ${Nodes} nodes, ${TaskDuration.toFixed(1)} s of processor`,
    );
  }
} finally {
  await browser.close();
  await fleet.stop();
}

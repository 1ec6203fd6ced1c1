// Tests single sign-on in the browser, through the real Dex.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { BrowserUser, launch } from "./browser-user.js";
import { CONFIG_MAPS, Fleet, freeAddress, until } from "./fleet.js";

const DEX = process.env.WINDLASS_DEX;
/** The ID of the only user of Dex's mock connector. */
const USER_ID = "0-385-28089-0";

describe("single sign-on", { skip: !DEX && "WINDLASS_DEX is not set: see `tests/tools/install dex`" }, () => {
  let fleet;
  let browser;

  before(async () => {
    const address = await freeAddress();
    fleet = new Fleet();
    await fleet.start(`dex_server = "http://${address}"`);
    const config = {
      issuer: `${fleet.url}/api/dex`,
      storage: { type: "memory" },
      web: { http: address },
      oauth2: { skipApprovalScreen: true },
      connectors: [{ type: "mockPassword", id: "mock", name: "Mock", config: { username: "ann", password: "dex-password" } }],
      staticClients: [{ id: "argo-cd", name: "Windlass", public: true, redirectURIs: [`${fleet.url}/auth/callback`] }],
    };
    writeFileSync(join(fleet.folder, "dex.json"), JSON.stringify(config));
    fleet.startPeer(DEX, "serve", "dex.json");
    await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-cm" }, { data: { url: fleet.url } });
    await fleet.create(CONFIG_MAPS, "ConfigMap", { name: "argocd-rbac-cm" }, { data: { "policy.csv": `g, ${USER_ID}, role:readonly` } });
    await until(async () => (await fetch(`http://${address}/api/dex/healthz`).catch(() => undefined))?.ok);
    browser = await launch();
  });

  after(async () => {
    await browser?.close();
    await fleet?.stop();
  });

  test("a user signs in at Dex, returns to the requested view with their role, and signs out", async () => {
    const user = await new BrowserUser().openTab(browser, fleet);
    const enter = async (password) => {
      await user.page.fill("input[name=login]", "ann");
      await user.page.fill("input[name=password]", password);
      await user.page.click("button[type=submit]");
    };
    await user.open("/settings?tab=projects");
    await user.page.getByRole("link", { name: /^Sign in with / }).click();
    await enter("wrong");
    await user.waitForText(/Invalid .* and password/);
    await enter("dex-password");
    await user.find("button", "View", user.row("default")).waitFor();
    assert.equal(user.page.url(), `${fleet.url}/settings?tab=projects`);

    await user.press("Sign out");
    await user.page.getByRole("link", { name: /^Sign in with / }).waitFor();
    assert.equal(await user.page.getByText("Your session has ended").count(), 0);
    assert.equal((await (await user.page.request.get("/auth/session")).json()).loggedIn, false);
  });
});

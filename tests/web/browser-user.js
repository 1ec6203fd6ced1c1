// A simulated user, who finds elements in the browser by their ARIA roles and labels.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { TIMEOUT_MS } from "./fleet.js";

const DESKTOP = { width: 1360, height: 820 };
const PHONE = { width: 390, height: 820 };

export function launch() {
  const executablePath = process.env.WINDLASS_CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim();
  return chromium.launch({
    executablePath,
    args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
}

export class BrowserUser {
  /** Uncaught exceptions, content security policy violations and accessibility violations. */
  errors = [];

  async openTab(browser, fleet) {
    const context = await browser.newContext({ baseURL: fleet.url, ignoreHTTPSErrors: true, viewport: DESKTOP });
    context.setDefaultTimeout(TIMEOUT_MS);
    this.page = await context.newPage();
    this.page.on("pageerror", (error) => this.errors.push(error.stack));
    this.page.on("console", (line) => /Content Security|Trusted/.test(line.text()) && this.errors.push(line.text()));
    return this;
  }

  find = (role, name, within = this.page) => within.getByRole(role, { name, exact: true });
  /** Finds a menu item by its label. Its accessible name also contains the sentence below the label. */
  menuItem = (label) => this.page.getByRole("menuitem").filter({ has: this.page.getByText(label, { exact: true }) });
  row = (hasText) => this.page.getByRole("row").filter({ hasText });
  open = (path) => this.page.goto(path);
  press = (name, within) => this.find("button", name, within).click();
  follow = (name, within) => this.find("link", name, within).first().click();
  choose = (name, value) => this.find("combobox", name).selectOption(value);
  waitForText = (text, where = "body") => this.page.locator(where).getByText(text).filter({ visible: true }).first().waitFor();
  /** Waits for a status to appear in the header of the view. */
  waitForStatus = (word) => this.waitForText(new RegExp(`^${word}$`), "main header");

  async fill(fields) {
    for (const [label, value] of Object.entries(fields)) await this.page.getByLabel(label, { exact: true }).fill(value);
  }

  /** Opens a menu, and clicks one of its items. */
  async pick(menu, item) {
    await this.press(menu);
    await this.menuItem(item).click();
  }

  /** Clicks a button in the open dialog, and waits until the dialog closes. */
  async clickInDialog(verb) {
    const button = this.find("button", verb, this.page.getByRole("dialog"));
    await button.click();
    await button.waitFor({ state: "detached" });
  }

  async signIn(token) {
    await this.press("Use a token");
    await this.fill({ Token: token });
    await this.press("Sign in");
    await this.waitForText("Sign out");
  }

  /** Checks that the current view passes axe in both themes and needs no horizontal scrolling on a phone. */
  async checkAccessibility(name) {
    const { page } = this;
    await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
    for (const [colorScheme, rules] of [
      ["dark", { runOnly: ["color-contrast"] }],
      ["light", {}],
    ]) {
      await page.emulateMedia({ colorScheme });
      await this.saveScreenshot(`${name}-${colorScheme}`);
      const found = await page.evaluate(async (rules) => {
        const { violations } = await window.axe.run({ ...rules, resultTypes: ["violations"], preload: false });
        return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}: ${nodes[0].failureSummary}`);
      }, rules);
      this.errors.push(...found.map((one) => `${name}, ${colorScheme}: ${one}`));
    }
    await page.setViewportSize(PHONE);
    await this.saveScreenshot(`${name}-phone`);
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    await page.setViewportSize(DESKTOP);
    assert.equal(width, PHONE.width, `${name} is wider than a phone`);
  }

  /** Saves a screenshot if WINDLASS_WEB_PICTURES names a directory. */
  async saveScreenshot(name) {
    const folder = process.env.WINDLASS_WEB_PICTURES;
    if (folder) await this.page.screenshot({ path: `${folder}/${name}.png`, caret: "initial" });
  }
}

// The Applications that an Application depends on, with their states while it waits for them.

import { h } from "../lib/dom.js";
import { facts, link, section, status, table } from "../lib/parts.js";
import { asArray } from "../lib/status.js";

/** @type {Record<string, Tone | undefined>} */
const TONES = { Ready: "good", Waiting: "busy", RolledBack: "warn", Failed: "bad" };

/** Renders a table while the Application waits, and otherwise one line of links. @param {Api.Application} fullApp */
export function dependencies(fullApp) {
  const all = asArray(fullApp.status?.dependencies).map((one) => ({ ...one, key: `${one.namespace}/${one.name}` }));
  if (all.length === 0) return false;
  if (all.every(({ state }) => !state)) {
    const links = all.map((one) => link("applications", one));
    return facts([["Depends on", h("div.row", {}, links)]]);
  }
  return section(
    "Dependencies",
    table(all, [
      ["Application", (one) => link("applications", one), "name"],
      ["State", (one) => status(one.state, TONES[one.state ?? ""])],
      ["Message", (one) => `${one.name} ${one.message ?? ""}`.replaceAll("`", ""), "prose"],
    ]),
  );
}

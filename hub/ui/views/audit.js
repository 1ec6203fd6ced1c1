// The audit log view: allowed and denied actions, newest first.

import { param, setParams, urlWith } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { actions, choice, heading, renderResult, row, search, status, table, time } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { shortenShas } from "../lib/words.js";

const PAGE_RECORDS = 100;

/** @typedef {Omit<Api.AuditRecord["decision"], "inputs"> & {number: number, inputs: Record<string, string | undefined>}} AuditRow */

/** @type {Column<AuditRow>[]} */
const COLUMNS = [
  ["No.", (one) => one.number, "minor narrow"],
  ["Time", (one) => time(one.at)],
  ["User", (one) => one.by, "name"],
  ["Action", (one) => one.inputs.verb || "decide"],
  ["Object", (one) => one.inputs.object ?? one.rollout?.name, "prose"],
  ["Result", (one) => status(one.verdict === "GoesBack" ? "Rolling back" : one.verdict)],
  ["Details", (one) => shortenShas([one.inputs.changed, one.reason].filter(Boolean).join(" · ")), "prose minor"],
  ["Client address", (one) => one.inputs.address, "minor"],
];

/** Returns the local midnight `days` after the start of a date, in Unix milliseconds. @param {string} date @param {number} days */
function midnight(date, days) {
  const start = new Date(`${date}T00:00`);
  // Typing a year passes through dates before 1970.
  return date ? Math.max(0, start.setDate(start.getDate() + days)) : undefined;
}

/** @param {string} label @param {string} name */
function dateField(label, name) {
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => setParams({ [name]: target.value });
  return h("label.choice", {}, label, h("input", { type: "date", value: param(name), onchange }));
}

/** @extends {View<{}>} */
class Audit extends View {
  render() {
    const query = {
      last: PAGE_RECORDS,
      before: param("before"),
      object: param("search"),
      subject: param("subject"),
      verb: param("action"),
      verdict: param("verdict"),
      since: midnight(param("from"), 0),
      until: midnight(param("to"), 1),
    };
    return [
      heading("Audit", "Allowed and denied actions, newest first"),
      row(
        search("Search objects"),
        search("User", "subject"),
        search("Action", "action"),
        choice("Result", "verdict", ["allowed", "denied"]),
        dateField("From", "from"),
        dateField("To", "to"),
      ),
      renderResult(
        this.request("records", () => api.auditRecords(query), [location.search, every(5)]),
        ({ items }) => {
          const records = asArray(items).map(({ number, decision }) => ({
            ...decision,
            number,
            inputs: Object.fromEntries(decision.inputs),
          }));
          const older = records.length === PAGE_RECORDS && h("a.button", { href: urlWith({ before: String(records[0].number) }) }, "Older");
          return [
            table(records.toReversed(), COLUMNS, "No matching records."),
            actions(query.before && h("a.button", { href: urlWith({ before: "" }) }, "Newest"), older),
          ];
        },
      ),
    ];
  }
}

export const audit = define("wl-audit", Audit);

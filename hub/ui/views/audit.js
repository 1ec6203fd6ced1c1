// Who did what, and who was refused: the newest first.

import { here, param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { actions, answered, choice, heading, row, search, status, table, time } from "../lib/parts.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { short } from "../lib/words.js";

const PAGE_RECORDS = 100;

/** @typedef {Omit<Api.AuditRecord["decision"], "inputs"> & {number: number, inputs: Record<string, string | undefined>}} AuditRow */

/** @type {Column<AuditRow>[]} */
const COLUMNS = [
  ["No.", (one) => one.number, "minor narrow"],
  ["When", (one) => time(one.at)],
  ["Who", (one) => one.by, "name"],
  ["Did", (one) => one.inputs.verb],
  ["Object", (one) => one.inputs.object ?? one.rollout?.name, "prose"],
  ["Verdict", (one) => status(one.verdict)],
  ["Details", (one) => short([one.inputs.changed, one.reason].filter(Boolean).join(" · ")), "prose minor"],
  ["From", (one) => one.inputs.address, "minor"],
];

/** @extends {View<{}>} */
class Audit extends View {
  render() {
    const query = {
      last: PAGE_RECORDS,
      before: param("before"),
      object: param("search"),
      subject: param("subject"),
      verdict: param("verdict"),
    };
    return [
      heading("Audit", "Who did what, and who was refused"),
      row(search("Search objects"), search("Who", "subject"), choice("Verdict", "verdict", ["denied"])),
      answered(
        this.ask("records", () => api.auditRecords(query), [location.search, every(5)]),
        ({ items }) => {
          const records = list(items).map(({ number, decision }) => ({ ...decision, number, inputs: Object.fromEntries(decision.inputs) }));
          const older = records.length === PAGE_RECORDS && h("a.button", { href: here({ before: String(records[0].number) }) }, "Older");
          return [
            table(records.toReversed(), COLUMNS, "No record matches."),
            actions(query.before && h("a.button", { href: here({ before: "" }) }, "Newest"), older),
          ];
        },
      ),
    ];
  }
}

export const audit = define("wl-audit", Audit);

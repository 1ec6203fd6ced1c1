// The Freezes tab of Settings, and the dialogs that create, edit and end a freeze.

import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox, columns, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { actions, button, renderResult, row, table, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { define, every, View } from "../lib/view.js";
import { number } from "../lib/words.js";
import { freezeEnd, freezeScope } from "./freezes.js";

const MINUTE_MS = 60_000;

/** @type {Column<Api.Freeze>[]} */
const COLUMNS = [
  ["Reason", (one) => one.reason, "prose"],
  ["Covers", coverage, "prose"],
  ["Frozen", (one) => number(one.applicationCount), "narrow"],
  ["Lasts", freezeEnd, "prose"],
  ["Created", (one) => [time(one.at), ` by ${one.by}`], "minor"],
  ["ID", (one) => one.id, "minor"],
  ["Actions", buttons, "bare"],
];

/** @extends {View<{}>} */
class FreezeList extends View {
  render() {
    return [
      row(
        h("p.dim", {}, "A freeze stops automatic syncs, prunes and deletions. Self-heal and rollbacks continue."),
        actions(newFreezeButton()),
      ),
      renderResult(this.request("all", api.freezes, every(5)), ({ items }) => table(items, COLUMNS, "Nothing is frozen.")),
    ];
  }
}

export const freezeList = define("wl-freezes", FreezeList);

export const newFreezeButton = () => may("create", "freezes") && button("New freeze", () => openForm());

/** @param {Api.Freeze} freeze */
function coverage(freeze) {
  const later = freeze.coversNewApplications ? "Also those that match later." : "Not those that are created later.";
  return [h("div", {}, `All ${freezeScope(freeze)}.`), h("small", {}, later)];
}

/** @param {Api.Freeze} freeze */
function buttons(freeze) {
  return (
    freeze.mayEnd &&
    row(
      button("Edit", () => openForm(freeze)),
      button("End", () => endFreeze(freeze), "danger"),
    )
  );
}

/** @param {Api.Freeze} freeze */
export const endFreeze = (freeze) =>
  confirmAction({ title: `End the freeze “${freeze.reason}”?`, button: "End the freeze", requests: [api.endFreezeRequest(freeze.id)] });

/** Returns a time as the value of a `datetime-local` input. @param {string} at */
function localTime(at) {
  const date = new Date(at);
  return new Date(date.getTime() - date.getTimezoneOffset() * MINUTE_MS).toISOString().slice(0, "2030-01-02T08:00".length);
}

/** @param {Api.Freeze} [old] the freeze to replace */
function openForm(old) {
  const shownEnd = old?.until ? localTime(old.until) : "";
  /** @param {import("../lib/dialog.js").Values} values */
  const requests = ({ reason, project, selector, clusterSelector, until, allowEmpty }) => {
    if (!reason.trim()) throw new Error("Enter a reason.");
    const enteredEnd = until ? new Date(until).toISOString().replace(/\.\d+/, "") : undefined;
    const body = {
      reason,
      project: project.trim(),
      selector: selector.trim(),
      clusterSelector: clusterSelector.trim(),
      // The input has no seconds, so an unchanged end is kept as it is.
      until: until === shownEnd ? old?.until : enteredEnd,
      allowEmpty: Boolean(allowEmpty),
    };
    // The new freeze begins first, so that no Application that both cover is released in between.
    return [{ method: "POST", path: api.FREEZES, body }, ...(old ? [api.endFreezeRequest(old.id)] : [])];
  };
  return confirmAction({
    title: old ? "Edit the freeze" : "New freeze",
    button: old ? "Replace the freeze" : "Freeze",
    body: [
      field("Reason", "reason", { required: true, value: old?.reason }),
      columns(
        field("Project", "project", { value: old ? old.project : (api.session?.tenant ?? ""), placeholder: "any" }),
        field("Until (local time, optional)", "until", { type: "datetime-local", value: shownEnd }),
        field("Labels of the Applications", "selector", { value: old?.selector, placeholder: "any, or such as tier=web" }),
        field("Labels of their clusters", "clusterSelector", { value: old?.clusterSelector, placeholder: "any, or such as env=prod" }),
      ),
      checkbox("Allow labels that match no Application yet", "allowEmpty", old?.applicationCount === 0),
      old && h("p.dim", {}, "The edit replaces the freeze with a new one. An Application that no longer matches is released."),
    ],
    requests,
  });
}

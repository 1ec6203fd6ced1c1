// The notifications view: queued messages and recent deliveries, newest first.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { choice, heading, link, renderResult, row, search, status, table, time } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { number } from "../lib/words.js";

const LISTED_MAX = 200;

/** The kinds that have a page. @type {Record<string, Kind | undefined>} */
const KINDS = { Application: "applications", ApplicationSet: "applicationsets", Cluster: "clusters", Rollout: "rollouts" };
/** @type {Record<Api.NotificationDelivery["status"], Tone>} */
const TONES = { Pending: "busy", Delivered: "good", Failed: "bad" };

/** @param {Api.NotificationDelivery} delivery */
function subject({ object, messages }) {
  const kind = KINDS[object.kind];
  return [`${object.kind} `, kind ? link(kind, object) : object.name, messages > 1 && ` and ${number(messages - 1)} more`];
}

/** @type {Column<Api.NotificationDelivery>[]} */
const COLUMNS = [
  ["Time", (one) => time(one.createdAt)],
  ["Status", (one) => (one.status === "Pending" && one.error ? status("Retrying", "warn") : status(one.status, TONES[one.status]))],
  ["Trigger", (one) => one.trigger],
  ["Object", subject, "prose"],
  ["Destination", (one) => [one.service, one.recipient].filter(Boolean).join(":"), "prose"],
  ["Attempts", (one) => one.attempts, "minor narrow"],
  ["Error", (one) => one.error, "prose"],
];

/** @extends {View<{}>} */
class Notifications extends View {
  render() {
    const query = { last: LISTED_MAX, object: param("search"), status: param("status") };
    const isFiltered = query.object || query.status;
    const empty = isFiltered ? "No matching deliveries." : "No notification has been sent. Configure them in argocd-notifications-cm.";
    return [
      heading("Notifications", "Queued messages and recent deliveries, newest first"),
      row(search("Search objects"), choice("Status", "status", Object.keys(TONES))),
      renderResult(
        this.request("deliveries", () => api.notificationDeliveries(query), [location.search, every(5)]),
        ({ items }) => table(asArray(items).toReversed(), COLUMNS, empty),
      ),
    ];
  }
}

export const notifications = define("wl-notifications", Notifications);

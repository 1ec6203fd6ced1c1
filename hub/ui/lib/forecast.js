// Renders the hub's forecast of an action, with the harmful effects first. It only words the hub's result, and derives no effect.

import { controlNamespace } from "./api.js";
import { h } from "./dom.js";
import { notice, revisions, row, status, withCode } from "./parts.js";
import { count, formatMessage, listNames, number } from "./words.js";

/** The maximum number of created and updated resources of a group that are listed without a click. */
const UNFOLDED_MAX = 5;

/** The tone and title of each type of problem. @type {Record<Api.PlanProblem["type"], [Tone, string]>} */
export const PROBLEMS = {
  Error: ["bad", "Error"],
  Denied: ["bad", "Denied"],
  ApprovalRequired: ["warn", "Blocked by the deletion safeguard"],
  NotPlanned: ["warn", "Not planned, and may change"],
  Existing: ["idle", "Exists without this change"],
  Warning: ["idle", "Warning"],
};
/** The description of each action that removes a resource from an Application. @type {Record<string, string | undefined>} */
export const REMOVALS = {
  Delete: "Deleted",
  DeleteAfterConfirmation: "Deleted after a confirmation",
  DeleteWhenPruned: "Deleted by a manual sync with pruning",
  Recreate: "Deleted and created again",
  RecreateIfRefused: "Deleted and created again if the update is refused",
  Keep: "Stays in the cluster",
  Move: "Moves to another Application",
};
/** @type {Record<Api.PlannedApplication["action"], Tone>} */
export const ACTION_TONES = { Create: "good", Update: "busy", Delete: "bad" };
/** @type {Record<string, string | undefined>} */
const WRITES = { Create: "Created", Update: "Updated", Delete: "Deleted" };

/** @param {Api.ChangedResource} resource */
export const isDestroyed = ({ action }) => /^(Delete|Recreate)/.test(action);

/** @param {string} qualified */
const shortName = (qualified) => (qualified.startsWith(`${controlNamespace()}/`) ? qualified.split("/")[1] : qualified);

/** @param {string} message */
const sentence = (message) => withCode(formatMessage(message));

/** Lists the counts that are not zero. @param {[number, string][]} counts */
const listCounts = (counts) => counts.flatMap(([value, text]) => (value > 0 ? `${number(value)} ${text}` : [])).join(", ");

/** @param {Api.Forecast} forecast @param {boolean} isUndeletion */
function totals({ summary: { created, updated, deleted, dataDeletions } }, isUndeletion) {
  const changes = listCounts([
    [deleted, "to delete"],
    [created, isUndeletion ? "to restore" : "to create"],
    [updated, "to update"],
  ]);
  return [
    dataDeletions > 0 && notice("bad", "Data can be lost", `${count(dataDeletions, "deleted resource")} may contain data.`),
    deleted > 0 ? notice("bad", `Applications: ${changes}`, "") : created + updated > 1 && h("p", {}, `Applications: ${changes}`),
  ];
}

/** @param {Tone} tone @param {string} title @param {Api.ForecastNote[]} all */
function notes(tone, title, all) {
  /** @param {Api.ForecastNote} note */
  const line = ({ message, objects, count }) =>
    h("p", {}, sentence(message), objects.length > 0 && h("small.dim", {}, listNames(objects, count)));
  return all.length > 0 && notice(tone, title, all.map(line));
}

/** @param {Api.Forecast} forecast @param {Tone} wanted */
const problems = (forecast, wanted) =>
  Object.entries(PROBLEMS).map(([type, [tone, title]]) => {
    const own = forecast.problems.filter((one) => one.type === type);
    return tone === wanted && notes(tone, title, own);
  });

/** @param {Api.Forecast} forecast */
function hiddenEffects({ hidden }) {
  const harm = listCounts([
    [hidden.deletedApplications, "deleted Applications"],
    [hidden.deletedResources, "deleted resources"],
    [hidden.dataDeletions, "deleted resources that may contain data"],
    [hidden.bypasses, "bypassed safeguards"],
  ]);
  const title = `This affects ${count(hidden.applications, "Application")} that you may not read`;
  return (hidden.applications > 0 || harm) && notice(harm ? "bad" : "warn", title, harm);
}

/** @param {Api.ChangedResource[]} resources */
function resourceList(resources) {
  /** @param {Api.ChangedResource} resource */
  const line = (resource) => {
    const { kind, namespace, name, action, mayHoldData, reason } = resource;
    const tone = isDestroyed(resource) ? "bad" : "idle";
    return h(
      "li",
      {},
      h("span", {}, h("span.dim", {}, kind), " ", [namespace, name].filter(Boolean).join("/"), " "),
      status(REMOVALS[action] ?? WRITES[action] ?? action, tone),
      mayHoldData && REMOVALS[action] && [" ", h(`span.mark.${tone}`, {}, "May contain data")],
      reason && [" ", h("small.dim", {}, sentence(reason))],
    );
  };
  return resources.length > 0 && h("ul", {}, resources.map(line));
}

/** @param {Api.ForecastGroup} group @param {boolean} isUndeletion */
function groupCard({ action, revision, wait, resources, omittedResources, applications, count: size, clusters }, isUndeletion) {
  const { removed = [], written = [] } = Object.groupBy(resources, (one) => (REMOVALS[one.action] ? "removed" : "written"));
  const members = applications.map(({ name, cluster }) => `${shortName(name)}${cluster && ` on ${cluster}`}`);
  const subject = size === 1 ? members[0] : `${count(size, "Application")} on ${count(clusters, "cluster")}`;
  const verb = isUndeletion && action === "Create" ? "Restore" : action;
  return h(
    "div.effect",
    {},
    row(status(verb, ACTION_TONES[action]), " ", h("strong", {}, subject), revision && h("span.dim", {}, " to ", revisions([revision]))),
    size > 1 && h("p.dim", {}, listNames(members, size)),
    wait && h("p", {}, h("span.mark.warn", {}, "Waits"), " ", sentence(wait)),
    resourceList(removed),
    written.length > UNFOLDED_MAX
      ? h("details", {}, h("summary", {}, `${count(written.length, "resource")} created or updated`), resourceList(written))
      : resourceList(written),
    omittedResources > 0 && h("p", {}, `${count(omittedResources, "more resource")} not listed`),
  );
}

/** @param {Api.Forecast} forecast @returns {Content} */
export function renderForecast(forecast, isUndeletion = false) {
  const { groups, objects, omittedApplications, hidden } = forecast;
  const { notPlanned, approvalsRequired, errors } = forecast.summary;
  const isQuiet =
    groups.length + omittedApplications + hidden.applications + forecast.unknowns.length + notPlanned + approvalsRequired + errors === 0;
  return [
    totals(forecast, isUndeletion),
    hiddenEffects(forecast),
    notes("bad", "This bypasses a safeguard", forecast.bypasses),
    notes("bad", "This revokes access", forecast.revocations),
    problems(forecast, "bad"),
    problems(forecast, "warn"),
    groups.map((group) => groupCard(group, isUndeletion)),
    omittedApplications > 0 && notice("warn", `${count(omittedApplications, "more Application")} not listed`, "The totals include them."),
    notes("unknown", "The hub cannot know the whole effect", forecast.unknowns),
    problems(forecast, "idle"),
    Object.entries(Object.groupBy(objects, ({ action }) => action)).map(([action, some]) =>
      h("p", {}, `${WRITES[action]} on the hub: ${listNames(some.map(({ kind, name }) => `${kind} ${shortName(name)}`))}`),
    ),
    isQuiet && h("p.dim", {}, "No Application or resource changes."),
  ];
}

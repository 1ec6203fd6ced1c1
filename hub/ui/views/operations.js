// Actions on one or more Applications: sync, refresh and delete.

import { navigate, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox, columns, field, reportOutcome, select } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button } from "../lib/parts.js";
import { may, mayApp, maySync } from "../lib/rights.js";
import { rooted, viewPath } from "../lib/root.js";
import { asArray, isFrozen, sourcesOf } from "../lib/status.js";
import { count, listNames, messageOf } from "../lib/words.js";
import { SyncReview, syncReview } from "./sync-review.js";

/** The maximum number of concurrent requests in a bulk refresh. */
const CONCURRENCY = 6;
/** The maximum number of Applications whose permissions are checked in advance. */
const CHECKED_MAX = 12;
const PROPAGATION = "PrunePropagationPolicy";
const AS_CONFIGURED = "as configured";
/** The options that one sync can switch on or off. */
const SYNC_OPTIONS = {
  "CreateNamespace=true": "Create the namespace",
  "ApplyOutOfSyncOnly=true": "Apply only out-of-sync resources",
  "ServerSideApply=true": "Server-side apply",
  "Replace=true": "Replace instead of apply",
  "Force=true": "Recreate for an immutable field",
  "PruneLast=true": "Prune last",
  "Validate=false": "Skip schema validation",
  "RespectIgnoreDifferences=true": "Respect ignored differences",
};

/** @import { Values } from "../lib/dialog.js" */

/** @param {ApplicationRow[]} apps */
const titleOf = (apps) => (apps.length === 1 ? apps[0].name : count(apps.length, "application"));

/**
 * Fetches an Application, and throws if it was deleted and recreated under the same name while a dialog was open.
 * @param {ApplicationRow} app
 */
export async function getUnlessRecreated(app) {
  const now = await api.get("applications", app);
  if (now.metadata.creationTimestamp !== app.createdAt)
    throw new Error("The Application was recreated after this dialog was opened. Nothing was changed.");
  return now;
}

/**
 * Returns the parameters with which the hub refuses a sync or a deletion if the Application was recreated under the same name.
 * @param {ApplicationRow} app @param {Api.Application} [fullApp] absent in a bulk action
 */
const identityOf = (app, fullApp) => (fullApp ? { expectedUID: fullApp.metadata.uid } : { expectedCreationTimestamp: app.createdAt });

/**
 * Returns the request for a sync. With `fullApp`, the hub refuses it after an edit of the spec, from which its options come.
 * @param {ApplicationRow} app @param {Api.Application | undefined} fullApp @param {Record<string, unknown>} fields
 */
export function syncRequest(app, fullApp, fields) {
  const expectedGeneration = fullApp?.metadata.generation?.toString();
  const body = { ...fields, appNamespace: app.namespace, ...identityOf(app, fullApp), expectedGeneration };
  return { ...api.argoRequest("POST", ["applications", app.name, "sync"], { body }), subject: app.name };
}

/** @param {Api.Application | undefined} fullApp */
export const ownOptions = (fullApp) => asArray(fullApp?.spec.syncPolicy?.syncOptions);

/** @param {Api.Application | undefined} fullApp absent in a bulk sync, where each Application has its own options */
function syncFields(fullApp) {
  const [own, sources] = [ownOptions(fullApp), sourcesOf(fullApp?.spec)];
  const more = columns(
    Object.entries(SYNC_OPTIONS).map(([option, label]) =>
      fullApp ? checkbox(label, option, own.includes(option)) : select(label, option, [AS_CONFIGURED, "on", "off"]),
    ),
    checkbox("Approve pruning beyond the safety limit", "approvesPrune"),
    select("Prune propagation policy", PROPAGATION, [AS_CONFIGURED, "foreground", "background", "orphan"]),
    field("Retries", "retries", { type: "number", min: 0, placeholder: AS_CONFIGURED }),
  );
  return [
    columns(
      checkbox("Prune", "prune", false, "Delete resources that are no longer in Git. With automated pruning, a full sync always does."),
      checkbox("Dry run", "dryRun", false, "Preview the sync without changing the cluster."),
      checkbox("Apply only", "applyOnly", false, "Skip hooks."),
      checkbox("Force", "force", false, "Delete and recreate resources that cannot be updated."),
    ),
    checkbox(
      "Override",
      "override",
      false,
      "Deploy a failed or rolled-back revision, and ignore dependencies. Needs the override permission.",
    ),
    sources.length === 1 && field("Revision", "revision", { placeholder: sources[0].targetRevision || "HEAD" }),
    h("details", {}, h("summary", {}, "More options"), more),
  ];
}

/**
 * Returns the sync options of a request. An omitted option of the Application would stay in force, so a cleared one is negated.
 * @param {Values} values @param {string[]} own the options of the Application
 */
function syncOptionsOf(values, own) {
  const chosen = Object.keys(SYNC_OPTIONS).flatMap((option) => {
    if (values[option] === "on") return option;
    const [name, value] = option.split("=");
    const isOff = values[option] === "off" || (!values[option] && own.includes(option));
    return isOff ? `${name}=${value === "false"}` : [];
  });
  if (values[PROPAGATION] !== AS_CONFIGURED) chosen.push(`${PROPAGATION}=${values[PROPAGATION]}`);
  if (values.approvesPrune) chosen.push("ApprovePrune=true");
  if (values.override) chosen.push("Override=true");
  return [...new Map([...own, ...chosen].map((option) => [option.split("=")[0], option])).values()];
}

/**
 * Opens the sync dialog.
 * @param {ApplicationRow[]} apps
 * @param {Api.Application} [fullApp] the full object, when syncing from the Application view
 * @param {Api.ResourceKey} [resource] the only resource that is selected at first
 */
export function sync(apps, fullApp, resource) {
  const review = fullApp && new SyncReview(apps[0], fullApp, resource);
  confirmAction({
    title: `Sync ${titleOf(apps)}`,
    body: [review && syncReview({ review }), syncFields(fullApp)],
    button: "Sync",
    isBulk: true,
    requests(values) {
      const items = syncOptionsOf(values, ownOptions(review?.fullApp));
      const fields = {
        revision: values.revision,
        prune: Boolean(values.prune),
        dryRun: Boolean(values.dryRun),
        strategy: { [values.applyOnly ? "apply" : "hook"]: { force: Boolean(values.force) } },
        syncOptions: items.length > 0 ? { items } : undefined,
        retryStrategy: values.retries ? { limit: Number(values.retries) } : undefined,
        resources: review?.resources(),
      };
      return apps.map((app) => syncRequest(app, review?.fullApp, fields));
    },
    done(_, { dryRun }) {
      const resources = review?.resources();
      if (fullApp && dryRun) setParams({ tab: "operation" });
      return `Requested a ${dryRun ? "dry run" : "sync"} of ${resources ? `${count(resources.length, "resource")} of ` : ""}${titleOf(apps)}.`;
    },
  });
}

/** @param {ApplicationRow[]} apps @param {"normal" | "hard"} mode */
function refresh(apps, mode) {
  const queue = apps.values();
  /** @type {string[]} */
  const failures = [];
  const worker = async () => {
    for (const app of queue)
      await api
        .annotate("applications", app, { "argocd.argoproj.io/refresh": mode })
        .catch((error) => failures.push(`${app.name}: ${messageOf(error)}`));
  };
  const work = Promise.all(Array.from({ length: CONCURRENCY }, worker)).then(() => {
    if (failures.length > 0) throw new Error(listNames(failures, failures.length, "\n"));
  });
  reportOutcome(work, `Requested a refresh of ${titleOf(apps)}.`);
}

/** @param {ApplicationRow[]} apps @param {Api.Application} [fullApp] */
function remove(apps, fullApp) {
  const subject = titleOf(apps);
  confirmAction({
    title: `Delete ${subject}?`,
    body: checkbox("Also delete the resources in the cluster", "cascade", true, "Otherwise they keep running and are no longer managed."),
    button: "Delete",
    isBulk: true,
    isDangerous: true,
    typedName: subject,
    requests: ({ cascade }) =>
      apps.map((app) => {
        const query = { appNamespace: app.namespace, cascade: Boolean(cascade), ...identityOf(app, fullApp) };
        return { ...api.argoRequest("DELETE", ["applications", app.name], { query }), subject: app.name };
      }),
    done() {
      if (viewPath() !== "/applications") navigate(rooted("/applications"));
      return `Started deleting ${subject}.`;
    },
  });
}

/** @param {ApplicationRow} app */
const mayDelete = (app) => mayApp("delete", app) && (!isFrozen(app) || may("override", "applications", app));

/**
 * Renders the Sync, Refresh and Delete buttons that the user may use.
 * @param {ApplicationRow[]} apps @param {Api.Application} [fullApp] @param {Content} [more] extra buttons, placed before Delete
 */
export function operationButtons(apps, fullApp, more) {
  if (api.session?.anonymous) return [more];
  const sample = apps.slice(0, CHECKED_MAX);
  // For a large selection, skip the permission check per Application. The hub still rejects forbidden requests.
  const permitted = (/** @type {(app: ApplicationRow) => boolean} */ isAllowed) =>
    apps.length > CHECKED_MAX ? apps : apps.filter(isAllowed);
  return [
    sample.filter(maySync).length > 0 && button("Sync", () => sync(permitted(maySync), fullApp), "primary"),
    apps.length > 0 && button("Refresh", () => refresh(apps, "normal")),
    fullApp && button("Hard refresh", () => refresh(apps, "hard")),
    more,
    sample.filter(mayDelete).length > 0 && button("Delete", () => remove(permitted(mayDelete), fullApp), "danger"),
  ];
}

// Actions on one or more Applications: sync, refresh and delete.

import { navigate, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { checkbox, columns, dialog, field, reportOutcome, select } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, notice, revisions, tags } from "../lib/parts.js";
import { may, mayApp, maySync } from "../lib/rights.js";
import { rooted, viewPath } from "../lib/root.js";
import { asArray, isFrozen, sourcesOf } from "../lib/status.js";
import { count, messageOf, number } from "../lib/words.js";
import { SyncReview, syncReview } from "./sync-review.js";

/** The maximum number of concurrent requests in a bulk action. */
const CONCURRENCY = 6;
/** The maximum number of Applications that are listed by name in a dialog or error, and whose permissions are checked in advance. */
const NAMED_MAX = 12;
const PROPAGATION = "PrunePropagationPolicy";
const SYNC_OPTIONS = {
  "CreateNamespace=true": "Create the namespace",
  "ApplyOutOfSyncOnly=true": "Apply only out-of-sync resources",
  "ServerSideApply=true": "Server-side apply",
  "Replace=true": "Replace instead of apply",
  "PruneLast=true": "Prune last",
  "ApprovePrune=true": "Approve pruning beyond the safety limit",
  "Validate=false": "Skip schema validation",
  "RespectIgnoreDifferences=true": "Respect ignored differences",
};

/** @param {ApplicationRow[]} apps */
const titleOf = (apps) => (apps.length === 1 ? apps[0].name : count(apps.length, "application"));

/** @param {string[]} items */
const truncate = (items) =>
  items.length > NAMED_MAX ? [...items.slice(0, NAMED_MAX), `and ${number(items.length - NAMED_MAX)} more`] : items;

/** @param {ApplicationRow[]} apps */
const namesOf = (apps) =>
  apps.length > 1 &&
  tags(truncate(apps.map(({ namespace, name }) => (namespace === api.controlNamespace() ? name : `${namespace}/${name}`))));

/**
 * Renders a warning if some of the Applications are frozen. The hub lets a user with the permission `override` pass a freeze.
 * @param {ApplicationRow[]} apps @param {string} operation
 */
function freezeWarning(apps, operation) {
  const names = apps.filter(isFrozen).map(({ name }) => name);
  const text = `Frozen: ${truncate(names).join(", ")}. The ${operation} is carried out if you have the permission override, and refused otherwise.`;
  return names.length > 0 && notice("bad", "This overrides a freeze", text);
}

/**
 * Calls `work` for each Application, and throws one error that lists all failures. Successful Applications are removed from `remaining`, so
 * that a retry does not repeat them.
 * @param {Set<ApplicationRow>} remaining @param {(app: ApplicationRow) => Promise<unknown>} work
 */
async function forEach(remaining, work) {
  const [size, queue] = [remaining.size, [...remaining].values()];
  /** The names of the failed Applications, by error message. @type {Map<string, string[]>} */
  const failures = new Map();
  const worker = async () => {
    for (const app of queue)
      await work(app).then(
        () => remaining.delete(app),
        (error) => failures.set(messageOf(error), [...(failures.get(messageOf(error)) ?? []), app.name]),
      );
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  const share = size > 1 ? [`${number(size - remaining.size)} of ${number(size)} requests were accepted. These failed:`] : [];
  const errorLines = [...failures].map(([message, names]) => `${truncate(names).join(", ")}: ${message}`);
  if (remaining.size > 0) throw new Error([...share, ...truncate(errorLines)].join("\n"));
}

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
 * Returns the parameters with which the hub refuses a sync or a deletion if the Application is no longer the one that the dialog shows.
 * @param {ApplicationRow} app @param {Api.Application | undefined} fullApp absent in a bulk action, whose dialog shows only names
 * @param {string[]} shownRevisions
 */
export function expectations(app, fullApp, shownRevisions) {
  if (!fullApp) return { expectedCreationTimestamp: app.createdAt };
  const { uid, generation = "" } = fullApp.metadata;
  return { expectedUID: uid, expectedGeneration: String(generation), expectedRevision: shownRevisions.join(",") };
}

/**
 * Opens the sync dialog.
 * @param {ApplicationRow[]} apps
 * @param {Api.Application} [fullApp] the full object, when syncing from the Application view
 * @param {Api.ResourceKey} [resource] the only resource that is selected at first
 */
export function sync(apps, fullApp, resource) {
  const remaining = new Set(apps);
  const own = asArray(fullApp?.spec.syncPolicy?.syncOptions);
  const sources = sourcesOf(fullApp?.spec);
  const hasDependencies = Boolean(fullApp?.metadata.annotations?.["windlass.io/depends-on"]);
  const review = fullApp && new SyncReview(apps[0], fullApp, resource);
  const more = columns(
    Object.entries(SYNC_OPTIONS).map(([option, label]) => checkbox(label, option, own.includes(option))),
    select("Prune propagation policy", PROPAGATION, ["as configured", "foreground", "background", "orphan"]),
    field("Retries", "retries", { type: "number", min: 0, placeholder: "as configured" }),
  );
  dialog({
    title: `Sync ${titleOf(apps)}`,
    body: [
      freezeWarning(apps, "sync"),
      namesOf(apps),
      review && syncReview({ review }),
      columns(
        checkbox("Prune", "prune", false, "Delete resources that are no longer in Git."),
        checkbox("Dry run", "dryRun", false, "Preview the sync without changing the cluster."),
        checkbox("Apply only", "applyOnly", false, "Skip hooks."),
        checkbox("Force", "force", false, "Delete and recreate resources that cannot be updated."),
      ),
      checkbox(
        "Bypass rollout gates",
        "pass",
        false,
        "Sync even if a rollout has not reached the Application yet or has rolled the revision back.",
      ),
      hasDependencies &&
        checkbox("Ignore dependencies", "unordered", false, "Otherwise the sync waits for them. Needs the override permission."),
      sources.length === 1 && field("Revision", "revision", { placeholder: sources[0].targetRevision || "HEAD" }),
      h("details", {}, h("summary", {}, "More options"), more),
    ],
    verb: "Sync",
    async run(values) {
      const resources = review?.resources();
      const shown = review && { fullApp: review.fullApp, revisions: values.revision ? [] : review.revisions };
      await forEach(remaining, async (app) => {
        const now = await api.get("applications", app);
        const blocker = asArray(now.status?.conditions).find(({ type }) => ["Quarantined", "RolloutPending"].includes(type));
        if (blocker && !values.pass && !values.dryRun)
          throw new Error(`The sync is blocked. Select "Bypass rollout gates" to sync anyway.\n${blocker.message}`);
        // In the Application view, the checkboxes replace the Application's sync options. In a bulk sync, they add to each Application's
        // options.
        const kept = asArray(now.spec.syncPolicy?.syncOptions).filter((option) => !(fullApp && option in SYNC_OPTIONS));
        const canOverride = blocker?.type === "Quarantined" && values.pass && (await api.review("override", "applications", app));
        const body = {
          ...syncRequest(values, canOverride || values.unordered ? [...kept, "Override=true"] : kept),
          appNamespace: app.namespace,
          resources,
          ...expectations(app, shown?.fullApp, shown?.revisions ?? []),
        };
        return api.argo("POST", ["applications", app.name, "sync"], { body }).catch((error) => {
          // Git may have a commit that the hub has not planned yet.
          review?.poll();
          throw error;
        });
      });
      if (fullApp && values.dryRun) setParams({ tab: "operation" });
      return `Requested a ${values.dryRun ? "dry run" : "sync"} of ${resources ? `${count(resources.length, "resource")} of ` : ""}${titleOf(apps)}.`;
    },
  });
}

/**
 * Returns the body of a sync request.
 * @param {Record<string, string>} values @param {string[]} kept sync options that apply unless the form overrides them
 */
function syncRequest(values, kept) {
  const chosen = Object.keys(SYNC_OPTIONS).filter((option) => values[option]);
  if (values[PROPAGATION] !== "as configured") chosen.push(`${PROPAGATION}=${values[PROPAGATION]}`);
  const byName = new Map([...kept, ...chosen].map((option) => [option.split("=")[0], option]));
  return {
    revision: values.revision,
    prune: Boolean(values.prune),
    dryRun: Boolean(values.dryRun),
    strategy: { [values.applyOnly ? "apply" : "hook"]: { force: Boolean(values.force) } },
    syncOptions: { items: [...byName.values()] },
    retryStrategy: values.retries ? { limit: Number(values.retries) } : undefined,
  };
}

/** @param {ApplicationRow[]} apps @param {"normal" | "hard"} mode */
function refresh(apps, mode) {
  const work = forEach(new Set(apps), (app) => api.annotate("applications", app, { "argocd.argoproj.io/refresh": mode }));
  reportOutcome(work, `Requested a refresh of ${titleOf(apps)}.`);
}

/** @param {ApplicationRow[]} apps @param {Api.Application} [fullApp] */
function remove(apps, fullApp) {
  const [remaining, subject] = [new Set(apps), titleOf(apps)];
  dialog({
    title: `Delete ${subject}?`,
    body: [
      freezeWarning(apps, "deletion"),
      namesOf(apps) || h("p", {}, `This Application deploys to ${[apps[0].cluster, apps[0].destination].filter(Boolean).join(" / ")}.`),
      fullApp && apps[0].revisions.length > 0 && h("p", {}, "Its target revision is ", revisions(apps[0].revisions), "."),
      checkbox("Also delete the resources in the cluster", "cascade", true, "Otherwise they keep running and are no longer managed."),
      h("p.dim", {}, "An Application that is managed by an ApplicationSet or a parent Application may be recreated."),
      field(`Type “${subject}” to confirm`, "typed", { required: true }),
    ],
    verb: "Delete",
    isDangerous: true,
    async run({ cascade, typed }) {
      if (typed.trim() !== subject) throw new Error(`Nothing was deleted. Type “${subject}” to confirm.`);
      await forEach(remaining, (app) => {
        const query = { appNamespace: app.namespace, cascade: Boolean(cascade), ...expectations(app, fullApp, app.revisions) };
        return api.argo("DELETE", ["applications", app.name], { query });
      });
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
  const sample = apps.slice(0, NAMED_MAX);
  // For a large selection, skip the permission check per Application. The hub still rejects forbidden requests.
  const permitted = (/** @type {(app: ApplicationRow) => boolean} */ isAllowed) =>
    apps.length > NAMED_MAX ? apps : apps.filter(isAllowed);
  return [
    sample.filter(maySync).length > 0 && button("Sync", () => sync(permitted(maySync), fullApp), "primary"),
    apps.length > 0 && button("Refresh", () => refresh(apps, "normal")),
    fullApp && button("Hard refresh", () => refresh(apps, "hard")),
    more,
    sample.filter(mayDelete).length > 0 && button("Delete", () => remove(permitted(mayDelete), fullApp), "danger"),
  ];
}

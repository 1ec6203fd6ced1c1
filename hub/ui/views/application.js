// The Application view: status, actions, and tabs for resources, diff, history, last operation, events, logs, parameters and manifest.

import { NO_POD, urlWith } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { h } from "../lib/dom.js";
import { editButton } from "../lib/editor.js";
import { favouriteButton } from "../lib/favourites.js";
import * as live from "../lib/live.js";
import { manifest, syncDiff } from "../lib/manifest.js";
import {
  button,
  facts,
  heading,
  labels,
  link,
  notFound,
  notice,
  renderContent,
  renderResult,
  status,
  table,
  tabs,
  tags,
  time,
} from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { asArray, DRY_RUN_FAILED, displayPhaseOf, phaseOf, revisionsOf, sourcesOf } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { formatMessage, shortenShas } from "../lib/words.js";
import { clusterLink, deployedRevisions } from "./application-table.js";
import { advice, blockers } from "./blockers.js";
import { commits } from "./commit.js";
import { dependencies } from "./dependencies.js";
import { history, initiator, rollbackButton } from "./history.js";
import { applicationLinks, externalLink, revisionLinks, sourceLinks } from "./links.js";
import { logs } from "./logs.js";
import { operationButtons } from "./operations.js";
import { parameters } from "./parameters.js";
import { remedyButtons } from "./remedies.js";
import { events } from "./resource.js";
import { rolloutsOf } from "./rollouts.js";
import { syncPolicy } from "./spec-edit.js";
import { tree } from "./tree.js";

/** @extends {View<ObjectName>} */
class Application extends View {
  render() {
    const app = live.applications.find(this.props);
    if (!app) return notFound(live.applications, this.props.name);
    // Poll as well, because some conditions are computed on read and do not change the resource version.
    const result = this.request("whole", () => api.get("applications", app), [app.version, every(10)]);
    const buttons = result.value && operationButtons([app], result.value, editButton("applications", app));
    return [
      heading(app.name, [status(app.health), status(app.sync), status(app.activity), favouriteButton(app)], buttons),
      renderResult(result, (fullApp) => [
        overview(app, fullApp, applicationLinks(this, app, fullApp)),
        h(
          "div.stack",
          {},
          disconnectedNotice(app),
          syncNotice(app, fullApp),
          deletionConfirmation(this, app, fullApp),
          blockers(fullApp, shownReasons(app)),
          dependencies(fullApp),
        ),
        tabs(
          "tab",
          {
            Resources: () => tree({ app, fullApp }),
            Diff: () =>
              app.sync === "Unknown"
                ? h("p.quiet", {}, "No diff is available while the sync status is Unknown.")
                : renderContent(
                    this.request(
                      "diff",
                      async () =>
                        syncDiff(
                          (await api.subresource("GET", "applications", app, "managedresources", { query: { view: "differing" } })).items,
                        ),
                      [app.version, every(10)],
                    ),
                  ),
            History: () => history({ app, fullApp }),
            Operation: () => operation(fullApp.status?.operationState),
            Events: () => events(this, app, {}),
            Logs: mayApp("get", app, "logs") && (() => logs({ app, query: {} })),
            Parameters: () => parameters(app, fullApp),
            Manifest: () => manifest({ ...fullApp, status: undefined }),
          },
          NO_POD,
        ),
      ]),
    ];
  }
}

export const application = define("wl-application", Application);

/** Renders the phase of the latest rollout, unless it would suggest a version that no longer runs. @param {ApplicationRow} app @param {RolloutRow} rollout */
function rolloutFact(app, rollout) {
  const phase = displayPhaseOf(rollout);
  if (phase === "Manual sync") return false;
  const isRolledBack = app.blockers.some(({ reason }) => reason === "Quarantined" || reason === "RolledBackAtSite");
  if (isRolledBack && rollout.object.status?.phase === "Succeeded")
    return h("span", {}, "This Application was rolled back after the ", link("rollouts", rollout, "latest rollout"));
  return link("rollouts", rollout, phase);
}

/** @param {ApplicationRow} app @param {Api.Application} fullApp @param {Content} links */
function overview(app, fullApp, links) {
  const { spec, status: appStatus } = fullApp;
  const set = app.set && { namespace: app.namespace, name: app.set };
  const ofProject = rolloutsOf("AppProject", { namespace: api.controlNamespace(), name: app.project }).filter(({ object }) =>
    app.revisions.includes(object.spec?.revision ?? ""),
  );
  const [rollout] = set ? rolloutsOf("ApplicationSet", set) : [...ofProject, ...rolloutsOf("Application", app)];
  const sources = sourcesOf(spec).map((source, index) => sourceLinks(source, app.revisions[index]));
  const lastSynced = asArray(appStatus?.history).at(-1);
  // The history lacks a sync that has failed, although it may have changed the cluster.
  const isInHistory = !app.partial && revisionsOf(lastSynced).join() === app.deployed.join();
  return facts([
    [sources.length > 1 ? "Sources" : "Source", sources],
    ["Commit", commits(app, app.revisions)],
    ["Deployed", app.sync !== "Synced" && (isInHistory ? revisionLinks(lastSynced) : deployedRevisions(app))],
    ["Cluster", clusterLink(app)],
    ["Namespace", spec.destination?.namespace],
    ["Project", app.project],
    ["Sync", syncPolicy(app, fullApp)],
    ["ApplicationSet", set && link("applicationsets", set)],
    ["Rollout", rollout && rolloutFact(app, rollout)],
    ["Images", tags(asArray(appStatus?.summary?.images))],
    ["Labels", labels(app)],
    ["Links", links],
    ...asArray(spec.info).map(({ name, value }) => /** @type {[string, Content]} */ ([name, externalLink(value, value)])),
  ]);
}

/** Returns the reasons of the blockers that the notices below show, with their buttons. @param {ApplicationRow} app */
const shownReasons = (app) => [
  ...(disconnectedNotice(app) ? ["AgentDisconnected"] : []),
  ...(app.activity === "Syncing" ? ["SyncRunning", "SyncRetrying", "Confirmation"] : []),
  ...(app.activity === "SyncFailed" ? ["SyncFailed"] : []),
];

/**
 * Renders a warning if the agent is disconnected. The Application keeps its last reported status until the hub marks it Unknown.
 * @param {ApplicationRow} app
 */
function disconnectedNotice(app) {
  const cluster = live.clusters.find({ name: app.cluster });
  const isDisconnected = cluster && phaseOf(cluster) === "Disconnected" && !cluster.object.status?.silentSince;
  return (
    isDisconnected &&
    notice(
      "unknown",
      `The agent of cluster ${app.cluster} is disconnected`,
      "This is the last status that it reported. Pods cannot be shown.",
    )
  );
}

/** Renders a notice if a sync is running or the last sync failed. @param {ApplicationRow} app @param {Api.Application} fullApp */
function syncNotice(app, fullApp) {
  const wait = asArray(fullApp.status?.blockers).find(({ reason }) => reason === "SyncRetrying" || reason === "SyncRunning");
  const message = formatMessage(fullApp.status?.operationState?.message || wait?.message || "");
  const details = h("a.button", { href: urlWith({ tab: "operation" }) }, "Details");
  const failure = asArray(fullApp.status?.blockers).find(({ reason }) => reason === "SyncFailed" || reason === "SyncRetrying");
  const advised = [message, advice(failure)];
  if (app.activity === DRY_RUN_FAILED) return notice("warn", "The dry run failed, and changed nothing", message, details);
  if (app.activity === "SyncFailed") return notice("bad", "The last sync failed", advised, remedyButtons(app, failure), details);
  const openDialog = () =>
    confirmAction({
      title: `Terminate the sync of ${app.name}?`,
      body: h("p", {}, "Resources that were already applied are kept. The remaining resources will not be applied."),
      button: "Terminate",
      isDangerous: true,
      requests: [api.argoRequest("DELETE", ["applications", app.name, "operation"], { query: { appNamespace: app.namespace } })],
    });
  if (app.activity !== "Syncing") return false;
  const exits = [
    !app.isDryRun && rollbackButton(app, asArray(fullApp.status?.history).at(-1)),
    mayApp("sync", app) && button("Terminate", openDialog, "danger"),
  ];
  if (wait?.reason === "SyncRetrying") return notice("bad", "The sync has failed and is being retried", advised, details, exits);
  return notice("busy", "A sync is running", message, details, exits);
}

/**
 * Renders a Confirm button if `Prune=confirm` or `Delete=confirm` is blocking the deletion of resources.
 * @param {View<ObjectName>} view @param {ApplicationRow} app @param {Api.Application} fullApp
 */
function deletionConfirmation(view, app, { metadata }) {
  const load = async () => (await api.subresource("GET", "applications", app, "confirmation")).pending;
  const mayWait = app.activity === "Syncing" || metadata.deletionTimestamp;
  const pending = mayWait && mayApp("update", app) && view.request("confirmation", load, [app.version]).value;
  if (!pending) return false;
  const verify = async () => {
    const now = await load();
    const isSame = now?.message === pending.message && now.since === pending.since;
    if (!isSame) throw new Error("The pending deletions changed after this dialog was opened. Nothing was confirmed. Review them again.");
  };
  const requests = () => {
    // The approval must not be older than the operation or deletion that needs it, and the browser's clock may be behind.
    const requestedAt = Date.parse(pending.since) || 0;
    const at = new Date(Math.max(Date.now(), requestedAt)).toISOString().replace(/\.\d+/, "");
    return [api.annotationRequest("applications", app, { "argocd.argoproj.io/deletion-approved": at })];
  };
  const openDialog = () =>
    confirmAction({
      title: `Confirm the deletions of ${app.name}?`,
      body: h("p", {}, pending.message),
      button: "Confirm",
      isDangerous: true,
      requests,
      verify,
    });
  return notice("warn", "Deleting these resources requires confirmation", "", button("Confirm", openDialog, "danger"));
}

/** The description of each reason for a deletion, as the CLI prints it. @type {Record<string, string | undefined>} */
const DELETION_REASONS = {
  Prune: "removed from the manifests",
  Rollback: "removed by a rollback",
  Recreate: "recreated by a forced sync",
  HookReplacement: "hook of an earlier run",
  HookCleanup: "hook cleanup",
};

/** Returns the message of a resource's sync result, followed by the cause if the sync deleted it. @param {Api.ResourceResult} result */
function resultMessage({ message = "", deletionCause: cause }) {
  if (!cause) return message;
  const { reason, revision, user, owner, approval } = cause;
  const parts = [
    DELETION_REASONS[reason] ?? reason,
    revision && `revision ${shortenShas(revision)}`,
    user && `requested by ${user}`,
    owner && `${user ? "through" : "requested by"} ${owner}`,
    approval && `step ${approval.step} of rollout ${approval.rollout} approved by ${approval.user}`,
    cause.pruneApproved && "approved with --approve-prune",
    cause.confirmedAt && `confirmed at ${cause.confirmedAt}`,
  ];
  return `${message} (${parts.filter(Boolean).join(", ")})`;
}

/** @param {Api.OperationState | undefined} state */
function operation(state) {
  if (!state) return h("p.quiet", {}, "This Application has never been synced.");
  return [
    facts([
      [state.operation?.sync?.dryRun ? "Dry run" : "Phase", status(state.phase)],
      ["Revision", revisionLinks(state.syncResult)],
      ["Initiated by", initiator(state.operation)],
      ["Started", time(state.startedAt)],
      ["Finished", time(state.finishedAt)],
      ["Message", state.message],
    ]),
    table(
      asArray(state.syncResult?.resources),
      [
        ["Kind", (one) => one.kind],
        ["Name", (one) => one.name, "name"],
        ["Result", (one) => status((one.hookType && one.hookPhase) || one.status || one.hookPhase)],
        ["Phase", (one) => one.syncPhase, "minor"],
        ["Message", resultMessage, "prose"],
      ],
      "The agent has not reported results for individual resources.",
    ),
  ];
}

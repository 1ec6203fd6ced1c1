// The notices for an Application's blockers and conditions, with one notice for each cause.

import { pageOf } from "../lib/address.js";
import { h } from "../lib/dom.js";
import { notice, time, withCode } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { formatMessage, number } from "../lib/words.js";
import { offerOf, remedyButtons } from "./remedies.js";

/** The title for a blocker's reason or a condition's type. Others show their name. @type {Record<string, string | undefined>} */
const TITLES = {
  AgentPending: "No agent has joined the cluster yet",
  AgentTooOld: "The agent must be upgraded",
  ComparisonFailed: "The desired state cannot be compared with the cluster",
  InvalidSpec: "The spec is invalid or not permitted by the project",
  StatusOutdated: "The status is from the last contact with the site",
  SyncFailed: "A sync failed",
  DeletionBlocked: "The deletion is waiting",
  InvalidDependency: "The dependencies cannot be met",
  Hotfix: "A hotfix runs in place of the latest revision",
  Quarantined: "The latest revision has failed or was rolled back",
  Aborted: "The rollout of the latest revision was aborted",
  RenderingChanged: "An upgrade of Windlass changed the manifests",
  RolloutStep: "A change is waiting to be rolled out",
  RolloutDecision: "A change is waiting to be rolled out",
  DeletionPending: "A deletion is waiting for its rollout",
  SyncPending: "A sync is waiting to start",
  SyncWindow: "A sync is waiting to start",
  Dependency: "A sync is waiting to start",
  LocalHold: "A sync is waiting to start",
  DataSwap: "A sync would replace data with an empty copy",
  LargePrune: "A large prune needs an approval",
  FormerClusterWarning: "Resources remain in the previous cluster",
  GeneratedValue: "A sync would replace a live password",
  ManualSync: "A change is waiting for a manual sync",
  Drift: "Live resources differ from Git",
  OwnerPending: "The Application's spec is behind Git",
  OwnerFailing: "The Application's spec may be behind Git",
  OwnerPaused: "The Application's spec may be behind Git",
  RemovedFromGit: "Git no longer contains the Application",
  StillInGit: "Resources of a newer revision remain in the cluster",
  SyncRetrying: "The sync has failed and is being retried",
  Terminating: "Pruned resources are still being deleted",
  SharedResourceWarning: "A resource is also managed by another Application",
  RepeatedResourceWarning: "A resource is defined more than once",
  ExcludedResourceWarning: "A resource is excluded by the settings",
  SecretReferenceWarning: "A Secret keeps its last value",
  SettingsWarning: "A setting has no effect",
  SourceWarning: "The source was rendered with a warning",
  UnsupportedWarning: "A setting of this Application has no effect",
  UnverifiedSignature: "A revision has not passed the signature verification",
  Frozen: "The Application is frozen",
  ObserveMode: "The cluster is in observe mode",
  Paused: "Reconciliation is paused",
};

/** The note for a blocker's reason, or the next step for a condition's type. @type {Record<string, string | undefined>} */
const ADVICE = {
  ComparisonFailed: "Deployed resources are not affected.",
  SyncFailed: "The Operation tab shows which resource failed.",
  SharedResourceWarning: "Remove the resource from one of the Applications.",
  RepeatedResourceWarning: "Remove the duplicates from Git.",
  ExcludedResourceWarning: "Remove it from Git, or from resource.exclusions in argocd-cm.",
  SecretReferenceWarning: "Restore the source, or remove the reference.",
  SettingsWarning: "Correct it under Settings.",
  UnverifiedSignature: "Deployed resources are not affected.",
};

/** Renders the first message, and collapses the others. @param {{message?: string}[]} all */
function messages(all) {
  const [first, ...rest] = all.map(({ message = "" }) => h("p", {}, withCode(formatMessage(message))));
  return [first, rest.length > 0 && h("details", {}, h("summary", {}, `${rest.length} more`), rest)];
}

/**
 * Renders the remedy of a blocker, and its override with the risk. A command is shown only if the user has no button for it.
 * @param {Api.Blocker | undefined} blocker
 */
export function advice(blocker) {
  const { remedy, override } = blocker ?? {};
  const { message = "", command } = remedy ?? {};
  const offer = offerOf(remedy?.action);
  const byButton = offer?.isAllowed && message && `select ${offer.label}`;
  const byCommand = command && [offer ? "ask a user with the permission to run " : "run ", h("code", {}, command)];
  const next = offer?.isAllowed ? byButton : byCommand;
  return [
    (message || next) && h("p", {}, "Next step: ", withCode(message), message && next && ", then ", next),
    override && !override.action && h("p.dim", {}, "To override: ", h("code", {}, override.command), `. This command ${override.risk}.`),
  ];
}

/** @param {ObjectName} app @param {string} reason @param {Api.Blocker[]} all */
function blockerNotice(app, reason, all) {
  const { error, ends, since, until, object, resources = [], moreResources } = all[0];
  const names = resources.map(({ kind, name }) => `${kind} ${name}`).join(", ");
  const isManual = ends === "Manually";
  return notice(
    error ? "bad" : isManual ? "warn" : "busy",
    TITLES[reason] ?? (names ? "Resources are not pruned" : reason),
    [
      messages(all),
      names && h("p", {}, names, Boolean(moreResources) && ` and ${number(moreResources ?? 0)} more`),
      since && h("p.dim", {}, "Began ", time(since), until && `, and ends on ${new Date(until).toLocaleString()} at the latest`),
      advice(all[0]),
      h("p.dim", {}, ADVICE[reason]),
    ],
    object?.kind === "Rollout" && object.name && h("a.button", { href: pageOf("rollouts", object) }, "Open the rollout"),
    remedyButtons(app, all[0]),
  );
}

/**
 * Renders the blockers, and then the conditions that none of them explains.
 * @param {Api.Application} fullApp @param {string[]} shown the reasons for which the page has a notice of its own
 */
export function blockers({ metadata, status }, shown) {
  const all = asArray(status?.blockers);
  /** @param {Api.ApplicationCondition} condition */
  const isExplained = ({ type, message = "" }) =>
    all.some((it) => type === "SyncPending" || type === "RolloutPending" || message.includes(it.message));
  const reasons = Map.groupBy(all, ({ reason }) => reason);
  const others = Map.groupBy(
    asArray(status?.conditions).filter((condition) => !isExplained(condition)),
    ({ type = "" }) => type,
  );
  return [
    [...reasons].map(([reason, same]) => !shown.includes(reason) && blockerNotice(metadata, reason, same)),
    [...others].map(([type, same]) =>
      notice(type === "StatusOutdated" ? "idle" : "warn", TITLES[type] ?? type, [messages(same), h("p.dim", {}, ADVICE[type])]),
    ),
  ];
}

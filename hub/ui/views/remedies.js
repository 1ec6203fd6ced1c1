// The button for a blocker's remedy, and the menu for its override. The hub decides which action is which.

import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { showFailure } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { menu } from "../lib/menu.js";
import { button, notice } from "../lib/parts.js";
import { may, mayApp, maySync } from "../lib/rights.js";
import { asArray, pendingApprovalId } from "../lib/status.js";
import { describeFreeze, findFreeze } from "./freezes.js";
import { getUnlessRecreated, ownOptions, syncRequest } from "./operations.js";
import { mayDeleteResource, resourceDeletion } from "./resource-menu.js";
import { confirmDecision, DECISIONS, decisionRequest, explain } from "./rollout-decisions.js";

const SKIP_RECONCILE = "argocd.argoproj.io/skip-reconcile";

/** @typedef {Pick<import("../lib/confirm.js").ActionOptions, "requests" | "body" | "done">} Forecastable */
/** @typedef {(subject: string, action: Forecastable) => void} Confirm opens the confirmation of an action */
/** @typedef {{label: string, isAllowed: boolean, open: (confirm: Confirm, risk?: string) => unknown}} Offer */

/** @param {ApplicationRow} app @param {Api.SyncAction} action @returns {Offer} */
function syncOffer(app, { prune, force, syncOptions, resources }) {
  const isOverride = syncOptions.includes("Override=true");
  /** @param {Confirm} confirm */
  const open = async (confirm) => {
    const fullApp = await getUnlessRecreated(app);
    const fields = {
      prune,
      strategy: { hook: { force } },
      syncOptions: { items: [...ownOptions(fullApp), ...syncOptions] },
      resources: resources.length > 0 ? resources : undefined,
    };
    confirm(`(${app.name})`, { requests: [syncRequest(app, fullApp, fields)] });
  };
  const label = force ? "Force sync" : prune ? "Sync and prune" : isOverride ? "Sync anyway" : "Sync now";
  return { label, isAllowed: maySync(app) && (!isOverride || may("override", "applications", app)), open };
}

/** @param {ApplicationRow} app @param {boolean} isNotMoved @returns {Offer} */
function deletionOffer(app, isNotMoved) {
  /** @param {Confirm} confirm */
  const open = async (confirm) => {
    const { deletionTimestamp = "" } = (await getUnlessRecreated(app)).metadata;
    // The approval must not be older than the deletion, and the browser's clock may be behind.
    const now = () => new Date(Math.max(Date.now(), Date.parse(deletionTimestamp) || 0)).toISOString().replace(/\.\d+/, "");
    const [name, value] = isNotMoved ? ["windlass.io/not-moved", () => deletionTimestamp] : ["argocd.argoproj.io/deletion-approved", now];
    confirm(`of ${app.name}`, { requests: () => [api.annotationRequest("applications", app, { [name]: value() })] });
  };
  return { label: "Confirm the deletion", isAllowed: mayApp("update", app), open };
}

/** @param {ApplicationSetRow} set @returns {Offer} */
function approvalOffer(set) {
  /** @param {Confirm} confirm */
  const open = async (confirm) => {
    const fullSet = await api.get("applicationsets", set);
    const id = pendingApprovalId(fullSet);
    if (!id) throw new Error(`ApplicationSet ${set.name} no longer has changes that wait for an approval.`);
    confirm(`of ${set.name}`, approvalOf(set, id));
  };
  return { label: "Approve the changes", isAllowed: may("update", "applicationsets", set), open };
}

/**
 * Returns the approval of an ApplicationSet's pending changes. Different changes have a different ID.
 * @param {ObjectName} set @param {string} id @returns {Forecastable}
 */
export const approvalOf = (set, id) => ({
  requests: [api.annotationRequest("applicationsets", set, { "windlass.io/approved": id })],
  done([{ body }]) {
    if (![id, ""].includes(pendingApprovalId(/** @type {Api.ApplicationSet} */ (body)) || ""))
      throw new Error("The pending changes are no longer the ones shown. Nothing was approved. Review them again.");
    return `Approved the changes of ${set.name}.`;
  },
});

/** @param {RolloutRow} rollout @param {string[]} resources @returns {Offer} */
function swapOffer(rollout, resources) {
  const body = [
    h("p", {}, "Every Application of the rollout replaces these resources with empty copies. They can be pruned once it has succeeded."),
    h(
      "ul",
      {},
      resources.map((selector) => h("li", {}, h("code", {}, selector))),
    ),
  ];
  const requests = [decisionRequest(rollout, `approve-swap=${resources.join(",")}`)];
  const isAllowed = may("approve", "rollouts", rollout);
  return { label: "Approve the swap", isAllowed, open: (confirm) => confirm(`for rollout ${rollout.name}`, { body, requests }) };
}

/** @param {Api.Freeze[]} freezes @returns {Offer} */
function unfreezeOffer(freezes) {
  const body = freezes.map((one) => h("p", {}, describeFreeze(one)));
  const requests = freezes.map(({ id }) => api.endFreezeRequest(id));
  return { label: "End the freeze", isAllowed: freezes.every((one) => one.mayEnd), open: (confirm) => confirm("", { body, requests }) };
}

/** @param {"applications" | "clusters"} kind @param {ObjectName} paused @returns {Offer} */
function unpauseOffer(kind, paused) {
  const body = h("p", {}, `The annotation ${SKIP_RECONCILE} will be removed. Automated sync and self-heal then apply again.`);
  const requests = [api.annotationRequest(kind, paused, { [SKIP_RECONCILE]: null })];
  const isAllowed = may("patch", kind, paused);
  return { label: "Resume reconciliation", isAllowed, open: (confirm) => confirm(`of ${paused.name}`, { body, requests }) };
}

/**
 * Returns the label, permission and dialog of an action. Returns undefined if the user cannot see the action's object, or the action is
 * from a newer hub.
 * @param {Api.Action | undefined} action @returns {Offer | undefined}
 */
export function offerOf(action) {
  const app = action && "application" in action ? live.applications.find(action.application) : undefined;
  switch (action?.type) {
    case "Sync":
      return app && syncOffer(app, action);
    case "Decide": {
      const [found, known] = [live.rollouts.find(action.rollout), DECISIONS[action.decision]];
      if (!found || !known) return undefined;
      /** @type {Offer["open"]} */
      const open = async (_, risk) => confirmDecision(found, await explain(found), action.decision, risk);
      return { label: known.label, isAllowed: may(known.permission, "rollouts", found), open };
    }
    case "ApproveSwap": {
      const found = live.rollouts.find(action.rollout);
      return found && swapOffer(found, action.resources);
    }
    case "Unfreeze": {
      const freezes = action.freezes.flatMap((id) => findFreeze(id) ?? []);
      return freezes.length === action.freezes.length ? unfreezeOffer(freezes) : undefined;
    }
    case "ApproveChanges": {
      const set = live.sets.find(action.applicationSet);
      return set && approvalOffer(set);
    }
    case "ConfirmDeletion":
      return app && deletionOffer(app, action.notMoved);
    case "DeleteResource": {
      if (!app) return undefined;
      const { resource } = action;
      /** @type {Offer["open"]} */
      const open = (confirm) => confirm(`${resource.kind} ${resource.name}`, { requests: [resourceDeletion(app, resource)] });
      return { label: "Delete", isAllowed: mayDeleteResource(app, resource), open };
    }
    case "UnpauseApplication":
      return app && unpauseOffer("applications", app);
    case "UnpauseCluster":
      return unpauseOffer("clusters", { name: action.cluster });
    default:
      return undefined;
  }
}

/**
 * Returns a function that opens the dialog of a blocker's remedy or override, if the user may perform it.
 * @param {ObjectName} app @param {Api.Blocker} blocker @param {"remedy" | "override"} role
 */
function commandOf(app, blocker, role) {
  const [{ action, command } = {}, isDangerous] = [blocker[role], role === "override"];
  const offer = offerOf(action);
  if (!offer?.isAllowed) return undefined;
  const { label } = offer;
  const risk = isDangerous ? `This ${blocker.override?.risk}.` : undefined;
  /** @type {Confirm} */
  const confirm = (subject, offered) => {
    const verify = async () => {
      // A new blocker can turn a remedy into an override, or add to the risk of an override.
      const now = asArray((await api.get("applications", app)).status?.blockers);
      const isSame = (/** @type {Api.Blocker} */ other) =>
        other.reason === blocker.reason &&
        other[role]?.command === command &&
        (!isDangerous || other.override?.risk === blocker.override?.risk);
      if (!now.some(isSame)) throw new Error("The blocker changed after this dialog was opened. Nothing was done. Review it again.");
    };
    const title = `${`${label} ${subject}`.trim()}?`;
    const warning = risk && notice("bad", "This overrides a safeguard", risk);
    confirmAction({ ...offered, title, body: [warning, offered.body], button: label, isDangerous, verify });
  };
  return { label, hint: risk, isDangerous, run: () => Promise.resolve(offer.open(confirm, risk)).catch(showFailure) };
}

/** @param {ObjectName} app @param {Api.Blocker | undefined} blocker */
export function remedyButtons(app, blocker) {
  if (!blocker || api.session?.anonymous) return [];
  const [remedy, override] = [commandOf(app, blocker, "remedy"), commandOf(app, blocker, "override")];
  return [
    remedy && button(remedy.label, remedy.run, "primary"),
    override && menu({ label: "Override", items: () => [override] }, "override"),
  ];
}

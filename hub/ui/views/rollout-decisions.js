// The decisions about a rollout: a button for the one that the hub recommends, and a menu for the others that it accepts.

import { navigate, pageOf } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { h } from "../lib/dom.js";
import { menu } from "../lib/menu.js";
import { button } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { rooted } from "../lib/root.js";
import { asArray, isFinished, isOpen, keyOf, nameOf } from "../lib/status.js";
import { count, number, shortenShas } from "../lib/words.js";

/** The maximum number of members that are listed by name in the Skip dialog. */
const SKIPPED_MAX = 12;
/**
 * The label and the permission of each decision. The first sentence of its effect is shown in the menu, and all in the confirmation.
 * @type {Record<string, {label: string, permission: string, effect: string[], isDangerous?: boolean}>}
 */
export const DECISIONS = {
  approve: {
    label: "Approve",
    permission: "approve",
    effect: ["The step that is waiting for approval will be allowed to start.", "The approval does not apply to newer commits."],
  },
  resume: { label: "Resume", permission: "override", effect: ["The rollout will continue from where it was paused."] },
  pause: {
    label: "Pause",
    permission: "rollback",
    effect: ["No Applications will be updated or rolled back, and no newer rollout will start, until you resume this rollout."],
  },
  retry: {
    label: "Retry",
    permission: "override",
    effect: ["A new rollout will deploy the same revision again, starting from the first step."],
  },
  verify: {
    label: "Verify again",
    permission: "override",
    effect: [
      "The Job checks will run again.",
      "An unfinished rollout restarts the soak of their step, and a finished one only shows the new results.",
    ],
  },
  promote: {
    label: "Promote",
    permission: "override",
    effect: ["This step will no longer wait for its approval, window, soak or checks.", "Its Applications must still become healthy."],
  },
  skip: {
    label: "Skip",
    permission: "override",
    effect: [
      "This step will continue without the Applications that have failed, are stuck or have no check results.",
      "Any other Applications in the step must still become healthy. If there are none, the step passes unverified.",
    ],
  },
  rollback: {
    label: "Roll back",
    permission: "rollback",
    effect: [
      "Each Application that runs this change will return immediately to the revision that it last ran healthy.",
      "The change will not be rolled out again until you fix it or retry it.",
    ],
    isDangerous: true,
  },
  abort: {
    label: "Abort",
    permission: "rollback",
    effect: ["No further Applications will be updated.", "Applications that already have the new revision will keep it."],
    isDangerous: true,
  },
  emergency: {
    label: "Emergency promote",
    permission: "override",
    effect: ["All remaining steps will be updated at once, as soon as one Application is healthy at the new revision."],
    isDangerous: true,
  },
};

/** @param {ObjectName} rollout @param {api.Query} [query] */
export const explain = async (rollout, query) => (await api.subresource("GET", "rollouts", rollout, "explanation", { query })).status;

/** @param {ObjectName} rollout @param {string} decision */
export const decisionRequest = (rollout, decision) => api.annotationRequest("rollouts", rollout, { "windlass.io/decision": decision });

/** @param {Api.Explanation} explanation */
export const currentStep = (explanation) => asArray(explanation.steps).find(({ state }) => state === "Current");

/** Returns a sentence that lists the members that Skip would leave out, or an empty string. @param {Api.Explanation} explanation */
function leftOut(explanation) {
  const names = asArray(explanation.members).flatMap((member) => (member.stuck ? [nameOf(member.application).name] : []));
  const more =
    names.length > SKIPPED_MAX ? ` and ${number(names.length - SKIPPED_MAX)}${explanation.more > 0 ? " or more" : ""} others` : "";
  return names.length > 0 ? ` Will be skipped: ${names.slice(0, SKIPPED_MAX).join(", ")}${more}.` : "";
}

/**
 * Opens the confirmation of a decision. `risk` is the warning of a blocker's override.
 * @param {RolloutRow} found @param {Api.Explanation} explanation @param {string} decision @param {Content} [risk]
 */
export async function confirmDecision(found, explanation, decision, risk) {
  const { label, permission, effect, isDangerous } = DECISIONS[decision];
  const step = currentStep(explanation);
  const commit = shortenShas(found.object.spec?.revision ?? "");
  const verify = async () => {
    // The next step may have started while the dialog was open. The user's decision must not apply to that step.
    const now = permission !== "rollback" && (await explain(found));
    if (now && currentStep(now)?.name !== step?.name)
      throw new Error("The rollout moved to another step after this dialog was opened. Review it again.");
    if (now && decision === "skip" && leftOut(now) !== leftOut(explanation))
      throw new Error("The Applications to skip changed after this dialog was opened. Review them again.");
  };
  const [href, isElsewhere] = [pageOf("rollouts", found), !document.querySelector("wl-rollout")];
  const text = [
    risk && [h("strong", {}, risk), " "],
    commit && `This applies to revision ${commit}. `,
    step && `The rollout is at step ${step.name}, which has ${count(step.members, "Application")}. `,
    effect.join(" "),
    decision === "skip" && leftOut(explanation),
    decision === "approve" && isElsewhere && [" ", h("a", { href, target: "_blank" }, "Review the changes")],
  ];
  const isSent = await confirmAction({
    title: `${label} the rollout of ${found.object.spec?.owner?.name}?`,
    body: h("p", {}, text),
    button: label,
    isDangerous: Boolean(isDangerous || risk),
    requests: [decisionRequest(found, decision)],
    verify,
  });
  if (isSent && decision === "retry") navigate(rooted("/rollouts"));
}

/** Renders a link to the object on which the hub recommends an action, if that is not the rollout. @param {Api.Action | undefined} next */
function linkToNext(next) {
  const href =
    (next?.type === "Decide" && pageOf("rollouts", next.rollout)) ||
    (next && "application" in next && pageOf("applications", next.application));
  return href && h("a.button.primary", { href }, next?.type === "Decide" ? "Open the blocking rollout" : "Open the waiting Application");
}

/** Renders the decisions that the rollout accepts and the user may make. @param {RolloutRow} found @param {Api.Explanation} explanation */
export function decisions(found, explanation) {
  const next = isOpen(found) ? explanation.nextAction : undefined;
  const awaited = next?.type === "Decide" && keyOf(next.rollout) === found.key && next.decision;
  const offered = Object.entries(DECISIONS).flatMap(([decision, { label, permission, effect, isDangerous }]) => {
    const isAccepted = decision === "verify" ? explanation.verifiable : asArray(explanation.decisions).includes(decision);
    const isOffered = isAccepted && !(decision === "pause" && isFinished(found)) && may(permission, "rollouts", found);
    return isOffered ? { decision, label, hint: effect[0], isDangerous, run: () => confirmDecision(found, explanation, decision) } : [];
  });
  const [main, others] = [offered.find((one) => one.decision === awaited), offered.filter((one) => one.decision !== awaited)];
  return [
    awaited ? main && button(main.label, main.run, "primary") : linkToNext(next),
    others.length > 0 && menu({ label: "More", items: () => others }, "more"),
  ];
}

/** Returns the sentences about what a rollback leaves unchanged, which a forecast does not list. @param {Api.RollbackPreview} preview */
const rollbackLimits = ({ dependants, deleted }) => [
  dependants.count > 0 && ` ${count(dependants.count, "dependant")} will not be rolled back, and may need the newer version.`,
  deleted.count > 0 && ` ${count(deleted.count, "deleted Application")} will not be restored.`,
];

/**
 * Renders the button that undoes the rollout in one step and in later steps, if that step runs it.
 * @param {RolloutRow} found @param {Api.Explanation} explanation @param {string} step @returns {Content}
 */
export function stepRollback(found, explanation, step) {
  if (!explanation.rollback?.runningIn.includes(step) || !may("rollback", "rollouts", found)) return false;
  const decision = `rollback-step=${step}`;
  const openDialog = async () => {
    // A preview that cannot be read must not prevent a rollback.
    const limits = await explain(found, { preview: decision }).then(
      ({ rollback }) => rollback?.preview && rollbackLimits(rollback.preview),
      () => " The dependants that will not be rolled back are unknown.",
    );
    confirmAction({
      title: `Roll back step ${step} of ${found.object.spec?.owner?.name}?`,
      body: h("p", {}, "This rollout will be undone in this step and in later steps.", limits),
      button: "Roll back",
      isDangerous: true,
      requests: [decisionRequest(found, decision)],
    });
  };
  return h("div", {}, button("Roll back this step", openDialog, "plain"));
}

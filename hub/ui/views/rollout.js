// The rollout view: its steps, the reasons why it is waiting, and buttons for the decisions that the hub currently accepts.

import { navigate, pageOf, param, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { cellsOf } from "../lib/cells.js";
import { confirm } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import {
  actions,
  bar,
  button,
  facts,
  heading,
  link,
  notFound,
  notice,
  renderResult,
  revisions,
  row,
  section,
  status,
  table,
  tags,
  time,
} from "../lib/parts.js";
import { may, mayApp } from "../lib/rights.js";
import { rooted } from "../lib/root.js";
import { asArray, displayPhaseOf, isFinished, revisionsOf, toneOf } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { count, countdown, formatMessage, messageOf, number, shortenShas } from "../lib/words.js";
import { commits } from "./commit.js";
import { logs } from "./logs.js";
import { pendingChanges, pipeline } from "./rollout-changes.js";

/** The maximum number of members that are listed by name for one waiting reason. */
const NAMES_PER_REASON_MAX = 3;
/** The maximum number of members that are listed by name in the Skip dialog. */
const SKIPPED_MAX = 12;
/** @type {Record<string, Kind | undefined>} */
const OWNERS = { Application: "applications", ApplicationSet: "applicationsets" };
/** Display names for the member and check states whose API names are unclear. @type {Record<string, string | undefined>} */
const STATE_LABELS = {
  Proven: "Verified",
  Returned: "RolledBack",
  NotUpdated: "Not updated",
  NoResult: "No result",
  Within: "Within limits",
  Outside: "Outside limits",
};
/**
 * The button and confirmation text for each rollout decision, and the permission that it requires.
 * @type {Record<string, [label: string, permission: string, effect: string, look?: "primary" | "danger"]>}
 */
const DECISIONS = {
  approve: [
    "Approve",
    "approve",
    "The step that is waiting for approval will be allowed to start. The approval does not apply to newer commits.",
    "primary",
  ],
  resume: ["Resume", "override", "The rollout will continue from where it was paused.", "primary"],
  retry: ["Retry", "override", "A new rollout will deploy the same revision again, starting from the first step."],
  verify: [
    "Verify again",
    "override",
    "The Job checks will run again. An unfinished rollout restarts the soak of their step, and a finished one only shows the new results.",
  ],
  promote: [
    "Promote",
    "override",
    "This step will no longer wait for its approval, window, soak or checks. Its Applications must still become healthy.",
  ],
  skip: [
    "Skip",
    "override",
    "This step will continue without the Applications that have failed, are stuck or have no check results. Any other Applications in the step must still become healthy. If there are none, the step passes unverified.",
  ],
  pause: [
    "Pause",
    "rollback",
    "No Applications will be updated or rolled back, and no newer rollout will start, until you resume this rollout.",
  ],
  emergency: [
    "Emergency promote",
    "override",
    "All remaining steps will be updated at once, as soon as one Application is healthy at the new revision.",
    "danger",
  ],
  abort: [
    "Abort",
    "rollback",
    "No further Applications will be updated. Applications that already have the new revision will keep it.",
    "danger",
  ],
  rollback: [
    "Roll back",
    "rollback",
    "Each Application that runs this change will return immediately to the revision that it last ran healthy. The change will not be rolled out again until you fix it or retry it.",
    "danger",
  ],
};

/** @extends {View<ObjectName>} */
class Rollout extends View {
  render() {
    const found = live.rollouts.find(this.props);
    if (!found) return notFound(live.rollouts, this.props.name);
    const { metadata, spec = {}, status: stored = {} } = found.object;
    // Poll as well, because the explanation also depends on the time and on other objects.
    const result = this.request("why", () => api.subresource("GET", "rollouts", found, "explanation"), [
      found.version,
      every(isFinished(found) ? 10 : 1),
    ]);
    const owner = OWNERS[spec.ownerKind ?? ""];
    return [
      heading(
        `Rollout of ${spec.owner?.name || found.name}`,
        status(displayPhaseOf(found)),
        result.value && decisions(found, result.value.status),
      ),
      facts([
        ["Commit", revisions(revisionsOf(spec))],
        ["Message", result.value && commitMessages(result.value.status, spec)],
        [spec.ownerKind ?? "", owner && spec.owner ? link(owner, spec.owner) : spec.owner?.name],
        ["Verified", `${number(stored.proven ?? 0)} of ${number(stored.members ?? 0)}`],
        ["Not verified", tags(asArray(stored.exceptions))],
        ["Cause", spec.cause === "Spec" ? "Spec edit" : spec.cause === "ClusterValues" ? "Cluster values" : spec.cause],
        ["Started", time(metadata.creationTimestamp)],
        ["Finished", time(stored.finishedAt)],
        ["Name", found.name],
      ]),
      renderResult(result, ({ status: explanation }) => [
        waitNotice(explanation),
        pipeline(found, asArray(explanation.pipeline)),
        steps(found, explanation),
        checks(asArray(explanation.checks)),
        waitingMembers(explanation),
        asArray(explanation.decisions).includes("approve") && pendingChanges(this, found),
      ]),
      asArray(stored.decisions).length > 0 &&
        section(
          "Decisions",
          table(asArray(stored.decisions), [
            ["Decision", (one) => one.decision],
            ["User", (one) => one.by],
            ["Time", (one) => time(one.at)],
          ]),
        ),
    ];
  }
}

export const rollout = define("wl-rollout", Rollout);

/** Renders the state of a member or a check. @param {string} state */
const stateBadge = (state) => status(STATE_LABELS[state] ?? state, toneOf(state));

/** @param {{application: string}} member @returns {ObjectName} */
function applicationOf(member) {
  const [namespace, name] = member.application.split("/");
  return { namespace, name };
}

/**
 * Renders the rollout's commit messages. They are requested through a member that targets the revision, or else through a member of the
 * first step.
 * @param {Api.Explanation} explanation @param {Api.RolloutSpec} spec
 */
function commitMessages(explanation, spec) {
  const [members, all] = [asArray(explanation.members), revisionsOf(spec).flatMap((joined) => joined.split(","))];
  const member =
    members.find((one) => live.applications.find(applicationOf(one))?.revisions.includes(all[0])) ??
    members.find(({ step }) => step === explanation.steps?.[0]?.name);
  return member && commits(applicationOf(member), all);
}

/** @param {Api.Explanation} explanation */
const currentStep = (explanation) => asArray(explanation.steps).find(({ state }) => state === "Current");

/** Returns a sentence that lists the members that Skip would leave out, or an empty string. @param {Api.Explanation} explanation */
function leftOut(explanation) {
  const names = asArray(explanation.members).flatMap((member) => (member.stuck ? [applicationOf(member).name] : []));
  const more =
    names.length > SKIPPED_MAX ? ` and ${number(names.length - SKIPPED_MAX)}${explanation.more > 0 ? " or more" : ""} others` : "";
  return names.length > 0 ? ` Will be skipped: ${names.slice(0, SKIPPED_MAX).join(", ")}${more}.` : "";
}

/** @param {RolloutRow} found @param {Api.Explanation} explanation */
function decisions(found, explanation) {
  const step = currentStep(explanation);
  const commit = shortenShas(found.object.spec?.revision ?? "");
  const stepText = step ? `The rollout is at step ${step.name}, which has ${count(step.members, "Application")}. ` : "";
  return Object.entries(DECISIONS).map(([decision, [label, permission, effect, look]]) => {
    const decide = async () => {
      // The next step may have started while the dialog was open. The user's decision must not apply to that step.
      const now = permission !== "rollback" && (await api.subresource("GET", "rollouts", found, "explanation")).status;
      if (now && currentStep(now)?.name !== step?.name)
        throw new Error("The rollout moved to another step after this dialog was opened. Review it again.");
      if (now && decision === "skip" && leftOut(now) !== leftOut(explanation))
        throw new Error("The Applications to skip changed after this dialog was opened. Review them again.");
      await api.annotate("rollouts", found, { "windlass.io/decision": decision });
      if (decision === "retry") navigate(rooted("/rollouts"));
    };
    const text = (commit && `This applies to revision ${commit}. `) + stepText + effect + (decision === "skip" ? leftOut(explanation) : "");
    const openDialog = () => confirm(label, `the rollout of ${found.object.spec?.owner?.name}`, text, decide, look === "danger");
    const isAccepted = decision === "verify" ? explanation.verifiable : asArray(explanation.decisions).includes(decision);
    const isOffered = isAccepted && !(decision === "pause" && isFinished(found));
    return isOffered && may(permission, "rollouts", found) && button(label, openDialog, look);
  });
}

/** @param {Api.Explanation} explanation */
function waitNotice(explanation) {
  const { why, until } = explanation.rollout;
  const next = asArray(explanation.steps).find(({ state }) => state === "Later");
  const nextStep = next && `Next step: ${next.name}, with ${count(next.members, "Application")}${next.gates ? ` (${next.gates})` : ""}.`;
  const text = formatMessage(
    until ? why.replace(until, new Date(until).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })) : why,
  );
  return (
    why &&
    notice(
      toneOf(explanation.phase),
      text,
      explanation.advice ? `Next step: ${explanation.advice}.` : nextStep,
      until && h("span.clock", { role: "timer" }, countdown(until)),
    )
  );
}

/** Returns the sentences that describe the effect of a rollback. @param {Api.RollbackPreview} preview */
function rollbackEffects({ steps, queued, dependants, deleted }) {
  const groups = steps.flatMap(({ name, groups }) =>
    groups.map(({ from, to, applications }) => {
      const path = to === from ? "to earlier cluster values or settings of" : `from ${from} to`;
      const effect = to ? `will return ${path} ${to}` : `will stay on ${from}`;
      return shortenShas(`Step ${name}: ${count(applications, "Application")} ${effect}.`);
    }),
  );
  return [
    ...groups,
    queued.count > 0 && `A sync window will delay the rollback of ${count(queued.count, "Application")}.`,
    dependants.count > 0 && `${count(dependants.count, "dependant")} will not be rolled back, and may need the newer version.`,
    deleted.count > 0 && `${count(deleted.count, "deleted Application")} will not be restored.`,
  ].flatMap((sentence) => sentence || []);
}

/**
 * Renders the button that undoes the rollout in one step and in later steps, if that step runs it.
 * @param {RolloutRow} found @param {Api.Explanation} explanation @param {string} step
 */
function stepRollback(found, explanation, step) {
  if (!explanation.rollback?.runningIn.includes(step) || !may("rollback", "rollouts", found)) return false;
  const decision = `rollback-step=${step}`;
  const openDialog = async () => {
    // A preview that cannot be read must not prevent a rollback.
    const effects = await api.subresource("GET", "rollouts", found, "explanation", { query: { preview: decision } }).then(
      ({ status: { rollback } }) => (rollback?.preview ? rollbackEffects(rollback.preview) : []),
      (error) => [`The effect cannot be previewed: ${messageOf(error)}`],
    );
    const text = ["This rollout will be undone in this step and in later steps.", ...effects].join(" ");
    const decide = () => api.annotate("rollouts", found, { "windlass.io/decision": decision });
    confirm("Roll back", `step ${step} of ${found.object.spec?.owner?.name}`, text, decide);
  };
  return h("div", {}, button("Roll back this step", openDialog, "danger"));
}

/** @param {RolloutRow} found @param {Api.Explanation} explanation */
function steps(found, explanation) {
  const members = asArray(explanation.members).toSorted((a, b) => (a.application < b.application ? -1 : 1));
  const cards = asArray(explanation.steps).map(({ name, state, members: size, proven, onWay, failed, leftOut, gates, maxFailures }) => {
    const cells = members
      .filter(({ step }) => step === name)
      .map((member) => {
        const app = applicationOf(member);
        const isDegraded = member.state === "Progressing" && live.applications.find(app)?.health === "Degraded";
        const shown = isDegraded ? "Degraded" : member.state;
        return { name: app.name, href: pageOf("applications", app), tone: toneOf(shown), note: STATE_LABELS[shown] ?? shown };
      });
    const counts = [
      `${number(proven)} of ${number(size)} verified`,
      onWay && `${number(onWay)} in progress`,
      failed && `${number(failed)} failed`,
      leftOut && `${number(leftOut)} skipped, blocked or unreachable`,
    ];
    const budget = typeof maxFailures === "number" && `${count(maxFailures, "failure")} allowed`;
    const about = h(
      "div.stack",
      {},
      row(h("h2", {}, name), actions(status(state))),
      bar({ good: proven, busy: onWay, bad: failed, unknown: leftOut, idle: size - proven - onWay - failed - leftOut }),
      h("span.dim", {}, counts.filter(Boolean).join(" · ")),
      tags([...gates.split(", "), budget].flatMap((tag) => tag || [])),
      stepRollback(found, explanation, name),
    );
    return h(
      "li.card",
      { "aria-current": state === "Current" && "step" },
      about,
      cellsOf({ cells, total: members.length, label: `Step ${name}` }),
    );
  });
  return [
    h("ol.steps", {}, cards),
    explanation.more > 0 &&
      h(
        "p.dim",
        {},
        `Counted but not shown: ${count(explanation.more, "more Application")}. Applications that need attention are shown first.`,
      ),
  ];
}

/** @param {Api.CheckReport[]} all */
function checks(all) {
  return (
    all.length > 0 &&
    section(
      "Checks",
      table(all, [
        ["Check", (one) => one.check],
        ["Application", (one) => link("applications", applicationOf(one))],
        ["Value", (one) => [one.value || "no result yet", logButton(one)], "prose"],
        ["Limits", (one) => one.limits],
        ["State", (one) => stateBadge(one.job?.outcome ?? one.state)],
      ]),
      all.filter((one) => jobId(one) === param("job")).map(jobLog),
    )
  );
}

/** Returns the value of the query parameter that shows the log of a check's Job. @param {Api.CheckReport} check */
const jobId = (check) => `${check.application}/${check.check}`;

/** Returns the Application of a check, if the check has a Job whose log the user may read. @param {Api.CheckReport} check */
function applicationWithLog(check) {
  const app = check.job?.name ? live.applications.find(applicationOf(check)) : undefined;
  return app && mayApp("get", app, "logs") ? app : undefined;
}

/** @param {Api.CheckReport} check */
function logButton(check) {
  const isShown = jobId(check) === param("job");
  const toggle = () => setParams({ job: isShown ? "" : jobId(check), pod: "", container: "" });
  return applicationWithLog(check) && h("div", {}, button(isShown ? "Hide log" : "Show log", toggle));
}

/** @param {Api.CheckReport} check */
function jobLog(check) {
  const [app, job] = [applicationWithLog(check), check.job];
  return app && job && logs({ app, query: { group: "batch", kind: "Job", namespace: job.namespace, resourceName: job.name } });
}

/**
 * Renders the members that are waiting, grouped by state and reason. The reason that applies to the whole rollout is omitted.
 * @param {Api.Explanation} explanation
 */
function waitingMembers(explanation) {
  const waiting = asArray(explanation.members).filter(({ why }) => why && why !== explanation.rollout.why);
  const groups = [...Map.groupBy(waiting, ({ state, why }) => `${state} ${why}`).values()];
  /** @param {Api.MemberReport[]} same */
  const names = (same) =>
    row(
      same.slice(0, NAMES_PER_REASON_MAX).map((one) => link("applications", applicationOf(one))),
      same.length > NAMES_PER_REASON_MAX && `and ${number(same.length - NAMES_PER_REASON_MAX)} more`,
    );
  return (
    groups.length > 0 &&
    section(
      currentStep(explanation) ? "Why Applications are waiting" : "Applications that were not verified",
      table(groups, [
        ["State", ([one]) => stateBadge(one.state)],
        ["Applications", names],
        ["Reason", ([one]) => formatMessage(one.why), "prose"],
      ]),
    )
  );
}

// The rollout view: its steps and members, and the reasons why it is waiting.

import { pageOf, param, setParams } from "../lib/address.js";
import { cellsOf } from "../lib/cells.js";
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
  withCode,
} from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { asArray, displayPhaseOf, isFinished, nameOf, revisionsOf, toneOf } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { count, countdown, formatMessage, number, shortenShas } from "../lib/words.js";
import { commits } from "./commit.js";
import { logs } from "./logs.js";
import { pipeline } from "./pipeline.js";
import { pendingChanges } from "./rollout-changes.js";
import { currentStep, decisions, explain, stepRollback } from "./rollout-decisions.js";

/** The maximum number of members that are listed by name for one waiting reason. */
const NAMES_PER_REASON_MAX = 3;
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
/** Display names for the states of a member that the rollout deletes. @type {Record<string, string | undefined>} */
const DELETION_LABELS = { Waiting: "To be deleted", Progressing: "Deleting", Unreachable: "Not deleted yet", NotUpdated: "Not deleted" };
/** The description of each value of `waitingFor`. @type {Record<string, string | undefined>} */
const WAITS = {
  Approval: "an approval",
  Window: "its window",
  Rollout: "another rollout",
  Health: "healthy Applications",
  ManualSync: "a manual sync",
  Dependency: "a dependency",
  Reports: "reports of air-gapped sites",
  Soak: "its soak",
  Checks: "its checks",
  Verification: "verification",
  Decision: "a decision",
};

/**
 * Requests the explanation of a rollout. It polls, because the explanation also depends on the time and on other objects.
 * @param {Pick<View<unknown>, "request">} view @param {RolloutRow} found
 */
const requestExplanation = (view, found) => view.request("why", () => explain(found), [found.version, every(isFinished(found) ? 10 : 1)]);

/** @extends {View<ObjectName>} */
class Rollout extends View {
  render() {
    const found = live.rollouts.find(this.props);
    if (!found) return notFound(live.rollouts, this.props.name);
    const { metadata, spec = {}, status: stored = {} } = found.object;
    const result = requestExplanation(this, found);
    const owner = OWNERS[spec.ownerKind ?? ""];
    return [
      heading(
        `Rollout of ${spec.owner?.name || found.name}`,
        status(displayPhaseOf(found)),
        result.value && decisions(found, result.value),
      ),
      facts([
        ["Commit", revisions(revisionsOf(spec))],
        ["Message", result.value && commitMessages(result.value, spec)],
        [spec.ownerKind ?? "", owner && spec.owner ? link(owner, spec.owner) : spec.owner?.name],
        ["Verified", `${number(stored.proven ?? 0)} of ${number(stored.members ?? 0)}`],
        ["Not verified", tags(asArray(stored.exceptions))],
        ["Cause", spec.cause === "Spec" ? "Spec edit" : spec.cause === "ClusterValues" ? "Cluster values" : spec.cause],
        ["Started", time(metadata.creationTimestamp)],
        ["Finished", time(stored.finishedAt)],
        ["Name", found.name],
      ]),
      renderResult(result, (explanation) => [
        waitNotice(explanation),
        commitPipeline(found, explanation),
        memberCells(explanation),
        checks(asArray(explanation.checks)),
        waitingMembers(explanation),
        passedSteps(asArray(stored.evidence)),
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

/** @typedef {{found: RolloutRow}} SummaryProps */

/**
 * The wait, the decisions and the pipeline of a rollout, for the view of its owner.
 * @extends {View<SummaryProps>}
 */
class RolloutSummary extends View {
  render() {
    const { found } = this.props;
    const result = requestExplanation(this, found);
    const title = h("h2", {}, link("rollouts", found, ["Rollout ", shortenShas(found.object.spec?.revision || found.name)]));
    const started = time(found.object.metadata.creationTimestamp);
    return h(
      "section.stack",
      {},
      row(title, status(displayPhaseOf(found)), started, actions(result.value && decisions(found, result.value))),
      renderResult(result, (explanation) => [waitNotice(explanation), commitPipeline(found, explanation)]),
    );
  }
}

export const rolloutSummary = define("wl-rollout-summary", RolloutSummary);

/** Renders the state of a member or a check. @param {string} state */
const stateBadge = (state) => status(STATE_LABELS[state] ?? state, toneOf(state));

/** @param {Api.MemberReport} member */
const memberLabel = ({ state, deletes }) => (deletes && DELETION_LABELS[state]) || (STATE_LABELS[state] ?? state);

/** @param {{application: string}} member */
const applicationOf = (member) => nameOf(member.application);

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
      withCode(text),
      explanation.advice ? withCode(`Next step: ${explanation.advice}.`) : nextStep,
      until && h("span.clock", { role: "timer" }, countdown(until)),
    )
  );
}

/** @param {RolloutRow} found @param {Api.Explanation} explanation */
function commitPipeline(found, explanation) {
  /** @param {Api.PipelineStep["rollouts"][number]} one */
  const waitingLine = ({ rollout, revision, waitingFor }) => {
    const which = nameOf(rollout).name === found.name ? "This rollout" : link("rollouts", nameOf(rollout));
    return [revisions([revision]), h("span", {}, which, ` waits for ${WAITS[waitingFor] ?? waitingFor}`)];
  };
  /** @param {Api.PipelineStep["running"][number]} one */
  const runningLine = ({ revision, applications }) => [revisions([revision]), h("span.dim", {}, count(applications, "Application"))];
  const stages = asArray(explanation.steps).map((step) => {
    const { running = [], rollouts = [] } = asArray(explanation.pipeline).find(({ name }) => name === step.name) ?? {};
    // A step that has passed stays `Done` after a rollback.
    const isUndone =
      step.state === "Done" &&
      step.proven === 0 &&
      asArray(explanation.members).some((one) => one.step === step.name && one.state === "Returned");
    return {
      name: step.name,
      state: isUndone ? status("RolledBack") : stepState(explanation, step),
      isCurrent: step.state === "Current",
      summary: stepProgress(step),
      running: running.map(runningLine),
      waiting: rollouts.map(waitingLine),
      footer: stepRollback(found, explanation, step.name),
    };
  });
  return pipeline(stages);
}

/**
 * Renders the state of a step. One that has passed is green only if it has verified all members.
 * @param {Api.Explanation} explanation @param {Api.StepReport} step
 */
function stepState(explanation, { name, state, proven, failed, leftOut }) {
  if (state !== "Done" || failed + leftOut === 0) return status(state);
  if (proven > 0) return status("Partly verified", "warn");
  const isSkipped = asArray(explanation.members).some((one) => one.step === name && one.state === "Skipped");
  return status(isSkipped ? "Skipped" : "Not verified", "warn");
}

/** @param {Api.StepReport} step */
function stepProgress({ members: size, proven, onWay, failed, leftOut, gates, maxFailures }) {
  const counts = [
    `${number(proven)} of ${number(size)} verified`,
    onWay && `${number(onWay)} in progress`,
    failed && `${number(failed)} failed`,
    leftOut && `${number(leftOut)} skipped, blocked or disconnected`,
  ];
  const budget = typeof maxFailures === "number" && `${count(maxFailures, "failure")} allowed`;
  return [
    bar({ good: proven, busy: onWay, bad: failed, unknown: leftOut, idle: size - proven - onWay - failed - leftOut }),
    h("span.dim", {}, counts.filter(Boolean).join(" · ")),
    tags([...gates.split(", "), budget].flatMap((tag) => tag || [])),
  ];
}

/** Renders one cell for each member, grouped by step. @param {Api.Explanation} explanation */
function memberCells(explanation) {
  const members = asArray(explanation.members).toSorted((a, b) => (a.application < b.application ? -1 : 1));
  const byStep = Map.groupBy(members, ({ step }) => step);
  const groups = asArray(explanation.steps).map(({ name }) => {
    const cells = asArray(byStep.get(name)).map((member) => {
      const app = applicationOf(member);
      const isDegraded = member.state === "Progressing" && !member.deletes && live.applications.find(app)?.health === "Degraded";
      const shown = isDegraded ? "Degraded" : member.state;
      return { name: app.name, href: pageOf("applications", app), tone: toneOf(shown), note: isDegraded ? shown : memberLabel(member) };
    });
    const grid = cellsOf({ cells, total: members.length, label: `Step ${name}` });
    return cells.length > 0 && h("div", { key: name }, h("span.dim", {}, name), grid);
  });
  const more = `Counted but not shown: ${count(explanation.more, "more Application")}. Applications that need attention are shown first.`;
  return members.length > 0 && section("Applications", h("div.card.members", {}, groups), explanation.more > 0 && h("p.dim", {}, more));
}

/** @param {{step: string, result: string, at: string, summary: string}[]} all */
function passedSteps(all) {
  return (
    all.length > 0 &&
    section(
      "Evidence",
      table(all, [
        ["Passed step", (one) => one.step],
        ["Result", (one) => one.result],
        ["Time", (one) => time(one.at)],
        ["Evidence", (one) => one.summary, "prose"],
      ]),
    )
  );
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
        ["State", ([one]) => status(memberLabel(one), toneOf(one.state))],
        ["Applications", names],
        ["Reason", ([one]) => formatMessage(one.why), "prose"],
      ]),
    )
  );
}

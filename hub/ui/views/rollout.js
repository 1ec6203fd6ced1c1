// One rollout, live: its steps, why it does not move, and what a person can decide. The hub says which decisions make sense.

import { go, pageOf } from "../lib/address.js";
import * as api from "../lib/api.js";
import { cellsOf } from "../lib/cells.js";
import { confirm } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { drift } from "../lib/manifest.js";
import {
  actions,
  answered,
  bar,
  button,
  facts,
  heading,
  link,
  missing,
  notice,
  renderContent,
  revisions,
  row,
  section,
  status,
  table,
  tags,
  time,
} from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { isOver, list, outcomeOf, revisionsOf, toneOf } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { count, countdown, number, sentence } from "../lib/words.js";
import { commits } from "./commit.js";

/** Members that are named of those that wait for the same. */
const SAME_MAX = 3;
/** Members that are named before they are skipped. */
const SKIPPED_MAX = 12;
/** @type {Record<string, Kind | undefined>} */
const OWNERS = { Application: "applications", ApplicationSet: "applicationsets" };
/** @type {Record<string, [label: string, right: string, effect: string, look?: "primary" | "danger"]>} */
const DECISIONS = {
  approve: ["Approve", "override", "The step that waits may start.", "primary"],
  resume: ["Resume", "override", "The pause ends, and what it held goes on.", "primary"],
  retry: ["Retry", "override", "The same change is released again, from the first step on, as a new rollout."],
  promote: ["Promote", "override", "It will no longer wait for the approval, window, soak or checks of this step. Health still counts."],
  skip: [
    "Skip",
    "override",
    "This step goes on without the members that have failed, do not move, or whose checks have no answer. The others still have to be healthy.",
  ],
  pause: ["Pause", "rollback", "Nothing is released or taken back, and no newer commit begins, until somebody resumes it."],
  emergency: ["Rush", "override", "All steps that are left get the change at once, as soon as one member is healthy with it.", "danger"],
  abort: ["Abort", "rollback", "Nothing more is released. Who has the change keeps it.", "danger"],
  rollback: [
    "Roll back",
    "rollback",
    "Everyone who has the change gets back what the last completed rollout had brought, now. It is not released again until somebody retries it.",
    "danger",
  ],
};

/** @extends {View<Named>} */
class Rollout extends View {
  render() {
    const found = live.rollouts.find(this.props);
    if (!found) return missing(live.rollouts, this.props.name);
    const { metadata, spec = {}, status: stored = {} } = found.object;
    // The clock and other objects change an explanation, too.
    const answer = this.ask("why", () => api.below("GET", "rollouts", found, "explanation"), [
      found.version,
      every(isOver(found) ? 10 : 1),
    ]);
    const owner = OWNERS[spec.ownerKind ?? ""];
    return [
      heading(
        `Rollout of ${spec.owner?.name || found.name}`,
        status(outcomeOf(found)),
        answer.value && decisions(found, answer.value.status),
      ),
      facts([
        ["Commit", revisions(revisionsOf(spec))],
        ["Message", answer.value && told(answer.value.status, spec)],
        [spec.ownerKind ?? "", owner && spec.owner ? link(owner, spec.owner) : spec.owner?.name],
        ["Proven", `${number(stored.proven ?? 0)} of ${number(stored.members ?? 0)}`],
        ["Cause", spec.cause],
        ["Begun", time(metadata.creationTimestamp)],
        ["Finished", time(stored.finishedAt)],
        ["Name", found.name],
      ]),
      answered(answer, ({ status: said }) => [
        waiting(said),
        steps(said),
        checks(list(said.checks)),
        standing(said),
        preview(this, spec, said),
      ]),
      list(stored.decisions).length > 0 &&
        section(
          "Decisions",
          table(list(stored.decisions), [
            ["Decision", (one) => one.decision],
            ["By", (one) => one.by],
            ["When", (one) => time(one.at)],
          ]),
        ),
    ];
  }
}

export const rollout = define("wl-rollout", Rollout);

/** @param {{application: string}} member @returns {Named} */
function applicationOf(member) {
  const [namespace, name] = member.application.split("/");
  return { namespace, name };
}

/**
 * Asked of a member that is compared with the commit, or else of one that was the first to deploy it.
 *  @param {Api.Explanation} said  @param {Api.RolloutSpec} spec
 */
function told(said, spec) {
  const [members, all] = [list(said.members), revisionsOf(spec).flatMap((joined) => joined.split(","))];
  const member =
    members.find((one) => live.applications.find(applicationOf(one))?.revisions.includes(all[0])) ??
    members.find(({ step }) => step === said.steps?.[0]?.name);
  return member && commits(applicationOf(member), all);
}

/** @param {Api.Explanation} said */
const currentStep = (said) => list(said.steps).find(({ state }) => state === "Current");

/** @param {Api.Explanation} said */
function leftOut(said) {
  const names = list(said.members).flatMap((member) => (member.stuck ? [applicationOf(member).name] : []));
  const more = names.length > SKIPPED_MAX ? ` and ${number(names.length - SKIPPED_MAX)}${said.more > 0 ? " or more" : ""} others` : "";
  return names.length > 0 ? ` Left out: ${names.slice(0, SKIPPED_MAX).join(", ")}${more}.` : "";
}

/** @param {RolloutRow} found @param {Api.Explanation} said */
function decisions(found, said) {
  const step = currentStep(said);
  const where = step ? `It is at step ${step.name}, with ${count(step.members, "member")}. ` : "";
  return Object.entries(DECISIONS).map(([decision, [label, right, effect, look]]) => {
    const decide = async () => {
      // A yes to one step is none to the next, which may have begun while the dialog was open.
      const now = right === "override" && (await api.below("GET", "rollouts", found, "explanation")).status;
      if (now && currentStep(now)?.name !== step?.name) throw new Error("The rollout has moved on meanwhile. Look at it again.");
      if (now && decision === "skip" && leftOut(now) !== leftOut(said))
        throw new Error("Other members would be left out by now. Look at it again.");
      await api.annotate("rollouts", found, { "windlass.io/decision": decision });
      if (decision === "retry") go("/rollouts");
    };
    const words = where + effect + (decision === "skip" ? leftOut(said) : "");
    const ask = () => confirm(label, `the rollout of ${found.object.spec?.owner?.name}`, words, decide, look === "danger");
    return list(said.decisions).includes(decision) && may(right, "rollouts", found) && button(label, ask, look);
  });
}

/** @param {Api.Explanation} said */
function waiting(said) {
  const { why, until } = said.rollout;
  const next = list(said.steps).find(({ state }) => state === "Later");
  const then = next && `Then step ${next.name}, with ${count(next.members, "member")}${next.gates ? ` (${next.gates})` : ""}.`;
  const words = sentence(until ? why.replace(until, new Date(until).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })) : why);
  return why && notice(toneOf(said.phase), words, then, until && h("span.clock", { role: "timer" }, countdown(until)));
}

/** @param {Api.Explanation} said */
function steps(said) {
  const members = list(said.members).toSorted((a, b) => (a.application < b.application ? -1 : 1));
  const cards = list(said.steps).map(({ name, state, members: size, proven, onWay, failed, leftOut, gates, maxFailures }) => {
    const cells = members
      .filter(({ step }) => step === name)
      .map((member) => {
        const app = applicationOf(member);
        const isSick = member.state === "Progressing" && live.applications.find(app)?.health === "Degraded";
        const note = isSick ? "Degraded" : member.state;
        return { name: app.name, href: pageOf("applications", app), tone: toneOf(note), note };
      });
    const counts = [
      `${number(proven)} of ${number(size)} proven`,
      onWay && `${number(onWay)} on the way`,
      failed && `${number(failed)} failed`,
      leftOut && `${number(leftOut)} left out`,
    ];
    const budget = typeof maxFailures === "number" && `${maxFailures || "none"} may fail`;
    const about = h(
      "div.stack",
      {},
      row(h("h2", {}, name), actions(status(state))),
      bar({ good: proven, busy: onWay, bad: failed, silent: leftOut, idle: size - proven - onWay - failed - leftOut }),
      h("span.dim", {}, counts.filter(Boolean).join(" · ")),
      tags([...gates.split(", "), budget].flatMap((tag) => tag || [])),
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
    said.more > 0 &&
      h("p.dim", {}, `${count(said.more, "more member")} are counted and have no cell. Those that need a person come first.`),
  ];
}

/**
 * What an approval would change, by the example of one member.
 *  @param {View<Named>} view  @param {Api.RolloutSpec} spec  @param {Api.Explanation} said
 */
function preview(view, spec, said) {
  const members = list(said.decisions).includes("approve") ? list(said.members).filter(({ step }) => step === currentStep(said)?.name) : [];
  // One that has a newer commit by now would show that.
  const app = members
    .map((member) => live.applications.find(applicationOf(member)))
    .find((app) => app?.sync === "OutOfSync" && app.revisions.includes(spec.revision ?? ""));
  if (!app) return false;
  const ask = async () => drift((await api.below("GET", "applications", app, "managedresources")).items);
  return section(`What it changes for ${app.name}`, renderContent(view.ask("diff", ask, [app.name, app.version, every(10)])));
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
        ["Value", (one) => one.value || "no answer yet", "prose"],
        ["Limits", (one) => one.limits],
        ["State", (one) => status(one.state)],
      ]),
    )
  );
}

/** Those that wait for the same stand together; what holds the whole rollout is not said again. @param {Api.Explanation} said */
function standing(said) {
  const still = list(said.members).filter(({ why }) => why && why !== said.rollout.why);
  const groups = [...Map.groupBy(still, ({ state, why }) => `${state} ${why}`).values()];
  /** @param {Api.MemberReport[]} same */
  const names = (same) =>
    row(
      same.slice(0, SAME_MAX).map((one) => link("applications", applicationOf(one))),
      same.length > SAME_MAX && `and ${number(same.length - SAME_MAX)} more`,
    );
  return (
    groups.length > 0 &&
    section(
      "Who does not move, and why",
      table(groups, [
        ["State", ([one]) => status(one.state)],
        ["Members", names],
        ["Why", ([one]) => sentence(one.why), "prose"],
      ]),
    )
  );
}

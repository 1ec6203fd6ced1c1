// The plan view: what merging a branch would do to the fleet. The request is in the URL, so a plan can be shared as a link.

import { param, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { columns, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { ACTION_TONES, isDestroyed, PROBLEMS, REMOVALS } from "../lib/forecast.js";
import { manifestDiffs } from "../lib/manifest.js";
import { empty, heading, link, notice, renderContent, revisions, row, section, status, table } from "../lib/parts.js";
import { define, redraw, View } from "../lib/view.js";
import { count, listNames, messageOf, number, resourceTitle } from "../lib/words.js";

/** The maximum number of problems of one type, and of different diffs, that are shown. */
const SHOWN_MAX = 20;

/** @param {Api.PlannedApplication} application */
function applicationName({ name: qualified, action }) {
  const [namespace, name] = qualified.split("/");
  return action === "Create" ? name : link("applications", { namespace, name });
}

/** @param {Api.Plan} plan */
function summary({ summary: totals, revision, commit, base, baseCommit, containsBase, merged, baseUnused, partial, omitted }) {
  const changes = totals.created + totals.updated + totals.deleted;
  const isQuiet = changes + totals.errors + totals.notPlanned + totals.approvalsRequired === 0;
  const title = isQuiet
    ? `No changes${partial ? " to the Applications that you may read and plan" : ""}`
    : `Applications: ${number(totals.created)} to create, ${number(totals.updated)} to update, ${number(totals.deleted)} to delete`;
  return [
    containsBase === false &&
      !merged &&
      notice(
        "warn",
        `${revision} is behind ${base}`,
        "The hub cannot merge them, for example because of a conflict, so this plan shows the newer commits as reverted. Rebase the branch, and plan again.",
      ),
    baseUnused && notice("warn", `No Application that you may read tracks ${base}`, "Check the base branch."),
    notice(isQuiet && !partial ? "good" : "idle", title, [
      h("code", {}, revision),
      " at ",
      revisions([commit]),
      merged ? ", merged into " : ", as the new head of ",
      h("code", {}, base),
      ", which is at ",
      revisions([baseCommit]),
      containsBase === null &&
        ". The hub has not found where the branch left its base. If it is behind, this plan shows the newer commits as reverted",
      partial && ". This plan covers only the Applications that you may read and plan",
      ".",
    ]),
    totals.dataDeletions > 0 &&
      notice("bad", `${count(totals.dataDeletions, "deleted resource")} may contain data`, "See the removed resources below."),
    Object.values(omitted).some(Boolean) && notice("warn", "The plan is too large to list completely", "The totals include every entry."),
  ];
}

/** @param {Api.PlanProblem[]} all */
function problems(all) {
  return Object.entries(PROBLEMS).map(([type, [tone, title]]) => {
    const own = all.filter((one) => one.type === type);
    return [
      own.slice(0, SHOWN_MAX).map((one) => notice(tone, `${title}: ${listNames(one.objects, one.count)}`, one.message)),
      own.length > SHOWN_MAX && notice(tone, `${title}: ${number(own.length - SHOWN_MAX)} more`, "Run windlass plan to see them."),
    ];
  });
}

/** @param {Api.PlannedApplication[]} applications */
function removals(applications) {
  const rows = applications.flatMap((application) =>
    application.resources
      .filter(({ action }) => REMOVALS[action])
      .map((resource) => ({ ...resource, application, isData: resource.mayHoldData && isDestroyed(resource) })),
  );
  rows.sort((a, b) => Number(b.isData) - Number(a.isData));
  return (
    rows.length > 0 &&
    section(
      "Removed resources",
      table(rows, [
        ["Resource", resourceTitle, "prose"],
        ["Effect", (one) => row(REMOVALS[one.action], one.isData && status("May contain data", "bad")), "prose"],
        ["Cluster", (one) => one.application.previousCluster ?? one.application.cluster],
        ["Application", (one) => applicationName(one.application), "minor"],
      ]),
    )
  );
}

/** @param {Api.PlanRollout} rollout */
const steps = ({ owner, steps: all }) =>
  section(
    `Rollout of ${owner}`,
    table(all, [
      ["Step", (step) => step.name],
      ["Applications", (step) => number(step.applications)],
      ["Gates", (step) => step.gates.join(", "), "prose"],
      ["Canaries", (step) => listNames(step.canaries), "prose"],
    ]),
  );

/** @param {Api.Plan} plan */
function diffs({ groups, applications }) {
  const shown = groups.slice(0, SHOWN_MAX).map((group, index) => {
    const members = applications.filter((one) => one.group === index).map((one) => one.name);
    const versions = group.diffs.map((one) => ({ ...one, title: resourceTitle(one) }));
    const example = group.applications > 1 ? ` Names and unchanged lines are from ${group.example}.` : "";
    return section(
      `${count(group.applications, "Application")} on ${count(group.clusters, "cluster")}`,
      row(listNames(members, group.applications)),
      group.omittedDiffs > 0 && notice("warn", `${count(group.omittedDiffs, "changed resource")} not shown`, "The diff is too large."),
      manifestDiffs(versions, `− is the current manifest, + is this change.${example}`, "There is no difference to show."),
    );
  });
  const hidden = groups.length - shown.length;
  return [shown, hidden > 0 && notice("warn", `${count(hidden, "more diff")} not shown`, "Run windlass plan to see them.")];
}

/** @param {Api.Plan} plan @returns {Content} */
function result(plan) {
  return [
    summary(plan),
    problems(plan.problems),
    removals(plan.applications),
    plan.rollouts.map(steps),
    diffs(plan),
    plan.applications.length > 0 &&
      section(
        "Applications",
        table(plan.applications, [
          ["Application", applicationName],
          ["Change", (one) => row(status(one.action, ACTION_TONES[one.action]), one.manualSync && "after a manual sync")],
          ["Cluster", (one) => one.cluster],
          ["Step", (one) => one.step, "minor"],
          ["Resources", (one) => number(one.resources.length), "minor"],
        ]),
      ),
  ];
}

/**
 * Requests a plan. An error becomes content, so that the view does not repeat an expensive request on its own.
 * @param {Parameters<typeof api.plan>[0]} spec @returns {Promise<Content>}
 */
const load = (spec) =>
  api.plan(spec).then(
    ({ status: plan }) => result(plan),
    (error) => notice("bad", "The plan failed", messageOf(error)),
  );

/** @extends {View<{}>} */
class Plan extends View {
  /** The number of times that the form was submitted, so that the same request can be repeated. */
  submissions = 0;

  /** @param {SubmitEvent} event */
  submit = (event) => {
    event.preventDefault();
    const values = new FormData(/** @type {HTMLFormElement} */ (event.target));
    this.submissions += 1;
    setParams(Object.fromEntries(["repo", "revision", "base"].map((name) => [name, String(values.get(name) ?? "").trim()])));
    redraw();
  };

  render() {
    const spec = { repoURL: param("repo"), revision: param("revision"), base: param("base") };
    const version = [spec.repoURL, spec.revision, spec.base, this.submissions];
    return [
      heading("Plan", "What merging a branch would do to the fleet"),
      h(
        "form.stack",
        { onsubmit: this.submit },
        columns(
          field("Repository URL", "repo", { value: spec.repoURL, required: true }),
          field("Branch or commit", "revision", { value: spec.revision, required: true }),
          field("Base branch", "base", { value: spec.base, placeholder: "the default branch" }),
        ),
        row(h("button.primary", { type: "submit" }, "Plan")),
      ),
      spec.repoURL && spec.revision
        ? renderContent(this.request(`plan ${version.join(" ")}`, () => load(spec)))
        : empty("No plan yet", "Enter a repository and a branch. A plan changes nothing."),
    ];
  }
}

export const plan = define("wl-plan", Plan);

//! The wording of a plan, which the text and Markdown output share.

use std::collections::{BTreeMap, BTreeSet};

use windlass_decide::change_plan::{
    ApplicationAction, ChangePlan, ChangedApplication, ChangedResource, PlanOmissions, PlanRollout, PlanStep,
    ProblemType, ResourceAction,
};

use crate::forecast::wording::{Line, condition, count, problem, title, totals};

/// The maximum number of lines in one section. The JSON output has all entries.
const LINES_MAX: usize = 200;
/// The length to which commit IDs are shortened.
const COMMIT_CHARS: usize = 7;
const BEHIND: &str = "Warning: the revision is behind the base branch, and the hub cannot merge them, for example because \
    of a conflict. This plan shows the newer commits as reverted. Rebase the revision, and plan again.";
const PERHAPS_BEHIND: &str = "Warning: the hub has not found where the revision left the base branch. If it is behind, \
    this plan shows the newer commits as reverted.";

#[derive(Debug)]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) lines: Vec<Line>,
}

/// A plan without its diffs.
#[derive(Debug)]
pub(super) struct Outline {
    pub(super) subject: Line,
    pub(super) verdict: String,
    /// The reasons why the plan may be incomplete.
    pub(super) notes: Vec<String>,
    /// The sections that are not empty, with the most important one first.
    pub(super) sections: Vec<Section>,
    /// The title and the Applications of each diff.
    pub(super) groups: Vec<(String, Line)>,
}

impl Outline {
    pub(super) fn of(plan: &ChangePlan) -> Self {
        let problems = |kind| (title(kind), plan.problems.iter().filter(|it| it.kind == kind).map(problem).collect());
        let applications =
            |action| plan.applications.iter().filter(|it| it.action == action).map(application).collect();
        let is_updated = |application: &ChangedApplication| application.action == ApplicationAction::Update;
        let steps = plan.rollouts.iter().flat_map(steps);
        let sections: [(&'static str, Vec<Line>); 13] = [
            problems(ProblemType::Error),
            problems(ProblemType::Denied),
            ("Deleted resources that may contain data", resources(plan, |_, it| it.endangers_data())),
            problems(ProblemType::ApprovalRequired),
            problems(ProblemType::NotPlanned),
            ("Deleted Applications", applications(ApplicationAction::Delete)),
            ("Created Applications", applications(ApplicationAction::Create)),
            ("Rollout steps", steps.collect()),
            (
                "Deleted resources",
                resources(plan, |_, it| (it.action.is_deletion() || it.action.is_recreation()) && !it.may_hold_data),
            ),
            (
                "Removed but not deleted",
                resources(plan, |_, it| matches!(it.action, ResourceAction::Keep | ResourceAction::Move)),
            ),
            ("Created resources", resources(plan, |of, it| is_updated(of) && it.action == ResourceAction::Create)),
            problems(ProblemType::Warning),
            problems(ProblemType::Existing),
        ];
        let section = |(title, mut lines): (&'static str, Vec<Line>)| {
            let more = lines.len().saturating_sub(LINES_MAX);
            lines.truncate(LINES_MAX);
            lines.extend((more > 0).then(|| Line::default().text(format!("and {more} more (see -o json)"))));
            (!lines.is_empty()).then_some(Section { title, lines })
        };
        let mut notes = notes(plan);
        if !resources(plan, |_, it| it.action.is_deletion()).is_empty() {
            notes.push(windlass_model::status::FORECAST_LIMITS.to_owned());
        }
        Self {
            subject: subject(plan),
            verdict: verdict(plan),
            notes,
            sections: sections.into_iter().filter_map(section).collect(),
            groups: groups(plan),
        }
    }
}

fn subject(plan: &ChangePlan) -> Line {
    let short = |commit: &str| commit.chars().take(COMMIT_CHARS).collect::<String>();
    let line = Line::default().text("Plan for ");
    let line = match plan.local_files {
        0 => line.quote(&plan.revision).text(" at ").quote(short(&plan.commit)),
        files => line.text(count(files, "local file")),
    };
    let relation = match (plan.local_files, plan.merged) {
        (0, true) => ", merged into ",
        (0, false) => ", as the new head of ",
        _ => ", on top of ",
    };
    line.text(relation)
        .quote(&plan.base)
        .text(", which is at ")
        .quote(short(&plan.base_commit))
        .text(" in ")
        .quote(&plan.repo_url)
}

fn verdict(plan: &ChangePlan) -> String {
    let summary = &plan.summary;
    if !summary.may_change() && summary.errors == 0 {
        let scope = if plan.partial { " to the Applications that you may read and plan" } else { "" };
        return format!("No changes{scope}.");
    }
    totals(summary)
}

fn notes(plan: &ChangePlan) -> Vec<String> {
    let PlanOmissions { applications, resources, problems, diffs } = plan.omitted;
    let omitted = [(applications, "Application"), (resources, "resource"), (problems, "problem"), (diffs, "diff")];
    let omitted: Vec<String> =
        omitted.into_iter().filter(|(number, _)| *number > 0).map(|(number, noun)| count(number, noun)).collect();
    let manual = plan.applications.iter().filter(|application| application.manual_sync).count();
    let history = match plan.contains_base {
        Some(false) if !plan.merged => Some(BEHIND),
        None if plan.commit != plan.base_commit => Some(PERHAPS_BEHIND),
        _ => None,
    };
    let notes = [
        history.map(str::to_owned),
        plan.base_unused
            .then(|| "Warning: no Application that you may read tracks the base branch. Check --base.".to_owned()),
        plan.partial.then(|| "This plan covers only the Applications that you may read and plan.".to_owned()),
        (!omitted.is_empty()).then(|| format!("The hub's size limits omit {}.", omitted.join(", "))),
        (manual > 0).then(|| format!("A manual sync is needed for {}.", count(manual, "Application"))),
    ];
    notes.into_iter().flatten().collect()
}

fn groups(plan: &ChangePlan) -> Vec<(String, Line)> {
    let describe = |(index, group): (usize, &windlass_decide::change_plan::PlanGroup)| {
        let (applications, clusters) = (count(group.applications, "Application"), count(group.clusters, "cluster"));
        let members = plan.applications.iter().filter(|it| it.group == Some(index)).map(|it| &it.name);
        let mut line = Line::default().names(members, group.applications);
        if group.applications > 1 {
            line = line.text(". Names and unchanged lines are from ").quote(&group.example);
        }
        if group.omitted_diffs > 0 {
            line = line.text(format!(". The size limit omits {}", count(group.omitted_diffs, "changed resource")));
        }
        (format!("Diff {} of {}: {applications} on {clusters}", index + 1, plan.groups.len()), line)
    };
    plan.groups.iter().enumerate().map(describe).collect()
}

fn application(application: &ChangedApplication) -> Line {
    let line = Line::default().quote(&application.name).text(" on ").quote(&application.cluster);
    line.text(format!(" ({})", count(application.resources.len(), "resource")))
}

fn steps(PlanRollout { owner, steps, unaffected_steps }: &PlanRollout) -> impl Iterator<Item = Line> {
    let unaffected = unaffected_steps.iter().map(move |name| {
        Line::default().quote(owner).text(", step ").quote(name).text(": passes, because the change does not affect it")
    });
    unaffected.chain((1..).zip(steps).map(move |(number, one)| step(owner, number, one)))
}

fn step(owner: &str, number: usize, step: &PlanStep) -> Line {
    let PlanStep { name, applications, canaries, gates, deletions, waits } = step;
    let mut line = Line::default().quote(owner).text(format!(", step {number}, ")).quote(name);
    let updated = (*applications > 0).then(|| count(*applications, "Application"));
    let deleted = (*deletions > 0).then(|| format!("deletes {}", count(*deletions, "Application")));
    line = line.text(format!(": {}", updated.into_iter().chain(deleted).collect::<Vec<_>>().join(", ")));
    if !waits.is_empty() {
        line = line.text("; waits for: ").names(waits.iter(), waits.len());
    }
    if !gates.is_empty() {
        line = line.text("; gates: ").names(gates.iter(), gates.len());
    }
    if canaries.is_empty() {
        line
    } else {
        line.text("; canaries: ").names(canaries.iter(), *applications.max(&canaries.len()))
    }
}

/// Returns one line for each selected resource and action, with the clusters that it applies to.
fn resources(plan: &ChangePlan, is_selected: impl Fn(&ChangedApplication, &ChangedResource) -> bool) -> Vec<Line> {
    let mut clusters = BTreeMap::<_, BTreeSet<&String>>::new();
    for application in &plan.applications {
        for resource in application.resources.iter().filter(|resource| is_selected(application, resource)) {
            let outcome = (condition(resource.action), &resource.reason);
            clusters.entry((&resource.key, outcome)).or_default().insert(application.cluster_of(resource));
        }
    }
    let lines = clusters.into_iter().map(|((key, (condition, reason)), clusters)| {
        let line = Line::default().resource(key).text(" on ");
        line.names(clusters.iter().copied(), clusters.len()).outcome(condition, reason)
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_of_a_partial_plan_states_its_scope() {
        assert_eq!(verdict(&ChangePlan::default()), "No changes.");
        let partial = ChangePlan { partial: true, ..ChangePlan::default() };
        assert_eq!(verdict(&partial), "No changes to the Applications that you may read and plan.");
    }
}

//! The wording that forecasts and plans share.

use windlass_decide::change_plan::{PlanProblem, PlanSummary, ProblemType, ResourceAction};
use windlass_model::manifest::ResourceKey;

/// The maximum number of names in one line.
const NAMES_MAX: usize = 10;

/// All types of problems, most severe first.
pub(super) const PROBLEM_TYPES: [ProblemType; 6] = [
    ProblemType::Error,
    ProblemType::Denied,
    ProblemType::ApprovalRequired,
    ProblemType::NotPlanned,
    ProblemType::Warning,
    ProblemType::Existing,
];

/// The verb for an Application that does not exist, or is being deleted, and would exist afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Creation {
    #[default]
    Create,
    Restore,
}

/// A line of text. Parts that come from Git or from the hub are kept apart, so that each format can quote them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Own(String),
    Quoted(String),
}

impl Line {
    pub(crate) fn text(mut self, text: impl Into<String>) -> Self {
        self.0.push(Part::Own(text.into()));
        self
    }

    pub(crate) fn quote(mut self, text: impl Into<String>) -> Self {
        self.0.push(Part::Quoted(text.into()));
        self
    }

    /// Appends the first names of a list with `total` entries.
    pub(crate) fn names<'a>(mut self, names: impl Iterator<Item = &'a String>, total: usize) -> Self {
        let mut shown = 0;
        for name in names.take(NAMES_MAX) {
            self = self.text(if shown == 0 { "" } else { ", " }).quote(name);
            shown += 1;
        }
        if total > shown { self.text(format!(" and {} more", total - shown)) } else { self }
    }

    pub(crate) fn resource(self, key: &ResourceKey) -> Self {
        let name = [key.namespace.as_str(), &key.name].join("/");
        self.quote(format!("{} {}", key.kind, name.trim_start_matches('/')))
    }

    /// Appends the [`condition`] of a resource's action, and the hub's reason for it.
    pub(crate) fn outcome(self, condition: &str, reason: &str) -> Self {
        let line = self.text(condition);
        if reason.is_empty() { line } else { line.text(": ").quote(reason) }
    }

    pub(crate) fn render(&self, quote: impl Fn(&str) -> String) -> String {
        let part = |part: &Part| match part {
            Part::Own(text) => text.clone(),
            Part::Quoted(text) => quote(text),
        };
        self.0.iter().map(part).collect()
    }
}

pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

pub(crate) const fn title(kind: ProblemType) -> &'static str {
    match kind {
        ProblemType::Error => "Errors",
        ProblemType::Denied => "Denied",
        ProblemType::ApprovalRequired => "Blocked by the deletion safeguard until approved",
        ProblemType::NotPlanned => "Not planned, and may change",
        ProblemType::Warning => "Warnings",
        ProblemType::Existing => "Problems that exist without this change",
    }
}

pub(crate) fn problem(problem: &PlanProblem) -> Line {
    message(&problem.objects, problem.count, &problem.message)
}

/// Returns a message after the first of the `total` objects that it applies to.
pub(super) fn message(objects: &[String], total: usize, message: &str) -> Line {
    if objects.is_empty() {
        return Line::default().quote(message);
    }
    Line::default().names(objects.iter(), total).text(": ").quote(message)
}

/// Returns when and how an action takes effect, unless its name makes that clear.
pub(crate) const fn condition(action: ResourceAction) -> &'static str {
    match action {
        ResourceAction::DeleteAfterConfirmation => " (after a confirmation)",
        ResourceAction::DeleteWhenPruned => " (by a manual sync with pruning)",
        ResourceAction::Recreate => " (deleted and created again)",
        ResourceAction::RecreateIfRefused => " (deleted and created again if the update is refused)",
        ResourceAction::Keep => " (stays in the cluster)",
        ResourceAction::Move => " (moves to another Application)",
        ResourceAction::Create | ResourceAction::Update | ResourceAction::Delete => "",
    }
}

pub(crate) fn totals(summary: &PlanSummary) -> String {
    totals_with(summary, Creation::Create)
}

pub(super) fn totals_with(summary: &PlanSummary, creation: Creation) -> String {
    let create = if creation == Creation::Restore { "restore" } else { "create" };
    let PlanSummary { created, updated, deleted, data_deletions, errors, approvals_required, not_planned } = *summary;
    let extras = [
        (errors, format!(" {}.", count(errors, "error"))),
        (data_deletions, format!(" {} may contain data.", count(data_deletions, "deleted resource"))),
        (approvals_required, format!(" {} required.", count(approvals_required, "approval"))),
        (not_planned, format!(" {} not planned.", count(not_planned, "object"))),
    ];
    let extras: String = extras.into_iter().filter(|(number, _)| *number > 0).map(|(_, text)| text).collect();
    format!("Applications: {created} to {create}, {updated} to update, {deleted} to delete.{extras}")
}

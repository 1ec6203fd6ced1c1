//! Prints a forecast as text. The harmful effects come last, where a terminal shows them next to the question.

use windlass_decide::change_plan::{
    ApplicationAction, ChangedResource, Forecast, ForecastGroup, ForecastNote, HiddenEffects, ProblemType,
    ResourceAction,
};

use super::wording::{self, Creation, Line, count};
use crate::{client::WriteRequest, output::clean, view};

/// The maximum number of created and updated resources that a group names. More would scroll its deletions away.
const APPLIED_MAX: usize = 20;

/// Returns whether a forecast reports nothing but the written objects, which the command itself names.
pub(super) fn has_only_objects(forecast: &Forecast) -> bool {
    let confirmation = forecast.confirmation.clone();
    *forecast == Forecast { objects: forecast.objects.clone(), confirmation, ..Forecast::default() }
}

/// Returns the text of the forecast of `requests`, without a final newline.
pub(super) fn render(forecast: &Forecast, requests: &[WriteRequest], creation: Creation) -> String {
    let notes = |notes: &[ForecastNote]| notes.iter().map(note).collect();
    let problems = |kind| forecast.problems.iter().filter(|it| it.kind == kind).map(wording::problem).collect();
    let objects = forecast
        .objects
        .iter()
        .map(|it| Line::default().text(format!("{:<9}", verb(it.action))).quote(&it.kind).text(" ").quote(&it.name));
    let refusals = forecast.refusals.iter().map(|it| {
        let request = requests.get(it.request).filter(|_| requests.len() > 1);
        let line = request.map_or_else(Line::default, |it| Line::default().quote(it.path()).text(": "));
        line.quote(&it.message)
    });
    let titled = |title: &str, lines: Vec<Line>| (Line::default().text(title), lines);
    let mut sections = vec![titled("Objects on the hub", objects.collect())];
    sections.extend(forecast.groups.iter().rev().map(|it| group(it, creation)));
    sections.push(titled("Not listed", unlisted(forecast)));
    sections
        .extend(wording::PROBLEM_TYPES.iter().rev().map(|it: &ProblemType| titled(wording::title(*it), problems(*it))));
    sections.extend([
        titled("Unknown to the hub, so the effect can differ", notes(&forecast.unknowns)),
        titled("Revoked credentials", notes(&forecast.revocations)),
        titled("Bypassed safeguards", notes(&forecast.bypasses)),
        titled("Refused by the hub", refusals.collect()),
    ]);
    let mut text = String::new();
    for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
        text.extend([&title.render(clean), ":\n"]);
        lines.iter().for_each(|line| text.extend(["  ", line.render(clean).trim_end(), "\n"]));
        text.push('\n');
    }
    let is_unchanged = forecast.groups.is_empty() && !forecast.summary.may_change() && forecast.summary.errors == 0;
    text + &if is_unchanged {
        "No Application changes.".to_owned()
    } else {
        wording::totals_with(&forecast.summary, creation)
    }
}

const fn verb(action: ApplicationAction) -> &'static str {
    match action {
        ApplicationAction::Create => "Create",
        ApplicationAction::Update => "Update",
        ApplicationAction::Delete => "Delete",
    }
}

fn group(group: &ForecastGroup, creation: Creation) -> (Line, Vec<Line>) {
    let (applications, clusters) = (count(group.count, "Application"), count(group.clusters, "cluster"));
    let is_restored = creation == Creation::Restore && group.action == ApplicationAction::Create;
    let verb = if is_restored { "Restore" } else { verb(group.action) };
    let mut title = Line::default().text(format!("{verb} {applications} on {clusters}"));
    if !group.revision.is_empty() {
        title = title.text(", at revision ").quote(view::brief(&group.revision));
    }
    let names: Vec<String> = group.applications.iter().map(|it| format!("{} on {}", it.name, it.cluster)).collect();
    let mut lines = vec![Line::default().names(names.iter(), group.count)];
    if !group.wait.is_empty() {
        lines.push(Line::default().text("Waits: ").quote(&group.wait));
    }
    let is_plain = |it: &&ChangedResource| matches!(it.action, ResourceAction::Create | ResourceAction::Update);
    let (applied, others): (Vec<_>, Vec<_>) = group.resources.iter().partition(is_plain);
    lines.extend(applied.iter().take(APPLIED_MAX).map(|it| resource(it)));
    if applied.len() > APPLIED_MAX {
        lines.push(Line::default().text(format!("and {} more to create or update", applied.len() - APPLIED_MAX)));
    }
    lines.extend(others.into_iter().map(resource));
    if group.omitted_resources > 0 {
        let omitted = count(group.omitted_resources, "more resource");
        lines.push(Line::default().text(format!("The hub's size limits omit {omitted}")));
    }
    (title, lines)
}

fn resource(resource: &ChangedResource) -> Line {
    let verb = match resource.action {
        ResourceAction::Create => "Create",
        ResourceAction::Update => "Update",
        ResourceAction::Recreate | ResourceAction::RecreateIfRefused => "Recreate",
        ResourceAction::Delete | ResourceAction::DeleteAfterConfirmation | ResourceAction::DeleteWhenPruned => "Delete",
        ResourceAction::Keep => "Keep",
        ResourceAction::Move => "Move",
    };
    let line = Line::default().text(format!("{verb:<9}")).resource(&resource.key);
    let data = if resource.endangers_data() { ", which may contain data" } else { "" };
    line.text(data).outcome(wording::condition(resource.action), &resource.reason)
}

fn note(note: &ForecastNote) -> Line {
    wording::message(&note.objects, note.count, &note.message)
}

/// Returns the effects that the forecast only counts.
fn unlisted(forecast: &Forecast) -> Vec<Line> {
    let HiddenEffects { applications, deleted_applications, deleted_resources, data_deletions, bypasses } =
        forecast.hidden;
    let mut lines = Vec::new();
    if forecast.hidden != HiddenEffects::default() {
        lines.push(format!(
            "{} that you may not read: {deleted_applications} to delete, {} to delete or recreate ({data_deletions} with \
             data), {}",
            count(applications, "Application"),
            count(deleted_resources, "resource"),
            count(bypasses, "bypassed safeguard"),
        ));
    }
    if forecast.omitted_applications > 0 {
        lines.push(format!("{} beyond the hub's size limits", count(forecast.omitted_applications, "Application")));
    }
    lines.into_iter().map(|line| Line::default().text(line)).collect()
}

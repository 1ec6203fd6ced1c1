//! The lint rules, with one module per topic.

mod app_of_apps;
mod application;
mod dependencies;
mod health;
mod helm;
mod ignore;
mod kustomize;
mod monitoring;
mod notifications;
mod policy;
mod project;
mod schema;
mod secrets;
mod sets;
mod settings;
mod sops;
mod steps;
mod sync;
mod workloads;
mod yaml;

use windlass_model::windows::Moment;

use crate::{
    Limits,
    finding::{Findings, Rule},
    fleet::Fleet,
    repository::Repository,
};

/// Returns every lint rule, sorted by ID.
#[must_use]
pub fn rules() -> Vec<&'static Rule> {
    let topics: [&[&'static Rule]; 18] = [
        app_of_apps::RULES,
        application::RULES,
        dependencies::RULES,
        health::RULES,
        helm::RULES,
        ignore::RULES,
        kustomize::RULES,
        monitoring::RULES,
        notifications::RULES,
        policy::RULES,
        project::RULES,
        schema::RULES,
        secrets::RULES,
        sets::RULES,
        settings::RULES,
        sync::RULES,
        workloads::RULES,
        yaml::RULES,
    ];
    let mut rules = topics.concat();
    rules.sort_by_key(|rule| rule.id);
    rules
}

/// Runs every rule. Checks that are skipped because of `limits` are reported in `notes`.
pub(crate) fn check(
    repository: &Repository<'_>,
    fleet: &Fleet<'_>,
    (limits, moment): (&Limits, Moment<'_>),
    notes: &mut Vec<String>,
    findings: &mut Findings,
) {
    yaml::check(repository, findings);
    schema::check(repository, limits, findings);
    application::check(repository, fleet, findings);
    app_of_apps::check(repository, fleet, findings);
    dependencies::check(fleet, findings);
    sync::check(repository, fleet, findings);
    settings::check(repository, fleet, findings);
    sets::check(repository, fleet, findings);
    project::check(repository, fleet, limits, findings);
    kustomize::check(repository, fleet, limits, notes, findings);
    workloads::check(repository, fleet, findings);
    ignore::check(repository, fleet, findings);
    health::check(repository, findings);
    helm::check(repository, fleet, limits, findings);
    notifications::check(repository, fleet, findings);
    monitoring::check(repository, findings);
    policy::check(repository, moment, findings);
    // A step may select one of the Applications that were not checked.
    if fleet.applications.len() < limits.applications {
        steps::check(repository, fleet, findings);
    }
    secrets::check(repository, fleet, findings);
    sops::check(repository, fleet, findings);
}

/// Joins up to three names for a message and counts the rest, as in "a, b, c and 3 more".
fn summarize_names<'t>(names: impl IntoIterator<Item = &'t str>) -> String {
    const SHOWN: usize = 3;
    let names: Vec<&str> = names.into_iter().collect();
    match names.split_at_checked(SHOWN) {
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

//! Rules for the steps of a RolloutPolicy that have no effect on the Applications that follow it.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_decide::rollouts::step_coverage::StepCoverage;
use windlass_hub_core::gating::Policy;
use windlass_model::{ids::NamespacedName, resource::ROLLOUT_POLICY_ANNOTATION};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet},
    policies::{Clusters, cluster_labels, name, policy_and_owner},
    repository::{Document, Repository},
};

const ANNOTATION: [&str; 3] = ["metadata", "annotations", ROLLOUT_POLICY_ANNOTATION];

pub(super) static UNSELECTED_STEP: Rule = Rule::new(
    "policy/unselected-step",
    Severity::Warning,
    "A step of a RolloutPolicy selects no Application of the ApplicationSet, project or Application that names the \
     policy. The step tests nothing, and rollouts may stop there. Correct its selectors, or mark it as optional.",
);
pub(super) static UNORDERED_SETS: Rule = Rule::new(
    "policy/unordered-sets",
    Severity::Warning,
    "ApplicationSets of different projects do not wait for each other, even if they follow the same RolloutPolicy. Put \
     those for staging and for production into one AppProject.",
);

/// The Applications that pass the steps of a policy together, with the object that names the policy.
struct Followers<'f, 'r> {
    document: Document<'r>,
    applications: Vec<&'f Application<'r>>,
}

impl Followers<'_, '_> {
    /// Returns `None` if the repository lacks Applications or cluster labels that the steps could select.
    fn coverage(&self, policy: &Policy, fleet: &Fleet<'_>, clusters: &Clusters<'_>) -> Option<StepCoverage> {
        if fleet.has_unknown_applications && self.document.text(&["kind"]) == "AppProject" {
            return None;
        }
        let none = BTreeMap::new();
        let members = self.applications.iter().map(|application| {
            let destination = &application.spec.destination;
            let cluster = [&destination.name, &destination.server].into_iter().find_map(|it| clusters.get(it.as_str()));
            Some((cluster.copied().or_else(|| (!policy.reads_clusters()).then_some(&none))?, &application.labels))
        });
        Some(StepCoverage::of(policy, &members.collect::<Option<Vec<_>>>()?))
    }

    fn project(&self) -> Option<&str> {
        self.applications.first().map(|application| application.spec.project_name())
    }

    fn has_sets(&self) -> bool {
        self.applications.iter().any(|application| application.generated)
    }
}

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut followers: BTreeMap<NamespacedName, BTreeMap<String, Followers<'_, '_>>> = BTreeMap::new();
    for application in &fleet.applications {
        let Some((policy, _)) = policy_and_owner(application, &fleet.projects) else { continue };
        let project = fleet.projects.get(application.spec.project_name()).map(|project| project.document);
        let document = project.filter(|project| !project.text(&ANNOTATION).is_empty()).unwrap_or(application.document);
        let title = format!("{} {}", document.text(&["kind"]), name(document));
        let group = followers.entry(policy).or_default().entry(title);
        group.or_insert_with(|| Followers { document, applications: Vec::new() }).applications.push(application);
    }
    let clusters = cluster_labels(&fleet.clusters);
    for document in repository.of_kind("windlass.io", "RolloutPolicy") {
        let Ok(policy) = Policy::read(document.value.get("spec").unwrap_or(&Value::Null)) else { continue };
        let groups = followers.get(&name(document)).into_iter().flatten();
        let groups = groups.filter_map(|(title, it)| Some((title, it, it.coverage(&policy, fleet, &clusters)?)));
        let groups: Vec<_> = groups.collect();
        for (title, group, coverage) in &groups {
            let mut report = |rule: &'static Rule, message: String| {
                let place = group.document.at(&ANNOTATION).place();
                findings.push(Finding::new(rule, group.document.file, place, message));
            };
            let neighbours = || groups.iter().filter(|(_, other, _)| other.project() == group.project());
            // A neighbour that also has the later steps is another service, and not another environment of this one.
            let is_left_to_other =
                |index: usize| neighbours().any(|(.., it)| it.fills(index) && it.is_disjoint(coverage));
            for (index, step) in coverage.empty_steps().filter(|(index, _)| !is_left_to_other(*index)) {
                let is_filled = neighbours().any(|(.., it)| it.fills(index));
                let effect = if coverage.blocks_at(index) && !is_filled { ", so its rollouts stop there" } else { "" };
                let policy = name(document);
                report(
                    &UNSELECTED_STEP,
                    format!("step {step} of RolloutPolicy {policy} selects no Application of {title}{effect}"),
                );
            }
            let is_unordered =
                |other: &Followers<'_, '_>| group.has_sets() && other.has_sets() && other.project() != group.project();
            let mut others = groups.iter().filter(|(_, other, _)| is_unordered(other));
            if let Some(warning) = others.find_map(|(title, _, other)| coverage.unordered_warning(other, title)) {
                report(&UNORDERED_SETS, format!("{title}: {warning}"));
            }
        }
    }
}

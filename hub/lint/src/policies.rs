//! Estimates, for each RolloutPolicy, how many Applications a bad commit reaches before its rollout stops.
//!
//! The estimate uses the Applications of the largest rollout that follows the policy, or else one Application per
//! Cluster. If the repository has neither, or lacks the labels that the steps select on, the result is given in the
//! policy's percentages.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json;
use windlass_generate::ClusterView;
use windlass_hub_core::gating::{BlastRadius, FleetShare, MemberRole, Policy, Rolling, StepCandidate};
use windlass_model::{
    ids::NamespacedName,
    resource::{CONTROL_NAMESPACE, ROLLOUT_POLICY_ANNOTATION},
};

use crate::{
    fleet::{Application, Project},
    repository::{Document, Repository},
};

type Labels = BTreeMap<String, String>;
/// Cluster labels, indexed by both cluster name and server URL.
pub(crate) type Clusters<'r> = BTreeMap<&'r str, &'r Labels>;

/// The owner of a rollout: a display name and, for an AppProject, the repository URL. The URL is kept out of the
/// display name because it may contain a password.
type RolloutOwner<'r> = (String, &'r str);

/// The worst-case impact of a bad commit under one valid RolloutPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyReach {
    /// The file that defines the policy, relative to the repository root.
    pub file: String,
    pub line: u32,
    pub name: NamespacedName,
    /// A description of the Applications that were counted, such as "ApplicationSet argocd/shop". Empty if none are
    /// known.
    pub among: String,
    /// The impact of each step that has members.
    pub steps: Vec<BlastRadius>,
}

impl PolicyReach {
    /// Returns the total number of Applications in all steps.
    #[must_use]
    pub fn members(&self) -> FleetShare {
        self.steps.iter().map(|step| step.members.clone()).sum()
    }

    /// Returns how many Applications receive a commit that fails everywhere before the rollout stops.
    #[must_use]
    pub fn reached(&self) -> FleetShare {
        self.steps.first().map(|step| step.healthy_at_first.clone()).unwrap_or_default()
    }
}

/// Returns the worst-case impact of every valid RolloutPolicy in the repository.
pub(crate) fn policy_impacts(
    repository: &Repository<'_>,
    projects: &BTreeMap<&str, Project<'_>>,
    applications: &[Application<'_>],
    clusters: &[ClusterView],
) -> Vec<PolicyReach> {
    let mut followers: BTreeMap<NamespacedName, BTreeMap<RolloutOwner<'_>, Vec<&Application<'_>>>> = BTreeMap::new();
    for application in applications {
        if let Some((policy, owner)) = policy_and_owner(application, projects) {
            followers.entry(policy).or_default().entry(owner).or_default().push(application);
        }
    }
    let labels = cluster_labels(clusters);
    let reach = |document: Document<'_>| {
        let spec = document.value.get("spec").unwrap_or(&Value::Null);
        let (name, policy) = (name(document), Policy::read(spec).ok()?);
        let largest = followers.get(&name).and_then(|owners| owners.iter().max_by_key(|(_, members)| members.len()));
        let counted = match largest {
            Some(((owner, _), members)) => {
                impact_on_applications(&policy, spec, members, &labels).map(|steps| (owner.clone(), steps))
            }
            None => {
                impact_per_cluster(&policy, clusters).map(|steps| ("an Application on each Cluster".to_owned(), steps))
            }
        };
        let (among, steps) = counted.unwrap_or_else(|| (String::new(), policy.reach()));
        let line = document.at(&["metadata", "name"]).place().line;
        Some(PolicyReach { file: document.file.path.clone(), line, name, among, steps })
    };
    repository.of_kind("windlass.io", "RolloutPolicy").filter_map(reach).collect()
}

/// Returns the Application's RolloutPolicy and the owner of its rollouts. This mirrors `PolicyIndex` in the hub's core.
pub(crate) fn policy_and_owner<'r>(
    application: &'r Application<'_>,
    projects: &BTreeMap<&str, Project<'_>>,
) -> Option<(NamespacedName, RolloutOwner<'r>)> {
    let named = |document: Document<'_>| {
        let policy = document.text(&["metadata", "annotations", ROLLOUT_POLICY_ANNOTATION]);
        (!policy.is_empty()).then(|| NamespacedName::new(name(document).namespace, policy))
    };
    let document = application.document;
    let own = (format!("{} {}", document.text(&["kind"]), name(document)), "");
    let project = application.spec.project_name();
    match projects.get(project).and_then(|project| named(project.document)) {
        Some(policy) if application.generated => Some((policy, own)),
        Some(policy) => {
            let repository = application.declared_sources().next().map(|(_, source)| source.repo_url.as_str());
            Some((policy, (format!("AppProject {project}"), repository.unwrap_or_default())))
        }
        None => named(document).map(|policy| (policy, own)),
    }
}

pub(crate) fn cluster_labels(clusters: &[ClusterView]) -> Clusters<'_> {
    let labels = clusters.iter().flat_map(|view| [&view.name, &view.server].map(|name| (name.as_str(), &view.labels)));
    labels.filter(|(name, _)| !name.is_empty()).collect()
}

pub(crate) fn name(document: Document<'_>) -> NamespacedName {
    let namespace = document.text(&["metadata", "namespace"]);
    NamespacedName::new(if namespace.is_empty() { CONTROL_NAMESPACE } else { namespace }, document.name())
}

/// Returns the impact of each step on `applications`, or `None` if the repository lacks the cluster labels that the
/// policy selects on.
fn impact_on_applications(
    policy: &Policy,
    spec: &Value,
    applications: &[&Application<'_>],
    clusters: &Clusters<'_>,
) -> Option<Vec<BlastRadius>> {
    let set = applications.first().filter(|application| application.generated).map(|application| application.document);
    let strategy = set.and_then(|set| json::at(set.value, &["spec", "strategy"])).unwrap_or(&Value::Null);
    let rolling = Rolling::read(strategy).ok()?.filter(Rolling::has_steps);
    let has_steps = spec.get("steps").and_then(Value::as_array).is_some_and(|steps| !steps.is_empty());
    let policy = match rolling {
        // Both the policy and the ApplicationSet define steps. That is ambiguous, so the hub blocks changes.
        Some(_) if has_steps => return None,
        Some(rolling) => {
            &rolling.policy(Some(spec)).ok()?.sized(applications.iter().map(|application| &application.labels))
        }
        None => policy,
    };
    let nothing = Labels::new();
    let members = applications.iter().map(|application| {
        let destination = &application.spec.destination;
        let cluster = [&destination.name, &destination.server].into_iter().find_map(|name| clusters.get(name.as_str()));
        let cluster = match cluster {
            Some(labels) => labels,
            None if policy.reads_clusters() => return None,
            None => &nothing,
        };
        Some(StepCandidate { cluster, application: &application.labels, is_healthy: true, role: MemberRole::Changes })
    });
    let inputs: Vec<_> = applications.iter().map(|application| inputs(application)).collect();
    members.collect::<Option<Vec<_>>>().map(|members| policy.reach_with_inputs(&members, &inputs))
}

/// Returns the names of the inputs of an Application: its sources, and the files that were read from this repository.
fn inputs(application: &Application<'_>) -> BTreeSet<String> {
    let declared = application
        .declared_sources()
        .map(|(_, it)| format!("{} {} {} {}", it.repo_url, it.chart, it.path, it.target_revision));
    let rendered = application.sources.iter().filter_map(|source| source.outcome.as_ref().ok());
    let files = rendered.flat_map(|source| &source.read).filter(|(_, id)| id.is_some()).map(|(path, _)| path.clone());
    declared.chain(files).collect()
}

/// Returns the impact of each step, assuming one Application per cluster. Returns `None` if there are no clusters or
/// the policy selects on Application labels.
fn impact_per_cluster(policy: &Policy, clusters: &[ClusterView]) -> Option<Vec<BlastRadius>> {
    let nothing = Labels::new();
    let members = clusters.iter().map(|view| StepCandidate {
        cluster: &view.labels,
        application: &nothing,
        is_healthy: true,
        role: MemberRole::Changes,
    });
    let is_known = !clusters.is_empty() && !policy.reads_applications();
    is_known.then(|| policy.reach_among(&members.collect::<Vec<_>>()))
}

//! Collects the results for single objects into a plan, groups equal diffs, and limits the size of the response.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::{self, ResourceKey, Scope},
};

use super::{
    ApplicationAction, ChangePlan, ChangedApplication, Finding, PlanDiff, PlanGroup, PlanProblem, ProblemType,
    ResourceAction,
};
use crate::rollouts::{PendingChange, ResourceDiff, diff_identity, rule_states};

/// The maximum number of Applications that a plan lists.
pub(super) const APPLICATIONS_MAX: usize = 20_000;
/// The maximum number of resources that a plan lists. Deletions that endanger data have as many entries again.
const RESOURCES_MAX: usize = 50_000;
/// The maximum number of different diffs.
pub(super) const GROUPS_MAX: usize = 100;
/// The maximum size of the manifests in all diffs.
const DIFF_BYTES_MAX: usize = 8 << 20;
/// The maximum number of different messages of each type.
const PROBLEMS_MAX: usize = 200;
/// The maximum number of objects that are named for one message.
const PROBLEM_OBJECTS_MAX: usize = 100;
/// The maximum length of a message.
const MESSAGE_CHARS_MAX: usize = 4_000;

/// The change to one Application.
#[derive(Debug)]
pub struct ApplicationChange {
    pub entry: ChangedApplication,
    /// The versions and the changed manifests. `None` for a deleted Application, or one that has no manifests.
    pub diff: Option<(PendingChange, Vec<ResourceDiff>)>,
}

/// A [`ChangePlan`] to which results are being added.
#[derive(Debug, Default)]
pub struct PlanBuilder {
    pub(super) plan: ChangePlan,
    /// The index in `plan.groups` and the clusters of each diff.
    groups: BTreeMap<Digest, (usize, BTreeSet<String>)>,
    problems: BTreeMap<ProblemType, BTreeMap<String, PlanProblem>>,
    /// The resources that Applications gain, each with its cluster.
    created: BTreeSet<(String, ResourceKey)>,
    /// The names of the Job templates that each Application with new manifests can run.
    pub(super) job_templates: BTreeMap<NamespacedName, BTreeSet<String>>,
    listed_resources: usize,
    diff_bytes: usize,
}

impl PlanBuilder {
    /// Starts a plan. `header` has the fields that describe the request.
    #[must_use]
    pub fn new(header: ChangePlan) -> Self {
        Self { plan: header, ..Self::default() }
    }

    /// Records the Job templates of an Application. Call this before [`Self::add_rollouts`].
    pub fn add_job_templates(&mut self, application: &NamespacedName, templates: BTreeSet<String>) {
        self.job_templates.insert(application.clone(), templates);
    }

    pub fn add_findings(&mut self, object: &ObjectKey, findings: Vec<Finding>) {
        for Finding { kind, message } in findings {
            let summary = &mut self.plan.summary;
            match kind {
                ProblemType::Error | ProblemType::Denied => summary.errors += 1,
                ProblemType::ApprovalRequired => summary.approvals_required += 1,
                ProblemType::NotPlanned => summary.not_planned += 1,
                ProblemType::Existing | ProblemType::Warning => {}
            }
            let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
            let known = self.problems.entry(kind).or_default();
            if known.len() >= PROBLEMS_MAX && !known.contains_key(&message) {
                self.plan.omitted.problems += 1;
                continue;
            }
            let new = |message: &String| PlanProblem { kind, message: message.clone(), objects: Vec::new(), count: 0 };
            let problem = known.entry(message).or_insert_with_key(new);
            problem.count += 1;
            if problem.objects.len() < PROBLEM_OBJECTS_MAX {
                problem.objects.push(object.to_string());
            }
        }
    }

    pub fn add_application(&mut self, state: &State, ApplicationChange { mut entry, diff }: ApplicationChange) {
        let summary = &mut self.plan.summary;
        match entry.action {
            ApplicationAction::Create => summary.created += 1,
            ApplicationAction::Update => summary.updated += 1,
            ApplicationAction::Delete => summary.deleted += 1,
        }
        let endangered = entry.resources.iter().filter(|resource| resource.endangers_data()).count();
        summary.data_deletions += endangered;
        entry.group = diff.and_then(|(change, resources)| self.group(state, &change, resources, &entry));
        let total = entry.resources.len();
        if self.plan.applications.len() >= APPLICATIONS_MAX && (endangered == 0 || self.is_full(true)) {
            self.plan.omitted.applications += 1;
            self.plan.omitted.resources += total;
            return;
        }
        entry.resources.retain(|resource| {
            let is_listed = !self.is_full(resource.endangers_data());
            self.listed_resources += usize::from(is_listed);
            is_listed
        });
        self.plan.omitted.resources += total - entry.resources.len();
        let created = entry.resources.iter().filter(|resource| resource.action == ResourceAction::Create);
        self.created.extend(created.map(|resource| (entry.cluster.clone(), resource.key.clone())));
        self.plan.applications.push(entry);
    }

    const fn is_full(&self, endangers_data: bool) -> bool {
        self.listed_resources >= if endangers_data { 2 * RESOURCES_MAX } else { RESOURCES_MAX }
    }

    /// Adds an Application to the group with its diff. Returns the group's index, or `None` if there are too many.
    fn group(
        &mut self,
        state: &State,
        change: &PendingChange,
        resources: Vec<ResourceDiff>,
        entry: &ChangedApplication,
    ) -> Option<usize> {
        let (identity, destination) = diff_identity(state, change, &resources);
        let is_moved = change.from.is_some() && destination.before != destination.after;
        // The diff of a generated Application already shows its spec.
        let is_own = |it: &ResourceDiff| it.key.kind == "Application" && it.key.name == change.application.name;
        let rules = rule_states(change).filter(|_| !resources.iter().any(is_own));
        if resources.is_empty() && !is_moved && rules.is_none() {
            return None;
        }
        if !self.groups.contains_key(&identity) {
            if self.groups.len() >= GROUPS_MAX {
                self.plan.omitted.diffs += 1;
                return None;
            }
            let mut group = PlanGroup { example: change.application.to_string(), ..PlanGroup::default() };
            let key = |kind: &str| ResourceKey {
                group: String::new(),
                kind: kind.to_owned(),
                namespace: change.application.namespace.clone(),
                name: change.application.name.clone(),
            };
            group.diffs.extend(rules.map(|it| PlanDiff {
                key: key("SyncSettings"),
                before: it.before,
                after: it.after,
            }));
            group.diffs.extend(is_moved.then(|| PlanDiff {
                key: key("Destination"),
                before: json!({"destination": destination.before}),
                after: json!({"destination": destination.after}),
            }));
            // The keys of the entry have the scopes of the Application's CRDs.
            let keys = entry.resources.iter().map(|it| &it.key).filter(|key| key.namespace.is_empty());
            let cluster_kinds: BTreeSet<(&str, &str)> = keys.map(|key| (&*key.group, &*key.kind)).collect();
            for resource in resources {
                if self.diff_bytes + resource.bytes() > DIFF_BYTES_MAX {
                    group.omitted_diffs += 1;
                    continue;
                }
                self.diff_bytes += resource.bytes();
                let ResourceDiff { mut key, states, .. } = resource;
                let is_cluster_scoped = manifest::scope(&key.group, &key.kind) == Some(Scope::Cluster)
                    || cluster_kinds.contains(&(&*key.group, &*key.kind));
                if key.namespace.is_empty() && !is_cluster_scoped {
                    key.namespace.clone_from(&change.to.placement.namespace);
                }
                group.diffs.push(PlanDiff { key, before: states.before, after: states.after });
            }
            self.groups.insert(identity, (self.plan.groups.len(), BTreeSet::new()));
            self.plan.groups.push(group);
        }
        let (index, clusters) = self.groups.get_mut(&identity)?;
        clusters.insert(entry.cluster.clone());
        let group = self.plan.groups.get_mut(*index)?;
        (group.applications, group.clusters) = (group.applications + 1, clusters.len());
        Some(*index)
    }

    #[must_use]
    pub fn finish(self) -> ChangePlan {
        let Self { mut plan, problems, created, .. } = self;
        plan.problems = problems.into_values().flat_map(BTreeMap::into_values).collect();
        let mut groups: Vec<(usize, PlanGroup)> = std::mem::take(&mut plan.groups).into_iter().enumerate().collect();
        groups.sort_by_key(|(_, group)| std::cmp::Reverse(group.applications));
        let positions: BTreeMap<usize, usize> = groups.iter().enumerate().map(|(new, (old, _))| (*old, new)).collect();
        plan.groups = groups.into_iter().map(|(_, group)| group).collect();
        for application in &mut plan.applications {
            application.group = application.group.and_then(|old| positions.get(&old).copied());
            // An agent does not prune a resource that another Application wants, and a deletion waits for new Applications.
            let cluster = application.previous_cluster.as_ref().unwrap_or(&application.cluster);
            for resource in application.resources.iter_mut().filter(|it| it.action.is_deletion()) {
                if created.contains(&(cluster.clone(), resource.key.clone())) {
                    plan.summary.data_deletions -= usize::from(resource.endangers_data());
                    resource.action = ResourceAction::Move;
                }
            }
        }
        plan
    }
}

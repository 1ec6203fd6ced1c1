//! Finds the steps of a RolloutPolicy that select none of a scope's Applications, and the ApplicationSets that skip a
//! step which another one fills. The status, `windlass plan` and `windlass lint` all use it.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{
    gating::{Policy, named_by},
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::{ids::NamespacedName, repository_url::RepositoryUrl, resource::Kind};
use windlass_rollout::Step;

/// The maximum number of ApplicationSets that one is compared with. It bounds the cost of listing all of them.
const COMPARED_MAX: usize = 32;

type Labels = BTreeMap<String, String>;

/// The steps of a policy that select at least one of some Applications.
#[derive(Clone, Debug, Default)]
pub struct StepCoverage {
    /// The steps in the policy's spec, by their index.
    steps: BTreeMap<usize, Step>,
    optional: BTreeSet<usize>,
    filled: BTreeSet<usize>,
}

impl StepCoverage {
    /// Returns the coverage of `members`: the labels of each Application's Cluster, and its own.
    #[must_use]
    pub fn of(policy: &Policy, members: &[(&Labels, &Labels)]) -> Self {
        let plan = policy.plan(members, &|_| true);
        let selected = plan.selections.iter().flatten().filter_map(|step| plan.steps.get(*step));
        let filled = selected.map(|step| step.origin).collect();
        // Of the groups of one step, the last has the step's own name.
        let mut steps: BTreeMap<usize, Step> = plan.steps.into_iter().map(|step| (step.origin, step)).collect();
        // The implicit last step is usually empty.
        steps.pop_last();
        let optional = steps.values().filter(|step| policy.is_optional(step)).map(|step| step.origin).collect();
        Self { steps, optional, filled }
    }

    /// Returns the index and name of each step that selects no Application, unless it is optional.
    pub fn empty_steps(&self) -> impl Iterator<Item = (usize, &str)> {
        let empty =
            self.steps.iter().filter(|(index, _)| !self.filled.contains(*index) && !self.optional.contains(*index));
        empty.map(|(index, step)| (*index, step.name.as_str()))
    }

    /// Returns whether rollouts stop at an empty step.
    #[must_use]
    pub fn blocks_at(&self, index: usize) -> bool {
        let is_tried = self.filled.first().is_some_and(|first| *first < index);
        Some(&index) < self.filled.last()
            && self.steps.get(&index).is_some_and(|step| step.rules.blocks_if_empty(is_tried))
    }

    /// Returns whether no step selects Applications of both.
    #[must_use]
    pub fn is_disjoint(&self, other: &Self) -> bool {
        self.filled.is_disjoint(&other.filled)
    }

    /// Returns whether a step selects one of the Applications.
    #[must_use]
    pub fn fills(&self, index: usize) -> bool {
        self.filled.contains(&index)
    }

    /// Returns the empty steps that come before a step with Applications.
    fn skipped_steps(&self) -> impl Iterator<Item = (usize, &str)> {
        self.empty_steps().filter(|(index, _)| Some(index) < self.filled.last())
    }

    /// Returns the warning for these Applications if they skip a step that `other` fills, and nothing orders the two.
    #[must_use]
    pub fn unordered_warning(&self, other: &Self, other_name: &str) -> Option<String> {
        let (_, step) = self.skipped_steps().find(|(index, _)| other.filled.contains(index))?;
        Some(format!(
            "the rollouts do not wait for step {step} of {other_name}, although both follow the same RolloutPolicy: put \
             both into one AppProject"
        ))
    }
}

/// The policy that the Applications of an ApplicationSet follow, judging by the first one.
struct SetPolicy {
    name: NamespacedName,
    project: String,
    repositories: BTreeSet<String>,
}

impl SetPolicy {
    fn of(state: &State, key: &ObjectKey, set: &ObjectRecord) -> Option<Self> {
        let (first, record) = state.applications_owned_by(&set.uid, &key.name.namespace).next()?;
        let project = state.control_key(Kind::AppProject, record.project());
        let of_project = state.object(&project).and_then(|record| named_by(&project, record));

        let name = of_project.or_else(|| named_by(key, set)).or_else(|| named_by(first, record))?;
        let spec = record.spec()?;
        let urls = spec.get("sources").and_then(Value::as_array).into_iter().flatten().chain(spec.get("source"));
        let repositories =
            urls.map(|source| RepositoryUrl::new(json::text(source, &["repoURL"])).normalized()).collect();
        Some(Self { name, project: record.project().to_owned(), repositories })
    }
}

/// Returns a warning if an ApplicationSet skips a step in which another one deploys from the same repository.
#[must_use]
pub fn unordered_set_warning(state: &State, key: &ObjectKey, set: &ObjectRecord) -> Option<String> {
    warning_among(state, (key, set, &SetPolicy::of(state, key, set)?), set_policies(state))
}

/// Returns the ApplicationSets that have an [`unordered_set_warning`]. It reads the policy of each one only once.
#[must_use]
pub fn unordered_sets(state: &State) -> Vec<&NamespacedName> {
    let all: Vec<_> = set_policies(state).collect();
    let warned =
        all.iter().filter(|(key, set, own)| warning_among(state, (*key, *set, &**own), all.iter().cloned()).is_some());
    warned.map(|&(key, ..)| &key.name).collect()
}

/// Returns the ApplicationSets that follow a policy and are not being deleted.
fn set_policies(state: &State) -> impl Iterator<Item = (&ObjectKey, &ObjectRecord, Rc<SetPolicy>)> {
    let sets = state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting);
    sets.filter_map(move |(key, set)| Some((key, &**set, Rc::new(SetPolicy::of(state, key, set)?))))
}

fn warning_among<'a>(
    state: &State,
    (key, set, own): (&ObjectKey, &ObjectRecord, &SetPolicy),
    all: impl Iterator<Item = (&'a ObjectKey, &'a ObjectRecord, Rc<SetPolicy>)>,
) -> Option<String> {
    let record = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name: own.name.clone() })?;
    let policy = Policy::read(record.value().get("spec").unwrap_or(&Value::Null)).ok()?;
    let coverage = coverage_of(state, &policy, key, set);
    coverage.skipped_steps().next()?;
    let others = all.filter(|(other, ..)| *other != key);
    let unordered = others.filter(|(.., other)| {
        other.name == own.name && !other.repositories.is_disjoint(&own.repositories) && own.project != other.project
    });
    // The reader may have no access to the other project.
    let name = "an ApplicationSet of another project";
    unordered
        .take(COMPARED_MAX)
        .find_map(|(key, set, _)| coverage.unordered_warning(&coverage_of(state, &policy, key, set), name))
}

fn coverage_of(state: &State, policy: &Policy, key: &ObjectKey, set: &ObjectRecord) -> StepCoverage {
    let none = Labels::new();
    let cluster = |name: &NamespacedName| {
        let cluster = state.cluster(&state.assignment(name)?.cluster)?;
        state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str())).map(|record| &*record.labels)
    };
    let members = state.applications_owned_by(&set.uid, &key.name.namespace);
    let members: Vec<_> = members.map(|(key, record)| (cluster(&key.name).unwrap_or(&none), &*record.labels)).collect();
    StepCoverage::of(policy, &members)
}

//! Determines which RolloutPolicy or RollingSync steps apply to an Application's changes.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_formats::{command, json};
use windlass_model::{
    ids::NamespacedName,
    resource::{FieldError, Kind, ROLLOUT_POLICY_ANNOTATION},
};

use super::{Policy, Rolling, endpoints, rolling::STEPS};
use crate::state::{ObjectKey, ObjectRecord, Origin, Owner, State, Wait, is_shared};

/// An index of the policies that ApplicationSets and projects refer to. Build it once and reuse it for many
/// Applications.
#[derive(Clone, Debug, Default)]
pub struct PolicyIndex {
    control_namespace: String,
    /// The ApplicationSets, keyed by UID.
    sets: BTreeMap<String, Set>,
    /// The RolloutPolicy of each project that refers to one.
    projects: BTreeMap<String, NamespacedName>,
}

#[derive(Clone, Debug)]
struct Set {
    key: ObjectKey,
    policy: Option<NamespacedName>,
    /// Whether the ApplicationSet uses RollingSync.
    is_rolling: bool,
}

impl PolicyIndex {
    #[must_use]
    pub fn of(state: &State) -> Self {
        let projects = state.objects(Kind::AppProject, Some(state.control_namespace()));
        let projects: BTreeMap<_, _> =
            projects.filter_map(|(key, record)| Some((key.name.name.clone(), named_by(key, record)?))).collect();
        let set = |key: &ObjectKey, record: &ObjectRecord| Set {
            key: key.clone(),
            policy: named_by(key, record),
            is_rolling: !matches!(Rolling::of(record), Ok(None)),
        };
        let sets = state.objects(Kind::ApplicationSet, None);
        let sets = sets.map(|(key, record)| (record.uid.clone(), set(key, record)));
        Self { control_namespace: state.control_namespace().to_owned(), sets: sets.collect(), projects }
    }

    /// Returns the owner whose Rollouts deploy an Application, and the RolloutPolicy that they follow, if any. Returns
    /// `None` if neither a policy nor RollingSync applies.
    ///
    /// A project's policy applies to all its Applications. Those that no ApplicationSet generates are rolled out
    /// together.
    #[must_use]
    pub fn follows(
        &self,
        key: &ObjectKey,
        record: &ObjectRecord,
        cluster: &str,
    ) -> Option<(Owner, Option<NamespacedName>)> {
        let sets = record.owners.iter().filter_map(|uid| self.sets.get(uid));
        let set = sets.into_iter().find(|set| set.key.name.namespace == key.name.namespace);
        let origin = (!self.projects.is_empty()).then(|| Origin::of(record));
        if let Some((origin, policy)) = origin.and_then(|it| self.projects.get(&it.project).cloned().map(|of| (it, of)))
        {
            let owner = match set {
                Some(set) => set.key.clone().into(),
                None if is_shared(record, cluster) => origin.owner(&self.control_namespace),
                None => key.clone().into(),
            };
            return Some((owner, Some(policy)));
        }
        let Some(set) = set else { return named_by(key, record).map(|policy| (key.clone().into(), Some(policy))) };
        // The ApplicationSet's template may put the annotation on the Application.
        let policy = set.policy.clone().or_else(|| named_by(key, record));
        (policy.is_some() || set.is_rolling).then(|| (set.key.clone().into(), policy))
    }

    /// Returns the policy that currently applies to an Application, or a single ungated step if there is none.
    ///
    /// # Errors
    /// Returns the reason and the fix if the policy is missing or invalid.
    pub fn policy_for(&self, state: &State, application: &NamespacedName) -> Result<Policy, Wait> {
        let Some((owner, policy)) = self.of_application(state, application) else { return Ok(Policy::open()) };
        let read = policy_of(state, &owner.key, policy.as_ref(), || self.named_in(state, application, &owner))?;
        policy.iter().try_for_each(|name| endpoints::check(state, application, name, &read))?;
        self.added(state, std::slice::from_ref(application)).map(|_| read)
    }

    /// Returns the additional policies that `applications` or their ApplicationSet refer to, each with the indices of
    /// the Applications it applies to. Fails if any of them is missing or invalid.
    pub fn added(&self, state: &State, applications: &[NamespacedName]) -> Result<Vec<(Policy, Vec<usize>)>, Wait> {
        let first = applications.first().and_then(|first| self.of_application(state, first));
        let Some((owner, followed)) = first else { return Ok(Vec::new()) };
        let mut named: BTreeMap<NamespacedName, (ObjectKey, Vec<usize>)> = BTreeMap::new();
        for (index, application) in applications.iter().enumerate() {
            let key = ObjectKey::application(application);
            let Some(record) = state.object(&key) else { continue };
            let set = record.owners.iter().filter_map(|uid| self.sets.get(uid)).find(|set| set.key == owner.key);
            let of_set = set.and_then(|set| set.policy.clone());
            let own = named_by(&key, record).filter(|own| Some(own) != of_set.as_ref());
            for policy in of_set.into_iter().chain(own).filter(|policy| Some(policy) != followed.as_ref()) {
                let place = set.map_or(&key, |set| &set.key);
                named.entry(policy).or_insert_with(|| (place.clone(), Vec::new())).1.push(index);
            }
        }
        let read = |(name, (place, members)): (NamespacedName, (ObjectKey, Vec<usize>))| {
            if state.object(&ObjectKey { kind: Kind::RolloutPolicy, name: name.clone() }).is_none() {
                return Err(blocked_until_edited(missing(&name), &place));
            }
            let policy = policy_of(state, &owner.key, Some(&name), || place)?;
            let mut followers = members.iter().filter_map(|index| applications.get(*index));
            followers.try_for_each(|application| endpoints::check(state, application, &name, &policy))?;
            Ok((policy, members))
        };
        named.into_iter().map(read).collect()
    }

    /// Returns the object whose annotation selects an Application's policy: its project, its ApplicationSet or the
    /// Application itself.
    fn named_in(&self, state: &State, application: &NamespacedName, owner: &Owner) -> ObjectKey {
        let project = state.origin(application).map(|origin| origin.project).unwrap_or_default();
        if self.projects.contains_key(&project) {
            ObjectKey::new(Kind::AppProject, state.control_namespace(), project)
        } else {
            owner.key.clone()
        }
    }

    /// Calls [`Self::follows`] for a stored Application and the cluster that it is assigned to.
    #[must_use]
    pub fn of_application(
        &self,
        state: &State,
        application: &NamespacedName,
    ) -> Option<(Owner, Option<NamespacedName>)> {
        let key = ObjectKey::application(application);
        let cluster = state.assignment(application).map(|record| record.cluster.as_str());
        self.follows(&key, state.object(&key)?, cluster.unwrap_or_default())
    }
}

/// Returns the RolloutPolicy in an object's annotation.
pub fn named_by(key: &ObjectKey, record: &ObjectRecord) -> Option<NamespacedName> {
    if !record.has_annotation(ROLLOUT_POLICY_ANNOTATION) {
        return None;
    }
    let value = record.value();
    let name = json::text(&value, &["metadata", "annotations", ROLLOUT_POLICY_ANNOTATION]);
    (!name.is_empty()).then(|| NamespacedName::new(key.name.namespace.as_str(), name))
}

/// Returns the policy that an ApplicationSet refers to, with the problem and its fix, if that policy is missing or
/// invalid.
pub fn obstacle_of_set(state: &State, key: &ObjectKey, set: &ObjectRecord) -> Option<(NamespacedName, Wait)> {
    let policy = named_by(key, set)?;
    let obstacle = policy_of(state, key, Some(&policy), || key.clone()).err()?;
    Some((policy, obstacle))
}

/// Builds an owner's effective policy: the steps of its RolloutPolicy, or its RollingSync steps with that policy's
/// gates. `named_in` returns the object whose annotation refers to the policy.
fn policy_of(
    state: &State,
    owner: &ObjectKey,
    name: Option<&NamespacedName>,
    named_in: impl FnOnce() -> ObjectKey,
) -> Result<Policy, Wait> {
    let of_owner = |error: FieldError| blocked_until_edited(format!("{owner}: {error}"), owner);
    let strategy = state.object(owner).map_or(Ok(None), |set| Rolling::of(set)).map_err(of_owner)?;
    let no_steps = || of_owner(FieldError::new(STEPS, "Required value: without a step nobody is synced"));
    let lacks_steps = strategy.as_ref().is_some_and(|rolling| !rolling.has_steps());
    let rolling = strategy.filter(Rolling::has_steps);
    let Some(name) = name else {
        return match rolling {
            Some(rolling) => rolling.policy(None).map_err(of_owner),
            None if lacks_steps => Err(no_steps()),
            None => Ok(Policy::open()),
        };
    };
    let key = ObjectKey { kind: Kind::RolloutPolicy, name: name.clone() };
    let Some(record) = state.object(&key) else {
        let place = named_in();
        if state.object(&place).is_some_and(|record| named_by(&place, record).is_none()) {
            // The annotation is in the ApplicationSet's template.
            return Err(blocked_until_edited(missing(name), &place));
        }
        let ObjectKey { kind, name: NamespacedName { namespace, name: object } } = place;
        let kind = kind.info().singular;
        let undo = command!("kubectl annotate {} {} -n {} {}-", kind, object, namespace, ROLLOUT_POLICY_ANNOTATION);
        return Err(Wait::new(missing(name)).or(undo.to_string(), "releases it to everybody at once"));
    };
    let value = record.value();
    let spec = value.get("spec").unwrap_or(&Value::Null);
    let hidden = crate::legacy::without_new_fields(state, spec);
    let spec = hidden.as_ref().unwrap_or(spec);
    let without_jobs = super::checks::without_jobs(state, spec);
    let spec = without_jobs.as_ref().unwrap_or(spec);
    let has_own = spec.get("steps").and_then(Value::as_array).is_some_and(|steps| !steps.is_empty());
    let read = match rolling {
        Some(_) if has_own => {
            let why = format!("{owner} has steps in {STEPS}, RolloutPolicy {name} in spec.steps: only one of them may");
            return Err(blocked_until_edited(why, owner));
        }
        Some(rolling) => rolling.policy(Some(spec)),
        None if lacks_steps && !has_own => return Err(no_steps()),
        None => Policy::read(spec),
    };
    let read = read.map_err(crate::legacy::with_field_names).map_err(super::checks::with_job_field);
    read.map_err(|error| blocked_until_edited(format!("RolloutPolicy {name}: {error}"), &key))
}

fn missing(name: &NamespacedName) -> String {
    format!("RolloutPolicy {name} is not there, and the rollout begins once it is")
}

/// Returns a blocking reason whose suggested fix is to edit the given object.
fn blocked_until_edited(why: String, ObjectKey { kind, name }: &ObjectKey) -> Wait {
    let edit = command!("kubectl edit {} {} -n {}", kind.info().singular, name.name, name.namespace);
    Wait::new(why).or(edit.to_string(), "mends it")
}

//! The controller's cache of the Applications that follow a policy or have a track.
//!
//! Invariant: after an update, the cache equals a new one. Other Applications have no entry, because an entry keeps its
//! revision of the object in memory.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
};

use windlass_hub_core::{
    applications::is_skipped,
    gating::{PolicyIndex, named_by},
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
};
use windlass_rollout::{Cursor, ScopeId};

/// The values that are parsed from one version of an Application object.
#[derive(Debug)]
pub(in crate::rollouts) struct ApplicationEntry {
    pub(in crate::rollouts) object: Arc<ObjectRecord>,
    /// The scope whose policy applies to the Application.
    pub(in crate::rollouts) owner: Option<ScopeId>,
    pub(in crate::rollouts) is_skipped: bool,
    /// The hash of the fields that determine the Application's step.
    pub(in crate::rollouts) selection_hash: u64,
}

/// The Applications that gated rollouts read, and their policies.
#[derive(Debug, Default)]
pub(super) struct GatedApplications {
    pub(super) entries: BTreeMap<NamespacedName, ApplicationEntry>,
    pub(super) policies: PolicyIndex,
    /// The hash of the objects that determine the steps in all scopes.
    pub(super) selection_hash: u64,
    /// The ApplicationSets and projects that `policies` and `entries` were derived from.
    context: Vec<Arc<ObjectRecord>>,
    /// The revision of the state at the last update.
    read_at: Option<StateRevision>,
    /// The serials of the scopes at the last update. A new track need not change any object.
    serials: Vec<u64>,
}

impl GatedApplications {
    /// Reads the Applications that have changed or gained a track.
    pub(super) fn update(&mut self, state: &State) {
        let revision = state.meta().revision;
        let serials: Vec<u64> = state.ledger().scopes().map(|(_, scope)| scope.serial()).collect();
        if self.read_at == Some(revision) && self.serials == serials {
            return;
        }
        let context = state.objects(Kind::ApplicationSet, None).chain(state.objects(Kind::AppProject, None));
        let context: Vec<Arc<ObjectRecord>> = context.map(|(_, record)| Arc::clone(record)).collect();
        let is_same = context.iter().map(|record| record.head_id()).eq(self.context.iter().map(|it| it.head_id()));
        if !is_same || self.read_at > Some(revision) {
            *self = Self { context, policies: PolicyIndex::of(state), ..Self::default() };
        }
        self.update_entries(state);
        self.selection_hash = shared_selection_hash(state, &self.context);
        (self.read_at, self.serials) = (Some(revision), serials);
    }

    fn update_entries(&mut self, state: &State) {
        let (mut known, mut tracked) = (Cursor::new(&self.entries), Cursor::new(state.ledger().applications()));
        let (mut unchanged, mut changed) = (0, Vec::new());
        for (key, object) in state.objects(Kind::Application, None).filter(|(key, it)| is_present(state, &key.name, it))
        {
            let entry = known.seek(&key.name);
            let mut is_tracked = || tracked.seek(&key.name).is_some();
            if entry.is_some_and(|it| it.object.revision == object.revision && (it.owner.is_some() || is_tracked())) {
                unchanged += 1;
            } else if entry.is_some() || Some(object.revision) > self.read_at || is_tracked() {
                changed.push((key, object));
            }
        }
        let mut count = unchanged;
        for (key, object) in changed {
            if let Some(entry) = self.read(state, key, object) {
                self.entries.insert(key.name.clone(), entry);
                count += 1;
            } else {
                self.entries.remove(&key.name);
            }
        }
        if self.entries.len() > count {
            self.entries.retain(|name, _| {
                state.object(&ObjectKey::application(name)).is_some_and(|it| is_present(state, name, it))
            });
        }
    }

    /// Returns the entry of an Application, or `None` if no gated rollout concerns it.
    fn read(&self, state: &State, key: &ObjectKey, object: &Arc<ObjectRecord>) -> Option<ApplicationEntry> {
        let owner = match object.deleting {
            true => state.ledger().track(&key.name).map(|(scope, ..)| scope.clone()),
            false => self.policies.of_application(state, &key.name).map(|(owner, _)| ScopeId::from(&owner)),
        };
        let owner = owner.or_else(|| orphaned_scope(state, key, object));
        (owner.is_some() || state.is_tracked(&key.name)).then(|| ApplicationEntry {
            object: Arc::clone(object),
            owner,
            is_skipped: object.deleting || is_skipped(object),
            selection_hash: hash_of(&(&object.uid, &object.labels, object.project(), named_by(key, object))),
        })
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns a hash of the policies, of the objects that refer to them, and of the labels of clusters.
fn shared_selection_hash(state: &State, context: &[Arc<ObjectRecord>]) -> u64 {
    let policies = state.objects(Kind::RolloutPolicy, None).map(|(_, policy)| policy);
    let revisions = policies.chain(context).map(|it| it.revision.0);
    let clusters = state.objects(Kind::Cluster, None).map(|(_, it)| (&it.uid, &it.labels));
    hash_of(&(revisions.collect::<Vec<_>>(), clusters.collect::<Vec<_>>()))
}

/// Returns whether the rules see an Application. While its deletion can be cancelled, it counts as paused, so that it
/// keeps its history, its quarantines and its place in rollouts.
fn is_present(state: &State, name: &NamespacedName, object: &ObjectRecord) -> bool {
    !object.deleting || (state.is_tracked(name) && state.is_cancellable(name))
}

/// Returns the scope of an Application whose project or ApplicationSet was deleted. Deleting them must not release the
/// changes that their policy holds back.
fn orphaned_scope(state: &State, key: &ObjectKey, object: &ObjectRecord) -> Option<ScopeId> {
    let (scope, ..) = state.ledger().track(&key.name)?;
    let project = ObjectKey::new(Kind::AppProject, state.control_namespace(), object.project());
    (state.object(&project).is_none() || state.goes_with_its_set(key, object)).then(|| scope.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_hub_core::STATE_VERSION;
    use windlass_model::resource::ROLLOUT_POLICY_ANNOTATION;
    use windlass_test_support::Random;

    use super::*;
    use crate::rollouts::tests::{CANARY, Site};

    fn updated(cache: &mut GatedApplications, state: &State) -> Vec<(NamespacedName, StateRevision, Option<ScopeId>)> {
        cache.update(state);
        cache.entries.iter().map(|(name, it)| (name.clone(), it.object.revision, it.owner.clone())).collect()
    }

    #[test]
    fn an_updated_cache_equals_a_new_one_and_omits_ungated_applications() {
        let mut sizes = std::collections::BTreeSet::new();
        for seed in 0..10 {
            let (mut random, mut site) = (Random::new(seed), Site::without_policy(STATE_VERSION));
            let mut cache = GatedApplications::default();
            assert_eq!(updated(&mut cache, site.state()), []);
            site.create_policy("careful", CANARY);
            for step in 0..30 {
                let annotations =
                    if random.chance(40) { json!({ROLLOUT_POLICY_ANNOTATION: "careful"}) } else { json!({}) };
                let (kind, name) = *random.pick(&[(Kind::ApplicationSet, "fleet"), (Kind::Application, "b")]);
                match random.below(5) {
                    0 => site.commit(&format!("v{step}")),
                    1 => site.work(30),
                    2 => site.run(),
                    _ => site.edit(kind, name, |value| value["metadata"]["annotations"] = annotations),
                }
                if random.chance(70) {
                    let expected = updated(&mut GatedApplications::default(), site.state());
                    assert_eq!(updated(&mut cache, site.state()), expected, "seed {seed}, step {step}");
                    sizes.insert(expected.len());
                }
            }
        }
        assert!(sizes.contains(&0) && sizes.contains(&4), "{sizes:?}");
    }
}

//! Gives an ApplicationSet a new resource version after a change of its computed status.
//!
//! The status is computed on read, from the set's Applications, Rollouts and policy. A change only marks the set, and the
//! next tick sends one watch event. An event for each report would cost every watch the whole list of Applications.

use std::sync::Arc;

use windlass_model::resource::Kind;

use super::Transaction;
use crate::{
    command::{Command, ENVELOPE_OBJECTS_MAX},
    effect::{Change, Effect},
    feature::Feature,
    state::{ObjectKey, State},
};

/// The entry of `State::unannounced_sets` that stands for all ApplicationSets. No UID is empty.
const EVERY_SET: &str = "";

impl Transaction {
    /// Runs at the end of an envelope, after all other objects are written.
    pub(super) fn settle_set_statuses(&mut self, command: &Command) {
        if !self.state.has(Feature::WatchedSetStatuses) {
            return;
        }
        for effect in &self.effects {
            if let Effect::Object(change) = effect {
                mark_affected_sets(&mut self.state, change);
            }
        }
        if matches!(command, Command::Tick { .. }) && !self.state.unannounced_sets.is_empty() {
            self.announce_sets();
        }
    }

    /// Raises the resource versions of the marked ApplicationSets, the oldest first. The others wait for the next tick.
    fn announce_sets(&mut self) {
        let marked = std::mem::take(&mut self.state.unannounced_sets);
        let sets = self.state.objects(Kind::ApplicationSet, None);
        let due = sets.filter(|(_, set)| marked.contains_key(EVERY_SET) || marked.contains_key(&set.uid));
        let mut due: Vec<_> = due.map(|(key, set)| (key.clone(), Arc::clone(set))).collect();
        due.sort_by_key(|(_, set)| set.revision);
        for (index, (key, set)) in due.iter().enumerate() {
            if index < ENVELOPE_OBJECTS_MAX {
                self.raise_resource_version(key, set);
            } else {
                mark(&mut self.state, &set.uid);
            }
        }
    }
}

fn mark_affected_sets(state: &mut State, change: &Change) {
    let has_policies = |state: &State| state.objects(Kind::RolloutPolicy, None).next().is_some();
    let previous = change.previous.as_deref();
    match change.kind() {
        Kind::Application => {
            for owner in change.object.owners.iter().chain(previous.into_iter().flat_map(|it| &it.owners)) {
                mark(state, owner);
            }
        }
        Kind::Rollout => {
            let scope = state.ledger().find(&change.key.name).map(|(scope, ..)| scope);
            let owner = scope.map(|scope| ObjectKey { kind: Kind::ApplicationSet, name: scope.name.clone() });
            if let Some(uid) = owner.and_then(|key| Some(state.object(&key)?.uid.clone())) {
                mark(state, &uid);
            }
        }
        Kind::RolloutPolicy | Kind::AppProject => mark(state, EVERY_SET),
        // The warning about a skipped step depends on the other ApplicationSets and on the labels of clusters.
        Kind::ApplicationSet if has_policies(state) => mark(state, EVERY_SET),
        Kind::Cluster if previous.is_some_and(|it| it.labels != change.object.labels) && has_policies(state) => {
            mark(state, EVERY_SET);
        }
        _ => {}
    }
}

fn mark(state: &mut State, uid: &str) {
    if !state.unannounced_sets.contains_key(uid) {
        state.unannounced_sets.insert_mut(uid.to_owned(), Arc::new(()));
    }
}

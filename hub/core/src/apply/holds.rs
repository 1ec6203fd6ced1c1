//! Begins holds, and records what agents run and which generations they may have. [`crate::state::holds`] states the invariant.

mod ending;
mod related;
mod stops;

use std::{collections::BTreeSet, sync::Arc};

use windlass_ledger::{Guard, RolloutId, Track, Write};
use windlass_model::{
    ids::{Digest, Generation, NamespacedName, RequestId},
    resource::Kind,
};
use windlass_protocol::{
    history::{History, HistoryClaim, RunningReport},
    message::{BundleRef, Cascade, Tombstone},
};

use super::{Transaction, membership::disconnection::with_unknown_status, within_limit};
use crate::{
    app_of_apps::{self, ParentRecord},
    command::Rejection,
    feature::Feature,
    state::{
        AssignmentRecord, ClusterRecord, ObjectKey,
        holds::{AgentReport, ClusterHistory, Hold, HoldCause, HoldCommand},
    },
};

/// The maximum number of bundles that one hold keeps: those of an assignment and of its history, and a few targets.
const KNOWN_MAX: usize = 24;
/// The maximum distance by which a generation or an export follows an agent, so that no claim exhausts the counters.
const CATCH_UP_MAX: u64 = 1 << 40;
/// The message of an operation that was requested before a hold, or during one.
pub(in crate::apply) const REFUSED_BY_HOLD: &str = "the Application is held: run `windlass recovery review`";

impl Transaction {
    pub(in crate::apply) fn hold_command(&mut self, command: &HoldCommand) -> Result<(), Rejection> {
        match command {
            HoldCommand::Begin => self.hold_everything(),
            HoldCommand::Diverged { cluster, claim } => self.hold_diverged(cluster, claim),
            HoldCommand::Report { cluster, report } => self.store_releases(cluster, report)?,
            HoldCommand::Rendered { targets } => {
                within_limit(targets.len())?;
                targets.iter().for_each(|(application, digest)| self.note_fresh_target(application, *digest));
            }
            HoldCommand::Continue { objects } => {
                within_limit(objects.len())?;
                objects.iter().for_each(|object| self.continue_held(object));
            }
            HoldCommand::Resume { objects } => {
                within_limit(objects.len())?;
                objects.iter().for_each(|object| self.resume_held(object));
            }
        }
        Ok(())
    }

    fn hold_everything(&mut self) {
        let state = self.state.clone();
        self.state.holds.epoch = Some(state.meta.epoch);
        self.start_incident_review();
        for (cluster, _) in state.clusters() {
            self.edit_history(cluster, |history| (history.marks, history.export_offset) = (History::default(), 0));
            self.hold_cluster(cluster);
        }
        for (key, _) in state.objects(Kind::ApplicationSet, None).chain(state.objects(Kind::Application, None)) {
            self.begin_hold(key, HoldCause::Restore);
        }
    }

    fn hold_diverged(&mut self, cluster: &str, claim: &HistoryClaim) {
        let state = self.state.clone();
        let Some(record) = state.cluster(cluster).filter(|_| !state.knows_history(cluster, claim)) else { return };
        if claim.epoch == state.meta.epoch {
            // The agent accepts only a higher generation, and the next connection must not hold the cluster again.
            let limit = Generation(record.generation.0.saturating_add(CATCH_UP_MAX));
            let generation = claim.generation.clamp(record.generation, limit);
            self.put_cluster(cluster, ClusterRecord { generation, ..(**record).clone() });
            let offset = claim.export.saturating_sub(state.meta.applied).min(CATCH_UP_MAX);
            self.edit_history(cluster, |history| {
                history.export_offset = history.export_offset.max(offset);
                if let Some(mark) = claim.mark {
                    history.marks.push((mark.generation, mark.tag), true, Generation::ZERO);
                }
            });
        }
        self.hold_cluster(cluster);
        self.unconfirm_groups_of(&record.name);
        // An agent of a later epoch diverges at each connection, which must not postpone the review for ever.
        if claim.epoch == state.meta.epoch || state.notifications.review().is_none() {
            self.start_incident_review();
        }
        let applications = self.applications_on(cluster);
        for application in &applications {
            self.begin_hold(&ObjectKey::application(application), HoldCause::UnknownHistory);
        }
        self.hold_owners(&applications);
    }

    /// Makes a cluster's agent fetch the full state and list its releases. A deletion whose Application is gone is
    /// dropped, because no user could confirm it.
    fn hold_cluster(&mut self, cluster: &str) {
        let Some(mut record) = self.state.cluster(cluster).map(|record| (**record).clone()) else { return };
        let is_abandoned = |it: &Tombstone| {
            let object = self.state.object(&ObjectKey::application(&it.application));
            it.cascade != Cascade::Orphan && object.is_none_or(|object| object.uid != it.uid)
        };
        let key = record.key;
        let abandoned: Vec<_> = record.tombstones.extract_if(.., |_, it| is_abandoned(it)).collect();
        self.put_cluster(cluster, record);
        abandoned.iter().for_each(|(_, it)| self.forget_ending(cluster, &it.application, &it.uid));
        self.send_full_state(cluster);
        let has_agent = cluster != app_of_apps::CLUSTER;
        self.edit_history(cluster, |history| {
            (history.was_held, history.is_unlisted, history.held_key) =
                (has_agent, has_agent, key.filter(|_| has_agent));
        });
    }

    pub(in crate::apply) fn send_full_state(&mut self, cluster: &str) {
        let generation = self.next_generation(cluster);
        self.edit_history(cluster, |history| history.full_since = generation);
        self.clusters_with_new_rules.insert(cluster.to_owned());
    }

    /// Returns the Applications that a cluster runs or is deleting.
    fn applications_on(&self, cluster: &str) -> BTreeSet<NamespacedName> {
        let tombstones = self.state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
        let exists = |it: &&Tombstone| {
            let object = self.state.object(&ObjectKey::application(&it.application));
            object.is_some_and(|object| object.uid == it.uid && object.deleting)
        };
        let ending = tombstones.filter(exists).map(|tombstone| &tombstone.application);
        self.state.assignments_of(cluster).map(|(name, _)| name).chain(ending).cloned().collect()
    }

    fn begin_hold(&mut self, key: &ObjectKey, cause: HoldCause) {
        let Some(object) = self.state.object(key).cloned() else { return };
        let (name, uid) = (&key.name, object.uid.clone());
        let known = self.state.hold(key).map(|hold| hold.known.clone()).unwrap_or_default();
        let hold = Hold { uid, cause, since: self.wall, agent: AgentReport::Unknown, rendered: None, known };
        self.state.holds.objects.insert_mut(key.clone(), Arc::new(hold));
        self.touch_held(key);
        if key.kind != Kind::Application {
            return;
        }
        self.state.holds.unreleased.remove_mut(name);
        self.finish_transition_of(name);
        if object.has_operation() {
            // This cannot be rejected, because the Application exists.
            let _ = self.refuse_operation(name, &object.uid, REFUSED_BY_HOLD);
        }
        self.end_shown_operation(key);
        self.void_deletion_approval(name, &object);
        self.forget_release(name);
        self.forget_track_history(name);
    }

    /// Removes everything from an assignment that lets an agent write, and keeps its bundles in the hold.
    fn forget_release(&mut self, name: &NamespacedName) {
        let emptied = |record: &AssignmentRecord| {
            let mut record =
                AssignmentRecord { released: None, last_good: None, operation: None, ..with_unknown_status(record) };
            record.policy_mut().prune_approval = None;
            record
        };
        if let Some(record) = self.state.assignment(name).cloned() {
            self.keep_bundles(name, record.bundles().cloned());
            self.supersede_member(name, &record);
            self.put_assignment(name, AssignmentRecord { rollout: None, ..emptied(&record) });
        }
        if let Some(parent) = self.state.parent(name).cloned()
            && let Some(part) = &parent.part
        {
            self.keep_bundles(name, part.bundles().cloned());
            let part = Some(AssignmentRecord { target: None, ..emptied(part) });
            self.put_parent(name, ParentRecord { part, ..(*parent).clone() });
        }
    }

    /// Empties the record of a gated Application, and drops the requests of its scope. The leader then ends the scope's
    /// rollouts.
    fn forget_track_history(&mut self, name: &NamespacedName) {
        let Some((id, scope, known)) = self.state.ledger().track(name) else { return };
        let (id, requests, mut track) = (id.clone(), scope.requests().len(), known.clone());
        let history = std::mem::take(&mut track.history);
        self.keep_bundles(name, history.iter().map(|entry| entry.version.bundle.clone()));
        let ordinal = self.state.assignment(name).map_or(track.ordinal, |record| record.ordinal);
        let (last, reached) = (RolloutId::default(), RolloutId::default());
        let mut track = Track { ordinal, last, reached, target: None, guard: Guard::default(), ..track };
        (track.is_rolled_back, track.is_joining, track.is_deferred) = (false, false, false);
        let extension = &mut track.extension;
        (extension.is_held, extension.has_outdated_rollouts, extension.is_rolled_back_by_user) = (true, true, false);
        extension.removal.take_if(|removal| removal.stopped_by.is_none());
        let writes = [Write::Consumed(requests), Write::Track(name.clone(), Arc::new(track), None)];
        self.state.gated_rollouts.ledger.store(&id, &writes);
        self.state.gated_rollouts.observations.remove_mut(name);
    }

    fn keep_bundles(&mut self, application: &NamespacedName, bundles: impl Iterator<Item = BundleRef>) {
        self.edit_hold(application, |hold| {
            for bundle in bundles {
                if hold.known.len() < KNOWN_MAX && hold.known.iter().all(|known| known.digest != bundle.digest) {
                    hold.known.push(bundle);
                }
            }
        });
    }

    fn note_fresh_target(&mut self, application: &NamespacedName, digest: Digest) {
        let target = self.state.assignment(application).and_then(|record| record.target.clone());
        let Some(target) = target.filter(|target| target.digest == digest) else { return };
        self.edit_hold(application, |hold| hold.rendered = Some(digest));
        self.keep_bundles(application, std::iter::once(target));
    }

    /// Stores what an agent has in its checkpoint. An agent can report only on the Applications of its own cluster.
    fn store_releases(&mut self, cluster: &str, report: &RunningReport) -> Result<(), Rejection> {
        if self.state.cluster(cluster).is_none() {
            return Err(Rejection::Precondition(format!("cluster {cluster} is not registered")));
        }
        let own = self.applications_on(cluster);
        match report {
            RunningReport::Applications(applications) => {
                within_limit(applications.len())?;
                for running in applications.iter().filter(|it| it.encoded_len().is_some()) {
                    let name = &running.assignment.application;
                    if own.contains(name) {
                        self.edit_hold(name, |hold| hold.agent = AgentReport::Runs(Box::new(running.clone())));
                    } else {
                        self.orphaned(cluster, name, &running.assignment.uid);
                    }
                }
            }
            RunningReport::Complete(names) => {
                let listed: BTreeSet<&NamespacedName> = names.iter().collect();
                for name in own.iter().filter(|name| !listed.contains(name)) {
                    self.note_absent(name);
                }
                self.edit_history(cluster, |history| history.is_unlisted = false);
                self.clusters_with_new_rules.insert(cluster.to_owned());
            }
        }
        Ok(())
    }

    /// Gives the newest generation of each changed cluster a tag. The request ID is random, so a hub that repeats a
    /// generation after its data directory was reverted gives it another tag.
    pub(in crate::apply) fn tag_generations(&mut self, request: RequestId) {
        if !self.state.has(Feature::Holds) {
            return;
        }
        let tag = Digest::of(&request.0).0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        for cluster in self.desired.keys().filter(|it| *it != app_of_apps::CLUSTER).cloned().collect::<Vec<_>>() {
            let Some(record) = self.state.cluster(&cluster).cloned() else { continue };
            self.edit_history(&cluster, |history| {
                history.first_marked.get_or_insert(record.generation);
                history.marks.push((record.generation, tag), record.session.is_some(), record.acknowledged);
            });
        }
    }

    /// Records that a new session or an export carries a generation, so that its tag is kept.
    pub(in crate::apply) fn note_offered(&mut self, cluster: &str, generation: Generation) {
        if self.state.cluster_history(cluster).is_some() {
            self.edit_history(cluster, |history| history.marks.note_offered(generation));
        }
    }

    pub(in crate::apply) fn edit_history(&mut self, cluster: &str, edit: impl FnOnce(&mut ClusterHistory)) {
        let mut history = self.state.cluster_history(cluster).cloned().unwrap_or_default();
        edit(&mut history);
        self.state.holds.histories.insert_mut(cluster.to_owned(), Arc::new(history));
    }

    fn edit_hold(&mut self, application: &NamespacedName, edit: impl FnOnce(&mut Hold)) {
        let key = ObjectKey::application(application);
        let Some(mut hold) = self.state.hold(&key).cloned() else { return };
        edit(&mut hold);
        if self.state.hold(&key) != Some(&hold) {
            self.state.holds.objects.insert_mut(key.clone(), Arc::new(hold));
            self.touch_held(&key);
        }
    }

    /// Sends a watch event for an object whose hold has changed, because its conditions are computed on read.
    fn touch_held(&mut self, key: &ObjectKey) {
        self.touched.insert(key.clone());
        if key.kind == Kind::Application {
            self.dirty_applications.insert(key.name.clone());
        } else if let Some(record) = self.state.object(key).cloned() {
            self.put(key, record.value(), record.sealed.clone());
        }
    }
}

//! Polls the reconcilers and starts a task for each action that they return.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::time::{Instant, sleep};
use windlass_engine::{
    Action, ActionId, Apply, Failure, FailureReason, GroupKind, Outcome, Packed, Work, hook::finalizer_removal_patch,
    tracking::untracking_patch,
};
use windlass_formats::time::Millis;
use windlass_model::manifest::ResourceKey;
use windlass_protocol::rules::SyncIdentity;

use super::{
    Executor, Key, TaskResult,
    deletions::RequestedDeletion,
    perform::{self, Performer},
    secret_references::has_references,
    watches::PendingRead,
};
use crate::cluster::{ClusterError, Freshness};

/// The maximum number of actions started for one reconciler before the others are polled.
const ACTIONS_PER_TURN: usize = 256;

impl Executor {
    /// Polls every reconciler that has new input or an expired timer, and queues the status reports that are due.
    pub(super) fn pump(&mut self) {
        let now = self.clock.now();
        let due = self.take_due(now);
        for key in &due {
            let Some(slot) = self.slots.get_mut(key) else { continue };
            let is_timed = slot.reconciler.poll_timeout().is_some_and(|at| at <= now);
            if slot.resync(now) || is_timed || slot.encrypted.retry_at.is_some_and(|at| at <= now) {
                self.dirty.insert(key.clone());
            }
            self.check_sources(key, now);
            self.check_charts(key, now);
            self.check_key_secrets(key, now);
            self.review_blocked_prunes(key, now);
        }
        let dirty = std::mem::take(&mut self.dirty);
        self.scripts.scheduler.begin_round();
        for key in &dirty {
            self.request_bundles(key);
            self.share_dependencies(key, &mut Default::default());
            if let Some(slot) = self.slots.get(key) {
                slot.begin_turn();
            }
            for turn in 0.. {
                let Some(slot) = self.slots.get_mut(key) else { break };
                if turn == ACTIONS_PER_TURN {
                    self.dirty.insert(key.clone());
                    break;
                }
                let Some(action) = slot.reconciler.poll_action(now) else { break };
                self.begin(key, action);
            }
            self.end_turn(key, now);
            self.schedule_review(key, now);
            self.report_job_results(key, now);
        }
        self.request_hub_connection(&dirty);
        self.wake_dependants();
        self.start_loading();
        self.save_resume_points();
        for key in due.union(&dirty) {
            if self.slots.get(key).is_some_and(|slot| slot.report_at.is_some_and(|at| at <= now)) {
                self.report(key, now);
            }
            self.schedule(key);
        }
    }

    fn report_job_results(&mut self, key: &Key, now: Millis) {
        let results = self.slots.get_mut(key).map(|slot| slot.reconciler.take_job_results(now)).unwrap_or_default();
        if !results.is_empty() {
            self.shared.reporter().checked(results);
            self.shared.reports.notify_one();
        }
    }

    /// Returns the time of the earliest assignment timer.
    pub(super) fn next_wake(&self) -> Instant {
        // Without any timer, use a distant time, because `select!` needs one.
        self.wakes.first().map_or_else(|| Instant::now() + Duration::from_secs(3600), |(at, _)| self.clock.instant(*at))
    }

    /// Removes the expired timers and returns their assignments.
    fn take_due(&mut self, now: Millis) -> BTreeSet<Key> {
        let mut due = BTreeSet::new();
        while let Some((at, key)) = self.wakes.pop_first() {
            if at > now {
                self.wakes.insert((at, key));
                break;
            }
            if let Some(slot) = self.slots.get_mut(&key) {
                slot.wakes_at = None;
            }
            due.insert(key);
        }
        due
    }

    /// Updates an assignment's entry in the timer queue.
    pub(super) fn schedule(&mut self, key: &Key) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        let next = slot.next_wake();
        let known = std::mem::replace(&mut slot.wakes_at, next);
        if known != next {
            known.map(|at| self.wakes.remove(&(at, key.clone())));
            self.wakes.extend(next.map(|at| (at, key.clone())));
        }
    }

    fn begin(&mut self, key: &Key, action: Action) {
        let Action { id, work } = action;
        let Some(discovery) = self.discovery.clone() else {
            // Until API discovery has completed, only actions that do not access objects can run.
            match work {
                Work::Persist(point) => self.resume_queue.push(key, id, *point),
                Work::RefreshKinds => self.discover(Freshness::Fresh, Some((key.clone(), id)), Duration::ZERO),
                Work::Observe { .. }
                | Work::Apply(_)
                | Work::Delete { .. }
                | Work::Untrack { .. }
                | Work::LetGo { .. }
                | Work::Pods { .. } => {
                    let error = self.cluster_error.as_ref().map(ToString::to_string).unwrap_or_default();
                    let is_unsent = self.cluster_error.as_ref().is_some_and(ClusterError::is_unsent);
                    let failure = Failure { is_unsent, ..Failure::new(FailureReason::Unavailable, error) };
                    self.finish_later(key, id, Outcome::Failed(failure));
                }
            }
            return;
        };
        let performer = Performer::new(&self.port, discovery, key.0.clone());
        let acting = match self.acting(key, &work, &performer) {
            Ok(acting) => acting,
            Err(failure) => return self.finish_later(key, id, Outcome::Failed(failure)),
        };
        match work {
            Work::Observe { kind, version, keys } => {
                match performer.discovery.find(&kind.group, &kind.kind, version.as_deref()) {
                    Err(error) => self.fail_later(key, id, &error),
                    Ok(resource) if !resource.watchable => {
                        let name = resource.plural.clone();
                        let error = ClusterError::Unreadable(format!(
                            "the resource type {name} does not support list and watch, which the agent requires"
                        ));
                        self.fail_later(key, id, &error);
                    }
                    Ok(resource) => {
                        let resource = resource.clone();
                        self.observe(key, id, kind, resource, keys, performer);
                    }
                }
            }
            Work::RefreshKinds => self.discover(Freshness::Fresh, Some((key.clone(), id)), Duration::ZERO),
            Work::Persist(point) => self.resume_queue.push(key, id, *point),
            Work::Apply(apply) => self.start_apply(key, id, acting, apply.pack()),
            Work::Delete { key: object, version, uid, propagation, cause, permit } => {
                let request = RequestedDeletion { object, version, uid, propagation, cause, permit };
                self.start_deletion((key, id), (performer, acting), request);
            }
            Work::Untrack { key: object, uid } => self.untrack(key, id, performer, object, uid),
            Work::LetGo { key: object, uid } => {
                let patch = |live: &Value| Some(finalizer_removal_patch(live));
                self.perform(key, id, async move { performer.patch(&object, uid.as_deref(), patch).await });
            }
            Work::Pods { owner, uid, selector } => {
                self.perform(key, id, async move { performer.pods(&owner, &uid, selector).await });
            }
        }
    }

    /// Starts a write. The sources that a Secret refers to are read first.
    fn start_apply(&mut self, key: &Key, id: ActionId, acting: Performer, apply: Apply<Packed>) {
        let reader = if has_references(&apply.manifest) { self.source_reader(key).map(Box::new) } else { None };
        let budget = Arc::clone(&self.write_budget);
        self.perform(key, id, async move {
            if let Some(reader) = &reader
                && let Err(failure) = Box::pin(reader.confirm(&apply.manifest)).await
            {
                return Outcome::Failed(failure);
            }
            acting.apply(apply, &budget).await
        });
    }

    /// Returns the performer for an Application's writes, which impersonates the project's service account if one is
    /// configured. Fails for an apply or delete if the project has no usable account.
    fn acting(&self, key: &Key, work: &Work, performer: &Performer) -> Result<Performer, Failure> {
        match self.rules.of(&key.0, &key.1).acts_as {
            None => Ok(performer.clone()),
            Some(SyncIdentity::User(user)) => Ok(Performer { port: self.port.acting_as(&user), ..performer.clone() }),
            Some(SyncIdentity::Nobody(reason)) if matches!(work, Work::Apply(_) | Work::Delete { .. }) => {
                Err(Failure::new(FailureReason::Rejected, reason))
            }
            Some(SyncIdentity::Nobody(_)) => Ok(performer.clone()),
        }
    }

    pub(super) fn untrack(
        &mut self,
        key: &Key,
        id: ActionId,
        performer: Performer,
        object: ResourceKey,
        uid: Option<String>,
    ) {
        let Some(slot) = self.slots.get(key) else { return };
        let name = slot.reconciler.assignment().tracking_name.clone();
        let patch = move |live: &Value| untracking_patch(live, &name);
        self.perform(key, id, async move { performer.patch(&object, uid.as_deref(), patch).await });
    }

    pub(super) fn perform(
        &mut self,
        key: &Key,
        action: ActionId,
        work: impl Future<Output = Outcome<Packed>> + Send + 'static,
    ) {
        let key = key.clone();
        self.tasks.spawn(async move { TaskResult::Outcome { key, action, outcome: work.await } });
    }

    fn observe(
        &mut self,
        key: &Key,
        id: ActionId,
        kind: GroupKind,
        resource: crate::cluster::ResourceType,
        keys: Vec<ResourceKey>,
        performer: Performer,
    ) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        self.interest.add(key, &keys);
        let owner = windlass_engine::prepare::owner_label(&slot.reconciler.assignment().tracking_name);
        let reduce = slot.reducer();
        if slot.observe(id, kind, &resource) {
            self.stop_unneeded_watches();
        }
        let (failed_key, begun_key, begun_resource) = (key.clone(), key.clone(), resource.clone());
        let pending = PendingRead {
            owner,
            begin: Box::new(move |owner| {
                Box::pin(async move {
                    let outcome = performer.observe(&begun_resource, owner.as_deref(), keys, reduce).await;
                    TaskResult::Outcome { key: begun_key, action: id, outcome }
                })
            }),
            fail: Box::new(move |outcome| TaskResult::Outcome { key: failed_key, action: id, outcome }),
        };
        self.watches.observe(&resource, pending, &mut self.tasks);
    }

    /// Runs API discovery after the delay `after`. The result is passed to all reconcilers, and completes the action in
    /// `asked`, if any.
    pub(super) fn discover(&mut self, freshness: Freshness, asked: Option<(Key, ActionId)>, after: Duration) {
        let port = Arc::clone(&self.port);
        self.tasks.spawn(async move {
            sleep(after).await;
            let answer = port.discovery(freshness).await;
            TaskResult::Discovery { answer, asked }
        });
    }

    fn fail_later(&mut self, key: &Key, id: ActionId, error: &ClusterError) {
        self.finish_later(key, id, Outcome::Failed(perform::failure(error)));
    }

    /// Delivers an outcome through the executor's loop, so that a reconciler is never re-entered while it is being
    /// polled.
    pub(super) fn finish_later(&mut self, key: &Key, id: ActionId, outcome: Outcome<Packed>) {
        self.perform(key, id, std::future::ready(outcome));
    }
}

//! Follows the parents that are held after a restore.
//!
//! Invariant: a held parent has no reconciler, so it writes nothing and only cancels deletions. Its hold ends once a sync
//! would change nothing, in the hub's API and in the share that the agent runs.

use std::collections::BTreeMap;

use anyhow::Context as _;
use windlass_decide::hubs::recovery::{awaits_owner, would_prune};
use windlass_engine::{ResumePoint, sync::ManagedObject};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, ObjectKey, State, app_of_apps,
    holds::{Continuation, HoldCommand},
    state::AssignmentRecord,
};
use windlass_model::ids::{Digest, NamespacedName};

use super::{Syncer, compare, part};

/// The interval at which a held parent is compared again although its manifests and its agent's report are unchanged.
const COMPARE_EVERY: Millis = Millis::from_secs(3);

/// The held parents, each with its last comparison.
pub(super) type HeldParents = BTreeMap<NamespacedName, Option<Comparison>>;

/// The time and the inputs of a comparison: the fresh target, and the bundle that the agent runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    at: Millis,
    inputs: (Option<Digest>, Option<Digest>),
}

impl Syncer {
    /// Updates the list of held parents. Returns whether a hold has begun or ended.
    pub(super) fn note_holds(&mut self, state: &State) -> bool {
        let tombstones = state.cluster(app_of_apps::CLUSTER).into_iter().flat_map(|hub| hub.tombstones.values());
        let assigned = state.assignments_of(app_of_apps::CLUSTER).map(|(name, _)| name);
        let held =
            assigned.chain(tombstones.map(|it| &it.application)).filter(|it| state.application_hold(it).is_some());
        let held: HeldParents = held.map(|name| (name.clone(), self.held.get(name).copied().flatten())).collect();
        let has_changed = !held.keys().eq(self.held.keys());
        self.held = held;
        has_changed
    }

    /// Ends the holds of the parents that would change nothing.
    pub(super) async fn continue_parents(&mut self) {
        for (name, last) in self.held.clone() {
            let (state, now) = (self.port.replica.state(), self.clock.now());
            let Some((record, hold)) = state.assignment(&name).zip(state.application_hold(&name)) else { continue };
            let target = record.target.as_ref().filter(|_| state.has_fresh_target(&name)).map(|it| it.digest);
            let inputs = (target, hold.running_bundle().map(|it| it.digest));
            if last.is_some_and(|last| last.inputs == inputs && now < last.at.plus(COMPARE_EVERY)) {
                continue;
            }
            self.held.insert(name.clone(), Some(Comparison { at: now, inputs }));
            if let Err(error) = self.continue_parent(&state, (&name, record), target).await {
                tracing::warn!(parent = %name, error = format!("{error:#}"), "failed to compare a held parent; retrying");
            }
        }
    }

    async fn continue_parent(
        &self,
        state: &State,
        (name, record): (&NamespacedName, &AssignmentRecord),
        target: Option<Digest>,
    ) -> anyhow::Result<()> {
        self.forget_operation(state, name).await?;
        let object = ObjectKey::application(name);
        let waits = state.needs_deletion_confirmation(&object) || awaits_owner(state, &object);
        let Some(target) = target.filter(|_| !waits) else { return Ok(()) };
        let is_changed = |(key, managed): &(ObjectKey, ManagedObject)| {
            !managed.hook && if managed.target.is_some() { managed.modified } else { would_prune(state, name, key) }
        };
        let compared = compare(&self.port.replica.state(), &self.port.bundles, &self.port.sealer, name).await?;
        if compared.iter().any(is_changed) || !self.keep_share(state, (name, record), target).await? {
            return Ok(());
        }
        let objects = vec![Continuation { object, uid: record.uid.clone(), bundle: Some(target) }];
        self.propose(HoldCommand::Continue { objects }.into()).await
    }

    /// Drops the operation and the prunes that the backup had in progress. The next sync starts from the manifests.
    async fn forget_operation(&self, state: &State, name: &NamespacedName) -> anyhow::Result<()> {
        let stored = state.parent(name).and_then(|it| serde_json::from_str::<ResumePoint>(&it.resume).ok());
        let is_busy = |it: &ResumePoint| {
            it.running.is_some() || it.attempt.is_some() || it.resources.postponed().next().is_some()
        };
        let Some(stored) = stored.filter(is_busy) else { return Ok(()) };
        let mut idle = ResumePoint { running: None, attempt: None, ..stored };
        idle.resources.update_all(|_, record| record.postponed.take().is_some());
        let (resume, application, incarnation) = (serde_json::to_string(&idle)?, name.clone(), self.incarnation);
        self.propose(Command::KeepParent { application, uid: idle.uid, incarnation, resume }).await
    }

    /// Returns whether the agent runs the share that `target` has for it, if any. If so, assigns that share as the agent
    /// has it, so that no sync wave and no hook runs again.
    async fn keep_share(
        &self,
        state: &State,
        (name, record): (&NamespacedName, &AssignmentRecord),
        target: Digest,
    ) -> anyhow::Result<bool> {
        let (bundles, control) = (&self.port.bundles, state.control_namespace());
        let manifests = bundles.manifests(&target).await?;
        let running = state.application_hold(name).and_then(|hold| hold.running());
        let cluster = state.parent(name).and_then(|it| it.part.as_ref()).map(|part| part.cluster.clone());
        let has_share = app_of_apps::ApplyTargets::of(&manifests, &record.namespace, control).agent;
        if !has_share && cluster.is_none() && running.is_none() {
            return Ok(true);
        }
        let Some((running, cluster)) = running.zip(cluster) else { return Ok(false) };
        let digest = running.released.as_ref().map(|bundle| bundle.digest);
        let (share, lease) = part::store_share(bundles, manifests, (&record.namespace, control), digest).await?;
        let bundle = running.released.clone().filter(|it| it.digest == share && running.namespace == record.namespace);
        let Some(bundle) = bundle else { return Ok(false) };
        bundles.replicate([&lease]).await?;
        let (application, uid, policy) = (name.clone(), record.uid.clone(), Box::new(running.policy.clone()));
        let incarnation = self.incarnation;
        self.propose(Command::AssignPart { application, uid, incarnation, cluster, bundle, policy }).await?;
        Ok(true)
    }

    async fn propose(&self, command: Command) -> anyhow::Result<()> {
        let proposed = self.port.replica.propose("hub", "app-of-apps", Vec::new(), command).await;
        proposed.map(drop).context("cannot store the result")
    }
}

//! Applies to a [`Draft`] the commands that users and the leader would propose, for a forecast. Unlike a plan, it stops at
//! every gate.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    Command, Envelope, ObjectKey, Rejection, Reply, State,
    command::{TargetChange, Write},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{ApplicationSetSpec, ClusterSecret, RolloutCause},
    windows::Calendar,
};
use windlass_rollout::ScopeId;

use super::{COLLECTIONS_MAX, COMPARISONS_MAX, Draft, living};
use crate::{
    planner::{
        PlanLimits, Plans, Renders, change_to_propose, cluster_secrets, owners, proceed, receivers::Awaited, sets,
    },
    rollouts::{Controller, Work},
};

/// The subject of the leader's commands.
const HUB_SUBJECT: &str = "hub";
/// The maximum number of passes of the rollout rules. Without new reports, they come to rest after two or three.
const PASSES_MAX: usize = 4;

/// The Applications that an ApplicationSet deletes together, with the receiver that they wait for.
pub type SearchedRemovals = BTreeMap<Vec<ObjectKey>, Option<Awaited>>;

/// The result of applying a generator run.
#[derive(Debug)]
pub(in crate::change_plan) enum Generation {
    Stored {
        /// The Applications that are no longer generated.
        dropped: BTreeSet<NamespacedName>,
        delayed: Option<SetDelay>,
    },
    /// The receivers of these deletions must be searched for first.
    Unsearched(Vec<ObjectKey>),
}

/// A wait of an ApplicationSet, other than that for a rollout or for the approval of its deletions.
#[derive(Clone, Copy, Debug)]
pub(in crate::change_plan) enum SetDelay {
    Receiver,
    AllChanges,
}

impl Draft {
    /// Returns a copy of the state on which a freeze or a hold stops the hub's own commands.
    #[must_use]
    pub fn for_forecast(live: &State) -> Self {
        Self { subject: HUB_SUBJECT, ..Self::of(live) }
    }

    /// Applies the command of an API request.
    ///
    /// # Errors
    /// Returns the reason for which the state rejects it.
    pub fn propose(&mut self, envelope: &Envelope) -> Result<Reply, Rejection> {
        let reply = self.apply_envelope(envelope)?;
        if let Command::AddToken { cluster, .. } = &envelope.command {
            self.invited.insert(cluster.clone());
        } else if let Command::Write { writes } = &envelope.command {
            self.named.extend(writes.iter().map(|write| write.key().clone()));
        }
        Ok(reply)
    }

    /// Returns the objects that requests have written, created or deleted. Other objects have only got a new status.
    pub(in crate::change_plan) fn take_written(&mut self, live: &State) -> BTreeSet<ObjectKey> {
        let mut written = self.take_changed();
        written.retain(|key| {
            self.named.contains(key) || living(live, key).is_some() != living(&self.state, key).is_some()
        });
        written
    }

    /// Returns the names of the Clusters that have got a join token.
    pub(in crate::change_plan) const fn invited(&self) -> &BTreeSet<String> {
        &self.invited
    }

    pub(in crate::change_plan) fn commit(&mut self, command: Command) -> Result<(), String> {
        self.apply(command)
    }

    pub(in crate::change_plan) fn delete(&mut self, key: &ObjectKey) -> Result<(), String> {
        self.write(vec![Write::Delete { key: key.clone() }])
    }

    /// Deletes the objects whose owners are gone, and releases those of owners that orphan them.
    pub(in crate::change_plan) fn collect_garbage(&mut self) {
        for _ in 0..COLLECTIONS_MAX {
            let revision = self.state.meta().revision;
            for step in owners::collect(&self.state) {
                // The leader also continues after a step that an earlier one has outdated.
                drop(self.write(step.writes));
            }
            if self.state.meta().revision == revision {
                break;
            }
        }
    }

    /// Creates or updates the Cluster that a cluster Secret describes.
    pub(in crate::change_plan) fn follow_cluster_secret(
        &mut self,
        key: &ObjectKey,
        secret: &ClusterSecret,
    ) -> Result<(), String> {
        let Some(record) = self.state.object(key).cloned() else { return Ok(()) };
        let uid = format!("planned-cluster-{}", self.serial);
        self.write(cluster_secrets::plan(&self.state, key, &record, secret, uid))
    }

    /// Applies a generator run as the planner does. `receivers` has the waits of the deletions that have been searched for.
    pub(in crate::change_plan) fn store_generated(
        &mut self,
        key: &ObjectKey,
        spec: &ApplicationSetSpec,
        run: &GeneratorRun,
        receivers: &SearchedRemovals,
    ) -> Result<Generation, String> {
        let (mut dropped, mut delayed) = (BTreeSet::new(), None);
        for _ in 0..COMPARISONS_MAX {
            let Some(set) = self.state.object(key).cloned() else { break };
            let (wall, serial) = (self.state.meta().wall, &mut self.serial);
            let mut plan = sets::plan(&self.state, (key, &set), &sets::Moves::default(), spec, run, wall, || {
                *serial += 1;
                format!("planned-{serial}")
            });
            let removed = plan.removed(key);
            match receivers.get(&removed) {
                Some(Some(awaited)) => {
                    plan.await_receiver((key, &set), run, wall, awaited);
                    delayed = Some(SetDelay::Receiver);
                }
                None if !removed.is_empty() => return Ok(Generation::Unsearched(removed)),
                _ => delayed = (!plan.is_applied).then_some(SetDelay::AllChanges),
            }
            let names = plan.dropped.iter().flatten();
            dropped.extend(names.map(|it| NamespacedName::new(key.name.namespace.as_str(), it.name.as_str())));
            let is_complete =
                plan.first.is_empty() && !plan.approves_previews && plan.writes.len() <= plan.written.len();
            plan.first.into_iter().try_for_each(|command| self.apply(command))?;
            self.write(plan.writes)?;
            self.write(plan.report)?;
            if is_complete {
                break;
            }
        }
        Ok(Generation::Stored { dropped, delayed })
    }

    /// Stores the targets of Applications, which releases those without a policy.
    pub(in crate::change_plan) fn store_targets(&mut self, changes: Vec<TargetChange>) -> Result<(), String> {
        let (mut plans, mut commands) =
            (Plans::new(&self.state, RolloutCause::Spec, PlanLimits::default()), Vec::new());
        for change in changes {
            let Some(record) = self.state.object(&ObjectKey::application(&change.application)) else { continue };
            let Some(planned) = change_to_propose(&self.state, record, change) else { continue };
            self.serial += 1;
            let uid = format!("planned-{}", self.serial);
            let name =
                |owner: &ObjectKey| (NamespacedName::new(owner.name.namespace.as_str(), uid.as_str()), uid.clone());
            commands.extend(plans.add(record, planned, name));
        }
        for command in commands.into_iter().chain(plans.finish()) {
            self.apply(command)?;
            while let Some(next) = proceed(&self.state) {
                self.apply(next)?;
            }
        }
        Ok(())
    }

    /// Runs the rollout rules until they wait for agents or users. Returns the comparisons and renders that they lack.
    pub(in crate::change_plan) fn advance_rollouts(
        &mut self,
        controller: &mut Controller,
        scopes: &BTreeSet<ScopeId>,
        (renders, calendar): (&Renders, &dyn Calendar),
    ) -> Result<Work, String> {
        let mut work = Work::default();
        for _ in 0..PASSES_MAX {
            let serial = Cell::new(self.serial);
            let new_uid = || format!("planned-{}", serial.replace(serial.get() + 1) + 1);
            work = controller.rehearse((&self.state, renders, calendar), scopes, &new_uid);
            self.serial = serial.get();
            if work.commands.is_empty() {
                break;
            }
            work.commands.drain(..).flatten().try_for_each(|command| self.apply(command))?;
        }
        Ok(work)
    }
}

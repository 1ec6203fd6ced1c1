//! Queues Applications whose new target needs a gated Rollout, starts Rollouts for them, and requeues those that a
//! Rollout did not update.

use std::{collections::BTreeMap, sync::Arc};

use rpds::RedBlackTreeMapSync;
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{Kind, LabelSelector, RolloutCause, RolloutMember, RolloutStep},
    status::HealthStatus,
};
use windlass_protocol::message::BundleRef;

use crate::{
    applications::has_automated_sync,
    apply::Transaction,
    command::Rejection,
    feature::Feature,
    gating::{MemberRole, Policy, PolicyIndex, StepCandidate, StepRules},
    legacy::{GatesRecord, Stage, lead::lead, state::UnchangedMemberEffect},
    state::{AssignmentRecord, ObjectKey, Origin, Owner, RolloutRecord},
};

impl Transaction {
    /// Returns the owner whose gated Rollouts deploy an Application, or `None` if its changes are deployed without
    /// gates.
    pub(in crate::legacy) fn gated_by(&mut self, application: &NamespacedName, cluster: &str) -> Option<Owner> {
        if !self.state.has(Feature::Policies) {
            return None;
        }
        let (governed, key) = (self.governed(), ObjectKey::application(application));
        let own = governed.follows(&key, self.state.object(&key)?, cluster).map(|(owner, _)| owner);
        // An Application stays gated while a running Rollout has yet to update it, even if its policy was removed.
        own.or_else(|| self.frozen_by(application).map(|_| key.into()))
    }

    /// Returns whether an Application follows a RolloutPolicy or the steps of its ApplicationSet.
    pub(in crate::legacy) fn is_governed(&mut self, application: &NamespacedName) -> bool {
        self.governed().of_application(&self.state, application).is_some()
    }

    /// Queues an Application for the next Rollout of `owner`.
    pub(in crate::legacy) fn await_rollout(&mut self, application: &NamespacedName, owner: Owner) {
        self.state.legacy.candidates.insert_mut(application.clone(), Arc::new(owner));
    }

    /// Starts a Rollout with all Applications of `owner` that are ready for one.
    pub(in crate::legacy) fn begin(
        &mut self,
        owner: &Owner,
        (name, uid): (&NamespacedName, &str),
        taken: &Digest,
    ) -> Result<(), Rejection> {
        let startable = self.state.startable(owner);
        let refuse = |why: &str| Rejection::Precondition(format!("{} {why}: plan again", owner.key));
        let first = startable.applications.first().ok_or_else(|| refuse("has nothing to release"))?;
        if startable.digest(&self.state) != *taken {
            return Err(refuse("has something else to release"));
        }
        if startable.applications.iter().any(|application| self.state.is_uncompared(application)) {
            return Err(refuse("has something that is yet to be compared with a failure"));
        }
        let policy = PolicyIndex::of(&self.state).policy_for(&self.state, first);
        let policy = policy.map_err(|why| Rejection::Precondition(why.to_string()))?;
        // The Applications that the replaced Rollouts did not update are queued again.
        startable.replaces.iter().for_each(|older| self.end_rollout_early(older, Stage::Superseded));
        let applications = self.state.startable(owner).applications;
        let members = self.state.members_of(owner);
        let objects = members.iter().filter_map(|name| self.state.object(&ObjectKey::application(name)));
        let added = PolicyIndex::of(&self.state).added(&self.state, &applications);
        let added = added.map_err(|why| Rejection::Precondition(why.to_string()))?;
        let by_itself =
            policy.updates_automatically() && added.iter().all(|(policy, _)| policy.updates_automatically());
        let (policy, added) = match by_itself && self.state.are_joining(owner, &applications) {
            true => (Policy::open(), Vec::new()),
            false => (policy.sized(objects.map(|object| &*object.labels)), added),
        };
        let (steps, rules, revision) = self.cohorts(owner, &policy, &added, &applications);
        let frozen = steps.iter().flat_map(|step| &step.members).map(|member| member.digest).collect();
        self.open_rollout(name, uid, (&owner.key, RolloutCause::Commit, revision), steps)?;
        let stage = rules.first().map_or(Stage::Releasing, GatesRecord::first_stage);
        let gates = GatesRecord {
            rules,
            repository: owner.repository.clone(),
            stage,
            next: 0,
            open: Default::default(),
            excused: Default::default(),
            calm_since: self.state.meta.now,
            failures: 0,
            is_promoted: false,
            opening: None,
            failed: Default::default(),
            decisions: Vec::new(),
            paused_by: String::new(),
            paused_at: Millis(0),
            reason: String::new(),
            frozen,
            unwell: self.unhealthy_applications(&applications),
            stalled: None,
        };
        self.save_progress(name, gates);
        for application in &applications {
            self.state.legacy.candidates.remove_mut(application);
            self.dirty_applications.insert(application.clone());
        }
        self.forget_finished(name, &owner.key);
        Ok(())
    }

    /// Returns the Applications that are currently not Healthy, with their health.
    fn unhealthy_applications(
        &self,
        applications: &[NamespacedName],
    ) -> RedBlackTreeMapSync<NamespacedName, HealthStatus> {
        let health = |name: &NamespacedName| Some(self.state.assignment(name)?.receipt.as_ref()?.health);
        let known = applications.iter().filter_map(|name| Some((name.clone(), health(name)?)));
        known.filter(|(_, health)| *health != HealthStatus::Healthy).collect()
    }

    fn cohorts(
        &self,
        owner: &Owner,
        policy: &Policy,
        added: &[(Policy, Vec<usize>)],
        applications: &[NamespacedName],
    ) -> (Vec<RolloutStep>, Vec<StepRules>, String) {
        let nothing = BTreeMap::new();
        let labels = |key: &ObjectKey| self.state.object(key).map(|record| &*record.labels);
        let witnesses = self.state.relevant_unchanged_members(owner, applications);
        let others = witnesses.iter().map(|(name, testimony)| {
            let role = match testimony {
                UnchangedMemberEffect::Doubtful => MemberRole::MustRecover,
                UnchangedMemberEffect::Held(why) => MemberRole::RolledBack(why),
                UnchangedMemberEffect::Missing(why) => MemberRole::Missing(why),
            };
            (name, role)
        });
        let changes = applications.iter().map(|name| {
            let is_sick = self.state.assignment(name).is_some_and(|record| {
                is_degraded_and_unverified(record) && !self.state.succeeded_with_preexisting_failures(name, record)
            });
            (name, if is_sick { MemberRole::MustRecover } else { MemberRole::Changes })
        });
        let known: Vec<_> =
            changes.chain(others).map(|(name, role)| (name, role, self.state.assignment(name))).collect();
        let members = known.iter().map(|(name, role, record)| {
            let cluster = record.and_then(|record| self.state.cluster(&record.cluster));
            let cluster = cluster.and_then(|cluster| labels(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str())));
            let is_healthy = |record: &AssignmentRecord| {
                record.receipt.as_ref().is_some_and(|receipt| receipt.health == HealthStatus::Healthy)
                    && self.state.silent(&record.cluster).is_none()
            };
            StepCandidate {
                cluster: cluster.unwrap_or(&nothing),
                application: labels(&ObjectKey::application(name)).unwrap_or(&nothing),
                is_healthy: record.is_some_and(|record| is_healthy(record)),
                role: *role,
            }
        });
        let exists = |selector: &LabelSelector| {
            let mut clusters = self.state.objects(Kind::Cluster, None);
            clusters.any(|(_, record)| selector.matches(|key| record.labels.get(key).map(String::as_str)))
        };
        let members: Vec<StepCandidate<'_>> = members.collect();
        let mut cohorts = policy.cohorts(&members, exists);
        added.iter().for_each(|(policy, named)| policy.add_to(&mut cohorts, &members, named));
        if applications.iter().any(|name| self.state.is_suspect(name)) {
            lead(&mut cohorts, &members);
        }
        let member = |index: usize| {
            let (name, _, record) = known.get(index)?;
            let record = (*record)?;
            Some(RolloutMember {
                application: (*name).clone(),
                cluster: record.cluster.clone(),
                digest: record.target.as_ref()?.digest,
                previous: record.released.as_ref().map(|bundle| bundle.digest),
            })
        };
        let step = |taken: Vec<usize>| {
            let mut members: Vec<RolloutMember> = taken.into_iter().filter_map(member).collect();
            members.sort_by(|a, b| a.application.cmp(&b.application));
            RolloutStep { members }
        };
        let (rules, steps): (Vec<_>, Vec<_>) = cohorts.into_iter().map(|(rules, taken)| (rules, step(taken))).unzip();
        let first = applications.first().and_then(|name| self.state.assignment(name)?.target.as_ref());
        (steps, rules, first.map(|target| target.revision.clone()).unwrap_or_default())
    }

    /// Ends a Rollout early in the given stage, and queues the Applications that it did not update for the next one.
    pub(in crate::legacy) fn end_rollout_early(&mut self, name: &NamespacedName, stage: Stage) {
        let (Some(gates), Some(rollout)) = (self.state.gates(name), self.state.rollout(name).cloned()) else { return };
        if gates.is_finished() {
            return;
        }
        let gates = GatesRecord { stage, frozen: Arc::default(), open: Default::default(), ..gates.clone() };
        for member in rollout.spec.steps.iter().flat_map(|step| &step.members) {
            let Some(record) = self.state.assignment(&member.application) else { continue };
            let target = record.target.as_ref().map(|target| target.digest);
            let owner = ObjectKey::application(&member.application);
            let is_held = target.is_some_and(|target| self.state.quarantine(&owner, &target).is_some());
            if !is_held && target != record.released.as_ref().map(|released| released.digest) {
                self.requeue_application(&member.application, &rollout);
            }
        }
        self.save_progress(name, gates);
    }

    /// Handles the deletion of an ApplicationSet. Its Rollouts end, and each remaining Application follows its
    /// project's rollout policy or its own sync policy.
    pub(in crate::legacy) fn disown(&mut self, set: &ObjectKey) {
        if !self.state.has(Feature::Policies) {
            return;
        }
        let is_its =
            |rollout: &RolloutRecord| rollout.spec.owner == set.name && rollout.spec.owner_kind == set.kind.info().name;
        let running = self.state.gated().filter(|(_, _, rollout)| is_its(rollout));
        let running: Vec<NamespacedName> = running.map(|(name, ..)| name.clone()).collect();
        running.iter().for_each(|name| self.end_rollout_early(name, Stage::Superseded));
        let waiting = self.state.candidates().filter(|(_, owner)| owner.key == *set);
        let waiting: Vec<NamespacedName> = waiting.map(|(application, _)| application.clone()).collect();
        for application in waiting {
            self.state.legacy.candidates.remove_mut(&application);
            let Some(record) = self.state.assignment(&application).cloned() else { continue };
            let key = ObjectKey::application(&application);
            let of_project = self.gated_by(&application, &record.cluster);
            let object = self.state.object(&key);
            let goes_too = object.is_none_or(|object| self.state.goes_with_its_set(&key, object));
            if let Some(project) = of_project.filter(|owner| owner.key.kind == Kind::AppProject) {
                self.await_rollout(&application, project);
            } else if goes_too || object.is_some_and(|object| has_automated_sync(&object.value())) {
                self.await_rollout(&application, key.into());
            } else if let Some(target) = record.target.clone() {
                // The next manual sync deploys this target. No sync is started here.
                let mut record = (*record).clone();
                // Self-heal and pruning were enabled only by the ApplicationSet's steps.
                record.policy_mut().automated = None;
                self.release_bundle(&application, &mut record, target, None);
                self.put_assignment(&application, record);
            }
        }
    }

    /// Queues an Application that a Rollout did not update for the next Rollout of its current owner.
    pub(in crate::legacy) fn requeue_application(&mut self, application: &NamespacedName, rollout: &RolloutRecord) {
        let set = ObjectKey { kind: Kind::ApplicationSet, name: rollout.spec.owner.clone() };
        let is_of_set = rollout.spec.owner_kind == set.kind.info().name;
        let owner = if is_of_set { set.into() } else { self.owner_of(application) };
        self.await_rollout(application, owner);
    }

    /// Moves a queued Application to another owner if a write to it or to its project has changed which project's
    /// policy applies.
    pub(in crate::legacy) fn reassign(&mut self, application: &NamespacedName) {
        let Some(before) = self.state.legacy.candidates.get(application).cloned() else { return };
        let owner = self.owner_of(application);
        let is_projects = |owner: &Owner| owner.key.kind == Kind::AppProject;
        if owner != *before && (is_projects(&owner) || is_projects(&before)) {
            self.await_rollout(application, owner);
            self.dirty_applications.insert(application.clone());
        }
    }

    /// Reevaluates the owner of every queued Application. Called after a project is written, because its policy may
    /// have changed.
    pub(in crate::legacy) fn reassign_all(&mut self) {
        let waiting: Vec<NamespacedName> = self.state.candidates().map(|(name, _)| name.clone()).collect();
        waiting.iter().for_each(|application| self.reassign(application));
    }

    /// Returns the owner whose Rollouts deploy an Application. Without a policy, that is the Application itself. If its
    /// project was deleted, that project is returned, which blocks the change.
    fn owner_of(&mut self, application: &NamespacedName) -> Owner {
        if let Some((owner, _)) = self.governed().of_application(&self.state, application) {
            return owner;
        }
        let project =
            self.state.origin(application).map(|origin| Origin::owner(origin, self.state.control_namespace()));
        let gone = project.filter(|project| self.state.object(&project.key).is_none());
        gone.unwrap_or_else(|| ObjectKey::application(application).into())
    }

    /// Returns the running Rollout that includes an Application but has not updated it yet.
    pub(in crate::legacy) fn frozen_by(&self, application: &NamespacedName) -> Option<NamespacedName> {
        let mut frozen = self.state.gated().filter(|(name, gates, rollout)| {
            !matches!(gates.stage, Stage::Returning)
                && rollout.has(application)
                && self.state.assignment(application).is_some_and(|record| record.rollout.as_ref() != Some(name))
        });
        frozen.next().map(|(name, ..)| name.clone())
    }
}

/// Returns whether an Application is Degraded on a bundle that was never verified, as after an aborted Rollout. It is
/// already broken, so the next Rollout updates it first.
fn is_degraded_and_unverified(record: &AssignmentRecord) -> bool {
    let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
    let is_unproven = record.last_good.is_some() && digest(&record.last_good) != digest(&record.released);
    is_unproven && record.receipt.as_ref().is_some_and(|receipt| receipt.health == HealthStatus::Degraded)
}

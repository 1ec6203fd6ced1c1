//! Decides which waiting Applications can start a Rollout, and explains why the remaining ones cannot.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_model::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::HealthStatus,
};

use super::quarantine::BY_ROLLOUT;
use crate::{
    applications::is_skipped,
    gating::Rolling,
    legacy::{GatesRecord, Stage},
    state::{MemberState, ObjectKey, ObjectRecord, Owner, QuarantineRecord, RolloutRecord, State, TriedOutcome},
};

/// The content of the next Rollout that an owner could start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Startable {
    /// The Applications that the new Rollout would include.
    pub applications: Vec<NamespacedName>,
    /// The running Rollouts that the new one would supersede.
    pub replaces: Vec<NamespacedName>,
}

impl Startable {
    /// Returns a hash of the Applications and their targets, which `apply` uses to detect an outdated proposal.
    pub(crate) fn digest(&self, state: &State) -> Digest {
        let mut text = Vec::new();
        for application in &self.applications {
            let target = state.assignment(application).and_then(|record| record.target.as_ref());
            text.extend_from_slice(application.to_string().as_bytes());
            text.push(0);
            text.extend_from_slice(&target.map(|target| target.digest.0).unwrap_or_default());
        }
        Digest::of(&text)
    }
}

impl State {
    /// Returns the Applications whose target is waiting for a Rollout, each with the owner of that future Rollout.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (&NamespacedName, &Owner)> {
        self.legacy.candidates.iter().map(|(name, owner)| (name, &**owner))
    }

    /// Returns what a new Rollout of `owner` would include.
    ///
    /// A Rollout that is making progress must finish first. One that is waiting for a user is superseded, so that a fix
    /// does not have to wait for approval of the broken change.
    pub(crate) fn startable(&self, owner: &Owner) -> Startable {
        // An owner that is being deleted starts no Rollouts.
        if self.object(&owner.key).is_none_or(|record| record.deleting || self.goes_with_its_set(&owner.key, record)) {
            return Startable::default();
        }
        let own = self.candidates().filter(|(_, of)| *of == owner).map(|(application, _)| application);
        let own: Vec<&NamespacedName> = own.filter(|application| self.is_waiting(application)).collect();
        // An Application that changed its owner may still be in a Rollout of the previous owner.
        let concerns = |rollout: &RolloutRecord| own.iter().any(|application| rollout.has(application));
        let running: Vec<_> =
            self.gated().filter(|(_, gates, rollout)| owner.has(Some(gates), rollout) || concerns(rollout)).collect();
        let is_held = self.pause_of(owner).is_some();
        let rolling = self.rolling(&owner.key);
        // An Application that was rendered late waits for the Rollout of its commit. An ApplicationSet's steps apply to
        // all of its Applications.
        let in_way = |application: &NamespacedName| {
            running.iter().any(|(_, gates, rollout)| {
                let is_own = owner.has(Some(gates), rollout);
                let is_same = is_own && self.revision(application) == Some(rollout.spec.revision.as_str());
                // A second Rollout of the same commit would bypass the approval or window that the first is waiting
                // for.
                let is_late =
                    matches!(gates.stage, Stage::Approval | Stage::Window) && is_same && !rollout.has(application);
                let holds = (is_own && rolling.is_some()) || is_same || rollout.has(application);
                is_late || (holds && !gates.gives_way_to(rollout, self.revision(application)))
            })
        };
        // No Application gets a commit while others that need it, possibly in earlier steps, are still in another
        // Rollout.
        let busy = own.iter().filter(|application| in_way(application));
        let awaited: BTreeSet<&str> = busy.filter_map(|application| self.revision(application)).collect();
        let is_ahead = |application: &NamespacedName| self.revision(application).is_some_and(|it| awaited.contains(it));
        let condemned = self.rolled_back_bundles(owner);
        let applications: Vec<_> = own
            .iter()
            .copied()
            .filter(|application| !is_held && !in_way(application) && !is_ahead(application))
            .filter(|application| !self.is_lost(application) && self.has_step(rolling.as_ref(), application))
            .filter(|application| self.matching_quarantine(&condemned, application).is_none())
            .collect();
        let followers = self.followers(owner, &applications);
        let applications: Vec<_> = applications.into_iter().filter(|it| !followers.contains(*it)).collect();
        // Unreachable Applications cannot start a Rollout on their own, but they are included if one starts.
        let first = applications.iter().copied().find(|application| self.is_reachable(application));
        let Some(first) = first.filter(|_| !self.is_being_read(owner, &applications)) else {
            return Startable::default();
        };
        // A project's Rollout covers one commit, because a canary on an older commit does not verify a newer one.
        let is_shared = |application: &&NamespacedName| {
            owner.key.kind != Kind::AppProject || self.revision(application) == self.revision(first)
        };
        let applications: Vec<_> = applications.into_iter().filter(is_shared).collect();
        // The Application that was blocking a step may be available now.
        let is_blocked = |gates: &GatesRecord, rollout: &RolloutRecord| {
            gates.stage == Stage::Halted && gates.rule(rollout.step).is_some_and(|rules| !rules.blocked_by.is_empty())
        };
        let replaced = running.iter().filter(|(_, gates, rollout)| {
            let has_any = || applications.iter().any(|one| rollout.has(one));
            let makes_room = owner.has(Some(gates), rollout) && (rolling.is_some() || is_blocked(gates, rollout));
            let gives_way = applications.iter().any(|one| gates.gives_way_to(rollout, self.revision(one)));
            gives_way && (makes_room || has_any())
        });
        let replaces = replaced.map(|(name, ..)| (*name).clone()).collect();
        Startable { replaces, applications: applications.into_iter().cloned().collect() }
    }

    /// Returns the Applications that share commits with `first`, directly or indirectly, because they follow the same
    /// branch or have the same target revision.
    fn alike<'a>(&self, first: &'a NamespacedName, applications: Vec<&'a NamespacedName>) -> Vec<&'a NamespacedName> {
        let place = |application: &NamespacedName| {
            let reference = self.origin(application).map(|origin| origin.reference).unwrap_or_default();
            (reference, self.revision(application).unwrap_or_default())
        };
        let mut others: Vec<_> =
            applications.into_iter().map(|application| (place(application), application)).collect();
        let (mut references, mut revisions) = (BTreeSet::new(), BTreeSet::new());
        let mut found = vec![(place(first), first)];
        let mut alike = Vec::new();
        // Each iteration either finds another branch or ends the loop.
        while !found.is_empty() {
            for ((reference, revision), _) in found {
                references.insert(reference);
                revisions.extend(Some(revision).filter(|revision| !revision.is_empty()));
            }
            found = others
                .extract_if(.., |((reference, revision), _)| {
                    references.contains(reference) || revisions.contains(revision)
                })
                .collect();
            alike.extend(found.iter().map(|(_, application)| *application));
        }
        alike.sort();
        alike
    }

    /// Returns the commit of an Application's target.
    fn revision(&self, application: &NamespacedName) -> Option<&str> {
        self.assignment(application).and_then(|record| Some(record.target.as_ref()?.revision.as_str()))
    }

    /// Returns whether a first install must wait for other Applications of the owner to be rendered. Otherwise the
    /// first one to be rendered would become the canary.
    fn is_being_read(&self, owner: &Owner, applications: &[&NamespacedName]) -> bool {
        let has_released = |name: &&NamespacedName| self.assignment(name).is_some_and(|it| it.released.is_some());
        // A newly added Application must not delay Applications that are already deployed.
        owner.key.kind != Kind::Application
            && !applications.iter().any(has_released)
            && self.members_of(owner).iter().any(|name| {
                let object = self.object(&ObjectKey::application(name)).filter(|object| !object.deleting);
                let has_target = self.assignment(name).is_some_and(|record| record.target.is_some());
                // An Application that cannot be rendered has an error condition.
                let is_read = has_target || self.tried(name).is_some();
                !is_read && object.is_some_and(|it| !has_error_condition(it) && !is_skipped(it))
            })
    }

    /// Returns whether an Application is owned by a deleted ApplicationSet, and is therefore about to be deleted too.
    pub fn goes_with_its_set(&self, key: &ObjectKey, record: &ObjectRecord) -> bool {
        let is_there = |uid: &String| {
            let mut sets = self.objects(Kind::ApplicationSet, Some(&key.name.namespace));
            sets.any(|(_, set)| set.uid == *uid)
        };
        key.kind == Kind::Application && !record.owners.is_empty() && !record.owners.iter().any(is_there)
    }

    /// Returns the RollingSync steps of an ApplicationSet, if it has any and they are valid.
    fn rolling(&self, owner: &ObjectKey) -> Option<Rolling> {
        Rolling::of(self.object(owner)?).ok().flatten().filter(Rolling::has_steps)
    }

    /// Returns whether a RollingSync step matches an Application, or true if there are no steps. An unmatched
    /// Application is not synced automatically and does not block others.
    pub(super) fn has_step(&self, rolling: Option<&Rolling>, application: &NamespacedName) -> bool {
        let Some(rolling) = rolling else { return true };
        let record = self.object(&ObjectKey::application(application));
        record.is_some_and(|record| rolling.step(&record.labels).is_some())
    }

    fn is_reachable(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| self.silent(&record.cluster).is_none())
    }

    /// Returns whether an Application's cluster has been disconnected for so long that Rollouts exclude it.
    fn is_lost(&self, application: &NamespacedName) -> bool {
        let cluster = self.assignment(application).map(|record| record.cluster.as_str()).unwrap_or_default();
        self.silent(cluster).is_some_and(|silence| silence.since.plus(LOST) < self.meta.wall)
    }

    /// Returns the bundles that an owner's Rollouts rolled back, or did not deploy everywhere because they were
    /// aborted.
    fn rolled_back_bundles(&self, owner: &Owner) -> Vec<(Digest, &QuarantineRecord)> {
        let held = self.quarantined.iter().filter(|(_, record)| !record.is_partial);
        let by_rollout = held.filter(|(_, record)| record.by.starts_with(BY_ROLLOUT));
        // A failed bundle that is no longer the Application's target does not block other Applications.
        let target = |key: &ObjectKey| Some(self.assignment(&key.name)?.target.as_ref()?.digest);
        let held: Vec<_> = by_rollout.filter(|((key, digest), _)| target(key) == Some(*digest)).collect();
        if held.is_empty() {
            return Vec::new();
        }
        let members: BTreeSet<NamespacedName> = self.members_of(owner).into_iter().collect();
        let own = held.into_iter().filter(|((key, _), _)| members.contains(&key.name));
        own.map(|((_, digest), record)| (*digest, &**record)).collect()
    }

    /// Returns the quarantine record of another Application if this one would get the same bundle or commit. That
    /// affects Applications that are new or were unreachable.
    fn matching_quarantine<'a>(
        &self,
        condemned: &[(Digest, &'a QuarantineRecord)],
        application: &NamespacedName,
    ) -> Option<&'a QuarantineRecord> {
        let target = self.assignment(application)?.target.as_ref()?;
        let mut same = condemned.iter().filter(|(digest, QuarantineRecord { revision, .. })| {
            *digest == target.digest || (!revision.is_empty() && *revision == target.revision)
        });
        same.next().map(|(_, record)| *record)
    }

    /// Returns the owner's Applications that get no new bundle but still affect whether the `changing` ones may be
    /// updated.
    pub(in crate::legacy) fn relevant_unchanged_members(
        &self,
        owner: &Owner,
        changing: &[NamespacedName],
    ) -> Vec<(NamespacedName, UnchangedMemberEffect)> {
        let revision = changing.iter().find_map(|name| Some(self.assignment(name)?.target.as_ref()?.revision.clone()));
        let members = self.members_of(owner);
        let members = match changing.first().filter(|_| owner.key.kind == Kind::AppProject) {
            Some(first) => self.alike(first, members.iter().collect()),
            None => members.iter().collect(),
        };
        let changing: BTreeSet<&NamespacedName> = changing.iter().collect();
        let others = members.into_iter().filter(|application| !changing.contains(application));
        others
            .filter_map(|name| Some((name.clone(), self.unchanged_member_effect(name, revision.as_deref())?)))
            .collect()
    }

    /// Returns how an Application without a new bundle affects the rollout of `revision`, or `None` if it does not.
    fn unchanged_member_effect(
        &self,
        application: &NamespacedName,
        revision: Option<&str>,
    ) -> Option<UnchangedMemberEffect> {
        let key = ObjectKey::application(application);
        let object = self.object(&key).filter(|object| !object.deleting && !is_skipped(object))?;
        let tried = self.tried(application).filter(|tried| tried.uid == object.uid);
        if tried.is_some_and(|it| it.outcome == TriedOutcome::Failed && Some(it.revision.as_str()) == revision) {
            return Some(UnchangedMemberEffect::Missing(format!("the commit gives {application} no manifests")));
        }
        let known = self.assignment(application).and_then(|record| Some((record, record.target.as_ref()?)));
        let Some((record, target)) = known else {
            return Some(UnchangedMemberEffect::Missing(format!("{application} has no manifests yet")));
        };
        if let Some(held) = self.quarantine(&key, &target.digest).filter(|held| held.by.starts_with(BY_ROLLOUT)) {
            let what = if held.is_left_out { "was left out of" } else { "went back from" };
            return Some(UnchangedMemberEffect::Held(format!("{application} {what} commit {}", held.revision)));
        }
        let runs_target = record.released.as_ref().is_some_and(|released| released.digest == target.digest);
        let has_ended =
            |name| self.gates(name).is_some_and(|it| matches!(it.stage, Stage::Superseded | Stage::Aborted));
        let is_good = record.last_good.as_ref().is_some_and(|good| good.digest == target.digest);
        // When the same commit is rolled out again, Applications that already have it must be verified again.
        let begins_anew = Some(target.revision.as_str()) == revision && record.rollout.as_ref().is_some_and(has_ended);
        if runs_target && begins_anew && !is_good {
            return Some(UnchangedMemberEffect::Doubtful);
        }
        let stands = record.rollout.as_ref().and_then(|name| self.rollout(name)?.done.get(application));
        let gates = record.rollout.as_ref().and_then(|name| self.gates(name));
        // The Application's Rollout ended before the Application had an outcome.
        let is_left =
            stands.is_none() && gates.is_some_and(|gates| matches!(gates.stage, Stage::Superseded | Stage::Aborted));
        let is_doubtful = runs_target && (is_left || stands == Some(MemberState::Failed));
        // Check the applied bundle too: after a failed sync, the previous bundle may still be Healthy.
        let is_healthy = record
            .receipt
            .as_ref()
            .is_some_and(|receipt| receipt.applied == Some(target.digest) && receipt.health == HealthStatus::Healthy);
        (is_doubtful && !is_healthy && !self.succeeded_with_preexisting_failures(application, record))
            .then_some(UnchangedMemberEffect::Doubtful)
    }
}

/// The way in which an Application without a new bundle affects a new Rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::legacy) enum UnchangedMemberEffect {
    /// The Application has failed on its current bundle, or has not been verified on it.
    Doubtful,
    /// The Application's newest commit is quarantined. The string is the message for users.
    Held(String),
    /// The Application has no manifests for the change. The string is the message for users.
    Missing(String),
}
/// The time after which a disconnected cluster is excluded from new Rollouts until it reconnects.
const LOST: Millis = Millis::from_secs(86_400);

/// Returns whether an Application has an error condition. As in Argo CD, the type of such a condition ends in `Error`.
fn has_error_condition(application: &ObjectRecord) -> bool {
    let value = application.value();
    ApplicationStatus::of(&value).conditions().any(|condition| condition.kind().ends_with("Error"))
}

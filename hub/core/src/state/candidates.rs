//! Applications that wait for a Rollout: which may begin one, and why the others wait.

use std::{collections::BTreeSet, sync::Arc};

use windlass_protocol::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
    message::BundleRef,
    resource::{Decision, Kind},
    status::HealthStatus,
    time::Millis,
};

use super::{
    GatesRecord, MemberState, ObjectKey, ObjectRecord, Owner, QuarantineRecord, RolloutRecord, Stage, State,
    TriedOutcome, Wait,
};
use crate::{
    gating::{Governed, Rolling},
    rules,
};

/// What an owner may release next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Startable {
    /// Applications for a new Rollout.
    pub applications: Vec<NamespacedName>,
    /// Rollouts whose place it takes.
    pub replaces: Vec<NamespacedName>,
}

impl Startable {
    /// Tells one set of applications and targets from another.
    #[must_use]
    pub fn digest(&self, state: &State) -> Digest {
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
    /// Applications whose target waits for a Rollout, with its owner.
    pub fn candidates(&self) -> impl Iterator<Item = (&NamespacedName, &Owner)> {
        self.candidates.iter().map(|(name, owner)| (name, &**owner))
    }

    /// What a new Rollout of an owner would take. A Rollout that is on its way is finished first; one that waits for a person makes
    /// room, so that a mend need not wait for the approval of what it mends.
    #[must_use]
    pub fn startable(&self, owner: &Owner) -> Startable {
        // Who deletes deploys nothing.
        if self.object(&owner.key).is_none_or(|record| record.deleting || self.goes_with_its_set(&owner.key, record)) {
            return Startable::default();
        }
        let own = self.candidates().filter(|(_, of)| *of == owner).map(|(application, _)| application);
        let own: Vec<&NamespacedName> = own.filter(|application| self.is_waiting(application)).collect();
        // Who came from another owner may be on its way there.
        let concerns = |rollout: &RolloutRecord| own.iter().any(|application| rollout.has(application));
        let running: Vec<_> =
            self.gated().filter(|(_, gates, rollout)| owner.has(Some(gates), rollout) || concerns(rollout)).collect();
        let is_held = self.pause_of(owner).is_some();
        let rolling = self.rolling(&owner.key);
        // What came late of one commit follows the others; the steps of a set hold for all that it made.
        let in_way = |application: &NamespacedName| {
            running.iter().any(|(_, gates, rollout)| {
                let is_own = owner.has(Some(gates), rollout);
                let is_same = is_own && self.revision(application) == Some(rollout.spec.revision.as_str());
                // Beside one that waits for an approval or a window, a second one of the same commit would get it.
                let is_late =
                    matches!(gates.stage, Stage::Approval | Stage::Window) && is_same && !rollout.has(application);
                let holds = is_own && rolling.is_some() || is_same || rollout.has(application);
                is_late || holds && !gates.gives_way_to(rollout, self.revision(application))
            })
        };
        // Who is free does not get a commit before those in the steps ahead that are still busy with another one.
        let busy = own.iter().filter(|application| in_way(application));
        let awaited: BTreeSet<&str> = busy.filter_map(|application| self.revision(application)).collect();
        let is_ahead = |application: &NamespacedName| self.revision(application).is_some_and(|it| awaited.contains(it));
        let condemned = self.condemned(owner);
        let applications: Vec<_> = own
            .iter()
            .copied()
            .filter(|application| !is_held && !in_way(application) && !is_ahead(application))
            .filter(|application| !self.is_lost(application) && self.has_step(rolling.as_ref(), application))
            .filter(|application| self.condemnation(&condemned, application).is_none())
            .collect();
        let followers = self.followers(owner, &applications);
        let applications: Vec<_> = applications.into_iter().filter(|it| !followers.contains(*it)).collect();
        // Who is away alone begins nothing, but has its step where others begin.
        let first = applications.iter().copied().find(|application| self.is_reachable(application));
        let Some(first) = first.filter(|_| !self.is_being_read(owner, &applications)) else {
            return Startable::default();
        };
        // A canary with an older commit proves nothing of a newer one that has reached some others.
        let is_shared = |application: &&NamespacedName| {
            owner.key.kind != Kind::AppProject || self.revision(application) == self.revision(first)
        };
        let applications: Vec<_> = applications.into_iter().filter(is_shared).collect();
        // Who was missing may be there now.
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

    /// Of what people write into one project from one repository, those that share their commits with `first`: they follow the same branch,
    /// or another one that names the same commit.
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
        // Each round finds another branch, or is the last.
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

    /// The commit of an Application's target.
    fn revision(&self, application: &NamespacedName) -> Option<&str> {
        self.assignment(application).and_then(|record| Some(record.target.as_ref()?.revision.as_str()))
    }

    /// Whether nobody knows yet what some Applications want that came with these: who is read first is not to be the first step.
    fn is_being_read(&self, owner: &Owner, applications: &[&NamespacedName]) -> bool {
        let has_released = |name: &&NamespacedName| self.assignment(name).is_some_and(|it| it.released.is_some());
        // One that joins holds nobody who runs something.
        owner.key.kind != Kind::Application
            && !applications.iter().any(has_released)
            && self.members_of(owner).iter().any(|name| {
                let object = self.object(&ObjectKey::application(name)).filter(|object| !object.deleting);
                let has_target = self.assignment(name).is_some_and(|record| record.target.is_some());
                // What cannot be read says so.
                let is_read = has_target || self.tried(name).is_some();
                !is_read && object.is_some_and(|it| !says_error(it) && !rules::is_skipped(it))
            })
    }

    /// Whether an Application names an ApplicationSet as its owner that is gone: it is about to follow.
    pub(crate) fn goes_with_its_set(&self, key: &ObjectKey, record: &ObjectRecord) -> bool {
        let is_there = |uid: &String| {
            let mut sets = self.objects(Kind::ApplicationSet, Some(&key.name.namespace));
            sets.any(|(_, set)| set.uid == *uid)
        };
        key.kind == Kind::Application && !record.owners.is_empty() && !record.owners.iter().any(is_there)
    }

    /// Why the target of an Application is not released yet, after the words "commit X".
    #[must_use]
    pub fn why_waiting(&self, application: &NamespacedName) -> String {
        let known = self.gated().find(|(_, _, rollout)| rollout.has(application)).map(|(name, ..)| name);
        if !self.candidates.contains_key(application) {
            let Some(name) = known else {
                return format!("waits for a sync by hand: `windlass app sync {application}`");
            };
            return format!("waits for its step in rollout {name}{}", self.hint(name, application));
        }
        let governed = Governed::of(self);
        let owner = governed.of_application(self, application).map(|(owner, _)| owner);
        let rolling = owner.as_ref().and_then(|owner| self.rolling(&owner.key));
        if !self.has_step(rolling.as_ref(), application) {
            return format!(
                "is synced by nobody, since no step of spec.strategy.rollingSync takes the Application: `windlass app sync {application}` \
                 deploys it"
            );
        }
        let condemned = owner.map(|owner| self.condemned(&owner)).unwrap_or_default();
        if let Some(held @ QuarantineRecord { revision, is_left_out, repeats, .. }) =
            self.condemnation(&condemned, application)
        {
            let what = if *is_left_out { "a person ended the rollout of" } else { "others went back from" };
            let rollout = held.rollout().filter(|name| self.refusal(name, Decision::Retry).is_none());
            let way = match rollout {
                Some(name) => format!("windlass rollout retry {name}"),
                None => format!("windlass app sync {application}"),
            };
            let failed = match repeats {
                Some(failed) => format!("{}, and this one still has all that it changed", failed.revision),
                None => revision.clone(),
            };
            return format!("is held: {what} commit {failed}. A commit that changes it, or `{way}`, ends that");
        }
        if let Some(obstacle) = self.obstacle(&governed, application) {
            return format!("is held: {obstacle}");
        }
        let is_follower = |owner: &Arc<Owner>| self.followers(owner, &[application]).contains(application);
        if self.candidates.get(application).is_some_and(is_follower) {
            return "waits for the others of its set, which have yet to prove what comes from this path".to_owned();
        }
        match (known, self.ahead_of(application)) {
            (Some(name), _) => format!("waits for the end of rollout {name}"),
            (None, Some(name)) => {
                format!("waits for the end of rollout {name}, which has others that wait for the same commit")
            }
            (None, None) => "waits for its rollout to begin".to_owned(),
        }
    }

    /// Why no Rollout can take what an Application waits for, if its project, its policy or a pause between two of them is the reason.
    pub(super) fn obstacle(&self, governed: &Governed, application: &NamespacedName) -> Option<Wait> {
        let owner = self.candidates.get(application);
        if let Some((name, gates)) = owner.and_then(|owner| self.pause_of(owner)).filter(|(_, gates)| gates.is_over()) {
            let wait = Wait::new(format!("{} has paused its rollouts", gates.paused_by));
            return Some(wait.offer(self, name, Decision::Resume, ""));
        }
        let project = owner.map(|owner| &owner.key).filter(|key| key.kind == Kind::AppProject);
        match project.filter(|key| self.object(key).is_none_or(|object| object.deleting)) {
            Some(project) => Some(Wait::new(format!("{project} is not there"))),
            None => governed.policy_for(self, application).err(),
        }
    }

    /// The Rollout that others are busy with who wait for the same commit.
    fn ahead_of(&self, application: &NamespacedName) -> Option<&NamespacedName> {
        let revision = self.revision(application);
        let waits = |other: &NamespacedName| self.candidates.contains_key(other) && self.revision(other) == revision;
        let is_ahead = |gates: &GatesRecord, rollout: &RolloutRecord| {
            let mut members = rollout.spec.steps.iter().flat_map(|step| &step.members);
            !gates.gives_way_to(rollout, revision) && members.any(|member| waits(&member.application))
        };
        self.gated().find(|(_, gates, rollout)| is_ahead(gates, rollout)).map(|(name, ..)| name)
    }

    /// What a member can be told beside the name of its Rollout: the command that releases it, where a person has to.
    fn hint(&self, name: &NamespacedName, application: &NamespacedName) -> String {
        let (Some(gates), Some(rollout)) = (self.gates(name), self.rollout(name)) else { return String::new() };
        let step = rollout.step_of(application);
        let rules = step.filter(|step| *step == rollout.step).and_then(|step| gates.rule(step));
        match (gates.stage, rules) {
            _ if !gates.paused_by.is_empty() => {
                format!(", which {} has paused: `windlass rollout resume {name}`", gates.paused_by)
            }
            (Stage::Approval, Some(_)) => format!(", which waits for an approval: `windlass rollout approve {name}`"),
            (Stage::Releasing, Some(rules)) if rules.max_update == Some(0) => {
                format!(", which releases nobody by itself: `windlass app sync {application}`")
            }
            _ => format!(": `windlass rollout explain {name}` says more"),
        }
    }

    /// The steps of an ApplicationSet, if it has any and they can be read.
    fn rolling(&self, owner: &ObjectKey) -> Option<Rolling> {
        Rolling::of(self.object(owner)?).ok().flatten().filter(Rolling::has_steps)
    }

    /// Whether a step takes an Application, where its set has steps: the others are synced by nobody, and hold nobody.
    pub(super) fn has_step(&self, rolling: Option<&Rolling>, application: &NamespacedName) -> bool {
        let Some(rolling) = rolling else { return true };
        let record = self.object(&ObjectKey::application(application));
        record.is_some_and(|record| rolling.step(&record.labels).is_some())
    }

    /// Whether an Application runs something else than its target, and has not gone back from that.
    pub(crate) fn is_waiting(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| {
            let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|it| it.digest);
            let key = ObjectKey::application(application);
            let is_held = digest(&record.target).is_some_and(|target| self.quarantine(&key, &target).is_some());
            digest(&record.target) != digest(&record.released) && !is_held
        })
    }

    fn is_reachable(&self, application: &NamespacedName) -> bool {
        self.assignment(application).is_some_and(|record| self.silent(&record.cluster).is_none())
    }

    /// Whether nobody has heard of its cluster for so long that nobody waits for it.
    fn is_lost(&self, application: &NamespacedName) -> bool {
        let cluster = self.assignment(application).map(|record| record.cluster.as_str()).unwrap_or_default();
        self.silent(cluster).is_some_and(|silence| silence.since.plus(LOST) < self.meta.wall)
    }

    /// Bundles that Rollouts of an owner went back from, or were ended before they came everywhere.
    fn condemned(&self, owner: &Owner) -> Vec<(Digest, &QuarantineRecord)> {
        let held = self.quarantined.iter().filter(|(_, record)| !record.is_partial);
        let by_rollout = held.filter(|(_, record)| record.by.starts_with(BY_ROLLOUT));
        // Failures that Git has left behind hold only who gets them again.
        let target = |key: &ObjectKey| Some(self.assignment(&key.name)?.target.as_ref()?.digest);
        let held: Vec<_> = by_rollout.filter(|((key, digest), _)| target(key) == Some(*digest)).collect();
        if held.is_empty() {
            return Vec::new();
        }
        let members: BTreeSet<NamespacedName> = self.members_of(owner).into_iter().collect();
        let own = held.into_iter().filter(|((key, _), _)| members.contains(&key.name));
        own.map(|((_, digest), record)| (*digest, &**record)).collect()
    }

    /// What others went back from, if an Application would get it now: one that is new, or was away.
    fn condemnation<'a>(
        &self,
        condemned: &[(Digest, &'a QuarantineRecord)],
        application: &NamespacedName,
    ) -> Option<&'a QuarantineRecord> {
        let target = self.assignment(application)?.target.as_ref()?;
        let mut same = condemned.iter().filter(|(digest, QuarantineRecord { revision, .. })| {
            *digest == target.digest || !revision.is_empty() && *revision == target.revision
        });
        same.next().map(|(_, record)| *record)
    }

    /// Members of an owner that get nothing new, and yet decide whether others do.
    pub(crate) fn witnesses(&self, owner: &Owner, changing: &[NamespacedName]) -> Vec<(NamespacedName, Testimony)> {
        let revision = changing.iter().find_map(|name| Some(self.assignment(name)?.target.as_ref()?.revision.clone()));
        let members = self.members_of(owner);
        let members = match changing.first().filter(|_| owner.key.kind == Kind::AppProject) {
            Some(first) => self.alike(first, members.iter().collect()),
            None => members.iter().collect(),
        };
        let changing: BTreeSet<&NamespacedName> = changing.iter().collect();
        let others = members.into_iter().filter(|application| !changing.contains(application));
        others.filter_map(|name| Some((name.clone(), self.testimony(name, revision.as_deref())?))).collect()
    }

    /// What an Application that gets nothing new says about a commit that others get.
    fn testimony(&self, application: &NamespacedName, revision: Option<&str>) -> Option<Testimony> {
        let key = ObjectKey::application(application);
        let object = self.object(&key).filter(|object| !object.deleting && !rules::is_skipped(object))?;
        let tried = self.tried(application).filter(|tried| tried.uid == object.uid);
        if tried.is_some_and(|it| it.outcome == TriedOutcome::Failed && Some(it.revision.as_str()) == revision) {
            return Some(Testimony::Missing(format!("the commit gives {application} no manifests")));
        }
        let known = self.assignment(application).and_then(|record| Some((record, record.target.as_ref()?)));
        let Some((record, target)) = known else {
            return Some(Testimony::Missing(format!("{application} has no manifests yet")));
        };
        if let Some(held) = self.quarantine(&key, &target.digest).filter(|held| held.by.starts_with(BY_ROLLOUT)) {
            let what = if held.is_left_out { "was left out of" } else { "went back from" };
            return Some(Testimony::Held(format!("{application} {what} commit {}", held.revision)));
        }
        let runs_target = record.released.as_ref().is_some_and(|released| released.digest == target.digest);
        let has_ended =
            |name| self.gates(name).is_some_and(|it| matches!(it.stage, Stage::Superseded | Stage::Aborted));
        let is_good = record.last_good.as_ref().is_some_and(|good| good.digest == target.digest);
        // The same commit begins anew, so that who has got it already has to prove it anew.
        let begins_anew = Some(target.revision.as_str()) == revision && record.rollout.as_ref().is_some_and(has_ended);
        if runs_target && begins_anew && !is_good {
            return Some(Testimony::Doubtful);
        }
        let stands = record.rollout.as_ref().and_then(|name| self.rollout(name)?.done.get(application));
        let gates = record.rollout.as_ref().and_then(|name| self.gates(name));
        // Its Rollout ended before anything was known.
        let is_left =
            stands.is_none() && gates.is_some_and(|gates| matches!(gates.stage, Stage::Superseded | Stage::Aborted));
        let is_doubtful = runs_target && (is_left || stands == Some(MemberState::Failed));
        // Where the sync failed, what ran before may be as healthy as ever.
        let is_healthy = record
            .receipt
            .as_ref()
            .is_some_and(|receipt| receipt.applied == Some(target.digest) && receipt.health == HealthStatus::Healthy);
        (is_doubtful && !is_healthy && !self.was_sick_anyway(application, record)).then_some(Testimony::Doubtful)
    }
}

/// What is known of a member that gets nothing new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Testimony {
    /// It failed with what was released to it, or has not proven it.
    Doubtful,
    /// It went back from its newest commit, in a sentence.
    Held(String),
    /// It cannot get the change, in a sentence.
    Missing(String),
}
/// A cluster that was silent for so long is no part of a Rollout before it is back.
const LOST: Millis = Millis::from_secs(86_400);
/// How a Rollout signs what it went back from.
pub(crate) const BY_ROLLOUT: &str = "rollout ";

/// Whether an Application has a condition that is an error, by Argo CD's names.
fn says_error(application: &ObjectRecord) -> bool {
    let value = application.value();
    ApplicationStatus::of(&value).conditions().any(|condition| condition.kind().ends_with("Error"))
}

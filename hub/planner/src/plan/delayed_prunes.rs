//! Gives an Application the condition `PruneDelayed` while the change that removed some of its resources has also
//! [broken](windlass_decide::planner::breakages) a related Application, or has yet to be evaluated for one.
//! That includes a child that a parent has yet to create or change for it.
//!
//! An ordinary removal gets no condition and causes no write. The condition carries its blocker, from which a new leader
//! continues the wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use windlass_decide::{
    planner::{
        Applications, SourceResolution,
        breakages::{Breakages, DELAY_MAX, Evaluation, is_broken},
        receivers::{Awaited, Contents},
        turns::Removal,
    },
    settings::quotas::StoredContent,
    status::blockers,
};
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, command::TargetChange};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

use super::{
    data_moves::NAMED_AFTER,
    earlier_steps::{EarlierStep, WaitingSteps, has_pruned, is_synced},
    receivers::{ReceiverSearch, SearchMemory, places_of},
};

/// The time for which a removal without a receiver is remembered. Its resources have usually been pruned by then.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The recent removals and breakages of this leader.
#[derive(Debug, Default)]
pub(super) struct DelayedPrunes {
    pub(super) breakages: Breakages,
    pub(super) parents: ChangedParents,
    removals: BTreeMap<NamespacedName, RecentRemoval>,
    pub(super) search: SearchMemory,
}

/// The newest target that this leader has planned for each parent, with the evaluation that produced it.
#[derive(Debug, Default)]
pub(super) struct ChangedParents(BTreeMap<NamespacedName, (Digest, Evaluation)>);

impl ChangedParents {
    /// Records a change if it gives a parent a new target. `state` is from before that change.
    pub(super) fn note(&mut self, state: &State, change: &TargetChange, found: &SourceResolution, pass: u64) {
        let Some(target) = &change.target else { return };
        let stored = || state.assignment(&change.application).and_then(|known| Some(known.target.as_ref()?.digest));
        if change.cluster.as_deref() == Some(app_of_apps::CLUSTER) && stored() != Some(target.digest) {
            self.0.insert(change.application.clone(), (target.digest, Evaluation::of(state, change, found, pass)));
        }
    }

    /// Returns the parents to which the change behind a removal has given a new target, each with that target.
    pub(super) fn changed_with(&self, removal: &Evaluation) -> Vec<(&NamespacedName, Digest)> {
        let same = self.0.iter().filter(|(_, (_, evaluation))| evaluation.is_same(removal));
        same.map(|(name, (target, _))| (name, *target)).collect()
    }
}

/// A change that has removed resources from an Application's target.
#[derive(Debug)]
struct RecentRemoval {
    uid: String,
    /// `None` if an earlier leader found the removal.
    evaluation: Option<Evaluation>,
    found: Instant,
    /// The wall-clock time at which every wait ends.
    until: Millis,
    /// The broken Application that the prunes wait for.
    receiver: Option<NamespacedName>,
    earlier: Option<EarlierStep>,
    search: Option<EvaluationSearch>,
}

/// The search for the related Applications that have not been evaluated since a removal.
#[derive(Debug)]
struct EvaluationSearch {
    since: Instant,
    /// The target that lacks the resources. Planning it again does not restart the search.
    bundle: Option<Digest>,
    /// The removed resources, or `None` if an earlier leader found them.
    resources: Option<BTreeSet<ResourceKey>>,
    /// `None` once the search has ended.
    awaited: Option<Awaited>,
}

impl RecentRemoval {
    /// Returns the wait that an earlier leader has stored. `evaluation` is this leader's first one.
    fn inherit(record: &ObjectRecord, evaluation: Evaluation) -> Option<Self> {
        let stored = blockers::stored_delay(record)?;
        let cause = stored.object.map(|object| NamespacedName::new(object.namespace, object.name));
        let found = Instant::now();
        let until = Millis::parse_rfc3339(&stored.until?)?;
        let mut removal = Self {
            uid: record.uid.clone(),
            evaluation: None,
            found,
            until,
            receiver: None,
            earlier: None,
            search: None,
        };
        match stored.reason {
            Reason::EarlierStep => removal.earlier = cause.map(EarlierStep::new),
            Reason::UnknownReceiver => {
                removal.evaluation = Some(evaluation);
                removal.search = Some(EvaluationSearch {
                    since: found,
                    bundle: None,
                    resources: None,
                    awaited: Some(Awaited::Others),
                });
            }
            _ => removal.receiver = cause,
        }
        Some(removal)
    }

    fn blocker(&self) -> Option<Blocker> {
        let broken = self.receiver.as_ref().map(|receiver| {
            let message = format!(
                "Pruning waits until Application {receiver} renders again, for at most an hour. The same change broke that \
                 Application, and the removed resources may have moved there. Fix that Application"
            );
            Blocker::new(Reason::BrokenReceiver, message).caused_by(Kind::Application.info().name, receiver)
        });
        let earlier = || Some(Awaited::EarlierStep(self.earlier.as_ref()?.name.clone()).blocker("Resources"));
        let unevaluated = || Some(self.search.as_ref()?.awaited.as_ref()?.blocker("Resources"));
        Some(broken.or_else(earlier).or_else(unevaluated)?.until(Some(self.until)))
    }

    /// Returns the first Application that `name` must wait for. `is_dropped` tells whether Git no longer contains one.
    fn find_receiver(
        &self,
        (state, applications): (&State, &Applications),
        breakages: &Breakages,
        name: &NamespacedName,
        is_dropped: impl Fn(&ObjectKey) -> bool,
    ) -> Option<NamespacedName> {
        let Some(evaluation) = &self.evaluation else {
            let key = ObjectKey::application(self.receiver.as_ref()?);
            let record = state.object(&key).filter(|record| !record.deleting && !is_dropped(&key))?;
            return is_broken(state, &key.name, record).then_some(key.name);
        };
        let has_candidate = |cluster: &str| breakages.has_candidate(cluster, evaluation);
        // A parent can have objects in the hub and resources in a cluster.
        if !state.assignment(name).is_some_and(|known| has_candidate(&known.cluster))
            && !state.on_agent(name).is_some_and(|known| has_candidate(&known.cluster))
        {
            return None;
        }
        let places = places_of(state, &ObjectKey::application(name), Contents::Stateless, "");
        let mut broken = places.iter().flat_map(|place| breakages.receivers((state, applications), place, evaluation));
        broken.find(|other| *other != name && !is_dropped(&ObjectKey::application(other))).cloned()
    }
}

impl DelayedPrunes {
    /// Records a change that removes resources. Call this after [`Self::note`] for the other changes of its group, so that
    /// the condition is committed together with the target.
    pub(super) fn note_removal(
        &mut self,
        context: (&State, &Applications),
        (change, found): (&TargetChange, &SourceResolution),
        pass: u64,
        is_dropped: impl Fn(&ObjectKey) -> bool,
    ) {
        let (name, uid) = (&change.application, change.uid.clone());
        if self.removals.get(name).is_some_and(|known| known.uid == uid && known.blocker().is_some()) {
            return;
        }
        let evaluation = Some(Evaluation::of(context.0, change, found, pass));
        let until = context.0.meta().wall.plus(Millis::from_secs(DELAY_MAX.as_secs()));
        let search = self.removals.remove(name).filter(|known| known.uid == uid).and_then(|known| known.search);
        let removal =
            RecentRemoval { uid, evaluation, found: Instant::now(), until, receiver: None, earlier: None, search };
        let receiver = removal.find_receiver(context, &self.breakages, name, is_dropped);
        self.removals.insert(name.clone(), RecentRemoval { receiver, ..removal });
    }

    /// Makes a recorded removal wait until every related Application has been evaluated after `since`.
    pub(super) fn await_evaluation(&mut self, name: &NamespacedName, removal: Removal, since: Instant) {
        let Some(known) = self.removals.get_mut(name) else { return };
        let bundle = Some(removal.bundle);
        let mut resources = match &mut known.search {
            Some(search) if search.bundle == bundle => return,
            Some(search) if search.awaited.is_some() => search.resources.take(),
            Some(_) | None => Some(BTreeSet::new()),
        };
        if let Some(resources) = &mut resources {
            resources.extend(removal.resources);
        }
        known.search = Some(EvaluationSearch { since, bundle, resources, awaited: Some(Awaited::Others) });
    }

    /// Continues the searches for unevaluated receivers, and returns the Applications that must be planned again.
    pub(super) async fn review_evaluations(
        &mut self,
        mut receivers: ReceiverSearch<'_>,
        pass: u64,
    ) -> Vec<NamespacedName> {
        let mut outdated = Vec::new();
        for (name, removal) in &mut self.removals {
            let Some(search) = removal.search.as_mut().filter(|search| search.awaited.is_some()) else { continue };
            // A receiver whose awaited evaluation fails was broken by the same change.
            let mut parents = BTreeSet::new();
            if let Some(evaluation) = &mut removal.evaluation {
                evaluation.extend_to(pass);
                parents.extend(
                    self.parents.changed_with(evaluation).into_iter().map(|(it, _)| ObjectKey::application(it)),
                );
            }
            let awaited = receivers.unevaluated(name, search.resources.as_ref(), parents, search.since).await;
            if awaited != search.awaited && (awaited.is_none() || search.since.elapsed() >= NAMED_AFTER) {
                search.awaited = awaited;
                // The time in which a breakage is found starts only now.
                removal.found = Instant::now();
                outdated.push(name.clone());
            }
        }
        let (memory, receivers) = receivers.finish();
        self.search = memory;
        outdated.extend(receivers);
        outdated
    }

    /// Records a planned change, and adds the condition to it while the Application must wait. Every change needs this
    /// call, because a change replaces all conditions.
    pub(super) fn note(
        &mut self,
        (state, record): (&State, &ObjectRecord),
        (change, found): (&mut TargetChange, &SourceResolution),
        has_changed_files: bool,
        pass: u64,
    ) {
        self.breakages.note((state, record), (change, found), has_changed_files, pass);
        let name = &change.application;
        if record.status_flags().has_delayed_prune && !self.removals.contains_key(name) {
            let evaluation = Evaluation::of(state, change, found, pass);
            self.removals.extend(RecentRemoval::inherit(record, evaluation).map(|removal| (name.clone(), removal)));
        }
        let blocker = self.removals.get(name).filter(|it| it.uid == record.uid).and_then(RecentRemoval::blocker);
        change.blockers.extend(blocker);
    }

    /// Returns the Applications whose condition is outdated, and whether a rollout that begins soon may change more.
    pub(super) fn review(
        &mut self,
        (state, applications): (&State, &Applications),
        content: &dyn StoredContent,
        is_dropped: impl Fn(&ObjectKey) -> bool,
    ) -> (Vec<NamespacedName>, bool) {
        self.breakages.forget_deleted(state);
        self.parents.0.retain(|name, _| state.object(&ObjectKey::application(name)).is_some());
        let waiting = self.removals.iter().filter(|(_, removal)| removal.receiver.is_some());
        let steps = WaitingSteps::of(state, waiting.map(|(name, _)| name.clone()).collect());
        let (mut outdated, mut may_follow) = (Vec::new(), false);
        self.removals.retain(|name, removal| {
            let record = state.object(&ObjectKey::application(name)).filter(|record| record.uid == removal.uid);
            let Some(record) = record else { return false };
            let (before, age) = (removal.blocker(), removal.found.elapsed());
            let limit = if before.is_some() { DELAY_MAX } else { REMEMBERED_FOR };
            let may_wait = before.is_some() || record.status_flags().has_delayed_prune || removal.search.is_some();
            let is_pruned = if may_wait { has_pruned(state, content, name) } else { is_synced(state, name) };
            let is_over = is_pruned || age >= limit || state.meta().wall >= removal.until;
            if is_over && let Some(search) = &mut removal.search {
                search.awaited = None;
            }
            let find = || removal.find_receiver((state, applications), &self.breakages, name, &is_dropped);
            removal.receiver = (!is_over).then(find).flatten();
            removal.earlier = (!is_over).then(|| steps.review(state, content, name, removal.earlier.take())).flatten();
            may_follow |= !is_over && age < REMEMBERED_FOR && removal.receiver.is_none();
            if removal.blocker() != before {
                outdated.push(name.clone());
            }
            // Without the entry, the stored condition would be inherited again.
            !is_over || record.status_flags().has_delayed_prune
        });
        (outdated, may_follow && steps.has_unknown_step)
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.removals.is_empty()
    }
}

//! Gives an Application the condition `PruneDelayed` while the change that removed some of its resources has also
//! [broken](windlass_decide::planner::breakages) a related Application.
//!
//! An ordinary removal gets no condition and causes no write. A new leader ends the delays of its predecessor.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use windlass_decide::planner::{
    Applications, SourceResolution,
    breakages::{Breakages, DELAY_MAX, Evaluation},
};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, command::TargetChange};
use windlass_model::{
    ids::NamespacedName,
    status::{Condition, SyncStatus, conditions},
};

use super::receivers::places_of;

/// The time for which a removal without a receiver is remembered. Its resources have usually been pruned by then.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The recent removals and breakages of this leader.
#[derive(Debug, Default)]
pub(super) struct DelayedPrunes {
    breakages: Breakages,
    removals: BTreeMap<NamespacedName, RecentRemoval>,
}

/// A change that has removed resources from an Application's target.
#[derive(Debug)]
struct RecentRemoval {
    uid: String,
    evaluation: Evaluation,
    found: Instant,
    /// The broken Application that the prunes wait for.
    receiver: Option<NamespacedName>,
}

impl RecentRemoval {
    /// Returns the first Application that `name` must wait for. `is_dropped` tells whether Git no longer contains one.
    fn find_receiver(
        &self,
        (state, applications): (&State, &Applications),
        breakages: &Breakages,
        name: &NamespacedName,
        is_dropped: impl Fn(&ObjectKey) -> bool,
    ) -> Option<NamespacedName> {
        state.assignment(name).filter(|known| breakages.has_candidate(&known.cluster, &self.evaluation))?;
        let places = places_of(state, &ObjectKey::application(name), false, "");
        let mut broken =
            places.iter().flat_map(|place| breakages.receivers((state, applications), place, &self.evaluation));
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
        if self.removals.get(name).is_some_and(|known| known.uid == uid && known.receiver.is_some()) {
            return;
        }
        let evaluation = Evaluation::of(context.0, change, found, pass);
        let removal = RecentRemoval { uid, evaluation, found: Instant::now(), receiver: None };
        let receiver = removal.find_receiver(context, &self.breakages, name, is_dropped);
        self.removals.insert(name.clone(), RecentRemoval { receiver, ..removal });
    }

    /// Records a planned change, and adds the condition to it while the Application must wait. Every change needs this
    /// call, because a change replaces all conditions.
    pub(super) fn note(
        &mut self,
        (state, record): (&State, &ObjectRecord),
        (change, found): (&mut TargetChange, &SourceResolution),
        pass: u64,
    ) {
        self.breakages.note((state, record), change, found, pass);
        let name = &change.application;
        if let Some(receiver) =
            self.removals.get(name).filter(|it| it.uid == record.uid).and_then(|it| it.receiver.as_ref())
        {
            let message = format!(
                "No resource is pruned for up to an hour, because the change that removed it also broke Application \
                 {receiver}, to which it may have moved. Fix that Application, or run `windlass app sync {name} --prune \
                 --approve-prune`"
            );
            change.conditions.push(Condition::new(conditions::PRUNE_DELAYED, message));
        }
    }

    /// Returns the Applications whose condition is outdated.
    pub(super) fn review(
        &mut self,
        (state, applications): (&State, &Applications),
        is_dropped: impl Fn(&ObjectKey) -> bool,
    ) -> Vec<NamespacedName> {
        self.breakages.forget_deleted(state);
        let mut outdated = Vec::new();
        self.removals.retain(|name, removal| {
            let Some(known) = state.assignment(name).filter(|known| known.uid == removal.uid) else { return false };
            let target = known.target.as_ref().map(|target| target.digest);
            let is_pruned =
                known.receipt.as_ref().is_some_and(|it| it.target == target && it.sync == SyncStatus::Synced);
            let limit = if removal.receiver.is_some() { DELAY_MAX } else { REMEMBERED_FOR };
            let is_over = is_pruned || removal.found.elapsed() >= limit;
            let find = || removal.find_receiver((state, applications), &self.breakages, name, &is_dropped);
            let receiver = (!is_over).then(find).flatten();
            if receiver != removal.receiver {
                outdated.push(name.clone());
                removal.receiver = receiver;
            }
            !is_over
        });
        outdated
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.removals.is_empty()
    }
}

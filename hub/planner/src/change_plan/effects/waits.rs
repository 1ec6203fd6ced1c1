//! Finds the deletions that wait for another Application's manifests, because their resources may have moved there.

use std::sync::Arc;

use tokio::sync::Mutex;
use windlass_decide::{
    change_plan::{ChangedResource, ResourceAction},
    planner::receivers::{Awaited, stored},
    status::blockers::{AwaitedReceiver, receiver_of_resources},
};
use windlass_engine::forecast::Effect;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    status::blocker::Reason,
};

use super::{
    EffectReader,
    case::{Case, Work},
    prediction::Prediction,
};
use crate::{
    change_plan::resources::explain,
    plan::receivers::standing::{PruneWaits, StandingReceivers},
};

/// The searches in the live state, and in the newest version of the draft.
#[derive(Default)]
pub(super) struct ReceiverCache {
    live: Mutex<Option<(StateRevision, StandingReceivers)>>,
    draft: Mutex<Option<(StateRevision, StandingReceivers)>>,
    /// The Applications whose deletion waits in the draft.
    dropped: Mutex<Vec<ObjectKey>>,
}

impl EffectReader {
    /// Records the Applications whose deletion waits in the draft. No resource can move to them.
    pub(in crate::change_plan) async fn set_dropped(&self, dropped: Vec<ObjectKey>) {
        *self.receivers.dropped.lock().await = dropped;
        *self.receivers.draft.lock().await = None;
    }

    /// Returns whether the requests end a wait of an Application's prunes.
    pub(in crate::change_plan) async fn ends_wait(
        &self,
        (live, draft): (&State, &State),
        name: &NamespacedName,
    ) -> bool {
        let before = self.prune_waits(&self.receivers.live, (live, live), name, false).await;
        let after = self.prune_waits(&self.receivers.draft, (live, draft), name, false).await;
        (before.data.is_some() && after.data.is_none()) || (before.all.is_some() && after.all.is_none())
    }

    async fn prune_waits(
        &self,
        cache: &Mutex<Option<(StateRevision, StandingReceivers)>>,
        (live, draft): (&State, &State),
        name: &NamespacedName,
        removes_data: bool,
    ) -> PruneWaits {
        let (mut cache, revision) = (cache.lock().await, draft.meta().revision);
        cache.take_if(|(known, _)| *known != revision);
        let is_live = std::ptr::eq(live, draft);
        let dropped = if cache.is_some() || is_live { Vec::new() } else { self.receivers.dropped.lock().await.clone() };
        let (_, search) = cache.get_or_insert_with(|| {
            let applications = Repositories::new(draft, &self.services.sealer).applications(draft);
            let search = StandingReceivers::new(self.services.renderer.reader(), applications);
            (revision, search.without_dropped(draft, dropped))
        });
        Box::pin(search.of_prunes((live, draft), name, removes_data)).await
    }

    /// Predicts a case with the waits that the leader would give to its prunes.
    pub(super) async fn predict_with_waits(
        &self,
        case: &mut Case,
        (live, draft): (&State, &State),
        name: &NamespacedName,
    ) -> Option<Arc<Prediction>> {
        let prediction = self.predict(case, draft).await?;
        let Work::Sync(sync) = &mut case.work else { return Some(prediction) };
        let settings = |state: &State| {
            let record = state.assignment(name)?;
            let prunes = state.requested_policy(name, record).automated.is_some_and(|it| it.prune);
            Some((record.target.as_ref()?.digest, record.namespace.clone(), prunes))
        };
        let deletes_data = prediction.effects.iter().any(|it| it.is_data && it.effect == Effect::Delete);
        let removes_data = deletes_data && settings(live) != settings(draft);
        if !removes_data && !live.object(&ObjectKey::application(name)).is_some_and(|it| stored::has_wait(it)) {
            return Some(prediction);
        }
        let PruneWaits { data, all } = self.prune_waits(&self.receivers.draft, (live, draft), name, removes_data).await;
        let rules = &mut sync.rules;
        (rules.has_pending_prune, rules.has_delayed_prune) = (data.is_some(), all.is_some());
        rules.is_evaluating_receiver = all == Some(Reason::UnknownReceiver);
        rules.awaits_repair =
            !rules.is_evaluating_receiver && matches!(data, Some(Awaited::Repair(_) | Awaited::EarlierStep(_)));
        self.predict(case, draft).await
    }
}

/// Marks the data that a deleted Application keeps for a broken one. If it already waits, only that data is left.
pub(super) fn with_receiver_wait(
    resources: Arc<[ChangedResource]>,
    (live, draft): (&State, &State),
    name: &NamespacedName,
) -> Arc<[ChangedResource]> {
    let is_data = |it: &ChangedResource| it.may_hold_data && it.action == ResourceAction::Delete;
    let waits = |state: &State| {
        let Some(record) = state.object(&ObjectKey::application(name)).filter(|it| it.deleting) else {
            return false;
        };
        let data = || resources.iter().filter(|it| is_data(it)).map(|it| it.key.clone()).collect();
        receiver_of_resources(state, (name, record), data) == Some(AwaitedReceiver::Stalled)
    };
    if !resources.iter().any(is_data) {
        return resources;
    }
    let (has_waited, will_wait) = (waits(live), waits(draft));
    if !has_waited && !will_wait {
        return resources;
    }
    let mut left = resources.to_vec();
    left.retain(|it| !has_waited || is_data(it));
    for resource in left.iter_mut().filter(|it| will_wait && is_data(it)) {
        resource.reason = explain(Effect::DeleteLater(Reason::UnknownReceiver));
    }
    left.into()
}

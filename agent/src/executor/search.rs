//! Tombstones of assignments of which this agent remembers nothing: its checkpoint was lost, and what they made is still there. It
//! carries their name.

mod unlabelled;

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::sleep;
use windlass_engine::{Metadata as _, ResumePoint, pair, prepare::owner_label, resume::InventoryItem};
use windlass_protocol::{
    manifest::OWNER_LABEL,
    message::{Assignment, Tombstone, tracking_name},
};

use super::{DISCOVERY_RETRY, Done, Executor, slot::Slot};
use crate::cluster::{ClusterError, ClusterPort, Discovery};

/// Assignments that are looked for at a time: their labels go into one selector.
const LABELS_MAX: usize = 100;

/// What was found of an assignment, by the name that its objects carry.
pub(super) type Found = BTreeMap<String, Vec<InventoryItem>>;

/// An assignment that is to be ended, of which nothing is remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Forgotten {
    pub(super) tombstone: Tombstone,
    /// As the hub knows it: what is protected, and the manifests with the hooks of its end. Older hubs do not tell.
    pub(super) assignment: Option<Assignment>,
}

impl Executor {
    /// Looks for what an assignment has left, before its end counts as done.
    pub(super) fn search_for(&mut self, mut forgotten: Forgotten) {
        let (application, uid) = (&forgotten.tombstone.application, &forgotten.tombstone.uid);
        let is_same =
            |known: &mut Forgotten| known.tombstone.application == *application && known.tombstone.uid == *uid;
        let known = self.forgotten.extract_if(.., is_same).last();
        forgotten.assignment = forgotten.assignment.or_else(|| known?.assignment);
        self.forgotten.push(forgotten);
        self.search();
    }

    /// Begins to look, once the types of the cluster are known.
    pub(super) fn search(&mut self) {
        let Some(discovery) = self.discovery.clone().filter(|_| !self.is_searching) else { return };
        let forgotten: Vec<Forgotten> = self.forgotten.iter().take(LABELS_MAX).cloned().collect();
        if forgotten.is_empty() {
            return;
        }
        self.is_searching = true;
        let (port, checkpoint) = (Arc::clone(&self.port), self.checkpoint.clone());
        self.tasks.spawn(async move {
            let found = match find(&*port, &discovery, &forgotten).await {
                Ok(labelled) => unlabelled::complete(&*port, &discovery, &checkpoint, &forgotten, labelled).await,
                Err(error) => Err(error),
            };
            if found.is_err() {
                sleep(DISCOVERY_RETRY).await;
            }
            Done::Found { forgotten, found }
        });
    }

    /// Ends what was found; who has nothing left has ended.
    pub(super) fn handle_found(&mut self, forgotten: Vec<Forgotten>, found: Result<Found, ClusterError>) {
        self.is_searching = false;
        let mut found = match found {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, "cannot look for what ended assignments have left");
                self.search();
                return;
            }
        };
        self.forgotten.retain(|known| !forgotten.contains(known));
        for Forgotten { tombstone, assignment } in forgotten {
            let items = found.remove(&tracking_name(&tombstone.application)).unwrap_or_default();
            // A newer assignment of the same name has taken its objects over.
            if items.is_empty() || !self.uids(&tombstone.application).is_empty() {
                self.forget((tombstone.application, tombstone.uid));
                continue;
            }
            tracing::info!(application = %tombstone.application, objects = items.len(), "ending what was forgotten");
            let key = (tombstone.application.clone(), tombstone.uid.clone());
            let slot = self.remembered(&tombstone, assignment, items);
            self.slots.insert(key.clone(), slot);
            self.dirty.insert(key);
        }
        self.search();
    }

    fn remembered(&self, tombstone: &Tombstone, assignment: Option<Assignment>, inventory: Vec<InventoryItem>) -> Slot {
        let assignment = assignment.unwrap_or_else(|| tombstone.assignment());
        let farewell = assignment.released.clone();
        let resume = ResumePoint { uid: tombstone.uid.clone(), inventory, farewell, ..ResumePoint::default() };
        let mut slot = self.slot(assignment, Some(resume));
        slot.ending = true;
        slot.reconciler.end(tombstone.cascade);
        slot
    }
}

/// The objects that carry the names of these assignments, whatever their kind.
async fn find(port: &dyn ClusterPort, discovery: &Discovery, forgotten: &[Forgotten]) -> Result<Found, ClusterError> {
    let names: Vec<String> = forgotten.iter().map(|it| tracking_name(&it.tombstone.application)).collect();
    let labels: Vec<String> = names.iter().map(|name| owner_label(name)).collect();
    let selector = format!("{OWNER_LABEL} in ({})", labels.join(","));
    let mut found = Found::new();
    for resource in discovery.preferred().filter(|resource| resource.watchable) {
        let objects = match port.list_packed(resource, "", &selector, |object| object.without_content()).await {
            Ok(objects) => objects,
            Err(error @ (ClusterError::Unreachable(_) | ClusterError::Timeout(_))) => return Err(error),
            Err(error) if error.is_unauthorized() => return Err(error),
            Err(error) => {
                // What it may not read, it has not made either.
                tracing::debug!(kind = resource.kind, %error, "not looked at");
                continue;
            }
        };
        for object in &objects {
            let Some(name) = pair::tracked_by(object).filter(|name| names.iter().any(|known| known == name)) else {
                continue;
            };
            let item = InventoryItem { key: object.key(), uid: pair::uid(object).to_owned() };
            found.entry(name.to_owned()).or_default().push(item);
        }
    }
    Ok(found)
}

//! The stages of an Application's deletion, and the record of each deletion.
//!
//! ```text
//! wanted ──budget, gate──► Terminating, unsent ──a session or an export──► tombstone ──► gone
//!    │                            │
//!    └───────── cancelled ◄───────┘
//! ```
//!
//! - **A tombstone is the record that a deletion may have been sent.** Agents and exports get only committed tombstones,
//!   and `apply` creates one only for a cluster that has a session or is being exported. Until then the Application keeps
//!   its assignment, so cancelling changes nothing but the object's metadata. The log orders the two.
//! - **Cancelling restores the finalizers.** They decide what a later deletion does, so a delete request changes them
//!   in the command that deletes, and the record keeps the earlier ones. A [`CascadeEdit`] counts as part of that command.
//! - **A deletion that was requested in observe mode keeps the resources.** While the mode lasts, every tombstone
//!   orphans. When it ends, each Application whose deletion is still on any of these stages is marked.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    deletion_cause::{DeletionOrigin, StepApproval},
    ids::{NamespacedName, Ordinal},
    resource::{HELD_FINALIZER, Kind},
};

use crate::{
    Command, app_of_apps,
    state::{ObjectKey, ObjectRecord, State},
};

/// The deletion of one Application or ApplicationSet. It is stored with named fields, by the object's UID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletionRecord {
    pub object: ObjectKey,
    /// The subject that deleted the object, such as `user:alice`, `application:argocd/root` or `hub`. It is empty until
    /// the object is deleted. A user who deletes a Terminating object replaces it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub deleted_by: String,
    /// The release counter that the parent had when it deleted the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_ordinal: Option<Ordinal>,
    /// The ApplicationSet or parent Application that no longer has the object, but may not delete it yet. This is
    /// recorded only if the deletion can reach a cluster in observe mode or a frozen Application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_by: Option<ObjectKey>,
    /// The UID of the cluster whose observe mode ended after the deletion was requested. Its resources are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_cluster: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalizers: Option<PriorFinalizers>,
    /// The edit that may be the first half of a user's deletion. It is kept for a limited time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cascade_edit: Option<CascadeEdit>,
    /// The user or commit behind the deletion, and its approval.
    #[serde(default)]
    pub origin: DeletionOrigin,
}

impl DeletionRecord {
    pub(crate) fn new(object: &ObjectKey) -> Self {
        Self {
            object: object.clone(),
            deleted_by: String::new(),
            parent_ordinal: None,
            wanted_by: None,
            observed_cluster: None,
            finalizers: None,
            cascade_edit: None,
            origin: DeletionOrigin::default(),
        }
    }

    /// Returns the parent Application that deleted the object.
    #[must_use]
    pub fn parent(&self) -> Option<NamespacedName> {
        let (namespace, name) = self.deleted_by.strip_prefix("application:")?.split_once('/')?;
        Some(NamespacedName::new(namespace, name))
    }

    /// Returns whether the hub deleted the object for its owner: an ApplicationSet no longer generates it, or is gone.
    #[must_use]
    pub fn is_by_hub(&self) -> bool {
        self.deleted_by == "hub" || self.deleted_by.starts_with("hub:")
    }

    const fn is_requested(&self) -> bool {
        !self.deleted_by.is_empty() || self.wanted_by.is_some()
    }
}

/// A user's edit that set an Application's resources finalizer and changed nothing else. Some clients request a cascading
/// deletion with such an edit, followed by a plain delete request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CascadeEdit {
    pub subject: String,
    /// The replicated monotonic time at which a deletion no longer includes the edit.
    pub until: Millis,
    /// The resources finalizers that the Application had before.
    pub replaced: Vec<String>,
}

/// The finalizers that an object had before its deletion, which cancelling restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PriorFinalizers {
    pub names: Vec<String>,
    /// The finalizers that a delete request has removed, in order to orphan the resources or to select another mode.
    pub removed: BTreeSet<String>,
}

impl PriorFinalizers {
    /// Returns the finalizers after a cancellation. One that an edit has removed from `current` does not return, and one
    /// that was added to the Terminating object was meant for this deletion.
    pub(crate) fn restore(&self, current: &[&str]) -> Vec<String> {
        let is_kept = |name: &&String| self.removed.contains(*name) || current.contains(&name.as_str());
        self.names.iter().filter(is_kept).cloned().collect()
    }
}

/// A command about deletions that have not been sent. It is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionCommand {
    /// Records whether an ApplicationSet or a parent Application is waiting to delete objects.
    Want { by: ObjectKey, changes: Vec<WantedDeletion> },
    /// Cancels an Application's deletion, for a user or for the parent that deleted it. A parent can also cancel its
    /// deletion of an ApplicationSet, which then cancels those of its Applications.
    Cancel { object: ObjectKey, uid: String },
    /// Creates the tombstones of a cluster's due deletions, because an export is about to carry them.
    Export { cluster: String },
}

/// One object in [`DeletionCommand::Want`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedDeletion {
    pub object: ObjectKey,
    pub uid: String,
    pub is_wanted: bool,
}

impl From<DeletionCommand> for Command {
    fn from(command: DeletionCommand) -> Self {
        Self::Deletion { command: Box::new(command) }
    }
}

/// The reason why an Application's deletion cannot be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelRefusal {
    NotDeleted,
    /// An agent or an export may have the deletion, or the hub has begun to delete the Application's children.
    Sent,
    /// The Application's Namespace in the hub is being deleted.
    NamespaceDeleted,
    /// The Application's ApplicationSet was deleted, so nothing would hold back the changes that wait at its gates.
    GatesDeleted,
}

impl State {
    /// Returns the record of the deletion of the Application or ApplicationSet with this UID. It lasts as long as the
    /// object, or as the Applications that a deleted ApplicationSet owned.
    #[must_use]
    pub fn deletion(&self, uid: &str) -> Option<&DeletionRecord> {
        self.deletions.get(uid).map(|record| &**record)
    }

    /// Returns the origin of a deletion that `request` records. A deletion that follows from the deletion of an owner
    /// inherits its user, commit and approval.
    pub(crate) fn deletion_origin(&self, request: &DeletionRecord, object: &ObjectRecord) -> DeletionOrigin {
        let key = &request.object;
        let owner = match request.parent() {
            Some(parent) => ObjectKey::application(&parent),
            None if request.is_by_hub() => app_of_apps::owner(self, key),
            None => {
                let user = request.deleted_by.strip_prefix("user:").unwrap_or(&request.deleted_by).to_owned();
                return DeletionOrigin { user, ..DeletionOrigin::default() };
            }
        };
        let mut uids = self.object(&owner).map(|it| &it.uid).into_iter().chain(&*object.owners);
        let inherited = uids.find_map(|uid| self.deletion(uid).filter(|it| !it.deleted_by.is_empty()));
        let owner = inherited.map_or(&owner, |record| &record.object);
        let mut origin = inherited.map(|record| record.origin.clone()).unwrap_or_default();
        if owner != key {
            origin.owner = format!("{} {}", owner.kind.info().name, owner.name);
        }
        if let Some(parent) = request.parent().filter(|_| inherited.is_none()).and_then(|it| self.assignment(&it)) {
            // A manual sync can apply another revision than the released one.
            let has_own_bundle = parent.operation.as_ref().is_some_and(|operation| operation.bundle.is_some());
            let released = parent.released.as_ref().filter(|_| !has_own_bundle);
            origin.revision = released.map(|bundle| bundle.revision.clone()).unwrap_or_default();
        }
        let track = self.ledger().track(&key.name).filter(|(.., track)| track.uid == object.uid);
        if let Some(removal) = track.and_then(|(.., track)| track.extension.removal.as_ref()) {
            origin.revision.clone_from(&removal.revision);
            origin.approval = self.removal_approval(&key.name);
        }
        origin
    }

    /// Returns the approval with which a rollout has released the deletion of an Application.
    #[must_use]
    pub fn removal_approval(&self, application: &NamespacedName) -> Option<StepApproval> {
        let (.., track) = self.ledger().track(application)?;
        let release = track.extension.removal.as_ref()?.release.as_ref()?;
        let (rollout, step) = (release.rollout.name.clone(), release.step.clone());
        Some(StepApproval { user: release.approved_by.clone()?, rollout, step })
    }

    /// Returns all records of deletions, with the UIDs of their objects.
    pub fn deletions(&self) -> impl Iterator<Item = (&String, &DeletionRecord)> {
        self.deletions.iter().map(|(uid, record)| (uid, &**record))
    }

    /// Returns whether an Application is Terminating, but its deletion has not been sent or exported.
    #[must_use]
    pub fn is_cancellable(&self, application: &NamespacedName) -> bool {
        self.object(&ObjectKey::application(application)).is_some_and(|object| {
            object.deleting && (self.assignment(application).is_some() || object.has_finalizer(HELD_FINALIZER))
        })
    }

    /// Returns whether an Application's deletion waits only for a session or an export of its cluster.
    #[must_use]
    pub fn is_deletion_due(&self, application: &NamespacedName) -> bool {
        self.object(&ObjectKey::application(application)).is_some_and(|object| {
            object.deleting && self.assignment(application).is_some() && !object.has_finalizer(HELD_FINALIZER)
        }) && !self.is_deletion_restrained(application)
    }

    /// Returns the Applications whose deletions the next session or export of a cluster carries.
    pub fn due_deletions<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = &'a NamespacedName> + 'a {
        self.assignments_of(cluster).map(|(name, _)| name).filter(|name| self.is_deletion_due(name))
    }

    /// Returns whether an ApplicationSet that generates a Terminating Application cancels its deletion. It never
    /// cancels the deletion by a user or a parent.
    #[must_use]
    pub fn may_set_cancel(&self, application: &NamespacedName) -> bool {
        let Some(object) = self.object(&ObjectKey::application(application)) else { return false };
        let is_by_set = match self.deletion(&object.uid).filter(|record| !record.deleted_by.is_empty()) {
            Some(record) => record.is_by_hub(),
            None => self.withdrawn(application).is_some_and(|record| record.uid == object.uid),
        };
        is_by_set && self.is_cancellable(application) && !self.is_namespace_deleted(application)
    }

    /// Returns whether the parent that deleted an Application or ApplicationSet can still cancel that.
    #[must_use]
    pub fn may_parent_cancel(&self, uid: &str) -> bool {
        let Some((record, parent)) = self.deletion(uid).and_then(|it| Some((it, it.parent()?))) else { return false };
        let key = &record.object;
        self.object(key).is_some_and(|it| it.uid == uid && it.deleting)
            && self.object(&ObjectKey::application(&parent)).is_some_and(|it| !it.deleting)
            && !self.is_namespace_deleted(&key.name)
            && (key.kind == Kind::ApplicationSet || self.is_cancellable(&key.name))
    }

    /// Returns the reason why a user cannot cancel an Application's deletion.
    #[must_use]
    pub fn cancel_refusal(&self, application: &NamespacedName) -> Option<CancelRefusal> {
        let key = ObjectKey::application(application);
        let Some(object) = self.object(&key).filter(|object| object.deleting) else {
            return Some(CancelRefusal::NotDeleted);
        };
        if !self.is_cancellable(application) {
            Some(CancelRefusal::Sent)
        } else if self.is_namespace_deleted(application) {
            Some(CancelRefusal::NamespaceDeleted)
        } else {
            (self.has_deleted_owner(object) && self.is_tracked(application)).then_some(CancelRefusal::GatesDeleted)
        }
    }

    /// Returns whether an owner of an object is being deleted or is gone, so that the garbage collector deletes it.
    pub(crate) fn has_deleted_owner(&self, object: &ObjectRecord) -> bool {
        object.owners.iter().any(|uid| self.deletion(uid).is_some_and(|record| !record.deleted_by.is_empty()))
    }

    /// Returns whether the deletion of an Application, or of anything that takes it along, has been requested.
    pub(crate) fn is_deletion_requested(&self, application: &NamespacedName) -> bool {
        let has_request = |uid: &String| self.deletion(uid).is_some_and(DeletionRecord::is_requested);
        let is_requested = |key: &ObjectKey| {
            self.object(key).is_some_and(|it| it.deleting || has_request(&it.uid) || it.owners.iter().any(has_request))
        };
        let ancestors = app_of_apps::ancestors(self, application);
        std::iter::once(application).chain(&ancestors).any(|name| {
            let key = ObjectKey::application(name);
            self.is_namespace_deleted(name) || is_requested(&key) || is_requested(&app_of_apps::owner(self, &key))
        })
    }

    fn is_namespace_deleted(&self, name: &NamespacedName) -> bool {
        self.object(&ObjectKey::new(Kind::Namespace, "", name.namespace.as_str())).is_some_and(|it| it.deleting)
    }
}

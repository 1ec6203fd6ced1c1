//! The messages that the executor receives, and the types of their replies.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;
use windlass_engine::sync::ManagedObject;
use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, manifest::ResourceKey, permitted::Permitted};
use windlass_protocol::{
    ask::{ResourceSelection, TreeNode},
    rules::{ClusterRules, SyncIdentity},
    session::{DesiredChange, DownloadingApplication},
};

use super::{site_commands, site_rollback};

/// The objects that an assignment manages, by resource key.
pub(crate) type ManagedObjects = BTreeMap<ResourceKey, ManagedObject>;

/// The project rules of an assignment, and the user that it acts as.
pub(crate) type AssignmentAccess = (Permitted, Option<SyncIdentity>);

/// A message from the hub connection to the executor.
#[derive(Debug)]
pub(crate) enum Command {
    /// Use these cluster rules, which are already stored in the checkpoint.
    Rules(Box<ClusterRules>),
    /// Begin the releases that are waiting: a hub has sent the current state, or none could be reached.
    HubAsked,
    /// Apply this change of desired state, which is already stored in the checkpoint. The set lists the Applications
    /// that it orphaned.
    Desired(Box<DesiredChange>, BTreeSet<NamespacedName>),
    /// Delete no resource that these Applications may want. Their new assignments are still downloading.
    Downloading(BTreeMap<NamespacedName, DownloadingApplication>),
    /// Return the project rules that apply to an assignment, and the user that it acts as.
    Access { application: NamespacedName, uid: String, reply: oneshot::Sender<Option<AssignmentAccess>> },
    /// Compare an Application with the live state again. A hard refresh also repeats API discovery.
    Refresh { application: NamespacedName, hard: bool },
    /// Return the selected objects that an assignment manages, with their desired and live state.
    Managed {
        application: NamespacedName,
        uid: String,
        selection: Box<ResourceSelection>,
        reply: oneshot::Sender<Option<ManagedObjects>>,
    },
    /// Return whether an assignment's target manifests have yet to be loaded.
    AwaitsTarget { application: NamespacedName, uid: String, reply: oneshot::Sender<Option<bool>> },
    /// Return the orphaned resources in an assignment's destination namespace.
    Orphans { application: NamespacedName, uid: String, reply: oneshot::Sender<Option<Vec<TreeNode>>> },
    /// Confirm the releases that wait for a new connection to a hub. The successful attempt began at `opened_at`.
    HubReached { opened_at: Millis },
    /// List, start or cancel rollbacks at an air-gapped site.
    SiteRollback(site_rollback::RollbackCommand),
    /// Return the status for a user at the site, carry out that user's request, or evaluate check results.
    Site(site_commands::SiteCommand),
}

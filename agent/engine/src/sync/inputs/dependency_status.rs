//! The state of an Application that the caller passes to the Applications that wait for it.

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::{
    ids::{Digest, NamespacedName},
    status::HealthStatus,
};
use windlass_protocol::dependencies::{LogPosition, TargetPeriod, satisfies};

/// The state of an Application, as far as the Applications that wait for it need to know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DependencyStatus {
    /// The bundle with which the Application is synced and healthy.
    pub(crate) ready: Result<Digest, NotReady>,
    pub(crate) targets: Vec<TargetPeriod>,
}

/// The status of each awaited Application that the agent has.
pub type DependencyStatuses = BTreeMap<NamespacedName, Arc<DependencyStatus>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotReady {
    Deleting,
    Skipped,
    Syncing,
    Unsynced,
    Unhealthy(HealthStatus),
}

impl DependencyStatus {
    /// Returns why a dependant with a bundle from `position` must wait. The text follows the Application's name.
    pub(crate) fn obstacle(&self, position: LogPosition) -> Option<String> {
        Some(match self.ready {
            Ok(bundle) if satisfies(&self.targets, bundle, position) => return None,
            Ok(_) => "does not run the required revision".to_owned(),
            Err(NotReady::Deleting) => "is being deleted".to_owned(),
            Err(NotReady::Skipped) => "has the skip-reconcile annotation".to_owned(),
            Err(NotReady::Syncing) => "is syncing".to_owned(),
            Err(NotReady::Unsynced) => "is not synced".to_owned(),
            Err(NotReady::Unhealthy(health)) => format!("is {health}"),
        })
    }
}

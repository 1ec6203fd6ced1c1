//! The facts in an Application's status on which `app wait` and `rollout watch` may report a deployment.

use serde_json::Value;
use windlass_model::{
    application_status::ApplicationStatus,
    sources,
    status::{SyncStatus, blocker::Reason},
};

/// Returns the newest revision that the hub has evaluated for an Application.
pub(crate) fn evaluated_revision(app: &Value) -> String {
    let sync = ApplicationStatus::of(app).sync();
    match sync.revision() {
        "" => sources::join(sync.revisions().iter().filter_map(Value::as_str)),
        revision => revision.to_owned(),
    }
}

pub(crate) fn has_blocker(app: &Value, reasons: &[Reason]) -> bool {
    ApplicationStatus::of(app).blockers().iter().any(|blocker| reasons.contains(&blocker.reason))
}

/// Returns whether the cluster has got the manifests of the evaluated revision. Later drift and waiting prunes do not count.
pub(crate) fn runs_newest_manifests(app: &Value) -> bool {
    let (status, blockers) = (ApplicationStatus::of(app), ApplicationStatus::of(app).blockers());
    match status.sync().status() {
        Some(SyncStatus::Synced) => true,
        Some(SyncStatus::OutOfSync) => {
            !blockers.is_empty()
                && blockers.iter().all(|it| it.reason == Reason::Drift || it.reason.stops_only_prunes())
        }
        Some(SyncStatus::Unknown) | None => false,
    }
}

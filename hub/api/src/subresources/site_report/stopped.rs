//! Keeps the statuses of a stopped agent from vouching for an age key with which it has never run.

use std::collections::BTreeMap;

use windlass_airgap::report::{AGENT_STOPPED_FACT, SiteReport};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    resource::Kind,
    status::SyncStatus,
};

use super::assignment_of;

/// The hub's knowledge of a site before it imports a report.
#[derive(Debug)]
pub(super) struct KnownSite {
    /// The site's age recipient, or an empty string.
    recipient: String,
    /// The assignments without a sync status, if the last report was from a stopped agent.
    uncompared: BTreeMap<NamespacedName, Ordinal>,
}

impl KnownSite {
    /// Reads the cluster with this UID.
    pub(super) fn of(state: &State, cluster: &str) -> Self {
        let key = state.cluster(cluster).map(|record| ObjectKey::new(Kind::Cluster, "", record.name.as_str()));
        let object = key.and_then(|key| state.object(&key).map(|record| record.value())).unwrap_or_default();
        let was_stopped = json::at(&object, &["status", "facts", AGENT_STOPPED_FACT]).is_some();
        let receipts = state.assignments_of(cluster).filter_map(|(_, record)| record.receipt.as_ref());
        let uncompared = receipts.filter(|receipt| was_stopped && receipt.sync == SyncStatus::Unknown);
        Self {
            recipient: state.air_gap(cluster).map(|site| site.recipient.clone()).unwrap_or_default(),
            uncompared: uncompared.map(|receipt| (receipt.application.clone(), receipt.ordinal)).collect(),
        }
    }

    /// Clears each sync status that may predate a new age key, also if a later report repeats it.
    pub(super) fn forget_outdated_comparisons(&self, report: &mut SiteReport) {
        if report.is_agent_running {
            return;
        }
        let has_new_key = !self.recipient.is_empty() && self.recipient != report.recipient;
        for status in report.applications.iter_mut().filter_map(|status| assignment_of(&mut status.current)) {
            if has_new_key || self.uncompared.get(&status.application) == Some(&status.ordinal) {
                status.sync = SyncStatus::Unknown;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use windlass_formats::time::Millis;
    use windlass_model::status::HealthStatus;
    use windlass_protocol::{
        message::{AssignmentReceipt, Receipt},
        site_status::SiteStatus,
    };

    use super::*;

    #[test]
    fn a_stopped_agent_does_not_vouch_for_a_new_key() {
        let application = NamespacedName::new("argocd", "shop");
        let receipt = AssignmentReceipt {
            application: application.clone(),
            uid: String::new(),
            ordinal: Ordinal(2),
            target: None,
            applied: None,
            sync: SyncStatus::Synced,
            health: HealthStatus::Healthy,
            worst_health: HealthStatus::Healthy,
            message: String::new(),
            operation: None,
            detail: None,
            observed_at: Millis(0),
            health_of_existing: None,
        };
        for (key, uncompared, is_agent_running, expected) in [
            ("old", None, false, SyncStatus::Unknown),
            ("new", Some(Ordinal(2)), false, SyncStatus::Unknown),
            ("new", Some(Ordinal(1)), false, SyncStatus::Synced),
            ("", None, false, SyncStatus::Synced),
            ("old", Some(Ordinal(2)), true, SyncStatus::Synced),
        ] {
            let uncompared = uncompared.into_iter().map(|ordinal| (application.clone(), ordinal)).collect();
            let known = KnownSite { recipient: key.to_owned(), uncompared };
            let status = SiteStatus { current: Receipt::V1(receipt.clone()), evidence: None, history: Vec::new() };
            let (recipient, applications) = ("new".to_owned(), vec![status]);
            let mut report = SiteReport { is_agent_running, applications, recipient, ..SiteReport::default() };
            known.forget_outdated_comparisons(&mut report);
            assert_eq!(report.applications[0].current.assignment().unwrap().sync, expected, "{known:?}");
        }
    }
}

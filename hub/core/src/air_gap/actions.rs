//! Records the actions of a site's users in the audit log.
//!
//! Invariant: an action is audited once. Every report repeats the site's newest actions, and the log entry that audits
//! an action also stores its identifier, so lost, late, repeated and half-imported reports need no rule of their own.
//! A site that has got a link lists the remaining actions in its session.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, status::OperationPhase};
use windlass_protocol::{
    message::OperationReport,
    site_status::{PART_ACTIONS_MAX, SITE_ACTIONS_MAX, SiteAction},
};

use super::{AirGapCommand, DeliveryChange, ReportHeader, SiteDelivery};
use crate::{
    Command, ObjectKey, State,
    audit::{AuditEvent, AuditOutcome},
};

/// The number of identifiers that are remembered for a site. It exceeds the number that a report can repeat.
const AUDITED_MAX: usize = 2 * SITE_ACTIONS_MAX;

impl SiteDelivery {
    /// Returns the identifier of the site's newest action that the audit log has.
    #[must_use]
    pub fn last_audited(&self) -> Option<u64> {
        self.audited_actions.last().copied()
    }

    pub(crate) fn note_actions(&mut self, actions: &[SiteAction]) {
        let mut known: BTreeSet<u64> = self.audited_actions.iter().copied().collect();
        self.audited_actions.extend(actions.iter().map(|action| action.id).filter(|id| known.insert(*id)));
        let excess = self.audited_actions.len().saturating_sub(AUDITED_MAX);
        self.audited_actions.drain(..excess);
    }
}

/// Returns the name under which the actions at the site with this name are recorded.
fn site_user(cluster: &str) -> String {
    format!("site:{cluster}")
}

impl State {
    /// Returns the user to show for an operation that a user started at the site with this UID.
    pub(crate) fn site_initiator(
        &self,
        cluster: &str,
        application: &NamespacedName,
        operation: &OperationReport,
    ) -> Option<String> {
        let syncs = &self.site_delivery(cluster).filter(|_| operation.id.is_none())?.user_syncs;
        let site = self.cluster(cluster).filter(|_| syncs.contains(&(application.clone(), operation.started_at)))?;
        Some(site_user(&site.name))
    }

    /// Returns the user and the time of a rollback of an Application's release, if its site's last report has one that a
    /// user requested there.
    pub(crate) fn site_rollback(&self, application: &NamespacedName) -> Option<(String, Millis)> {
        let record = self.assignment(application)?;
        let (report, released) = record.receipt.as_ref()?.operation.as_ref().zip(record.released.as_ref())?;
        // An agent reports it as a sync of the release that failed at the moment of the request.
        let is_rollback = report.bundle == released.digest
            && report.phase == OperationPhase::Failed
            && report.finished_at == Some(report.started_at)
            && self.site_delivery(&record.cluster)?.user_syncs.contains(&(application.clone(), report.started_at));
        let site = self.cluster(&record.cluster).filter(|_| is_rollback)?;
        Some((site_user(&site.name), report.started_at))
    }

    fn unaudited<'a>(&self, cluster: &str, actions: &'a [SiteAction]) -> Vec<&'a SiteAction> {
        let audited = self.site_delivery(cluster).into_iter().flat_map(|record| &record.audited_actions);
        let mut known: BTreeSet<u64> = audited.copied().collect();
        actions.iter().filter(|action| known.insert(action.id)).collect()
    }

    /// Returns the commands that audit the new actions in a report.
    #[must_use]
    pub fn site_action_commands(&self, report: &ReportHeader, actions: &[SiteAction]) -> Vec<Command> {
        let command = |part: &[&SiteAction]| {
            let actions = part.iter().copied().cloned().collect();
            DeliveryChange::Acted { report: report.clone(), actions }.command(&report.cluster)
        };
        self.unaudited(&report.cluster, actions).chunks(PART_ACTIONS_MAX).map(command).collect()
    }
}

impl AirGapCommand {
    /// Returns the audit events for the site's actions in this command.
    pub(crate) fn action_events(&self, state: &State) -> Vec<AuditEvent> {
        let Self::Delivery { cluster, change } = self else { return Vec::new() };
        let (DeliveryChange::Acted { actions, .. } | DeliveryChange::Connected { actions }, Some(site)) =
            (&change.0, state.cluster(cluster))
        else {
            return Vec::new();
        };
        let event = |action: &SiteAction| {
            // A site must not write records about the Applications of other clusters.
            let is_own = state.assignment(&action.application).is_some_and(|record| record.cluster == *cluster);
            let object = if is_own {
                ObjectKey::application(&action.application).to_string()
            } else {
                format!("Cluster {}", site.name)
            };
            AuditEvent {
                subject: site_user(&site.name),
                address: String::new(),
                verb: action.kind.verb().to_owned(),
                object,
                verdict: AuditOutcome::Allowed,
                detail: action.detail(),
            }
        };
        state.unaudited(cluster, actions).into_iter().map(event).collect()
    }
}

//! The part of an Application's status that a scan of all Applications needs.

use windlass_formats::time::Millis;
use windlass_ledger::{Cursor, Scope, Track};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    status::{HealthStatus, SyncStatus},
};

use crate::{
    app_of_apps,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State, TriedOutcome},
    status,
};

/// The records that determine an Application's sync status and health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusSummary<'a> {
    /// The Application's assignment to a cluster, if it has one.
    pub assignment: Option<&'a AssignmentRecord>,
    /// The time of the last contact with the Application's agent, if that is unreachable.
    pub unreachable_since: Option<Millis>,
    /// Whether the newest revision failed to produce manifests.
    pub is_failing: bool,
    pub(super) is_quarantined: bool,
    pub(super) knowledge: Knowledge,
    /// The Application's record in gated rollouts.
    pub track: Option<&'a Track>,
}

/// The extent to which the hub knows an Application's state, which a hold limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Knowledge {
    Complete,
    /// The target may be from before a hold.
    NoTarget,
    /// The agent may run the Application, but has not reported on it since a hold began.
    NoReport,
}

impl State {
    pub(super) fn knowledge(&self, application: &NamespacedName) -> Knowledge {
        if !self.is_withheld(application) {
            return Knowledge::Complete;
        }
        let receipt = self.assignment(application).and_then(|record| record.receipt.as_ref());
        if receipt.is_none_or(|it| it.sync == SyncStatus::Unknown && it.health == HealthStatus::Unknown) {
            Knowledge::NoReport
        } else if self.has_fresh_target(application) {
            Knowledge::Complete
        } else {
            Knowledge::NoTarget
        }
    }
}

impl StatusSummary<'_> {
    /// Returns the sync status. It is Unknown if the newest revision failed to render or the agent is unreachable.
    #[must_use]
    pub fn sync(&self) -> SyncStatus {
        match self.assignment {
            Some(_) if self.is_failing || self.unreachable_since.is_some() => SyncStatus::Unknown,
            Some(_) if self.knowledge != Knowledge::Complete => SyncStatus::Unknown,
            // After a rollback the cluster runs an older revision, whatever the last status report compared against.
            Some(_) if self.is_quarantined => SyncStatus::OutOfSync,
            // The agent does not know about a new destination that is waiting for its rollout.
            Some(_) if self.track.is_some_and(|track| track.block.is_some() || track.is_moving()) => {
                SyncStatus::OutOfSync
            }
            // Git no longer specifies the Application.
            Some(_) if self.track.is_some_and(Track::is_leaving) => SyncStatus::OutOfSync,
            Some(record) => status::sync_status(record),
            None => SyncStatus::Unknown,
        }
    }

    /// Returns the health of the deployed resources, even if newer revisions failed to render.
    #[must_use]
    pub fn health(&self) -> HealthStatus {
        match self.assignment {
            Some(record) if self.unreachable_since.is_none() && self.knowledge != Knowledge::NoReport => {
                status::health_status(record)
            }
            _ => HealthStatus::Unknown,
        }
    }
}

impl State {
    /// Returns every Application with its status summary and the scope of its rollouts. The summaries equal those of
    /// [`Self::status_inputs`], but the scan walks the sorted records once instead of searching them for each Application.
    pub fn status_summaries(
        &self,
    ) -> impl Iterator<Item = (&ObjectKey, &ObjectRecord, StatusSummary<'_>, Option<&Scope>)> {
        let (mut assignments, mut tried) = (Cursor::new(&self.assignments), Cursor::new(&self.tried));
        let mut scopes = Cursor::new(self.ledger().applications());
        self.objects(Kind::Application, None).map(move |(key, object)| {
            let (name, uid) = (&key.name, &object.uid);
            let stored = assignments.seek(name).map(|record| &**record);
            let on_agent = match stored {
                Some(record) if record.cluster == app_of_apps::CLUSTER => self.on_agent(name),
                stored => stored,
            };
            let [assignment, on_agent] = [stored, on_agent].map(|record| record.filter(|record| record.uid == *uid));
            let target = assignment.and_then(|record| record.target.as_ref()).filter(|_| !self.quarantined.is_empty());
            let quarantine = target.and_then(|target| self.quarantine(key, &target.digest));
            let scope = scopes.seek(name).and_then(|id| self.ledger().scope(id));
            let summary = StatusSummary {
                assignment,
                unreachable_since: on_agent.and_then(|record| self.silent(&record.cluster)).map(|record| record.since),
                is_failing: tried.seek(name).is_some_and(|it| it.uid == *uid && it.outcome == TriedOutcome::Failed),
                is_quarantined: quarantine.is_some_and(|record| record.uid == *uid),
                knowledge: self.knowledge(name),
                track: scope.and_then(|scope| scope.track(name)).map(|it| &**it).filter(|track| track.uid == *uid),
            };
            (key, &**object, summary, scope)
        })
    }
}

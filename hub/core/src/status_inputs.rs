//! The single source of an Application's sync status, health and computed conditions, so that all views agree.

mod summary;

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    site::LocalHold,
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::message::BundleRef;

pub use self::summary::StatusSummary;
use crate::{
    app_of_apps,
    feature::Feature,
    state::{AssignmentRecord, ClusterRecord, ObjectKey, QuarantineRecord, State, TriedOutcome, TriedRecord},
};

/// A view of everything in the replicated state that determines one Application's status.
#[derive(Clone, Copy, Debug)]
pub struct StatusInputs<'a> {
    /// The state version, which selects the rules for computing the status.
    pub(crate) version: u32,
    /// The Application's assignment to a cluster, if it has one.
    pub assignment: Option<&'a AssignmentRecord>,
    /// The cluster whose agent applies some or all of the Application's resources.
    pub cluster: Option<&'a ClusterRecord>,
    /// The time of the last contact with that agent, if it is unreachable.
    pub unreachable_since: Option<Millis>,
    tried: Option<&'a TriedRecord>,
    /// The rollback that prevents the target bundle from being deployed.
    pub quarantine: Option<&'a QuarantineRecord>,
    replaced: &'a [BundleRef],
    /// Set if the target is waiting to be rolled out. The state and the Application's name are used to look up the
    /// reason.
    pub waiting: Option<(&'a State, &'a NamespacedName)>,
    /// The state and the Application's name, for conditions that are looked up only when the status is read.
    pub stored: Option<(&'a State, &'a NamespacedName)>,
    /// Whether the target is not deployed because only a Windlass upgrade changed it.
    pub is_rerendered: bool,
    knowledge: summary::Knowledge,
    /// The Application's record in gated rollouts.
    pub track: Option<&'a windlass_ledger::Track>,
}

impl State {
    /// Collects the status inputs of an Application. Records of an earlier Application with the same name but another
    /// UID are ignored.
    #[must_use]
    pub fn status_inputs(&self, application: &NamespacedName, uid: &str) -> StatusInputs<'_> {
        let replaced = self.replaced.get(application).filter(|record| record.uid == uid);
        let (name, whole) = self.assignments.get_key_value(application).map(|(name, it)| (name, &**it)).unzip();
        let on_agent = whole.and_then(|whole| self.agent_share(application, whole));
        let runs = on_agent.filter(|record| record.uid == uid).map(|record| record.cluster.as_str());
        let assignment = whole.filter(|record| record.uid == uid);
        let target = assignment.and_then(|record| record.target.as_ref());
        let owner = ObjectKey::application(application);
        let quarantine = target.and_then(|target| self.quarantine(&owner, &target.digest));
        let released = assignment.and_then(|record| record.released.as_ref()).map(|bundle| bundle.digest);
        let is_held = self.application_hold(application).is_some();
        let is_waiting =
            !is_held && quarantine.is_none() && target.is_some_and(|target| Some(target.digest) != released);
        StatusInputs {
            version: self.meta().version,
            waiting: name.filter(|_| is_waiting && self.has(Feature::WaitingReasons)).map(|name| (self, name)),
            stored: self.objects.get_key_value(&owner).map(|(key, _)| (self, &key.name)),
            knowledge: self.knowledge(application),
            is_rerendered: self.has_deferred_target(application),
            track: self.ledger().track(application).map(|(_, _, track)| track).filter(|track| track.uid == uid),
            assignment,
            quarantine: quarantine.filter(|record| record.uid == uid),
            cluster: runs.and_then(|cluster| self.cluster(cluster)).map(|record| &**record),
            unreachable_since: runs.and_then(|cluster| self.silent(cluster)).map(|silence| silence.since),
            tried: self.tried(application).filter(|record| record.uid == uid),
            replaced: replaced.map(|record| record.bundles.as_slice()).unwrap_or_default(),
        }
    }
}

impl<'a> StatusInputs<'a> {
    #[must_use]
    pub fn summary(&self) -> StatusSummary<'a> {
        StatusSummary {
            assignment: self.assignment,
            unreachable_since: self.unreachable_since,
            is_failing: self.is_failing(),
            is_quarantined: self.quarantine.is_some(),
            knowledge: self.knowledge,
            track: self.track,
        }
    }

    /// Returns the sync status. It is Unknown if the newest revision failed to render or the agent is unreachable.
    #[must_use]
    pub fn sync(&self) -> SyncStatus {
        self.summary().sync()
    }

    /// Returns the health of the deployed resources, even if newer revisions failed to render.
    #[must_use]
    pub fn health(&self) -> HealthStatus {
        self.summary().health()
    }

    /// Returns the health that users see if only some resources are missing. Gates must treat it as Missing.
    #[must_use]
    pub fn health_of_existing(&self) -> Option<HealthStatus> {
        self.assignment?.receipt.as_ref()?.health_of_existing.filter(|_| self.health() == HealthStatus::Missing)
    }

    /// Returns the health message, or an empty string if there is none.
    #[must_use]
    pub fn message(&self) -> String {
        let receipt = self.assignment.and_then(|record| record.receipt.as_ref());
        self.unreachable_message().unwrap_or_else(|| receipt.map(|receipt| receipt.message.clone()).unwrap_or_default())
    }

    /// Returns whether the Application is assigned to a cluster but no agent has reported on it yet.
    #[must_use]
    pub fn has_no_report(&self) -> bool {
        self.assignment.is_some_and(|record| record.receipt.is_none())
    }

    /// Returns whether it is unknown which images the cluster runs. That is so before the first report, and once a
    /// deletion has ended the assignment. The stored images are those of the target, which may never have been deployed.
    #[must_use]
    pub fn has_unknown_images(&self, is_deleting: bool) -> bool {
        self.has_no_report() || (is_deleting && self.assignment.is_none())
    }

    /// Returns whether a connected agent has yet to report how the target compares with the cluster.
    #[must_use]
    pub fn awaits_comparison(&self) -> bool {
        let Some((record, target)) = self.assignment.and_then(|record| Some((record, record.target.as_ref()?))) else {
            return false;
        };
        // A report with the status Unknown has a message unless the comparison is still running.
        let is_compared = record.receipt.as_ref().is_some_and(|receipt| {
            receipt.target == Some(target.digest)
                && (receipt.sync != SyncStatus::Unknown || !receipt.message.is_empty())
        });
        // The agent does not get the target of a withheld Application.
        let is_withheld = self.stored.is_some_and(|(state, name)| state.is_withheld(name));
        !is_compared
            && !is_withheld
            && !self.is_failing()
            && self.cluster.is_some_and(|cluster| cluster.session.is_some())
    }

    /// Returns the revision for `status.sync.revision`: the latest one that the hub rendered or tried to render.
    #[must_use]
    pub fn revision(&self) -> Option<&'a str> {
        match self.tried {
            Some(tried) => Some(tried.revision.as_str()).filter(|revision| !revision.is_empty()),
            None => self.assignment?.target.as_ref().map(|target| target.revision.as_str()),
        }
    }

    /// Returns whether the newest revision failed to produce manifests.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.tried.is_some_and(|record| record.outcome == TriedOutcome::Failed)
    }

    /// Returns the target revision if the live state matches it although no sync of it has succeeded, for example
    /// because a hook failed.
    #[must_use]
    pub fn unsynced_revision(&self) -> Option<&'a str> {
        let record = self.assignment?;
        let (target, receipt) = (record.target.as_ref()?, record.receipt.as_ref()?);
        let digest = Some(target.digest);
        let is_in_place = receipt.target == digest && receipt.sync == SyncStatus::Synced;
        (is_in_place && receipt.applied != digest).then_some(target.revision.as_str())
    }

    /// Returns the revision that was rolled back, as long as it is quarantined.
    #[must_use]
    pub fn rolled_back_revision(&self) -> Option<&'a str> {
        let blocked = self.track.filter(|track| track.block.is_some()).and_then(|track| track.target.as_ref());
        self.quarantine.map(|record| record.revision.as_str()).or_else(|| blocked.map(|it| it.bundle.revision.as_str()))
    }

    /// Returns the message for an operation that has been requested but that no agent has reported on yet.
    pub fn pending_operation_message(&self) -> String {
        if self.has_frozen_operation() {
            return "waiting for the freeze to end; `windlass app terminate-op` cancels the sync".to_owned();
        }
        let Some(cluster) = self.cluster else {
            let by_hub = self.assignment.is_some_and(|record| record.cluster == app_of_apps::CLUSTER);
            let what = if by_hub { "the hub" } else { "a cluster that is not registered any more" };
            return format!("waiting for {what}");
        };
        let hold = self.stored.and_then(|(state, application)| state.local_hold(&state.on_agent(application)?.cluster));
        let hold = hold.filter(|_| Feature::ScheduledSites.is_in(self.version)).map(LocalHold::message);
        let why = match self.unreachable_message().or(hold) {
            Some(silence) => format!(": {silence}"),
            None if self.is_air_gapped() => ": it is air-gapped, so it needs an export and then a report".to_owned(),
            None if cluster.session.is_none() => ": it is not connected".to_owned(),
            None if self.awaits_dependencies() => return "waiting for the Application's dependencies".to_owned(),
            None => String::new(),
        };
        format!("waiting for the agent of cluster {}{why}", cluster.name)
    }

    /// Returns the newest known revision that renders to the bundle with this digest.
    #[must_use]
    pub fn revision_of(&self, digest: &Digest) -> Option<&'a str> {
        let record = self.assignment?;
        let target = record.target.as_ref().filter(|target| target.digest == *digest);
        let same = self.tried.filter(|tried| target.is_some() && tried.outcome == TriedOutcome::Same);
        let hold = self.stored.and_then(|(state, name)| state.application_hold(name));
        let held = hold.into_iter().flat_map(|hold| hold.running_bundle().into_iter().chain(&hold.known));
        let named = record.bundles().chain(self.replaced).chain(held).find(|bundle| bundle.digest == *digest);
        same.map(|tried| tried.revision.as_str()).or_else(|| named.map(|bundle| bundle.revision.as_str()))
    }

    /// Returns an object with the `source` or `sources` that rendered a bundle, unless only the spec is known.
    pub(crate) fn sources_of(&self, digest: Digest, revision: &str) -> Option<serde_json::Value> {
        let ((state, name), record) = self.stored.zip(self.assignment)?;
        Some(state.sources_of((name, &record.uid), digest, revision)?.to_value())
    }

    /// Returns whether the requested sync is from before a freeze, so that the agent does not start it.
    fn has_frozen_operation(&self) -> bool {
        let frozen = self.stored.and_then(|(state, name)| state.frozen(name));
        let requested = self.assignment.and_then(|record| record.operation.as_ref());
        frozen.zip(requested).is_some_and(|(frozen, it)| it.id <= frozen.operation && !it.dry_run && !it.terminate)
    }

    fn awaits_dependencies(&self) -> bool {
        let dependant = self.stored.and_then(|(state, name)| crate::dependencies::Dependant::of(state, name));
        dependant.is_some_and(|dependant| dependant.wait_reason().is_some())
    }

    /// Returns whether the Application runs at an air-gapped site.
    #[must_use]
    pub fn is_air_gapped(&self) -> bool {
        self.stored
            .zip(self.assignment)
            .is_some_and(|((state, _), record)| state.offline_site(&record.cluster).is_some())
    }

    pub fn unreachable_message(&self) -> Option<String> {
        let (cluster, since) = (self.cluster?, self.unreachable_since?);
        Some(format!("no word from the agent of cluster {} since {}", cluster.name, since.rfc3339()))
    }
}

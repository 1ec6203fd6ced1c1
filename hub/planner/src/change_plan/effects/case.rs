//! The inputs that decide the effects on one Application's resources. They name neither the Application nor its cluster,
//! so a fleet has few different ones.

use serde::{Deserialize, Serialize};
use windlass_decide::{
    agents::{
        agent_upgrade::ignores_confirmations,
        rules::{self, argo_cd},
    },
    change_plan::deployed,
};
use windlass_hub_core::{ObjectKey, State, state::AssignmentRecord};
use windlass_model::{
    ids::{Digest, NamespacedName, OperationId},
    resource::BY_STEP_OPTION,
    status::{HealthStatus, ResourceStatus},
};
use windlass_protocol::{
    message::{AssignmentPolicy, BundleRef, Operation, ReportedFacts},
    rules::ApplicationRules,
};
use windlass_rollout::Version;

use super::Occasion;
use crate::change_plan::resources::{cascades, is_move};

const OFFLINE: &str = "the cluster is not connected, so its resources may have changed since its last report";
const UNREPORTED_SYNC: &str = "the agent has not reported the end of an earlier sync, which may still change resources";
const DELETING: &str = "the deletion has begun, so some of the resources may be gone already";
const HIDDEN_DRIFT: &str =
    "the agent compares the cluster only with the newest revision, so the sync may also revert edits";
const OLD_AGENT: &str = "the agent is older than 0.5.0: it does not report all that protects a resource, and does not \
                         limit a sync to the confirmed deletions";

/// The parts of a [`windlass_protocol::message::Detail`] that a forecast reads.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Report {
    pub(super) resources: Vec<ResourceStatus>,
    pub(super) resource_facts: ReportedFacts,
}

impl Report {
    /// Removes the texts and the health, which differ between clusters and decide nothing.
    pub(super) fn without_details(mut self) -> Self {
        for line in &mut self.resources {
            line.health.take_if(|health| health.status != HealthStatus::Missing);
            (line.message, line.unapplied, line.was_unhealthy) = (String::new(), None, false);
        }
        self
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Case {
    pub(super) work: Work,
    pub(super) policy: AssignmentPolicy,
    /// The destination namespace before the action.
    pub(super) namespace: String,
    /// The bundle with which the report's resources were compared.
    pub(super) compared: Option<Digest>,
    pub(super) applied: Option<Digest>,
    /// The bundle of a sync that the agent may be running.
    pub(super) sent: Option<Digest>,
    pub(super) report: Report,
    pub(super) has_old_agent: bool,
    pub(super) argo_cd_namespace: Option<String>,
    /// The digest of the report that has yet to be read into `report`.
    #[serde(skip)]
    pub(super) detail: Option<Digest>,
    #[serde(skip)]
    pub(super) unknowns: Vec<&'static str>,
}

#[derive(Debug, Default, Serialize)]
pub(super) enum Work {
    /// The Application is deleted, and its resources stay.
    #[default]
    Orphan,
    Cascade {
        is_confirmed: bool,
    },
    Sync(Box<SyncCase>),
}

#[derive(Debug, Serialize)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub(super) struct SyncCase {
    pub(super) bundle: Digest,
    pub(super) namespace: String,
    /// The target, if it is not the released bundle.
    pub(super) newest: Option<Digest>,
    /// `None` for automated sync.
    pub(super) request: Option<Operation>,
    pub(super) rules: ApplicationRules,
    /// Whether a sync has applied the bundle before.
    pub(super) is_repeated: bool,
    pub(super) is_undo: bool,
    pub(super) is_confirmed: bool,
    /// Whether the sync runs in another cluster than the earlier ones.
    pub(super) is_moved: bool,
    /// Whether the request is selective, and makes an automated sync of the whole bundle due.
    pub(super) wakes_automated_sync: bool,
}

fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}

impl Case {
    /// Returns `None` if the occasion changes no resource.
    pub(super) fn read(live: &State, draft: &State, name: &NamespacedName, occasion: Occasion<'_>) -> Option<Self> {
        let (old, new) = (deployed(live, name), draft.assignment(name).map(|record| &**record));
        let deleting = draft.object(&ObjectKey::application(name)).filter(|record| record.deleting);
        let deletion = |cascades| match cascades {
            true => Work::Cascade { is_confirmed: rules::is_deletion_confirmed(draft, name) },
            false => Work::Orphan,
        };
        let (work, policy) = match (occasion, deleting) {
            (Occasion::Deletion { cascades }, _) => (deletion(cascades), &*old?.policy),
            (Occasion::Confirmation, Some(record)) => (deletion(cascades(&record.value())), &*old?.policy),
            (Occasion::Confirmation, None) => (SyncCase::confirmed(draft, name, old?)?.into(), &*old?.policy),
            (Occasion::Operation, _) => (SyncCase::requested(draft, name, (old, new?))?.into(), &*new?.policy),
            (Occasion::Release { policy, .. }, _) => (SyncCase::released(draft, name, old, occasion)?.into(), policy),
        };
        // The parameters differ between the Applications of a fleet, and only decide whether a sync is repeated.
        let policy = AssignmentPolicy { parameters: 0, ..policy.clone() };
        let mut case = Self { work, policy, ..Self::default() };
        if let Some(old) = old {
            case.add_cluster(live, name, old);
        }
        Some(case)
    }

    /// Returns the first sync of an Application that replaces the one in `live`, and finds its resources.
    pub(super) fn of_successor(
        live: &State,
        name: &NamespacedName,
        (version, policy): (&Version, &AssignmentPolicy),
    ) -> Option<Self> {
        let occasion = Occasion::Release { version, policy, is_undo: false, by_step: live.is_tracked(name) };
        let mut case = Self::read(live, live, name, occasion)?;
        if let Work::Sync(sync) = &mut case.work {
            (sync.is_repeated, sync.rules) = (false, ApplicationRules::default());
        }
        Some(case)
    }

    /// Returns the same work in a cluster that has none of the resources.
    pub(super) fn without_cluster(self) -> Self {
        Self { work: self.work, policy: self.policy, ..Self::default() }
    }

    fn add_cluster(&mut self, live: &State, name: &NamespacedName, old: &AssignmentRecord) {
        self.namespace.clone_from(&old.namespace);
        self.argo_cd_namespace = argo_cd::spared_namespace(live, &old.cluster);
        if let Some(receipt) = &old.receipt {
            (self.compared, self.applied, self.detail) = (receipt.target, receipt.applied, receipt.detail);
        }
        let cluster = live.on_agent(name).map_or(&old.cluster, |share| &share.cluster);
        let is_offline = live.has_no_session(cluster);
        // An agent that returns gets only the newest release, but a site may import any export.
        self.sent = unreported_sync(old).filter(|_| !is_offline || live.offline_site(cluster).is_some());
        self.has_old_agent = ignores_confirmations(live, cluster);
        if let Work::Sync(sync) = &mut self.work
            && let Some(request) = sync.request.as_mut().filter(|_| self.has_old_agent)
        {
            request.confirmed_deletions = None;
        }
        let has_other_sync = self.sent.is_some() && self.sync().is_none_or(|sync| Some(sync.bundle) != self.sent);
        let hides_drift = self.applied.is_some()
            && self.compared != self.applied
            && self.sync().is_some_and(|sync| Some(sync.bundle) == self.applied);
        let unknowns = [
            (hides_drift, HIDDEN_DRIFT),
            (is_offline, OFFLINE),
            (has_other_sync, UNREPORTED_SYNC),
            (live.assignment(name).is_none(), DELETING),
            (self.has_old_agent, OLD_AGENT),
        ];
        self.unknowns = unknowns.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();
    }

    pub(super) const fn sync(&self) -> Option<&SyncCase> {
        match &self.work {
            Work::Sync(sync) => Some(sync),
            Work::Orphan | Work::Cascade { .. } => None,
        }
    }

    /// Returns whether the work can delete a resource that the hub does not know.
    pub(super) fn may_delete(&self) -> bool {
        match &self.work {
            Work::Orphan => false,
            Work::Cascade { .. } => true,
            Work::Sync(sync) => {
                sync.is_undo
                    || self.policy.automated.is_some_and(|automated| automated.prune)
                    || sync.request.as_ref().is_some_and(|request| request.prune)
            }
        }
    }
}

/// Returns the bundle of a sync that runs or is due, and that the last report does not cover.
fn unreported_sync(record: &AssignmentRecord) -> Option<Digest> {
    let receipt = record.receipt.as_ref();
    let running = receipt.and_then(|receipt| receipt.operation.as_ref()).filter(|it| !it.phase.is_final());
    let reported = receipt.and_then(|receipt| receipt.operation.as_ref()?.id);
    let is_due = |request: &&Operation| !request.terminate && !request.dry_run && reported < Some(request.id);
    let released = digest(record.released.as_ref());
    // A later automated sync hides a request that has ended.
    let is_applied = |bundle: &Digest| receipt.is_some_and(|receipt| receipt.applied == Some(*bundle));
    let bundle = match (running, record.operation.as_deref().filter(is_due)) {
        _ if record.policy.automated.is_some() && receipt.is_none_or(|it| it.ordinal != record.ordinal) => released,
        (Some(running), _) => Some(running.bundle),
        (None, Some(request)) if record.policy.automated.is_none() => digest(request.bundle.as_ref()).or(released),
        (None, _) => None,
    };
    bundle.filter(|bundle| !is_applied(bundle))
}

impl From<SyncCase> for Work {
    fn from(sync: SyncCase) -> Self {
        Self::Sync(Box::new(sync))
    }
}

impl SyncCase {
    /// Returns a sync of `bundle` under the assignment `record` of `state`.
    fn new(state: &State, name: &NamespacedName, record: &AssignmentRecord, bundle: Digest) -> Self {
        Self {
            bundle,
            namespace: record.namespace.clone(),
            newest: digest(record.target.as_ref()).filter(|target| Some(*target) != digest(record.released.as_ref())),
            request: None,
            rules: rules::for_prunes(state, name),
            is_repeated: false,
            is_undo: false,
            is_confirmed: false,
            is_moved: false,
            wakes_automated_sync: false,
        }
    }

    fn requested(
        draft: &State,
        name: &NamespacedName,
        (old, new): (Option<&AssignmentRecord>, &AssignmentRecord),
    ) -> Option<Self> {
        let request = new.operation.as_deref().filter(|it| !it.dry_run && !it.terminate)?;
        let bundle = digest(request.bundle.as_ref().or(new.released.as_ref()))?;
        let is_moved = old.is_some_and(|old| is_move(&old.cluster, &new.cluster));
        let mut sync = Self { request: Some(anonymous(request)), is_moved, ..Self::new(draft, name, new, bundle) };
        // No rollout has verified a version that is synced ahead of it.
        let is_ahead = old.is_some_and(|old| digest(old.released.as_ref()) != Some(bundle));
        sync.rules.keeps_data |= is_ahead && draft.is_tracked(name);
        // An agent attempts each bundle once for each approval of a prune.
        let has_new_approval = old.is_some_and(|old| old.policy.prune_approval != new.policy.prune_approval);
        sync.wakes_automated_sync = new.policy.automated.is_some()
            && !request.resources.is_empty()
            && digest(new.released.as_ref()) == Some(bundle)
            && (is_ahead || has_new_approval);
        Some(sync)
    }

    /// Returns the rest of the running sync. A confirmation applies to no later one.
    fn confirmed(draft: &State, name: &NamespacedName, record: &AssignmentRecord) -> Option<Self> {
        let running = record.receipt.as_ref()?.operation.as_ref().filter(|it| !it.phase.is_final())?;
        let request = record.operation.as_deref().filter(|request| Some(request.id) == running.id);
        Some(Self {
            request: request.map(anonymous),
            is_confirmed: true,
            ..Self::new(draft, name, record, running.bundle)
        })
    }

    fn released(
        draft: &State,
        name: &NamespacedName,
        old: Option<&AssignmentRecord>,
        occasion: Occasion<'_>,
    ) -> Option<Self> {
        let Occasion::Release { version, policy, is_undo, by_step } = occasion else { return None };
        let request = match (policy.automated, by_step) {
            (Some(_), _) => None,
            (None, true) => Some(Operation { sync_options: vec![BY_STEP_OPTION.to_owned()], ..Operation::default() }),
            (None, false) => return None,
        };
        let (bundle, placement, new) = (version.bundle.digest, &version.placement, draft.assignment(name));
        let mut rules = rules::for_prunes(draft, name);
        if new.is_none_or(|new| digest(new.released.as_ref()) != Some(bundle)) {
            // The release still waits, so the rules are those of the running version.
            rules.keeps_data = draft.is_tracked(name) && !is_undo;
            rules.rollback_target = is_undo.then_some(bundle);
        }
        let is_moved = old.is_some_and(|old| is_move(&old.cluster, &placement.cluster));
        let is_repeated = old.is_some_and(|old| {
            (old.policy.parameters, &old.policy.prune_approval) == (policy.parameters, &policy.prune_approval)
                && (&old.cluster, &old.namespace) == (&placement.cluster, &placement.namespace)
                && digest(old.released.as_ref()) == Some(bundle)
                && old.receipt.as_ref().is_some_and(|receipt| receipt.applied == Some(bundle))
        });
        let newest = new.and_then(|new| digest(new.target.as_ref())).filter(|target| *target != bundle);
        let namespace = placement.namespace.clone();
        Some(Self {
            bundle,
            namespace,
            newest,
            request,
            rules,
            is_repeated,
            is_undo,
            is_confirmed: false,
            is_moved,
            wakes_automated_sync: false,
        })
    }
}

/// Returns a request without the fields that differ between the Applications of one action.
fn anonymous(request: &Operation) -> Operation {
    Operation { id: OperationId::ZERO, bundle: None, initiated_by: String::new(), ..request.clone() }
}

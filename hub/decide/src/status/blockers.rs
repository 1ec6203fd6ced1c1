//! Collects all reasons why an Application lacks a change, for `status.blockers` and for the metrics.
//!
//! Invariant: an Application that stays OutOfSync or is being deleted has a blocker. The hub computes some on read, the
//! planner stores others, and the agent reports the rest.

mod deletions;
mod owners;

use serde_json::{Value, json};
use windlass_formats::command;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps,
    cluster_modes::{observe::ObservedCluster, pause::PausedCluster},
    deletion_safeguard::is_undeleted,
    state::{AssignmentRecord, ClusterRecord},
    status_inputs::StatusInputs,
};
use windlass_model::{
    application_status::{ApplicationStatus, ConditionView},
    ids::NamespacedName,
    manifest::ResourceKey,
    older_peers,
    resource::{HELD_FINALIZER, Kind, SKIP_RECONCILE_ANNOTATION},
    status::{
        OperationPhase, OperationReason, SyncStatus,
        blocker::{Blocker, Ending, Reason},
        conditions::{DELETION_ERROR, DELETION_PENDING},
    },
    views::ClusterRef,
};

pub use self::{
    deletions::{AwaitedReceiver, receiver_of_deletion, receiver_of_resources},
    owners::{OUTDATED_APPLICATIONS, Owners, SetBlockers},
};

/// Returns a blocker that the Cluster with this name causes.
pub(crate) fn of_cluster(reason: Reason, message: impl Into<String>, cluster: &str) -> Blocker {
    Blocker::new(reason, message).caused_by(Kind::Cluster.info().name, &NamespacedName::new("", cluster))
}

/// Returns whether an Application will not be synced until a user or an outside service acts.
#[must_use]
pub fn is_stalled(state: &State, name: &NamespacedName, record: &ObjectRecord) -> bool {
    let inputs = state.status_inputs(name, &record.uid);
    record.status_flags().has_error
        || record.has_failed_operation()
        || inputs.is_failing()
        || inputs.cluster.is_some_and(|cluster| cluster.session.is_none())
        || !of_modes(state, name, record).is_empty()
}

/// Returns whether an Application or a Cluster has the annotation `skip-reconcile`.
#[must_use]
pub fn is_paused(record: &ObjectRecord) -> bool {
    // Lists call this for each row, so it must not parse the whole object.
    record.has_annotation_where(SKIP_RECONCILE_ANNOTATION, |value| {
        windlass_model::application::is_skipped(
            &json!({"metadata": {"annotations": {SKIP_RECONCILE_ANNOTATION: value}}}),
        )
    })
}

/// The result of [`wait_of_synced`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncedWait {
    Nothing,
    /// A pause, observe mode or an owner's wait, which can apply to a whole fleet.
    Only(Reason),
    /// Only [`collect`] finds the blockers.
    Unknown,
}

/// Returns the wait of an Application that is Synced and has no error. Most of a fleet is, so this parses nothing.
/// `has_annotation` is the result of [`is_paused`] for the Application.
#[must_use]
pub fn wait_of_synced(
    owners: &Owners<'_>,
    (key, record): (&ObjectKey, &ObjectRecord),
    assignment: Option<&AssignmentRecord>,
    has_annotation: bool,
) -> SyncedWait {
    let (state, name) = (owners.state, &key.name);
    let has_stored_wait = || {
        let flags = record.status_flags();
        flags.has_pending_prune || flags.has_delayed_prune || flags.has_changed_rendering
    };
    if record.deleting || state.restraint(name).is_some() || (assignment.is_some() && has_stored_wait()) {
        return SyncedWait::Unknown;
    }
    let (is_cluster_paused, is_observed) = match assignment {
        Some(parent) if parent.cluster == app_of_apps::CLUSTER => (
            PausedCluster::of_application(state, name).is_some(),
            ObservedCluster::of_application(state, name).is_some(),
        ),
        Some(assignment) => {
            let cluster = state.cluster(&assignment.cluster);
            let object = cluster.and_then(|it| state.object(&ObjectKey::new(Kind::Cluster, "", it.name.as_str())));
            object.map_or((false, false), |it| (is_paused(it), it.spec_flags().has_observe_mode))
        }
        None => (false, false),
    };
    match (has_annotation || is_cluster_paused, is_observed, owners.blocker(key, record)) {
        (false, false, None) => SyncedWait::Nothing,
        (true, false, None) => SyncedWait::Only(Reason::Paused),
        (false, true, None) => SyncedWait::Only(Reason::ObserveMode),
        (false, false, Some(blocker)) => SyncedWait::Only(blocker.reason),
        (true, true, _) | (true, false, Some(_)) | (false, true, Some(_)) => SyncedWait::Unknown,
    }
}

/// Returns the type under which a stored condition is shown. The undelete period is stored as an error, but is none.
#[must_use]
pub fn shown_condition_type<'a>(application: &ObjectRecord, stored: &'a str) -> &'a str {
    if stored == DELETION_ERROR && application.has_finalizer(HELD_FINALIZER) { DELETION_PENDING } else { stored }
}

/// Returns the blockers in the stored status of an Application, as users see them.
#[must_use]
pub fn stored(application: &Value) -> Vec<Blocker> {
    let shown = |condition: ConditionView<'_>| {
        let blocker = Blocker { since: condition.last_transition_time().map(str::to_owned), ..condition.blocker()? };
        // The computed blocker with this reason explains the effect of the source's error.
        let reason =
            if blocker.reason == Reason::UnverifiedSignature { Reason::ComparisonFailed } else { blocker.reason };
        Some(Blocker { reason, ..blocker })
    };
    ApplicationStatus::of(application).conditions().filter_map(shown).collect()
}

/// Returns the stored blocker that delays all prunes of an Application. Only that wait for a receiver has an end.
#[must_use]
pub fn stored_delay(application: &ObjectRecord) -> Option<Blocker> {
    if !application.status_flags().has_delayed_prune {
        return None;
    }
    stored(&application.value()).into_iter().find(|it| it.reason.awaits_receiver() && it.until.is_some())
}

/// Returns all blockers of an Application, in the order of their reasons. `of_hub` are the computed and the stored ones.
#[must_use]
pub fn collect(
    owners: &Owners<'_>,
    (key, record): (&ObjectKey, &ObjectRecord),
    of_hub: Vec<Blocker>,
    of_agent: Vec<Blocker>,
) -> Vec<Blocker> {
    let (state, name) = (owners.state, &key.name);
    let inputs = state.status_inputs(name, &record.uid);
    let mut blockers = of_hub;
    blockers.iter_mut().for_each(|blocker| crate::rollouts::add_current_wait(state, blocker));
    name_undeletion(&mut blockers, record);
    blockers.extend(of_modes(state, name, record));
    let pending = agent_pending(&inputs).zip(inputs.cluster);
    blockers.extend(pending.map(|(it, cluster)| of_cluster(Reason::AgentPending, it.message, &cluster.name)));
    let is_gated = blockers.iter().any(|it| it.reason == Reason::DeletionPending);
    blockers.extend(owners.blocker(key, record).filter(|it| !is_gated || it.reason != Reason::RemovedFromGit));
    if state.has_due_change(name) && blockers.iter().any(|it| it.reason == Reason::RemovedFromGit) {
        // The planner does not install such an Application after a hold.
        blockers.retain(|it| it.reason != Reason::RolloutStep);
    }
    merge_reported(&mut blockers, of_agent);
    blockers.iter_mut().for_each(|blocker| crate::rollouts::offer_rollout_approval(state, name, blocker));
    if let Some(assignment) = inputs.assignment {
        let operation = of_operation(name, assignment).filter(|_| !is_operation_explained(assignment, &blockers));
        blockers.extend(operation);
        add_sync_wait(&mut blockers, (owners, name), &inputs, assignment);
    }
    if let Some(cluster) = inputs.cluster {
        if !blockers.iter().any(|it| matches!(it.reason, Reason::AgentPending | Reason::AgentDisconnected)) {
            blockers.extend(of_disconnection(state, cluster));
        }
        name_agent_request(&mut blockers, state, &cluster.name);
    }
    if record.deleting {
        deletions::add_receiver_wait(&mut blockers, owners, (name, record));
    }
    if record.deleting && blockers.is_empty() {
        let message = "the Application is being deleted, and waits for its agent to report that the resources are gone, \
                       or for a finalizer";
        blockers.push(Blocker::new(Reason::DeletionBlocked, message));
    }
    for blocker in blockers.iter_mut().filter(|it| it.command.is_none()) {
        blocker.command = usual_command(blocker, name);
    }
    blockers.sort_by_key(|blocker| blocker.reason);
    blockers
}

/// Replaces the advice to repair the source or the spec of an undeleted Application. The change that caused its deletion
/// has usually removed its directory or its cluster too.
fn name_undeletion(blockers: &mut [Blocker], record: &ObjectRecord) {
    const REMEDY: &str = "revert the change that made the ApplicationSet delete this Application, or delete it again. \
                          It was undeleted, which does not bring back a removed directory or cluster";
    for blocker in blockers.iter_mut().filter(|it| matches!(it.reason, Reason::ComparisonFailed | Reason::InvalidSpec))
    {
        if is_undeleted(record) {
            *blocker = std::mem::take(blocker).with_remedy(REMEDY);
        }
    }
}

/// Returns the blocker that marks a status as outdated, from the moment that its Cluster is Disconnected.
fn of_disconnection(state: &State, cluster: &ClusterRecord) -> Option<Blocker> {
    if cluster.session.is_some() || cluster.key.is_none() {
        return None;
    }
    let object = state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()))?;
    if state.air_gap(&object.uid).is_some() || state.between_connections(&object.uid).is_some() {
        return None;
    }
    let since = ClusterRef::new(&object.value()).status().last_transition_time()?.to_owned();
    let message = format!("cluster {} is disconnected, and was last seen at {since}", cluster.name);
    Some(Blocker { since: Some(since), ..of_cluster(Reason::AgentDisconnected, message, &cluster.name) })
}

/// Returns the message for a cluster without a connected agent, if a new agent awaits approval.
pub(super) fn agent_request_message(state: &State, cluster: &str) -> Option<String> {
    crate::agents::replacements::has_stored_request(state, cluster)
        .then(|| format!("cluster {cluster} has no connected agent, and a new agent awaits approval"))
}

/// Replaces the advice to start or repair an agent, if a new agent is running and only lacks an approval.
fn name_agent_request(blockers: &mut [Blocker], state: &State, cluster: &str) {
    for blocker in
        blockers.iter_mut().filter(|it| matches!(it.reason, Reason::AgentPending | Reason::AgentDisconnected))
    {
        if let Some(message) = agent_request_message(state, cluster) {
            let request = of_cluster(blocker.reason, message, cluster)
                .with_remedy("review the new agent's request, and approve or reject it")
                .with_remedy_command("windlass cluster requests");
            *blocker = Blocker { ends: Ending::Manually, since: blocker.since.take(), ..request };
        }
    }
}

/// Adds the agent's blockers, except those whose cause the hub has already described.
fn merge_reported(blockers: &mut Vec<Blocker>, reported: Vec<Blocker>) {
    let (of_hub, lists_prunes) = (blockers.len(), reported.iter().any(|it| !it.resources.is_empty()));
    for blocker in reported {
        // Only the hub knows the Application that a prune waits for, and only the agent knows the resources.
        let is_same = |own: &&mut Blocker| match own.reason {
            Reason::ComparisonFailed | Reason::InvalidSpec => own.message == blocker.message,
            Reason::EarlierStep => matches!(blocker.reason, Reason::UnknownReceiver | Reason::BrokenReceiver),
            Reason::InvalidDependency => blocker.reason == Reason::Dependency,
            reason => reason == blocker.reason,
        };
        match blockers.iter_mut().take(of_hub).find(is_same) {
            Some(own) if !blocker.resources.is_empty() => {
                (own.resources, own.more_resources) = (blocker.resources, blocker.more_resources);
                own.command = blocker.command;
            }
            Some(_) => {}
            // The hub sets this mode, so the report of a disconnected agent can outlast it.
            None if blocker.reason == Reason::ObserveMode => {}
            None => blockers.push(Blocker { stops_sync: false, ..blocker }),
        }
    }
    // The hub's wait keeps nothing if the agent lists only other reasons for the remaining resources.
    blockers.retain(|it| !lists_prunes || !it.reason.awaits_receiver() || !it.resources.is_empty());
}

/// Returns whether one of `others` has the cause for which a running sync waits.
fn is_operation_explained(assignment: &AssignmentRecord, others: &[Blocker]) -> bool {
    let reason = assignment.receipt.as_ref().and_then(|it| Some(it.operation.as_ref()?.reason())).unwrap_or_default();
    let is_same = |other: &Blocker| {
        other.reason == Reason::SyncRetrying || (reason == OperationReason::Receiver && other.reason.awaits_receiver())
    };
    reason != OperationReason::PruneConfirmation && others.iter().any(is_same)
}

/// Returns the command that deletes a resource of an Application, whatever its prune waits for.
#[must_use]
pub fn deletion_command(application: &NamespacedName, resource: &ResourceKey) -> String {
    let ResourceKey { group, kind, namespace, name } = resource;
    let flags = [("group", group), ("kind", kind), ("resource-namespace", namespace), ("resource-name", name)];
    let flags =
        flags.iter().filter(|(_, value)| !value.is_empty()).map(|(flag, value)| command!("--{} {}", flag, value));
    command!("windlass app delete-resource {}", application).with(flags).to_string()
}

/// Returns the blocker of an Application with the annotation `skip-reconcile`.
pub(super) fn of_pause() -> Blocker {
    let message = format!(
        "{SKIP_RECONCILE_ANNOTATION} is set, so this Application is not compared, synced, self-healed or deleted, and its \
         status is not updated"
    );
    Blocker::new(Reason::Paused, message)
}

/// Returns the blockers of a pause and of observe mode.
fn of_modes(state: &State, name: &NamespacedName, record: &ObjectRecord) -> Vec<Blocker> {
    is_paused(record).then(of_pause).into_iter().chain(of_cluster_modes(state, name)).collect()
}

/// Returns the blockers of an Application whose cluster is paused or observed.
pub fn of_cluster_modes(state: &State, name: &NamespacedName) -> impl Iterator<Item = Blocker> {
    let paused = PausedCluster::of_application(state, name).map(|cluster| {
        let command =
            command!("windlass cluster set {} --remove-annotation {}", cluster.name, SKIP_RECONCILE_ANNOTATION)
                .to_string();
        of_cluster(Reason::Paused, cluster.message(), cluster.name).ended_by(command)
    });
    let observed = ObservedCluster::of_application(state, name).map(|cluster| {
        let command = command!("windlass migrate cutover {}", cluster.name).to_string();
        of_cluster(Reason::ObserveMode, cluster.message(), cluster.name).ended_by(command)
    });
    paused.into_iter().chain(observed)
}

fn of_operation(name: &NamespacedName, assignment: &AssignmentRecord) -> Option<Blocker> {
    let operation = assignment.receipt.as_ref()?.operation.as_ref().filter(|it| it.phase == OperationPhase::Running)?;
    let blocker = match operation.reason() {
        OperationReason::PruneConfirmation => Blocker::new(Reason::Confirmation, &operation.message)
            .ended_by(command!("windlass app confirm-deletion {}", name)),
        _ if operation.message.is_empty() => Blocker::of(Reason::SyncRunning),
        _ => Blocker::new(Reason::SyncRunning, &operation.message),
    };
    Some(blocker.since(Some(operation.started_at)))
}

/// Explains an Application that is OutOfSync, or has a requested sync, although no safeguard stops it.
fn add_sync_wait(
    blockers: &mut Vec<Blocker>,
    (owners, name): (&Owners<'_>, &NamespacedName),
    inputs: &StatusInputs<'_>,
    assignment: &AssignmentRecord,
) {
    let (is_out_of_sync, is_requested) = (inputs.sync() == SyncStatus::OutOfSync, assignment.operation.is_some());
    let has = |reason: Reason| blockers.iter().any(|it| it.reason == reason);
    let target = assignment.target.as_ref().map(|bundle| bundle.digest);
    let receipt = assignment.receipt.as_ref().filter(|receipt| receipt.target == target);
    let is_applied = receipt.is_some_and(|receipt| receipt.applied == target);
    let offline = inputs.cluster.filter(|cluster| cluster.session.is_none()).map(|cluster| cluster.name.as_str());
    let is_explained = has(Reason::AgentPending) || has(Reason::AgentDisconnected);
    let is_air_gapped = owners.state.on_agent(name).is_some_and(|it| owners.state.offline_site(&it.cluster).is_some());
    let prunes =
        || receipt.and_then(|it| owners.content.report_facts(&it.detail?)).is_some_and(|it| it.requires_pruning);
    let offers_prune = blockers.iter().any(|it| it.reason == Reason::PruneDisabled && it.command.is_some());
    let is_guess = |reason| matches!(reason, Reason::OwnerFailing | Reason::OwnerPaused);
    let has_cause = blockers.iter().any(|it| !it.reason.stops_only_prunes() && !is_guess(it.reason));
    let sync = command!("windlass app sync {}", name).to_string();
    let found = match (offline, assignment.policy.automated) {
        _ if !is_out_of_sync && !is_requested => None,
        (Some(cluster), _) if !is_explained && (is_requested || !is_applied) && is_air_gapped => {
            let export = command!("windlass airgap export --cluster {} -o export-{}", cluster, cluster).to_string();
            Some(of_cluster(Reason::ExportNeeded, Reason::ExportNeeded.summary(), cluster).ended_by(export))
        }
        (Some(cluster), _) if !is_explained && (is_requested || !is_applied) => Some(of_cluster(
            Reason::AgentDisconnected,
            format!("the agent of cluster {cluster} is not connected"),
            cluster,
        )),
        _ if is_requested || has_cause || receipt.is_none() || offers_prune => None,
        (_, None) if !is_applied && prunes() => {
            let message = "automated sync is off, and some resources were removed from Git; --prune deletes them";
            Some(Blocker::new(Reason::ManualSync, message).ended_by(sync + " --prune"))
        }
        (_, None) if !is_applied => Some(Blocker::of(Reason::ManualSync).ended_by(sync)),
        // After a user has recreated the one resource that failed, the agent does not retry the revision.
        (_, Some(_)) if !is_applied && has_finished_request(assignment) => {
            let message = "the last manual sync has not applied all resources of the revision";
            Some(Blocker::new(Reason::ManualSync, message).ended_by(sync))
        }
        (_, Some(_)) if !is_applied => None,
        _ if !blockers.is_empty() => None,
        (_, Some(automated)) if automated.self_heal => {
            let message =
                format!("self-heal has not corrected the drift yet: see `{}`", command!("windlass app diff {}", name));
            Some(Blocker::new(Reason::Drift, message))
        }
        (_, Some(_) | None) => Some(Blocker::of(Reason::Drift).ended_by(sync)),
    };
    blockers.extend(found);
}

/// Returns the command for a blocker whose decision does not know the Application's name.
fn usual_command(blocker: &Blocker, name: &NamespacedName) -> Option<String> {
    match blocker.reason {
        Reason::DeletionBlocked => older_peers::awaited_move(&blocker.message).map(|it| deletion_command(name, &it)),
        Reason::SyncFailed | Reason::RenderingChanged | Reason::UnappliedEdits => {
            Some(command!("windlass app sync {}", name).to_string())
        }
        Reason::Quarantined => Some(command!("windlass app sync {} --override", name).to_string()),
        Reason::Paused => {
            let patch = serde_json::json!({"metadata": {"annotations": {SKIP_RECONCILE_ANNOTATION: null}}});
            Some(command!("windlass app patch {} --type merge --patch {}", name, patch).to_string())
        }
        _ => None,
    }
}

/// Returns whether the last operation is a requested sync of the target that has succeeded.
fn has_finished_request(assignment: &AssignmentRecord) -> bool {
    let Some(operation) = assignment.receipt.as_ref().and_then(|it| it.operation.as_ref()) else { return false };
    let is_of_target = assignment.target.as_ref().is_some_and(|target| target.digest == operation.bundle);
    is_of_target && operation.id.is_some() && operation.phase == OperationPhase::Succeeded
}

/// Returns the `AgentPending` blocker if no agent has joined the Application's cluster yet. It is not an error, because the
/// agent may be about to join.
pub(super) fn agent_pending(inputs: &StatusInputs<'_>) -> Option<Blocker> {
    let name = &inputs.cluster.filter(|cluster| cluster.key.is_none() && cluster.session.is_none())?.name;
    (inputs.has_no_report() && inputs.unreachable_since.is_none()).then(|| {
        let next = if inputs.is_air_gapped() {
            "Run `windlass-agent report` at the site, and import its file with `windlass airgap import`"
        } else {
            "Check that windlass-agent is running and can reach the hub over UDP or TCP"
        };
        let message = format!("No agent has joined cluster {name} yet, so this Application cannot be synced. {next}");
        Blocker::new(Reason::AgentPending, message)
    })
}

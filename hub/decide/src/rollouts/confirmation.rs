//! The hub's side of `confirmConnection`: the releases that an agent must confirm with a new connection, and the results.
//!
//! Nothing is stored for it. The request follows from the policy and the ledger, and the result from the last report.

use windlass_hub_core::{
    app_of_apps,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, Owner, State, has_sync_failed},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{ConfirmConnection, Kind, ROLLOUT_POLICY_ANNOTATION},
    status::OperationReason,
};
use windlass_protocol::rules::ConfirmationRules;
use windlass_rollout::ScopeId;

/// The state of a release that its agent has not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfirmationState {
    /// The release is healthy, but is reported as Progressing until the agent has connected.
    Awaited,
    /// The agent has reached no hub, and reports the release as a failed sync until the next release or requested sync.
    Undone,
}

/// Returns the state of an Application's current release, if its agent reports it as unconfirmed.
pub(crate) fn confirmation_state(
    state: &State,
    name: &NamespacedName,
    record: &AssignmentRecord,
) -> Option<ConfirmationState> {
    let receipt = record.receipt.as_ref().filter(|it| it.ordinal == record.ordinal)?;
    if has_sync_failed(receipt, record.released.as_ref().map(|bundle| bundle.digest))
        && receipt.operation.as_ref().is_some_and(|it| it.reason() == OperationReason::UndoneWithoutHub)
    {
        return Some(ConfirmationState::Undone);
    }
    let release = state.observation(name).filter(|it| it.ordinal == record.ordinal)?.release.as_ref()?;
    release.awaits_connection().then_some(ConfirmationState::Awaited)
}

/// Returns whether an Application's release lacks only its confirmation.
pub(super) fn is_awaited(state: &State, name: &NamespacedName) -> bool {
    state.assignment(name).and_then(|record| confirmation_state(state, name, record))
        == Some(ConfirmationState::Awaited)
}

/// Returns the request to confirm an Application's current release, for the agent of the cluster with this UID.
pub(crate) fn confirmation_rules(state: &State, cluster: &str, name: &NamespacedName) -> Option<ConfirmationRules> {
    let (scope, _, track) = state.ledger().track(name)?;
    let record = state.assignment(name).filter(|it| it.cluster == cluster && cluster != app_of_apps::CLUSTER)?;
    let released = record.released.as_ref()?.digest;
    // The track lacks a user's sync until the next pass of the rules.
    let running = if track.ordinal == record.ordinal { track.running() } else { None };
    if running.is_some_and(|entry| entry.is_settled) && is_applied(record) {
        return None;
    }
    // Undoing a rollback would deploy the bad release again.
    let is_rollback = match running {
        Some(_) if track.is_rolled_back => true,
        Some(entry) if !entry.is_manual => false,
        _ => record.target.as_ref().is_some_and(|target| target.digest != released),
    };
    // These agents are expected to reach no hub.
    let is_offline = state.is_air_gapped(cluster) || matches!(state.connection_schedule(cluster), Some(Ok(_)));
    if is_rollback || is_offline {
        return None;
    }
    Some(ConfirmationRules { ordinal: record.ordinal, times: setting(state, scope, name)? })
}

fn is_applied(record: &AssignmentRecord) -> bool {
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    record.receipt.as_ref().is_some_and(|it| it.ordinal == record.ordinal && it.applied == released)
}

/// Returns the first setting in the policies of the project, the ApplicationSet and the Application. In this order, a
/// tenant cannot weaken the project's setting.
fn setting(state: &State, scope: &ScopeId, name: &NamespacedName) -> Option<ConfirmConnection> {
    let key = ObjectKey::application(name);
    let application = state.object(&key).filter(|it| !it.deleting)?;
    let keys = [state.control_key(Kind::AppProject, application.project()), Owner::from(scope).key, key];
    keys.iter().find_map(|key| named_policy(state, key)?.confirm_connection())
}

/// Returns the policy in an object's annotation. It does not parse the object, because an ApplicationSet can be very large.
fn named_policy<'a>(state: &'a State, key: &ObjectKey) -> Option<&'a ObjectRecord> {
    let mut policy = None;
    state.object(key)?.has_annotation_where(ROLLOUT_POLICY_ANNOTATION, |name| {
        policy = state.object(&ObjectKey::new(Kind::RolloutPolicy, key.name.namespace.as_str(), name));
        policy.is_some()
    });
    policy.map(|record| &**record)
}

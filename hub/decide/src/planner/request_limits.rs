//! Reads the entries of `operation.info` that change what the agent does with a manual sync.

use serde::Deserialize as _;
use windlass_hub_core::{ObjectRecord, State};
use windlass_model::{
    confirmed_deletions::ConfirmedDeletions,
    ids::NamespacedName,
    resource::{ApplicationOperation, KEEP_RESOURCES_INFO, TERMINATE_OPERATION_INFO},
};
use windlass_protocol::message::Operation;

use crate::agents::agent_upgrade::ignores_confirmations;

/// Adds the confirmed deletions and the termination of an Application's request to its `operation`.
///
/// # Errors
/// Returns the message that rejects the sync.
pub(super) fn apply(
    state: &State,
    (name, record): (&NamespacedName, &ObjectRecord),
    operation: &mut Operation,
) -> Result<(), String> {
    let application = record.value();
    let Some(info) = application.pointer("/operation/info").filter(|info| !info.is_null()) else { return Ok(()) };
    let info = Vec::deserialize(info).map_err(|error| format!("operation.info is invalid: {error}"))?;
    let asked = ApplicationOperation { info, ..ApplicationOperation::default() };
    let is_set = |entry: &str| match asked.info.iter().find(|info| info.name == entry).map(|info| info.value.as_str()) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(format!("the entry {entry} of operation.info must be true or false")),
    };
    operation.confirmed_deletions = ConfirmedDeletions::of_request(&asked).map_err(|error| error.to_string())?;
    operation.ends_running = is_set(TERMINATE_OPERATION_INFO)? && !operation.dry_run;
    if !is_set(KEEP_RESOURCES_INFO)? {
        return Ok(());
    }
    let prunes =
        operation.prune || state.assignment(name).is_some_and(|it| it.policy.automated.is_some_and(|it| it.prune));
    if prunes && state.on_agent(name).is_some_and(|it| ignores_confirmations(state, &it.cluster)) {
        return Err(
            "cannot keep the resources: the cluster's agent is older than 0.5.0, and would prune them; upgrade the \
                    agent, or turn automated pruning off"
                .to_owned(),
        );
    }
    operation.confirmed_deletions = Some(ConfirmedDeletions::default());
    Ok(())
}

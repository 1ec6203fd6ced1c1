//! Derives the phase of a parent's operation from the state of its agent's wave.
//!
//! Invariant: the operation has succeeded only if the agent has applied the wave, and a terminated one has
//! ended only if the agent can no longer deploy it.

use windlass_engine::{StatusView, resume::StopReason};
use windlass_hub_core::{State, app_of_apps::WaveState, state::AssignmentRecord};
use windlass_model::status::{OperationPhase, OperationReason};
use windlass_protocol::message::OperationReport;

use super::{GROUP, KIND};

const WAITS: &str = "waiting for the agent of the Cluster named in-cluster";
const NOT_APPLIED: &str =
    "the agent of the Cluster named in-cluster has not applied its resources, and automated sync is off: sync again";
const REMOVED: &str = "the Cluster named in-cluster was removed before its agent reported the result of the sync";

/// The way in which an agent can learn of a termination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AgentLink {
    Connected,
    Disconnected,
    AirGapped,
    /// No agent has joined, so none can have the wave.
    NeverJoined,
}

impl AgentLink {
    pub(super) fn of(state: &State, part: &AssignmentRecord) -> Self {
        match state.cluster(&part.cluster) {
            Some(cluster) if cluster.session.is_some() => Self::Connected,
            _ if state.is_air_gapped(&part.cluster) => Self::AirGapped,
            Some(cluster) if cluster.key.is_none() && part.receipt.is_none() => Self::NeverJoined,
            _ => Self::Disconnected,
        }
    }

    const fn explanation(self) -> &'static str {
        match self {
            Self::Disconnected => ": it is not connected. If the cluster no longer exists, remove the Cluster",
            Self::AirGapped => ": it is air-gapped, so it needs an export and then a report",
            Self::Connected | Self::NeverJoined => "",
        }
    }
}

/// The history of the operation that the hub's engine reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct OperationHistory<'a> {
    /// Whether the operation has sent a wave to the agent.
    pub(super) has_sent: bool,
    /// The last committed report on the same operation.
    pub(super) shown: Option<&'a OperationReport>,
}

fn set(operation: &mut OperationReport, phase: OperationPhase, message: &str) {
    set_with_code(operation, phase, (message, OperationReason::Other));
}

fn set_with_code(operation: &mut OperationReport, phase: OperationPhase, (message, code): (&str, OperationReason)) {
    (operation.phase, operation.code) = (phase, Some(code));
    message.clone_into(&mut operation.message);
    operation.finished_at.take_if(|_| !phase.is_final());
}

/// Corrects the hub's `operation`, which covers only the objects on the hub, with the state of the agent's wave.
pub(super) fn follow_wave(
    operation: &mut OperationReport,
    (part, wave, link): (&AssignmentRecord, WaveState<'_>, AgentLink),
    history: OperationHistory<'_>,
) {
    if !operation.phase.is_final() {
        return;
    }
    let terminated = (StopReason::Terminated.as_str(), OperationReason::Terminated);
    if wave == WaveState::Stopping && link != AgentLink::NeverJoined {
        let message = format!("{WAITS} to confirm the termination{}", link.explanation());
        return set(operation, OperationPhase::Terminating, &message);
    }
    if operation.phase != OperationPhase::Succeeded {
        return;
    }
    match wave {
        WaveState::Applied => {}
        WaveState::Running(theirs) | WaveState::Failed(theirs) => {
            operation.finished_at = theirs.finished_at;
            set_with_code(operation, theirs.phase, (&theirs.message, theirs.reason()));
        }
        WaveState::Stopping | WaveState::Terminated => {
            let stopped_at = part.receipt.as_ref().and_then(|it| it.operation.as_ref()?.finished_at);
            operation.finished_at = operation.finished_at.max(stopped_at);
            set_with_code(operation, OperationPhase::Failed, terminated);
        }
        WaveState::Waiting | WaveState::Idle if part.may_deploy_wave(wave) => {
            set(operation, OperationPhase::Running, WAITS);
        }
        WaveState::Waiting | WaveState::Idle if history.has_sent => set(operation, OperationPhase::Failed, NOT_APPLIED),
        WaveState::Waiting | WaveState::Idle => {}
    }
}

/// Replaces the name of a synthetic `Part` in a message with the agent's `reason` for its wait.
pub(super) fn explain_wait(message: &str, reason: &str) -> String {
    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
    let (part, resources) =
        (format!("{GROUP}/{KIND}/"), format!("the resources in the Cluster named in-cluster{reason}"));
    Vec::from_iter(message.split(' ').map(|word| if word.starts_with(&part) { &resources } else { word })).join(" ")
}

/// Returns whether the operation in `view` has sent a wave to the agent.
pub(super) fn has_sent_wave(view: &StatusView) -> bool {
    let mut lines = view.sync_result.iter().filter(|line| line.group == GROUP && line.kind == KIND);
    lines.any(|line| !matches!(line.status.as_str(), "" | "SyncFailed"))
}

/// Keeps the stored result of a sync whose hooks an agent before 0.4.0 had skipped, and returns whether `operation` is one.
/// Its success would let rollouts and dependants proceed.
pub(super) fn keep_missing_hooks(operation: &mut OperationReport, history: OperationHistory<'_>) -> bool {
    let Some(shown) = history.shown.filter(|shown| shown.reason() == OperationReason::WithoutHooks) else {
        return false;
    };
    if operation.phase == OperationPhase::Succeeded {
        set_with_code(operation, OperationPhase::Error, (&shown.message, OperationReason::WithoutHooks));
    }
    true
}

/// Corrects the hub's `operation` when no agent has a wave. If it has sent one, the Cluster has been removed since.
pub(super) fn follow_removal(operation: &mut OperationReport, history: OperationHistory<'_>) {
    let Some(shown) = history.shown.filter(|_| history.has_sent && operation.phase.is_final()) else { return };
    if shown.phase.is_final() {
        operation.clone_from(shown);
    } else if operation.phase == OperationPhase::Succeeded || shown.phase == OperationPhase::Terminating {
        set(operation, OperationPhase::Failed, REMOVED);
    }
}

#[cfg(test)]
pub(super) mod tests;

//! Computes the changes to a cluster's desired state since the generation that its agent has saved.

use std::collections::BTreeSet;

use windlass_hub_core::state::{AssignmentRecord, State};
use windlass_model::ids::{Epoch, Generation, NamespacedName};
use windlass_protocol::{
    codec,
    message::{Assignment, Delta, Tombstone},
};

/// The maximum number of assignments in one delta message. With typical field sizes, this is far below the frame limit.
const PART_ASSIGNMENTS_MAX: usize = 50;
/// The size of the assignments in one delta message, unless it has only one. The rest is left for tombstones and names.
const PART_BYTES_MAX: usize = 128 * 1024;
/// The size of the largest assignment that fits into a message. Sending a larger one would end every session, and with it
/// the deployments of all projects.
const ASSIGNMENT_BYTES_MAX: usize = 1_000 * 1024;

/// Returns the messages that bring an agent from `epoch` and `generation` to the current desired state. The last
/// message is marked as complete. The list is empty if the cluster is unknown.
///
/// The agent gets the full state if it has none, comes from another epoch, or is ahead of the hub. The full state lists
/// all assignments, so that the agent can report any others as `Orphaned`. A held Application is listed, but neither its
/// assignment nor its tombstone is sent. The full state also has the assignments that are being deleted, because an agent
/// that has lost its disk needs them to finish the deletion.
#[must_use]
pub fn delta(state: &State, cluster: &str, epoch: Epoch, generation: Generation) -> Vec<Delta> {
    let Some(record) = state.cluster(cluster) else { return Vec::new() };
    let full_since = state.cluster_history(cluster).map(|history| history.full_since).unwrap_or_default();
    let is_continuous = (full_since.max(Generation(1))..=record.generation).contains(&generation);
    let whole = !is_continuous || epoch != state.meta().epoch;
    let from = if whole { Generation::ZERO } else { generation };
    let mut changed: Vec<_> =
        state.assignments_of(cluster).filter(|(_, assignment)| whole || assignment.changed_at > from).collect();
    changed.retain(|(name, _)| !state.is_withheld(name));
    changed.sort_by_key(|(_, assignment)| assignment.changed_at);
    let ended = state.endings_of(cluster).filter(|(name, _)| whole && !is_assigned(state, cluster, name));
    let ended = ended.filter(|(name, _)| state.application_hold(name).is_none());
    let assigned = changed.iter().map(|(name, assignment)| assignment.assignment(name));
    let assignments: Vec<Assignment> = assigned.chain(ended.map(|(name, record)| as_applied(name, record))).collect();
    let part = || Delta { epoch: state.meta().epoch, from, to: record.generation, ..Delta::default() };
    let (mut parts, mut last, mut bytes) = (Vec::new(), part(), 0);
    for assignment in assignments {
        let Ok(size) = codec::named_len(&assignment, ASSIGNMENT_BYTES_MAX) else {
            continue;
        };
        if last.assignments.len() >= PART_ASSIGNMENTS_MAX || (bytes > 0 && bytes + size > PART_BYTES_MAX) {
            parts.push(std::mem::replace(&mut last, part()));
            bytes = 0;
        }
        last.assignments.push(assignment);
        bytes += size;
    }
    if bytes > PART_BYTES_MAX {
        parts.push(std::mem::replace(&mut last, part()));
    }
    // Resending a tombstone is safe, because deletion is idempotent.
    let tombstones = record.tombstones.iter().filter(|(ended_at, _)| whole || **ended_at > from);
    last.tombstones = tombstones.map(|(_, it)| it).filter(|it| !state.is_tombstone_withheld(it)).cloned().collect();
    if whole {
        let held = record.tombstones.values().filter(|it| state.is_tombstone_withheld(it)).map(|it| &it.application);
        last.known = Some(state.assignments_of(cluster).map(|(name, _)| name).chain(held).cloned().collect());
    }
    last.complete = true;
    parts.push(last);
    parts
}

/// Adds the unfinished deletions that the agent has already acknowledged to the first delta of a session. After a reverted data
/// directory, the hub may have lost the report of their end, which the agent does not send again.
pub fn repeat_deletions(state: &State, cluster: &str, parts: &mut [Delta]) {
    let Some((record, last)) = state.cluster(cluster).zip(parts.last_mut()) else { return };
    let sent: BTreeSet<NamespacedName> = last.tombstones.iter().map(|it| it.application.clone()).collect();
    // An Application that has returned to the cluster must stay, and its assignment is not sent again.
    let is_repeated = |it: &&Tombstone| {
        !sent.contains(&it.application)
            && !state.is_tombstone_withheld(it)
            && !is_assigned(state, cluster, &it.application)
    };
    last.tombstones.extend(record.tombstones.values().filter(is_repeated).cloned());
}

/// Returns whether the cluster runs an Application with this name, which then has taken over the resources of a deleted
/// one.
fn is_assigned(state: &State, cluster: &str, name: &NamespacedName) -> bool {
    state.on_agent(name).is_some_and(|record| record.cluster == cluster)
}

/// Returns the assignment for finishing a deletion. It refers to the last applied bundle, whose delete hooks must run.
fn as_applied(name: &NamespacedName, record: &AssignmentRecord) -> Assignment {
    let applied = record.receipt.as_ref().and_then(|receipt| receipt.applied);
    let released = record.bundles().find(|bundle| Some(bundle.digest) == applied).cloned();
    Assignment { target: None, released, last_good: None, operation: None, ..record.assignment(name) }
}

#[cfg(test)]
mod tests {
    use windlass_hub_core::{ObjectKey, command::TargetChange};

    use super::*;
    use crate::tests::apply::{CLUSTER, Hub, change};

    #[test]
    fn large_assignments_are_sent_in_messages_that_fit_into_a_frame() {
        let mut hub = Hub::new();
        for (name, bytes) in [("a", 600_000), ("b", 600_000), ("c", 1), ("d", 2_000_000)] {
            hub.application(name, name, &[]);
            let change = TargetChange { namespace: "x".repeat(bytes), ..change(name, name, "v1", true) };
            hub.activate(change.application.clone(), ObjectKey::application(&change.application), change).unwrap();
        }
        let parts = delta(&hub.state, CLUSTER, hub.state.meta().epoch, Generation::ZERO);
        assert!(parts.iter().all(|part| codec::to_bytes(part, 1 << 20).is_ok()));
        assert_eq!(parts.iter().map(|part| part.assignments.len()).sum::<usize>(), 3);
    }
}

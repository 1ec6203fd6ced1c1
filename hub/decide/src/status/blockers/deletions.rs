//! Explains a deletion that waits for an Application to which its resources may have moved.

use windlass_formats::json;
use windlass_hub_core::ObjectRecord;
use windlass_model::{
    ids::NamespacedName,
    older_peers,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

use super::{Owners, deletion_command};
use crate::rules::{
    deletion_waits::{awaited_receiver, is_exempt},
    older_agents::has_own_move_guard,
    successors::successor,
};

/// Adds the hub's wait for a receiver. It replaces the agent's report of that wait, which is only text.
pub(super) fn add_receiver_wait(
    blockers: &mut Vec<Blocker>,
    owners: &Owners<'_>,
    (name, record): (&NamespacedName, &ObjectRecord),
) {
    let state = owners.state;
    let Some(cluster) = state.ending_cluster(name, &record.uid) else { return };
    let reported_in = |blocker: &Blocker| match blocker.reason {
        Reason::DeletionBlocked => older_peers::awaited_move(&blocker.message),
        _ => None,
    };
    let reported = blockers.iter().find_map(reported_in);
    let resources = || {
        let ending = state.endings_of(cluster).find(|(other, _)| *other == name);
        let facts = ending.and_then(|(_, it)| owners.content.report_facts(&it.receipt.as_ref()?.detail?));
        facts.iter().flat_map(|facts| &facts.places).chain(&reported).cloned().collect()
    };
    let (cause, message, remedy) = if let Some(receiver) = awaited_receiver(state, cluster, (name, record), resources) {
        let message = format!(
            "some resources are not deleted yet, because they may have moved to Application {receiver}, whose manifests are unknown"
        );
        let remedy = format!("fix or delete Application {receiver}, or wait until its agent has its manifests");
        (receiver, message, remedy)
    } else if reported.is_some()
        && !is_exempt(record)
        && let Some(successor) = successor(state, cluster, (name, record))
    {
        let message = format!(
            "data is not deleted, because Application {successor} replaces this one, but has not taken it over"
        );
        let remedy =
            format!("make Application {successor} deploy the old resources, for a chart with `helm.releaseName`");
        (successor, message, remedy)
    } else {
        return;
    };
    let command = if has_own_move_guard(state, cluster) {
        // Such an agent ignores the confirmation.
        reported.map(|resource| deletion_command(name, &resource))
    } else {
        Some(format!("windlass app confirm-deletion {name} --not-moved"))
    };
    let blocker = Blocker::new(Reason::DeletionBlocked, message)
        .caused_by(Kind::Application.info().name, &cause)
        .with_remedy(remedy);
    let since = Some(json::text(&record.value(), &["metadata", "deletionTimestamp"]).to_owned());
    blockers.retain(|blocker| reported_in(blocker).is_none());
    blockers.push(Blocker { since, command, ..blocker });
}

//! The leader's part in deletions that have not been sent: it records those that an ApplicationSet or a parent is
//! waiting to make, and explains how to cancel one. [`windlass_hub_core::deletions`] states the invariants.

use std::cell::LazyCell;

use windlass_formats::command;
use windlass_hub_core::{
    Command, ObjectKey, State, app_of_apps,
    cluster_modes::observe::ObservedCluster,
    command::ENVELOPE_OBJECTS_MAX,
    deletions::{CancelRefusal, DeletionCommand, WantedDeletion},
};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

/// Returns the commands that record which objects `by` wants to delete, so that the end of an observe mode finds the
/// deletions that still wait for a budget, a gate or a window, and a freeze shows them. An earlier record is dropped if
/// `is_kept` is true for its object.
pub fn record_wanted(
    state: &State,
    by: &ObjectKey,
    wanted: impl Iterator<Item = ObjectKey>,
    is_kept: impl Fn(&ObjectKey) -> bool,
) -> Vec<Command> {
    let is_any_observed =
        LazyCell::new(|| state.clusters().any(|(uid, _)| ObservedCluster::with_uid(state, uid).is_some()));
    let may_reach_observed = |key: &ObjectKey| match state.assignment(&key.name) {
        _ if key.kind == Kind::ApplicationSet => *is_any_observed,
        Some(record) if record.cluster == app_of_apps::CLUSTER => *is_any_observed,
        Some(record) => ObservedCluster::with_uid(state, &record.cluster).is_some(),
        None => false,
    };
    let may_reach_frozen = |key: &ObjectKey| match key.kind {
        Kind::ApplicationSet => state.freezes().next().is_some(),
        _ => state.frozen(&key.name).is_some(),
    };
    let added = wanted.filter(|key| may_reach_observed(key) || may_reach_frozen(key)).filter_map(|object| {
        let uid = state.object(&object).filter(|it| !it.deleting)?.uid.clone();
        let is_new = state.deletion(&uid).is_none_or(|it| it.wanted_by.as_ref() != Some(by));
        is_new.then_some(WantedDeletion { object, uid, is_wanted: true })
    });
    let dropped = state.deletions().filter(|(_, it)| it.wanted_by.as_ref() == Some(by) && is_kept(&it.object));
    let dropped =
        dropped.map(|(uid, it)| WantedDeletion { object: it.object.clone(), uid: uid.clone(), is_wanted: false });
    let changes: Vec<WantedDeletion> = added.chain(dropped).collect();
    let command = |part: &[WantedDeletion]| DeletionCommand::Want { by: by.clone(), changes: part.to_vec() }.into();
    changes.chunks(ENVELOPE_OBJECTS_MAX).map(command).collect()
}

/// Returns the `DeletionNotSent` blocker of an Application whose deletion waits for a session or an export.
pub(crate) fn blocker(state: &State, application: &NamespacedName) -> Option<Blocker> {
    if !state.is_deletion_due(application) {
        return None;
    }
    let next_step = match state.cancel_refusal(application) {
        None => format!("To cancel it, run `{}`", command!("windlass app undelete {}", application)),
        Some(refusal) => format!("You cannot undelete the Application: {}", refusal_message(refusal, application)),
    };
    let message = format!("the deletion has not been sent to the cluster or exported yet. {next_step}");
    Some(Blocker::new(Reason::DeletionNotSent, message))
}

/// Returns why an Application's deletion cannot be cancelled, and the next step.
#[must_use]
pub fn refusal_message(refusal: CancelRefusal, application: &NamespacedName) -> String {
    let keep = format!("run `{}`", command!("windlass app delete {} --cascade=false", application));
    match refusal {
        CancelRefusal::NotDeleted => "it is not being deleted".to_owned(),
        CancelRefusal::Sent => format!(
            "its deletion was already sent to the cluster or exported. To keep the resources that remain, {keep}; at an \
             air-gapped site, import only an export that is made after that"
        ),
        CancelRefusal::NamespaceDeleted => {
            format!("the namespace {} is being deleted. To keep the resources, {keep}", application.namespace)
        }
        CancelRefusal::GatesDeleted => format!(
            "its ApplicationSet was deleted, so its changes would pass no gates. Create the ApplicationSet again, which \
             cancels the deletion, or {keep} to keep the resources"
        ),
    }
}

//! Adds `status.blockers` to an Application, without the names of the objects that the caller may not read.

use serde_json::{Value, json};
use windlass_decide::status::{
    blockers::{self, Owners},
    wording,
};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_model::{
    application_status::{ApplicationStatus, ApplicationStatusMut},
    older_peers,
    resource::Kind,
    status::{
        Condition,
        blocker::{Blocker, BlockingObject, Reason, advise},
    },
};

use super::actions::SuggestedAction;

/// The kinds whose names are hidden. An Application's own spec names its Cluster.
const HIDDEN_KINDS: [Kind; 3] = [Kind::Application, Kind::ApplicationSet, Kind::Rollout];

/// Returns all blockers, and completes the conditions that show them.
pub(super) fn complete(
    value: &mut Value,
    owners: &Owners<'_>,
    object: (&ObjectKey, &ObjectRecord),
    (of_hub, of_agent): (Vec<Blocker>, Vec<Blocker>),
) -> Vec<Blocker> {
    let awaited = Vec::from_iter(of_hub.iter().filter(|it| it.reason.awaits_receiver()).cloned());
    let mut all = blockers::collect(owners, object, of_hub, of_agent);
    for blocker in &mut all {
        blocker.message = older_peers::with_deleted_application(&wording::translate(&blocker.message), &object.0.name);
    }
    if awaited.is_empty() && !object.1.deleting {
        return all;
    }
    let mut conditions = ApplicationStatus::of(value).parse_conditions();
    for condition in &mut conditions {
        if let Some(stored) = awaited.iter().find(|it| it.stored_type() == condition.kind) {
            // Only the agent knows the resources that wait.
            let is_same = |it: &&Blocker| it.reason == stored.reason && it.until == stored.until;
            condition.message = all.iter().find(is_same).unwrap_or(stored).describe();
        }
        condition.kind = blockers::shown_condition_type(object.1, &condition.kind).to_owned();
    }
    if let Some(wait) = all.iter().find(|it| it.reason == Reason::DeletionBlocked && it.object.is_some()) {
        conditions.retain(|condition| !older_peers::is_deletion_for_move(condition));
        // The command is no prune, and the blocker offers it together with its risk.
        conditions.extend(Blocker { command: None, ..wait.clone() }.condition());
    }
    set_conditions(value, &conditions);
    all
}

fn set_conditions(value: &mut Value, conditions: &[Condition]) {
    if !conditions.is_empty() {
        ApplicationStatusMut::of(value).set_conditions(conditions.iter().map(|it| json!(it)).collect());
    }
}

/// Returns the objects that a blocker names. The progress of a deletion is only text, in which a kind precedes each name.
fn named_objects(blocker: &Blocker) -> Vec<BlockingObject> {
    let mut objects = Vec::from_iter(blocker.object.clone());
    if matches!(blocker.reason, Reason::DeletionBlocked | Reason::DeletionPending | Reason::UnknownReceiver) {
        objects.extend(older_peers::named_objects(&blocker.message));
    }
    objects
}

/// Returns a blocker as JSON, with the action of its remedy's and its override's command.
fn with_actions(blocker: &Blocker) -> Value {
    let mut value = json!(blocker);
    let remedy = blocker.remedy.as_ref().and_then(|it| it.command.as_deref());
    for (field, command) in
        [("remedy", remedy), ("override", blocker.r#override.as_ref().map(|it| it.command.as_str()))]
    {
        if let Some(action) = command.and_then(SuggestedAction::of) {
            json::set(&mut value, &[field, "action"], json!(action));
        }
    }
    value
}

/// Writes the blockers. Returns whether they name another object, so that the result depends on `may_read`.
pub(super) fn write(
    value: &mut Value,
    own: &ObjectKey,
    mut all: Vec<Blocker>,
    may_read: impl Fn(&ObjectKey) -> bool,
) -> bool {
    advise(&mut all);
    let key_of = |object: &BlockingObject| {
        let kind = HIDDEN_KINDS.into_iter().find(|kind| kind.info().name == object.kind)?;
        Some(ObjectKey::new(kind, object.namespace.as_str(), object.name.as_str())).filter(|key| key != own)
    };
    let named: Vec<_> = all.iter().flat_map(named_objects).filter_map(|it| Some((key_of(&it)?, it))).collect();
    // A Rollout can have the name of its Application, which the caller knows.
    for (_, hidden) in named.iter().filter(|(key, _)| key.name != own.name && !may_read(key)) {
        for blocker in &mut all {
            blocker.hide(hidden);
        }
        let mut conditions = ApplicationStatus::of(value).parse_conditions();
        conditions.iter_mut().for_each(|condition| condition.message = hidden.hide_in(&condition.message));
        set_conditions(value, &conditions);
    }
    if all.is_empty() {
        json::remove(value, &["status", "blockers"]);
    } else {
        json::set(value, &["status", "blockers"], all.iter().map(with_actions).collect());
    }
    !named.is_empty()
}

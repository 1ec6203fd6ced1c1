//! Recognizes rollbacks, and keeps track of the changes that applying the previous bundle would not revert.

use std::mem;

use windlass_model::{ids::Digest, manifest::ResourceKey, resource::BY_STEP_OPTION};
use windlass_protocol::message::BundleRef;

use crate::{
    packed::Packed,
    prune,
    resume::{Cause, Origin, RollbackChanges},
    site::NOT_INSTALLED,
    sync::{
        comparison::{placement, view::View},
        inputs::{Inputs, record::Record},
    },
};

/// Updates the record of the changes to undo, after the rollback target or the inventory has changed.
pub(crate) fn update(view: View<'_>, record: &mut Record) {
    follow_rollback_target(view.inputs, record);
    note_namespace_rollback(view.inputs, record);
    note_adopted(view, record);
}

/// Returns whether no rollout of the released version has succeeded, the rollout can still be rolled back, or it
/// was rolled back from a version that is still the latest in Git.
pub(crate) fn is_possible(inputs: &Inputs, record: &Record) -> bool {
    let newest = [inputs.assignment.target.as_ref(), inputs.assignment.released.as_ref()];
    let differs = newest.into_iter().any(|bundle| digest(bundle) != inputs.rules.rollback_target);
    inputs.rules.keeps_data
        || record.confirmation().is_some()
        || (inputs.rules.rollback_target.is_some() && (differs || record.has_rolled_back_namespace))
}

/// Returns whether syncing `bundle` to the released namespace is a rollback.
pub(crate) fn is_target(inputs: &Inputs, record: &Record, bundle: Digest) -> bool {
    let undo = record.undo.as_ref();
    inputs.rules.rollback_target == Some(bundle)
        && undo.is_none_or(|undo| undo.is_undone_by(bundle, &inputs.assignment.namespace))
}

/// Returns whether the running operation is the rollback of a rollout.
pub(crate) fn is_running(inputs: &Inputs, record: &Record) -> bool {
    record.running.as_ref().is_some_and(|running| is_target(inputs, record, running.bundle.digest))
}

/// Drops the changes to undo once their revision is verified. A rollback that skips revisions still undoes them.
fn follow_rollback_target(inputs: &Inputs, record: &mut Record) {
    let rollback_target = inputs.rules.rollback_target;
    let Some(undo) = record.edit_lazily().undo.take_if(|undo| Some(undo.to) != rollback_target) else { return };
    let earlier = rollback_target.filter(|to| Some(*to) != digest(record.applied.as_ref()));
    record.edit().undo = earlier.map(|to| RollbackChanges { to, namespace: None, ..undo });
}

/// Records whether the released version is a rollback that changes only the namespace.
fn note_namespace_rollback(inputs: &Inputs, record: &mut Record) {
    let newest = [inputs.assignment.target.as_ref(), inputs.assignment.released.as_ref()];
    let is_at_target =
        inputs.rules.rollback_target.is_some() && newest.map(digest) == [inputs.rules.rollback_target; 2];
    let is_rollback = is_at_target
        && match placement::namespace_being_left(inputs, record) {
            Some(_) => !inputs.rules.keeps_data,
            None => record.has_rolled_back_namespace,
        };
    record.update(|point| mem::replace(&mut point.has_rolled_back_namespace, is_rollback) != is_rollback);
}

/// Clears the record of a taken-over resource once a newer bundle is verified, or once the resource has been
/// untracked.
fn note_adopted(view: View<'_>, record: &mut Record) {
    let good = digest(view.inputs.assignment.last_good.as_ref());
    let is_verified = good.is_some() && good != record.adopted_after && good == digest(record.applied.as_ref());
    let is_given_back = |key: &ResourceKey| record.running.is_none() && !view.cache.inventory().contains_key(key);
    let is_over = |key: &&ResourceKey| is_verified || is_given_back(key);
    for key in taken_over(record).filter(is_over).cloned().collect::<Vec<_>>() {
        record.edit().resources.update(&key, |it| it.clear_origin(Origin::TakenOver));
    }
}

fn taken_over(record: &Record) -> impl Iterator<Item = &ResourceKey> {
    record.resources.keys(|it| it.origin == Origin::TakenOver)
}

/// Returns whether a rollback to `bundle` deletes this resource even without `prune`, because the failed revision
/// created it.
pub(crate) fn undoes(view: View<'_>, record: &Record, bundle: Digest, key: &ResourceKey) -> bool {
    let is_free = |live: &Packed| {
        prune::prune_permission(live, &view.inputs.sync_options(record)) == prune::DeletionPermission::Allowed
    };
    let undo = record.undo.as_ref().filter(|undo| undo.is_undone_by(bundle, &view.inputs.assignment.namespace));
    undo.is_some_and(|undo| undo.created.contains(key))
        && !view.may_contain_data(key)
        && !view.cache.is_of_argo_cd(key)
        && !may_serve_adopted_workload(record, bundle, key)
        && view.cache.object(key).is_some_and(is_free)
}

/// Returns whether a workload that a first installation took over, such as the agent itself, may now need this resource.
/// No earlier manifest exists that would remove the reference.
fn may_serve_adopted_workload(record: &Record, bundle: Digest, key: &ResourceKey) -> bool {
    let is_referable = matches!(
        (key.group.as_str(), key.kind.as_str()),
        ("", "ConfigMap" | "Secret" | "ServiceAccount") | ("rbac.authorization.k8s.io" | "scheduling.k8s.io", _)
    );
    is_referable && bundle == *NOT_INSTALLED && record.adopted_after == Some(bundle)
}

/// Returns whether a rollback to `bundle` has changes to undo that the diff does not show.
pub(crate) fn has_to_undo(view: View<'_>, record: &Record, bundle: Digest) -> bool {
    let undo = record.undo.as_ref().filter(|undo| undo.is_undone_by(bundle, &view.inputs.assignment.namespace));
    let is_left = |key: &ResourceKey| view.bundles.comparison(bundle).is_some_and(|bundle| !bundle.desires(key));
    undo.is_some_and(|undo| undo.has_hooks || undo.created.iter().any(|key| undoes(view, record, bundle, key)))
        || taken_over(record).any(is_left)
}

/// Returns whether an operation was started by automated sync or by a rollout step, as opposed to a user.
pub(crate) fn is_of_release(cause: &Cause) -> bool {
    match cause {
        Cause::Requested(requested) => requested.sync_options.iter().any(|option| option == BY_STEP_OPTION),
        Cause::Automatic => true,
        Cause::Heal(_) | Cause::End(_) => false,
    }
}

pub(crate) fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}

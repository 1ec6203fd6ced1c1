//! The placement, progress and checks of one Application in the ledger.

use windlass_ledger::{Placement, Scope, Track};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};
use windlass_protocol::checks::{AssignedChecks, CheckDefinition};

use crate::{
    app_of_apps,
    command::TargetChange,
    feature::Feature,
    state::agent_feature::AgentFeature,
    state::{AssignmentRecord, ObjectKey, State},
};

pub fn placement(record: &AssignmentRecord) -> Placement {
    Placement {
        cluster: record.cluster.clone(),
        namespace: record.namespace.clone(),
        labels: record.policy.namespace_labels.clone(),
        annotations: record.policy.namespace_annotations.clone(),
    }
}

/// Returns the destination of a planned change, or `None` if it has no cluster.
#[must_use]
pub fn requested_placement(change: &TargetChange) -> Option<Placement> {
    Some(Placement {
        cluster: change.cluster.clone()?,
        namespace: change.namespace.clone(),
        labels: change.policy.namespace_labels.clone(),
        annotations: change.policy.namespace_annotations.clone(),
    })
}

/// Keeps the destination of a deployed Application in a planned change, because only its rollout may move it.
pub fn keep_placement(state: &State, change: &mut TargetChange) {
    let is_deployed = |it: &AssignmentRecord| it.released.is_some() || state.is_withheld(&change.application);
    let record = state.assignment(&change.application).filter(|it| it.uid == change.uid && is_deployed(it));
    let Some((record, cluster)) = record.zip(change.cluster.as_mut()) else { return };
    // Whether the hub or the agent of `in-cluster` syncs an Application is not part of its destination.
    if *cluster != app_of_apps::CLUSTER && record.cluster != app_of_apps::CLUSTER {
        cluster.clone_from(&record.cluster);
    }
    change.namespace.clone_from(&record.namespace);
    change.policy.namespace_labels.clone_from(&record.policy.namespace_labels);
    change.policy.namespace_annotations.clone_from(&record.policy.namespace_annotations);
}

/// Returns whether an Application has a change that is waiting for a rollout or is being verified by one.
pub fn is_rolling_out(scope: &Scope, track: &Track) -> bool {
    (track.pending().is_some() && track.block.is_none())
        || scope.rollout(track.last).is_some_and(|it| !it.is_finished())
}

/// Returns the agent features that the released bundle of a gated Application uses.
fn released_agent_features(state: &State, application: &NamespacedName) -> Vec<AgentFeature> {
    let Some(running) = state.ledger().track(application).and_then(|(.., track)| track.running()) else {
        return Vec::new();
    };
    let target = state.assignment(application).and_then(|record| record.target.as_ref());
    let is_target = target.is_some_and(|target| target.digest == running.version.bundle.digest);
    // A version from before the upgrade lists none, but the status lists those of the target.
    let object = state.object(&ObjectKey::application(application)).filter(|_| is_target);
    let mut features = object.map(|object| object.used_agent_features()).unwrap_or_default();
    features.extend(running.version.extension.agent_features.iter().filter_map(|name| AgentFeature::from_name(name)));
    features
}

/// Returns whether the hub skips an Application's Job checks itself: the release has no template, and the agent is too old
/// to report that.
fn skips_job_checks(state: &State, application: &NamespacedName) -> bool {
    let cluster = state.assignment(application).and_then(|record| state.cluster(&record.cluster));
    let object = cluster.and_then(|cluster| state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str())));
    object.is_some_and(|object| object.lacks_agent_feature(AgentFeature::JOB_CHECKS))
        && !released_agent_features(state, application).contains(&AgentFeature::JOB_CHECKS)
}

/// Returns the checks that an Application's agent must currently run, and an identifier for this set of checks.
pub fn requested_checks(state: &State, application: &NamespacedName) -> Option<(AssignedChecks, Vec<CheckDefinition>)> {
    if state.has_legacy_rollouts() {
        return state.requested_checks(application);
    }
    let (_, scope, track) = state.ledger().track(application)?;
    let (id, step) = track.guard.checks?;
    let rollout = scope.rollout(id)?;
    let rules = rollout.rules(step)?;
    let mut checks: Vec<CheckDefinition> = rules.checks.iter().map(|check| check.question.clone()).collect();
    if rules.has_job_checks() && !state.has(Feature::AgentVersions) && skips_job_checks(state, application) {
        checks.retain(|check| check.job().is_none());
    }
    let mut questions = CheckDefinition::key_of(&checks);
    if checks.iter().any(|check| check.job().is_some()) {
        // Agents run the Jobs once for each suffix. It must be the same on every leader and in every version, and must not
        // change when a policy adds a check.
        let name = rollout.name.as_ref().map(ToString::to_string).unwrap_or_default();
        let run = Digest::of(format!("{name} {} {step} {}", id.0, track.extension.job_reruns).as_bytes());
        questions = format!("{questions}-{}", run.short());
    }
    Some((AssignedChecks { questions, ordinal: state.assignment(application)?.ordinal }, checks))
}

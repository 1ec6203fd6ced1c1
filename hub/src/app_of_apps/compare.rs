//! Compares an Application's desired and live objects in the hub's own API. It is read-only, so any hub can run it.

use std::sync::Arc;

use windlass_decide::agents::rules;
use windlass_engine::{
    Environment, Failure, FailureReason, Outcome, Reconciler, ResumePoint, Work, prepare::owner_label,
    sync::ManagedObject,
};
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State, app_of_apps};
use windlass_hub_state::{
    blobs::{BundleError, Bundles},
    calendar,
    sealing::Sealer,
};
use windlass_interpreter::Scripts;
use windlass_model::ids::NamespacedName;
use windlass_protocol::{
    message::{Assignment, AssignmentPolicy},
    rules::ApplicationRules,
};

use super::port;

/// The maximum number of engine actions in one comparison: enough to list each kind and save progress in between.
const ACTIONS_MAX: usize = 64;

/// Returns the desired and live state of the objects that an Application manages in the hub's own API, if any.
///
/// # Errors
/// Fails if the Application's manifests cannot be read.
pub(crate) async fn compare(
    state: &State,
    bundles: &Bundles,
    sealer: &Sealer,
    application: &NamespacedName,
) -> Result<Vec<(ObjectKey, ManagedObject)>, BundleError> {
    let record = state.assignment(application).filter(|record| record.cluster == app_of_apps::CLUSTER);
    let Some(record) = record else { return Ok(Vec::new()) };
    let Some(target) = &record.target else { return Ok(Vec::new()) };
    let all = bundles.manifests(&target.digest).await?;
    let shares = app_of_apps::Shares::of(all, &record.namespace, state.control_namespace(), &[]);
    let manifests = [shares.hub, shares.kept_by_hub].concat();
    let assignment = record.assignment(application);
    let label = owner_label(&assignment.tracking_name);
    let resume = state.parent(application).filter(|parent| parent.uid == record.uid);
    let resume = resume.and_then(|parent| serde_json::from_str::<ResumePoint>(&parent.resume).ok());
    // Only the target's manifests are loaded, and every difference from them is shown.
    let resume = resume.map(|point| ResumePoint { has_assumed_manifests: true, ..point });
    let environment =
        Environment { extension: Arc::new(Scripts::default()), record_key: None, ..Environment::default() };
    let mut machine = Reconciler::new(without_sync(assignment), resume, Arc::new(environment));
    machine.handle_kinds(port::kinds());
    machine.handle_rules(ApplicationRules {
        skip_reconcile: false,
        ..rules::of_application(state, application, calendar::moment(state))
    });
    // Each manifest may request a dry run, whose refusal makes every difference count.
    let actions_max = ACTIONS_MAX + manifests.len();
    machine.handle_desired(target.digest, Ok(manifests));
    for _ in 0..actions_max {
        let Some(action) = machine.poll_action(Millis(0)) else { break };
        let outcome = match action.work {
            Work::Observe { kind, keys, .. } => {
                let found = port::observe(sealer, state, &kind, &label, &keys);
                Outcome::Observed(found.into_iter().map(|(_, live)| live.object).collect())
            }
            Work::Pods { .. } => Outcome::Observed(Vec::new()),
            Work::RefreshKinds | Work::Persist(_) => Outcome::Done,
            Work::Apply(_) | Work::Delete { .. } | Work::Untrack { .. } | Work::LetGo { .. } => {
                Outcome::Failed(Failure::new(
                    FailureReason::Rejected,
                    "internal error: a comparison of desired and live state cannot modify objects",
                ))
            }
        };
        machine.handle_outcome(action.id, outcome, Millis(0));
    }
    let managed = machine.managed().into_iter();
    Ok(managed.filter_map(|(key, managed)| Some((port::object_key(&key).ok()?, managed))).collect())
}

/// Returns the assignment with automated sync and any pending operation removed, so that the engine only compares.
fn without_sync(assignment: Assignment) -> Assignment {
    let policy = AssignmentPolicy { automated: None, ..assignment.policy };
    Assignment { released: None, operation: None, policy, ..assignment }
}

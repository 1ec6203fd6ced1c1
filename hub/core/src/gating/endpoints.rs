//! Limits the endpoints that a project's own RolloutPolicies query. A check shows its result, so on a shared cluster it
//! can reveal the metrics of other tenants.

use windlass_formats::command;
use windlass_formats::glob::{self, Dialect};
use windlass_model::{
    ids::NamespacedName,
    resource::{CHECK_ENDPOINTS_ANNOTATION, Kind},
};

use super::Policy;
use crate::{
    app_of_apps::{is_trusted, patterns, tracker},
    state::{ObjectKey, State, Wait},
};

/// Fails if a check of the RolloutPolicy `name` queries an endpoint that the Application's project does not list.
pub(super) fn check(
    state: &State,
    application: &NamespacedName,
    name: &NamespacedName,
    policy: &Policy,
) -> Result<(), Wait> {
    // `State::apply` reads the policies of legacy rollouts, and its behaviour is frozen.
    let record = state.object(&ObjectKey::application(application)).filter(|_| !state.has_legacy_rollouts());
    let Some(project) = record.map(|record| record.project()) else { return Ok(()) };
    let stored = state.object(&state.control_key(Kind::AppProject, project));
    let Some(stored) = stored.filter(|it| it.has_annotation(CHECK_ENDPOINTS_ANNOTATION)) else { return Ok(()) };
    let mut allowed = patterns(&stored.value(), CHECK_ENDPOINTS_ANNOTATION);
    let checks = policy.steps.iter().flat_map(|step| &step.rules.checks).map(|check| &check.question);
    let denied = checks
        .filter(|check| check.job().is_none())
        .find(|check| !allowed.iter().any(|pattern| glob::matches(pattern, &check.endpoint, Dialect::Text)));
    let Some(denied) = denied.filter(|_| !is_of_administrator(state, name)) else { return Ok(()) };
    allowed.push(denied.endpoint.clone());
    let (namespace, list) = (state.control_namespace(), format!("{CHECK_ENDPOINTS_ANNOTATION}={}", allowed.join(",")));
    let command = command!("kubectl annotate appproject {} -n {} --overwrite {}", project, namespace, list);
    let why = format!(
        "RolloutPolicy {name}: the check {} queries the endpoint {}, which project {project} does not list in \
         {CHECK_ENDPOINTS_ANNOTATION}",
        denied.name, denied.endpoint
    );
    Err(Wait::new(why).or(command.to_string(), "allows the endpoint, if an administrator runs it"))
}

/// Returns whether a RolloutPolicy is in the control namespace, and no untrusted parent manages it.
fn is_of_administrator(state: &State, name: &NamespacedName) -> bool {
    let policy = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name: name.clone() });
    let parent = policy.and_then(|policy| tracker(state.control_namespace(), &policy.value()));
    let is_trusted_parent = |parent: NamespacedName| {
        state.object(&ObjectKey::application(&parent)).is_some_and(|parent| is_trusted(state, parent.project()))
    };
    name.namespace == state.control_namespace() && parent.is_none_or(is_trusted_parent)
}

//! The requests that a hub refuses while the replicated state has an earlier version.

use serde_json::Value;
use windlass_decide::{hubs::fitness::ProblemReason, projects::SET_REFRESH_ANNOTATION};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::resource::{Kind, REFRESH_ANNOTATION};

use super::{
    context::ApiContext,
    error::ApiError,
    route::{PublicRoute, Route},
};

/// The message of a hub that has no state to serve yet, and does not wait for the upgrade of another hub.
const NOT_SERVING: &str = "this hub is migrating its data or joining the hub cluster; retry in a few seconds";

impl ApiContext {
    /// Fails while the state is too old to be served, unless an administrator needs `path` to end that.
    pub(super) fn require_migrated(&self, path: &str) -> Result<(), ApiError> {
        if self.replica.state().can_serve() || is_for_membership(path) {
            return Ok(());
        }
        Err(ApiError::unavailable(self.upgrade_problem().unwrap_or_else(|| NOT_SERVING.to_owned())))
    }

    /// Fails for a new sync or refresh while planning is paused, because its client would wait without knowing why.
    /// Returns the warning for any other write that takes effect only after the pause.
    pub(crate) fn check_planning(
        &self,
        key: &ObjectKey,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<Option<String>, ApiError> {
        if self.replica.state().is_upgraded() {
            return Ok(None);
        }
        let requests: &[&[&str]] = match key.kind {
            Kind::Application => &[&["operation"], &["metadata", "annotations", REFRESH_ANNOTATION]],
            Kind::ApplicationSet => &[&["metadata", "annotations", SET_REFRESH_ANNOTATION]],
            Kind::Rollout => &[],
            _ => return Ok(None),
        };
        let is_new = |path: &&[&str]| {
            let request = json::at(new, path).filter(|request| !request.is_null());
            request.is_some() && request != old.and_then(|old| json::at(old, path))
        };
        match self.upgrade_problem() {
            Some(problem) if requests.iter().any(is_new) => {
                Err(ApiError::unavailable(format!("cannot sync or refresh {}: {problem}", key.name)))
            }
            problem => Ok(problem),
        }
    }

    /// Returns the message about the pause of new deployments, if the hubs are in one.
    pub(crate) fn upgrade_problem(&self) -> Option<String> {
        let mut problems = self.fitness.problems().into_iter();
        problems.find(|problem| problem.reason == ProblemReason::UpgradePending).map(|problem| problem.message)
    }
}

/// Returns whether the hub `node` is the last one to be upgraded, and has yet to end the upgrade. It is not ready until then.
///
/// A hub that waits for other hubs must be ready: a StatefulSet replaces their Pods only then, and `windlass hub remove`
/// reaches only ready Pods.
pub(super) fn is_ending_upgrade(state: &State, node: u64) -> bool {
    let older: Vec<u64> = state.older_hubs().map(|(node, _)| node).collect();
    !state.is_upgraded() && (older == [node] || state.hubs().count() == 1)
}

/// Returns whether a path serves the probes, the sign-in, or the status and the removal of hubs.
fn is_for_membership(path: &str) -> bool {
    use PublicRoute::{Health, Ready, SignIn, Version};

    match Route::of(path) {
        Some(Route::HubStatus | Route::HubAction { .. } | Route::Public(Health | Ready | SignIn(_) | Version)) => true,
        _ => crate::authentication::is_dex_path(path),
    }
}

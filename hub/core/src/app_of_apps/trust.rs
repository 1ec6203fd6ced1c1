//! The projects whose Applications may create any project, child Application and hub setting.

use std::collections::BTreeSet;

use crate::state::State;

/// The key of `argocd-cm` that lists the trusted projects by name, separated by commas.
pub const TRUSTED_PROJECTS: &str = "windlass.trustedProjects";

/// The key of `argocd-cm` that lists the projects whose trust was revoked, so that no import or upgrade restores it.
pub const UNTRUSTED_PROJECTS: &str = "windlass.untrustedProjects";

/// Returns the project names in a value of [`TRUSTED_PROJECTS`].
#[must_use]
pub fn trusted_in(value: &str) -> BTreeSet<&str> {
    value.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Returns whether an administrator has listed the project as trusted.
#[must_use]
pub fn is_trusted(state: &State, project: &str) -> bool {
    state.argo_setting(TRUSTED_PROJECTS).is_some_and(|value| trusted_in(&value).contains(project))
}

/// Returns whether an administrator has revoked the project's trust.
#[must_use]
pub fn is_revoked(state: &State, project: &str) -> bool {
    state.argo_setting(UNTRUSTED_PROJECTS).is_some_and(|value| trusted_in(&value).contains(project))
}

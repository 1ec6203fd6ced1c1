//! The differences from Argo CD that the twin test accepts. Each has a row in the manual, under the same ID.

use std::fs;

use windlass_tests::workspace_root;

use super::{
    matchers::{self, Evidence},
    outcome::Difference,
};

pub(super) const PAGE: &str = "deploy/docs/reference/differences-from-argo-cd.md";

pub(super) struct Exception {
    pub(super) id: &'static str,
    /// Whether the twins' resources differ so much afterwards that later rounds cannot be compared.
    pub(super) ends_history: bool,
    matches: Matcher,
}

type Matcher = fn(&Evidence<'_>, &Difference) -> bool;

/// The exceptions. The first that matches applies.
static EXCEPTIONS: &[Exception] = &[
    Exception::new("autoscaled-replicas", matchers::autoscaled_replicas),
    Exception::new("rewritten-value", matchers::rewritten_value),
    Exception::new("removed-field", matchers::removed_field),
    Exception::new("edit-without-effect", matchers::edit_without_effect),
    Exception::new("changed-hook", matchers::changed_hook_waits),
    Exception::ending("changed-hook", matchers::changed_hook_runs),
    Exception::ending("removed-field", matchers::removed_immutable_field),
    Exception::ending("former-hook", matchers::former_hook),
    Exception::new("repeated-job", matchers::repeated_job),
    Exception::ending("removed-option", matchers::removed_option),
    Exception::ending("unrelated-commit", matchers::unrelated_commit),
    Exception::ending("large-prune", matchers::large_prune),
    Exception::ending("server-side-hotfix", matchers::server_side_hotfix),
    Exception::new("rollback-hooks", matchers::rollback_hooks),
    Exception::ending("replace-bound-claim", matchers::replace_bound_claim),
    Exception::ending("replace-binding", matchers::replace_binding),
    Exception::ending("repeated-job", matchers::failed_repetition),
    Exception::ending("stale-hook-failure", matchers::stale_hook_failure),
    Exception::ending("replace-unchanged", matchers::replace_unchanged),
    Exception::ending("heal-after-failure", matchers::heal_after_failure),
    Exception::ending("application-force", matchers::application_force),
    Exception::ending("force-keeps-data", matchers::force_keeps_data),
    Exception::new("force-keeps-permissions", matchers::force_keeps_permissions),
    Exception::ending("omitted-by-apply", matchers::omitted_by_apply),
    Exception::ending("repeated-by-apply", matchers::repeated_by_apply),
    Exception::new("flags-add-options", matchers::flags_add_options),
    Exception::ending("ignored-field", matchers::ignored_field),
    Exception::ending("refused-before-writing", matchers::refused_before_writing),
    Exception::ending("force-with-server-side", matchers::force_with_server_side),
    Exception::new("untracked-resources", matchers::untracked_resources),
];

impl Exception {
    const fn new(id: &'static str, matches: Matcher) -> Self {
        Self { id, ends_history: false, matches }
    }

    const fn ending(id: &'static str, matches: Matcher) -> Self {
        Self { id, ends_history: true, matches }
    }
}

/// Returns the exception that covers a difference.
pub(super) fn find(evidence: &Evidence<'_>, difference: &Difference) -> Option<&'static Exception> {
    EXCEPTIONS.iter().find(|exception| (exception.matches)(evidence, difference))
}

#[test]
fn the_manual_has_a_row_for_each_exception() {
    let page = fs::read_to_string(workspace_root().join(PAGE)).unwrap();
    for Exception { id, .. } in EXCEPTIONS {
        assert!(page.contains(&format!("\n| `{id}` |")), "{PAGE} has no row for {id}");
    }
}

//! The projects whose app-of-apps parents are trusted.
//!
//! Invariant: an import never restores access that `windlass proj untrust` has removed.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::app_of_apps::{TRUSTED_PROJECTS, UNTRUSTED_PROJECTS, trusted_in};

/// Returns the projects whose trust was revoked on the hub and has not been granted again.
pub(super) fn revoked_projects(settings: &Value) -> BTreeSet<String> {
    &listed(settings, UNTRUSTED_PROJECTS) - &listed(settings, TRUSTED_PROJECTS)
}

pub(super) fn listed(settings: &Value, key: &str) -> BTreeSet<String> {
    trusted_in(json::text(settings, &["data", key])).into_iter().map(str::to_owned).collect()
}

/// Makes an `argocd-cm` list the revoked projects as untrusted.
pub(super) fn revoke_in(settings: &mut Value, revoked: &BTreeSet<String>) {
    if revoked.is_subset(&revoked_projects(settings)) {
        return;
    }
    let trusted = &listed(settings, TRUSTED_PROJECTS) - revoked;
    let untrusted = &listed(settings, UNTRUSTED_PROJECTS) | revoked;
    for (key, names) in [(TRUSTED_PROJECTS, trusted), (UNTRUSTED_PROJECTS, untrusted)] {
        json::remove(settings, &["data", key]);
        if !names.is_empty() {
            json::set(settings, &["data", key], json!(Vec::from_iter(names).join(",")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_settings_do_not_trust_a_revoked_project() {
        let revoked = BTreeSet::from(["shop".to_owned()]);
        for (imported, expected) in [
            (json!({TRUSTED_PROJECTS: "shop"}), json!({UNTRUSTED_PROJECTS: "shop"})),
            (
                json!({TRUSTED_PROJECTS: "bank, shop", UNTRUSTED_PROJECTS: "old"}),
                json!({TRUSTED_PROJECTS: "bank", UNTRUSTED_PROJECTS: "old,shop"}),
            ),
        ] {
            let mut settings = json!({"data": imported});
            revoke_in(&mut settings, &revoked);
            assert_eq!(settings, json!({"data": expected}));
        }
    }
}

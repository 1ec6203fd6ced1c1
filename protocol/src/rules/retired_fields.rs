//! Converts the fields that only earlier Windlass versions write into current rules. Checkpoints, exports and reports
//! contain such documents, and hubs of 0.4.0 send them.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, de::Error as _};

use super::{ClusterRules, DeletionWaits, KeptResources};

/// The retired fields of a rules document.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RetiredFields {
    applications: BTreeMap<String, RetiredApplicationFields>,
    /// The destination namespaces of the Applications that were about to arrive during a deletion.
    newcomers: BTreeMap<String, String>,
    /// The projects of those that may not deploy every cluster-scoped kind.
    newcomer_projects: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RetiredApplicationFields {
    /// Whether `skipReconcile` only stood for observe mode.
    skips_in_older_agents: bool,
    /// Whether `keepsData` only stood for a pending prune or a freeze.
    keeps_data_in_older_agents: bool,
    /// An Application of the same repository whose manifests were unknown.
    unread_beside: String,
    /// Whether `hasPendingPrune` already accounts for that Application.
    hub_awaits_sibling: bool,
    freeze: Option<RetiredFreezeFields>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RetiredFreezeFields {
    /// Whether `skipReconcile` only stood for the freeze.
    stops_older_agents: bool,
}

impl RetiredFields {
    /// Returns the meaning of a document that has these fields in addition to `rules`.
    pub(super) fn convert(self, mut rules: ClusterRules) -> ClusterRules {
        for (name, retired) in &self.applications {
            let Some(own) = rules.applications.get_mut(name) else { continue };
            let stands_for_freeze = retired.freeze.as_ref().is_some_and(|freeze| freeze.stops_older_agents);
            own.skip_reconcile &= !retired.skips_in_older_agents && !stands_for_freeze;
            own.keeps_data &= !retired.keeps_data_in_older_agents;
            own.has_pending_prune |= !retired.unread_beside.is_empty() && !retired.hub_awaits_sibling;
        }
        if rules.deletion_waits.is_none() && !self.newcomers.is_empty() {
            let mut waits = DeletionWaits { is_partial: true, ..DeletionWaits::default() };
            for (name, namespace) in &self.newcomers {
                waits.keep_in(namespace, KeptResources::All);
                waits.projects.insert(self.newcomer_projects.get(name).cloned().unwrap_or_default());
            }
            rules.deletion_waits = Some(waits);
        }
        rules
    }
}

/// Reads rules that are part of another JSON document, as [`RulesDocument::rules`](super::RulesDocument::rules) does.
///
/// # Errors
/// Fails if a field has the wrong type.
pub fn deserialize_stored<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClusterRules, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    let retired = RetiredFields::deserialize(&value).map_err(D::Error::custom)?;
    Ok(retired.convert(ClusterRules::deserialize(&value).map_err(D::Error::custom)?))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use windlass_model::manifest::ResourceKey;

    use super::*;
    use crate::rules::RulesDocument;

    fn read(document: &Value) -> ClusterRules {
        let rules = RulesDocument::new(document.to_string().into_bytes()).rules().unwrap();
        assert_eq!(deserialize_stored(document).unwrap(), rules);
        assert_eq!(rules.document().unwrap().rules().unwrap(), rules, "an agent stores the converted rules");
        rules
    }

    #[test]
    fn a_flag_that_only_stood_for_another_rule_is_cleared() {
        for (stored, expected) in [
            (json!({"skipReconcile": true, "keepsData": true}), [true, true, false]),
            (json!({"skipReconcile": true, "skipsInOlderAgents": true}), [false; 3]),
            (json!({"skipReconcile": true, "freeze": {"stopsOlderAgents": true}}), [false; 3]),
            (json!({"skipReconcile": true, "freeze": {}}), [true, false, false]),
            (json!({"keepsData": true, "keepsDataInOlderAgents": true, "hasPendingPrune": true}), [false, false, true]),
            (json!({"unreadBeside": "argocd/broken"}), [false, false, true]),
            (json!({"unreadBeside": "argocd/broken", "hubAwaitsSibling": true}), [false; 3]),
        ] {
            let own = &read(&json!({"applications": {"argocd/shop": stored}})).applications["argocd/shop"];
            assert_eq!([own.skip_reconcile, own.keeps_data, own.has_pending_prune], expected, "{stored}");
        }
    }

    #[test]
    fn a_deletion_waits_for_the_listed_new_applications_unless_the_hub_has_decided() {
        let kept = |document: Value, namespace: &str| {
            let key = ResourceKey { namespace: namespace.to_owned(), ..ResourceKey::default() };
            read(&document).deletion_waits.unwrap().find("u", &key, &BTreeMap::new())
        };
        let undecided = json!({"newcomers": {"argocd/new": "shop"}});
        let all = Some(KeptResources::All);
        assert_eq!(["shop", "", "bank"].map(|namespace| kept(undecided.clone(), namespace)), [all, all, None]);
        assert_eq!(kept(json!({"newcomers": {"argocd/new": "shop"}, "deletionWaits": {}}), "shop"), None);
    }
}

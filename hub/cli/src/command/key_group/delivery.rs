//! Determines whether a change of a key group has reached an air-gapped site.

use serde_json::Value;
use windlass_airgap::report::{KEY_GROUPS_FACT, key_group_tag};
use windlass_formats::json;
use windlass_model::{sops::GroupMembership, views::ClusterRef};

/// Returns the key groups in the last report of an air-gapped site. A site that awaits its upgrade may report none.
fn reported_groups(cluster: &Value) -> Option<&Value> {
    json::at(cluster, &["status", "facts", KEY_GROUPS_FACT])
}

/// Returns whether a cluster is air-gapped, and has not reported its current copy of a group's keys.
pub(super) fn is_undelivered(cluster: &Value, group: &str, membership: &GroupMembership) -> bool {
    let view = ClusterRef::new(cluster);
    view.spec().is_air_gapped()
        && match reported_groups(cluster) {
            Some(groups) => json::text(groups, &[group]) != key_group_tag(&membership.wrapped),
            None => view.status().air_gap().needs_export() || view.status().air_gap().awaits_report(),
        }
}

/// Returns whether an air-gapped site last reported that it has keys of a group.
pub(super) fn has_reported_keys(cluster: &Value, group: &str) -> bool {
    ClusterRef::new(cluster).spec().is_air_gapped()
        && reported_groups(cluster).is_some_and(|it| it.get(group).is_some())
}

/// Returns the end of a message about a change of a cluster's keys.
pub(super) fn delay_note(cluster: &Value) -> &'static str {
    if ClusterRef::new(cluster).spec().is_air_gapped() { " once it imports its next export" } else { "" }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rotated_key_is_undelivered_until_the_site_reports_it() {
        let site = |status: Value| json!({"spec": {"airGapped": true}, "status": status});
        let reporting = |wrapped: &str| site(json!({"facts": {KEY_GROUPS_FACT: {"ring": key_group_tag(wrapped)}}}));
        let rotated = GroupMembership { wrapped: "second".to_owned(), ..GroupMembership::default() };
        assert!(is_undelivered(&reporting("first"), "ring", &rotated));
        assert!(!is_undelivered(&reporting("second"), "ring", &rotated));
        assert!(is_undelivered(&site(json!({"airGap": {"awaitsReport": true}})), "ring", &rotated));
        assert!(!is_undelivered(&json!({"spec": {}}), "ring", &rotated));
        assert!(has_reported_keys(&reporting("first"), "ring") && !has_reported_keys(&reporting("first"), "other"));
    }
}

//! The words that the rollout commands display for the values of the API.

use windlass_hub_core::app_of_apps;
use windlass_model::{
    resource::{CheckState, MemberProgress, RolloutPhase, WaitingFor},
    views::{MemberReportRef, OpenEnum, RolloutRef},
};

/// Returns the display name of an Application's state.
pub(super) fn member_state(state: OpenEnum<'_, MemberProgress>) -> &str {
    use MemberProgress::{
        Failed, NotUpdated, Progressing, Proven, Returned, Skipped, Superseded, Unreachable, Waiting,
    };

    match state.known() {
        Some(Proven) => "Verified",
        Some(Returned) => "RolledBack",
        Some(
            MemberProgress::Deleted | Failed | Progressing | Unreachable | Skipped | Waiting | NotUpdated | Superseded,
        )
        | None => state.as_str(),
    }
}

/// Returns the display name of a check's state.
pub(super) fn check_state(state: OpenEnum<'_, CheckState>) -> &str {
    match state.known() {
        Some(CheckState::Within) => "WithinLimits",
        Some(CheckState::Outside) => "OutsideLimits",
        Some(CheckState::Failed | CheckState::Waiting) | None => state.as_str(),
    }
}

/// Returns the words that follow "waits for".
pub(super) fn awaited(waiting_for: OpenEnum<'_, WaitingFor>) -> &str {
    let Some(known) = waiting_for.known() else { return waiting_for.as_str() };
    match known {
        WaitingFor::Approval => "an approval",
        WaitingFor::Window => "its window",
        WaitingFor::Rollout => "another rollout",
        WaitingFor::Health => "healthy Applications",
        WaitingFor::ManualSync => "a manual sync",
        WaitingFor::Dependency => "a dependency",
        WaitingFor::Soak => "its soak time",
        WaitingFor::Checks => "its checks",
        WaitingFor::Reports => "reports from air-gapped sites",
        WaitingFor::Verification => "a healthy Application that tests the change",
        WaitingFor::Decision => "a user's decision",
    }
}

/// Returns the cluster of a member of an explanation. The hub sends the UID instead of the name of a removed Cluster.
pub(super) fn cluster<'a>(rollout: RolloutRef<'_>, member: MemberReportRef<'a>) -> &'a str {
    let name = member.cluster();
    let is_uid = name != app_of_apps::CLUSTER && rollout.spec().members().any(|member| member.cluster() == name);
    if is_uid { "<removed cluster>" } else { name }
}

/// Returns whether a wait ends without a user's help. The commands that the hub suggests for it only cut it short.
pub(super) fn ends_automatically(phase: OpenEnum<'_, RolloutPhase>, waiting_for: OpenEnum<'_, WaitingFor>) -> bool {
    matches!(
        phase.known().zip(waiting_for.known()),
        Some(
            (RolloutPhase::Progressing, WaitingFor::Health | WaitingFor::Soak)
                | (RolloutPhase::Pending, WaitingFor::Rollout)
        )
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_uid_in_place_of_a_name_means_that_the_cluster_was_removed() {
        let members = json!([{"cluster": "u1"}, {"cluster": app_of_apps::CLUSTER}]);
        let rollout = json!({"spec": {"steps": [{"members": members}]}});
        for (sent, shown) in [("u1", "<removed cluster>"), ("east", "east"), (app_of_apps::CLUSTER, "hub")] {
            assert_eq!(cluster(RolloutRef::new(&rollout), MemberReportRef::new(&json!({"cluster": sent}))), shown);
        }
    }
}

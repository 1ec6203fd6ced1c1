//! Tests that the messages of real rollouts are plain English after translation.

use windlass_model::windows::Moment;

use super::*;
use crate::status::{explain::explain, wording::translate};

/// Expressions of the stored text that users must not see.
const STORED_JARGON: [&str; 14] = [
    "nobody",
    "everyone",
    "a person",
    "member",
    "proof",
    "proven",
    "all the same",
    "anew",
    "is over",
    "went back",
    "goes back",
    "goes on",
    "said so",
    "no word",
];

fn assert_plain(message: &str) {
    let plain = translate(message);
    let jargon = STORED_JARGON.iter().find(|jargon| plain.contains(**jargon));
    assert_eq!(jargon, None, "{plain}");
    assert_eq!(translate(&plain), plain, "a second translation changes the message");
}

impl Hub {
    /// Checks the message and the explanation of every Rollout, and the reason for every decision that it would refuse,
    /// and all audit records.
    fn assert_plain_messages(&self) {
        for (name, _) in self.state.rollouts() {
            assert_plain(&self.state.wait(name).to_string());
            let moment = Moment { calendar: &Hours, now: self.clock };
            let explanation = explain(&self.state, name, moment).unwrap().translated();
            let waits = explanation.members.iter().map(|member| &member.wait).chain([&explanation.rollout]);
            waits.for_each(|wait| assert_plain(&wait.to_string()));
            for decision in windlass_model::resource::Decision::ALL {
                if let Some(why) = self.state.refusal(name, decision) {
                    assert_plain(&format!("rollout {name}: {}: {why}", decision.as_str()));
                }
            }
        }
        self.state.decisions_after(0).for_each(|link| assert_plain(&link.decision.reason));
    }
}

#[test]
fn every_decision_about_a_running_or_failed_rollout_is_shown_in_plain_english() {
    let halting =
        r#"{"steps": [{"name": "canary", "take": 1, "onFailure": "pause"}, {"name": "fleet", "approval": true}]}"#;
    for policy in [CANARY, halting] {
        let installed = fleet(policy);
        for health in [HealthStatus::Healthy, HealthStatus::Progressing, HealthStatus::Degraded] {
            for decision in ["pause", "promote", "rollback", "skip", "abort", "retry"] {
                let (requests, clock) = (installed.requests, installed.clock);
                let mut hub = Hub { state: installed.state.clone(), requests, clock, ..Hub::default() };
                hub.commit("v2");
                hub.report_health("a", health);
                hub.wait(40);
                hub.assert_plain_messages();
                if let Err(rejection) = hub.decide(decision) {
                    assert_plain(&rejection.to_string());
                }
                hub.assert_plain_messages();
                hub.report_health("a", HealthStatus::Healthy);
                hub.assert_plain_messages();
            }
        }
    }
}

#[test]
fn translation_leaves_the_stored_message_unchanged() {
    let mut hub = fleet(CANARY);
    hub.commit("v2");
    hub.decide("rollback").unwrap();
    hub.report_health("a", HealthStatus::Healthy);
    let stored = hub.read_message();
    assert!(stored.contains("said so"), "the stored text must not change: {stored}");
    assert!(translate(&stored).contains("requested a rollback"), "{stored}");
}

//! Tests that the messages of real rollouts are plain English after translation.

use super::*;
use crate::status::wording::translate;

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

/// Checks the stored message of every Rollout, and all audit records.
fn assert_plain_messages(state: &State) {
    state.objects(Kind::Rollout, None).for_each(|(_, record)| assert_plain(at(&record.value(), "/status/message")));
    state.decisions_after(0).for_each(|link| assert_plain(&link.decision.reason));
}

#[test]
fn every_decision_about_a_running_or_failed_rollout_is_shown_in_plain_english() {
    let halting =
        r#"{"steps": [{"name": "canary", "take": 1, "onFailure": "pause"}, {"name": "fleet", "approval": true}]}"#;
    for policy in [CANARY, halting] {
        let installed = Site::new(VERSION, policy);
        for health in [HealthStatus::Healthy, HealthStatus::Progressing, HealthStatus::Degraded] {
            for decision in ["pause", "promote", "rollback", "skip", "abort", "retry"] {
                let mut site = installed.copy();
                site.commit("v2");
                site.report("a", health);
                site.wait(40);
                assert_plain_messages(site.state());
                if let Err(rejection) = site.annotate(&site.newest(), decision) {
                    assert_plain(&rejection.to_string());
                }
                site.run();
                assert_plain_messages(site.state());
                site.report("a", HealthStatus::Healthy);
                assert_plain_messages(site.state());
            }
        }
    }
}

#[test]
fn a_finished_rollout_keeps_its_stored_message_and_is_explained_after_the_upgrade() {
    let mut site = Site::new(VERSION, CANARY);
    site.commit("v2");
    site.decide("rollback");
    site.work(20);
    let name = site.newest();
    site.hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    let stored = at(&site.object(&name), "/status/message").to_owned();
    assert!(stored.contains("said so"), "the stored text must not change: {stored}");
    assert!(translate(&stored).contains("requested a rollback"), "{stored}");
    let explanation = site.explain(&name).translated();
    assert_eq!((explanation.phase, explanation.members.len()), ("RolledBack", 4));
    assert_plain(&explanation.rollout.to_string());
}

//! Golden encodings of the messages between hubs. They must stay stable because different Windlass versions communicate
//! during an upgrade. Add a line for each new variant, and never change an existing line.

use std::fmt;

use serde::de::DeserializeOwned;
use windlass_formats::hex;
use windlass_model::ids::Digest;
use windlass_source::webhook::{PullRequestHint, PushHint};

use super::*;

fn check<T: Serialize + DeserializeOwned + PartialEq + fmt::Debug>(message: &T, golden: &str) {
    let bytes = encode(message).unwrap();
    assert_eq!(hex::encode(&bytes), golden, "{message:?}");
    assert_eq!(&decode::<T>(&bytes).unwrap(), message);
}

fn text(text: &str) -> String {
    text.to_owned()
}

#[test]
fn requests_have_their_golden_bytes() {
    let push = PushHint { urls: vec![text("u")], reference: text("refs/heads/main") };
    let pull_request = PullRequestHint { repository: text("a/b"), project: Some(7) };
    check(&PeerRequest::Propose(vec![1, 2]), "00020102");
    check(&PeerRequest::ReadIndex, "01");
    check(&PeerRequest::Campaign, "02");
    check(&PeerRequest::Yield { to: None }, "0300");
    check(&PeerRequest::Yield { to: Some(300) }, "0301fb2c01");
    check(&PeerRequest::Status, "04");
    check(&PeerRequest::Announce(Event::Ping), "0500");
    check(&PeerRequest::Announce(Event::Push(push)), "05010101750f726566732f68656164732f6d61696e");
    check(&PeerRequest::Announce(Event::PullRequest(pull_request)), "050203612f620107");
    check(&PeerRequest::ApiAddresses, "06");
    check(&PeerRequest::Fitness, "07");
}

#[test]
fn responses_have_their_golden_bytes() {
    let status = MemberStatus {
        last_log: Some(5),
        applied: Some(4),
        snapshot: None,
        sessions: 3,
        software: text("0.1.0"),
        hash: Some((2, Digest([1; 32]))),
    };
    check(&PeerResponse::Answer(vec![1, 2]), "00020102");
    check(&PeerResponse::Index(300), "01fb2c01");
    check(&PeerResponse::Done, "02");
    check(&PeerResponse::NotLeader, "03");
    check(&PeerResponse::Overloaded, "04");
    check(&PeerResponse::TooLarge { size: 2, maximum: 1 }, "050201");
    check(&PeerResponse::Unknown(text("why")), "0603776879");
    check(
        &PeerResponse::Status(status),
        "0701050104000305302e312e3001020101010101010101010101010101010101010101010101010101010101010101",
    );
    check(&PeerResponse::Failed(text("why")), "0803776879");
    check(&PeerResponse::ApiAddresses(vec![text("a:1")]), "090103613a31");
    check(&PeerResponse::Fitness { clock: Millis(5), report: text("{}") }, "0a05027b7d");
}

#[test]
fn joins_have_their_golden_bytes() {
    let hub = HubAnnouncement {
        name: text("a"),
        address: text("a:7444"),
        agents: vec![text("a:7443")],
        software: text("0.1.0"),
        state_version: 5,
    };
    let request =
        JoinRequest::V1 { token: text("t"), signing_request: vec![1, 2], store: [3; 16], hub, operator_key: text("k") };
    let answer =
        JoinResponse::V1 { node: 2, cluster: [4; 16], trust_domain: text("d"), issuer: text("i"), roots: text("r") };
    check(&request, "00017402010203030303030303030303030303030303016106613a373434340106613a3734343305302e312e3005016b");
    check(&answer, "000204040404040404040404040404040404016401690172");
    check(&JoinResponse::Refused { reason: text("why"), later: true }, "010377687901");
}

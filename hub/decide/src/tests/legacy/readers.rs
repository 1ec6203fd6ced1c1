//! Tests of the objects and audit records that these state versions write.

use windlass_hub_core::audit::retention;
use windlass_model::audit::Verifier;

use super::*;

#[test]
fn several_sources_and_decisions_wait_for_the_last_hub() {
    for (version, is_known) in [(5, false), (VERSION, true)] {
        let mut hub = Hub::at_version(VERSION);
        hub.state.meta_mut().version = version;
        let sources = ["main", "old"].map(
            |branch| json!({"repoURL": "https://git.example.com/shop.git", "path": ".", "targetRevision": branch}),
        );
        let spec = json!({"project": "default", "sources": sources, "destination": {"name": "east"}});
        let body = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "a"}, "spec": spec});
        hub.create(Kind::Application, "argocd", "a", "a", body).unwrap();
        hub.target("a", "a", "v1", true).unwrap();
        let record = hub.state.object(&ObjectKey::application(&app("a"))).unwrap();
        assert_eq!(record.value().pointer("/status/sync/revisions").is_some(), is_known);
        let info = Kind::PlacementDecision.info();
        let decision = json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": {"name": "d"}});
        assert_eq!(hub.create(info.kind, "argocd", "d", "d", decision).is_ok(), is_known);
    }
}

#[test]
fn the_newest_audit_records_are_kept() {
    let mut site = Site::new(VERSION, CANARY);
    site.commit("v2");
    let hub = &mut site.hub;
    hub.state.force_decisions(retention(&hub.state), "ann", hub.clock);
    site.tick();
    let hub = &site.hub;
    let numbers: Vec<u64> = hub.state.decisions_after(0).map(|link| link.number).collect();
    assert_eq!(numbers.len(), retention(&hub.state));
    assert!(numbers[0] > 1);
    let mut verifier = Verifier::default();
    for link in hub.state.decisions_after(0) {
        verifier.check(link).unwrap();
        let decision = &link.decision;
        assert!(decision.rollout.name.is_empty() || (decision.verdict == "pause" && decision.by == "ann"), "{link:?}");
    }
}

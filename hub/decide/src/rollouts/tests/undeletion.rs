//! Tests that an Application whose deletion is cancelled keeps its rollout record, and passes no gate.

use windlass_hub_core::deletions::{CancelRefusal, DeletionCommand};
use windlass_model::resource::RESOURCES_FINALIZER;

use super::*;

fn delete_while_away(site: &mut Site, name: &str) {
    site.edit(Kind::Application, name, |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
    site.set_reachable(name, false);
    site.delete(Kind::Application, name);
}

fn undelete(site: &mut Site, name: &str) {
    let object = ObjectKey::application(&app(name));
    site.hub.apply(DeletionCommand::Cancel { object, uid: name.to_owned() }.into()).unwrap();
    site.set_reachable(name, true);
    site.plan();
    site.run();
}

#[test]
fn a_restored_application_keeps_its_history_and_waits_for_the_approval() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(30);
    site.decide("approve");
    site.work(60);
    site.commit("v3");
    site.work(30);
    assert_eq!(site.runs(), "v3 v2 v2 v2");
    let history = |site: &Site| site.state().ledger().track(&app("b")).unwrap().2.history.clone();
    let before = history(&site);

    delete_while_away(&mut site, "b");
    site.work(60);
    undelete(&mut site, "b");
    site.work(60);
    assert_eq!((site.runs().as_str(), history(&site)), ("v3 v2 v2 v2", before));
    site.decide("approve");
    site.work(60);
    assert_eq!(site.runs(), "v3 v3 v3 v3");
}

#[test]
fn a_restored_application_keeps_its_quarantine() {
    let mut site = after_a_failure();
    delete_while_away(&mut site, "a");
    site.work(30);
    undelete(&mut site, "a");
    assert_eq!(site.runs(), "v1 v1 v1 v1");
    site.work(20);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
}

#[test]
fn the_record_ends_when_the_deletion_is_sent() {
    let mut site = site(APPROVAL);
    delete_while_away(&mut site, "b");
    assert!(site.state().is_tracked(&app("b")));
    site.set_reachable("b", true);
    site.run();
    assert!(!site.state().is_tracked(&app("b")));
}

#[test]
fn an_application_is_not_restored_without_the_set_that_gates_it() {
    let mut site = site(APPROVAL);
    delete_while_away(&mut site, "b");
    site.delete(Kind::ApplicationSet, "fleet");
    assert_eq!(site.state().cancel_refusal(&app("b")), Some(CancelRefusal::GatesDeleted));
}

//! Tests that a swap of data is approved once for a whole rollout.

use windlass_protocol::message::{AssignmentReceipt, Receipt, ReleaseHealth};

use super::*;
use crate::rollouts::RolloutView;

const ORDERS: &str = ":PersistentVolumeClaim:shop/orders";
const APPROVAL: &str = "approve-swap=:PersistentVolumeClaim:orders";

/// Returns a site whose canary does not begin `v2`, because that renames a claim.
fn awaiting_swap() -> Site {
    let mut site = site(CANARY);
    let (before, health) = (site.receipt("a", Healthy), Healthy);
    site.commit("v2");
    let receipt = AssignmentReceipt { ordinal: site.state().assignment(&app("a")).unwrap().ordinal, ..before };
    let release = ReleaseHealth {
        health,
        worst_health: health,
        new_health: health,
        message: String::new(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: Some(vec![ORDERS.to_owned()]),
    };
    site.send("a", Receipt::of(receipt, Some(release)));
    site.run();
    site
}

/// Returns whether the agent may replace the claim with the bundle that it has been sent.
fn is_approved(site: &Site, name: &str) -> bool {
    let released = site.state().assignment(&app(name)).unwrap().released.as_ref().unwrap().digest;
    site.rules(name).approved_swap.is_some_and(|approval| approval.bundles.contains(&released))
}

#[test]
fn a_rollout_asks_for_the_approval_at_once_and_has_no_deadline_meanwhile() {
    let mut site = awaiting_swap();
    for seconds in [0, 3600] {
        site.wait(seconds);
        assert_eq!((site.phase().as_str(), site.runs().as_str()), ("Paused", "v2 v1 v1 v1"));
        assert!(
            site.message().contains(&format!("windlass rollout approve NAME --resource {ORDERS} ")),
            "{}",
            site.message()
        );
    }
    site.decide(APPROVAL);
    assert_eq!((site.phase().as_str(), is_approved(&site, "a")), ("Progressing", true));
}

#[test]
fn the_approval_reaches_a_cluster_that_returns_after_a_later_release_and_then_ends() {
    let mut site = awaiting_swap();
    site.set_reachable("d", false);
    site.decide(APPROVAL);
    site.report("a", Healthy);
    site.work(200);
    site.commit("v3");
    assert!(site.rules("a").approved_swap.is_none());
    site.work(200);
    site.set_reachable("d", true);
    site.run();
    assert_eq!((site.runs().as_str(), is_approved(&site, "d")), ("v3 v3 v3 v3", true));
    site.work(200);
    assert!(site.rules("d").approved_swap.is_none());
}

#[test]
fn a_rollback_withdraws_the_approval() {
    let mut site = awaiting_swap();
    site.decide(APPROVAL);
    site.decide("rollback");
    assert!(["a", "b"].iter().all(|name| site.rules(name).approved_swap.is_none()));
}

#[test]
fn an_approval_must_name_its_resources() {
    let site = awaiting_swap();
    for text in ["approve-swap=", "approve-swap=orders", "approve-swap=:PersistentVolumeClaim:*"] {
        let (name, state) = (site.newest(), site.state());
        let refusal = RolloutView::find(state, &name).unwrap().action(text).unwrap_err();
        assert!(refusal.contains("is not a resource"), "{text}");
    }
}

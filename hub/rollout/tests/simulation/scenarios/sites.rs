//! Cases with air-gapped canaries.

use super::{BASE, Hub, MemberState, Policy, ScopeKind, Share, defaults, fleet};
use crate::sites::Site;

/// Returns three sites, of which c0 is the canary and has not imported its release yet. Also returns the new value.
fn released_to_canary() -> (Hub, usize) {
    let waits = windlass_rollout::Rules { skips_unreachable: false, ..defaults() };
    let policy = Policy::new(ScopeKind::ApplicationSet).step(None, Some(Share::Count(1)), waits);
    let mut hub = fleet(policy.step(None, None, defaults()), &[0, 0, 0], 1);
    hub.world.site_draws.0 = 100;
    for cluster in 0..3 {
        hub.world.draw_site(cluster);
        hub.world.clusters[cluster].site.iter_mut().for_each(Site::calm);
    }
    let value = hub.push(&[(BASE, None)]);
    hub.expect(value, "c0e0");
    (hub, value)
}

#[test]
fn a_canary_with_a_local_hold_is_replaced() {
    let (mut hub, value) = released_to_canary();
    hub.disconnect(0);
    hub.expect(value, "c0e0 c1e0");
    hub.wait(30);
    hub.expect(value, "c0e0 c1e0 c2e0");
}

#[test]
fn a_deny_window_adds_no_canary_while_a_report_is_awaited() {
    let (mut hub, value) = released_to_canary();
    hub.world.clusters[0].is_denied = true;
    hub.wait(30);
    hub.expect(value, "c0e0");
    assert_eq!(hub.state(0), Some(MemberState::Updating));
}

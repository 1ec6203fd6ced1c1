//! Tests of the conditions under which the clock and the controller run less often.

use super::*;
use crate::planner::timers::awaits_time;

#[test]
fn the_clock_and_statuses_matter_only_while_a_policy_needs_them() {
    let needs = |site: &Site| (awaits_time(site.state()), site.controller.reads_statuses(site.state()));
    let mut ungated = Site::without_policy(STATE_VERSION);
    ungated.run();
    assert_eq!(needs(&ungated), (false, false));

    let mut gated = site(CANARY);
    gated.commit("v2");
    gated.run();
    assert_eq!(needs(&gated), (true, true));
    gated.work(600);
    assert_eq!((gated.runs().as_str(), needs(&gated)), ("v2 v2 v2 v2", (false, true)));
}

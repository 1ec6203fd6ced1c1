//! Members that are no evidence for or against a change: paused, observed, stuck and already failing ones.

use windlass_model::resource::Decision;
use windlass_rollout::{Cause, Halt, IdleReason, MemberState, Outcome, Rules, Stage, Wait};

use super::{BASE, approval, canary, fleet, staged, tenant};
use crate::{
    git::{Fault, Kind},
    hub::Hub,
    oracle::Rule,
    planted::Bug,
    policy::{Policy, ScopeKind, check, defaults},
    world::Mode,
};

const BAD: Option<Fault> = Some(Fault::Degraded);
const IGNORED: Mode = Mode::Observed { is_deployed: false };
const FOLLOWED: Mode = Mode::Observed { is_deployed: true };

impl Hub {
    fn set_mode(&mut self, cluster: usize, mode: Mode) {
        self.world.clusters[cluster].mode = mode;
        self.settle();
    }
}

#[test]
fn a_step_without_evidence_holds_the_later_ones_until_it_has_some() {
    for mode in [Mode::Paused, IGNORED, Mode::Stuck] {
        let mut hub = staged(defaults(), defaults());
        hub.set_mode(0, mode);
        let value = hub.push(&[(BASE, None)]);
        hub.wait(400);
        assert!(matches!(hub.newest().wait, Wait::Unverified(_)) && hub.accepts(Decision::Skip), "{mode:?}");
        assert_eq!([0, 1].map(|it| hub.state(it)), [Some(MemberState::Deferred), Some(MemberState::Waiting)]);
        hub.set_mode(0, if mode == IGNORED { FOLLOWED } else { Mode::Managed });
        hub.wait(60);
        hub.expect(value, "c0e0 c1e0 c2e0");
        assert!(hub.newest().has_succeeded());
    }
}

#[test]
fn a_paused_step_that_the_change_does_not_affect_passes() {
    let mut hub = staged(defaults(), defaults());
    hub.set_mode(0, Mode::Paused);
    let value = hub.push(&[(tenant(1), None)]);
    hub.expect(value, "c1e0");
    assert_eq!([0, 1].map(|step| hub.newest().idle_reason(step)), [Some(IdleReason::Unaffected), None]);
}

#[test]
fn an_optional_step_that_selects_nothing_is_recorded() {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), None, defaults()).step(None, None, defaults());
    let mut hub = fleet(policy, &[1, 1], 1);
    hub.push(&[(BASE, None)]);
    assert_eq!(hub.newest().idle_reason(0), Some(IdleReason::Optional));
}

#[test]
fn a_resumed_cluster_gets_what_its_step_has_passed_and_nothing_newer() {
    let mut hub = staged(defaults(), approval());
    hub.set_mode(2, Mode::Paused);
    let approved = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.command(Decision::Approve);
    hub.wait(30);
    let waiting = hub.push(&[(BASE, None)]);
    hub.wait(30);
    hub.expect(approved, "c1e0");
    hub.set_mode(2, Mode::Managed);
    hub.wait(30);
    hub.expect(approved, "c1e0 c2e0");
    hub.expect(waiting, "c0e0");
}

#[test]
fn a_cluster_that_has_not_attempted_a_change_is_an_exception_and_later_fails_alone() {
    for mode in [IGNORED, Mode::Stuck] {
        let mut hub = staged(defaults(), defaults());
        hub.set_mode(2, mode);
        let value = hub.push(&[(BASE, Some(Fault::DegradedOn(2)))]);
        hub.wait(200);
        assert_eq!((hub.newest().has_succeeded(), hub.state(2)), (true, Some(MemberState::Deferred)));
        hub.set_mode(2, Mode::Managed);
        hub.wait(60);
        hub.expect(value, "c0e0 c1e0");
    }
}

#[test]
fn an_observed_cluster_that_is_unhealthy_or_fails_a_check_rolls_nothing_back() {
    for fault in [Fault::Degraded, Fault::Sync, Fault::Check] {
        let mut hub = staged(Rules { checks: vec![check()], ..defaults() }, defaults());
        hub.set_mode(0, FOLLOWED);
        let value = hub.push(&[(BASE, Some(fault))]);
        hub.wait(400);
        hub.expect(value, "c0e0");
        assert!(hub.newest().is_open() && !hub.newest().is_active(), "{}", hub.describe());
    }
}

#[test]
fn a_managed_cluster_is_preferred_as_the_canary() {
    let mut hub = canary(1);
    hub.set_mode(0, IGNORED);
    let value = hub.push(&[(BASE, None)]);
    hub.expect(value, "c1e0");
}

/// Returns a fleet whose new production cluster c2 has failed its first install.
fn with_broken_tenant(bug: Option<Bug>) -> Hub {
    let policy = Policy::new(ScopeKind::Project).step(Some(0), None, defaults()).step(None, None, defaults());
    let mut hub = fleet(policy, &[0, 1], 1);
    hub.world.bug = bug;
    hub.add_broken_tenant(1);
    hub.render_all();
    hub.wait(60);
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::NothingToRestore));
    hub
}

#[test]
fn a_broken_new_tenant_is_an_exception_of_every_shared_change_until_it_is_fixed() {
    let mut hub = with_broken_tenant(None);
    for slot in [BASE, (Kind::Template, 0), BASE] {
        let value = hub.push(&[(slot, None)]);
        hub.wait(120);
        hub.expect(value, "c0e0 c1e0 c2e0");
        assert_eq!((hub.newest().has_succeeded(), hub.state(2)), (true, Some(MemberState::Failed)));
    }
    hub.push(&[(tenant(2), BAD)]);
    hub.wait(60);
    assert_eq!(hub.newest().stage, Stage::Halted(Halt::NothingToRestore));
    hub.push(&[(tenant(2), None)]);
    hub.wait(60);
    assert_eq!((hub.newest().has_succeeded(), hub.state(2)), (true, Some(MemberState::Verified)));
}

/// Random runs show this planted bug too rarely.
#[test]
fn the_oracle_notices_a_shared_change_that_is_blamed_for_a_broken_tenant() {
    let mut hub = with_broken_tenant(Some(Bug::ForgetsEarlierFailures));
    hub.push(&[(BASE, None)]);
    (0..24).for_each(|_| hub.tick(5, || true));
    assert_eq!(hub.violation.map(|violation| violation.rule), Some(Rule::Blame));
}

#[test]
fn a_broken_tenant_does_not_hide_a_bad_shared_change() {
    let mut hub = with_broken_tenant(None);
    let value = hub.push(&[(BASE, Some(Fault::DegradedOn(1)))]);
    hub.wait(200);
    hub.expect(value, "c2e0");
    assert_eq!(hub.newest().stage, Stage::Ended(Outcome::RolledBack(Cause::SharedFailure)));
}

#[test]
fn a_failed_first_install_does_not_spread_with_a_later_change() {
    let policy = Policy::new(ScopeKind::Project).step(
        None,
        None,
        Rules { max_update: Some(windlass_rollout::Share::Count(1)), ..defaults() },
    );
    let mut hub = fleet(policy, &[0, 0], 1);
    let value = hub.push(&[((Kind::Element, 1), BAD)]);
    hub.wait(60);
    hub.push(&[(BASE, None)]);
    hub.wait(200);
    hub.expect(value, "c0e1");
}

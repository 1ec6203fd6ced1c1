//! Tests of rollbacks that the agent of an air-gapped cluster decides without a hub.

mod requests;

use proptest::prelude::*;
use serde_json::Value;
use windlass_engine::sync::{SiteRefusal, SiteRequest, SiteRollbackProgress};
use windlass_formats::time::Millis;
use windlass_model::{
    resource::BY_STEP_OPTION,
    status::{HealthStatus, OperationPhase, SyncStatus, conditions},
};
use windlass_protocol::rules::{ApplicationRules, SiteRules};

use crate::{driver::*, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const POLICY: SiteRules = SiteRules { rolls_back: true, deadline: Millis(300_000), soak: MINUTE };

/// An Application on an air-gapped cluster.
struct Site {
    driver: Driver,
    rules: ApplicationRules,
}

impl Site {
    fn new(is_automated: bool, rules: SiteRules) -> Self {
        let rules = ApplicationRules { site: Some(rules), keeps_data: true, ..ApplicationRules::default() };
        let mut site = Self { driver: Driver::new(is_automated.then_some(ALL)), rules };
        site.import(&[deployment("web", "good:0")]);
        site
    }

    fn assign(&mut self, manifests: &[Value]) {
        self.rules.rollback_target = self.driver.assignment.released.as_ref().map(|bundle| bundle.digest);
        self.driver.reconciler.handle_rules(self.rules.clone());
        self.driver.release(manifests);
        if self.driver.assignment.policy.automated.is_none() {
            self.driver.sync(|operation| operation.sync_options.push(BY_STEP_OPTION.to_owned()));
        }
    }

    fn import(&mut self, manifests: &[Value]) {
        self.assign(manifests);
        self.settle();
    }

    fn settle(&mut self) {
        self.driver.run(Millis(10 * MINUTE.0));
    }

    fn restart(&mut self) {
        self.driver.restart();
        self.driver.reconciler.handle_rules(self.rules.clone());
    }

    fn image(&self) -> String {
        let live = self.driver.live("Deployment", "web").unwrap();
        live["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap().to_owned()
    }

    fn progress(&self) -> Option<SiteRollbackProgress> {
        self.driver.reconciler.site_rollback().unwrap().progress
    }
}

#[test]
fn a_failed_release_is_rolled_back_and_reported_as_a_failed_sync() {
    for is_automated in [true, false] {
        let mut site = Site::new(is_automated, POLICY);
        site.import(&[deployment("web", "bad:1"), config("new", "1"), claim("data", "1Gi")]);
        assert_eq!((site.image().as_str(), site.progress()), ("good:0", Some(SiteRollbackProgress::Applied)));
        site.driver.assert_state(SyncStatus::OutOfSync, HealthStatus::Healthy);
        assert!(site.driver.live("ConfigMap", "new").is_none(), "the rollback deletes what the release created");
        assert!(site.driver.live("PersistentVolumeClaim", "data").is_some(), "the rollback keeps data");
        let (status, assignment) = (site.driver.status(), &site.driver.assignment);
        let operation = status.operation.clone().unwrap();
        assert_eq!(
            (operation.bundle, operation.phase),
            (assignment.released.as_ref().unwrap().digest, OperationPhase::Failed)
        );
        assert_eq!(operation.id, assignment.operation.as_ref().map(|operation| operation.id));
        assert!(operation.message.starts_with("rolled back at the site: Degraded"), "{}", operation.message);
        assert!(status.conditions().iter().any(|condition| condition.kind == conditions::ROLLED_BACK_AT_SITE));
    }
}

#[test]
fn a_rollback_has_no_permission_that_one_of_the_two_versions_lacks() {
    for (before, after) in [(true, false), (false, true), (false, false)] {
        let mut site = Site::new(true, POLICY);
        let options = |keeps: bool| Vec::from_iter(keeps.then(|| "Prune=false".to_owned()));
        // An edit that permits less arrives without a release.
        site.driver.assignment.policy.sync_options = options(before);
        site.driver.assign();
        site.settle();
        site.restart();
        site.driver.assignment.policy.sync_options = options(after);
        site.import(&[deployment("web", "bad:1"), config("new", "1")]);
        assert_eq!((site.image().as_str(), site.progress()), ("good:0", Some(SiteRollbackProgress::Applied)));
        assert_eq!(site.driver.live("ConfigMap", "new").is_some(), before || after, "{before} {after}");
    }
}

#[test]
fn a_rollback_of_a_release_of_sync_rules_keeps_the_manifests() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "good:1")]);
    site.driver.assignment.policy.sync_options = vec!["Validate=false".to_owned()];
    site.import(&[deployment("web", "good:1")]);
    assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
    site.settle();
    assert_eq!((site.image().as_str(), site.progress()), ("good:1", Some(SiteRollbackProgress::Applied)));
}

#[test]
fn a_release_that_the_api_server_rejects_is_rolled_back() {
    let mut site = Site::new(true, POLICY);
    site.driver.cluster.faults.reject("ConfigMap", "late", "denied");
    site.import(&[deployment("web", "good:1"), wave(config("late", "1"), 1)]);
    assert_eq!((site.image().as_str(), site.progress()), ("good:0", Some(SiteRollbackProgress::Applied)));
}

#[test]
fn a_rollback_of_a_release_that_changed_nothing_completes() {
    let mut site = Site::new(true, POLICY);
    site.driver.cluster.faults.reject("ConfigMap", "new", "denied");
    site.import(&[deployment("web", "good:0"), config("new", "1")]);
    assert_eq!(site.progress(), Some(SiteRollbackProgress::Applied));
}

#[test]
fn a_requested_sync_ends_a_rollback() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "good:1")]);
    assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
    site.settle();
    assert_eq!(site.image(), "good:0");
    site.driver.sync(|_| {});
    site.settle();
    assert_eq!((site.image().as_str(), site.progress()), ("good:1", None));
}

#[test]
fn a_rollback_outlasts_another_release_of_the_same_manifests() {
    for is_automated in [true, false] {
        let mut site = Site::new(is_automated, POLICY);
        site.import(&[deployment("web", "good:1")]);
        assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
        site.settle();
        site.import(&[deployment("web", "good:1")]);
        site.restart();
        site.settle();
        assert_eq!((site.image().as_str(), site.progress()), ("good:0", Some(SiteRollbackProgress::Applied)));
        let (operation, requested) = (site.driver.status().operation.unwrap(), &site.driver.assignment.operation);
        assert_eq!((operation.id, operation.phase), (requested.as_ref().map(|it| it.id), OperationPhase::Failed));
        site.import(&[deployment("web", "good:2")]);
        assert_eq!((site.image().as_str(), site.progress()), ("good:2", None));
    }
}

#[test]
fn only_a_users_rollback_is_recorded_as_a_users_sync() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "bad:1")]);
    site.import(&[deployment("web", "good:2")]);
    assert!(site.driver.reconciler.resume_point().user_syncs.is_empty());
    assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
    site.settle();
    assert_eq!(site.driver.reconciler.resume_point().user_syncs.len(), 1);
}

#[test]
fn a_restarted_agent_reports_the_sync_of_its_rollback_again() {
    let mut site = Site::new(true, POLICY);
    let restored = site.driver.assignment.released.as_ref().unwrap().digest;
    site.import(&[deployment("web", "bad:1")]);
    site.restart();
    let ended: Vec<_> = site.driver.status().ended.iter().map(|it| (it.bundle, it.phase)).collect();
    assert_eq!(ended, [(restored, OperationPhase::Succeeded)]);
}

#[test]
fn a_cancelled_rollback_needs_a_sync_without_automation() {
    for (is_automated, image) in [(true, "good:1"), (false, "good:0")] {
        let mut site = Site::new(is_automated, POLICY);
        site.import(&[deployment("web", "good:1")]);
        assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
        site.settle();
        assert!(site.driver.reconciler.cancel_site_rollback());
        assert_eq!(site.driver.reconciler.site_rollback().unwrap().needs_sync, !is_automated);
        site.settle();
        assert_eq!(site.image(), image);
    }
}

#[test]
fn a_hold_does_not_block_a_rollback() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "good:1")]);
    site.driver.reconciler.handle_local_hold(true);
    assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
    site.settle();
    assert_eq!(site.image(), "good:0");
}

#[test]
fn a_first_release_has_no_version_to_restore() {
    let mut site = Site::new(true, POLICY);
    assert!(!site.driver.reconciler.roll_back_at_site("test", site.driver.now));
}

#[test]
fn a_version_that_the_hub_rolled_back_is_not_restored() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "good:1")]);
    site.rules.keeps_data = false;
    site.driver.reconciler.handle_rules(site.rules.clone());
    site.driver.release(&[deployment("web", "good:0")]);
    site.settle();
    assert_eq!(site.driver.reconciler.site_rollback().unwrap().previous, None);
}

#[test]
fn a_withdrawn_version_is_neither_restored_nor_synced_at_the_site() {
    // The hub's rollback arrives with the next release, or after it.
    for (is_late, expected) in [(false, "good:0"), (true, "good:2")] {
        let mut site = Site::new(true, POLICY);
        site.import(&[deployment("web", "good:1")]);
        let withdrawn = vec![site.driver.assignment.released.as_ref().unwrap().digest];
        site.rules.withdrawn = if is_late { Vec::new() } else { withdrawn.clone() };
        site.import(&[deployment("web", "good:2")]);
        site.driver.reconciler.handle_rules(ApplicationRules { withdrawn, ..site.rules.clone() });
        site.settle();
        site.driver.reconciler.roll_back_at_site("test", site.driver.now);
        site.settle();
        assert_eq!(site.image(), expected);
    }
    let mut site = Site::new(false, POLICY);
    site.rules.withdrawn = vec![site.driver.assignment.released.as_ref().unwrap().digest];
    site.driver.reconciler.handle_rules(site.rules.clone());
    let sync = SiteRequest::Sync { prune: false, approve_prune: false };
    assert_eq!(site.driver.reconciler.check_site_request(&sync, site.driver.now), Err(SiteRefusal::Withdrawn));
}

#[test]
fn the_rollback_of_a_release_that_was_never_synced_says_so() {
    for is_automated in [true, false] {
        let mut site = Site::new(is_automated, POLICY);
        site.driver.release(&[deployment("web", "good:1")]);
        site.settle();
        assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
        site.settle();
        assert_eq!(site.driver.reconciler.site_rollback().unwrap().is_undeployed, !is_automated);
        let conditions = site.driver.status().conditions();
        assert_eq!(conditions.iter().any(|it| it.message.contains("was not deployed")), !is_automated);
    }
}

#[test]
fn a_resource_of_the_restored_version_does_not_await_a_prune() {
    let mut site = Site::new(true, POLICY);
    site.import(&[deployment("web", "good:1"), claim("data", "1Gi")]);
    site.import(&[deployment("web", "good:2")]);
    let has_prune = |site: &Site| {
        site.driver.status().resources.iter().any(|resource| site.driver.reconciler.is_prunable_at_site(resource))
    };
    assert!(has_prune(&site));
    assert!(site.driver.reconciler.roll_back_at_site("test", site.driver.now));
    site.settle();
    assert!(!has_prune(&site));
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// An import of a good or a bad release, with a restart after this many seconds.
    Import(bool, u64),
    ImportAgain,
    Restart,
    RollBack,
    Cancel,
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (any::<bool>(), 0..120_u64).prop_map(|(is_good, seconds)| Event::Import(is_good, seconds)),
        1 => Just(Event::ImportAgain),
        1 => Just(Event::Restart),
        1 => Just(Event::RollBack),
        1 => Just(Event::Cancel),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_rollback_restores_the_newest_healthy_version_and_lasts(
        rolls_back in any::<bool>(),
        events in prop::collection::vec(any_event(), 1..10),
    ) {
        let mut site = Site::new(true, SiteRules { rolls_back, ..POLICY });
        let (mut released, mut previous, mut is_rolled_back) = ("good:0".to_owned(), None, false);
        for (number, event) in (1..).zip(events) {
            match event {
                Event::Import(is_good, seconds) => {
                    if !is_rolled_back && released.starts_with("good") {
                        previous = Some(released);
                    }
                    released = format!("{}:{number}", if is_good { "good" } else { "bad" });
                    is_rolled_back = rolls_back && !is_good;
                    site.assign(&[deployment("web", &released)]);
                    site.driver.run(Millis::from_secs(seconds));
                    site.restart();
                }
                Event::ImportAgain => site.driver.assign(),
                Event::Restart => site.restart(),
                Event::RollBack => {
                    let has_started = site.driver.reconciler.roll_back_at_site("test", site.driver.now);
                    prop_assert_eq!(has_started, !is_rolled_back && previous.is_some());
                    is_rolled_back |= has_started;
                }
                Event::Cancel => {
                    prop_assert_eq!(site.driver.reconciler.cancel_site_rollback(), std::mem::take(&mut is_rolled_back));
                }
            }
            site.settle();
            let expected = previous.as_ref().filter(|_| is_rolled_back).unwrap_or(&released);
            prop_assert_eq!(&site.image(), expected);
            prop_assert_eq!(site.progress(), is_rolled_back.then_some(SiteRollbackProgress::Applied));
        }
    }
}

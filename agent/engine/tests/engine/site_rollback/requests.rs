//! Tests of the syncs, approvals and checks at an air-gapped site.

use windlass_engine::sync::{SiteRefusal, SiteRequest};
use windlass_model::windows::{BlockedPeriod, SyncWindowSchedule};
use windlass_protocol::{
    checks::{CHECK_INTERVAL, CheckLimits, CheckResult},
    rules::FreezeRules,
};

use super::*;

const SYNC: SiteRequest = SiteRequest::Sync { prune: false, approve_prune: false };

impl Site {
    fn request(&mut self, request: &SiteRequest) -> Result<(), SiteRefusal> {
        let result = self.driver.reconciler.handle_site_request(request, self.driver.now);
        self.settle();
        result.map(drop)
    }

    fn change_rules(&mut self, change: impl FnOnce(&mut ApplicationRules)) {
        change(&mut self.rules);
        self.driver.reconciler.handle_rules(self.rules.clone());
    }

    fn close_window(&mut self) {
        let (from, until) = (self.driver.now, self.driver.now.plus(Millis::from_secs(86_400)));
        let closed = vec![BlockedPeriod { from, until, ..BlockedPeriod::default() }];
        self.change_rules(|it| {
            it.windows = Some(SyncWindowSchedule { closed, until, ..SyncWindowSchedule::default() })
        });
    }
}

#[test]
fn a_sync_at_the_site_deploys_the_release_and_repeats_no_request_of_the_hub() {
    let mut site = Site::new(false, POLICY);
    site.driver.release(&[deployment("web", "good:1")]);
    site.settle();
    assert_eq!(site.image(), "good:0");
    assert_eq!(site.request(&SYNC), Ok(()));
    assert_eq!(site.image(), "good:1");
    let operation = site.driver.reconciler.site_sync().unwrap();
    assert_eq!((operation.id, operation.phase), (None, OperationPhase::Succeeded));
    assert_eq!(site.driver.reconciler.resume_point().user_syncs, [operation.started_at]);
    site.driver.release(&[deployment("web", "good:2")]);
    site.restart();
    site.settle();
    assert_eq!(site.image(), "good:1");
}

#[test]
fn the_site_cannot_sync_an_application_that_the_hub_has_stopped() {
    let stops: [fn(&mut ApplicationRules); 7] = [
        |rules| rules.freeze = Some(FreezeRules::default()),
        |rules| rules.skip_reconcile = true,
        |rules| rules.is_held = true,
        |rules| rules.is_in_undelete_period = true,
        |rules| rules.observes = true,
        |rules| rules.unverified = true,
        |rules| rules.site = None,
    ];
    for (number, stop) in stops.into_iter().enumerate() {
        let mut site = Site::new(false, POLICY);
        site.change_rules(stop);
        site.driver.release(&[deployment("web", "good:1")]);
        assert!(site.request(&SYNC).is_err(), "{number}");
        assert_eq!(site.image(), "good:0", "{number}");
    }
}

#[test]
fn a_large_prune_and_a_marked_resource_each_need_their_own_approval() {
    let mut site = Site::new(true, SiteRules::default());
    let marked = annotated(config("marked", "1"), "argocd.argoproj.io/sync-options", "Prune=confirm");
    let mut manifests = vec![deployment("web", "good:0"), marked];
    manifests.extend((0..8).map(|number| config(&format!("c{number}"), "1")));
    site.import(&manifests);
    site.import(&manifests[..1]);
    assert_eq!(site.request(&SiteRequest::ConfirmPrune), Err(SiteRefusal::NothingToConfirm));
    site.request(&SYNC).unwrap();
    assert!(site.driver.live("ConfigMap", "c0").is_some());
    site.request(&SiteRequest::Sync { prune: false, approve_prune: true }).unwrap();
    assert!(site.driver.live("ConfigMap", "marked").is_some());
    site.request(&SiteRequest::ConfirmPrune).unwrap();
    assert!(site.driver.live("ConfigMap", "c0").is_none() && site.driver.live("ConfigMap", "marked").is_none());
}

const APPROVE: SiteRequest = SiteRequest::Sync { prune: true, approve_prune: true };

/// Returns a site with automated pruning, at which no rollout keeps data.
fn site_with(manifests: &[Value]) -> Site {
    let mut site = Site::new(true, SiteRules::default());
    site.import(manifests);
    site.change_rules(|rules| (rules.keeps_data, rules.rollback_target) = (false, None));
    site
}

fn approval_of_claim(name: &str) -> SiteRequest {
    SiteRequest::ApproveByName(vec![crate::waiting_prunes::key("PersistentVolumeClaim", name)])
}

#[test]
fn an_approval_at_the_site_prunes_data_only_if_it_names_the_resource() {
    let manifests = [deployment("web", "good:0"), claim("data", "1Gi"), config("a", "1"), config("b", "1")];
    let mut site = site_with(&manifests);
    site.driver.release(&manifests[..1]);
    site.settle();
    site.request(&APPROVE).unwrap();
    assert!(site.driver.live("ConfigMap", "a").is_none());
    assert!(site.driver.live("PersistentVolumeClaim", "data").is_some());
    site.request(&approval_of_claim("data")).unwrap();
    assert!(site.driver.live("PersistentVolumeClaim", "data").is_none());
}

#[test]
fn an_approval_at_the_site_replaces_data_only_if_it_names_the_resource() {
    let manifests = |name| [deployment("web", "good:0"), config("a", "1"), claim(name, "1Gi")];
    let mut site = site_with(&manifests("old"));
    site.driver.release(&manifests("new"));
    site.settle();
    let claims = |site: &Site| ["old", "new"].map(|name| site.driver.live("PersistentVolumeClaim", name).is_some());
    site.request(&APPROVE).unwrap();
    let message = site.driver.reconciler.site_sync().unwrap().message;
    assert!(message.contains("`windlass-agent sync argocd/shop --prune --approve-prune --resource"), "{message}");
    assert_eq!(claims(&site), [true, false]);
    site.request(&approval_of_claim("old")).unwrap();
    assert_eq!(claims(&site), [false, true]);
}

#[test]
fn a_waiting_prune_cannot_be_confirmed_once_the_release_has_the_resource_again() {
    for (is_of_site, refusal) in [(true, SiteRefusal::NothingToConfirm), (false, SiteRefusal::OutdatedSync)] {
        let mut site = Site::new(false, SiteRules::default());
        let marked = annotated(config("marked", "1"), "argocd.argoproj.io/sync-options", "Prune=confirm");
        site.import(&[deployment("web", "good:0"), marked.clone()]);
        site.driver.release(&[deployment("web", "good:1")]);
        if is_of_site {
            site.request(&SiteRequest::Sync { prune: true, approve_prune: false }).unwrap();
        } else {
            site.driver.sync(|operation| operation.prune = true);
            site.settle();
        }
        assert!(site.driver.reconciler.check_site_request(&SiteRequest::ConfirmPrune, site.driver.now).is_ok());
        site.driver.release(&[deployment("web", "good:2"), marked]);
        site.settle();
        assert_eq!(site.request(&SiteRequest::ConfirmPrune), Err(refusal));
        assert_eq!(site.request(&SYNC).is_ok(), is_of_site);
        assert!(site.driver.live("ConfigMap", "marked").is_some());
    }
}

#[test]
fn a_deny_window_blocks_a_sync_and_an_automatic_rollback_but_not_a_users() {
    let mut site = Site::new(true, POLICY);
    site.assign(&[deployment("web", "bad:1")]);
    site.driver.run(Millis::from_secs(5));
    site.close_window();
    assert!(site.driver.reconciler.check_site_request(&SYNC, site.driver.now).is_err());
    site.settle();
    assert_eq!(site.image(), "bad:1");
    site.driver.reconciler.roll_back_at_site("test", site.driver.now);
    site.settle();
    assert_eq!((site.image().as_str(), site.progress()), ("good:0", Some(SiteRollbackProgress::Applied)));
}

#[test]
fn three_results_outside_the_limits_roll_back_even_without_a_soak() {
    for (statuses, image) in [([500, 500, 500], "good:0"), ([500, 500, 200], "good:1")] {
        let mut site = Site::new(true, SiteRules { soak: Millis(0), ..POLICY });
        site.rules.check_limits.insert("probe".to_owned(), CheckLimits::default());
        site.assign(&[deployment("web", "good:1")]);
        site.driver.run(MINUTE);
        for status in statuses {
            let ordinal = site.driver.assignment.ordinal;
            site.driver.reconciler.handle_check_result(ordinal, "probe", &CheckResult::Status(status));
            site.driver.run(CHECK_INTERVAL);
        }
        site.settle();
        assert_eq!(site.image(), image);
    }
}

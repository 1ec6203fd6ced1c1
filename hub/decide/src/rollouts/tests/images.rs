//! Tests of verified images. `a` is in the step `staging`, and the other Applications in `production`.

use windlass_model::status::{HealthStatus::Healthy, blocker::Reason};
use windlass_protocol::message::{AssignmentReceipt, Receipt, ReleaseHealth};
use windlass_rollout::FINISHED_MAX;

use super::*;
use crate::rollouts::images::{
    Image, ImageIndex, ImageReader, ImageReport,
    ImageState::{self, *},
    ReportError, StepImage,
};

const STRICT: &str = r#"{"requireVerifiedImages": true, "minReady": "0s", "steps": [
    {"name": "staging", "applications": {"matchLabels": {"ring": "canary"}}, "soak": "20s"}, {"name": "production"}]}"#;
const STAGING: &[&str] = &["a"];
const PRODUCTION: &[&str] = &["b", "c", "d"];

fn shop(policy: &str) -> Site {
    let mut site = site(policy);
    site.give(&[], "web:1");
    assert_eq!((site.content("d"), site.message().as_str()), ("web:1", ""));
    site
}

impl Site {
    fn give(&mut self, names: &[&str], content: &str) {
        self.push(names, content);
        self.work(80);
    }

    /// Returns whether production gets a content at once, under a new leader.
    fn admits(&self, content: &str) -> bool {
        let mut site = self.copy();
        site.push(PRODUCTION, content);
        site.run();
        site.content("b") == content
    }

    /// Returns staging's report that one object of its manifests is Degraded.
    fn degraded_object(&self, index: usize) -> AssignmentReceipt {
        let detail = Some(windlass_model::ids::Digest::of(index.to_string().as_bytes()));
        AssignmentReceipt { detail, ..self.receipt("a", Degraded) }
    }

    pub(super) fn image_report(&self) -> Result<ImageReport, ReportError> {
        let (set, empty) = (ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet"), ImageIndex::new());
        let first = ImageReader::new(&empty);
        drop(ImageReport::of(self.state(), &first, &set, &|_| true));
        let index: ImageIndex = first.take_unread().into_iter().map(|it| (it, self.images(it))).collect();
        ImageReport::of(self.state(), &ImageReader::new(&index), &set, &|_| true)
    }

    fn shown(&self, step: usize, image: &str) -> StepImage {
        let (image, all) = (Image::parse(image), self.image_report().unwrap().steps.remove(step).images);
        all.into_iter().find(|it| it.image == image).unwrap_or_else(|| StepImage::new(image, Unverified))
    }

    fn in_staging(&self, image: &str) -> ImageState {
        self.shown(0, image).state
    }

    /// Replaces all finished rollouts with changes of `d` that leave its images as they are.
    fn expire_rollouts(&mut self) {
        let content = self.content("d").to_owned();
        (0..=FINISHED_MAX).for_each(|round| self.give(&["d"], &format!("{content}+{round}")));
    }

    fn declare_repositories(&mut self, text: &str) {
        let annotations = json!({"windlass.io/equivalent-repositories": text});
        self.edit(Kind::RolloutPolicy, "careful", |policy| policy["metadata"]["annotations"] = annotations);
    }

    fn newest_needs_override(&self) -> bool {
        crate::rollouts::RolloutView::find(self.state(), &self.newest()).unwrap().approval_needs_override()
    }
}

#[test]
fn the_blocker_ends_with_the_verification_or_an_approval() {
    let mut site = shop(STRICT);
    site.give(PRODUCTION, "web:2");
    assert_eq!(crate::rollouts::blocker(site.state(), &app("b")).unwrap().reason, Reason::UnverifiedImage);
    let advice = crate::rollouts::RolloutView::find(site.state(), &site.newest()).unwrap().advice();
    assert!(matches!(advice, crate::rollouts::advice::Advice::Manual(_)), "{advice:?}");
    let mut approved = site.copy();
    approved.decide("approve");
    assert_eq!(approved.content("b"), "web:2");

    site.push(STAGING, "web:2+staging");
    site.work(20);
    assert_eq!((site.in_staging("web:2"), site.content("b")), (Soaking, "web:1"));
    site.work(60);
    assert_eq!((site.in_staging("web:2"), site.content("b")), (Verified, "web:2"));
}

#[test]
fn by_default_an_unverified_image_waits_and_a_failed_one_always_does() {
    for (setting, staging, runs) in
        [("null", "staging+web:1", "web:1"), ("false", "staging+web:1", "web:2"), ("false", "bad+web:2", "web:1")]
    {
        let mut site = shop(&STRICT.replace("true", setting));
        // From here on, the steps share no file.
        site.give(STAGING, "staging+web:1");
        site.give(STAGING, staging);
        site.give(PRODUCTION, "web:2");
        assert_eq!(site.content("b"), runs, "{setting} {staging}");
        assert!(site.message().contains("web:2, which"), "{}", site.message());
    }
}

#[test]
fn by_default_a_promoted_rollout_asks_for_no_approval_of_its_own_image() {
    for (setting, production, runs) in
        [("null", "web:2", "web:2"), ("true", "web:2", "web:1"), ("null", "web:3", "web:1")]
    {
        let mut site = shop(&STRICT.replace("true", setting));
        site.set_target("a", "web:2", "second");
        PRODUCTION.iter().for_each(|name| site.set_target(name, production, "second"));
        site.plan();
        site.work(20);
        site.decide("promote");
        site.work(40);
        assert_eq!(site.content("b"), runs, "{setting} {production}: {}", site.message());
    }
}

#[test]
fn a_later_failure_or_rollback_withdraws_the_verification() {
    let mut site = shop(STRICT);
    site.give(STAGING, "web:2+staging");
    site.restart_from_snapshot();
    assert!(site.admits("web:2"));
    let after = |event: &dyn Fn(&mut Site)| {
        let mut site = site.copy();
        event(&mut site);
        site.run();
        (site.in_staging("web:2"), site.admits("web:2"))
    };
    assert_eq!(after(&|site| site.report("a", Degraded)), (Failed, false));
    assert_eq!(after(&|site| site.decide("rollback")), (RolledBack, false));
    assert_eq!(
        after(&|site| assert_eq!(site.operate("a", Site::operation(Some("web:1"), true)), None)),
        (RolledBack, false)
    );
    assert_eq!(after(&|site| site.give(STAGING, "web:1")), (RolledBack, false));
    // The failure of another change, and a newer version, withdraw nothing.
    assert_eq!(after(&|site| site.give(STAGING, "bad+web:2")), (Verified, true));
    assert_eq!(after(&|site| site.give(STAGING, "web:3")), (Verified, true));
}

#[test]
fn a_revert_withdraws_a_version_across_other_commits() {
    let mut site = shop(STRICT);
    for content in ["web:2+staging", "web:3+staging", "web:3+edited", "web:1+edited"] {
        site.give(STAGING, content);
    }
    assert_eq!(["web:1", "web:2", "web:3"].map(|it| site.in_staging(it)), [Verified, RolledBack, RolledBack]);
    assert!(!site.admits("web:3"));
}

#[test]
fn only_a_degraded_workload_withdraws_a_version_and_another_commit_does_not_restore_it() {
    let mut site = shop(STRICT);
    site.give(STAGING, "web:2+staging");
    let mut other = site.copy();
    other.send("a", Receipt::V1(other.degraded_object(1)));
    assert!(other.admits("web:2"));

    site.send("a", Receipt::V1(site.degraded_object(0)));
    site.push(STAGING, "web:2+edited");
    site.run();
    assert_eq!((site.content("a"), site.in_staging("web:2")), ("web:2+edited", Failed));
    let release = ReleaseHealth {
        health: Healthy,
        worst_health: Healthy,
        new_health: Healthy,
        message: String::new(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    };
    site.send("a", Receipt::V2(site.degraded_object(0), release));
    assert!(!site.admits("web:2"));
    site.report("a", Healthy);
    assert!(site.admits("web:2"));
}

#[test]
fn a_long_broken_workload_does_not_withdraw_the_images_of_the_others() {
    let mut site = shop(STRICT);
    site.give(STAGING, "web:2+legacy:1");
    site.send("a", Receipt::V1(site.degraded_object(1)));
    site.push(STAGING, "web:2+legacy:1+edited");
    site.run();
    let release = ReleaseHealth {
        health: Healthy,
        worst_health: Healthy,
        new_health: Healthy,
        message: String::new(),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    };
    site.send("a", Receipt::V2(site.degraded_object(1), release));
    assert_eq!((site.in_staging("web:2"), site.in_staging("legacy:1")), (Verified, Failed));
    assert!(site.admits("web:2"));
}

#[test]
fn a_version_that_a_user_has_restored_stays_verified_while_other_rollouts_expire() {
    for is_by_rollout in [true, false] {
        let mut site = shop(STRICT);
        site.give(STAGING, "web:2+staging");
        site.give(STAGING, "web:3+staging");
        match is_by_rollout {
            true => site.decide("rollback"),
            false => assert_eq!(site.operate("a", Site::operation(Some("web:2+staging"), true)), None),
        }
        site.work(40);
        site.expire_rollouts();
        assert_eq!((site.content("a"), site.in_staging("web:2")), ("web:2+staging", Verified), "{is_by_rollout}");
    }
}

#[test]
fn a_failed_image_stays_blocked_after_staging_has_dropped_its_repository() {
    let mut site = shop(STRICT);
    for content in ["staging+web:1", "bad+web:1+worker:1", "fixed+web:1"] {
        site.give(STAGING, content);
    }
    assert!(!site.admits("web:1+worker:1") && site.admits("web:1+own:1"));
}

#[test]
fn only_passed_gates_verify_a_version_for_as_long_as_the_history_has_it() {
    for (decision, expected) in [(None, Verified), (Some("promote"), Unverified), (Some("emergency"), Unverified)] {
        let mut site = shop(STRICT);
        site.give(STAGING, "web:2+staging");
        site.push(STAGING, "web:3+staging");
        site.work(20);
        decision.into_iter().for_each(|decision| site.decide(decision));
        site.work(40);
        assert_eq!(site.in_staging("web:3"), expected, "{decision:?}");
        site.give(STAGING, "web:4+staging");
        site.expire_rollouts();
        assert_eq!((site.in_staging("web:2"), site.in_staging("web:3")), (Verified, expected), "{decision:?}");
        assert!(site.admits("web:2"), "{decision:?}");
    }
}

#[test]
fn a_version_that_production_has_left_is_remembered_for_a_later_revert() {
    for rolls_back in [false, true] {
        let mut site = shop(STRICT);
        site.give(STAGING, "web:2+staging");
        site.give(&["b"], "b+web:1");
        site.give(&["b"], "b+web:2");
        let promotion = site.newest();
        if rolls_back {
            site.decide("rollback");
        }
        site.give(&["b"], "b+web:1");
        site.expire_rollouts();
        assert_eq!(site.shown(1, "web:2").state, RolledBack, "{rolls_back}");
        site.give(STAGING, "web:3+staging");
        site.give(&["b"], "b+web:3");
        // The history has a reverted version, so only a rollback needs its rollout.
        assert_eq!(crate::rollouts::RolloutView::find(site.state(), &promotion).is_some(), rolls_back);
        site.give(&["b"], "b+web:1");
        assert_eq!(site.shown(1, "web:2").state, RolledBack, "{rolls_back}");
    }
}

#[test]
fn a_hotfix_is_a_version_that_staging_lacked_when_it_arrived() {
    let mut site = shop(STRICT);
    site.give(&["b"], "b+web:fix");
    site.decide("approve");
    (2..windlass_rollout::HISTORY_MAX + 4).for_each(|build| site.give(STAGING, &format!("web:{build}+staging")));
    // Staging has forgotten both versions.
    assert_eq!((site.shown(1, "web:fix").hotfix, site.shown(1, "web:1").hotfix), (true, false));
    site.give(STAGING, "web:fix+staging");
    assert!(!site.shown(1, "web:fix").hotfix);
}

#[test]
fn every_image_of_a_large_hotfix_is_remembered() {
    let images = |tag: &str| Vec::from_iter((1..=7).map(|part| format!("part{part}:{tag}"))).join("+");
    let mut site = shop(STRICT);
    site.give(STAGING, &format!("staging+web:1+{}", images("1")));
    site.give(&["b"], &format!("b+web:1+{}", images("fix")));
    assert!(site.message().contains("2 more images are not verified"), "{}", site.message());
    site.decide("approve");
    site.work(40);
    assert!(images("fix").split('+').all(|image| site.shown(1, image).hotfix));
}

#[test]
fn an_image_soaks_only_once_it_is_healthy() {
    let mut site = shop(STRICT);
    site.push(STAGING, "web:2+nightly:2");
    site.run();
    site.report("a", windlass_model::status::HealthStatus::Progressing);
    assert_eq!((site.in_staging("web:2"), site.shown(0, "web:2").starting), (Pending, true));
    site.report("a", Healthy);
    assert_eq!((site.in_staging("web:2"), site.shown(0, "web:2").starting), (Soaking, false));
    site.work(60);
    let [web, nightly] = ["web:2", "nightly:2"].map(|image| site.shown(0, image));
    assert_eq!((web.not_run, nightly.not_run, nightly.state), (false, true, Verified));
}

#[test]
fn a_digest_is_checked_in_any_repository() {
    let mut site = shop(STRICT);
    site.give(STAGING, "staging+test/api@sha256:a");
    site.give(STAGING, "bad+test/api@sha256:b");
    assert!(!site.admits("web:1+live/api@sha256:b"));
    site.give(PRODUCTION, "web:1+live/api@sha256:a");
    assert!(site.content("b").ends_with(":a") && !site.admits("web:1+live/api@sha256:c"));
}

#[test]
fn a_tag_is_checked_in_the_repositories_that_the_policy_declares() {
    let mut site = shop(STRICT);
    site.give(STAGING, "staging+test/api:1");
    site.give(PRODUCTION, "web:1+live/api:0");
    assert!(site.shown(1, "live/api:0").not_checked && site.admits("web:1+live/api:2"));
    site.declare_repositories("test=live");
    assert!(!site.shown(1, "live/api:0").not_checked);
    assert!(site.admits("web:1+live/api:1") && !site.admits("web:1+live/api:2"));
    site.declare_repositories("test live");
    assert!(matches!(site.image_report(), Err(ReportError::InvalidRepositories(_))));
    assert!(!site.admits("web:1+live/api:2"));
}

#[test]
fn only_the_approval_of_a_failed_image_needs_override() {
    let mut site = shop(STRICT);
    site.give(STAGING, "staging+web:1");
    site.give(STAGING, "bad+web:2");
    site.edit(Kind::RolloutPolicy, "careful", |policy| policy["spec"]["steps"][1]["approval"] = json!(true));
    for (content, expected) in [("web:9", false), ("web:2", true)] {
        let mut site = site.copy();
        site.push(PRODUCTION, content);
        // No approval is accepted before the images have been read.
        for _ in 0..3 {
            site.pass().commands.into_iter().flatten().for_each(|command| drop(site.hub.apply(command)));
        }
        assert_ne!(site.phase(), "Paused");
        site.run();
        assert_eq!((site.phase().as_str(), site.newest_needs_override()), ("Paused", expected), "{content}");
    }
}

#[test]
fn own_images_running_versions_and_reverts_are_not_checked() {
    let mut site = shop(STRICT);
    assert!(site.admits("web:1+own:1") && !site.admits("web:9"));
    site.give(&["d"], "web:9");
    site.decide("approve");
    site.work(20);
    assert!(site.admits("web:9"));
    site.give(&[], "web:2");
    assert!(site.admits("web:9"));
}

#[test]
fn a_canary_is_checked_like_its_own_step() {
    let mut site = shop(&STRICT.replace(r#""steps": ["#, r#""steps": [{"name": "first", "take": 2},"#));
    site.give(&[], "web:2");
    site.give(PRODUCTION, "web:3");
    assert_eq!(site.runs(), ["web:2"; 4].join(" "));
}

#[test]
fn the_gate_stays_closed_without_its_manifests_or_policy() {
    let mut site = shop(STRICT);
    assert!(!site.admits("lost"));
    site.give(PRODUCTION, "web:2");
    site.delete(Kind::RolloutPolicy, "careful");
    site.work(20);
    assert_eq!(site.content("b"), "web:1");
}

#[test]
fn legacy_rollouts_reject_the_field_like_any_unknown_one() {
    let error = |field: &str| {
        let site = Site::new(6, &json!({field: true}).to_string());
        windlass_hub_core::gating::PolicyIndex::of(site.state()).policy_for(site.state(), &app("a")).err().unwrap().why
    };
    assert_eq!(error("requireVerifiedImages"), error("unheard").replace("unheard", "requireVerifiedImages"));
}

#[test]
fn an_old_verification_does_not_open_a_gate_that_an_older_hub_has_closed() {
    use windlass_hub_core::command::{Part, Write};
    let mut site = shop(STRICT);
    ["web:2+staging", "web:3+staging"].into_iter().for_each(|content| site.give(STAGING, content));
    site.expire_rollouts();
    site.declare_repositories("invalid");
    site.give(PRODUCTION, "web:2");
    for (reads_history, expected) in [(true, "web:2"), (false, "web:1")] {
        let (mut site, mut rollout) = (site.copy(), site.object(&site.newest()));
        rollout["status"]["unverifiedImages"]["readsHistory"] = json!(reads_history);
        let key = ObjectKey { kind: Kind::Rollout, name: site.newest() };
        let write = Write::Replace { key, part: Part::Status, body: rollout.to_string(), sealed: None };
        site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
        site.declare_repositories("");
        site.work(20);
        assert_eq!(site.content("b"), expected);
    }
}

#[test]
fn a_service_is_verified_although_another_one_of_the_same_commit_fails() {
    for (other, expected) in [("api:2", Verified), ("web:2+copy", Failed)] {
        let mut site = site(STRICT);
        site.edit(Kind::Application, "b", |it| it["metadata"]["labels"]["ring"] = json!("canary"));
        site.give(&["a"], "v1+web:1");
        site.give(&["b"], "api:1");
        site.set_target("a", "bad+web:2", "both");
        site.set_target("b", other, "both");
        site.plan();
        site.run();
        let shared = site.newest();
        site.work(200);
        assert_eq!(site.newest() != shared, expected == Verified);
        assert_eq!((site.content("a"), site.content("b")), ("v1+web:1", other));
        assert_eq!(site.in_staging(other.trim_end_matches("+copy")), expected);
        assert_eq!(site.in_staging("web:2"), Failed);

        let newest = site.newest();
        site.work(200);
        assert_eq!(site.newest(), newest);
    }
}

//! Tests of the choice of versions. A history is written as changes with `>` between them, such as `web:1 > web:2?`.
//! A version is verified unless it ends with `?` (soaking), `!` (failed), `~` (unverified) or `*` (a hotfix).

use super::*;
use crate::rollouts::images::{EquivalentRepositories, StepImage};

/// Returns a step with one Application for each `NAME: HISTORY`, separated by semicolons. The default name is `shop`.
fn step(name: &str, text: &str) -> StepImages {
    let (mut images, mut histories) = (BTreeMap::new(), Vec::new());
    for application in text.split("; ") {
        let (service, history) = application.split_once(": ").unwrap_or(("shop", application));
        let (application, mut changes) = (format!("{service}-{name}"), Vec::new());
        for change in history.split(" > ") {
            let parse = |word: &str| {
                let image = Image::parse(word.trim_end_matches(['?', '!', '~', '*']));
                let it =
                    images.entry(image.clone()).or_insert_with(|| StepImage::new(image.clone(), ImageState::Verified));
                match word.chars().last() {
                    Some('?') => it.state = ImageState::Soaking,
                    Some('!') => it.state = ImageState::Failed,
                    Some('~') => it.state = ImageState::Unverified,
                    Some('*') => (it.hotfix, it.clusters) = (true, 1),
                    _ => {}
                }
                image
            };
            changes.push(change.split(' ').map(parse).collect::<BTreeSet<_>>());
        }
        for image in changes.last().unwrap() {
            images.get_mut(image).unwrap().desired_by.push(application.clone());
        }
        histories.push(ImageHistory { applications: vec![application], changes });
    }
    StepImages {
        name: name.to_owned(),
        policy_step: name.to_owned(),
        images: images.into_values().collect(),
        histories,
    }
}

fn choose(source: &str, target: &str, named: &str) -> Result<Choice, ChoiceError> {
    let equivalent_repositories = EquivalentRepositories::parse("test.io=live.io").unwrap();
    let report = ImageReport { equivalent_repositories, ..ImageReport::default() };
    let (source, target) = (step("staging", source), step("production", target));
    let (images, named) = (target.desired_images(), Vec::from_iter(named.split_whitespace().map(str::to_owned)));
    ChoiceRequest {
        report: &report,
        source: &source,
        targets: &[&target],
        images: &images,
        named: &named,
        force: false,
    }
    .choose()
}

/// Checks rows of the earlier step, the target, the values of `--image`, the new versions and a part of the warnings.
fn check(rows: &[[&str; 5]]) {
    for row @ [source, target, named, expected, warning] in rows {
        let choice = choose(source, target, named).unwrap();
        let promoted = Vec::from_iter(choice.promotions.iter().map(|it| it.to.to_string())).join(" ");
        let warnings = Vec::from_iter(choice.omissions.iter().map(ToString::to_string)).join("\n");
        assert_eq!(promoted, *expected, "{row:?}: {warnings}");
        assert!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{row:?}: {warnings}");
    }
}

#[test]
fn the_newest_verified_version_is_promoted() {
    check(&[
        ["web:a > web:c > web:b", "web:a", "", "web:b", ""],
        ["web:a > web:b > web:c?", "web:a", "", "web:b", "web:c is still soaking in step staging"],
        ["web: web:1 > web:2!; api: api:1 > api:2", "web: web:1; api: api:1", "", "api:2", "web:2 has failed"],
        ["web:a > web:b > web:c~", "web:a", "", "web:b", "any change to its manifests"],
        ["web:a > web:b > web:c!", "web:a > web:c", "", "", ""],
        ["web:a > web:b > web:a", "web:a > web:b", "", "", ""],
        ["web:a > web:b > web:a", "web:z", "", "web:a", ""],
        ["web:a > web:b > web:c", "web:a", "web:b", "web:b", ""],
        ["web:1 api:1 > web:2 api:2", "web:1 api:1", "api", "api:2", ""],
    ]);
}

#[test]
fn images_that_arrived_together_are_promoted_together() {
    let source = "web:1 schema:1 > web:2 schema:2 > web:3! schema:3";
    check(&[
        [source, "web:1 schema:1", "", "schema:2 web:2", "together with schema:3"],
        ["web:1 cache:1 > web:1 cache:2! > web:2 cache:2!", "web:1 cache:1", "", "web:2", "cache:2 has failed"],
        ["web:1 db:1 > web:2 db:2", "web:1 db:1 > web:2 db:1 > web:1 db:1", "", "", "--image db:2 --image web:2"],
    ]);
}

#[test]
fn only_promotions_that_may_have_arrived_together_share_a_group() {
    for (source, is_shared) in
        [("web:1 db:1 > web:2 db:2", true), ("web:2 db:2", true), ("web:1 db:1 > web:2 db:1 > web:2 db:2", false)]
    {
        let promotions = choose(source, "web:1 db:1", "").unwrap().promotions;
        assert_eq!(promotions[0].groups == promotions[1].groups, is_shared, "{source}");
    }
}

#[test]
fn a_rollback_and_a_hotfix_are_overridden_only_by_naming_the_version() {
    check(&[
        ["web:1 > web:2 > web:3", "web:1 > web:3 > web:1", "", "", "web:3 is left out"],
        ["web:1 > web:2", "web:1 > web:2 > web:1", "web", "", "--image web:2"],
        ["web:1 > web:2", "web:1 > web:2 > web:1", "web:2", "web:2", ""],
        ["web:1 > web:2 > web:3", "web:1 > web:2 > web:1", "", "web:3", ""],
        ["web:1 > web:2", "eu: web:1 > web:2 > web:1; new: web:1", "", "", "web:2 is left out"],
        ["web:a > web:b", "web:a > web:fix*", "", "", "web:fix stays, because it is a hotfix"],
        ["web:a > web:b", "web:a > web:fix* > web:a", "", "", "web:fix stays"],
        ["web:a > web:b", "web:a > web:fix*", "web:b", "web:b", ""],
    ]);
}

#[test]
fn a_semantic_version_is_never_lowered() {
    check(&[
        ["web:2.0.0 > web:1.9.1", "web:2.0.0", "", "", "it is newer"],
        ["web:2.0.0 > web:2.1.0 > web:1.9.1", "web:2.0.0", "", "web:2.1.0", "it is newer"],
        ["web:2.0.0 > web:1.9.1 > web:2.0.0", "web:1.9.1", "", "web:2.0.0", ""],
        ["web:1.0.0", "web:1.0.1", "web:1.0.0", "web:1.0.0", ""],
        ["web:120", "web:121", "", "", "it is newer"],
        ["web:1.4.0-rc.2", "web:1.4.0-rc.10", "", "", "it is newer"],
        ["web:1.4.0-rc.1", "web:1.4.0", "", "", "another variant"],
        ["web:1.4.0", "web:1.4.0-hotfix.1", "", "", "another variant"],
        ["web:1.4.0", "web:1.4.0-rc.1", "", "web:1.4.0", ""],
        ["web:1.5.0", "web:1.4.0-hotfix.1", "", "web:1.5.0", ""],
        ["web:1.0.0-a1", "web:1.0.0-f2", "", "web:1.0.0-a1", ""],
        ["web:0123456", "web:9876543", "", "web:0123456", ""],
    ]);
}

#[test]
fn several_versions_of_one_repository_are_never_guessed() {
    check(&[
        ["db:15 db:17 test:1", "db:15 db:16 own:1", "", "db:17", ""],
        ["db:13.5 db:16.3", "db:13.4 db:16.2", "", "db:13.5 db:16.3", ""],
        ["db:13.5 db:16.3", "db:13.4 db:16.2", "db:16.3", "db:16.3", ""],
        ["db:17 db:18", "db:16", "", "", "has the versions 17, 18"],
        ["db:17 db:18 web:2", "db:16 web:1", "db:18", "db:18", ""],
        ["db:17", "db:15 db:16", "", "", "would replace two versions"],
        ["db:16.2", "db:12.9 db:16.2", "", "", "both major versions"],
        ["db:16-alpine", "db:12-alpine db:16-alpine", "", "", "both major versions"],
        ["web:1.27-alpine", "web:1.25-perl web:1.27-alpine", "", "", "both major versions"],
        ["web:121", "web:120 web:121", "", "web:121", ""],
        ["eu: web:2; us: web:3", "web:1", "", "", "has the versions 2, 3"],
    ]);
    assert!(matches!(choose("web:2", "web:1", "wbe"), Err(ChoiceError::NotInSource { .. })));
    assert!(matches!(choose("web:2 test:1", "web:1", "test"), Err(ChoiceError::NotInTarget(_))));
}

#[test]
fn each_service_follows_its_own_application() {
    for (source, target) in [
        ("one: web:1 proxy:1 > web:1 proxy:2; two: api:1 proxy:1", "web: web:1 proxy:1; api: api:1 proxy:1"),
        ("web: app:1 > app:2; worker: app:1", "web: app:1; worker: app:1"),
    ] {
        let promotions = choose(source, target, "").unwrap().promotions;
        assert_eq!(Vec::from_iter(promotions.iter().flat_map(|it| &it.applications)), ["web-production"], "{source}");
    }
}

#[test]
fn a_promotion_keeps_the_repository_of_the_target() {
    check(&[
        ["test.io/web:1 > test.io/web:2", "live.io/web:1", "", "live.io/web:2", ""],
        ["test.io/web:1 > test.io/web:2 > test.io/web:3", "live.io/web:1", "live.io/web:2", "live.io/web:2", ""],
        ["test.io/web:1 > test.io/web:2 > test.io/web:3", "live.io/web:1", "test.io/web:2", "live.io/web:2", ""],
        ["a/web:1@sha256:a > a/web:2@sha256:b", "b/web:1@sha256:a", "", "b/web:2@sha256:b", ""],
        ["a/web:1 > a/web:2", "b/web:1", "", "", ""],
    ]);
}

#[test]
fn a_wait_ends_with_the_outcome_of_the_first_version_or_a_newer_one() {
    let at = |source: &str| choose(source, "web: web:1; api: api:1", "").unwrap();
    let wait = VersionWait::begin(&at("web: web:1 > web:2? > web:3?; api: api:1"));
    for (source, expected) in [
        ("web: web:1 > web:2 > web:3?; api: api:1", Some("web:3")),
        ("web: web:1 > web:2 > web:4? > web:5?; api: api:1", Some("web:5")),
        ("web: web:1 > web:2 > web:3 > web:4?; api: api:1 > api:2?", None),
        ("web: web:1 > web:2 > web:4 > web:5?; api: api:1", None),
        ("web: web:1 > web:2 > web:3! > web:4?; api: api:1", None),
    ] {
        assert_eq!(wait.remaining(&at(source)).map(|it| it.image.to_string()).as_deref(), expected, "{source}");
    }
}

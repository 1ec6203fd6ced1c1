//! Tests of the decision whether only an upgrade has changed an Application's manifests.

use super::{
    UpgradeEffect::{Changed, Harmless, Undecided},
    *,
};

fn digest(content: &str) -> Digest {
    Digest::of(content.as_bytes())
}

/// Returns an Application that runs the manifests `old` of the commit `c1`.
fn deployed() -> OutdatedTarget {
    let application = NamespacedName::new("argocd", "web");
    OutdatedTarget {
        target: Some(BundleRef::new(digest("old"), "c1".to_owned())),
        target_sources: None,
        released: Some(digest("old")),
        deferred: None,
        failed_revision: None,
        lacked_ca: false,
        is_moved: false,
        awaits_agent: false,
        report: Rerendered { application, uid: "u1".to_owned(), version: 9, held: None },
    }
}

/// Returns the effect and the number of further renders. `commits` are the manifests that `c1`, `c2` and so on render
/// now, with `-` for a failure.
fn check(outdated: &OutdatedTarget, commits: &str) -> (UpgradeEffect, usize) {
    let commits: Vec<&str> = commits.split(' ').collect();
    let render = |revision: &str| {
        let content = commits[revision[1..].parse::<usize>().unwrap() - 1];
        (content != "-").then(|| digest(content))
    };
    let revision = format!("c{}", commits.len());
    let newest = NewestRender { revision: &revision, bundle: render(&revision) };
    let rendered: Vec<_> = outdated.renders_needed(newest).iter().map(|it| (it.stored, render(it.revision))).collect();
    (outdated.decide(newest, &rendered), rendered.len())
}

#[test]
fn new_manifests_wait_only_if_the_stored_revision_renders_them_too() {
    let waits = Changed(digest("new"));
    for (commits, expected) in [
        ("old", (Harmless, 0)),
        ("new old", (Harmless, 0)),
        ("new", (waits, 0)),
        ("new new", (waits, 1)),
        ("old new", (Harmless, 1)),
        ("other new", (Harmless, 1)),
        ("- new", (waits, 1)),
    ] {
        assert_eq!(check(&deployed(), commits), expected, "{commits}");
    }
}

#[test]
fn a_target_that_is_not_released_is_checked_too() {
    for released in [None, Some(digest("before"))] {
        assert_eq!(check(&OutdatedTarget { released, ..deployed() }, "new").0, Changed(digest("new")));
    }
    let running = OutdatedTarget { released: Some(digest("new")), ..deployed() };
    assert_eq!(check(&running, "new").0, Harmless, "the manifests are deployed already");
    assert_eq!(check(&OutdatedTarget { is_moved: true, ..deployed() }, "new").0, Harmless);
}

#[test]
fn a_commit_that_only_the_upgrade_can_render_waits() {
    let (waits, failing) =
        (Changed(digest("new")), OutdatedTarget { failed_revision: Some("c2".into()), ..deployed() });
    let never_rendered = OutdatedTarget { target: None, released: None, ..failing.clone() };
    for (commits, expected) in
        [("old new", waits), ("old new new", waits), ("old - new", Harmless), ("old other new", Harmless)]
    {
        assert_eq!([&failing, &never_rendered].map(|it| check(it, commits).0), [expected; 2], "{commits}");
    }
    assert_eq!(check(&failing, "new - new").0, waits, "the failed commit was reverted");
    let unreachable = OutdatedTarget { failed_revision: None, ..never_rendered };
    assert_eq!(check(&unreachable, "new"), (Harmless, 0));
    assert_eq!(check(&OutdatedTarget { lacked_ca: true, ..unreachable }, "new").0, waits);
}

#[test]
fn a_failure_ends_the_check_only_if_the_target_is_unchanged() {
    for (commits, expected) in [("old -", Harmless), ("new -", Undecided), ("- -", Undecided), ("-", Undecided)] {
        assert_eq!(check(&deployed(), commits).0, expected, "{commits}");
    }
    assert_eq!(check(&OutdatedTarget { target: None, ..deployed() }, "-").0, Harmless);
}

#[test]
fn manifests_that_already_wait_keep_waiting() {
    let waiting = OutdatedTarget { deferred: Some(digest("new")), ..deployed() };
    assert_eq!(check(&waiting, "old new"), (Changed(digest("new")), 0));
    assert_eq!(check(&waiting, "old -"), (Undecided, 0));
    assert_eq!(check(&waiting, "old other").0, Harmless);
}

#[test]
fn the_check_stays_open_until_the_agent_is_upgraded() {
    let held = |outdated: &OutdatedTarget| {
        [Harmless, Changed(digest("new")), Undecided].map(|effect| outdated.report(effect).map(|it| it.held))
    };
    assert_eq!(held(&deployed()), [Some(None), Some(Some(digest("new"))), None]);
    assert_eq!(held(&OutdatedTarget { awaits_agent: true, ..deployed() }), [None, Some(Some(digest("new"))), None]);
}

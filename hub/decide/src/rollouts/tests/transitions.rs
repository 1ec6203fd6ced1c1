//! Tests of how transitions are stored: in parts, across leader changes, and in a race with users.

use super::*;

/// Returns a site with enough Applications that its next transition, which is also returned, has several parts.
fn large() -> (Site, Vec<Command>) {
    let mut site = Site::without_policy(STATE_VERSION);
    (0..150).for_each(|number| site.add(&format!("m{number}")));
    site.commit("v1");
    site.create_policy("careful", "{}");
    site.follow(Kind::ApplicationSet, "fleet", Some("careful"));
    site.push(&[], "v2");
    let commands = site.pass().commands.remove(0);
    assert!(matches!(
        commands[..],
        [Command::StageTransition { .. }, Command::Transition { .. }, Command::ContinueTransition { .. }]
    ));
    (site, commands)
}

#[test]
fn a_new_leader_completes_or_replaces_a_transition_in_parts() {
    let (start, commands) = large();
    for applied in 1..commands.len() {
        let mut site = start.copy();
        commands[..applied].iter().for_each(|command| drop(site.hub.apply(command.clone()).unwrap()));
        assert_eq!(site.runs().contains("v2"), applied > 1, "staging releases nothing");
        site.restart_from_snapshot();
        site.run();
        assert!(!site.runs().contains("v1"));
        assert!(site.state().assignments().all(|(_, record)| record.ordinal.0 == 2), "each is released once");
        assert_eq!(site.object(&site.newest())["status"]["members"], 154);
        assert!(
            site.state().internals().transition_parts.is_empty()
                && site.state().internals().pending_transitions.is_empty()
        );
        assert!(matches!(site.hub.apply(commands[applied].clone()), Err(Rejection::Precondition(_))));
    }
}

#[test]
fn the_parts_of_two_leaders_are_not_mixed() {
    let (mut site, first) = large();
    let second = site.copy().pass().commands.remove(0);
    site.hub.apply(first[0].clone()).unwrap();
    site.hub.apply(second[0].clone()).unwrap();
    assert!(site.hub.apply(first[1].clone()).is_err());
    site.hub.apply(second[1].clone()).unwrap();
    assert!(site.hub.apply(first[0].clone()).is_err(), "an accepted transition is completed first");
    site.hub.apply(second[2].clone()).unwrap();
    assert!(!site.runs().contains("v1"));
}

/// Returns a site whose canary has just finished its soak, and the transition that updates the other Applications.
fn about_to_release() -> (Site, Command) {
    let mut site = site(CANARY);
    site.commit("v2");
    site.work(50);
    site.tick();
    let transition = site.pass().commands.remove(0).remove(0);
    (site, transition)
}

#[test]
fn a_pause_overtakes_a_transition_that_was_decided_without_it() {
    let (mut site, transition) = about_to_release();
    site.annotate(&site.newest(), "pause").unwrap();
    assert!(matches!(site.hub.apply(transition), Err(Rejection::Precondition(_))));
    site.work(20);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
}

#[test]
fn a_manual_sync_wins_a_race_with_a_release() {
    for content in [Some("v0"), None] {
        let (mut site, transition) = about_to_release();
        assert_eq!(site.operate("b", Site::operation(content, false)), None);
        let chosen = site.state().assignment(&app("b")).unwrap().clone();
        site.hub.apply(transition).unwrap();
        site.run();
        let record = site.state().assignment(&app("b")).unwrap();
        assert_eq!((&record.released, record.ordinal), (&chosen.released, chosen.ordinal));
        let running = site.state().ledger().track(&app("b")).unwrap().2.running().unwrap();
        assert_eq!(Some(&running.version.bundle), record.released.as_ref());
        if content.is_none() {
            site.work(30);
            assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
        }
    }
}

#[test]
fn a_rollout_survives_a_restart_at_every_moment() {
    for (content, expected) in [("v2", "v2 v2 v2 v2"), ("bad", "v1 v1 v1 v1")] {
        let mut site = site(CANARY);
        site.commit(content);
        for _ in 0..9 {
            site.restart_from_snapshot();
            site.work(10);
            assert!(["v1", content].iter().all(|it| site.state().bundles().any(|kept| kept == bundle(it).digest)));
        }
        assert_eq!(site.runs(), expected);
    }
}

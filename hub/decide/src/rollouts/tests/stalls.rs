//! Tests of a commit that arrives while an older rollout waits for its deadline.

use windlass_model::status::HealthStatus::Progressing;

use super::{scopes::both_scopes, *};

fn stall(site: &mut Site) {
    site.roll_out("v1+1");
    site.commit("typo+1");
    site.report("a", Progressing);
}

#[test]
fn a_fix_takes_the_step_from_the_release_that_does_not_become_healthy() {
    for mut site in [CANARY, r#"{"steps": [{"take": 1}, {}]}"#].into_iter().flat_map(both_scopes) {
        stall(&mut site);
        let stalled = site.newest();
        site.commit("v2+1");
        site.wait(20);
        assert_eq!(site.content("a"), "typo+1");
        site.wait(20);
        assert_eq!(site.runs(), "v2+1 v1+1 v1+1 v1+1");
        assert_eq!(site.object(&stalled)["status"]["phase"], "Superseded");

        let mut failing = site.copy();
        failing.report("a", Degraded);
        failing.wait(40);
        assert_eq!(failing.runs(), ["v1+1"; 4].join(" "));
        site.work(150);
        assert_eq!(site.runs(), ["v2+1"; 4].join(" "));
    }
}

#[test]
fn commits_that_keep_the_change_restart_its_deadline_only_once() {
    let mut site = site(CANARY);
    stall(&mut site);
    site.commit("typo+2");
    site.wait(40);
    assert_eq!(site.content("a"), "typo+2");
    site.report("a", Progressing);
    site.commit("typo+2+3");
    site.wait(100);
    assert_eq!(site.content("a"), "typo+2");
}

#[test]
fn frequent_commits_do_not_starve_an_application_that_starts_slowly() {
    let mut site = site(CANARY);
    let mut started = (String::new(), 0);
    for minute in 0..15 {
        site.commit(&format!("build{minute}"));
        if site.content("a") != started.0 {
            started = (site.content("a").to_owned(), minute);
        }
        site.report("a", if minute - started.1 < 4 { Progressing } else { Healthy });
        site.wait(60);
    }
    assert_ne!(site.content("b"), "v1");
}

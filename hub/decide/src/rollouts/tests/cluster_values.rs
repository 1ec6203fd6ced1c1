//! Tests that the values of one cluster leave the rollouts of other clusters alone. `v1+@x` is `v1` with the value `x`.

use windlass_model::status::conditions;

use super::*;

fn site_with_values() -> Site {
    let mut site = site(CANARY);
    site.commit("v1+@x");
    site.work(300);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1+@x v1+@x v1+@x v1+@x", "Succeeded"));
    site
}

/// Renders these Applications at the commit `commit` with the value `y`.
fn change_values(site: &mut Site, names: &[&str], commit: &str) {
    let revision = bundle(&format!("{commit}+@x")).revision;
    names.iter().for_each(|name| site.set_target(name, &format!("{commit}+@y"), &revision));
    site.plan();
    site.run();
}

#[test]
fn cluster_values_wait_for_a_rollout_instead_of_restarting_it() {
    let mut site = site_with_values();
    site.commit("v2+@x");
    site.work(20);
    let running = site.newest();
    change_values(&mut site, &["c"], "v2");
    assert_eq!(site.newest(), running);
    assert!(site.condition("c", conditions::ROLLOUT_PENDING).contains("has new cluster values"));
    site.work(300);
    assert_eq!(site.runs(), "v2+@x v2+@x v2+@y v2+@x");
    assert_eq!(site.object(&running)["status"]["phase"], "Succeeded");
    assert_eq!(site.object(&site.newest())["spec"]["cause"], "ClusterValues");
}

#[test]
fn cluster_values_that_fail_are_rolled_back_on_their_own_cluster() {
    let mut site = site_with_values();
    change_values(&mut site, &["b", "c"], "v1");
    assert_eq!(site.runs(), "v1+@x v1+@y v1+@y v1+@x");
    site.report("b", Degraded);
    site.work(300);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1+@x v1+@x v1+@y v1+@x", "Succeeded"));
    assert!(site.condition("b", conditions::QUARANTINED).contains("windlass-values"));
}

/// Returns a site in which a commit that carries new values of one cluster has failed there.
fn after_a_failure_of(name: &str) -> Site {
    let mut site = site_with_values();
    site.push(&[], "v2+@x");
    change_values(&mut site, &[name], "v2");
    for _ in 0..30 {
        if site.content(name) != "v2+@y" {
            site.work(10);
        }
    }
    site.report(name, Degraded);
    site.work(300);
    site
}

#[test]
fn cluster_values_that_fail_do_not_roll_back_the_commit_that_carries_them() {
    let site = after_a_failure_of("b");
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2+@x v1+@x v2+@x v2+@x", "Succeeded"));
}

#[test]
fn cluster_values_do_not_let_a_commit_skip_its_canary() {
    let mut site = after_a_failure_of("a");
    assert_eq!(site.runs(), "v1+@x v1+@x v1+@x v1+@x");
    site.push(&["a"], "v2+@x");
    site.run();
    site.work(300);
    assert_eq!(site.runs(), "v2+@x v2+@x v2+@x v2+@x");
}

//! Tests of what one Application's failure means for the other Applications of its scope.

use super::{scopes::both_scopes, *};

/// Commits these contents for `a` to `d` as one revision.
fn commit_each(site: &mut Site, contents: [&str; 4]) {
    for (name, content) in ["a", "b", "c", "d"].into_iter().zip(contents) {
        site.set_target(name, content, &contents.join(" "));
    }
    site.plan();
    site.run();
}

#[test]
fn a_failure_quarantines_another_change_of_the_same_poll_only_if_it_has_an_image_in_common() {
    for mut site in both_scopes(CANARY) {
        commit_each(&mut site, ["bad+test/api:2", "v1+live/api:2", "v1+ui:2", "v1+settings"]);
        site.work(150);
        assert_eq!(site.runs(), "v1 v1 v1+ui:2 v1");
        assert_ne!(site.phase(), "Succeeded");
        site.try_suggestions();
        commit_each(&mut site, ["v1+test/api:3", "v1+live/api:3", "v1+ui:2", "v1+settings"]);
        site.work(150);
        assert_eq!(site.runs(), "v1+test/api:3 v1+live/api:3 v1+ui:2 v1+settings");
    }
}

#[test]
fn the_failed_tag_of_one_tenant_does_not_quarantine_another_tag_in_the_same_step() {
    let mut site = site(r#"{"steps": [{"maxUpdate": 1}]}"#);
    // Equal objects would be one file that the tenants share.
    commit_each(&mut site, ["v1+api:1a", "v1+api:1b", "v1+api:1c", "v1+api:1d"]);
    site.work(150);
    commit_each(&mut site, ["bad+api:2", "v1+live/api:2", "v1+api:3", "v1+api:1d"]);
    site.work(150);
    assert_eq!(site.runs(), "v1+api:1a v1+api:1b v1+api:3 v1+api:1d");
}

#[test]
fn a_chart_that_alters_a_field_of_a_tenants_failed_change_is_no_fix() {
    let mut site = site(r#"{"steps": [{}]}"#);
    site.roll_out("v1+1");
    // The tenant's second attempt also contains the first chart change, which the next one replaces.
    for (own, others) in [("bad+1", "v1+1"), ("bad+2", "v1+2"), ("bad2+2", "v1+2"), ("bad2+3", "v1+3")] {
        site.work(100);
        commit_each(&mut site, [own, others, others, others]);
    }
    assert_eq!(site.runs(), "v1+1 v1+3 v1+3 v1+3");
}

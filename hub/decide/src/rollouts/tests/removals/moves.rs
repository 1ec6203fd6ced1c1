//! Tests that an Application that moves to another owner is not deleted, and that its changes still pass the gates.

use windlass_hub_core::ownership::by_set;
use windlass_model::manifest::ResourceKey;
use windlass_test_support::{Random, short_or_long};

use super::*;
use crate::{
    access::check_hub_object,
    change_plan::{Draft, ProblemType},
};

const ALL: [&str; 4] = ["a", "b", "c", "d"];

fn other() -> ObjectKey {
    ObjectKey::new(Kind::ApplicationSet, "argocd", "other")
}

fn resource(kind: Kind, name: &str) -> ResourceKey {
    let (group, kind) = (kind.info().group.to_owned(), kind.info().name.to_owned());
    ResourceKey { group, kind, namespace: "argocd".to_owned(), name: name.to_owned() }
}

/// Returns a site with a second ApplicationSet that follows the same policy.
fn two_sets() -> Site {
    let mut site = unlimited();
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "other"}, "spec": {"generators": [], "template": {}},
    });
    site.hub.create(Kind::ApplicationSet, "argocd", "other", "other", set).unwrap();
    for name in ALL {
        site.edit(Kind::Application, name, |it| it["metadata"]["ownerReferences"] = by_set(&fleet(), "set"));
    }
    site.follow(Kind::ApplicationSet, "other", Some("careful"));
    site
}

impl Site {
    fn owners(&self, name: &str) -> String {
        self.state().object(&ObjectKey::application(&app(name))).unwrap().owners.join(" ")
    }

    fn has_deletion(&self) -> bool {
        RolloutView::all(self.state()).any(|view| view.removals().next().is_some())
            || ALL.iter().any(|name| !self.is_living(name) || !self.condition(name, DELETION_PENDING).is_empty())
    }

    /// Sets the Applications in the target of a parent.
    fn set_children(&mut self, parent: &str, names: &[&str]) {
        let resources: Vec<ResourceKey> = names.iter().map(|name| resource(Kind::Application, name)).collect();
        let state = &self.hub.state;
        let target = state.assignment(&app(parent)).unwrap().target.as_ref().unwrap().digest;
        self.renders.record_children(state, (&app(parent), target), resources.iter());
        self.renders.finish_children(state, true);
        self.renders.authorize_claims(state, |parent, key| check_hub_object(state, parent, key).is_ok());
    }

    fn apply_child(&mut self, parent: &str, name: &str) {
        let id = format!("{parent}:argoproj.io/Application:argocd/{name}");
        self.edit(Kind::Application, name, |it| it["metadata"]["annotations"][TRACKING_ANNOTATION] = json!(id));
    }

    fn postpone_prune(&mut self, kind: Kind, name: &str, uid: &str) {
        let mut point = windlass_engine::ResumePoint::default();
        let prune = json!({"key": resource(kind, name), "uid": uid, "revision": "r2"});
        let prune: windlass_model::postponed::PostponedPrune = serde_json::from_value(prune).unwrap();
        point.resources.update(&prune.key.clone(), |record| record.postponed = Some(prune.into()));
        self.save_parent(&json!(point));
    }
}

#[test]
fn applications_move_between_sets_in_any_order_without_a_deletion() {
    for seed in 0..short_or_long(8, 100) {
        let (mut random, mut site) = (Random::new(seed), two_sets());
        for _ in 0..3 {
            let (moved, kept): (Vec<&str>, Vec<&str>) = ALL.into_iter().partition(|_| random.chance(50));
            let mut runs = [(fleet(), &kept), (other(), &moved)];
            for _ in 0..3 {
                runs.rotate_left(random.below(2));
                for (key, names) in &runs {
                    site.run_set(key, names);
                }
                site.run();
                assert!(!site.has_deletion(), "seed {seed}");
            }
            assert!(moved.iter().all(|name| site.owners(name) == "other"), "seed {seed}");
            assert!(kept.iter().all(|name| site.owners(name) == "set"), "seed {seed}");
            assert!(site.up_to_date().starts_with("True"), "seed {seed}");
        }
    }
}

#[test]
fn a_plan_counts_a_gated_application_against_the_budget_only_if_no_set_takes_it() {
    let mut site = two_sets();
    site.edit(Kind::ApplicationSet, "fleet", |it| {
        it["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("0")
    });
    for (taken, is_receiver_first) in [(&["d"][..], true), (&["d"][..], false), (&[][..], false)] {
        let mut runs = vec![(fleet(), site.generator_run(&WITHOUT_D)), (other(), site.generator_run(taken))];
        runs.rotate_left(usize::from(is_receiver_first));
        let (mut draft, mut needs_approval) = (Draft::of(site.state()), false);
        while !runs.is_empty() {
            runs.retain(|(key, (spec, run))| {
                let changes = draft.apply_generated(key, spec, run);
                needs_approval |= changes.findings.iter().any(|it| it.kind == ProblemType::ApprovalRequired);
                changes.is_deferred
            });
        }
        let record = draft.state().object(&ObjectKey::application(&app("d")));
        let has_moved = record.is_some_and(|it| !it.deleting && it.owners.join(" ") == "other");
        assert_eq!((needs_approval, has_moved), (taken.is_empty(), !taken.is_empty()), "{is_receiver_first}");
    }
}

#[test]
fn a_plan_finds_a_set_that_already_generates_a_dropped_application() {
    let mut site = two_sets();
    assert_eq!(Draft::of(site.state()).rivals_of(&fleet()), []);
    site.run_set(&other(), &["d"]);
    let (mut draft, (spec, run)) = (Draft::of(site.state()), site.generator_run(&WITHOUT_D));
    assert!(draft.apply_generated(&fleet(), &spec, &run).is_deferred);
    assert_eq!(draft.rivals_of(&fleet()), [other()]);
    assert!(draft.takes_dropped(&fleet(), &site.generator_run(&["d"]).1));
    assert!(!draft.takes_dropped(&fleet(), &site.generator_run(&["c"]).1));
}

#[test]
fn a_change_that_comes_with_a_move_waits_for_its_approval() {
    let mut site = two_sets();
    site.push(&["d"], "v2");
    for _ in 0..2 {
        site.run_set(&fleet(), &WITHOUT_D);
        site.run_set(&other(), &["d"]);
        site.work(30);
    }
    assert_eq!((site.owners("d").as_str(), site.content("d")), ("other", "v1"));
    let (_, scope, track) = site.state().ledger().track(&app("d")).unwrap();
    let rollout = scope.rollout(track.last).unwrap().name.clone().unwrap();
    site.decide_about(&rollout, "approve");
    site.work(30);
    assert!(site.content("d") == "v2" && !site.has_deletion());
}

#[test]
fn a_set_cannot_take_an_application_that_its_owner_still_generates() {
    let mut site = two_sets();
    for _ in 0..2 {
        site.run_set(&other(), &["d"]);
        site.generate(&ALL);
    }
    assert_eq!(site.owners("d"), "set");
}

#[test]
fn a_pruned_set_hands_its_applications_to_a_set_and_to_a_parent() {
    for is_requested in [true, false] {
        let mut site = two_sets();
        site.add_parent(&[]);
        site.run_set(&other(), &WITHOUT_D);
        site.set_children("root", &["d"]);
        if is_requested {
            site.postpone_prune(Kind::ApplicationSet, "fleet", "set");
        }
        site.apply_child("root", "d");
        for _ in 0..3 {
            site.run_set(&other(), &WITHOUT_D);
            site.generate(&ALL);
        }
        assert_eq!(ALL.map(|name| site.owners(name)), ["other", "other", "other", ""], "{is_requested}");
        assert!(!site.has_deletion() && site.obstacle(&fleet()).is_none(), "{is_requested}");
    }
}

#[test]
fn a_set_keeps_a_dropped_application_until_its_new_parent_has_synced() {
    let mut site = unlimited();
    site.add_root("root", &[]);
    // The deletion of the canary has no gate that could delay it.
    site.set_children("root", &["a"]);
    site.generate(&["b", "c", "d"]);
    site.wait(130);
    site.generate(&["b", "c", "d"]);
    assert!(!site.has_deletion() && site.owners("a") == "set");
    site.apply_child("root", "a");
    site.generate(&["b", "c", "d"]);
    assert!(!site.has_deletion() && site.owners("a").is_empty() && site.up_to_date().starts_with("True"));
}

#[test]
fn a_parent_takes_over_an_application_in_its_undelete_period() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.add_root("root", &[]);
    site.edit(Kind::ApplicationSet, "fleet", |set| {
        set["metadata"]["annotations"]["windlass.io/deletion-budget"] = json!("unlimited");
    });
    site.generate(&WITHOUT_D);
    assert!(!site.is_living("d"));
    site.apply_child("root", "d");
    site.generate(&WITHOUT_D);
    site.generate(&WITHOUT_D);
    assert!(site.is_living("d") && site.owners("d").is_empty());
}

#[test]
fn a_pruned_child_is_deleted_only_if_no_other_parent_may_take_it_over() {
    for (project, is_moving) in [("default", true), ("tenant", false)] {
        let mut site = unlimited();
        site.edit(Kind::Application, "d", |it| it["metadata"]["ownerReferences"] = json!([]));
        site.follow(Kind::Application, "d", Some("careful"));
        site.add_root("root", &[]);
        site.add_root("next", &[]);
        site.edit(Kind::Application, "next", |it| it["spec"]["project"] = json!(project));
        site.apply_child("root", "d");
        site.set_children("next", &["d"]);
        site.postpone_prune(Kind::Application, "d", "d");
        site.wait(130);
        assert_eq!(site.has_deletion(), !is_moving, "{project}");
        site.set_children("next", &[]);
        site.wait(130);
        assert!(site.condition("d", DELETION_PENDING).contains("windlass rollout approve"), "{project}");
    }
}

#[test]
fn no_deletion_is_released_before_the_parents_are_rendered() {
    let mut site = unlimited();
    site.add_root("root", &[]);
    site.generate(&["b", "c", "d"]);
    site.generate(&["b", "c", "d"]);
    assert!(site.is_living("a") && !site.condition("a", DELETION_PENDING).contains("app delete"));
    site.set_children("root", &["a"]);
    site.run();
    assert!(!site.has_deletion());
}

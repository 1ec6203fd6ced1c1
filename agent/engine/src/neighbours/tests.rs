//! Tests of when the other Applications and resources of a cluster stop a deletion.

use super::{UnknownManifestsReason::*, *};

const MINUTE: Millis = Millis::from_secs(60);

fn pruning(deletes_data: bool) -> DeletingApplication {
    DeletingApplication { unchanged_for: MINUTE, deleting_for: None, deletes_data }
}

fn deleting(deletes_data: bool) -> DeletingApplication {
    DeletingApplication { deleting_for: Some(MINUTE), ..pruning(deletes_data) }
}

fn object(namespace: &str) -> ResourceKey {
    ResourceKey { namespace: namespace.to_owned(), name: "ledger".to_owned(), ..ResourceKey::default() }
}

fn unrelated(name: &NamespacedName) -> Neighbour<'_> {
    Neighbour { name, is_near: false, is_sibling: false, wants: Some(false), keeps: None, unknown_reason: None }
}

fn beside(owner: DeletingApplication, neighbours: &[Neighbour<'_>]) -> Result<Disposal, Obstacle> {
    inspect(&object("shop"), owner, neighbours.iter().copied(), std::iter::empty())
}

#[test]
fn a_resource_in_other_manifests_is_not_deleted() {
    let name = NamespacedName::new("argocd", "other");
    let with = |wants| Neighbour { wants, ..unrelated(&name) };
    for owner in [pruning(true), pruning(false), deleting(true), deleting(false)] {
        assert_eq!(beside(owner, &[with(None), with(Some(true))]), Ok(Disposal::Untrack));
        assert_eq!(beside(owner, &[with(None), with(Some(false))]), Err(Obstacle::Loading(name.clone())));
        assert_eq!(beside(owner, &[with(Some(false))]), Ok(Disposal::Delete));
    }
}

#[test]
fn unknown_manifests_stop_only_the_deletion_of_a_related_application() {
    let name = NamespacedName::new("argocd", "other");
    for (is_near, is_sibling, reason, stops_data, stops_others) in [
        (false, false, NeverRendered, false, false),
        (false, true, NeverRendered, true, false),
        (true, false, NeverRendered, true, true),
        (true, false, RenderFailure, true, false),
        (false, true, Resumed, true, false),
    ] {
        let other = [Neighbour { is_near, is_sibling, unknown_reason: Some(reason), ..unrelated(&name) }];
        for (is_data, is_stopped) in [(true, stops_data), (false, stops_others)] {
            let expected = is_stopped.then(|| Obstacle::UnknownManifests(name.clone(), reason));
            assert_eq!(beside(deleting(is_data), &other).err(), expected, "{other:?}");
            assert_eq!(beside(pruning(is_data), &other), Ok(Disposal::Delete), "the hub decides that");
        }
    }
}

#[test]
fn a_deletion_keeps_only_data_for_more_than_an_hour() {
    let name = NamespacedName::new("argocd", "other");
    let other = [Neighbour { is_near: true, unknown_reason: Some(NeverRendered), ..unrelated(&name) }];
    for is_data in [false, true] {
        let owner = DeletingApplication { deleting_for: Some(STATELESS_WAIT_MAX), ..deleting(is_data) };
        assert_eq!(beside(owner, &other).is_err(), is_data);
    }
}

#[test]
fn no_deletion_takes_a_kept_resource_with_it() {
    let (name, kept) = (NamespacedName::new("argocd", "other"), object("shop"));
    let other = [Neighbour { keeps: Some(&kept), ..unrelated(&name) }];
    let obstacle = beside(pruning(true), &other).unwrap_err();
    assert_eq!(obstacle, Obstacle::KeptResource(name.clone(), kept.clone().into()));
    assert_eq!(beside(deleting(true), &other), Err(obstacle));
}

#[test]
fn a_deletion_waits_for_new_applications_of_its_namespace() {
    let with = |owner, newcomers: &[(&str, &str)]| {
        inspect(&object("shop"), owner, std::iter::empty(), newcomers.iter().copied())
    };
    let (web, renamed) = (("argocd/web", "web"), ("argocd/renamed", "shop"));
    assert_eq!(with(deleting(false), &[web]), Ok(Disposal::Delete));
    assert_eq!(with(deleting(false), &[web, renamed]), Err(Obstacle::NewApplication(renamed.0.to_owned())));
    assert_eq!(with(pruning(true), &[renamed]), Ok(Disposal::Delete));
}

#[test]
fn the_other_changes_of_a_commit_get_a_moment_to_arrive() {
    let after = |seconds, owner| DeletingApplication { unchanged_for: Millis::from_secs(seconds), ..owner };
    assert_eq!(beside(after(4, pruning(true)), &[]), Err(Obstacle::Grace));
    assert_eq!(beside(after(4, pruning(false)), &[]), Ok(Disposal::Delete));
    assert_eq!(beside(after(0, pruning(false)), &[]), Err(Obstacle::Grace));
    let just_deleted = DeletingApplication { deleting_for: Some(Millis(1_000)), ..deleting(false) };
    assert_eq!(beside(just_deleted, &[]), Err(Obstacle::Grace));
}

#[test]
fn several_broken_applications_of_one_repository_are_siblings() {
    let (first, second, alone) = ("argocd/first", "argocd/second", "argocd/alone");
    // The hub sends `first` to every other Application of the repository, and `second` to `first`.
    assert!(are_siblings(first, first, second) && are_siblings(first, second, first));
    assert!(!are_siblings(first, alone, "") && !are_siblings("", second, ""));
}

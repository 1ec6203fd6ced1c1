//! Tests of when a deletion waits because the resource may have moved to another Application.

use super::*;

const MINUTE: Millis = Millis::from_secs(60);
const ASKED: DeletingApplication = DeletingApplication {
    unchanged_for: MINUTE,
    deleting_for: None,
    is_requested: true,
    is_approved: false,
    deletes_claims: false,
};
const UNASKED: DeletingApplication = DeletingApplication { is_requested: false, ..ASKED };

fn ending(seconds: u64) -> DeletingApplication {
    DeletingApplication { deleting_for: Some(Millis::from_secs(seconds)), ..ASKED }
}

fn object(group: &str, kind: &str) -> ResourceKey {
    let [group, kind, namespace, name] = [group, kind, "shop", "ledger"].map(str::to_owned);
    ResourceKey { group, kind, namespace, name }
}

fn judged(
    object: &ResourceKey,
    leaver: DeletingApplication,
    wants: Option<bool>,
    ignorance: Option<UnknownManifestsReason>,
) -> MoveCheck {
    let name = NamespacedName::new("argocd", "other");
    let others = [Neighbour { name: &name, is_near: true, is_sibling: false, wants, unknown_reason: ignorance }];
    check_moved(object, leaver, others.into_iter(), std::iter::empty())
}

#[test]
fn a_resource_in_another_application_is_not_deleted() {
    let claim = object("", "PersistentVolumeClaim");
    for leaver in [ASKED, UNASKED, ending(60)] {
        assert_eq!(judged(&claim, leaver, Some(true), Some(UnknownManifestsReason::LeftAlone)), MoveCheck::Yes);
        assert_eq!(judged(&claim, leaver, Some(false), None), MoveCheck::No);
        let unread = judged(&claim, leaver, None, None).failure(leaver).unwrap();
        assert_eq!(unread.reason, FailureReason::NotYet);
    }
}

#[test]
fn unknown_manifests_block_deletion_depending_on_its_cause() {
    let reason = |object: &ResourceKey, leaver: DeletingApplication| {
        judged(object, leaver, Some(false), Some(UnknownManifestsReason::LeftAlone))
            .failure(leaver)
            .map(|failure| failure.reason)
    };
    let (claim, oven) = (object("", "PersistentVolumeClaim"), object("kitchen.example", "Oven"));
    let (map, lease) = (object("", "ConfigMap"), object("coordination.k8s.io", "Lease"));
    for kept in [&claim, &oven] {
        assert_eq!(reason(kept, ASKED), Some(FailureReason::Rejected));
    }
    for kept in [&claim, &oven, &map, &lease] {
        assert_eq!(reason(kept, UNASKED), Some(FailureReason::NotYet));
        assert_eq!(reason(kept, ending(60)), None);
    }
    assert_eq!((reason(&map, ASKED), reason(&lease, ASKED)), (None, None));
    let broken =
        |object: &ResourceKey| judged(object, ending(60), Some(false), Some(UnknownManifestsReason::Unreadable));
    assert!(matches!(broken(&claim), MoveCheck::Perhaps(_)), "the Application's directory may have been renamed");
    assert_eq!(broken(&map), MoveCheck::No);
    let never = judged(&map, ending(60), Some(false), Some(UnknownManifestsReason::NeverRead));
    assert_eq!(never.failure(ending(60)).unwrap().reason, FailureReason::NotYet, "the deletion is retried");
}

#[test]
fn approve_prune_overrides_an_application_that_was_never_rendered() {
    let approved = DeletingApplication { is_approved: true, ..ASKED };
    let judged = |kind: &str, leaver: DeletingApplication| {
        judged(&object("", kind), leaver, Some(false), Some(UnknownManifestsReason::NeverRead))
    };
    let MoveCheck::Perhaps(message) = judged("ConfigMap", ASKED) else { panic!("the deletion must be blocked") };
    assert!(message.contains("argocd/other") && message.contains("--approve-prune"), "{message}");
    assert_eq!(judged("ConfigMap", approved), MoveCheck::No);
    assert!(
        matches!(judged("PersistentVolumeClaim", approved), MoveCheck::Perhaps(_)),
        "the approval does not apply to data"
    );
}

#[test]
fn a_broken_application_in_another_repository_and_namespace_blocks_nothing() {
    let name = NamespacedName::new("argocd", "other");
    for (is_sibling, why) in [
        (false, UnknownManifestsReason::NeverRead),
        (false, UnknownManifestsReason::Unreadable),
        (true, UnknownManifestsReason::Unreadable),
    ] {
        let far = Neighbour { name: &name, is_near: false, is_sibling, wants: Some(false), unknown_reason: Some(why) };
        let claim = check_moved(&object("", "PersistentVolumeClaim"), UNASKED, [far].into_iter(), std::iter::empty());
        assert_eq!(claim != MoveCheck::No, is_sibling, "{why:?}");
    }
}

#[test]
fn a_broken_application_in_the_same_repository_blocks_pruning() {
    let name = NamespacedName::new("argocd", "other");
    let judge = |group: &str, kind: &str, leaver: DeletingApplication, why: UnknownManifestsReason| {
        let sibling =
            Neighbour { name: &name, is_near: false, is_sibling: true, wants: Some(false), unknown_reason: Some(why) };
        let object = ResourceKey { namespace: String::new(), ..object(group, kind) };
        check_moved(&object, leaver, [sibling].into_iter(), std::iter::empty())
    };
    let (role, crd) =
        (("rbac.authorization.k8s.io", "ClusterRole"), ("apiextensions.k8s.io", "CustomResourceDefinition"));
    for (group, kind) in [("", "Namespace"), ("", "PersistentVolume"), crd] {
        for leaver in [UNASKED, ASKED] {
            assert!(
                matches!(judge(group, kind, leaver, UnknownManifestsReason::Unreadable), MoveCheck::Perhaps(_)),
                "{kind}"
            );
            assert!(
                matches!(judge(group, kind, leaver, UnknownManifestsReason::LeftAlone), MoveCheck::Perhaps(_)),
                "{kind}"
            );
        }
        assert!(
            matches!(judge(group, kind, ending(60), UnknownManifestsReason::Unreadable), MoveCheck::Perhaps(_)),
            "{kind}"
        );
    }
    let (group, kind) = role;
    assert!(matches!(judge(group, kind, UNASKED, UnknownManifestsReason::Unreadable), MoveCheck::Perhaps(_)));
    assert_eq!(
        judge(group, kind, ASKED, UnknownManifestsReason::Unreadable),
        MoveCheck::No,
        "a ClusterRole can be restored from Git"
    );
    assert_eq!(
        judge(group, kind, UNASKED, UnknownManifestsReason::LeftAlone),
        MoveCheck::No,
        "an Application may stay skipped indefinitely"
    );
}

#[test]
fn deletion_waits_for_new_applications() {
    let claim = object("", "PersistentVolumeClaim");
    let judge = |leaver: DeletingApplication, newcomers: &[(&str, &str)]| {
        check_moved(&claim, leaver, std::iter::empty(), newcomers.iter().copied())
    };
    assert!(matches!(judge(ending(1), &[]), MoveCheck::Unknown(_)), "a new Application may still be created");
    assert_eq!(judge(ending(3), &[]), MoveCheck::No);
    assert_eq!(
        judge(ending(3), &[("argocd/web", "web")]),
        MoveCheck::No,
        "the new Application deploys to another namespace"
    );
    let named = judge(ending(300), &[("argocd/web", "web"), ("argocd/renamed", "shop")]);
    assert!(matches!(named, MoveCheck::Unknown(why) if why.contains("argocd/renamed")));
    assert!(matches!(judge(ASKED, &[("argocd/renamed", "shop")]), MoveCheck::Unknown(_)), "a claim may contain data");
}

#[test]
fn pruning_data_waits_for_applications_from_the_same_commit() {
    let early = |leaver: DeletingApplication| DeletingApplication { unchanged_for: Millis::from_secs(4), ..leaver };
    let judge = |kind: &str, leaver: DeletingApplication| {
        check_moved(&object("", kind), leaver, std::iter::empty(), std::iter::empty())
    };
    for leaver in [ASKED, UNASKED] {
        assert!(matches!(judge("PersistentVolumeClaim", early(leaver)), MoveCheck::Unknown(_)));
        assert_eq!(judge("PersistentVolumeClaim", leaver), MoveCheck::No);
        assert_eq!(judge("ConfigMap", early(leaver)), MoveCheck::No, "a ConfigMap can be restored from Git");
    }
}

#[test]
fn several_broken_applications_of_one_repository_are_siblings() {
    let (first, second, alone) = ("argocd/first", "argocd/second", "argocd/alone");
    // The hub sends `first` to every other Application of the repository, and `second` to `first`.
    assert!(are_siblings(first, first, second) && are_siblings(first, second, first));
    assert!(!are_siblings(first, alone, "") && !are_siblings("", second, ""));
}

#[test]
fn a_stateful_set_that_deletes_its_claims_waits_like_a_claim() {
    let stateful_set = object("apps", "StatefulSet");
    for deletes_claims in [false, true] {
        let leaver = DeletingApplication { unchanged_for: Millis::from_secs(4), deletes_claims, ..UNASKED };
        let check = check_moved(&stateful_set, leaver, std::iter::empty(), std::iter::empty());
        assert_eq!(check != MoveCheck::No, deletes_claims);
    }
}

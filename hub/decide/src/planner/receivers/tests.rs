//! Tests which receivers the deletion of data waits for.

use proptest::prelude::*;
use serde_json::json;
use windlass_hub_core::ownership;

use super::*;
use crate::tests::apply::{CLUSTER, Hub};

const SHOP: &str = "https://git.example.com/shop";
const OWN: &str = "https://git.example.com/tenant";
const LONG: Duration = Duration::from_secs(3_600);

fn place() -> Place {
    let (cluster, repository) = (CLUSTER.to_owned(), RepositoryUrl::new(SHOP).identity());
    let (namespace, project) = ("shop".to_owned(), "default".to_owned());
    Place {
        cluster,
        repository,
        namespace,
        project,
        contents: Contents::Data,
        resources: Some(BTreeSet::new()),
        ..Place::default()
    }
}

fn child(repository: &str, path: &str, cluster: &str, namespace: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": "child", "namespace": "argocd"},
        "spec": {"source": {"repoURL": repository, "path": path}, "destination": {"name": cluster, "namespace": namespace}},
    })
}

/// Returns whether data in [`place`] waits for a parent in the repository [`SHOP`].
fn waits(applied: Option<Value>, live: Option<Value>, target: Value) -> bool {
    waits_in(&place(), applied, live, target)
}

fn waits_in(place: &Place, applied: Option<Value>, live: Option<Value>, target: Value) -> bool {
    let mut hub = Hub::new();
    let data = json!({app_of_apps::TRUSTED_PROJECTS: "default"});
    let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
    hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "settings-uid", settings).unwrap();
    let mut parent = child(SHOP, "apps", "in-cluster", "argocd");
    parent["metadata"]["name"] = json!("root");
    hub.create(Kind::Application, "argocd", "root", "root-uid", parent).unwrap();
    if let Some(live) = live {
        hub.create(Kind::Application, "argocd", "child", "child-uid", live).unwrap();
    }
    let (root, applications) = (NamespacedName::new("argocd", "root"), Applications::new(&hub.state));
    let found = unsynced_children(&hub.state, &applications, &root, applied.as_slice(), &[target]);
    found.iter().any(|receiver| receiver.awaited_in(&applications, place, LONG).is_some())
}

proptest! {
    #[test]
    fn data_waits_exactly_while_a_commit_has_yet_to_reach_a_child(
        applied in proptest::option::of(0..3),
        live in proptest::option::of(0..3),
        target in 0..3,
    ) {
        let at = |path: i32| child(SHOP, &format!("v{path}"), "east", "other");
        let is_unsynced = applied != Some(target) && live != Some(target);
        prop_assert_eq!(waits(applied.map(at), live.map(at), at(target)), is_unsynced);
    }
}

#[test]
fn a_new_child_holds_data_only_in_its_cluster() {
    let charts = "https://charts.example.com";
    for (repository, cluster, namespace, expected) in [
        ("git@git.example.com:shop.git", "east", "other", true),
        (charts, "east", "shop", true),
        (charts, "east", "other", true),
        (SHOP, "unregistered", "shop", false),
        // A child in the hub's own cluster may be a parent.
        (SHOP, "in-cluster", "argocd", true),
    ] {
        let found = waits(None, None, child(repository, "a", cluster, namespace));
        assert_eq!(found, expected, "{repository} {cluster} {namespace}");
    }
}

#[test]
fn a_change_that_cannot_move_resources_holds_no_data() {
    let before = child(SHOP, "a", "east", "shop");
    let mut after = before.clone();
    after["spec"]["syncPolicy"] = json!({"automated": {"prune": true}});
    assert!(!waits(Some(before.clone()), Some(before), after));
}

#[test]
fn a_new_set_with_a_templated_repository_is_assumed_to_read_its_parents() {
    let set = |repository: &str| {
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "namespace": "argocd"},
            "spec": {"generators": [], "template": {"spec": {"source": {"repoURL": repository}}}},
        })
    };
    // The data belongs to a project in whose namespaces the set may not deploy.
    let place = Place { project: "other".to_owned(), cluster: "unregistered".to_owned(), ..place() };
    assert!(waits_in(&place, None, None, set("{{repository}}")));
    assert!(!waits_in(&place, None, None, set("https://charts.example.com")));
}

/// Returns the projects of a hub in which `tenant` may deploy its own repository to these destinations.
fn with_tenant(destinations: &Value) -> Applications {
    let mut hub = Hub::new();
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "tenant"},
        "spec": {"sourceRepos": [OWN], "destinations": destinations, "clusterResourceWhitelist": [
            {"group": "", "kind": "PersistentVolume"},
        ]},
    });
    hub.create(Kind::AppProject, "argocd", "tenant", "tenant-uid", project).unwrap();
    Applications::new(&hub.state)
}

fn receiver((project, url, namespace): (&str, &str, &str), delay: Delay) -> Receiver {
    Receiver {
        key: ObjectKey::new(Kind::Application, "argocd", "other"),
        delay,
        reach: Reach::Cluster(CLUSTER.to_owned()),
        claim: Claim::of_spec(project, &child(url, "a", "east", namespace)["spec"]),
    }
}

fn delays() -> impl Strategy<Value = Delay> {
    let parent = NamespacedName::new("argocd", "root");
    proptest::sample::select(vec![
        Delay::Evaluating,
        Delay::EvaluatingLaterChange,
        Delay::Stopped,
        Delay::Unrendered,
        Delay::UnsyncedBy(parent),
    ])
}

proptest! {
    #[test]
    fn an_unrelated_receiver_delays_data_only_while_it_is_evaluated(
        cluster in proptest::sample::select(vec!["*", "east", "west"]),
        namespace in proptest::sample::select(vec!["*", "shop", "tenant", "!shop"]),
        project in proptest::sample::select(vec!["tenant", "default"]),
        delay in delays(),
        hours in 1..1_000_u64,
    ) {
        let applications = with_tenant(&json!([{"name": cluster, "namespace": namespace}]));
        let counts = delay == Delay::Evaluating;
        let receiver = receiver((project, OWN, "tenant"), delay);
        let waited = Duration::from_secs(hours * 3_600);
        let awaited = receiver.awaited_in(&applications, &place(), waited);
        let may_deploy = project == "default" || (cluster != "west" && matches!(namespace, "*" | "shop"));
        prop_assert_eq!(awaited.is_some(), may_deploy && counts);
        prop_assert_eq!(receiver.awaited_in(&applications, &Place { contents: Contents::Objects, ..place() }, waited), None);
    }

    #[test]
    fn a_tenant_cannot_hold_data_by_naming_a_repository_or_destination_that_its_project_forbids(
        (cluster, namespace) in proptest::sample::select(vec![("*", "tenant"), ("west", "*")]),
        url in proptest::sample::select(vec![SHOP, OWN]),
        delay in delays(),
    ) {
        let applications = with_tenant(&json!([{"name": cluster, "namespace": namespace}]));
        let receiver = receiver(("tenant", url, "shop"), delay.clone());
        let early = receiver.awaited_in(&applications, &place(), Duration::ZERO);
        let is_evaluated = matches!(delay, Delay::Evaluating | Delay::EvaluatingLaterChange);
        prop_assert_eq!(early, (url == SHOP && is_evaluated).then_some(Awaited::Others));
        prop_assert_eq!(receiver.awaited_in(&applications, &place(), FOREIGN_WAIT_MAX), None);
    }
}

proptest! {
    #[test]
    fn data_outside_the_destination_namespace_waits_for_a_related_receiver_that_may_deploy_it(
        (kind, namespace, is_permitted) in proptest::sample::select(vec![
            ("PersistentVolume", "", true),
            ("Namespace", "", false),
            ("PersistentVolumeClaim", "tenant", true),
            ("PersistentVolumeClaim", "third", false),
        ]),
        cluster in proptest::sample::select(vec!["east", "west"]),
        delay in delays(),
    ) {
        let applications = with_tenant(&json!([{"name": cluster, "namespace": "tenant"}]));
        let key = ResourceKey { group: String::new(), kind: kind.into(), namespace: namespace.into(), name: "a".into() };
        let holds = |resources: Option<BTreeSet<ResourceKey>>| {
            let receiver = receiver(("tenant", SHOP, "tenant"), delay.clone());
            receiver.awaited_in(&applications, &Place { resources, ..place() }, LONG).is_some()
        };
        prop_assert_eq!(holds(Some(BTreeSet::from([key]))), is_permitted && cluster == "east");
        prop_assert_eq!(holds(None), cluster == "east");
    }

    #[test]
    fn a_receiver_that_may_not_deploy_the_data_holds_it_only_if_its_author_could(
        has_read in any::<bool>(),
        project in proptest::sample::select(vec!["tenant", "missing"]),
        namespace in proptest::sample::select(vec!["tenant", "shop"]),
        authority in proptest::sample::select(vec![Authority::None, Authority::Destination, Authority::Any]),
        delay in delays(),
    ) {
        let applications = with_tenant(&json!([{"name": "east", "namespace": "tenant"}]));
        let mut receiver = receiver((project, SHOP, namespace), delay);
        receiver.claim.authority = authority;
        if has_read {
            receiver.claim.add_readable(SHOP);
        }
        let could = authority == Authority::Any || (authority == Authority::Destination && namespace == "shop");
        let holds = receiver.awaited_in(&applications, &place(), LONG).is_some();
        prop_assert_eq!(holds, could && (has_read || project == "missing"));
    }
}

#[test]
fn a_restricted_author_gives_a_receiver_no_authority() {
    let (mut hub, mut own) = (Hub::new(), child(SHOP, "a", "east", "shop"));
    Author::Restricted.mark(&mut own);
    hub.create(Kind::Application, "argocd", "child", "child-uid", own).unwrap();
    let mut claim = Claim::default();
    claim.add_owners(&hub.state, hub.state.object(&ObjectKey::new(Kind::Application, "argocd", "child")).unwrap());
    assert_eq!(claim.authority, Authority::None);
}

#[test]
fn a_destination_from_a_generator_has_the_authority_of_its_inputs() {
    let applications = with_tenant(&json!([{"name": "east", "namespace": "tenant"}]));
    let git = |url: &str| json!({"git": {"repoURL": url, "files": [{"path": "app.json"}]}});
    let matrix = |other: Value| json!({"matrix": {"generators": [{"clusters": {}}, other]}});
    for (generator, namespace, holds) in [
        (git(OWN), "{{namespace}}", false),
        (matrix(git(OWN)), "{{namespace}}", false),
        (matrix(git("{{url}}")), "{{namespace}}", false),
        (json!({"pullRequest": {}}), "{{branch}}", false),
        (json!({"matrix": {"generators": [git(SHOP), git(OWN)]}}), "{{namespace}}", false),
        (json!({"matrix": {"generators": [git(SHOP), {"pullRequest": {}}]}}), "{{branch}}", false),
        (json!({"matrix": {"generators": [git(SHOP), git(SHOP)]}}), "{{namespace}}", true),
        (git(OWN), "shop", true),
        (matrix(git(SHOP)), "{{namespace}}", true),
        (matrix(json!({"list": {}})), "{{namespace}}", true),
    ] {
        let (mut hub, mut own) = (Hub::new(), child(SHOP, "a", "east", "shop"));
        let template = json!({"spec": {"destination": {"namespace": namespace}}});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "set", "namespace": "argocd"}, "spec": {"generators": [generator], "template": template},
        });
        hub.create(Kind::ApplicationSet, "argocd", "set", "set-uid", set).unwrap();
        let owner = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "name": "set", "uid": "set-uid", "controller": true});
        own["metadata"]["ownerReferences"] = json!([owner]);
        hub.create(Kind::Application, "argocd", "child", "child-uid", own).unwrap();
        let record = hub.state.object(&ObjectKey::new(Kind::Application, "argocd", "child")).unwrap();
        let set = hub.state.object(&ObjectKey::new(Kind::ApplicationSet, "argocd", "set")).unwrap();
        for (record, claimed) in [(record, "shop"), (set, namespace)] {
            let mut receiver = receiver(("tenant", SHOP, claimed), Delay::Stopped);
            receiver.claim.add_readable(SHOP);
            receiver.claim.add_owners(&hub.state, record);
            assert_eq!(receiver.awaited_in(&applications, &place(), LONG).is_some(), holds, "{generator} {claimed}");
        }
    }
}

#[test]
fn only_a_deletion_beside_a_failing_application_of_the_same_project_and_repository_is_left_to_the_deletion() {
    let applications = with_tenant(&json!([{"name": "east", "namespace": "shop"}]));
    let waits = |project: &str, url: &str, is_deleted| {
        let place = Place { is_deleted, ..place() };
        receiver((project, url, "shop"), Delay::Unrendered).awaited_in(&applications, &place, LONG).is_some()
    };
    assert!(!waits("default", SHOP, true) && waits("default", SHOP, false));
    assert!(waits("default", OWN, true) && waits("tenant", SHOP, true));
}

#[test]
fn a_failing_owner_of_another_repository_counts_only_with_a_related_application() {
    let applications = with_tenant(&json!([]));
    let mut set = Receiver { reach: Reach::AnyCluster, ..receiver(("default", OWN, "{{name}}"), Delay::Stopped) };
    set.claim.uid = "set-uid".to_owned();
    let waits = |owner: &str| {
        let place = Place { related_owners: [owner.to_owned()].into(), ..place() };
        set.awaited_in(&applications, &place, LONG).is_some()
    };
    assert!(waits("set-uid") && !waits("other-uid"));
}

#[test]
fn a_receiver_is_related_to_data_in_the_namespace_that_it_targets() {
    let applications = with_tenant(&json!([]));
    let waits = |kind: &str, namespace: &str, name: &str| {
        let key =
            ResourceKey { group: String::new(), kind: kind.into(), namespace: namespace.into(), name: name.into() };
        let place = Place { resources: Some([key].into()), ..place() };
        receiver(("default", OWN, "blog"), Delay::Stopped).awaited_in(&applications, &place, LONG).is_some()
    };
    assert!(waits("PersistentVolumeClaim", "blog", "data") && waits("Namespace", "", "blog"));
    assert!(!waits("PersistentVolumeClaim", "third", "blog"));
}

/// Returns the Applications whose evaluation counts in the last of several searches. Each search lists its receivers.
fn counted_last(state: &State, searches: &[&[&str]]) -> Vec<String> {
    let (mut previous, mut counted) = (None, Vec::new());
    for names in searches {
        let evaluating = |name: &&str| Receiver {
            key: ObjectKey::new(Kind::Application, "argocd", *name),
            ..receiver(("default", OWN, "other"), Delay::Evaluating)
        };
        let (mut receivers, mut next) = (names.iter().map(evaluating).collect::<Vec<_>>(), Unsettled::default());
        next.record(previous.as_ref(), state, &Reach::AnyCluster, &mut receivers);
        counted = receivers.into_iter().filter(|it| it.delay == Delay::Evaluating).map(|it| it.key.name.name).collect();
        previous = Some(next);
    }
    counted
}

proptest! {
    #[test]
    fn an_evaluation_counts_only_if_every_search_has_found_it(
        searches in proptest::collection::vec(proptest::sample::subsequence(vec!["a", "b", "c"], 0..=3), 1..5),
    ) {
        let searches: Vec<&[&str]> = searches.iter().map(Vec::as_slice).collect();
        let always: Vec<_> = ["a", "b", "c"].into_iter().filter(|it| searches.iter().all(|all| all.contains(it))).collect();
        prop_assert_eq!(counted_last(&Hub::new().state, &searches), always);
    }
}

#[test]
fn an_application_counts_if_an_owner_above_it_was_unknown() {
    let mut hub = Hub::new();
    let tracking = json!({"argocd.argoproj.io/tracking-id": "root:argoproj.io/ApplicationSet:argocd/set"});
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        "metadata": {"name": "set", "namespace": "argocd", "annotations": tracking},
        "spec": {"generators": [], "template": {}},
    });
    hub.create(Kind::ApplicationSet, "argocd", "set", "set-uid", set).unwrap();
    let mut own = child(OWN, "a", "east", "other");
    own["metadata"]["ownerReferences"] =
        ownership::by_set(&ObjectKey::new(Kind::ApplicationSet, "argocd", "set"), "set-uid");
    hub.create(Kind::Application, "argocd", "child", "child-uid", own).unwrap();

    assert_eq!(counted_last(&hub.state, &[&["root"], &["child", "other"], &["child", "other"]]), ["child"]);
    assert!(counted_last(&hub.state, &[&["root"], &[], &["child"]]).is_empty());
}

#[test]
fn the_first_search_in_a_cluster_counts_every_evaluation() {
    let (hub, mut previous) = (Hub::new(), Unsettled::default());
    previous.record(None, &hub.state, &Reach::AnyCluster, &mut []);
    let mut receivers = [receiver(("default", OWN, "other"), Delay::Evaluating)];
    Unsettled::default().record(Some(&previous), &hub.state, &Reach::Cluster(CLUSTER.to_owned()), &mut receivers);
    assert_eq!(receivers[0].delay, Delay::Evaluating);
}

#[test]
fn a_new_leader_continues_only_the_wait_for_a_repair_or_a_sync() {
    let key = ObjectKey::new(Kind::Application, "argocd", "blog");
    let sync = Awaited::Sync { parent: NamespacedName::new("argocd", "root"), child: key.clone() };
    for (awaited, is_continued) in [
        (Awaited::Repair(key.clone()), true),
        (sync, true),
        (Awaited::Evaluation(key), false),
        (Awaited::Others, false),
    ] {
        let mut hub = Hub::new();
        hub.application("shop", "shop", &[]);
        let mut change = crate::tests::apply::change("shop", "shop", "v1", true);
        change.blockers = vec![awaited.blocker("Resources")];
        let own = ObjectKey::application(&change.application);
        hub.activate(NamespacedName::new("argocd", "r"), own.clone(), change).unwrap();
        assert_eq!(Awaited::stored_in(hub.state.object(&own).unwrap()), is_continued.then_some(awaited));
    }
}

#[test]
fn a_service_waits_for_a_child_only_if_the_same_change_declares_it() {
    let root = ObjectKey::new(Kind::Application, "argocd", "root");
    let waits = |changed_with: BTreeSet<ObjectKey>| {
        let place = Place { contents: Contents::Stateless, changed_with, ..place() };
        waits_in(&place, None, None, child(SHOP, "web", "east", "web"))
    };
    assert!(waits(BTreeSet::from([root])));
    assert!(!waits(BTreeSet::new()));
}

#[test]
fn data_waits_for_an_unrelated_application_that_the_same_change_broke_if_that_may_deploy_it() {
    let applications = with_tenant(&json!([{"name": "east", "namespace": "tenant"}]));
    for delay in [Delay::Unrendered, Delay::Stopped] {
        for (project, expected) in [("default", true), ("tenant", false)] {
            let broken = receiver((project, OWN, "tenant"), delay.clone());
            let place = Place { changed_with: BTreeSet::from([broken.key.clone()]), ..place() };
            assert_eq!(broken.awaited_in(&applications, &place, LONG).is_some(), expected, "{project} {delay:?}");
        }
    }
}

#[test]
fn data_moves_between_a_preview_and_another_application_only_within_its_namespace() {
    let applications = with_tenant(&json!([]));
    let claim =
        ResourceKey { kind: "PersistentVolumeClaim".into(), namespace: "shop".into(), ..ResourceKey::default() };
    for (from_preview, to_preview, namespace, expected) in [
        (true, false, "shop", true),
        (false, true, "shop", true),
        (true, true, "shop", false),
        (true, false, "blog", false),
        (false, true, "blog", false),
    ] {
        let mut broken = receiver(("default", SHOP, namespace), Delay::Unrendered);
        broken.claim.is_preview = to_preview;
        let place = Place { is_preview: from_preview, resources: Some([claim.clone()].into()), ..place() };
        let waits = broken.awaited_in(&applications, &place, LONG).is_some();
        assert_eq!(waits, expected, "{from_preview} {to_preview} {namespace}");
    }
}

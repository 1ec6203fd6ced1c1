//! Tests of the AppProject rules and their Argo CD error messages.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_decide::projects::{Denial, ProjectRule, ResolvedDestination, check_application, permitted};
use windlass_engine::{
    Customizations,
    discovery::Kinds,
    scope::{ResolveContext, resolve_bundle as place_in_cluster},
};
use windlass_model::{
    ids::NamespacedName,
    manifest::{self, ResourceKey},
    resource::{AppProjectSpec, ApplicationSpec, parse},
};

fn project(spec: Value) -> AppProjectSpec {
    parse("spec", &spec).unwrap().value
}

fn to(server: &str, name: &str) -> ResolvedDestination {
    ResolvedDestination { server: server.into(), name: name.into(), ..ResolvedDestination::default() }
}

fn check(project: Option<&AppProjectSpec>, app: &str, spec: Value, destination: &ResolvedDestination) -> Vec<Denial> {
    let (namespace, name) = app.split_once('/').unwrap();
    let spec: ApplicationSpec = parse("spec", &spec).unwrap().value;
    check_application("p", project, &NamespacedName::new(namespace, name), "argocd", &spec, destination)
}

fn app(repo_url: &str, namespace: &str) -> Value {
    json!({"source": {"repoURL": repo_url, "path": "x"}, "destination": {"namespace": namespace}})
}

#[test]
fn every_rule_that_denies_is_listed() {
    let rules = project(
        json!({"sourceRepos": ["https://git/a/*"], "destinations": [{"server": "https://a", "namespace": "n"}],
                               "sourceNamespaces": ["team-*", "/^ops-[0-9]+$/"]}),
    );
    let denials = check(Some(&rules), "other/app", app("https://git/b/c", "m"), &to("https://a", "a"));
    let messages: Vec<_> = denials.iter().map(|denial| denial.message.as_str()).collect();
    assert_eq!(
        messages,
        [
            "application 'app' in namespace 'other' is not allowed to use project 'p'",
            "application repo https://git/b/c is not permitted in project 'p'",
            "application destination server 'https://a' and namespace 'm' do not match any of the allowed destinations in project 'p'",
        ]
    );
    for namespace in ["argocd/app", "team-x/app", "ops-7/app"] {
        assert_eq!(check(Some(&rules), namespace, app("https://git/a/c", "n"), &to("https://a", "a")), []);
    }
    assert_eq!(check(Some(&rules), "ops-x/app", app("https://git/a/c", "n"), &to("https://a", "a")).len(), 1);
}

#[test]
fn an_undefined_project_denies_and_default_allows() {
    let denials = check(None, "argocd/app", app("r", "n"), &to("https://a", "a"));
    assert_eq!(denials[0].message, "Application referencing project p which does not exist");
    let all = AppProjectSpec::allow_all();
    assert_eq!(check(Some(&all), "argocd/app", app("git@host:a/b", "n"), &to("https://a", "a")), []);
    assert_eq!(check(Some(&all), "argocd/app", app("r", ""), &to("", "a")), []);
}

#[test]
fn incomplete_sources_are_named() {
    let all = AppProjectSpec::allow_all();
    let first = |spec: Value| check(Some(&all), "argocd/app", spec, &to("https://a", "a")).remove(0);
    let missing = "spec.source.repoURL and either spec.source.path or spec.source.chart are required";
    assert_eq!(first(json!({})).message, missing);
    assert_eq!(first(json!({"source": {"repoURL": "r"}})).message, missing);
    let chart = json!({"source": {"repoURL": "r", "chart": "c"}});
    assert_eq!(first(chart).message, "spec.source.targetRevision is required if the manifest source is a helm chart");
    let several = json!({"sources": [{"repoURL": "r", "ref": "v"}, {"repoURL": "r"}]});
    assert_eq!(first(several).rule, ProjectRule::Source);
    let signed = first(json!({"sources": [{"repoURL": "https://ci:hunter2@charts.test/a?sig=hunter2"}]}));
    assert!(signed.message.ends_with("for source https://charts.test/a?***"), "{}", signed.message);
}

#[test]
fn destinations_match_by_server_or_name_and_support_negation() {
    let check_one = |destinations: Value, destination: &ResolvedDestination, namespace: &str| {
        let rules = project(json!({"sourceRepos": ["*"], "destinations": destinations}));
        let allowed = check(Some(&rules), "argocd/app", app("r", namespace), destination).is_empty();
        assert_eq!(permitted("p", &rules, destination).permits_namespace(namespace), allowed, "{rules:?} {namespace}");
        allowed
    };
    let here = to("https://a.example.com", "a");
    assert!(check_one(json!([{"name": "a", "namespace": "n"}]), &here, "n"));
    assert!(check_one(json!([{"server": "https://*", "namespace": "team-*"}]), &here, "team-x"));
    assert!(!check_one(json!([{"server": "https://b", "namespace": "*"}]), &here, "n"));
    let not_system = json!([{"server": "*", "namespace": "*"}, {"server": "*", "namespace": "!kube-system"}]);
    assert!(check_one(not_system.clone(), &here, "n"));
    assert!(!check_one(not_system, &here, "kube-system"));
    let only_denial = json!([{"server": "https://a.example.com", "namespace": "!kube-*"}]);
    assert!(check_one(only_denial.clone(), &here, "n"));
    assert!(!check_one(only_denial, &here, "kube-system"));
    let not_here = json!([{"server": "*", "namespace": "*"}, {"server": "!https://a*", "namespace": "*"}]);
    assert!(!check_one(not_here.clone(), &here, "n"));
    assert!(check_one(not_here, &to("https://b", "b"), "n"));
    assert!(!check_one(json!([]), &here, "n"));
}

#[test]
fn a_project_permits_and_denies_a_cluster_by_either_of_its_names() {
    let cluster = ResolvedDestination { alias: "gke_acme".into(), ..to("https://a", "gke-acme") };
    let permits = |destinations: Value| {
        let rules = project(json!({"sourceRepos": ["*"], "destinations": destinations}));
        check(Some(&rules), "argocd/app", app("r", "n"), &cluster).is_empty()
    };
    for name in ["gke_acme", "gke-acme"] {
        assert!(permits(json!([{"name": name, "namespace": "*"}])), "{name}");
        let denying = json!([{"name": "*", "namespace": "*"}, {"name": format!("!{name}"), "namespace": "*"}]);
        assert!(!permits(denying), "{name}");
    }
}

#[test]
fn a_clusters_project_makes_it_a_destination() {
    let scoped = ResolvedDestination { project: "p".into(), ..to("https://a", "a") };
    let rules = project(json!({"sourceRepos": ["*"], "destinations": []}));
    assert_eq!(check(Some(&rules), "argocd/app", app("r", "n"), &scoped), []);
    let only = project(json!({"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
                              "permitOnlyProjectScopedClusters": true}));
    assert_eq!(check(Some(&only), "argocd/app", app("r", "n"), &scoped), []);
    assert_eq!(
        check(Some(&only), "argocd/app", app("r", "n"), &to("https://a", "a"))[0].rule,
        ProjectRule::Destination
    );
    assert!(permitted("p", &only, &to("https://a", "a")).namespaces.is_empty());
}

/// The hub checks each resource after rendering and the agent checks it before applying; both must agree.
#[test]
fn hub_and_agent_permit_the_same_resources() {
    let rules = project(json!({
        "destinations": [{"name": "a", "namespace": "*"}, {"name": "a", "namespace": "!{kube-system,argocd}"},
                         {"name": "a", "namespace": "!tmp-[0-9]"}],
        "clusterResourceWhitelist": [{"group": "", "kind": "Name*"}, {"group": "*.k8s.io", "kind": "ClusterRole"}],
        "namespaceResourceBlacklist": [{"group": "", "kind": "[SR]*"}],
    }));
    let permitted = permitted("p", &rules, &to("", "a"));
    let namespace = |name: &str| format!("namespace {name} is not permitted in project 'p'");
    let kind = |name: &str| format!("resource {name} is not permitted in project p");
    for (api_version, name, place, expect) in [
        ("v1", "ConfigMap", "team-a", None),
        ("v1", "ConfigMap", "kube-system", Some(namespace("kube-system"))),
        ("v1", "ConfigMap", "argocd", Some(namespace("argocd"))),
        ("v1", "ConfigMap", "argocd-2", None),
        ("v1", "ConfigMap", "tmp-7", Some(namespace("tmp-7"))),
        ("v1", "ConfigMap", "tmp-x", None),
        ("v1", "Secret", "team-a", Some(kind(":Secret"))),
        ("v1", "ResourceQuota", "argocd", Some(kind(":ResourceQuota"))),
        ("apps/v1", "ReplicaSet", "team-a", None),
        ("v1", "Namespace", "", None),
        ("v1", "Node", "", Some(kind(":Node"))),
        ("rbac.authorization.k8s.io/v1", "ClusterRole", "", None),
        (
            "rbac.authorization.k8s.io/v1",
            "ClusterRoleBinding",
            "",
            Some(kind("rbac.authorization.k8s.io:ClusterRoleBinding")),
        ),
    ] {
        let object = json!({"apiVersion": api_version, "kind": name, "metadata": {"name": "x", "namespace": place}});
        let key = ResourceKey::of(&object);
        let scope = manifest::scope(&key.group, &key.kind).unwrap();
        let hub = permitted.check(&key.group, &key.kind, scope, &key.namespace).err().map(|denied| denied.to_string());
        assert_eq!(hub, expect, "the hub on {key}");
        let (kinds, customizations) = (Kinds::new(), Customizations::default());
        let place = ResolveContext {
            namespace: "default",
            tracking_name: "shop",
            permitted: &permitted,
            kinds: &kinds,
            customizations: &customizations,
        };
        let placed = place_in_cluster(&[object], &place);
        let agent = placed.items.values().next().unwrap().denied.clone();
        assert_eq!(agent, expect, "the agent on {key}");
    }
}

/// Generates a `destinations` pattern: a literal, a glob, a negation or an empty string.
fn pattern() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["", "*", "a", "b", "a*", "!a", "!b", "!*"])
}

proptest! {
    /// The namespace rules sent to the agent match the hub's decision. They may be stricter for a contradictory entry,
    /// but never more lenient.
    #[test]
    fn hub_and_agent_permit_the_same_namespaces(
        items in prop::collection::vec((pattern(), pattern(), pattern()), 0..4),
        only_scoped: bool,
        scoped: bool,
        namespace in prop::sample::select(vec!["a", "b", "ab"]),
    ) {
        let destinations: Vec<Value> =
            items.iter().map(|(server, name, namespace)| json!({"server": server, "name": name, "namespace": namespace})).collect();
        let rules = project(json!({"sourceRepos": ["*"], "destinations": destinations, "permitOnlyProjectScopedClusters": only_scoped}));
        let destination = ResolvedDestination { project: if scoped { "p".into() } else { String::new() }, ..to("a", "b") };
        let hub = check(Some(&rules), "argocd/app", app("r", namespace), &destination).is_empty();
        let agent = permitted("p", &rules, &destination).permits_namespace(namespace);
        let is_denied = |pattern: &str, text: &str| pattern == "!*" || pattern.strip_prefix('!') == Some(text);
        let contradicts = items.iter().any(|(server, name, _)| is_denied(server, "a") || is_denied(name, "b"));
        if contradicts { prop_assert!(hub || !agent) } else { prop_assert_eq!(hub, agent) }
    }
}

#[test]
fn an_allowed_kind_with_a_name_permits_only_that_name() {
    for (name, expected) in [("team-*", [true, false]), ("*", [true, true]), ("", [false, false])] {
        let spec = json!({"clusterResourceWhitelist": [{"group": "", "kind": "Namespace", "name": name}]});
        let rules = permitted("p", &project(spec.clone()), &to("https://a", "a"));
        let key = |name| ResourceKey::of(&json!({"kind": "Namespace", "metadata": {"name": name}}));
        assert_eq!(["team-a", "bank"].map(|name| rules.check_key(&key(name)).is_ok()), expected, "{name}");
        let kind = Some(windlass_model::resource::Kind::AppProject);
        assert!(windlass_decide::settings::check(kind, &json!({"spec": spec})).is_empty(), "{name}");
    }
}

#[test]
fn a_custom_kind_is_denied_before_the_sync_only_if_no_scope_permits_it() {
    let rules = project(json!({"destinations": [{"name": "a", "namespace": "own"}]}));
    let rules = permitted("p", &rules, &to("https://a", "a"));
    for (namespace, is_denied) in [("own", false), ("kube-system", true)] {
        let denial =
            windlass_decide::planner::resource_denial(&rules, "own", ["example.com", "Widget", namespace], None);
        assert_eq!(denial.is_some(), is_denied, "{namespace}");
    }
}

#[test]
fn a_crd_in_the_manifests_decides_the_scope_before_the_sync() {
    let rules = project(json!({"destinations": [{"name": "a", "namespace": "own"}]}));
    let rules = permitted("p", &rules, &to("https://a", "a"));
    for (scope, is_denied) in [("Namespaced", false), ("Cluster", true)] {
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "spec": {"group": "example.com", "scope": scope, "names": {"kind": "Widget"}}});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}});
        let known = windlass_model::kinds::ManifestKind::of_all(&[widget, crd])[0].scope;
        let denial = windlass_decide::planner::resource_denial(&rules, "own", ["example.com", "Widget", ""], known);
        assert_eq!(denial.is_some(), is_denied, "{scope}");
    }
}

//! Tests where a parent's manifests are applied, and which of its children it waits for.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{
    STATE_VERSION,
    app_of_apps::*,
    state::{ObjectKey, State},
};
use windlass_model::{ids::NamespacedName, manifest, resource::Kind, sops::FILES_FIELD};

use super::app_of_apps::{application, check, state};
use crate::access::{WriteDenied, replacement};

fn object(kind: &str, name: &str, data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": data})
}

fn plain(kind: &str, name: &str) -> Value {
    object(kind, name, &json!({}))
}

fn settings(data: &Value) -> Value {
    object("ConfigMap", "argocd-cm", data)
}

fn set(project: &str, generator: &Value) -> Value {
    let spec = json!({"generators": [generator], "template": {"spec": {"project": project}}});
    json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": project}, "spec": spec})
}

fn hub(objects: &[Value]) -> State {
    let mut state = state(objects);
    state.meta_mut().version = STATE_VERSION;
    state
}

fn marked(routing: &Routing, grant: &str, manifests: &[Value]) -> (Vec<Value>, usize) {
    let (mut manifests, grants) = (manifests.to_vec(), Vec::from_iter((!grant.is_empty()).then(|| grant.to_owned())));
    let warnings = routing.mark(&mut manifests, &Placement { namespace: "argocd", grants: &grants, has_agent: true });
    (manifests, warnings.len())
}

fn routes(manifests: &[Value]) -> Vec<Route> {
    manifests.iter().map(|it| Route::of(it, "argocd", "argocd")).collect()
}

fn routing(mode: &str) -> Routing {
    let token = |name: &str| json!({"pullRequest": {"github": {"tokenRef": {"secretName": name}}}});
    Routing::of(&hub(&[
        settings(
            &json!({ROUTING_SETTING: mode, TRUSTED_PROJECTS: "ops,tools", "oidc.config": "clientSecret: $sso:key"}),
        ),
        set("ops", &token("github")),
        set("tools", &json!({"plugin": {"configMapRef": {"name": "plugin"}}})),
        object("ConfigMap", "plugin", &json!({"token": "$plugin-token:key"})),
        set("tenant", &token("database")),
    ]))
}

#[test]
fn only_objects_that_the_hub_reads_reach_it_and_only_with_a_grant() {
    let mut forged = plain("Secret", "other");
    json::set(&mut forged, &["metadata", "annotations", manifest::ROUTE_ANNOTATION], json!("hub"));
    let mut encrypted = plain("Secret", "sso");
    json::set(&mut encrypted, &[FILES_FIELD], json!([]));
    for (manifest, grant, route, warnings) in [
        (plain("Secret", "argocd-notifications-secret"), "*", Route::Hub, 0),
        (plain("Secret", "argocd-notifications-secret"), "", Route::Cluster, 1),
        (plain("Secret", "sso"), "*", Route::Both, 0),
        (plain("Secret", "sso"), "ss?", Route::Both, 0),
        (plain("Secret", "sso"), "github", Route::Cluster, 1),
        (plain("Secret", "github"), "*", Route::Both, 0),
        (plain("Secret", "plugin-token"), "*", Route::Both, 0),
        (plain("ConfigMap", "plugin"), "*", Route::Both, 0),
        (plain("Secret", "database"), "*", Route::Cluster, 0),
        (plain("ConfigMap", "argocd-image-updater-config"), "", Route::Cluster, 0),
        (plain("ConfigMap", "argocd-rbac-cm"), "", Route::Hub, 0),
        (forged, "*", Route::Cluster, 0),
        (encrypted, "*", Route::Cluster, 1),
    ] {
        let (manifests, found) = marked(&routing("references"), grant, std::slice::from_ref(&manifest));
        assert_eq!((routes(&manifests), found), (vec![route], warnings), "{manifest} with {grant:?}");
    }
}

#[test]
fn a_trusted_parent_brings_a_reference_together_with_its_object() {
    let own = [set("new", &json!({"scmProvider": {"github": {"appSecretName": "app"}}})), plain("Secret", "app")];
    assert_eq!(routes(&marked(&routing("references"), "*", &own).0), [Route::Hub, Route::Both]);
    assert_eq!(routes(&marked(&routing("references"), "app", &own).0), [Route::Hub, Route::Cluster]);
}

#[test]
fn a_listed_name_leaves_a_secret_to_the_mirror_only_if_there_is_one() {
    for (source, route) in [("", Route::Hub), ("in-cluster/argocd", Route::Cluster)] {
        let data =
            json!({ROUTING_SETTING: "references", MIRRORED_NAMES_SETTING: "argocd-secret", MIRROR_SETTING: source});
        let routing = Routing::of(&hub(&[settings(&data)]));
        assert_eq!(routes(&marked(&routing, "*", &[plain("Secret", "argocd-secret")]).0), [route]);
    }
}

#[test]
fn an_upgraded_hub_keeps_its_bundles_and_warns() {
    let all = [plain("Secret", "argocd-secret"), plain("Secret", "sso"), plain("ConfigMap", "argocd-other")];
    assert_eq!(marked(&routing(""), "*", &all), (all.to_vec(), 3));
    assert_eq!(AwaitedChildren::of(&hub(&[])), AwaitedChildren::All);
}

/// Covers every change between the combinations of a setting and a grant.
#[test]
fn no_change_of_route_makes_an_object_prunable() {
    let all = [plain("Secret", "argocd-secret"), plain("Secret", "sso"), plain("ConfigMap", "argocd-other")];
    let bundles = [("prefix", "*"), ("references", "*"), ("references", "")];
    let bundles = bundles.map(|(mode, grant)| marked(&routing(mode), grant, &all).0);
    for (before, after) in bundles.iter().flat_map(|before| bundles.iter().map(move |after| (before, after))) {
        let old = Shares::of(before.clone(), "argocd", "argocd", &[]);
        let new = Shares::of(after.clone(), "argocd", "argocd", &old.agent);
        for (had, has) in [(old.hub, [new.hub, new.kept_by_hub]), (old.agent, [new.agent, new.kept_by_agent])] {
            let is_kept = |old: &Value| has.iter().flatten().any(|it| manifest::name(it) == manifest::name(old));
            assert!(had.iter().all(is_kept), "{before:?} to {after:?}");
        }
    }
}

#[test]
fn a_stored_bundle_gets_the_routes_and_warnings_of_a_new_render() {
    let all = [plain("Secret", "argocd-secret"), plain("Secret", "sso"), plain("ConfigMap", "argocd-other")];
    let settings = [("prefix", "*"), ("references", "*"), ("references", "other")];
    for (before, (mode, grant)) in settings.into_iter().flat_map(|before| settings.map(|after| (before, after))) {
        let mut stored = marked(&routing(before.0), before.1, &all).0;
        let place = Placement { namespace: "argocd", grants: &[grant.to_owned()], has_agent: true };
        let warnings = routing(mode).mark_again(&mut stored, &place).unwrap();
        let (fresh, count) = marked(&routing(mode), grant, &all);
        assert_eq!((routes(&stored), warnings.len()), (routes(&fresh), count), "{before:?} to {mode} {grant}");
    }
}

#[test]
fn argo_cds_own_application_gives_only_its_settings() {
    let labelled = |kind: &str, name: &str| {
        let mut object = plain(kind, name);
        json::set(&mut object, &["metadata", "labels", "app.kubernetes.io/part-of"], json!("argocd"));
        object
    };
    let (chart, expected): (Vec<Value>, Vec<Route>) = [
        (labelled("StatefulSet", "argocd-application-controller"), Route::Nowhere),
        (labelled("ConfigMap", "argocd-redis-health"), Route::Nowhere),
        (plain("CustomResourceDefinition", "applications.argoproj.io"), Route::Nowhere),
        (labelled("ConfigMap", "argocd-cm"), Route::Hub),
        (labelled("Secret", "argocd-secret"), Route::Hub),
        (labelled("Namespace", "argocd"), Route::Cluster),
        (plain("Deployment", "argocd-image-updater"), Route::Cluster),
    ]
    .into_iter()
    .unzip();
    let imported = imported_settings(&Value::Null).map(|(key, value)| (key.to_owned(), json!(value)));
    let imported = settings(&Value::Object(imported.into_iter().collect()));
    let (manifests, _) = marked(&Routing::of_objects("argocd", [&imported]), "*", &chart);
    assert_eq!((routes(&manifests), installs_argo_cd(&manifests)), (expected, None));
    assert!(manifest::annotation_has(&manifests[0], "argocd.argoproj.io/hook", "Skip"));
    assert_eq!(AwaitedChildren::of(&hub(&[imported])), AwaitedChildren::None);
}

#[test]
fn a_wave_waits_only_for_children_that_will_be_synced() {
    let mut automated = application("automated", "p", "");
    json::set(&mut automated, &["spec", "syncPolicy", "automated"], json!({}));
    let mut paused = automated.clone();
    paused["metadata"] = json!({"name": "paused", "annotations": {"argocd.argoproj.io/skip-reconcile": "true"}});
    let state = hub(&[automated, paused, application("manual", "p", "")]);
    let awaited = [AwaitedChildren::All, AwaitedChildren::Automated, AwaitedChildren::None];
    for (name, expected) in
        [("automated", [true, true, false]), ("manual", [true, false, false]), ("paused", [true, false, false])]
    {
        let key = state.control_key(Kind::Application, name);
        assert_eq!(awaited.map(|it| is_awaited(&state, it, &key.name, state.object(&key).unwrap())), expected);
    }
}

#[test]
fn a_plan_refuses_a_child_with_an_unknown_field_unless_validation_is_off() {
    let state = hub(&[settings(&json!({TRUSTED_PROJECTS: "ops"})), application("root", "ops", "")]);
    let (root, key) = (NamespacedName::new("argocd", "root"), state.control_key(Kind::Application, "child"));
    for (options, is_refused) in [("", true), ("Validate=false", false)] {
        let mut child = application("child", "ops", "");
        json::set(&mut child, &["metadata", "annotations", "argocd.argoproj.io/sync-options"], json!(options));
        json::set(&mut child, &["spec", "syncPolicy", "automated", "prun"], json!(true));
        let applied =
            crate::change_plan::Draft::of(&state).apply_manifest::<crate::access::Rights>(&root, &key, None, &child);
        assert_eq!(applied.is_err_and(|error| error.contains("prun")), is_refused, "{options}");
    }
}

#[test]
fn only_a_trusted_parent_closes_a_cycle() {
    let state = hub(&[
        settings(&json!({TRUSTED_PROJECTS: "ops"})),
        application("root", "ops", "root"),
        application("child", "ops", "root"),
        application("tenant", "shop", "root"),
    ]);
    for parent in ["root", "child"] {
        assert_eq!(check(&state, parent, &application("root", "ops", parent)), Ok(()));
    }
    let denied = check(&state, "tenant", &application("tenant", "shop", "tenant"));
    assert!(matches!(denied, Err(WriteDenied::Itself { .. })), "{denied:?}");
    let [root, child] = ["root", "child"].map(|name| NamespacedName::new("argocd", name));
    assert!(is_back_edge(&state, &root, &ObjectKey::application(&root)));
    assert!(encloses(&state, &child, &ObjectKey::application(&root)));
    assert!(!encloses(&state, &root, &ObjectKey::application(&child)));
}

#[test]
fn replacing_the_settings_keeps_trust_and_revocations() {
    let kept = json!({TRUSTED_PROJECTS: "ops", UNTRUSTED_PROJECTS: "shop", "windlass.observeNewClusters": "true"});
    let mut stored = settings(&kept);
    for key in ["url", "windlass.mirrorSecrets"] {
        json::set(&mut stored, &["data", key], json!("old"));
    }
    let own = json!([{"manager": "windlass", "fieldsV1": {"f:data": {"f:windlass.mirrorSecrets": {}}}}]);
    json::set(&mut stored, &["metadata", "managedFields"], own);
    let state = hub(&[stored]);
    let replaced = replacement(&state, &state.control_key(Kind::ConfigMap, "argocd-cm"), &settings(&json!({})));
    assert_eq!(replaced["data"], kept);
}

#[test]
fn every_application_of_a_cycle_encloses_the_others_whichever_is_older() {
    for names in [&["a", "b"][..], &["b", "a"], &["a", "b", "c"], &["c", "b", "a"]] {
        let parents = names.iter().cycle().skip(1);
        let mut all: Vec<Value> =
            names.iter().zip(parents).map(|(name, parent)| application(name, "p", parent)).collect();
        all.push(application("leaf", "p", "a"));
        let state = hub(&all);
        let key = |name: &str| state.control_key(Kind::Application, name);
        for parent in names {
            let above = lineage(&state, &key(parent).name);
            assert!(names.iter().all(|name| above.contains(&key(name))) && !above.contains(&key("leaf")), "{above:?}");
        }
    }
}

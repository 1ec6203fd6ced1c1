//! Tests that no indirect writer has more rights than a user with the grants of its project.

mod authors;
mod delegates;
mod routes;
mod tenant_limits;

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_generate::{ClusterView, GenerateError};
use windlass_hub_core::{
    Command, ObjectKey, STATE_VERSION,
    app_of_apps::{self, CHILD_PROJECTS, HUB_OBJECTS, KEPT_SETTINGS, PARENT_ANNOTATION},
    command::{Part, TargetChange, Write},
};
use windlass_model::{
    ids::NamespacedName,
    manifest::{self, TRACKING_ANNOTATION},
    resource::{ClusterSecret, Kind, SECRET_TYPE_LABEL},
};
use windlass_test_support::Random;

use super::apply::{Hub, change};
use crate::{
    access::{Identity, Policy, Rights, SetLimits, WriteDenied, sets},
    planner::cluster_secrets::object_name,
};

const PROJECTS: [&str; 3] = ["shop", "bank", "tools"];

fn object(kind: Kind, name: &str, fields: Value) -> Value {
    let mut object = fields;
    object["apiVersion"] = json!(kind.info().api_version());
    object["kind"] = json!(kind.info().name);
    object["metadata"]["name"] = json!(name);
    object["metadata"]["namespace"] = json!("argocd");
    object
}

fn key_of(object: &Value) -> ObjectKey {
    ObjectKey::new(crate::settings::kind_of(object).unwrap(), "argocd", manifest::name(object))
}

fn annotated(mut object: Value, annotation: &str, value: &str) -> Value {
    json::set(&mut object, &["metadata", "annotations", annotation], json!(value));
    object
}

fn tracked(object: Value) -> Value {
    annotated(object, TRACKING_ANNOTATION, "root:/Any:argocd/any")
}

fn application(name: &str, project: &str) -> Value {
    object(Kind::Application, name, json!({"spec": {"project": project}}))
}

fn project(name: &str, destinations: &Value) -> Value {
    object(Kind::AppProject, name, json!({"spec": {"destinations": destinations}}))
}

fn shop() -> Value {
    project("shop", &json!([{"name": "in-cluster", "namespace": "argocd"}]))
}

fn config_map(name: &str, data: &Value) -> Value {
    object(Kind::ConfigMap, name, json!({"data": data}))
}

fn secret(name: &str, kind: &str, fields: &Value) -> Value {
    object(Kind::Secret, name, json!({"metadata": {"labels": {SECRET_TYPE_LABEL: kind}}, "stringData": fields}))
}

fn set(project: &str, generator: &Value) -> Value {
    let spec = json!({"generators": [generator], "template": {"spec": {"project": project}}});
    object(Kind::ApplicationSet, "set", json!({"spec": spec}))
}

impl Hub {
    /// Returns a hub with `objects` and the parent `root` of the project `shop`.
    fn with_root(version: u32, objects: &[Value]) -> Self {
        let mut hub = Self::at_version(version);
        objects.iter().for_each(|object| hub.store_object(object));
        hub.store_object(&application("root", "shop"));
        let key = ObjectKey::new(Kind::Application, "argocd", "root");
        let uid = hub.state.object(&key).unwrap().uid.clone();
        let cluster = Some(app_of_apps::CLUSTER.to_owned());
        let change = TargetChange { cluster, ..change("root", &uid, "all", true) };
        hub.activate(NamespacedName::new("argocd", "first"), key, change).unwrap();
        hub
    }

    fn store_object(&mut self, object: &Value) {
        let (key, body) = (key_of(object), object.to_string());
        let write = match self.state.object(&key) {
            Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
            None => Write::Create { key, uid: format!("uid-{}", self.requests), body, sealed: None },
        };
        self.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    fn stored_version(&self, object: &Value) -> Option<Value> {
        self.state.object(&key_of(object)).map(|record| record.value())
    }

    fn root_rights(&self) -> Rights {
        Rights::of_parent(&self.state, &NamespacedName::new("argocd", "root"))
    }

    /// Returns a user with the RBAC permissions `RESOURCE, ACTION, OBJECT`.
    fn user_rights(lines: impl IntoIterator<Item = String>) -> Rights {
        let csv: Vec<String> = lines.into_iter().map(|line| format!("p, ann, {line}, allow")).collect();
        let policy = Policy::new(&json!({"data": {"policy.csv": csv.join("\n")}}), []);
        Rights::new(Arc::new(policy), &Identity::account("ann"))
    }

    /// Returns the object that would be stored.
    fn try_write(&self, rights: &Rights, manifest: &Value) -> Result<Value, WriteDenied> {
        let (key, old, mut new) = (key_of(manifest), self.stored_version(manifest), manifest.clone());
        rights.set_author_fields(&self.state, &key, old.as_ref(), &mut new);
        rights.authorize_change(&self.state, &key, old.as_ref(), Some(&new)).map(|()| new)
    }

    fn try_delete(&self, rights: &Rights, object: &Value) -> Result<(), WriteDenied> {
        rights.authorize_change(&self.state, &key_of(object), self.stored_version(object).as_ref(), None)
    }

    fn root_may_write(&self, manifest: &Value) -> bool {
        self.try_write(&self.root_rights(), manifest).is_ok()
    }

    fn sync_as_root(&mut self, manifest: &Value) -> Value {
        let written = self.try_write(&self.root_rights(), &tracked(manifest.clone())).unwrap();
        self.store_object(&written);
        written
    }

    fn set_trusted(&mut self, projects: &str) {
        self.store_object(&config_map("argocd-cm", &json!({app_of_apps::TRUSTED_PROJECTS: projects})));
    }

    fn set_denial(&self, set: &Value, clusters: &[ClusterView]) -> Option<GenerateError> {
        SetLimits::of(&self.state, &key_of(set), &self.stored_version(set).unwrap(), clusters).denial()
    }
}

fn random_manifest(random: &mut Random) -> Value {
    let (owner, name) = (*random.pick(&PROJECTS), *random.pick(&["a", "b", "argocd-secret"]));
    let scope = *random.pick(&["shop", "bank", "tools", ""]);
    let generators = [
        json!({"list": {}}),
        json!({"git": {"repoURL": "https://git.example/bank"}}),
        json!({"clusters": {}}),
        json!({"plugin": {"configMapRef": {"name": "a"}}}),
        json!({"pullRequest": {"github": {"tokenRef": {"secretName": "argocd-rbac-cm"}}}}),
    ];
    let servers = ["https://one", "https://in-cluster", "https://kubernetes.default.svc", "windlass://east"];
    let cluster = json!({"project": scope, "server": random.pick(&servers), "name": random.pick(&["", "east", "new"])});
    let everywhere = json!([{"server": "*", "namespace": "*"}]);
    let grant = *random.pick(&[CHILD_PROJECTS, HUB_OBJECTS, KEPT_SETTINGS]);
    let settings = *random.pick(&["argocd-notifications-cm", "argocd-rbac-cm", "argocd-other"]);
    match random.below(8) {
        0 => application(name, owner),
        1 => set(if random.chance(20) { "{{project}}" } else { owner }, random.pick(&generators)),
        2 => project("tools", &if random.chance(50) { everywhere } else { json!([]) }),
        3 => annotated(project("tools", &json!([])), grant, "*"),
        4 => config_map(settings, &json!({})),
        5 => secret(name, "cluster", &cluster),
        6 => secret(name, "repo-creds", &json!({"project": scope, "url": "git.example/a"})),
        _ => secret(
            name,
            "repository",
            &json!({"project": scope, "url": "https://git.example", "useAwsIdentity": "true"}),
        ),
    }
}

#[test]
fn a_parent_writes_only_what_a_user_with_the_grants_of_its_project_could() {
    let mut outcomes = [0, 0];
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let children: Vec<&str> = ["bank", "tools"].into_iter().filter(|_| random.chance(40)).collect();
        let mut hub = Hub::with_root(STATE_VERSION, &[annotated(shop(), CHILD_PROJECTS, &children.join(","))]);
        let kinds = ["applications", "applicationsets", "repositories", "clusters"];
        let inside = children.iter().chain(&["shop"]).flat_map(|it| kinds.map(|kind| format!("{kind}, *, {it}/*")));
        let user = Hub::user_rights(inside.chain(children.iter().map(|it| format!("projects, *, {it}"))));
        for _ in 0..30 {
            let manifest = tracked(random_manifest(&mut random));
            let (parent, case) = (hub.root_rights(), format!("seed {seed}: {manifest}"));
            let is_deletable = hub.try_delete(&parent, &manifest).is_ok();
            assert!(!is_deletable || hub.try_delete(&user, &manifest).is_ok(), "{case}");
            let (indirect, direct) = (hub.try_write(&parent, &manifest), hub.try_write(&user, &manifest));
            outcomes[usize::from(indirect.is_ok())] += 1;
            let derived = direct.iter().filter_map(ClusterSecret::read).next().map(|it| object_name(&it));
            assert_ne!(derived.as_deref(), Some("in-cluster"), "{case}");
            match indirect {
                Ok(written) => {
                    assert!(direct.is_ok(), "{case}");
                    let is_limited = app_of_apps::limiting_project(&hub.state, &written) == Some("shop");
                    let is_marked = direct.as_ref().map(sets::marks) == Ok(sets::marks(&written));
                    assert!(is_marked || (is_limited && hub.stored_version(&manifest).is_some()), "{case}");
                    hub.store_object(&written);
                }
                Err(denied) => {
                    assert!(denied.to_string().contains("`windlass proj trust shop`"), "{case}: {denied}");
                    if random.chance(30) {
                        // An administrator writes it, so the tracking annotation alone must grant nothing.
                        hub.store_object(&manifest);
                    }
                }
            }
        }
    }
    assert!(outcomes.iter().all(|count| *count > 100), "{outcomes:?}");
}

#[test]
fn a_parent_cannot_delete_the_application_of_another_project_but_can_leave_it_behind() {
    let theirs = tracked(application("ledger", "bank"));
    let hub = Hub::with_root(STATE_VERSION, &[shop(), theirs.clone()]);
    assert!(matches!(hub.try_delete(&hub.root_rights(), &theirs), Err(WriteDenied::Project { .. })));
    assert!(hub.root_may_write(&application("ledger", "bank")));
    assert!(!hub.root_may_write(&application("ledger", "shop")));
    let other = Rights::of_parent(&hub.state, &NamespacedName::new("argocd", "other"));
    assert!(hub.try_write(&other, &application("ledger", "bank")).is_err());
}

#[test]
fn a_parent_owns_a_secret_by_uid_and_cannot_redirect_it() {
    let credentials = |field: &str, value: &str| {
        let mut secret = tracked(secret("all", "repo-creds", &json!({"url": "https://git.example"})));
        secret["stringData"][field] = json!(value);
        secret
    };
    let mut hub = Hub::with_root(STATE_VERSION, &[shop()]);
    assert!(!hub.root_may_write(&credentials("password", "old")));
    hub.set_trusted("shop");
    hub.sync_as_root(&credentials("password", "old"));
    let policy = hub.sync_as_root(&config_map("argocd-rbac-cm", &json!({})));
    hub.set_trusted("");
    assert!(hub.root_may_write(&credentials("password", "new")));
    assert!(!hub.root_may_write(&credentials("proxy", "https://shop.example")));
    assert!(!hub.root_may_write(&credentials("project", "shop")));
    assert!(!hub.root_may_write(&policy));

    hub.delete("root");
    hub.store_object(&application("root", "shop"));
    assert!(!hub.root_may_write(&credentials("password", "new")));
}

#[test]
fn the_upgrade_converts_existing_access_once() {
    let repository = tracked(secret("git", "repository", &json!({"url": "https://git.example"})));
    let settings = tracked(config_map("argocd-notifications-cm", &json!({})));
    let mut hub = Hub::with_root(7, &[shop(), repository.clone(), settings.clone()]);
    for _ in 0..2 {
        hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
        assert!(hub.root_may_write(&repository) && hub.root_may_write(&settings));
    }
    let granted = hub.stored_version(&shop()).unwrap();
    assert_eq!(manifest::annotation(&granted, KEPT_SETTINGS), Some("argocd-notifications-cm"));
    hub.store_object(&shop());
    hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    assert!(hub.root_may_write(&repository) && !hub.root_may_write(&settings));

    let revoked = config_map("argocd-cm", &json!({app_of_apps::UNTRUSTED_PROJECTS: "shop"}));
    let mut hub = Hub::with_root(7, &[shop(), settings.clone(), revoked]);
    for _ in 0..2 {
        hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
        assert!(!hub.root_may_write(&settings));
    }
}

#[test]
fn an_applicationset_loses_its_rights_with_its_parent() {
    let labels = [("tier".to_owned(), "bank".to_owned())].into();
    let foreign = [ClusterView { name: "vault".to_owned(), labels, ..ClusterView::default() }];
    let selecting = |tier: &str| json!({"clusters": {"selector": {"matchLabels": {"tier": tier}}}});
    for (manifest, is_denied) in [
        (set("shop", &json!({"git": {"repoURL": "https://git.example/bank"}})), false),
        (set("shop", &json!({"oci": {"repoURL": "oci://registry.example/bank"}})), false),
        (set("shop", &selecting("shop")), false),
        (set("shop", &selecting("bank")), true),
        (set("shop", &selecting("{{tier}}")), true),
        (set("bank", &json!({"list": {}})), true),
        (set("{{project}}", &json!({"list": {}})), true),
    ] {
        let mut hub = Hub::with_root(STATE_VERSION, &[shop()]);
        hub.set_trusted("shop");
        let mut written = hub.sync_as_root(&manifest);
        assert_eq!((sets::marks(&written), hub.set_denial(&manifest, &foreign)), ([false; 2], None), "{manifest}");
        hub.set_trusted("");
        let denial = hub.set_denial(&manifest, &foreign).map(|error| error.reason());
        assert_eq!(denial, is_denied.then_some(GenerateError::NOT_PERMITTED), "{manifest}");

        let user = Hub::user_rights(["applicationsets, *, */*".to_owned()]);
        let edited = hub.try_write(&user, &manifest).unwrap();
        assert!(manifest::annotation(&edited, PARENT_ANNOTATION).is_some(), "a user has removed the binding");
        SetLimits::of(&hub.state, &key_of(&manifest), &written, &foreign).restrict(&mut written);
        assert_eq!(json::text(&written, &sets::OWN_REPOSITORIES), "true");
    }
}

#[test]
fn a_label_that_attracts_access_to_the_hub_needs_an_administrator() {
    let globals = "- {projectName: base, labelSelector: {matchLabels: {tier: hub}}}";
    let base = project("base", &json!([{"server": "*", "namespace": "*"}]));
    let bank = project("bank", &json!([]));
    let settings = config_map("argocd-cm", &json!({"globalProjects": globals}));
    let hub = Hub::with_root(STATE_VERSION, &[base, bank.clone(), settings]);
    for (tier, is_allowed) in [("edge", true), ("hub", false)] {
        let mut labelled = bank.clone();
        labelled["metadata"]["labels"] = json!({"tier": tier});
        let user = Hub::user_rights(["projects, *, bank".to_owned()]);
        assert_eq!(hub.try_write(&user, &labelled).is_ok(), is_allowed, "{tier}");
    }
}

#[test]
fn the_mirror_cannot_put_in_cluster_into_a_project() {
    let hub = Hub::new();
    for (project, is_allowed) in [("", true), ("shop", false)] {
        let found = secret("own", "cluster", &json!({"server": "https://kubernetes.default.svc", "project": project}));
        assert_eq!(hub.try_write(&Rights::of_mirror(&hub.state), &found).is_ok(), is_allowed, "{project}");
    }
}

#[test]
fn a_tenants_generator_reads_masked_annotations_only_on_its_own_clusters() {
    let settings = config_map("argocd-cm", &json!({"resource.sensitive.mask.annotations": "api-key"}));
    let hub = Hub::with_root(STATE_VERSION, &[project("shop", &json!([{"name": "*", "namespace": "*"}])), settings]);
    let clusters = ["shop", ""].map(|project| ClusterView {
        name: format!("of-{project}"),
        project: project.to_owned(),
        annotations: [("api-key".to_owned(), "hidden".to_owned())].into(),
        ..ClusterView::default()
    });
    let tenant = |more: &[&str]| {
        Hub::user_rights(more.iter().chain(&["applicationsets, *, shop/*"]).map(|line| (*line).to_owned()))
    };
    let mut written = hub.try_write(&tenant(&[]), &set("shop", &json!({"clusters": {}}))).unwrap();
    let seen = sets::own_clusters(&hub.state, &written, &clusters).unwrap();
    assert_eq!(seen.iter().map(|it| it.annotations["api-key"].as_str()).collect::<Vec<_>>(), ["hidden", "++++++++"]);
    let is_denied = |set: &Value| SetLimits::of(&hub.state, &key_of(set), set, &clusters).denial().is_some();
    assert!(!is_denied(&written));
    written["spec"]["template"]["metadata"]["name"] = json!("{{metadata.annotations.api-key}}");
    assert!(is_denied(&written));
    assert!(hub.try_write(&tenant(&["clusters, get, *"]), &set("shop", &json!({"clusters": {}}))).is_err());
}

//! Tests which projects reach a tenant's private cluster, and what ApplicationSets do with the others.

use serde_json::{Value, json};
use windlass_decide::{
    access::{authorize_run, sets::without_private_clusters},
    hubs::recovery::set_changes,
    planner::{Admission, Applications, PreparedApplication, RenderedSources, sets},
    projects::closed_destinations,
};
use windlass_formats::time::Millis;
use windlass_generate::{GenerateLimits, generate_again};
use windlass_hub_core::{
    Command, ObjectKey, STATE_VERSION,
    command::{PlannedChange, TargetChange, Write},
};
use windlass_model::{
    ids::{Digest, NamespacedName, uuid_v4},
    kinds::ManifestKind,
    resource::{
        ApplicationSetSpec, ApplicationSpec, FORMER_TENANT_ANNOTATION, Kind, PRIVATE_CLUSTERS_ANNOTATION, RolloutCause,
        TENANT_ANNOTATION, TENANT_CLUSTERS_ANNOTATION, parse,
    },
};

use super::{BTreeMap, BundleRef, Hub, NoSources, observed};

const PRIVATE: [&str; 3] = ["metadata", "annotations", PRIVATE_CLUSTERS_ANNOTATION];
const TENANT: [&str; 3] = ["metadata", "annotations", TENANT_ANNOTATION];
const FORMER_TENANT: [&str; 3] = ["metadata", "annotations", FORMER_TENANT_ANNOTATION];
const OPTED_IN: [&str; 3] = ["metadata", "annotations", TENANT_CLUSTERS_ANNOTATION];

fn spec(project: &str, cluster: &str) -> Value {
    json!({"project": project, "source": {"repoURL": "r", "path": "p"}, "destination": {"name": cluster, "namespace": "n"}})
}

/// Returns a hub with the shared cluster `eu` and the cluster `kiosk` of `shop`, and the keys of `shop` and `ops`.
fn hub() -> (Hub, ObjectKey, ObjectKey) {
    let mut hub = Hub::new();
    let [shop, ops] = [("shop", json!([])), ("ops", json!([{"server": "*", "namespace": "*"}]))].map(|(name, to)| {
        let project = json!({"metadata": {"name": name}, "spec": {"sourceRepos": ["*"], "destinations": to}});
        hub.create(Kind::AppProject, "argocd", &project)
    });
    hub.create(Kind::Cluster, "", &json!({"metadata": {"name": "eu"}, "spec": {}}));
    let kiosk = json!({"metadata": {"name": "kiosk"}, "spec": {"project": "shop", "servers": ["https://*.example"]}});
    hub.create(Kind::Cluster, "", &kiosk);
    (hub, shop, ops)
}

fn permits(hub: &Hub, project: &str) -> bool {
    let spec: ApplicationSpec = parse("spec", &spec(project, "kiosk")).unwrap().value;
    Admission::of(&hub.state).check(&NamespacedName::new("argocd", "web"), &spec).denials.is_empty()
}

/// Runs an ApplicationSet as the leader does, applies its writes, and returns the names of the Applications that change.
fn run(hub: &mut Hub, key: &ObjectKey) -> Vec<String> {
    let record = hub.state.object(key).unwrap().clone();
    let spec = parse::<ApplicationSetSpec>("spec", &record.value()["spec"]).unwrap().value;
    let clusters = Applications::cluster_views(&hub.state);
    let clusters = without_private_clusters(&hub.state, &record.value(), &clusters).unwrap_or(clusters);
    let mut run = generate_again(&key.name, &spec, &clusters, &NoSources, &GenerateLimits::default(), &BTreeMap::new());
    assert_eq!(authorize_run(&hub.state, (key, &record), &spec, &mut run), None);
    let changed = set_changes(&hub.state, key, &spec, &run).into_iter().map(|it| it.key.name.name).collect();
    let mut uids = hub.requests;
    let new_uid = || {
        uids += 1;
        uuid_v4([uids, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2])
    };
    let (moves, wall) = (sets::Moves::default(), Millis::from_secs(1_000));
    let plan = sets::plan(&hub.state, (key, &record), &moves, &spec, &run, wall, new_uid);
    for writes in [plan.writes, plan.report].into_iter().filter(|writes| !writes.is_empty()) {
        hub.apply(Command::Write { writes });
    }
    changed
}

#[test]
fn only_an_opt_in_that_names_the_tenant_reaches_a_private_cluster() {
    let (mut hub, shop, ops) = hub();
    assert!(permits(&hub, "ops"), "a project without the annotation shares its clusters");
    hub.change(&shop, &PRIVATE, json!("true"));
    assert!(permits(&hub, "shop"));
    for (field, pattern, tenants, expected) in [
        ("server", "*", "", false),
        ("name", "k*", "", false),
        ("name", "!eu", "", false),
        ("server", "https://*.example", "", false),
        ("name", "kiosk", "", false),
        ("name", "kiosk", "shop/kiosk", true),
        ("name", "kiosk", "bank/kiosk, shop/till", false),
        ("server", "*", "bank", false),
        ("server", "*", "bank, sh*", true),
        ("name", "eu", "shop", false),
    ] {
        hub.change(&ops, &["spec", "destinations"], json!([{field: pattern, "namespace": "*"}]));
        hub.change(&ops, &OPTED_IN, json!(tenants));
        assert_eq!(permits(&hub, "ops"), expected, "{pattern} {tenants}");
        let warnings = closed_destinations(&hub.state, &ops, &hub.state.object(&ops).unwrap().value());
        assert_eq!(warnings.len(), usize::from(pattern == "kiosk" && !expected), "{pattern} {tenants}");
    }
}

#[test]
fn a_set_leaves_a_private_cluster_out_and_never_deletes_an_application_there() {
    let (mut hub, shop, ops) = hub();
    hub.change(&shop, &PRIVATE, json!("true"));
    let template = json!({"metadata": {"name": "{{name}}"}, "spec": spec("ops", "{{name}}")});
    let set = json!({"metadata": {"name": "base"}, "spec": {"generators": [{"clusters": {}}], "template": template}});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(run(&mut hub, &set), ["eu"]);
    hub.change(&ops, &OPTED_IN, json!("shop"));
    assert_eq!(run(&mut hub, &set), ["kiosk"]);

    hub.change(&ops, &OPTED_IN, json!(""));
    assert!(run(&mut hub, &set).is_empty() && !permits(&hub, "ops"));
    hub.change(&set, &["spec", "generators"], json!([{"list": {"elements": [{"name": "eu"}]}}]));
    assert!(run(&mut hub, &set).is_empty(), "the Application stays although no generator returns it");
    hub.change(&shop, &PRIVATE, json!("false"));
    assert_eq!(run(&mut hub, &set), ["kiosk"], "on a shared cluster, the same Application is dropped");
}

#[test]
fn a_stored_misspelt_safeguard_blocks_a_set_and_its_applications() {
    let (mut hub, _, ops) = hub();
    let template = json!({"metadata": {"name": "{{name}}"}, "spec": spec("ops", "{{name}}")});
    let set = json!({"metadata": {"name": "base"}, "spec": {"generators": [{"clusters": {}}], "template": template}});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(run(&mut hub, &set), ["eu", "kiosk"]);
    let app = ObjectKey::new(Kind::Application, "argocd", "eu");
    for key in [&app, &ops, &set] {
        for (name, is_sent) in [("windlass.io/rolloutPolicy", false), ("example.com/note", true)] {
            hub.change(key, &["metadata", "annotations"], json!({name: "careful"}));
            assert_eq!(planned(&hub, &app, "ConfigMap", "new").target.is_some(), is_sent, "{key} {name}");
        }
    }
    hub.change(&set, &["spec", "strategy"], json!({"type": "RollingSynk"}));
    hub.change(&set, &["spec", "template", "spec", "source", "path"], json!("next"));
    assert!(run(&mut hub, &set).is_empty() && planned(&hub, &app, "ConfigMap", "new").target.is_none());
}

#[test]
fn the_labels_of_a_private_cluster_do_not_take_the_application_of_another() {
    let (mut hub, shop, _) = hub();
    hub.change(&shop, &PRIVATE, json!("true"));
    let label = ["metadata", "labels", "region"];
    hub.change(&ObjectKey::new(Kind::Cluster, "", "eu"), &label, json!("west"));
    let template = json!({"metadata": {"name": "{{metadata.labels.region}}"}, "spec": spec("ops", "{{ name }}")});
    let generators = json!([{"clusters": {"selector": {"matchLabels": {"region": "west"}}}}]);
    let set = json!({"metadata": {"name": "base"}, "spec": {"generators": generators, "template": template}});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(run(&mut hub, &set), ["west"]);
    let first = json!({"metadata": {"name": "a", "labels": {"region": "west"}}, "spec": {"project": "shop"}});
    hub.create(Kind::Cluster, "", &first);
    assert!(run(&mut hub, &set).is_empty());
}

/// Creates an ApplicationSet with one Application for each cluster that has the label `region`, named after its value.
fn regional_set(hub: &mut Hub, project: &str, destination: &str) -> ObjectKey {
    for (cluster, region) in [("eu", "west"), ("kiosk", "mall")] {
        hub.change(&ObjectKey::new(Kind::Cluster, "", cluster), &["metadata", "labels", "region"], json!(region));
    }
    let template = json!({"metadata": {"name": "{{.metadata.labels.region}}"}, "spec": spec(project, destination)});
    let selector = json!({"matchExpressions": [{"key": "region", "operator": "Exists"}]});
    let values = json!({"first": "{{index .metadata.labels.region 0}}"});
    let generators = json!([{"clusters": {"selector": selector, "values": values}}]);
    let spec = json!({"goTemplate": true, "generators": generators, "template": template});
    hub.create(Kind::ApplicationSet, "argocd", &json!({"metadata": {"name": "base"}, "spec": spec}))
}

/// Returns the status and the message of the condition `ResourcesUpToDate`.
fn up_to_date(hub: &Hub, set: &ObjectKey) -> (bool, String) {
    let condition = hub.state.object(set).unwrap().value()["status"]["conditions"][2].clone();
    (condition["status"] == "True", condition["message"].to_string())
}

const SHAPES: [(&str, &str); 4] =
    [("ops", "{{.name}}"), ("ops", "{{.nameNormalized}}"), ("ops", "eu"), ("{{or .project `ops`}}", "{{.name}}")];

#[test]
fn no_label_of_a_private_cluster_disturbs_a_set_or_deletes_an_application() {
    for (project, destination) in SHAPES {
        for was_shared in [false, true] {
            let (mut hub, shop, _) = hub();
            hub.change(&shop, &PRIVATE, json!((!was_shared).to_string()));
            let set = regional_set(&mut hub, project, destination);
            let case = format!("{project} {destination} {was_shared}");
            assert_eq!(run(&mut hub, &set).len(), 1 + usize::from(was_shared), "{case}");
            hub.change(&shop, &PRIVATE, json!("true"));
            // These are unchanged, a duplicate name, an invalid name, and a failure of the generator.
            for region in ["mall", "west", "Not_A_Name", ""] {
                let kiosk = ObjectKey::new(Kind::Cluster, "", "kiosk");
                hub.change(&kiosk, &["metadata", "labels", "region"], json!(region));
                assert_eq!(run(&mut hub, &set), [""; 0], "{case} {region}");
                let (is_up_to_date, message) = up_to_date(&hub, &set);
                assert!(is_up_to_date && message.contains("mall") == was_shared, "{case} {region}: {message}");
            }
        }
    }
}

#[test]
fn a_set_that_loses_its_only_cluster_needs_no_approval() {
    let (mut hub, shop, _) = hub();
    let set = regional_set(&mut hub, "ops", "eu");
    hub.change(&ObjectKey::new(Kind::Cluster, "", "eu"), &["metadata", "labels"], json!({}));
    assert_eq!(run(&mut hub, &set), ["mall"]);
    hub.change(&shop, &PRIVATE, json!("true"));
    assert_eq!(run(&mut hub, &set), [""; 0]);
    assert!(up_to_date(&hub, &set).0);
}

#[test]
fn only_a_set_with_a_templated_project_opts_in_by_itself() {
    for (project, tenants, is_hidden) in [
        ("shop", "", false),
        ("ops", "shop", true),
        ("{{.project}}", "", true),
        ("{{.project}}", "bank", true),
        ("{{.project}}", "bank, sh*", false),
    ] {
        let (mut hub, shop, _) = hub();
        hub.change(&shop, &PRIVATE, json!("true"));
        let set = regional_set(&mut hub, project, "{{.name}}");
        hub.change(&set, &OPTED_IN, json!(tenants));
        let (set, all) = (hub.state.object(&set).unwrap().value(), Applications::cluster_views(&hub.state));
        assert_eq!(without_private_clusters(&hub.state, &set, &all).is_some(), is_hidden, "{project} {tenants}");
    }
}

#[test]
fn a_cluster_stays_private_after_its_tenant_until_an_administrator_shares_it() {
    let kiosk = ObjectKey::new(Kind::Cluster, "", "kiosk");
    for ending in ["deleted", "no tenant", "moved"] {
        let (mut hub, shop, ops) = hub();
        hub.apply(Command::RaiseVersion { version: STATE_VERSION });
        hub.change(&shop, &TENANT, json!("true"));
        assert!(!permits(&hub, "ops"), "a tenant needs no further annotation");
        match ending {
            "deleted" => hub.apply(Command::Write { writes: vec![Write::Delete { key: shop }] }),
            "no tenant" => hub.change(&shop, &["metadata", "annotations"], json!({})),
            _ => hub.change(&kiosk, &["spec"], json!({})),
        }
        assert!(!permits(&hub, "ops"), "{ending}");
        hub.change(&kiosk, &["metadata", "annotations"], json!({}));
        assert!(!permits(&hub, "ops"), "{ending}: a write without the annotation has shared the cluster");
        hub.change(&ops, &OPTED_IN, json!("shop"));
        assert!(permits(&hub, "ops"), "{ending}: the opt-in has ended");
        hub.change(&ops, &OPTED_IN, json!(""));
        hub.change(&kiosk, &FORMER_TENANT, json!(""));
        assert!(permits(&hub, "ops"), "{ending}");
    }
}

#[test]
fn the_cluster_of_a_missing_project_is_private_unless_it_is_known_to_be_shared() {
    for is_recorded in [false, true] {
        let (mut hub, shop, _) = hub();
        if is_recorded {
            hub.apply(Command::RaiseVersion { version: STATE_VERSION });
        }
        hub.apply(Command::Write { writes: vec![Write::Delete { key: shop }] });
        assert_eq!(permits(&hub, "ops"), is_recorded);
    }
}

/// Returns the change for an Application whose sources render to one resource of this kind.
fn planned(hub: &Hub, app: &ObjectKey, kind: &str, content: &str) -> TargetChange {
    match Applications::new(&hub.state).prepare(&app.name, hub.state.object(app).unwrap()) {
        PreparedApplication::Blocked(change) => *change,
        PreparedApplication::Render(render) => render.finish(Ok(RenderedSources {
            bundle: BundleRef::new(Digest::of(content.as_bytes()), "1".to_owned()),
            kinds: ManifestKind::of_all(&[json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}})]),
            ..observed()
        })),
    }
}

#[test]
fn an_application_that_precedes_the_privacy_keeps_deploying_without_new_secrets() {
    let (mut hub, shop, ops) = hub();
    let template = json!({"metadata": {"name": "{{name}}"}, "spec": spec("ops", "{{name}}")});
    let set = json!({"metadata": {"name": "base"}, "spec": {"generators": [{"clusters": {}}], "template": template}});
    let set = hub.create(Kind::ApplicationSet, "argocd", &set);
    assert_eq!(run(&mut hub, &set), ["eu", "kiosk"]);
    let app = ObjectKey::new(Kind::Application, "argocd", "kiosk");
    let (generation, change) = (hub.state.object(&app).unwrap().generation, planned(&hub, &app, "Secret", "old"));
    hub.apply(Command::Activate {
        rollout: app.name.clone(),
        rollout_uid: "rollout".to_owned(),
        owner: app.clone(),
        cause: RolloutCause::Commit,
        parts: 0,
        changes: vec![PlannedChange { generation, replaces: None, change }],
    });

    hub.change(&shop, &TENANT, json!("true"));
    for (kind, content, is_sent) in [("Secret", "old", true), ("ConfigMap", "new", true), ("Secret", "new", false)] {
        let change = planned(&hub, &app, kind, content);
        assert_eq!((change.target.is_some(), change.blockers.is_empty()), (is_sent, is_sent), "{change:?}");
    }
    assert!(!permits(&hub, "ops"), "a new Application reaches the cluster");
    hub.create(Kind::Cluster, "", &json!({"metadata": {"name": "till"}, "spec": {"project": "shop"}}));
    hub.change(&set, &["spec", "template", "spec", "source", "path"], json!("next"));
    assert_eq!(run(&mut hub, &set), ["eu", "kiosk"]);

    hub.change(&ops, &OPTED_IN, json!("shop"));
    assert!(planned(&hub, &app, "Secret", "new").target.is_some());
    hub.change(&ops, &OPTED_IN, json!(""));
    hub.change(&shop, &PRIVATE, json!("true"));
    assert!(planned(&hub, &app, "ConfigMap", "new").target.is_none());

    // An exact destination was enough in 0.4.0.
    hub.change(&ops, &["spec", "destinations"], json!([{"name": "kiosk", "namespace": "*"}]));
    let is_sent = |kind| planned(&hub, &app, kind, "new").target.is_some();
    assert_eq!((is_sent("ConfigMap"), is_sent("Secret"), permits(&hub, "ops")), (true, false, false));
}

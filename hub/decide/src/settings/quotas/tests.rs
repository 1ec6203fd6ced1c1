//! Tests of quotas with generated writes.

use std::sync::Arc;

use proptest::prelude::*;
use windlass_generate::GeneratedApplication;
use windlass_hub_core::{
    STATE_VERSION,
    fleet_tokens::{FleetEnrolment, FleetGrant},
};
use windlass_model::ids::{Digest, NamespacedName};

use super::*;
use crate::tests::apply::{CLUSTER, Hub, bundle};

/// Content in which the bundle of a number has that many bytes, and a Secret is not encrypted.
struct Content;

impl StoredContent for Content {
    fn bundle_bytes(&self, digest: &Digest) -> usize {
        (0..20).map(|it| it * 100).find(|it| bundle(&it.to_string()).digest == *digest).unwrap_or_default()
    }

    fn secret_project(&self, secret: &ObjectRecord) -> String {
        String::from_utf8(secret.sealed.clone().unwrap_or_default()).unwrap().trim().to_owned()
    }
}

fn hub_with(quotas: &str) -> Hub {
    let mut hub = Hub::at_version(STATE_VERSION);
    let body =
        json!({"kind": "ConfigMap", "metadata": {"name": SETTINGS_CONFIG_MAP}, "data": {QUOTAS_SETTING: quotas}});
    hub.create(Kind::ConfigMap, "argocd", SETTINGS_CONFIG_MAP, "settings", body).unwrap();
    hub
}

fn put(hub: &Hub, kind: Kind, name: &str, mut object: Value) -> Command {
    let key = ObjectKey::new(kind, if kind == Kind::Cluster { "" } else { "argocd" }, name);
    (object["kind"], object["metadata"]["name"]) = (json!(kind.info().name), json!(name));
    let (body, uid) = (object.to_string(), format!("uid-{}", hub.requests));
    let write = match hub.state.object(&key) {
        Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
        None => Write::Create { key, uid, body, sealed: None },
    };
    Command::Write { writes: vec![write] }
}

fn check(hub: &Hub, command: &Command) -> Result<(), QuotaExceeded> {
    Growth::of_command(&hub.state, &Content, command).check(&hub.state, &Content)
}

proptest! {
    #[test]
    fn exactly_the_writes_that_would_exceed_a_quota_are_refused(writes in prop::collection::vec(
        (any::<bool>(), 0..5_u8, prop::sample::select(&["shop", "bank"][..]), 0..300_usize), 1..30,
    )) {
        let mut hub = hub_with("{'*': {applications: 2, clusters: 1, storedBytes: 500}, bank: {}}");
        for (is_cluster, number, project, size) in writes {
            let object = json!({"metadata": {"annotations": {"note": "x".repeat(size)}}, "spec": {"project": project}});
            let command = put(&hub, if is_cluster { Kind::Cluster } else { Kind::Application }, &format!("n{number}"), object);
            let (before, is_refused) = (hub.state.clone(), check(&hub, &command).is_err());
            hub.apply(command).unwrap();
            let [applications, clusters, bytes] = usage(&hub.state, &Content).get("shop").copied().unwrap_or_default();
            prop_assert_eq!(is_refused, applications > 2 || clusters > 1 || bytes > 500);
            if is_refused {
                hub.state = before;
            }
        }
    }
}

#[test]
fn a_project_over_its_quota_can_still_sync_refresh_and_shrink() {
    let mut hub = hub_with("shop: {applications: 0, storedBytes: 0}");
    let spec = json!({"project": "shop", "info": [{"name": "a", "value": "b"}]});
    hub.apply(put(&hub, Kind::Application, "web", json!({"spec": spec}))).unwrap();
    let refresh = json!({"annotations": {"argocd.argoproj.io/refresh": "hard"}});
    for object in
        [json!({"metadata": refresh, "spec": spec, "operation": {"sync": {}}}), json!({"spec": {"project": "shop"}})]
    {
        assert_eq!(check(&hub, &put(&hub, Kind::Application, "web", object)), Ok(()));
    }
    let refused = check(&hub, &put(&hub, Kind::Application, "other", json!({"spec": spec}))).unwrap_err();
    assert_eq!((refused.name, refused.used, refused.limit), ("applications", 1, 0));
}

#[test]
fn a_misspelt_quota_is_invalid() {
    assert!(Quotas::parse("shop: {application: 3}").is_none() && Quotas::parse("# none").is_some());
}

#[test]
fn secrets_and_config_maps_count_against_the_project_that_they_belong_to() {
    let mut hub = hub_with("'*': {storedBytes: 1000}");
    for (name, namespace) in [("shop", "shop"), ("platform", "*")] {
        hub.apply(put(&hub, Kind::AppProject, name, json!({"spec": {"sourceNamespaces": [namespace]}}))).unwrap();
    }
    hub.apply(put(&hub, Kind::Application, "root", json!({"spec": {"project": "bank"}}))).unwrap();
    let refused = |kind: Kind, namespace: &str, parent: &str, sealed: Option<String>| {
        let (key, tracking) = (ObjectKey::new(kind, namespace, "big"), format!("{parent}:/ConfigMap:{namespace}/big"));
        let annotations =
            if parent.is_empty() { json!({}) } else { json!({"argocd.argoproj.io/tracking-id": tracking}) };
        let metadata = json!({"name": "big", "namespace": namespace, "annotations": annotations});
        let data = if sealed.is_some() { String::new() } else { "x".repeat(1_000) };
        let body = json!({"apiVersion": "v1", "kind": kind.info().name, "metadata": metadata, "data": {"a": data}});
        let write = Write::Create {
            key,
            uid: "big".to_owned(),
            body: body.to_string(),
            sealed: sealed.map(String::into_bytes),
        };
        check(&hub, &Command::Write { writes: vec![write] }).err().map(|it| it.project).unwrap_or_default()
    };
    assert_eq!(refused(Kind::ConfigMap, "shop", "root", None), "shop");
    assert_eq!(refused(Kind::ConfigMap, "other", "", None), "platform");
    assert_eq!(refused(Kind::ConfigMap, "argocd", "root", None), "bank");
    assert_eq!(refused(Kind::ConfigMap, "argocd", "", None), "");
    assert_eq!(refused(Kind::Secret, "argocd", "", Some(format!("{:1000}", "shop"))), "shop");
    assert_eq!(refused(Kind::Secret, "argocd", "", Some("shop".to_owned())), "");
}

#[test]
fn manifests_count_and_may_grow_only_within_the_quota() {
    let mut hub = hub_with("default: {storedBytes: 1000}");
    for name in ["a", "b"] {
        hub.application(name, name, &[]);
        hub.target(name, name, "300", true).unwrap();
    }
    assert!(matches!(usage(&hub.state, &Content)["default"], [2, 0, 600..700]));
    let mut admission = Admission::new(Arc::new(hub.state.clone()));
    let mut admit = |name: &str, bytes: &str| {
        admission.admit_bundle(&Content, (&NamespacedName::new("argocd", name), "default"), bundle(bytes).digest)
    };
    assert_eq!([admit("a", "500"), admit("a", "500"), admit("b", "100")], [Ok(()), Ok(()), Ok(())]);
    let room = admit("b", "500").unwrap_err().room();
    assert!(!admission.has_room(&Content, &room));
    assert!(Admission::new(Arc::new(hub.state)).has_room(&Content, &room));
}

#[test]
fn the_last_places_of_a_shared_cluster_are_left_for_other_projects() {
    let admitted = |projects: &[(&str, usize)]| {
        let mut admission = Admission::new(Arc::new(Hub::new().state));
        let counts = projects.iter().map(|(project, count)| {
            let names = (0..*count).map(|number| NamespacedName::new(*project, number.to_string()));
            names.filter(|name| admission.admit_to_cluster((name, *project), CLUSTER).is_ok()).count()
        });
        counts.collect::<Vec<_>>()
    };
    assert_eq!(admitted(&[("shop", 1_000)]), [1_000]);
    assert_eq!(admitted(&[("bank", 1), ("shop", 1_000), ("new", 10)]), [1, 949, 10]);
}

#[test]
fn a_fleet_token_registers_no_cluster_beyond_the_quota() {
    let (mut hub, hash) = (hub_with("shop: {clusters: 1}"), Digest::of(b"token"));
    let grant = FleetGrant {
        name_pattern: "*".to_owned(),
        max_uses: 9,
        labels: BTreeMap::new(),
        allowed_labels: BTreeMap::new(),
        project: "shop".to_owned(),
        needs_approval: false,
    };
    let expires_at = hub.clock.plus(windlass_formats::time::Millis::from_secs(100));
    hub.apply(FleetCommand::Create { name: "token".to_owned(), hash, expires_at, grant }.into()).unwrap();
    let redeem = |name: &str| {
        let (cluster, uid, key) = (name.to_owned(), name.to_owned(), Digest::of(name.as_bytes()));
        Command::from(FleetCommand::Redeem(FleetEnrolment {
            hash,
            cluster,
            labels: BTreeMap::new(),
            key,
            serial: [1; 16],
            uid,
        }))
    };
    assert_eq!(check(&hub, &redeem("one")), Ok(()));
    hub.apply(redeem("one")).unwrap();
    assert_eq!(check(&hub, &redeem("one")), Ok(()), "an agent may repeat its request");
    assert_eq!(check(&hub, &redeem("two")).unwrap_err().name, "clusters");
}

#[test]
fn an_application_set_over_one_quota_updates_other_projects_and_deletes_nothing() {
    let mut hub = hub_with("shop: {applications: 1}");
    let owners = json!([{"kind": "ApplicationSet", "name": "set", "uid": "set"}]);
    let old = json!({"metadata": {"ownerReferences": owners}, "spec": {"project": "shop"}});
    hub.apply(put(&hub, Kind::Application, "shop-old", old)).unwrap();
    let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "set");
    let set = ObjectRecord { uid: "set".to_owned(), ..ObjectRecord::unstored(&json!({})) };
    let enforce = |projects: &[&str]| {
        let generated = projects.iter().map(|project| GeneratedApplication {
            name: format!("{project}-new"),
            namespace: "argocd".to_owned(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            finalizers: Vec::new(),
            spec: json!({"project": project}),
            project: (*project).to_owned(),
            warnings: Vec::new(),
            made_of: Digest::of(project.as_bytes()),
            source_cluster: None,
        });
        let mut run = GeneratorRun::from(Ok(generated.collect::<Vec<_>>()));
        (enforce_on_run(&hub.state, &Content, (&key, &set), &mut run).unwrap(), run)
    };
    assert!(enforce(&["shop"]).1.result.is_err());
    let (awaited, run) = enforce(&["shop", "bank"]);
    assert_eq!(run.refused.iter().filter_map(GenerateError::application).collect::<Vec<_>>(), ["shop-new", "shop-old"]);
    assert!(matches!(&run.result.unwrap()[..], [only] if only.name == "bank-new"));
    assert!(!awaited.fits_in_part(&hub.state, &Content));
    hub.delete("shop-old");
    assert!(awaited.fits_in_part(&hub.state, &Content));
}

//! Reports and diffs reveal nothing about live objects that the project does not permit.

use serde_json::{Value, json};
use windlass_engine::{DryRun, extension::NoExtension};
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    permitted::{ClusterResourcePattern, KindPattern},
};

use super::driver::{ALL, Driver, annotated, config, deployment};

const MINUTE: Millis = Millis(60_000);

/// Returns everything that a reader of the Application sees.
fn visible(driver: &Driver) -> String {
    let status = driver.status();
    let objects: Vec<_> = driver.reconciler.managed().values().map(|it| it.shown(None, &NoExtension)).collect();
    let summary = (status.sync, status.health, &status.message, &status.images);
    format!("{summary:?} {:?} {:?} {objects:?}", status.resources, status.conditions())
}

fn in_default(mut manifest: Value) -> Value {
    manifest["metadata"]["namespace"] = json!("default");
    manifest
}

#[test]
fn a_denied_object_looks_the_same_in_every_live_state() {
    let tracked_by = |application: &str| {
        let id = format!("{application}:apps/Deployment:default/vault");
        annotated(deployment("vault", "a"), "argocd.argoproj.io/tracking-id", &id)
    };
    let denials: [fn(&mut Driver); 2] = [
        |driver| driver.assignment.policy.permitted.namespaces = vec!["shop".to_owned()],
        |driver| {
            driver.assignment.policy.permitted.namespace_deny =
                vec![KindPattern { group: "apps".to_owned(), kind: "*".to_owned() }];
        },
    ];
    for deny in denials {
        let seen_with = |live: Option<Value>| {
            let mut driver = Driver::new(Some(ALL));
            deny(&mut driver);
            if let Some(live) = live {
                driver.cluster.apply(&in_default(live), "kubectl", DryRun::No).unwrap();
            }
            driver.release(&[deployment("vault", "a")]);
            driver.run(MINUTE);
            visible(&driver)
        };
        let absent = seen_with(None);
        assert!(absent.contains("is not permitted in project"), "{absent}");
        for live in [deployment("vault", "a"), deployment("vault", "b"), tracked_by("bank"), tracked_by("shop")] {
            assert_eq!(seen_with(Some(live)), absent);
        }
    }
}

#[test]
fn an_object_that_is_no_longer_permitted_is_neither_shown_nor_pruned() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[deployment("vault", "a"), config("kept", "1")]);
    driver.run(MINUTE);
    assert!(visible(&driver).contains("vault"));
    driver.assignment.policy.permitted.namespace_deny =
        vec![KindPattern { group: "apps".to_owned(), kind: "*".to_owned() }];
    driver.release(&[config("kept", "2")]);
    driver.run(MINUTE);
    assert!(!visible(&driver).contains("vault"), "{}", visible(&driver));
    assert!(driver.live("Deployment", "vault").is_some());
}

#[test]
fn a_guess_at_an_unmanaged_secret_is_not_confirmed() {
    let secret =
        |value: &str| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"pin": value}});
    let seen_with = |guess: &str| {
        let mut driver = Driver::new(None);
        driver.cluster.apply(&in_default(secret("MTIzNA==")), "kubectl", DryRun::No).unwrap();
        driver.release(&[secret(guess)]);
        driver.run(MINUTE);
        visible(&driver)
    };
    assert_eq!(seen_with("MTIzNA=="), seen_with("MDAwMA=="));
}

#[test]
fn a_foreign_namespace_is_updated_only_if_it_was_tracked_before_the_upgrade_and_is_never_pruned() {
    let namespace = |name: &str, tier: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"tier": tier}}});
    let tier = |driver: &Driver, name: &str| {
        let key = ResourceKey { kind: "Namespace".to_owned(), name: name.to_owned(), ..ResourceKey::default() };
        driver.cluster.get(&key).map(|live| live["metadata"]["labels"]["tier"].clone())
    };
    let mut driver = Driver::new(Some(ALL));
    let permitted = &mut driver.assignment.policy.permitted;
    permitted.namespaces = vec![driver.assignment.namespace.clone()];
    permitted.cluster_allow = vec![KindPattern { group: String::new(), kind: "Namespace".to_owned() }];
    let older = permitted.clone();
    driver.cluster.apply(&namespace("bank", "own"), "kubectl", DryRun::No).unwrap();
    driver.release(&[namespace("tools", "1"), config("kept", "1")]);
    driver.run(MINUTE);

    let entry = ClusterResourcePattern { kind: "Namespace".to_owned(), ..ClusterResourcePattern::default() };
    driver.assignment.policy.permitted.set_cluster_resources(&[entry], &[]);
    driver.assignment.policy.permitted.keep_tracked_namespaces(&older);
    driver.release(&[namespace("tools", "2"), config("kept", "1")]);
    driver.run(MINUTE);
    assert_eq!(tier(&driver, "tools"), Some(json!("2")));
    assert!(visible(&driver).contains("never deleted"), "{}", visible(&driver));
    assert!(driver.reconciler.managed().values().all(|it| it.live.is_some()), "a diff shows the Namespace as missing");

    for name in ["bank", "new"] {
        driver.release(&[namespace(name, "2"), config("kept", "1")]);
        driver.run(MINUTE);
        assert!(visible(&driver).contains("no destination matches"), "{}", visible(&driver));
    }
    driver.release(&[config("kept", "2")]);
    driver.run(MINUTE);
    assert_eq!(["bank", "new", "tools"].map(|name| tier(&driver, name)), [Some(json!("own")), None, Some(json!("2"))]);
}

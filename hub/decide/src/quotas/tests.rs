//! Tests of quotas with generated writes.

use proptest::prelude::*;
use windlass_hub_core::STATE_VERSION;

use super::*;
use crate::tests::apply::Hub;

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
    Growth::of_command(&hub.state, command).check(&hub.state)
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
            let [applications, clusters, bytes] = usage(&hub.state).get("shop").copied().unwrap_or_default();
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

//! Tests of the comparison. Each case without drift is paired with a case that has drift.

use serde_json::json;
use windlass_model::manifest;

use super::*;
use crate::{extension::NoExtension, normalize};

fn differences(desired: &Value, live: &Value, precision: Precision) -> Vec<String> {
    let found = compare(&normalize::desired(desired), live, None, precision, &KnownTypeFields::default());
    let mut pointers: Vec<String> = found.into_iter().map(|it| it.pointer).collect();
    pointers.sort();
    pointers
}

/// Checks the approximate comparison, and that the exact one misses nothing that it finds.
fn check(desired: Value, live: Value, expected: &[&str]) {
    assert_eq!(differences(&desired, &live, Precision::Approximate), expected);
    let exact = differences(&desired, &live, Precision::Exact);
    assert!(expected.iter().all(|pointer| exact.iter().any(|it| it == pointer)), "{exact:?}");
}

fn container(extra: Value) -> Value {
    let mut container = json!({"name": "web", "image": "web:1"});
    for (key, value) in extra.as_object().unwrap() {
        container[key] = value.clone();
    }
    json!({"kind": "Deployment", "spec": {"template": {"spec": {"containers": [container]}}}})
}

#[test]
fn defaults_and_foreign_fields_are_no_drift() {
    let mut live =
        container(json!({"imagePullPolicy": "IfNotPresent", "terminationMessagePath": "/dev/termination-log"}));
    live["spec"]["strategy"] = json!({"type": "RollingUpdate"});
    live["status"] = json!({"replicas": 1});
    check(container(json!({})), live.clone(), &[]);
    live["spec"]["template"]["spec"]["containers"][0]["image"] = json!("web:2");
    check(container(json!({})), live, &["/spec/template/spec/containers/0/image"]);
}

#[test]
fn quantities_are_compared_by_value() {
    let desired =
        container(json!({"resources": {"limits": {"cpu": "1000m", "memory": "1Gi"}, "requests": {"cpu": 0.5}}}));
    let live = |cpu: &str| {
        container(json!({"resources": {"limits": {"cpu": cpu, "memory": "1024Mi"}, "requests": {"cpu": "500m"}}}))
    };
    check(desired.clone(), live("1"), &[]);
    check(desired, live("2"), &["/spec/template/spec/containers/0/resources/limits/cpu"]);
    check(
        json!({"metadata": {"annotations": {"limits": "1000m"}}}),
        json!({"metadata": {"annotations": {"limits": "1"}}}),
        &["/metadata/annotations/limits"],
    );
}

#[test]
fn empty_null_and_absent_are_the_same() {
    let desired = json!({"spec": {"labels": {}, "b": [], "c": null, "hostNetwork": false, "d": {"limits": {}}}});
    check(desired, json!({"spec": {}}), &[]);
    // An empty `emptyDir` or `podSelector` is significant by its presence.
    let chosen = json!({"spec": {"emptyDir": {}, "from": {"podSelector": {}}}});
    check(chosen, json!({"spec": {"hostPath": {"path": "/"}}}), &["/spec/emptyDir", "/spec/from"]);
    check(json!({"spec": {"suspend": false}}), json!({"spec": {"suspend": true}}), &["/spec/suspend"]);
    check(json!({"spec": {"replicas": 0}}), json!({"spec": {"replicas": 3}}), &["/spec/replicas"]);
    check(json!({"spec": {"selector": {"app": "x"}}}), json!({"spec": {}}), &["/spec/selector"]);
    check(json!({"spec": {"emptyDir": {}}}), json!({"spec": {"emptyDir": {"medium": "Memory"}}}), &[]);
}

#[test]
fn keyed_lists_are_matched_by_key_not_by_position() {
    let ports = |list: Value| container(json!({"ports": list}));
    let tcp_udp = json!([{"containerPort": 53, "protocol": "UDP"}, {"containerPort": 53, "protocol": "TCP"}]);
    check(ports(json!([{"containerPort": 53}, {"containerPort": 53, "protocol": "UDP"}])), ports(tcp_udp.clone()), &[]);
    check(ports(json!([{"containerPort": 54}])), ports(tcp_udp), &["/spec/template/spec/containers/0/ports/0"]);
    let env = |list: Value| container(json!({"env": list}));
    let injected = json!([{"name": "INJECTED", "value": "1"}, {"name": "A", "value": "1"}]);
    check(env(json!([{"name": "A", "value": "1"}])), env(injected.clone()), &[]);
    check(env(json!([{"name": "A", "value": "2"}])), env(injected), &["/spec/template/spec/containers/0/env/0/value"]);
}

#[test]
fn atomic_lists_are_one_value_whose_elements_may_be_defaulted() {
    let service = |ports: Value| json!({"kind": "Service", "spec": {"ports": ports}});
    let live = json!([{"port": 80, "protocol": "TCP", "targetPort": 80}]);
    check(service(json!([{"port": 80}])), service(live.clone()), &[]);
    check(service(json!([{"port": 80}, {"port": 81}])), service(live.clone()), &["/spec/ports"]);
    check(service(json!([{"port": 81}])), service(live), &["/spec/ports/0/port"]);
    check(json!({"args": ["a", "b"]}), json!({"args": ["b", "a"]}), &["/args/0", "/args/1"]);
}

#[test]
fn secrets_are_compared_as_bytes() {
    let secret = |data: Value| json!({"apiVersion": "v1", "kind": "Secret", "data": data});
    let mut desired = secret(json!({"a": "aGVs\nbG8="}));
    desired["stringData"] = json!({"b": "x"});
    check(desired.clone(), secret(json!({"a": "aGVsbG8=", "b": "eA==", "other": "eA=="})), &[]);
    check(desired, secret(json!({"a": "aGVsbG8=", "b": "eQ=="})), &["/data/b"]);
}

fn with_owned(mut live: Value, fields: Value) -> Value {
    live["metadata"]["managedFields"] =
        json!([{"manager": "windlass", "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": fields}]);
    live
}

#[test]
fn owned_fields_removed_from_the_manifest_are_drift() {
    let live = json!({"kind": "ConfigMap", "data": {"a": "1", "b": "2", "c": "3"}, "metadata": {"labels": {"x": "y"}}});
    let owned = json!({"f:data": {"f:a": {}, "f:b": {}}, "f:metadata": {"f:labels": {"f:x": {}}}});
    let live = with_owned(live, owned);
    check(json!({"data": {"a": "1"}, "metadata": {"labels": {"x": "y"}}}), live.clone(), &["/data/b"]);
    check(json!({"data": {"a": "1", "b": "2"}}), live.clone(), &["/metadata/labels/x"]);
    check(json!({"data": {"a": "1", "b": "2"}, "metadata": {"labels": {"x": "y"}}}), live, &[]);
}

#[test]
fn owned_list_elements_removed_from_the_manifest_are_drift() {
    let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "2"}, {"name": "INJECTED"}]);
    let key = |name: &str| format!("k:{}", json!({"name": name}));
    let element = json!({".": {}, "f:name": {}, "f:value": {}});
    let owned = json!({"f:spec": {"f:template": {"f:spec": {"f:containers": {
        key("web"): {".": {}, "f:name": {}, "f:image": {}, "f:env": {key("A"): element, key("B"): element}}}}}}});
    let live = with_owned(container(json!({"env": env})), owned);
    let with = |env: Value| container(json!({"env": env}));
    let (a, b) = (json!({"name": "A", "value": "1"}), json!({"name": "B", "value": "2"}));
    check(with(json!([a, b])), live.clone(), &[]);
    check(with(json!([a])), live.clone(), &["/spec/template/spec/containers/0/env/1"]);
    check(container(json!({})), live, &["/spec/template/spec/containers/0/env"]);
}

#[test]
fn tracking_is_not_compared() {
    let live = json!({"kind": "ConfigMap", "metadata": {"annotations": {manifest::TRACKING_ANNOTATION: "x"},
        "labels": {manifest::OWNER_LABEL: "x"}}});
    let owned = json!({"f:metadata": {"f:annotations": {"f:argocd.argoproj.io/tracking-id": {}},
        "f:labels": {"f:windlass.io/owner": {}}}});
    check(json!({"metadata": {"name": "a"}}), with_owned(json!({"metadata": {"name": "a"}}), json!({})), &[]);
    check(json!({"kind": "ConfigMap"}), with_owned(live, owned), &[]);
}

#[test]
fn aggregated_roles_have_no_rules_of_their_own() {
    let role =
        |rules: Value| json!({"kind": "ClusterRole", "aggregationRule": {"clusterRoleSelectors": []}, "rules": rules});
    check(role(json!([])), role(json!([{"verbs": ["get"]}])), &[]);
}

#[test]
fn only_the_exact_comparison_finds_what_the_api_server_may_have_caused() {
    let names = |names: [&str; 2]| json!({"initContainers": names.map(|name| json!({"name": name}))});
    for (desired, live, pointer) in [
        (json!({"privileged": false}), json!({}), "/spec/privileged"),
        (json!({"value": "1.10"}), json!({"value": "1.1"}), "/spec/value"),
        (json!({"tls": [{"host": "a"}]}), json!({"tls": [{"host": "a", "secretName": "s"}]}), "/spec/tls/0/secretName"),
        (names(["a", "b"]), names(["b", "a"]), "/spec/initContainers"),
        (json!({"a/b~": []}), json!({}), "/spec/a~1b~0"),
    ] {
        let (desired, live) = (json!({"spec": desired}), json!({"spec": live}));
        assert_eq!(differences(&desired, &live, Precision::Exact), [pointer]);
        assert_eq!(differences(&desired, &live, Precision::Approximate), [""; 0]);
    }
    let [desired, live] = [u64::MAX, u64::MAX - 1].map(|count| json!({"spec": {"count": count}}));
    check(desired, live, &["/spec/count"]);
}

#[test]
fn managed_fields_show_whether_an_addition_changes_an_atomic_value() {
    let live = |fields: Value| {
        let entry = json!({"manager": "other", "operation": "Update", "fieldsV1": {"f:spec": fields}});
        json!({"metadata": {"managedFields": [entry]}, "spec": {"map": {"a": 1, "b": 2}, "list": [{"id": 1}, {"id": 2}]}})
    };
    let desired = json!({"spec": {"map": {"a": 1}, "list": [{"id": 1}]}});
    let atomic = live(json!({"f:map": {}, "f:list": {}}));
    assert_eq!(differences(&desired, &atomic, Precision::Exact), ["/spec/list", "/spec/map/b"]);
    let merged = live(json!({"f:map": {"f:b": {}}, "f:list": {r#"k:{"id":2}"#: {".": {}}}}));
    assert_eq!(differences(&desired, &merged, Precision::Exact), [""; 0]);
}

#[test]
fn a_partial_write_restores_drift_and_leaves_out_edits() {
    let item = |name: &str| (format!("k:{}", json!({"name": name})), json!({".": {}, "f:name": {}, "f:value": {}}));
    let owned = json!({"f:spec": {"f:tls": {}, "f:old": {}, "f:env": Value::from_iter([item("A"), item("B")])}});
    let env = |names: [&str; 2], value: &str| names.map(|name| json!({"name": name, "value": value}));
    let spec = json!({"replicas": 9, "context": {}, "old": false, "tls": [{"secretName": "s"}], "env": env(["A", "B"], "1.1")});
    let desired = json!({"spec": {"replicas": 2, "new": false, "context": {"user": 0}, "tls": [{}], "env": env(["B", "A"], "1.10")}});
    let mut expected = spec.clone();
    expected["replicas"] = json!(2);
    assert_eq!(without_unapplied_edits(&desired, &with_owned(json!({"spec": spec}), owned))["spec"], expected);
    assert!(!can_omit_edits(&desired, &json!({"spec": spec})));
}

#[test]
fn ignored_fields_are_left_out() {
    let rules = [
        json!({"group": "apps", "kind": "*", "jsonPointers": ["/spec/replicas"]}),
        json!({"group": "*", "kind": "Secret", "name": "tls", "jsonPointers": ["/data/a~1b"]}),
        json!({"group": "apps", "kind": "Deployment", "managedFieldsManagers": ["scaler"]}),
    ];
    let rules = IgnoreRules::new(&rules);
    let ignored = rules.of(&key("apps", "Deployment", "web"));
    let mut desired = json!({"spec": {"replicas": 5, "paused": false, "x": 1}});
    let mut live = json!({"spec": {"replicas": 9, "paused": true, "x": 1}, "metadata": {"managedFields": [
        {"manager": "scaler", "operation": "Update", "fieldsV1": {"f:spec": {"f:paused": {}}}}]}});
    ignored.strip(&mut desired, &mut live, &NoExtension).unwrap();
    assert!(compare(&desired, &live, None, Precision::Exact, &KnownTypeFields::default()).is_empty());
    assert!(rules.of(&key("", "Secret", "other")).is_empty());
    let jq = IgnoreRules::new(&[json!({"group": "", "kind": "Secret", "jqPathExpressions": [".data"]})]);
    let ignored = jq.of(&key("", "Secret", "s"));
    assert!(ignored.strip(&mut desired, &mut live, &NoExtension).unwrap_err().contains(".data"));
}

fn key(group: &str, kind: &str, name: &str) -> manifest::ResourceKey {
    manifest::ResourceKey {
        group: group.to_owned(),
        kind: kind.to_owned(),
        namespace: "n".to_owned(),
        name: name.to_owned(),
    }
}

#[test]
fn empty_label_values_are_compared() {
    let with = |labels: Value| json!({"metadata": {"labels": labels}});
    check(with(json!({"role": ""})), with(json!({"role": ""})), &[]);
    check(with(json!({"role": ""})), with(json!({"other": ""})), &["/metadata/labels/role"]);
    check(with(json!({"role": ""})), json!({"metadata": {}}), &["/metadata/labels"]);
}

#[test]
fn respected_fields_are_never_reverted() {
    let rules = IgnoreRules::new(&[json!({"group": "apps", "kind": "Deployment", "jsonPointers": ["/spec/replicas"]})]);
    let ignored = rules.of(&key("apps", "Deployment", "web"));
    let ours = json!({"manager": "windlass", "operation": "Apply", "fieldsV1": {"f:spec": {"f:replicas": {}}}});
    let theirs = json!({"manager": "hpa", "operation": "Update", "fieldsV1": {"f:spec": {"f:replicas": {}}}});
    let live = |managers: Value| json!({"spec": {"replicas": 9}, "metadata": {"managedFields": managers}});
    let mut manifest = json!({"spec": {"replicas": 5}});
    ignored.respect(&mut manifest, &live(json!([ours])), WriteMethod::Apply, &NoExtension);
    assert_eq!(manifest, json!({"spec": {"replicas": 9}}));
    ignored.respect(&mut manifest, &live(json!([ours, theirs])), WriteMethod::Apply, &NoExtension);
    assert_eq!(manifest, json!({"spec": {}}));
    // The field was removed from Git. Its live value is sent if omitting it would reset it.
    for (managers, writing, expected) in [
        (json!([ours]), WriteMethod::Apply, json!({"spec": {"replicas": 9}})),
        (json!([ours, theirs]), WriteMethod::Apply, json!({})),
        (json!([theirs]), WriteMethod::Merge, json!({})),
        (json!([ours, theirs]), WriteMethod::Merge, json!({"spec": {"replicas": 9}})),
        (json!([theirs]), WriteMethod::Whole, json!({"spec": {"replicas": 9}})),
    ] {
        let mut manifest = json!({});
        ignored.respect(&mut manifest, &live(managers.clone()), writing, &NoExtension);
        assert_eq!(manifest, expected, "{managers} {writing:?}");
    }
    // A replace must send the live values of an ignored manager's fields.
    let by_manager = IgnoredFields { managers: vec!["hpa".to_owned()], ..IgnoredFields::default() };
    for (writing, expected) in
        [(WriteMethod::Apply, json!({"spec": {}})), (WriteMethod::Whole, json!({"spec": {"replicas": 9}}))]
    {
        let mut manifest = json!({"spec": {"replicas": 5}});
        by_manager.respect(&mut manifest, &live(json!([theirs])), writing, &NoExtension);
        assert_eq!(manifest, expected);
    }
}

#[test]
fn a_respected_field_keeps_the_value_of_its_own_element() {
    let ignored = IgnoredFields { pointers: vec!["/env/1/value".to_owned()], ..IgnoredFields::default() };
    let env = |pairs: &[(&str, &str)]| json!({"env": pairs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect::<Value>()});
    let mut manifest = env(&[("NEW", "1"), ("TOKEN", "git"), ("B", "b")]);
    ignored.respect(&mut manifest, &env(&[("TOKEN", "live"), ("B", "b")]), WriteMethod::Apply, &NoExtension);
    assert_eq!(manifest, env(&[("NEW", "1"), ("TOKEN", "live"), ("B", "b")]));
}

#[test]
fn an_element_with_a_defaulted_key_is_compared_with_its_live_element() {
    let desired = json!({"spec": {"listeners": [{"id": 1, "weight": 5}]}});
    let live = |manager: &str, weight: u32| {
        let fields = json!({"f:spec": {"f:listeners": {r#"k:{"id":1,"scheme":"HTTP"}"#: {".": {}, "f:id": {}}}}});
        json!({"spec": {"listeners": [{"id": 1, "scheme": "HTTP", "weight": weight}]},
            "metadata": {"managedFields": [{"manager": manager, "operation": "Apply", "fieldsV1": fields}]}})
    };
    assert_eq!(differences(&desired, &live("windlass", 5), Precision::Exact), [""; 0]);
    assert_eq!(differences(&desired, &live("windlass", 6), Precision::Exact), ["/spec/listeners/0/weight"]);
    assert_eq!(differences(&desired, &live("other", 5), Precision::Exact), ["/spec/listeners/0"]);
}

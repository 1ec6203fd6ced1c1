//! Tests of validation errors and warnings, and of invalid objects that were stored before validation existed.

use http::header;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{Command, ObjectKey, command::Write};
use windlass_model::resource::Kind;

use super::fixture::*;

const POLICIES: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies";

#[tokio::test(flavor = "multi_thread")]
async fn all_validation_errors_are_reported_at_once() {
    let hub = Hub::start().await;
    let mut body = application("web");
    body["spec"]["source"] = json!({"repoURL": 5, "kustomize": {"replicas": [{"count": 1}]}});
    body["spec"]["syncPolicy"] = json!({"automated": {"prune": "yes"}});
    body["metadata"]["finalizers"] = json!(["a/b", "a/b"]);
    for policy in ["Strict", "Warn", "Ignore"] {
        let refused = hub.post(&format!("{APPLICATIONS}?fieldValidation={policy}"), &body).await;
        assert_eq!(refused.code, 422);
        let causes: Vec<(&str, &str)> = refused.body["details"]["causes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|cause| (json::text(cause, &["field"]), json::text(cause, &["reason"])))
            .collect();
        let expect = [
            ("metadata.finalizers[1]", "FieldValueDuplicate"),
            ("spec.source.kustomize.replicas[0].name", "FieldValueRequired"),
            ("spec.source.repoURL", "FieldValueTypeInvalid"),
            ("spec.syncPolicy.automated.prune", "FieldValueTypeInvalid"),
        ];
        assert_eq!(causes, expect);
        let words = "spec.source.repoURL: Invalid value: \"integer\": spec.source.repoURL in body must be of type string: \
                     \"integer\"";
        assert!(refused.failure().contains(words), "{}", refused.failure());
    }
    let set = json!({"metadata": {"name": "s"}, "spec": {
        "generators": [], "template": {"metadata": {}, "spec": {"destination": {}}},
        "syncPolicy": {"applicationsSync": "never"},
    }});
    let refused = hub.post(SETS, &set).await;
    let words = "spec.syncPolicy.applicationsSync: Unsupported value: \"never\": supported values: \"create-only\"";
    assert!(refused.failure().contains(words), "{}", refused.failure());
    assert_eq!(refused.body["details"]["causes"][0]["reason"], "FieldValueNotSupported");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_of_any_depth_are_named_and_pruned() {
    let hub = Hub::start().await;
    let mut body = application("web");
    body["spec"]["source"]["kustomize"] = json!({"buildOption": "x", "buildOptions": "--enable-helm"});
    body["metadata"]["extra"] = json!(1);
    let strict = hub.request("POST", &format!("{APPLICATIONS}?fieldValidation=Strict"), "", body.to_string()).await;
    let found = "unknown field \"metadata.extra\", unknown field \"spec.source.kustomize.buildOption\" \
                 (did you mean \"buildOptions\"?)";
    assert!(strict.failure().ends_with(found), "{}", strict.failure());
    let dry = hub.post(&format!("{APPLICATIONS}?dryRun=All"), &body).await;
    assert_eq!(dry.headers.get_all(header::WARNING).iter().count(), 2);
    let made = hub.create(APPLICATIONS, &body).await;
    assert_eq!(made["spec"]["source"]["kustomize"], json!({"buildOptions": "--enable-helm"}));
    assert_eq!(made["metadata"].get("extra"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misconfigured_policy_is_accepted_with_warnings() {
    let hub = Hub::start().await;
    let policy = |spec: Value| json!({"metadata": {"name": "p"}, "spec": spec});
    let hours = |schedule: &str, zone: &str| json!({"schedule": schedule, "duration": "8h", "timeZone": zone});
    for (spec, expected) in [
        (json!({"steps": [{"soack": "1h"}]}), "spec.steps[0].soack: Invalid value: a RolloutPolicy has no such field"),
        (
            json!({"steps": [{}, {"window": hours("at nine", "")}]}),
            "spec.steps[1].window: Invalid value: its schedule: ",
        ),
        (json!({"window": hours("0 9 * * *", "Mars")}), "spec.window: Invalid value: there is no time zone \"Mars\""),
        (json!({"window": hours("0 9 30 2 *", "")}), "spec.window: Invalid value: the window never opens"),
        // Misspelled labels leave an empty selector.
        (json!({"steps": [{"clusters": {}}]}), "spec.steps[0].clusters: Invalid value: {}: "),
        (json!({"checks": [{"name": "errors"}]}), "spec.checks[0].query: Required value"),
    ] {
        let taken = hub.post(POLICIES, &policy(spec.clone())).await;
        let warnings: Vec<&str> =
            taken.headers.get_all(header::WARNING).iter().map(|text| text.to_str().unwrap()).collect();
        let warnings = warnings.join(" ").replace('\\', "");
        assert!(taken.code == CREATED && warnings.contains(expected), "{} {warnings}", taken.code);
        assert_eq!(taken.body["spec"], spec, "no field may be pruned, because that would weaken the policy");
        hub.delete(&format!("{POLICIES}/p"), &json!({})).await;
    }
    let three = json!({"steps": [{"take": "one"}, {"soak": "an hour"}], "deadline": "soon"});
    let taken = hub.post(POLICIES, &policy(three.clone())).await;
    assert_eq!((taken.code, taken.headers.get_all(header::WARNING).iter().count()), (CREATED, 3));
    hub.delete(&format!("{POLICIES}/p"), &json!({})).await;
    // A rejection for one field also lists the problems of the other fields.
    let refused = hub.post(POLICIES, &policy(json!({"onFailure": "explode", "steps": three["steps"]}))).await;
    let fields = ["spec.onFailure: Unsupported value", "spec.steps[0].take: Invalid", "spec.steps[1].soak: Invalid"];
    assert!(fields.iter().all(|field| refused.failure().contains(field)), "{}", refused.failure());
    let good = json!({"window": hours("0 9 * * MON-FRI", "Europe/Berlin"), "steps": [{"take": 1, "window": {}}]});
    assert_eq!(hub.post(POLICIES, &policy(good)).await.code, CREATED);
    let empty = hub.merge(&format!("{POLICIES}/p"), &json!({"spec": {"steps": []}})).await;
    let warning = empty.headers.get(header::WARNING).unwrap().to_str().unwrap();
    assert!(empty.code == 200 && warning.contains("spec.steps: the policy has no steps"), "{warning}");
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_errors_do_not_block_other_changes() {
    let hub = Hub::start().await;
    let mut body = application("old");
    body["spec"]["sorce"] = json!({});
    body["spec"]["source"]["path"] = json!(7);
    let key = ObjectKey::new(Kind::Application, "argocd", "old");
    let write = Write::Create { key, uid: hub.replica.new_uid().unwrap(), body: body.to_string(), sealed: None };
    hub.replica.propose("older", "", Vec::new(), Command::Write { writes: vec![write] }).await.unwrap();

    let path = format!("{APPLICATIONS}/old?fieldValidation=Strict");
    let labelled = hub.merge(&path, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!((labelled.code, &labelled.body["spec"]["source"]["path"]), (200, &json!(7)), "{}", labelled.body);
    let worse = hub.merge(&path, &json!({"spec": {"source": {"path": true}}})).await;
    assert_eq!(worse.code, 422, "{}", worse.body);
    let fixed = hub.merge(&path, &json!({"spec": {"source": {"path": "p"}}})).await;
    assert_eq!((fixed.code, &fixed.body["spec"]["source"]["path"]), (200, &json!("p")), "{}", fixed.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hub_announces_the_guards_that_clients_look_for() {
    let hub = Hub::start().await;
    assert_eq!(hub.get("/version").await.body["enforcesChartSignatures"], true);
}

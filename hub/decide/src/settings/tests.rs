//! Implemented settings get no warning, and every other setting gets one.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use proptest::prelude::*;
use windlass_model::resource::{AppProjectSpec, ApplicationSpec};

use super::*;

/// Asserts one warning for each expected fragment, and that the conditions agree with the warnings.
#[track_caller]
fn expect(kind: Kind, object: &Value, expected: &[&str]) {
    let key = ObjectKey::new(kind, "argocd", manifest::name(object));
    let found = warnings("argocd", &key, object);
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for fragment in expected {
        assert!(found.iter().any(|warning| warning.contains(fragment)), "{fragment}: {found:?}");
    }
    if matches!(kind, Kind::AppProject | Kind::Application) {
        assert_eq!(conditions(&key, object).len(), expected.len(), "{object}");
        assert_eq!(has_conditions(&key, &object.to_string().into()), !expected.is_empty(), "{object}");
    }
}

fn config_map(name: &str, key: &str, value: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {key: value}})
}

fn secret(secret_type: &str, fields: &Value) -> Value {
    let address = if secret_type == "cluster" { "server" } else { "url" };
    let mut secret =
        json!({"metadata": {"labels": {"argocd.argoproj.io/secret-type": secret_type}}, "stringData": fields});
    json::set(&mut secret, &["stringData", address], json!("https://example.com"));
    secret
}

fn with_options(options: &[&str]) -> Value {
    json!({"spec": {"syncPolicy": {"syncOptions": options}}})
}

fn annotated(name: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {format!("argocd.argoproj.io/{name}"): value}}})
}

#[test]
fn a_misspelt_or_misplaced_annotation_for_chart_signatures_is_reported() {
    let with = |field: &str, key: &str| json!({"metadata": {field: {key: "[{repos: [h], unsigned: true}]"}}});
    let (known, warning) = ("windlass.io/chart-signatures", ["windlass.io/chart-signatures on an AppProject"]);
    expect(Kind::AppProject, &with("annotations", known), &[]);
    expect(Kind::AppProject, &with("annotations", "windlass.io/child-projects"), &[]);
    expect(Kind::AppProject, &with("annotations", "windlass.io/chart-signature"), &warning);
    expect(Kind::AppProject, &json!({"metadata": {"annotations": {known: "[]"}}}), &["refuses every chart"]);
    expect(Kind::AppProject, &with("labels", known), &warning);
    expect(Kind::Application, &with("annotations", known), &warning);
}

#[test]
fn keys_of_argocd_cm_are_implemented_or_reported() {
    for (key, value, expected) in [
        ("accounts.ci", "apiKey", &[][..]),
        ("accounts.ci.enabled", "false", &[]),
        ("resource.customizations.health.example.com_Shop", "return {}", &[]),
        ("resource.customizations.ignoreDifferences.all", "{}", &[]),
        ("resource.sensitive.mask.annotations", "token", &[]),
        ("oidc.config", "issuer: https://id\nclientID: a", &[]),
        ("oidc.config", "issuer: https://id\nclientId: a", &["field clientId is not supported"]),
        ("accounts.admin.enabled", "false", &["the supported keys are accounts.NAME"]),
        ("account.ci", "apiKey", &["did you mean `accounts.ci`?"]),
        ("resource.customization.health.example.com_Shop", "x", &["`resource.customizations.health.example.com_Shop`"]),
        ("resource.customizations.knownTypeFields.a_B", "[]", &[]),
        ("resource.customizations.useOpenLibs.a_B", "x", &["is not supported"]),
        ("resource.customizations.useOpenLibs.a_B", "", &["the value is empty"]),
        ("resource.customizations.ignoreResourceUpdates.all", "", &["is not needed"]),
        ("resource.compareoptions", "x", &["resource.compareoptions is not supported"]),
        ("timeout.reconciliation", "30s", &["git.poll_seconds"]),
        ("timeout.reconciliation.jitter", "5s", &["git.jitter_seconds"]),
        ("repository.credentials", "[]", &["`windlass repocreds add`"]),
        ("installationID", "one", &["installationID is not supported"]),
        ("globalProjects", "projectName: a", &["must be a list of projectName and labelSelector"]),
        ("application.sync.impersonation.enabled", "True", &["must be true or false"]),
        ("windlass.audit-records", "90d", &["windlass.audit-records: must be a number"]),
    ] {
        expect(Kind::ConfigMap, &config_map("argocd-cm", key, value), expected);
    }
    expect(Kind::ConfigMap, &config_map("argocd-cmd-params-cm", "server.insecure", "true"), &["key server.insecure"]);
    let timeout = |value| config_map("argocd-cmd-params-cm", "controller.sync.timeout.seconds", value);
    expect(Kind::ConfigMap, &timeout("300"), &[]);
    expect(Kind::ConfigMap, &timeout("5m"), &["must be a number of seconds"]);
    expect(Kind::ConfigMap, &config_map("argocd-cmd-params-cm", "server.rootpath", "/argocd"), &[]);
    expect(Kind::ConfigMap, &config_map("argocd-cmd-params-cm", "server.basehref", "/ui"), &["its own route /ui"]);
    expect(Kind::ConfigMap, &config_map("other", "server.insecure", "true"), &[]);
    let elsewhere = ObjectKey::new(Kind::ConfigMap, "default", "argocd-cm");
    assert!(
        warnings("argocd", &elsewhere, &config_map("argocd-cm", "url", "u"))[0]
            .contains("only from the namespace argocd")
    );
}

#[test]
fn fields_of_secrets_are_implemented_or_reported() {
    expect(Kind::Secret, &secret("repository", &json!({"password": "p", "type": "helm", "insecure": "True"})), &[]);
    expect(Kind::Secret, &secret("repo-creds", &json!({"sshKnownHosts": "k"})), &["without sshPrivateKey"]);
    expect(Kind::Secret, &secret("repo-creds", &json!({"sshPrivatekey": "k"})), &["did you mean `sshPrivateKey`?"]);
    expect(Kind::Secret, &secret("repository", &json!({"enableLfs": "yes"})), &["must be true or false"]);
    expect(Kind::Secret, &secret("repo-write-creds", &json!({})), &["`repo-write-creds` is not supported"]);
    expect(Kind::Secret, &secret("cluster", &json!({"config": r#"{"tlsClientConfig": {"insecure": false}}"#})), &[]);
    let limited = json!({"config": r#"{"bearerToken": "t"}"#, "namespaces": "shop", "clusterResources": "false"});
    expect(Kind::Secret, &secret("cluster", &limited), &["field config"]);
    let mut without_url = secret("repository", &json!({}));
    json::remove(&mut without_url, &["stringData", "url"]);
    expect(Kind::Secret, &without_url, &["the field url is missing"]);
}

#[test]
fn sync_options_are_checked_wherever_they_are_written() {
    let typo = "did you mean `CreateNamespace=true`?";
    let application = with_options(&["CreateNamspace=true"]);
    expect(Kind::Application, &application, &[typo]);
    expect(Kind::Application, &with_options(&["CreateNamespace = true", " Prune = false"]), &[typo]);
    expect(Kind::Application, &with_options(&["Prune=False", "Replace"]), &["`Prune=false`?", "false or true"]);
    expect(Kind::Application, &with_options(&["ApprovePrune=true"]), &["only to a single operation"]);
    let operation = json!({"operation": {"sync": {"syncOptions": ["Override=true", "CreateNamspace=true"]}}});
    expect(Kind::Application, &operation, &[typo]);
    expect(Kind::Application, &annotated("sync-options", "Delete=false, Prun=false"), &["`Prune=false`?"]);
    expect(Kind::Secret, &annotated("sync-options", "CreateNamespace=true"), &["no effect on a resource"]);

    let templated = with_options(&["{{.option}}", "Prune={{.prune}}"]);
    let generator = json!({"matrix": {"generators": [{"list": {"template": application}}]}});
    let set = json!({"spec": {"template": templated, "generators": [generator]}});
    expect(Kind::ApplicationSet, &set, &[typo]);
    let path = check(Some(Kind::ApplicationSet), &set).remove(0).path.join(".");
    assert_eq!(path, "spec.generators.0.matrix.generators.0.list.template.spec.syncPolicy.syncOptions.0");
    expect(Kind::ApplicationSet, &json!({"spec": {"template": application}}), &[typo]);
}

#[test]
fn annotations_and_labels_are_checked_by_name_value_and_kind() {
    for (kind, name, value, expected) in [
        (Kind::Application, "sync-wave", "-1", &[][..]),
        (Kind::Cluster, "skip-reconcile", "True", &[]),
        (Kind::Application, "sync-wave", "first", &["use an integer"]),
        (Kind::Application, "skip-reconcile", "yes", &["use true or false"]),
        (Kind::Application, "skip-reconcil", "true", &["`argocd.argoproj.io/skip-reconcile`?"]),
        (Kind::ApplicationSet, "skip-reconcile", "true", &["it applies to Applications, Clusters"]),
        (
            Kind::ConfigMap,
            "compare-options",
            "IgnoreExtraneous,ServerSideDiff=true",
            &["`ServerSideDiff=true` is not needed"],
        ),
        (Kind::ConfigMap, "hook", "Presync", &["did you mean `PreSync`?"]),
        (Kind::Secret, "secret-type", "cluster", &["move it to metadata.labels"]),
    ] {
        expect(kind, &annotated(name, value), expected);
    }
    let with = |field: &str, key: &str| json!({"metadata": {field: {key: "1"}}});
    expect(Kind::Application, &with("labels", "argocd.argoproj.io/sync-wave"), &["move it to metadata.annotations"]);
    expect(Kind::Application, &with("annotations", "argocd.argoproj.com/sync-wave"), &["did you mean"]);
    expect(Kind::Application, &with("annotations", "argocd-image-updater.argoproj.io/image-list"), &[]);
    expect(Kind::Application, &with("annotations", "notifications.argoproj.io/subscribe.slack"), &[]);

    let (key, tuned) = (ObjectKey::new(Kind::Application, "argocd", "a"), annotated("manifest-generate-paths", "."));
    assert_eq!((warnings("argocd", &key, &tuned).len(), conditions(&key, &tuned).len()), (1, 0));
}

#[test]
fn warnings_about_manifests_are_grouped_and_limited() {
    let named = |name: &str, annotation: &str| {
        let mut object = annotated(annotation, "1");
        json::set(&mut object, &["metadata", "name"], json!(name));
        json::set(&mut object, &["kind"], json!("Service"));
        object
    };
    let found = manifest_warnings(&[named("a", "syncwave"), named("b", "sync-wave"), named("c", "syncwave")]);
    assert!(matches!(&found[..], [one] if one.starts_with("Service a and 1 more: annotation ")), "{found:?}");
    let many: Vec<Value> = (0..50).map(|index| named("a", &format!("unknown-{index}"))).collect();
    let found = manifest_warnings(&many);
    assert!(found.len() == CONDITIONS_MAX && found[CONDITIONS_MAX - 1].starts_with("41 more"), "{found:?}");
}

/// The patterns name every field, so a new field does not compile until it is listed here as read, or reported by `check`.
#[test]
fn unimplemented_spec_fields_are_reported() {
    let AppProjectSpec {
        description: _,
        source_repos: _,
        destinations: _,
        cluster_resource_whitelist: _,
        cluster_resource_blacklist: _,
        namespace_resource_whitelist: _,
        namespace_resource_blacklist: _,
        roles: _,
        sync_windows: _,
        source_namespaces: _,
        orphaned_resources: _,
        permit_only_project_scoped_clusters: _,
        destination_service_accounts: _,
        signature_keys: _,
        is_tenant: _,
        own_cluster_resources: _,
        tenant_clusters: _,
    } = AppProjectSpec::default();
    let ApplicationSpec {
        project: _,
        source: _,
        sources: _,
        destination: _,
        sync_policy: _,
        ignore_differences: _,
        info: _,
        revision_history_limit: _,
        source_hydrator: _also_reported,
    } = ApplicationSpec::default();
    expect(Kind::AppProject, &json!({"spec": {"orphanedResources": {}}}), &[]);
    expect(Kind::AppProject, &json!({"spec": {"sourceRepos": ["*"], "syncWindows": []}}), &[]);
    expect(Kind::Application, &json!({"spec": {"sourceHydrator": {}}}), &["spec.sourceHydrator"]);
}

#[test]
fn misspelled_policy_references_are_reported() {
    let with = |field: &str, key: &str| json!({"metadata": {field: {key: "careful"}}});
    for key in ["windlass.io/rolloutPolicy", "windlass.io/rollout-polcy", "rollout-policy"] {
        for kind in [Kind::Application, Kind::ApplicationSet, Kind::AppProject] {
            expect(kind, &with("annotations", key), &["metadata.annotations."]);
        }
        let set = json!({"spec": {"template": with("annotations", key)}});
        expect(Kind::ApplicationSet, &set, &["spec.template.metadata.annotations."]);
    }
    expect(Kind::Application, &with("labels", "windlass.io/rollout-policy"), &["metadata.labels."]);
    expect(Kind::Application, &with("annotations", "windlass.io/rollout-policy"), &[]);
    expect(Kind::Application, &with("annotations", "example.com/rollout-policy"), &[]);
}

#[test]
fn invalid_steps_are_reported() {
    for kind in [Value::Null, json!("rollingSync")] {
        let set = json!({"spec": {"strategy": {"type": kind, "rollingSync": {"steps": [{}]}}}});
        expect(Kind::ApplicationSet, &set, &["spec.strategy.type"]);
    }
    let set = |step: Value| json!({"spec": {"strategy": {"type": "RollingSync", "rollingSync": {"steps": [step]}}}});
    expect(Kind::ApplicationSet, &set(json!({"maxUpdate": "10%"})), &[]);
    expect(Kind::ApplicationSet, &set(json!({"maxUpdate": "many"})), &["spec.strategy.rollingSync.steps[0].max"]);
    expect(Kind::RolloutPolicy, &json!({"spec": {"steps": [{"take": 1}]}}), &[]);
    expect(Kind::RolloutPolicy, &json!({"spec": {"soak": "1h"}}), &[]);
    let three = json!({"spec": {"soak": "long", "steps": [{"takes": 1}, {"take": "many"}]}});
    expect(Kind::RolloutPolicy, &three, &["spec.soak: ", "spec.steps[0].takes: ", "spec.steps[1].take: "]);
    expect(Kind::RolloutPolicy, &json!({"spec": {"steps": [{}, {}]}}), &["spec.steps[1]: is always empty"]);
    expect(Kind::RolloutPolicy, &json!({"spec": {"steps": []}}), &["spec.steps: the policy has no steps"]);
}

/// Returns `name` with one character doubled.
fn misspell(name: &str, position: usize) -> String {
    let position = position % name.len();
    format!("{}{}", &name[..=position], &name[position..])
}

proptest! {
    #[test]
    fn a_typo_in_an_implemented_name_gets_a_suggestion(choice in 0..1000_usize, position in 0..1000_usize) {
        let (option, values) = sync_options::OPTIONS[choice % sync_options::OPTIONS.len()];
        let entry = format!("{option}={}", values[position % values.len()]);
        expect(Kind::Application, &with_options(&[&entry]), &[]);
        let wrong = entry.replacen(option, &misspell(option, position), 1);
        expect(Kind::Application, &with_options(&[&wrong]), &[&format!("did you mean `{entry}`?")]);

        let (key, _) = config_maps::KEYS[choice % config_maps::KEYS.len()];
        expect(Kind::ConfigMap, &config_map("argocd-cm", key, ""), &[]);
        // Three letters are too few for a suggestion.
        let hint = if key.len() > 3 { format!("did you mean `{key}`?") } else { "is not supported".to_owned() };
        expect(Kind::ConfigMap, &config_map("argocd-cm", &misspell(key, position), "x"), &[&hint]);
    }

    #[test]
    fn warnings_never_contain_a_value_of_a_secret(choice in 0..1000_usize, value in "[A-Z0-9]{12}", is_typo: bool) {
        let (field, values) = secrets::REPOSITORY_FIELDS[choice % secrets::REPOSITORY_FIELDS.len()];
        let field = if is_typo { misspell(field, choice) } else { field.to_owned() };
        let encoded = STANDARD.encode(&value);
        for (section, written) in [("stringData", &value), ("data", &encoded)] {
            let mut object = secret("repository", &json!({}));
            json::set(&mut object, &[section, &field], json!(written));
            let found = warnings("argocd", &ObjectKey::new(Kind::Secret, "argocd", "s"), &object).join("\n");
            prop_assert_eq!(found.contains(&field), is_typo || !values.is_empty() || field == "sshKnownHosts", "{}", found);
            prop_assert!(!found.contains(&value) && !found.contains(&encoded), "{}", found);
        }
    }
}

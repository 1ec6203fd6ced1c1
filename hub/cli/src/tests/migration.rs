//! Tests of `migrate check` on export files.

use serde_json::{Value, json};

use super::{
    commands::{CommandResult, run_words},
    render::{files, text},
};

async fn check(export: &str) -> CommandResult {
    let (_folder, root) = files(&[("export.yaml", export)]);
    let file = root.join("export.yaml");
    run_words(["windlass", "migrate", "check", text(&file)].map(str::to_owned).to_vec()).await
}

fn application(path: &[&str], value: Value) -> Value {
    let mut application = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "web"},
        "spec": {
            "project": "ops", "source": {"repoURL": "https://git.example.com/a", "path": "web"},
            "destination": {"name": "in-cluster"},
        },
    });
    windlass_formats::json::set(&mut application, path, value);
    application
}

#[tokio::test]
async fn each_finding_names_its_next_step() {
    let resource = |group: &str, kind: &str, name: &str| json!([{"group": group, "kind": kind, "namespace": "argocd", "name": name}]);
    let resources = &["status", "resources"][..];
    let settings = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"},
        "data": {"dex.config": "connectors: [{config: {clientSecret: $github:secret}}]"},
    });
    for (object, code, expected) in [
        (application(&["spec", "project"], json!("a")), 0, "not rendered  Application web"),
        (application(&["spec", "source", "plugin"], json!({"name": "tanka"})), 0, "the plugin tanka: run its sidecar"),
        (application(&["spec", "source", "plugin"], json!({"name": "ksops"})), 0, "uses SOPS"),
        (application(&["spec", "source", "helm"], json!({"valueFiles": ["secrets://v.yaml"]})), 0, "uses SOPS"),
        (application(&["spec", "source", "helm"], json!({"valueFiles": ["s3://a/v.yaml"]})), 1, "cannot read s3://"),
        (application(&["spec", "source", "helm"], json!({"valueFiles": ["https://a/v"]})), 0, "Application web"),
        (application(&["status", "sourceType"], json!("Plugin")), 0, "a discovered plugin"),
        (application(&["spec", "destination", "name"], json!("west")), 0, "`windlass cluster add west --observe`"),
        (application(resources, resource("", "ConfigMap", "argocd-cm")), 0, "`windlass proj trust ops`"),
        (application(resources, resource("apps", "StatefulSet", "a-application-controller")), 0, "installs Argo CD"),
        (application(resources, resource("bitnami.com", "SealedSecret", "repo")), 0, "in-cluster/argocd"),
        (application(resources, json!([{"requiresPruning": true, "hook": true}])), 0, "not rendered  Application web"),
        (
            application(&["metadata", "annotations", "argocd.argoproj.io/skip-reconcile"], json!("true")),
            0,
            "pauses Windlass too",
        ),
        (application(resources, json!([{"requiresPruning": true}])), 0, "`argocd app sync web --prune`"),
        (
            application(&["spec", "revisionHistoryLimit"], json!("ten")),
            1,
            "rejects the field spec.revisionHistoryLimit",
        ),
        (json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}), 1, "unsupported   Pod a"),
        (settings.clone(), 0, "dex.enabled=true"),
        (settings.clone(), 0, "the Secret github, which was not found"),
        (settings, 0, "the export omits argocd-cmd-params-cm"),
    ] {
        let ended = check(&object.to_string()).await;
        assert!(ended.code == code && ended.stdout.contains(expected), "{expected}: {ended:?}");
    }
}

#[tokio::test]
async fn a_project_is_trusted_only_for_a_write_that_the_hub_denies_and_argo_cd_permits() {
    for (kind, name, destination, is_trusted) in [
        ("AppProject", "other", "argocd", true),
        ("Application", "web", "argocd", true),
        ("AppProject", "other", "shop", false),
        ("ConfigMap", "argocd-image-updater-config", "argocd", false),
    ] {
        let group = if kind == "ConfigMap" { "" } else { "argoproj.io" };
        let listed = json!([{"group": group, "kind": kind, "namespace": "argocd", "name": name}]);
        let mut parent = application(&["status", "resources"], listed);
        parent["spec"]["destination"]["namespace"] = json!(destination);
        let spec = json!({"sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": destination}]});
        let project = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "ops"}, "spec": spec});
        let ended = check(&format!("{project}\n---\n{parent}")).await;
        assert_eq!(ended.stdout.contains("--trust ops"), is_trusted, "{kind} {name} {destination}: {ended:?}");
    }
}

#[tokio::test]
async fn two_clusters_that_would_get_one_name_are_unsupported() {
    let secret = |index: u8, name: &str| {
        let metadata = json!({"name": format!("s{index}"), "labels": {"argocd.argoproj.io/secret-type": "cluster"}});
        let data = json!({"name": name, "server": format!("https://s{index}")});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})
    };
    for (second, code) in [("shop-eu", 1), ("shop-us", 0)] {
        let ended = check(&format!("{}\n---\n{}", secret(1, "shop.eu"), secret(2, second))).await;
        assert_eq!((ended.code, ended.stdout.contains("the Secret s1")), (code, code == 1), "{ended:?}");
    }
}

#[tokio::test]
async fn advice_names_an_application_of_another_namespace_with_that_namespace() {
    let mut tenant = application(&["status", "resources"], json!([{"requiresPruning": true}]));
    tenant["metadata"]["namespace"] = json!("tenant");
    let ended = check(&tenant.to_string()).await;
    assert!(ended.stdout.contains("`argocd app sync tenant/web --prune`"), "{ended:?}");
}

#[tokio::test]
async fn damaged_objects_are_reported() {
    let object = |version: &str, kind: &str, name: &str, data: Value| {
        let field = if kind == "AppProject" { "spec" } else { "data" };
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, field: data})
    };
    let web = application(&["spec", "project"], json!("absent"));
    let objects = [
        web.clone(),
        web,
        object("argoproj.io/v1alpha1", "AppProject", "default", json!({})),
        object("v1", "Secret", "repo", json!({"password": "not base64"})),
        object("v1", "ConfigMap", "argocd-rbac-cm", json!({"policy.csv": "p, ci, applications"})),
    ];
    let ended = check(&objects.map(|it| it.to_string()).join("\n---\n")).await;
    for expected in ["more than once", "the AppProject absent", "data.password: must be base64", "denied all access"] {
        assert!(ended.stdout.contains(expected), "{expected}: {ended:?}");
    }
}

#[tokio::test]
async fn an_unreadable_export_has_its_own_exit_code() {
    for export in ["", "a: [", "kind: Application\n"] {
        assert_eq!(check(export).await.code, 20, "{export}");
    }
}

fn config_map(name: &str, data: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}).to_string()
}

#[tokio::test]
async fn settings_that_cannot_matter_are_one_note() {
    let data = json!({"server.log.level": "debug", "redis.server": "redis:6379", "server.disable.auth": "false"});
    let ended = check(&config_map("argocd-cmd-params-cm", &data)).await;
    assert!(ended.code == 0 && ended.stdout.lines().count() == 2 && ended.stdout.contains("redis.server"), "{ended:?}");
    let operator = json!({"ga.trackingid": "", "ga.anonymizeusers": "false", "repositories": ""});
    assert_eq!(check(&config_map("argocd-cm", &operator)).await.code, 0);
    for (key, code, advice) in [
        ("server.insecure", 0, "listen_http"),
        ("server.disable.auth", 1, "authentication"),
        ("hydrator.enabled", 0, "hydrator"),
    ] {
        let ended = check(&config_map("argocd-cmd-params-cm", &json!({key: "true"}))).await;
        assert!(ended.code == code && ended.stdout.contains(advice), "{ended:?}");
    }
}

#[tokio::test]
async fn anonymous_access_needs_a_setting_of_the_hub() {
    let ended = check(&config_map("argocd-cm", &json!({"users.anonymous.enabled": "true"}))).await;
    assert!(ended.code == 0 && ended.stdout.contains("config.anonymous_access=true"), "{ended:?}");
}

#[tokio::test]
async fn an_export_that_is_cut_off_is_an_error() {
    let names = ["argocd-cm", "argocd-rbac-cm", "argocd-ssh-known-hosts-cm", "argocd-tls-certs-cm"];
    let settings = names.map(|name| format!("{}\n---\n", config_map(name, &json!({})))).concat();
    let last = windlass_formats::yaml::to_yaml(&application(&["status", "sourceType"], json!("Helm")));
    assert_eq!(check(&format!("{settings}{last}---\n")).await.code, 0);
    assert_eq!(check(&format!("{settings}{last}---")).await.code, 20);
    for count in 1..=names.len() {
        assert_eq!(check(&settings.split_inclusive("---\n").take(count).collect::<String>()).await.code, 20, "{count}");
    }
    // An export is sorted, so only a child that would follow its last object shows a cut.
    for (kind, name, code) in [("Application", "zoo", 20), ("ApplicationSet", "all", 20), ("Application", "ant", 0)] {
        let child =
            json!([{"group": "argoproj.io", "kind": kind, "namespace": "argocd", "name": name, "status": "Synced"}]);
        let parent = application(&["status", "resources"], child);
        assert_eq!(check(&format!("{settings}{parent}\n---\n")).await.code, code, "{name}");
    }
    for length in (1..=last.len()).step_by(7) {
        assert_eq!(check(&format!("{settings}{}", last.get(..length).unwrap())).await.code, 20, "{length}");
    }
}

#[tokio::test]
async fn applications_that_rely_on_the_image_updater_are_named() {
    let annotation = ["metadata", "annotations", "argocd-image-updater.argoproj.io/image-list"];
    assert!(check(&application(&annotation, json!("web")).to_string()).await.stdout.contains("Image Updater"));
    for (pattern, is_named) in [("w*", true), ("shop", false)] {
        let updater = json!({
            "apiVersion": "argocd-image-updater.argoproj.io/v1alpha1", "kind": "ImageUpdater", "metadata": {"name": "all"},
            "spec": {"applicationRefs": [{"namePattern": pattern}]},
        });
        let ended = check(&format!("{}\n---\n{updater}", application(&["spec", "project"], json!("a")))).await;
        assert_eq!(ended.stdout.contains("Image Updater"), is_named, "{ended:?}");
    }
}

#[tokio::test]
async fn a_secret_that_ksops_may_have_named_is_reported() {
    let web = application(&["status", "resources"], json!([{"kind": "Secret", "name": "keys-5h7k9m2b4c"}]));
    for (options, is_named) in [("--enable-alpha-plugins --enable-exec", true), ("--enable-helm", false)] {
        let settings = config_map("argocd-cm", &json!({"kustomize.buildOptions": options}));
        let ended = check(&format!("{settings}\n---\n{web}")).await;
        assert_eq!(ended.stdout.contains("keys-5h7k9m2b4c"), is_named, "{ended:?}");
    }
}

#[tokio::test]
async fn plain_manifests_are_checked_as_the_import_reads_them() {
    let secret = |name: &str| {
        let labels = json!({"argocd.argoproj.io/secret-type": "cluster"});
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "argocd", "labels": labels},
            "stringData": {"name": name, "server": format!("https://{name}.example.com")},
        })
    };
    let ended = check(&format!("{}\n---\n{}", secret("eu.1"), secret("eu-1"))).await;
    assert!(ended.code == 1 && ended.stdout.contains("would get the name eu-1"), "{ended:?}");
}

#[tokio::test]
async fn only_a_setting_that_is_known_to_matter_fails_the_check() {
    let setting = |key: &str| config_map("argocd-cm", &json!({key: "x"}));
    let field = |path: &[&str], value: Value| application(path, value).to_string();
    let hydrator = json!({
        "drySource": {"repoURL": "https://git.example.com/a", "targetRevision": "main", "path": "web"},
        "syncSource": {"targetBranch": "live", "path": "web"},
    });
    for (object, code, named) in [
        (field(&["spec", "syncPolicy", "syncOptions"], json!(["SelfHeal=true"])), 0, "SelfHeal"),
        (field(&["metadata", "annotations", "argocd.argoproj.io/sync-wav"], json!("1")), 0, "sync-wav"),
        (field(&["status", "conditions"], json!([{"type": "ComparisonError"}])), 0, "cannot render"),
        (setting("ga.trackingid"), 0, "ga.trackingid"),
        (setting("resource.compareoptions"), 0, "compareoptions"),
        (config_map("argocd-cmd-params-cm", &json!({"controller.k8s.client.qps": "50"})), 0, "client.qps"),
        (setting("a.key.of.no.version"), 0, "a.key.of.no.version"),
        (setting("repositories"), 0, "windlass repo add"),
        (setting("resource.selectors"), 1, "resource.selectors"),
        (field(&["spec", "sourceHydrator"], hydrator), 1, "would not deploy"),
        (config_map("argocd-cm", &json!({"helm.enable": "false"})), 1, "disabled tool"),
        (config_map("argocd-cmd-params-cm", &json!({"helm.enable": "false"})), 0, "helm.enable"),
        (config_map("argocd-cmd-params-cm", &json!({"applicationsetcontroller.dryrun": "False"})), 0, "dryrun"),
    ] {
        let ended = check(&object).await;
        assert!(ended.code == code && ended.stdout.contains(named), "{named}: {ended:?}");
    }
}

#[tokio::test]
async fn a_setting_of_a_feature_fails_the_check_only_if_the_feature_is_used() {
    let kustomize = |version: &str| application(&["spec", "source", "kustomize", "version"], json!(version));
    let set = |field: &str| {
        let git = json!({"repoURL": "https://git.example.com/a", "revision": "main", field: [{"path": "*"}]});
        let template = json!({"metadata": {"name": "web"}, "spec": kustomize("")["spec"]});
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "all"},
            "spec": {"generators": [{"git": git}], "template": template},
        })
    };
    let globbing = "applicationsetcontroller.enable.new.git.file.globbing";
    for (name, key, user, other) in [
        ("argocd-cm", "kustomize.path.v3", kustomize("v3"), kustomize("v4")),
        ("argocd-cmd-params-cm", globbing, set("files"), set("directories")),
    ] {
        for (object, code) in [(user, 1), (other, 0)] {
            let ended = check(&format!("{}\n---\n{object}", config_map(name, &json!({key: "true"})))).await;
            assert!(ended.code == code && ended.stdout.contains(key), "{object}: {ended:?}");
        }
    }
}

#[tokio::test]
async fn every_resource_that_git_no_longer_has_is_listed() {
    let resources = json!([
        {"group": "apps", "kind": "Deployment", "namespace": "shop", "name": "old", "requiresPruning": true},
        {"kind": "Namespace", "name": "gone", "requiresPruning": true},
        {"kind": "Pod", "namespace": "shop", "name": "hook", "requiresPruning": true, "hook": true},
        {"kind": "Service", "namespace": "shop", "name": "current"},
    ]);
    let ended = check(&application(&["status", "resources"], resources).to_string()).await;
    let listed: Vec<&str> = ended.stdout.lines().filter_map(|line| line.trim().strip_prefix("not in Git: ")).collect();
    assert_eq!((ended.code, listed), (0, vec!["Deployment.apps shop/old", "Namespace gone"]));
}

#[tokio::test]
async fn no_command_is_advised_that_would_prune_data() {
    for (kind, is_advised) in [("ConfigMap", true), ("PersistentVolumeClaim", false), ("Namespace", false)] {
        let resources = json!(["Service", kind].map(|it| json!({"kind": it, "name": "old", "requiresPruning": true})));
        let ended = check(&application(&["status", "resources"], resources).to_string()).await;
        assert_eq!(ended.stdout.contains("--prune"), is_advised, "{ended:?}");
        assert_eq!(ended.stdout.contains(&format!("{kind} old may contain data")), !is_advised, "{ended:?}");
    }
}

#[tokio::test]
async fn a_strategy_that_argo_cd_ignores_fails_the_check() {
    let template = json!({"metadata": {"name": "web"}, "spec": application(&["spec", "project"], json!("a"))["spec"]});
    let steps = json!([{"matchExpressions": [{"key": "env", "operator": "In", "values": ["test"]}]}]);
    for (setting, status, code) in [
        ("false", json!({}), 1),
        ("", json!({"resources": [{"name": "web"}]}), 1),
        ("", json!({}), 0),
        ("true", json!({"resources": [{"name": "web"}]}), 0),
        ("false", json!({"applicationStatus": [{"application": "web"}]}), 0),
    ] {
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "all"}, "status": status,
            "spec": {
                "generators": [{"list": {"elements": [{"env": "test"}]}}], "template": template,
                "strategy": {"type": "RollingSync", "rollingSync": {"steps": steps}},
            },
        });
        let parameters = json!({"applicationsetcontroller.enable.progressive.syncs": setting});
        let ended = check(&format!("{}\n---\n{set}", config_map("argocd-cmd-params-cm", &parameters))).await;
        assert_eq!((ended.code, ended.stdout.contains("remove spec.strategy")), (code, code == 1), "{set}: {ended:?}");
    }
}

#[tokio::test]
async fn a_refusal_fails_the_check_only_if_argo_cd_deploys_the_application() {
    let project =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": {"name": "ops"}, "spec": {}});
    for (status, code) in [("Synced", 1), ("Unknown", 0)] {
        let ended =
            check(&format!("{project}\n---\n{}", application(&["status", "sync", "status"], json!(status)))).await;
        assert!(ended.code == code && ended.stdout.contains("the hub will not deploy it"), "{ended:?}");
    }
}

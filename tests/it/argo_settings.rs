//! Tests the settings that repositories written for Argo CD rely on, on a hub with another control namespace.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitServer, Workdir, scenario};

use crate::fleet::{AgentOptions, FleetBuilder, Hub, Site, automated, same};

const CONTROL: &str = "openshift-gitops";
const FINALIZER: &str = "resources-finalizer.argocd.argoproj.io";

async fn start_hub() -> Result<Hub> {
    FleetBuilder::new().hub_config(|config| Ok(format!("control_namespace = {CONTROL:?}\n{config}"))).start_hub().await
}

fn argo(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({"name": name, "namespace": CONTROL});
    json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn config_map(name: &str, data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": CONTROL}, "data": data})
}

fn spec(project: &str, url: &str, path: &str) -> Value {
    json!({
        "project": project, "source": {"repoURL": url, "path": path, "targetRevision": "main"},
        "destination": {"name": "east", "namespace": "default"},
    })
}

async fn run(hub: &Hub, line: &str) -> Result<String> {
    let (code, printed) = hub.windlass(&line.split(' ').collect::<Vec<_>>()).await?;
    ensure!(code == 0, "windlass {line} exited with {code}: {printed}");
    Ok(printed)
}

/// Waits until the status of an object contains `text`, or no longer contains it.
async fn until_status(hub: &Hub, [resource, namespace, name]: [&str; 3], text: &str, is_wanted: bool) -> Result<()> {
    let check = |object: &Value| {
        ensure!(object["status"].to_string().contains(text) == is_wanted, "the status is {}", object["status"]);
        Ok(())
    };
    hub.look.until(resource, namespace, name, check).await.map(drop)
}

#[test]
fn a_trusted_root_creates_projects_and_settings_in_the_control_namespace() -> Result<()> {
    scenario(async {
        let (plane, mut hub) = tokio::try_join!(ControlPlane::start("east"), start_hub())?;
        let dir = Workdir::new("argo-settings")?;
        let git = GitServer::start(dir.path()).await?;
        let repository = git.create("gitops")?;
        let url = repository.url();
        // The project "shop" permits nothing itself.
        let mut shop = argo("AppProject", "shop", &json!({}));
        shop["metadata"]["labels"] = json!({"tier": "prod"});
        let rules = json!({"sourceRepos": ["*"], "destinations": [{"name": "east", "namespace": "default"}]});
        let globals = "- {projectName: base, labelSelector: {matchLabels: {tier: prod}}}";
        let mut web = argo("Application", "web", &spec("shop", url, "web"));
        web["spec"]["syncPolicy"] = automated(true, false);
        let settings = config_map("argocd-cm", &json!({"globalProjects": globals}));
        for (index, object) in [shop, argo("AppProject", "base", &rules), web, settings].iter().enumerate() {
            repository.write(&format!("root/{index}.yaml"), &object.to_string())?;
        }
        repository.write("web/map.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}")?;
        repository.commit_and_push("first")?;
        let site = Site::join(&hub, plane, &AgentOptions::default()).await?;
        ensure!(hub.look.find("namespaces", "", "argocd").await?.is_none(), "the default namespace exists");

        let mut root = argo("Application", "root", &spec("default", url, "root"));
        root["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": CONTROL});
        hub.apply(&root).await?;
        ensure!(hub.windlass(&["app", "sync", "root"]).await?.0 != 0, "an untrusted root has synced");
        until_status(&hub, ["applications", CONTROL, "root"], "windlass proj trust default", true).await?;
        ensure!(hub.windlass(&["proj", "trust", "defualt"]).await?.0 != 0, "an unknown project is trusted");
        run(&hub, "proj trust default").await?;
        run(&hub, "app sync root").await?;

        let deployed = site.look.until("configmaps", "default", "web", |_| Ok(())).await?;
        same(&deployed, "/metadata/annotations/argocd.argoproj.io~1tracking-id", "web:/ConfigMap:default/web")?;
        hub.restart().await?;
        let stored = hub.look.get("configmaps", CONTROL, "argocd-cm").await?;
        same(&stored, "/data/windlass.trustedProjects", "default")?;
        same(&stored, "/data/globalProjects", globals)?;

        hub.kubectl.run(&["label", "appproject", "shop", "tier=test", "--overwrite"]).await?;
        until_status(&hub, ["applications", CONTROL, "web"], "is not permitted in project", true).await?;
        run(&hub, "proj untrust default").await?;
        ensure!(hub.windlass(&["app", "sync", "root"]).await?.0 != 0, "the root is still trusted");
        Ok(())
    })
}

/// Returns an ApplicationSet with the empty blocks that Go writes, which generates one Application for each name.
fn exported_set(names: &[&str], path: &str) -> Value {
    let empty = json!({"metadata": {}, "spec": {"destination": {}, "project": ""}});
    let elements: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
    let generators = json!([{"list": {"elements": elements, "template": empty}, "selector": {}}]);
    let template = json!({"metadata": {"name": "{{name}}"}, "spec": spec("team", "file:///absent.git", path)});
    argo(
        "ApplicationSet",
        "all",
        &json!({"generators": generators, "template": template, "syncPolicy": {}, "strategy": {}}),
    )
}

#[test]
fn stored_parameters_and_the_finalizer_of_a_project_take_effect() -> Result<()> {
    scenario(async {
        let hub = start_hub().await?;
        let mut team = argo("AppProject", "team", &json!({"sourceNamespaces": ["*"]}));
        team["metadata"]["finalizers"] = json!([FINALIZER]);
        hub.apply(&team).await?;
        let parameters = |policy: &str, namespaces: &str| {
            let data = json!({"applicationsetcontroller.policy": policy, "application.namespaces": namespaces});
            config_map("argocd-cmd-params-cm", &data)
        };
        hub.apply(&parameters("create-only", "team-*")).await?;
        hub.apply(&exported_set(&["a", "b"], "old")).await?;
        hub.look.until("applications", CONTROL, "b", |b| same(b, "/spec/project", "team")).await?;
        hub.apply(&exported_set(&["a", "c"], "new")).await?;
        hub.look.until("applications", CONTROL, "c", |_| Ok(())).await?;
        same(&hub.look.get("applications", CONTROL, "a").await?, "/spec/source/path", "old")?;

        let mut tenant = argo("Application", "tenant", &spec("team", "file:///absent.git", "web"));
        tenant["metadata"]["namespace"] = json!("default");
        hub.apply(&tenant).await?;
        until_status(&hub, ["applications", "default", "tenant"], "application.namespaces", true).await?;
        hub.apply(&parameters("create-update", "team-*, default")).await?;
        until_status(&hub, ["applications", "default", "tenant"], "application.namespaces", false).await?;
        hub.look.until("applications", CONTROL, "a", |a| same(a, "/spec/source/path", "new")).await?;
        let kept = hub.look.get("applications", CONTROL, "b").await?;
        ensure!(kept["metadata"].get("deletionTimestamp").is_none(), "create-update has deleted an Application");

        hub.kubectl.run(&["delete", "appproject", "team", "--wait=false"]).await?;
        hub.kubectl.run(&["delete", "applicationset", "all", "--cascade=orphan"]).await?;
        hub.look.get("appprojects", CONTROL, "team").await.context("the project is still in use")?;
        for name in ["a", "b", "c"] {
            hub.patch(name, &json!({"spec": {"project": "default"}})).await?;
        }
        hub.kubectl.run(&["delete", "application", "tenant", "--namespace=default"]).await?;
        hub.look.until_gone("appprojects", CONTROL, "team").await
    })
}

#[test]
fn a_stored_secret_labels_in_cluster_only_after_its_next_change() -> Result<()> {
    scenario(async {
        let mut hub = start_hub().await?;
        let cluster = |spec: Value| {
            let metadata = json!({"name": "in-cluster"});
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": spec})
        };
        let secret = |name: &str, server: &str, ring: &str| {
            let labels = json!({"argocd.argoproj.io/secret-type": "cluster", "ring": ring});
            let metadata = json!({"name": name, "namespace": CONTROL, "labels": labels});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"name": name, "server": server}})
        };
        let local = |ring: &str| secret("in-cluster", "https://kubernetes.default.svc", ring);
        // The planner reads Secrets in the order of their names, so the Cluster of a later one shows that it has read this one.
        let ring_after_pass = async |hub: &Hub, name: &str| -> Result<Value> {
            hub.apply(&secret(name, &format!("https://{name}.example"), "other")).await?;
            hub.look.until("clusters", "", name, |_| Ok(())).await?;
            let found = hub.look.find("clusters", "", "in-cluster").await?.context("in-cluster is missing")?;
            Ok(found["metadata"]["labels"]["ring"].clone())
        };
        // The limit makes this leader ignore the Secret, as an older hub did.
        hub.apply(&cluster(json!({"namespaces": ["shop"]}))).await?;
        hub.apply(&local("stored")).await?;
        ensure!(ring_after_pass(&hub, "north").await?.is_null(), "the Secret has lifted a limit");
        hub.apply(&cluster(json!({}))).await?;
        hub.restart().await?;
        ensure!(ring_after_pass(&hub, "south").await?.is_null(), "a restart has applied the Secret");
        hub.apply(&local("changed")).await?;
        ensure!(ring_after_pass(&hub, "west").await? == "changed", "the change was not applied");
        Ok(())
    })
}

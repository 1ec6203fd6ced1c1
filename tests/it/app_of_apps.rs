//! Tests app-of-apps on three hubs with a simulated `in-cluster`.
//!
//! Sync waves must wait for health across hub objects and cluster resources, also after a leader change.

mod operations;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{api::ApiResponse, fleet::Site, group::Group};
use windlass_engine::DryRun;
use windlass_formats::{json, time::Millis, yaml};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{GitRepo, WAIT_DEADLINE, scenario, skip, wait_until, workspace_root};

use crate::fleet::group;

const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
const PROJECTS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
const OWN: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd";
/// The placeholder repository URL in the fixture files.
const URL: &str = "https://git.example.com/platform";

/// The test fixture: three hubs, their `in-cluster` cluster, and a repository.
struct Fixture {
    group: Group,
    site: Site,
    repository: GitRepo,
}

impl Fixture {
    async fn start() -> Result<Self> {
        let group = group(3).await?;
        let site = Site::join(&group, "in-cluster").await?;
        Ok(Self { group, site, repository: GitRepo::init("unused", String::new())? })
    }

    fn url(&self) -> String {
        format!("file://{}", self.repository.path().display())
    }

    /// Commits a copy of the directory `from`, with `url` replaced by the URL of the test repository.
    fn copy(&self, from: &Path, url: &str) -> Result<()> {
        self.repository.copy_from(from, ".")?;
        let mut folders = vec![self.repository.path().to_path_buf()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder)? {
                let path = entry?.path();
                if path.is_dir() && !path.ends_with(".git") {
                    folders.push(path);
                } else if path.extension().is_some_and(|extension| extension == "yaml") {
                    let text = std::fs::read_to_string(&path)?.replace(url, &self.url());
                    std::fs::write(&path, text)?;
                }
            }
        }
        self.repository.commit("copy").map(drop)
    }

    async fn application(&self, name: &str) -> Result<Option<Value>> {
        let leader = self.group.leader().await.context("a leader")?;
        match self.group.api().send(leader, Method::GET, &format!("{APPLICATIONS}/{name}"), None).await {
            ApiResponse::Ok { body, .. } => Ok(Some(body)),
            ApiResponse::Refused { code: 404, .. } => Ok(None),
            other => bail!("{other:?}"),
        }
    }

    /// Modifies the object at `path`, overwriting concurrent changes.
    async fn edit(&self, path: &str, edit: impl Fn(&mut Value)) -> Result<()> {
        let mut object = self.group.request_until_accepted(Method::GET, path, None).await?;
        edit(&mut object);
        json::remove(&mut object, &["metadata", "resourceVersion"]);
        self.group.request_until_accepted(Method::PUT, path, Some(&object)).await.map(drop)
    }

    async fn until(&self, name: &str, check: impl Fn(&Value) -> Result<()>) -> Result<Value> {
        self.group.wait_for_object(WAIT_DEADLINE, &format!("{APPLICATIONS}/{name}"), check).await
    }

    async fn settled(&self, name: &str) -> Result<Value> {
        self.until(name, |application| {
            is(application, "/status/sync/status", "Synced")?;
            is(application, "/status/health/status", "Healthy")?;
            is(application, "/status/operationState/phase", "Succeeded")
        })
        .await
    }

    fn in_cluster(&self, kind: &str, name: &str) -> Option<Value> {
        let key = ResourceKey {
            kind: kind.to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            ..ResourceKey::default()
        };
        self.site.cluster().with(|cluster| cluster.get(&key).map(|object| (**object).clone()))
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn is(value: &Value, pointer: &str, expected: &str) -> Result<()> {
    let found = text(value, pointer);
    ensure!(found == expected, "{pointer} is {found:?}, not {expected:?}");
    Ok(())
}

fn names(application: &Value) -> Vec<&str> {
    let resources = application.pointer("/status/resources").and_then(Value::as_array).into_iter().flatten();
    resources.map(|resource| text(resource, "/name")).collect()
}

fn parent(url: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {
            "name": "platform", "namespace": "argocd", "finalizers": ["resources-finalizer.argocd.argoproj.io"],
        },
        "spec": {
            "project": "default",
            "source": {"repoURL": url, "path": "apps", "targetRevision": "main"},
            "destination": {"server": "https://kubernetes.default.svc", "namespace": "argocd"},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
        },
    })
}

#[test]
fn waves_wait_for_health_and_survive_a_leader_change() -> Result<()> {
    scenario(async {
        let mut setting = Fixture::start().await?;
        setting.copy(&workspace_root().join("tests/data/app-of-apps"), URL)?;
        // Keep the load balancer pending, so that `database` does not become healthy.
        setting.site.cluster().with(|cluster| cluster.delays.provision = Millis::from_secs(100_000));
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&parent(&setting.url()))).await?;
        let waits = |application: &Value| {
            let message = text(application, "/status/operationState/message");
            ensure!(message.contains("healthy state of argoproj.io/Application/database"), "{message}");
            Ok(())
        };
        setting.until("platform", waits).await?;
        ensure!(setting.in_cluster("ConfigMap", "notes").is_some(), "the agent has not applied the earlier wave");
        ensure!(setting.application("web").await?.is_none(), "a later wave started too early");

        let leader = setting.group.leader().await.context("a leader")?;
        setting.group.kill(leader)?;
        setting.group.leader_other_than(Some(leader), Duration::from_secs(20)).await?;
        setting.group.restart(leader)?;
        setting.group.all_ready().await?;
        setting.until("platform", waits).await?;
        ensure!(setting.application("web").await?.is_none(), "the new leader started a later wave too early");
        ensure!(setting.in_cluster("ConfigMap", "after").is_none(), "the agent started a later wave too early");

        setting.site.cluster().with(|cluster| cluster.delays.provision = Millis(0));
        let platform = setting.settled("platform").await?;
        setting.settled("web").await?;
        ensure!(names(&platform) == ["after", "notes", "database", "web"], "{:?}", names(&platform));
        tree(&setting).await?;
        changes(&setting).await?;
        end(&setting).await
    })
}

#[test]
fn a_removed_child_and_claim_are_kept_while_a_rollback_is_possible() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        setting.copy(&workspace_root().join("tests/data/app-of-apps"), URL)?;
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "default"},
            "spec": {"resources": {"requests": {"storage": "1Gi"}}},
        });
        setting.repository.write("apps/claim.yaml", &claim.to_string())?;
        setting.repository.commit("claim")?;
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&parent(&setting.url()))).await?;
        setting.settled("platform").await?;
        let policy = json!({"metadata": {"name": "slow"}, "spec": {"soak": "1h"}});
        setting.group.request_until_accepted(Method::POST, &format!("{OWN}/rolloutpolicies"), Some(&policy)).await?;
        let annotate = |name: &'static str, value: &'static str| {
            move |object: &mut Value| json::set(object, &["metadata", "annotations", name], json!(value))
        };
        setting.edit(&format!("{APPLICATIONS}/platform"), annotate("windlass.io/rollout-policy", "slow")).await?;
        for file in ["apps/web.yaml", "apps/claim.yaml"] {
            std::fs::remove_file(setting.repository.path().join(file))?;
        }
        let commit = setting.repository.commit("without web")?;
        setting.until("platform", |platform| is(platform, "/status/history/1/revision", &commit)).await?;
        let web = setting.application("web").await?.context("the child is gone")?;
        is(&web, "/metadata/deletionTimestamp", "")?;
        let has_claim = || setting.in_cluster("PersistentVolumeClaim", "data").is_some();
        ensure!(has_claim(), "the agent has pruned the claim");

        let rollouts = setting.group.request_until_accepted(Method::GET, &format!("{OWN}/rollouts"), None).await?;
        let mut all = rollouts["items"].as_array().into_iter().flatten();
        let rollout = all.find(|it| text(it, "/spec/revision") == commit).context("its rollout")?;
        let path = format!("{OWN}/rollouts/{}", text(rollout, "/metadata/name"));
        setting.edit(&path, annotate("windlass.io/decision", "promote")).await?;
        wait_until(Duration::from_secs(120), "the child and the claim to be pruned", async || {
            Ok((setting.application("web").await?.is_none() && !has_claim()).then_some(()))
        })
        .await
    })
}

#[test]
fn a_pruned_child_waits_for_the_approval_of_its_step() -> Result<()> {
    scenario(async {
        let mut setting = Fixture::start().await?;
        setting.copy(&workspace_root().join("tests/data/app-of-apps"), URL)?;
        let mut platform = parent(&setting.url());
        // Without self-heal, no later sync repeats the prune.
        json::set(&mut platform, &["spec", "syncPolicy", "automated"], json!({"prune": true}));
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&platform)).await?;
        setting.settled("platform").await?;
        let policy = json!({"metadata": {"name": "careful"}, "spec": {"steps": [{"name": "all", "approval": true}]}});
        setting.group.request_until_accepted(Method::POST, &format!("{OWN}/rolloutpolicies"), Some(&policy)).await?;
        let annotate = |name: &'static str, value: &'static str| {
            move |object: &mut Value| json::set(object, &["metadata", "annotations", name], json!(value))
        };
        setting.edit(&format!("{APPLICATIONS}/web"), annotate("windlass.io/rollout-policy", "careful")).await?;
        std::fs::remove_file(setting.repository.path().join("apps/web.yaml"))?;
        let commit = setting.repository.commit("without web")?;
        let waits = |application: &Value| {
            let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
            ensure!(conditions.any(|it| it["type"] == "DeletionPending"), "no deletion is pending");
            is(application, "/status/sync/status", "OutOfSync")?;
            is(application, "/status/operationState/phase", "Succeeded")?;
            is(application, "/metadata/deletionTimestamp", "")
        };
        setting.until("platform", waits).await?;
        let path = wait_until(WAIT_DEADLINE, "the rollout of the deletion", async || {
            let rollouts = setting.group.request_until_accepted(Method::GET, &format!("{OWN}/rollouts"), None).await?;
            let mut all = rollouts["items"].as_array().into_iter().flatten();
            let found =
                all.find(|it| text(it, "/status/waitingFor") == "Approval" && text(it, "/spec/revision") == commit);
            Ok(found.map(|rollout| format!("{OWN}/rollouts/{}", text(rollout, "/metadata/name"))))
        })
        .await?;

        let leader = setting.group.leader().await.context("a leader")?;
        setting.group.kill(leader)?;
        setting.group.leader_other_than(Some(leader), Duration::from_secs(20)).await?;
        setting.until("web", waits).await?;
        setting.edit(&path, annotate("windlass.io/decision", "approve")).await?;
        wait_until(WAIT_DEADLINE, "the child to be pruned", async || {
            Ok(setting.application("web").await?.is_none().then_some(()))
        })
        .await?;
        setting.settled("platform").await.map(drop)
    })
}

/// Checks that the parent's resource tree includes the resources of its child Applications.
async fn tree(setting: &Fixture) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the tree", async || {
        let tree = setting
            .group
            .request_until_accepted(Method::GET, &format!("{APPLICATIONS}/platform/resourcetree"), None)
            .await?;
        let nodes = tree.pointer("/nodes").and_then(Value::as_array).context("nodes")?;
        let service = nodes.iter().find(|node| text(node, "/kind") == "Service").context("a Service")?;
        let parent = nodes.iter().find(|node| text(node, "/uid") == text(service, "/parentRefs/0/uid"));
        is(parent.context("its parent")?, "/name", "database")?;
        Ok(Some(()))
    })
    .await
}

/// Checks that an edited child Application is self-healed, and that one removed from Git is deleted with its resources.
async fn changes(setting: &Fixture) -> Result<()> {
    let elsewhere = |web: &mut Value| json::set(web, &["spec", "source", "path"], json!("elsewhere"));
    let heals = |value: bool| {
        move |parent: &mut Value| json::set(parent, &["spec", "syncPolicy", "automated", "selfHeal"], json!(value))
    };
    setting.edit(&format!("{APPLICATIONS}/platform"), heals(false)).await?;
    setting.edit(&format!("{APPLICATIONS}/web"), elsewhere).await?;
    differences(setting).await?;
    setting.edit(&format!("{APPLICATIONS}/platform"), heals(true)).await?;
    setting.until("web", |web| is(web, "/spec/source/path", "web")).await?;
    setting.settled("web").await?;

    setting.repository.remove("apps/web.yaml")?;
    setting.repository.remove("apps/notes.yaml")?;
    setting.repository.commit("less")?;
    wait_until(WAIT_DEADLINE, "the deletion of web", async || {
        ensure!(setting.application("web").await?.is_none(), "the Application still exists");
        ensure!(setting.in_cluster("ConfigMap", "web").is_none(), "the child's ConfigMap still exists");
        ensure!(setting.in_cluster("ConfigMap", "notes").is_none(), "the parent's ConfigMap was not pruned");
        Ok(Some(()))
    })
    .await?;
    wait_until(WAIT_DEADLINE, "the Events with the causes", async || {
        let events =
            setting.group.request_until_accepted(Method::GET, "/api/v1/namespaces/argocd/events", None).await?;
        for (reason, words) in [("ResourcesDeleted", "Application argocd/web"), ("DeletionStarted", "argocd/platform")]
        {
            let mut all = events["items"].as_array().into_iter().flatten();
            ensure!(all.any(|it| it["reason"] == reason && text(it, "/message").contains(words)), "no Event {reason}");
        }
        Ok(Some(()))
    })
    .await?;
    setting.settled("platform").await.map(drop)
}

/// Checks that the parent's diff covers both hub objects and cluster resources, and shows only the edited field.
async fn differences(setting: &Fixture) -> Result<()> {
    let found = setting
        .group
        .request_until_accepted(Method::GET, &format!("{APPLICATIONS}/platform/managedresources"), None)
        .await?;
    let items = found["items"].as_array().context("items")?;
    let names: Vec<&str> = items.iter().map(|item| text(item, "/name")).collect();
    ensure!(names == ["after", "notes", "database", "web"], "{names:?}");
    let changed: Vec<&Value> = items.iter().filter(|item| item["modified"] == json!(true)).collect();
    ensure!(changed.len() == 1, "{changed:?}");
    for (state, path) in [("/normalizedLiveState", "elsewhere"), ("/predictedLiveState", "web")] {
        let object: Value = serde_json::from_str(text(changed[0], state))?;
        is(&object, "/metadata/name", "web")?;
        is(&object, "/spec/source/path", path)?;
    }
    Ok(())
}

/// Checks that deleting the parent deletes its child Applications and all resources.
async fn end(setting: &Fixture) -> Result<()> {
    setting.group.request_until_accepted(Method::DELETE, &format!("{APPLICATIONS}/platform"), None).await?;
    wait_until(WAIT_DEADLINE, "the deletion of the parent and its children", async || {
        for name in ["platform", "database"] {
            ensure!(setting.application(name).await?.is_none(), "Application {name} still exists");
        }
        ensure!(setting.in_cluster("Service", "database").is_none(), "the Service still exists");
        ensure!(setting.in_cluster("ConfigMap", "after").is_none(), "the parent's ConfigMap still exists");
        Ok(Some(()))
    })
    .await
}

#[test]
fn a_root_that_contains_itself_follows_git_and_prunes_itself_only_after_an_approval() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        let (group, git) = (&setting.group, &setting.repository);
        let data = json!({"windlass.trustedProjects": "default", "windlass.waitForChildren": "automated"});
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
        group.request_until_accepted(Method::POST, "/api/v1/namespaces/argocd/configmaps", Some(&settings)).await?;
        let mut root = parent(&setting.url());
        for (name, wave) in [("manual", "1"), ("later", "2")] {
            let mut child = root.clone();
            child["metadata"] = json!({"name": name, "annotations": {"argocd.argoproj.io/sync-wave": wave}});
            (child["spec"]["source"]["path"], child["spec"]["syncPolicy"]) = (json!("web"), json!({}));
            git.write(&format!("apps/{name}.yaml"), &child.to_string())?;
        }
        git.write("web/map.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}")?;
        git.write("apps/root.yaml", &root.to_string())?;
        git.commit("the root and two children")?;
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&root)).await?;
        setting.until("platform", |it| is(it, "/status/operationState/phase", "Succeeded")).await?;
        ensure!(setting.application("later").await?.is_some(), "the second wave is missing");

        let path = format!("{APPLICATIONS}/platform");
        let refresh = |it: &mut Value| {
            json::set(it, &["metadata", "annotations", "argocd.argoproj.io/refresh"], json!("normal"));
        };
        root["metadata"]["labels"] = json!({"edited": "yes"});
        git.write("apps/root.yaml", &root.to_string())?;
        git.commit("a label")?;
        setting.edit(&path, refresh).await?;
        setting.until("platform", |it| is(it, "/metadata/labels/edited", "yes")).await?;

        git.remove("apps/root.yaml")?;
        git.commit("no root")?;
        setting.edit(&path, refresh).await?;
        let waits = |it: &Value| {
            let mut conditions = it["status"]["conditions"].as_array().into_iter().flatten();
            ensure!(conditions.any(|it| text(it, "/message").contains("--approve-prune")), "no approval is pending");
            is(it, "/metadata/deletionTimestamp", "")
        };
        setting.until("platform", waits).await?;
        let approval =
            json!({"sync": {"prune": true, "syncOptions": [windlass_model::resource::APPROVE_PRUNE_OPTION]}});
        setting.edit(&path, |it| json::set(it, &["operation"], approval.clone())).await?;
        wait_until(WAIT_DEADLINE, "the root to be deleted", async || {
            Ok(setting.application("platform").await?.is_none().then_some(()))
        })
        .await?;
        ensure!(setting.application("later").await?.is_none(), "a child has outlived the root");
        Ok(())
    })
}

/// The child is created first, as an import may do, and the root never syncs it.
#[test]
fn deleting_the_older_application_of_a_cycle_keeps_the_other() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        let (group, git) = (&setting.group, &setting.repository);
        let data = json!({"windlass.trustedProjects": "default", "windlass.waitForChildren": "none"});
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
        group.request_until_accepted(Method::POST, "/api/v1/namespaces/argocd/configmaps", Some(&settings)).await?;
        let (mut root, mut child) = (parent(&setting.url()), parent(&setting.url()));
        root["spec"]["syncPolicy"] = json!({});
        (child["metadata"]["name"], child["spec"]["source"]["path"]) = (json!("child"), json!("child"));
        git.write("apps/child.yaml", &child.to_string())?;
        git.write("child/root.yaml", &root.to_string())?;
        git.commit("a cycle")?;
        group.request_until_accepted(Method::POST, APPLICATIONS, Some(&child)).await?;
        setting.until("child", |it| is(it, "/status/operationState/phase", "Succeeded")).await?;
        setting.until("platform", |it| is(it, "/status/resources/0/name", "child")).await?;

        group.request_until_accepted(Method::DELETE, &format!("{APPLICATIONS}/child"), None).await?;
        wait_until(WAIT_DEADLINE, "the child to be deleted", async || {
            Ok(setting.application("child").await?.is_none().then_some(()))
        })
        .await?;
        is(&setting.application("platform").await?.context("the root was deleted")?, "/metadata/deletionTimestamp", "")
    })
}

#[test]
fn the_clusters_part_of_a_parent_is_compared_at_once_and_written_only_by_a_real_sync() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        let (git, path) = (&setting.repository, format!("{APPLICATIONS}/platform"));
        let (mut root, mut child) = (parent(&setting.url()), parent(&setting.url()));
        root["spec"]["syncPolicy"] = json!({});
        child["metadata"] = json!({"name": "child", "namespace": "argocd"});
        child["spec"]["source"]["path"] = json!("child");
        child["spec"]["destination"]["namespace"] = json!("default");
        let map = |name: &str, annotations: Value| {
            let metadata = json!({"name": name, "namespace": "default", "annotations": annotations});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string()
        };
        git.write("apps/child.yaml", &child.to_string())?;
        git.write("apps/web.yaml", &map("web", json!({})))?;
        git.write("apps/hook.yaml", &map("hook", json!({"argocd.argoproj.io/hook": "PreSync"})))?;
        git.write("child/map.yaml", &map("own", json!({})))?;
        git.commit("a child, a ConfigMap and a hook")?;
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&root)).await?;
        let is_compared = |it: &Value| {
            ensure!(names(it).contains(&"web"), "the resources are {:?}", names(it));
            Ok(())
        };
        setting.until("platform", is_compared).await?;

        let mut hooks = Vec::new();
        for (round, is_dry) in [("dry", true), ("first", false), ("second", false)] {
            let operation = json!({"initiatedBy": {"username": "admin"}, "info": [{"name": "round", "value": round}], "sync": {"dryRun": is_dry}});
            setting.edit(&path, |it| json::set(it, &["operation"], operation.clone())).await?;
            let has_ended = |it: &Value| {
                is(it, "/status/operationState/operation/info/1/value", round)?;
                is(it, "/status/operationState/phase", "Succeeded")
            };
            setting.until("platform", has_ended).await?;
            ensure!(setting.in_cluster("ConfigMap", "web").is_none() == is_dry, "after the {round} sync");
            hooks.extend(setting.in_cluster("ConfigMap", "hook").map(|it| text(&it, "/metadata/uid").to_owned()));
        }
        ensure!(matches!(hooks.as_slice(), [first, second] if first != second), "the hooks were {hooks:?}");
        observed_sync(&setting, &map("later", json!({}))).await
    })
}

/// Checks that a requested sync of a new manifest fails in observe mode, so that the cutover has nothing to deploy.
async fn observed_sync(setting: &Fixture, manifest: &str) -> Result<()> {
    let observe = |it: &mut Value| json::set(it, &["spec", "mode"], json!("Observe"));
    setting.edit("/apis/windlass.io/v1alpha1/clusters/in-cluster", observe).await?;
    setting.repository.write("apps/later.yaml", manifest)?;
    setting.repository.commit("another ConfigMap")?;
    let is_compared = |it: &Value| {
        ensure!(names(it).contains(&"later"), "the resources are {:?}", names(it));
        Ok(())
    };
    setting.until("platform", is_compared).await?;
    let operation = json!({"initiatedBy": {"username": "admin"}, "sync": {}});
    setting.edit(&format!("{APPLICATIONS}/platform"), |it| json::set(it, &["operation"], operation.clone())).await?;
    let failed = setting.until("platform", |it| is(it, "/status/operationState/phase", "Failed")).await?;
    let message = text(&failed, "/status/operationState/message");
    ensure!(message.contains("observe mode"), "{message}");
    Ok(())
}

/// Checks that the showcase app-of-apps is denied by its project, and deploys once the project permits it.
#[test]
fn the_guides_platform_is_deployed() -> Result<()> {
    let Some(showcase) = skip::shared("showcase") else { return Ok(()) };
    scenario(async {
        let setting = Fixture::start().await?;
        let url = "https://github.com/your-org/chatgpt-apps-gitops";
        setting.copy(&showcase, url)?;
        let object = |path: &str| -> Result<Value> {
            let text = std::fs::read(setting.repository.path().join(path))?;
            let mut documents = yaml::values(&text, &yaml::Options::default())?;
            Ok(documents.pop().context("a document")?.value)
        };
        let mut project = object("projects/chatgpt-apps.yaml")?;
        setting.group.request_until_accepted(Method::POST, PROJECTS, Some(&project)).await?;
        let platform = object("apps/chatgpt-platform/app-of-apps.yaml")?;
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&platform)).await?;
        let denied = "do not match any of the allowed destinations in project 'chatgpt-apps'";
        let check = |application: &Value| {
            is(application, "/status/conditions/0/type", "InvalidSpecError")?;
            ensure!(
                text(application, "/status/conditions/0/message").contains(denied),
                "the condition has an unexpected message"
            );
            Ok(())
        };
        setting.until("chatgpt-platform", check).await?;

        let mut add = |pointer: &str, entry: Value| {
            let list = project.pointer_mut(pointer).and_then(Value::as_array_mut).context("a list of the project")?;
            list.push(entry);
            anyhow::Ok(())
        };
        add("/spec/destinations", json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"}))?;
        add("/spec/namespaceResourceWhitelist", json!({"group": "argoproj.io", "kind": "Application"}))?;
        // The showcase creates this namespace in the second wave, but the first wave needs it to become healthy.
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "chatgpt-production"}});
        setting.site.cluster().with(|cluster| cluster.apply(&namespace, "kubectl", DryRun::No))?;
        let spec = project.get("spec").cloned().unwrap_or_default();
        setting.edit(&format!("{PROJECTS}/chatgpt-apps"), |old| json::set(old, &["spec"], spec.clone())).await?;
        let platform =
            setting.until("chatgpt-platform", |it| is(it, "/status/operationState/phase", "Succeeded")).await?;
        ensure!(names(&platform) == ["mcp-server", "postgres-db", "redis-cache"], "{:?}", names(&platform));
        for name in ["postgres-db", "redis-cache"] {
            setting.settled(name).await?;
        }
        setting.until("mcp-server", |it| is(it, "/status/sync/status", "Synced")).await.map(drop)
    })
}

impl Fixture {
    /// Trusts the project `default`, and creates the parent `platform` for the committed files.
    async fn create_trusted_parent(&self) -> Result<()> {
        let data = json!({"windlass.trustedProjects": "default"});
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
        self.group
            .request_until_accepted(Method::POST, "/api/v1/namespaces/argocd/configmaps", Some(&settings))
            .await?;
        self.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&parent(&self.url()))).await?;
        self.settled("platform").await.map(drop)
    }

    /// Commits the files, and makes the hub notice the commit.
    async fn publish(&self, message: &str) -> Result<()> {
        self.repository.commit(message)?;
        let refresh = |it: &mut Value| {
            json::set(it, &["metadata", "annotations", "argocd.argoproj.io/refresh"], json!("normal"));
        };
        self.edit(&format!("{APPLICATIONS}/platform"), refresh).await
    }
}

fn has_condition_with(application: &Value, part: &str) -> Result<()> {
    let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
    ensure!(conditions.any(|it| text(it, "/message").contains(part)), "no condition contains {part:?}");
    Ok(())
}

#[test]
fn a_resource_without_data_waits_for_the_child_that_the_same_commit_declares() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        let (git, path) = (&setting.repository, format!("{APPLICATIONS}/platform"));
        let map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}).to_string();
        let declare = |name: &str| {
            let mut child = parent(&setting.url());
            (child["metadata"]["name"], child["spec"]["source"]["path"]) = (json!(name), json!(name));
            child["spec"]["destination"]["namespace"] = json!("default");
            git.write(&format!("apps/{name}.yaml"), &child.to_string())
        };
        declare("shop")?;
        git.write("shop/stays.yaml", &map("stays"))?;
        git.write("shop/moves.yaml", &map("moves"))?;
        git.commit("one child")?;
        setting.create_trusted_parent().await?;
        setting.settled("shop").await?;
        let before = setting.in_cluster("ConfigMap", "moves").context("the ConfigMap is missing")?;

        // A parent without automated sync is as late as any wave.
        setting.edit(&path, |it| it["spec"]["syncPolicy"] = json!({})).await?;
        declare("blog")?;
        git.remove("shop/moves.yaml")?;
        git.write("blog/moves.yaml", &map("moves"))?;
        setting.publish("a second child").await?;
        setting.until("shop", |it| has_condition_with(it, "argocd/platform has synced")).await?;
        setting.edit(&path, |it| it["spec"]["syncPolicy"] = json!({"automated": {}})).await?;
        setting.settled("blog").await?;
        let after = setting.in_cluster("ConfigMap", "moves").context("the ConfigMap was pruned")?;
        is(&after, "/metadata/uid", text(&before, "/metadata/uid"))
    })
}

#[test]
fn a_parent_prunes_hub_settings_only_after_an_approval_and_never_deletes_them_with_itself() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        let (group, git, path) = (&setting.group, &setting.repository, format!("{APPLICATIONS}/platform"));
        let [pruned, kept] = ["argocd-tls-certs-cm", "argocd-ssh-known-hosts-cm"];
        for name in [pruned, kept] {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
            git.write(&format!("apps/{name}.yaml"), &map.to_string())?;
        }
        git.commit("settings")?;
        setting.create_trusted_parent().await?;
        let exists = async |name: &str| -> Result<bool> {
            let (leader, path) = (group.leader().await.context("a leader")?, "/api/v1/namespaces/argocd/configmaps");
            let response = group.api().send(leader, Method::GET, &format!("{path}/{name}"), None).await;
            Ok(matches!(response, ApiResponse::Ok { .. }))
        };

        git.remove(&format!("apps/{pruned}.yaml"))?;
        setting.publish("fewer settings").await?;
        setting.until("platform", |it| has_condition_with(it, "deletes hub settings")).await?;
        ensure!(exists(pruned).await?, "the settings were pruned without an approval");
        let approval =
            json!({"sync": {"prune": true, "syncOptions": [windlass_model::resource::APPROVE_PRUNE_OPTION]}});
        setting.edit(&path, |it| json::set(it, &["operation"], approval.clone())).await?;
        wait_until(WAIT_DEADLINE, "the approved prune", async || Ok((!exists(pruned).await?).then_some(()))).await?;

        group.request_until_accepted(Method::DELETE, &path, None).await?;
        wait_until(WAIT_DEADLINE, "the parent to be deleted", async || {
            Ok(setting.application("platform").await?.is_none().then_some(()))
        })
        .await?;
        ensure!(exists(kept).await?, "the settings were deleted with their parent");
        Ok(())
    })
}

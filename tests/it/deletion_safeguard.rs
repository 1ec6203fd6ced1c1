//! Tests the deletion safeguard against bad commits, with a real hub, the CLI, and an agent on a simulated cluster.

use std::{fmt::Write as _, path::PathBuf, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_chaos::cluster::{
    fleet::{Delivery, Site},
    group::Group,
};
use windlass_model::manifest::ResourceKey;
use windlass_tests::{Binaries, WAIT_DEADLINE, scenario, wait_until};

use crate::fleet::group;

const SETS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets";
const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
const TENANTS: usize = 10;

/// The test fixture: a hub, a cluster, and a repository with one directory per tenant.
struct Fixture {
    group: Group,
    site: Site,
    delivery: Delivery,
}

impl Fixture {
    async fn start() -> Result<Self> {
        let group = group(1).await?;
        let delivery = Delivery::new(&group, "blue")?;
        let site = Site::join(&group, "east").await?;
        Ok(Self { group, site, delivery })
    }

    fn repository(&self) -> PathBuf {
        self.group.folder().join("repository")
    }

    /// Commits a directory for each of the first `count` tenants, and none for the others.
    fn commit_tenants(&self, count: usize) -> Result<()> {
        let folder = self.repository().join("tenants");
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        for tenant in 0..count {
            let folder = folder.join(format!("t{tenant}"));
            std::fs::create_dir_all(&folder)?;
            std::fs::write(folder.join("settings.yaml"), config_map(&format!("t{tenant}")))?;
        }
        self.delivery.commit(&format!("{count} tenants"))
    }

    async fn create_set(&self) -> Result<()> {
        let url = format!("file://{}", self.repository().display());
        let source = json!({"repoURL": url, "path": "{{path}}", "targetRevision": "main"});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "tenants", "namespace": "argocd"},
            "spec": {
                "generators": [{"git": {"repoURL": url, "revision": "main", "directories": [{"path": "tenants/*"}]}}],
                "template": {"metadata": {"name": "{{path.basename}}"}, "spec": {
                    "project": "default", "source": source, "destination": {"name": "east", "namespace": "default"},
                    "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
                }},
            },
        });
        self.group.request_until_accepted(Method::POST, SETS, Some(&set)).await.map(drop)
    }

    /// Returns the number of tenant ConfigMaps in the cluster.
    fn running(&self) -> usize {
        (0..TENANTS).filter(|tenant| self.has(&format!("t{tenant}"))).count()
    }

    fn has(&self, name: &str) -> bool {
        let (kind, namespace, name) = ("ConfigMap".to_owned(), "default".to_owned(), name.to_owned());
        let key = ResourceKey { group: String::new(), kind, namespace, name };
        self.site.cluster().with(|cluster| cluster.get(&key).is_some())
    }

    /// Waits until `count` tenants are deployed and their Applications are Synced and Healthy.
    async fn runs(&self, count: usize) -> Result<()> {
        self.keeps(count, count).await
    }

    /// Waits until `count` tenants are deployed and Healthy, of which `known` are Synced. The rest have no directory in
    /// Git, so their sync status is Unknown.
    async fn keeps(&self, count: usize, known: usize) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("{count} tenants"), async || {
            let set = self.group.request_until_accepted(Method::GET, &format!("{SETS}/tenants"), None).await?;
            let resources = set.pointer("/status/resources").and_then(Value::as_array).context("no resources")?;
            let of = |status: &str| {
                resources.iter().filter(|it| it["status"] == status && it["health"]["status"] == "Healthy").count()
            };
            let (running, synced, unknown) = (self.running(), of("Synced"), of("Unknown"));
            let expected = (count, known, count - known);
            ensure!(
                (running, synced, unknown) == expected,
                "{running} deployed, {synced} synced, {unknown} unknown: {set}"
            );
            Ok(Some(()))
        })
        .await
    }

    /// Waits until the conditions of the object at `path` contain `words`, and returns the object.
    async fn wait_for_condition(&self, path: &str, words: &str) -> Result<Value> {
        let check = |object: &Value| {
            ensure!(object["status"]["conditions"].to_string().contains(words), "no condition contains {words:?}");
            Ok(())
        };
        self.group.wait_for_object(WAIT_DEADLINE, path, check).await
    }

    async fn windlass(&self, arguments: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(arguments).env("WINDLASS_KUBECONFIG", self.group.data(0).join("admin.kubeconfig"));
        let output = timeout(WAIT_DEADLINE, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = output.with_context(|| format!("windlass {arguments:?} hangs"))??;
        let mut said = String::from_utf8_lossy(&output.stdout).into_owned();
        write!(said, "{}", String::from_utf8_lossy(&output.stderr))?;
        ensure!(output.status.success(), "windlass {arguments:?}: {said}");
        Ok(said)
    }
}

fn config_map(name: &str) -> String {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"}, "data": {"of": name},
    })
    .to_string()
}

#[test]
fn a_bad_commit_deletes_nothing() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        setting.commit_tenants(TENANTS)?;
        setting.create_set().await?;
        setting.runs(TENANTS).await?;
        losing_most(&setting).await.context("removing most tenants from Git")?;
        losing_one(&setting).await.context("removing one tenant from Git")?;
        pruning_most(&setting).await.context("removing most resources of one Application from Git")
    })
}

/// Checks that deleting most Applications needs approval, and can still be undone during the undelete period.
async fn losing_most(setting: &Fixture) -> Result<()> {
    setting.commit_tenants(3)?;
    let set = setting.wait_for_condition(&format!("{SETS}/tenants"), "ApprovalRequired").await?;
    let message = set.pointer("/status/conditions/0/message").and_then(Value::as_str).context("no message")?;
    ensure!(["delete 7", "t3, t4", "budget is 1"].iter().all(|fact| message.contains(fact)), "{message}");
    setting.keeps(TENANTS, 3).await?;

    let said = setting.windlass(&["appset", "approve", "tenants", "--yes"]).await?;
    ensure!(said.contains("delete 7") && said.contains("changes approved"), "{said}");
    let held = setting.wait_for_condition(&format!("{APPLICATIONS}/t9"), "HeldForUndelete").await?;
    ensure!(held.pointer("/metadata/deletionTimestamp").is_some(), "{held}");
    let conditions = held["status"]["conditions"].to_string();
    ensure!(conditions.contains("DeletionPending") && !conditions.contains("DeletionError"), "{conditions}");
    ensure!(setting.running() == TENANTS, "resources were deleted during the undelete period");

    let said = setting.windlass(&["appset", "undelete", "tenants"]).await?;
    ensure!(said.matches("deletion cancelled").count() == 7, "{said}");
    setting.commit_tenants(TENANTS)?;
    setting.runs(TENANTS).await
}

/// Checks that a deletion within the budget and without an undelete period removes the resources, and that `appset
/// undelete` recreates them.
async fn losing_one(setting: &Fixture) -> Result<()> {
    let path = format!("{SETS}/tenants");
    wait_until(WAIT_DEADLINE, "the undelete period to be disabled", async || {
        let mut set = setting.group.request_until_accepted(Method::GET, &path, None).await?;
        windlass_formats::json::set(&mut set, &["metadata", "annotations", "windlass.io/undelete-hold"], json!("0"));
        setting.group.api().send(0, Method::PUT, &path, Some(&set)).await.ok()?;
        Ok(Some(()))
    })
    .await?;
    // The ApplicationSet does not delete an Application while it has the `undeleted` annotation from the previous step.
    wait_until(WAIT_DEADLINE, "the removal of the undeleted annotation from t9", async || {
        let application =
            setting.group.request_until_accepted(Method::GET, &format!("{APPLICATIONS}/t9"), None).await?;
        ensure!(application.pointer("/metadata/annotations/windlass.io~1undeleted").is_none(), "{application}");
        Ok(Some(()))
    })
    .await?;
    setting.commit_tenants(TENANTS - 1)?;
    setting.runs(TENANTS - 1).await?;
    // The resources are deleted shortly before the Application. Undelete fails until the Application is gone.
    wait_until(WAIT_DEADLINE, "t9 to be recreated", async || {
        let said = setting.windlass(&["appset", "undelete", "tenants", "t9"]).await?;
        ensure!(said.contains("t9' recreated"), "{said}");
        Ok(Some(()))
    })
    .await?;
    wait_until(WAIT_DEADLINE, "the resources of t9", async || Ok(setting.has("t9").then_some(()))).await
}

/// Checks that the agent does not prune more resources than its budget allows until the prune is approved.
async fn pruning_most(setting: &Fixture) -> Result<()> {
    let folder = setting.repository().join("bulk");
    std::fs::create_dir_all(&folder)?;
    let names: Vec<String> = (0..8).map(|number| format!("bulk-{number}")).collect();
    for name in &names {
        std::fs::write(folder.join(format!("{name}.yaml")), config_map(name))?;
    }
    setting.delivery.commit("bulk")?;
    let application = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "bulk", "namespace": "argocd"},
        "spec": {
            "project": "default", "destination": {"name": "east", "namespace": "default"},
            "source": {
                "repoURL": format!("file://{}", setting.repository().display()), "path": "bulk", "targetRevision": "main",
            },
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
        },
    });
    setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
    let left = async |count: usize| {
        wait_until(WAIT_DEADLINE, format!("{count} resources"), async || {
            let found = names.iter().filter(|name| setting.has(name)).count();
            ensure!(found == count, "found {found} resources");
            Ok(Some(()))
        })
        .await
    };
    left(8).await?;
    for name in &names[1..] {
        std::fs::remove_file(folder.join(format!("{name}.yaml")))?;
    }
    setting.delivery.commit("bulk without most")?;
    setting.wait_for_condition(&format!("{APPLICATIONS}/bulk"), "Pruning 7 of 8").await?;
    left(8).await?;
    setting.windlass(&["app", "sync", "bulk", "--approve-prune", "--timeout", "40"]).await?;
    left(1).await
}

/// The cluster `far` has no agent, so no deletion is ever sent to it.
#[test]
fn a_parent_and_a_user_cancel_deletions_that_were_not_sent() -> Result<()> {
    scenario(async {
        let setting = Fixture::start().await?;
        for cluster in ["in-cluster", "far"] {
            setting.windlass(&["cluster", "add", cluster]).await?;
        }
        let application = |name: &str, path: &str, cluster: &str, namespace: &str| {
            let url = format!("file://{}", setting.repository().display());
            json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
                "metadata": {"name": name, "namespace": "argocd", "finalizers": ["resources-finalizer.argocd.argoproj.io"]},
                "spec": {
                    "project": "default", "source": {"repoURL": url, "path": path, "targetRevision": "main"},
                    "destination": {"name": cluster, "namespace": namespace},
                    "syncPolicy": {"automated": {"prune": true, "selfHeal": true, "allowEmpty": true}},
                },
            })
        };
        let folder = setting.repository().join("children");
        std::fs::create_dir_all(&folder)?;
        let add = |name: &str, cluster: &str| {
            std::fs::write(
                folder.join(format!("{name}.yaml")),
                application(name, "tenants/t0", cluster, name).to_string(),
            )
        };
        add("child", "far")?;
        // A parent prunes a child only when the remaining ones are healthy.
        add("sibling", "east")?;
        setting.commit_tenants(1)?;
        let parent = application("parent", "children", "in-cluster", "argocd");
        setting.group.request_until_accepted(Method::POST, APPLICATIONS, Some(&parent)).await?;
        let path = format!("{APPLICATIONS}/child");
        let uid = setting.wait_for_condition(&path, "AgentPending").await?["metadata"]["uid"].clone();
        let is_restored = |child: &Value| {
            ensure!(child["metadata"]["uid"] == uid && child["metadata"]["deletionTimestamp"].is_null(), "{child}");
            Ok(())
        };

        std::fs::remove_file(folder.join("child.yaml"))?;
        setting.delivery.commit("remove the child")?;
        setting.wait_for_condition(&path, "DeletionNotSent").await?;
        add("child", "far")?;
        setting.delivery.commit("add the child again")?;
        setting.group.wait_for_object(WAIT_DEADLINE, &path, is_restored).await?;

        setting.windlass(&["app", "delete", "child", "--yes"]).await?;
        setting.wait_for_condition(&path, "DeletionNotSent").await?;
        setting.windlass(&["app", "undelete", "child"]).await?;
        setting.group.wait_for_object(WAIT_DEADLINE, &path, is_restored).await.map(drop)
    })
}

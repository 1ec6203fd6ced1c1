//! Tests OCI, Jsonnet and multi-source Applications, with the real hub and CLI binaries and a simulated cluster.

mod artifacts;
mod jsonnet;
mod several;
mod signed;

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_chaos::cluster::group::Group;
use windlass_tests::{GitRepo, GitServer, WAIT_DEADLINE, Workdir, scenario, wait_until};

use crate::{
    backup::{CommandOutput, run},
    charts::output,
    embedded::config_map,
    fleet::{AgentTask, FleetBuilder},
};

const SECRET: &str = "secret-of-the-webhooks";

/// The test fixture: a hub, the simulated cluster `east`, and a Git server.
struct SourcesFixture {
    _agent: AgentTask,
    cluster: EmbeddedCluster,
    group: Group,
    git: GitServer,
    folder: Workdir,
}

impl SourcesFixture {
    async fn start() -> Result<Self> {
        let folder = Workdir::new("sources")?;
        let builder = FleetBuilder::new().hub_env("WINDLASS_HUB_WEBHOOK_SECRET_FILE", folder.write("secret", SECRET)?);
        let (group, git) = (builder.start_group(1).await?, GitServer::start(folder.path()).await?);
        run("windlass", &group.data(0).join("admin.kubeconfig"), &["cluster", "add", "east"])?.expect_success()?;
        let (config, cluster) =
            (group.join_token("east").await?.agent_config(folder.join("agent")), EmbeddedCluster::new(1));
        Ok(Self { _agent: AgentTask::start_on(config, &cluster), cluster, group, git, folder })
    }

    fn windlass(&self, words: &str) -> Result<CommandOutput> {
        run("windlass", &self.group.data(0).join("admin.kubeconfig"), &words.split(' ').collect::<Vec<_>>())
    }

    fn apply(&self, object: &Value) -> Result<()> {
        let file = self.folder.path().join("object.json");
        fs::write(&file, object.to_string())?;
        self.windlass(&format!("apply -f {}", file.display()))?.expect_success().map(drop)
    }

    fn status(&self) -> Result<Value> {
        Ok(serde_json::from_str::<Value>(&self.windlass("app get web -o json")?.expect_success()?)?["status"].take())
    }

    /// Waits until the ConfigMap `name` in the cluster has this content.
    async fn runs(&self, name: &str, content: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("{name}: {content}"), async || {
            let map = self.cluster.with(|cluster| cluster.get(&config_map("web", name)).cloned());
            ensure!(map.as_ref().is_some_and(|map| map["data"]["content"] == content), "{map:?}: {}", self.status()?);
            Ok(Some(()))
        })
        .await
    }

    /// Waits until the output of the `windlass` command `words` contains `part`.
    async fn prints(&self, words: &str, part: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, part.to_owned(), async || {
            let printed = self.windlass(words)?.expect_success()?;
            ensure!(printed.contains(part), "{printed}");
            Ok(Some(()))
        })
        .await
    }

    /// Sends the hub a GitLab system hook event for a repository.
    async fn deliver(&self, event: &str, repository: &GitRepo) -> Result<()> {
        let body = json!({"event_name": event, "project": {"git_http_url": repository.url()}});
        self.group.api().deliver(0, &[("X-Gitlab-Event", "System Hook"), ("X-Gitlab-Token", SECRET)], &body).await
    }
}

/// Returns the Application `web`, with `field` (`source` or `sources`) set to `sources`.
fn application(field: &str, sources: &Value) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "web", "namespace": "argocd"},
        "spec": {
            "project": "default", field: sources, "destination": {"name": "east", "namespace": "web"},
            "syncPolicy": {"syncOptions": ["CreateNamespace=true"]},
        },
    })
}

fn map(name: &str, content: &str) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"content": content}})
        .to_string()
}

fn write(folder: &Path, path: &str, content: &str) -> Result<()> {
    let path = folder.join(path);
    fs::create_dir_all(path.parent().context("a file has a directory")?)?;
    Ok(fs::write(path, content)?)
}

/// Writes the chart `web` to `folder` and returns its archive. The chart's ConfigMap contains the chart version and the
/// value `word`.
fn chart(folder: &Path, version: &str) -> Result<Vec<u8>> {
    write(folder, "web/Chart.yaml", &format!("apiVersion: v2\nname: web\nversion: {version}\n"))?;
    write(folder, "web/values.yaml", "word: default\n")?;
    write(folder, "web/templates/web.yaml", &map("web", "{{ .Chart.Version }} {{ .Values.word }}"))?;
    output(folder, "tar", &["-cz", "web"])
}

#[test]
fn open_cluster_management_decisions_generate_applications() -> Result<()> {
    scenario(async {
        let site = SourcesFixture::start().await?;
        site.windlass("cluster add west")?.expect_success()?;
        let (version, labels) = (
            "cluster.open-cluster-management.io/v1beta1",
            json!({"cluster.open-cluster-management.io/placement": "web"}),
        );
        let data = json!({"apiVersion": version, "kind": "placementdecisions", "statusListKey": "decisions", "matchKey": "clusterName"});
        site.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ocm"}, "data": data}))?;
        let spec =
            application("source", &json!({"repoURL": site.git.create("web")?.url(), "path": "."}))["spec"].take();
        site.apply(&json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "web"}, "spec": {
            "generators": [{"clusterDecisionResource": {"configMapRef": "ocm", "labelSelector": {"matchLabels": labels}}}],
            "template": {"metadata": {"name": "web-{{name}}"}, "spec": spec},
        }}))?;
        let mut decisions = Vec::new();
        for cluster in ["east", "west"] {
            decisions.push(json!({"clusterName": cluster, "reason": ""}));
            site.apply(&json!({
                "apiVersion": version, "kind": "PlacementDecision", "metadata": {"name": "web-1", "labels": labels},
                "status": {"decisions": decisions},
            }))?;
            site.prints("app list -o name", &format!("web-{cluster}")).await?;
            ensure!(site.windlass("app list -o name")?.expect_success()?.lines().count() == decisions.len());
        }
        Ok(())
    })
}

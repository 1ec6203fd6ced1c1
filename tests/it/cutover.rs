//! Tests the move from a running Argo CD: import, observe mode, comparison, cutover and revert.

mod argocd;
mod mirror;
mod same_answers;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_tests::{ControlPlane, GitRepo, GitServer, WAIT_DEADLINE, scenario, wait_until};

use self::argocd::ArgoCd;
use crate::fleet::{AgentOptions, Hub, Join, ObjectReader, Site, automated, same};

const CLUSTER: &str = "in-cluster";
const PAUSE: &str = "argocd.argoproj.io/skip-reconcile";
const CHART: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'shop/web:{{ .Values.version }}'}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: schema, annotations: {helm.sh/hook: 'pre-install,pre-upgrade'}}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: schema, image: 'shop/schema:{{ .Values.version }}'}]}}
";

/// Both systems, the cluster that they share, and the repository that they follow.
struct Migration {
    argo: ArgoCd,
    hub: Hub,
    site: Site,
    repository: GitRepo,
    /// The kubeconfig of the cluster's administrator.
    kubeconfig: String,
}

#[test]
fn a_running_argo_cd_is_moved_without_a_restart_or_a_hook() -> Result<()> {
    scenario(async {
        let (plane, hub) = tokio::join!(ControlPlane::start(CLUSTER), Box::pin(Hub::start()));
        let (plane, hub) = (plane?, hub?);
        let Some(argo) = Box::pin(ArgoCd::start(&plane)).await? else { return Ok(()) };
        let git = GitServer::temporary().await?;
        let repository = git.create("fleet")?;
        Box::pin(deploy_with_argo_cd(&plane, &repository)).await?;
        let token = argo.project_token("shop", "ci").await?;

        let kubeconfig = plane.kubeconfig().display().to_string();
        succeed(&hub, &["admin", "import", "--observe", "--trust", "default", "--argocd-kubeconfig", &kubeconfig])
            .await?;
        let site = Box::pin(start_read_only_agent(&hub, plane)).await?;
        let migration = Migration { argo, hub, site, repository, kubeconfig };
        Box::pin(migration.observe()).await?;
        Box::pin(migration.cut_over()).await?;
        succeed(&migration.hub, &["app", "get", "web", "--token", &token]).await?;
        ensure!(migration.hub.windlass(&["app", "get", "root", "--token", &token]).await?.0 != 0, "another project");
        Box::pin(migration.go_back()).await
    })
}

/// Deploys a root Application whose children are a Helm chart with a hook, and an ApplicationSet.
async fn deploy_with_argo_cd(plane: &ControlPlane, repository: &GitRepo) -> Result<()> {
    let spec = |project: &str, path: &str, namespace: &str| {
        json!({
            "project": project, "source": {"repoURL": repository.url(), "path": path, "targetRevision": "main"},
            "destination": {"server": "https://kubernetes.default.svc", "namespace": namespace},
            "syncPolicy": automated(true, true),
        })
    };
    let object = |kind: &str, name: &str, spec: Value| {
        let metadata = json!({"name": name, "namespace": "argocd"});
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}).to_string()
    };
    let template = json!({"metadata": {"name": "prices-{{site}}"}, "spec": spec("shop", "prices", "{{site}}")});
    let set = json!({"generators": [{"list": {"elements": [{"site": "north"}]}}], "template": template});
    repository.write("apps/prices.yaml", &object("ApplicationSet", "prices", set))?;
    repository.write("apps/web.yaml", &object("Application", "web", spec("shop", "web", "web")))?;
    repository.write("web/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}")?;
    repository.write("web/templates/all.yaml", CHART)?;
    repository.write("web/values.yaml", "version: one")?;
    commit_price(repository, "1")?;
    let role = json!({"name": "ci", "policies": ["p, proj:shop:ci, applications, get, shop/*, allow"]});
    let project = json!({
        "sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
        "clusterResourceWhitelist": [{"group": "*", "kind": "*"}], "roles": [role],
    });
    plane.apply(&object("AppProject", "shop", project)).await?;
    plane.apply(&object("Application", "root", spec("default", "apps", "argocd"))).await?;
    let look = ObjectReader::new(plane.client());
    for name in ["root", "web", "prices-north"] {
        look.until("applications", "argocd", name, is_deployed).await?;
    }
    Ok(())
}

fn is_deployed(application: &Value) -> Result<()> {
    let check = || {
        same(application, "/status/sync/status", "Synced")?;
        same(application, "/status/health/status", "Healthy")?;
        same(application, "/status/operationState/phase", "Succeeded")
    };
    check().with_context(|| application["status"].to_string())
}

fn commit_price(repository: &GitRepo, price: &str) -> Result<String> {
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "prices"}, "data": {"bread": price}});
    repository.write("prices/prices.yaml", &map.to_string())?;
    repository.commit_and_push(price)
}

/// Installs the permissions that `cluster token --manifest` prints, and runs the agent with them.
async fn start_read_only_agent(hub: &Hub, plane: ControlPlane) -> Result<Site> {
    let manifests = succeed(hub, &["cluster", "token", CLUSTER, "--manifest"]).await?;
    let documents = yaml::values(manifests.as_bytes(), &yaml::Options::default())?;
    let objects: Vec<Value> =
        documents.into_iter().map(|it| it.value).filter(|it| it["kind"] != "Deployment").collect();
    plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).await?;
    let agent = "--as=system:serviceaccount:windlass-system:windlass-agent";
    ensure!(plane.kubectl(&["auth", "can-i", "patch", "configmaps", agent]).await.is_err(), "the agent may write");
    let token: Value = serde_json::from_str(&succeed(hub, &["cluster", "token", CLUSTER, "-o", "json"]).await?)?;
    let join = Join::from_response(&token)?;
    let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", "windlass-agent").await?);
    Site::start(&join, plane, &AgentOptions { kubeconfig, ..AgentOptions::default() })
}

async fn succeed(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, printed) = hub.windlass(arguments).await?;
    ensure!(code == 0, "windlass {} exited with {code}: {printed}", arguments[..2].join(" "));
    Ok(printed)
}

impl Migration {
    /// Lets Argo CD deploy an upgrade with its hook while the agent watches.
    async fn observe(&self) -> Result<()> {
        self.compare(0, "0 of 3 Applications differ").await?;
        self.repository.write("web/values.yaml", "version: two")?;
        let commit = self.repository.commit_and_push("upgrade")?;
        let is_upgraded = |web: &Value| {
            same(web, "/status/operationState/syncResult/revision", commit.as_str()).and_then(|()| is_deployed(web))
        };
        self.site.look.until("applications", "argocd", "web", is_upgraded).await?;
        self.hub.until("web", |web| same(web, "/status/sync/revision", commit.as_str())).await?;
        self.compare(0, "0 of 3 Applications differ").await?;
        for write in [&["app", "sync", "web"][..], &["app", "actions", "run", "web", "restart", "--kind", "Deployment"]]
        {
            ensure!(self.hub.windlass(write).await?.0 != 0, "{write:?} was accepted in observe mode");
        }
        self.try_cutover(1, "Argo CD still reconciles 3 of its Applications").await
    }

    async fn cut_over(&self) -> Result<()> {
        self.site.plane.kubectl(&["annotate", "-n", "argocd", "secret", "local", &format!("{PAUSE}=true")]).await?;
        self.try_cutover(1, "has not reported full permissions").await?;
        self.site.plane.apply(&succeed(&self.hub, &["migrate", "permissions"]).await?).await?;
        self.try_cutover(0, "is ready for the cutover").await?;
        commit_price(&self.repository, "2")?;
        self.try_cutover(1, "argocd/prices-north: the Application is OutOfSync").await?;
        self.compare(1, "OutOfSync in Windlass").await?;
        commit_price(&self.repository, "1")?;
        self.try_cutover(0, "is ready for the cutover").await?;

        let before = self.workload_uids().await?;
        succeed(&self.hub, &["migrate", "cutover", CLUSTER, "--argocd-kubeconfig", &self.kubeconfig]).await?;
        ensure!(self.written_namespaces()?.is_empty(), "the agent wrote before anything had changed");
        let commit = commit_price(&self.repository, "3")?;
        self.hub.settled("prices-north", &commit).await?;
        self.price_is("3").await?;
        ensure!(self.workload_uids().await? == before, "a Pod was restarted, or the hook has run again");
        let written = self.written_namespaces()?;
        ensure!(written == BTreeSet::from(["north".to_owned()]), "the agent wrote to {written:?}");
        Ok(())
    }

    async fn go_back(&self) -> Result<()> {
        self.try_cutover(0, "is already managed by Windlass").await?;
        succeed(&self.hub, &["migrate", "revert", CLUSTER]).await?;
        commit_price(&self.repository, "4")?;
        self.hub.until("prices-north", |it| same(it, "/status/sync/status", "OutOfSync")).await?;
        self.price_is("3").await?;
        self.site.plane.kubectl(&["annotate", "-n", "argocd", "secret", "local", &format!("{PAUSE}-")]).await?;
        self.price_is("4").await?;
        self.compare(0, "0 of 3 Applications differ").await?;
        succeed(&self.hub, &["cluster", "set", CLUSTER, "--observe=false"]).await?;
        self.try_cutover(1, "Argo CD still reconciles 3 of its Applications").await
    }

    async fn compare(&self, code: i32, text: &str) -> Result<()> {
        self.until(
            &["migrate", "compare", "--argocd-server", &self.argo.url, "--argocd-token", &self.argo.token],
            code,
            text,
        )
        .await
    }

    async fn try_cutover(&self, code: i32, text: &str) -> Result<()> {
        self.until(&["migrate", "cutover", CLUSTER, "--dry-run", "--argocd-kubeconfig", &self.kubeconfig], code, text)
            .await
    }

    /// Repeats a command until it exits with `code` and prints `text`.
    async fn until(&self, arguments: &[&str], code: i32, text: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the output {text:?}"), async || {
            let (exit, printed) = self.hub.windlass(arguments).await?;
            ensure!(exit == code && printed.contains(text), "exit code {exit}: {printed}");
            Ok(Some(()))
        })
        .await
    }

    async fn price_is(&self, price: &str) -> Result<()> {
        self.site.look.until("configmaps", "north", "prices", |map| same(map, "/data/bread", price)).await.map(drop)
    }

    /// Returns the UIDs of the hook and of the Deployment's Pods.
    async fn workload_uids(&self) -> Result<BTreeSet<String>> {
        let hook = self.site.look.get("jobs", "web", "schema").await?;
        let mut pods = self.site.look.list("pods", "web").await?;
        pods.retain(|pod| pod["spec"]["containers"][0]["image"] == "shop/web:two");
        ensure!(!pods.is_empty(), "the Deployment has no Pod");
        Ok(pods.iter().chain([&hook]).map(|object| object["metadata"]["uid"].to_string()).collect())
    }

    /// Returns the namespaces in which the agent has attempted a write, other than its own.
    fn written_namespaces(&self) -> Result<BTreeSet<String>> {
        let mut requests = self.site.plane.agent_requests()?;
        requests.retain(|request| !["get", "list", "watch"].iter().any(|verb| request["verb"] == *verb));
        requests.retain(|request| request["objectRef"]["resource"] != "selfsubjectaccessreviews");
        let namespaces = requests.iter().map(|request| request["objectRef"]["namespace"].as_str().unwrap_or_default());
        Ok(namespaces.filter(|namespace| *namespace != "windlass-system").map(str::to_owned).collect())
    }
}

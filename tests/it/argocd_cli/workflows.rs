//! Tests the tools around Argo CD: a promotion by Kargo, and scripts for rollbacks and backups.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};
use windlass_tests::{Tools, WAIT_DEADLINE, Workdir, scenario, skip};

use crate::fleet::{Fleet, automated, same};

/// A Deployment that soon becomes Degraded, because no node can run its Pods.
const UNSCHEDULABLE: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  progressDeadlineSeconds: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {nodeName: absent, containers: [{name: web, image: 'shop/web:2'}]}
";

fn version(number: u8) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: version}}, data: {{number: '{number}'}}}}")
}

/// Kargo's step `argocd-update` sends one merge patch through the Kubernetes API, and then reads only the status.
#[test]
fn a_kargo_promotion_syncs_its_revision() -> Result<()> {
    scenario(async {
        let fleet = Box::pin(Fleet::start(["east"])).await?;
        let (repository, options) = (fleet.repository("shop")?, json!(["CreateNamespace=true"]));
        let mut commits = Vec::new();
        for number in 1..=3 {
            repository.write("web/version.yaml", &version(number))?;
            commits.push(repository.commit_and_push("next")?);
        }
        fleet.hub.apply(&fleet.application("shop", &repository, "web", json!({"syncOptions": options}))?).await?;
        // Promotions by the controller and by a user. Neither is the branch's newest commit.
        for (commit, user, automated) in [(&commits[0], "kargo-controller", true), (&commits[1], "alice", false)] {
            let info = json!([{"name": "kargo.akuity.io/promotion", "value": commit}]);
            let patch = json!({
                "metadata": {"annotations": {"argocd.argoproj.io/refresh": "hard"}},
                "spec": {"source": {"targetRevision": commit}},
                "operation": {
                    "initiatedBy": {"username": user, "automated": automated}, "info": info, "retry": {},
                    "sync": {"revisions": [commit], "syncOptions": options},
                },
                "status": {"operationState": null},
            });
            fleet.hub.patch("shop", &patch).await?;
            let is_promoted = |application: &Value| {
                // Kargo looks up its entry by name. The hub adds one of its own.
                let entries = application["status"]["operationState"]["operation"]["info"].as_array();
                ensure!(entries.is_some_and(|entries| entries.contains(&info[0])), "the operation is not Kargo's");
                same(application, "/status/operationState/operation/initiatedBy/username", user)?;
                same(application, "/status/operationState/phase", "Succeeded")?;
                same(application, "/status/operationState/syncResult/revision", commit.as_str())?;
                same(application, "/status/sync/revision", commit.as_str())?;
                same(application, "/status/health/status", "Healthy")?;
                let status = &application["status"];
                // Kargo trusts the health only if it is newer than the operation.
                let finished = status["operationState"]["finishedAt"].as_str().context("no finishedAt")?;
                ensure!(status["reconciledAt"].as_str() >= Some(finished), "reconciledAt is before finishedAt");
                Ok(())
            };
            fleet.hub.until("shop", is_promoted).await?;
        }
        Ok(())
    })
}

/// A shell whose `PATH` has the real `argocd` and `kubectl`.
struct Shell {
    home: Workdir,
    kubeconfig: PathBuf,
}

impl Shell {
    fn new(argocd: &Path, kubeconfig: &Path) -> Result<Self> {
        let home = Workdir::new("argocd-scripts")?;
        for (name, program) in [("argocd", argocd.to_owned()), ("kubectl", Tools::locate()?.path("kubectl")?)] {
            std::os::unix::fs::symlink(program, home.join(name))?;
        }
        Ok(Self { home, kubeconfig: kubeconfig.to_owned() })
    }

    /// Runs a script with one argument, and fails unless it exits with `code`. Returns its output.
    async fn expect(&self, script: &str, argument: &str, code: i32) -> Result<String> {
        let (mut command, home) = (Command::new("bash"), self.home.path());
        command.args(["-c", script, "script", argument]).current_dir(home).env_clear().env("HOME", home);
        command
            .env("PATH", format!("{}:{}", home.display(), std::env::var("PATH")?))
            .env("KUBECONFIG", &self.kubeconfig);
        let output = timeout(WAIT_DEADLINE, command.stdin(Stdio::null()).kill_on_drop(true).output()).await??;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.code() == Some(code), "the script ended with {}, not {code}: {printed}", output.status);
        Ok(printed)
    }
}

/// The Application names no project, so the backup must show the default one.
#[test]
fn rollback_and_backup_scripts_work_with_the_argocd_cli() -> Result<()> {
    const ROLLBACK: &str = include_str!("rollback.sh");
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    if !skip::has_program("jq") {
        return Ok(());
    }
    scenario(async {
        let fleet = Box::pin(Fleet::start(["east"])).await?;
        let (repository, shell) = (fleet.repository("shop")?, Shell::new(&argocd, &fleet.hub.kubeconfig)?);
        let name = "shop";
        let mut application = fleet.application(name, &repository, "web", automated(true, true))?;
        windlass_formats::json::remove(&mut application, &["spec", "project"]);
        let (server, password) = super::credentials(&fleet)?;
        shell
            .expect(&format!("argocd login {server} --insecure --username admin --password \"$1\""), &password, 0)
            .await?;

        repository.write("web/version.yaml", &version(1))?;
        let good = repository.commit_and_push("good")?;
        fleet.hub.apply(&application).await?;
        fleet.hub.settled(name, &good).await?;
        shell.expect(ROLLBACK, name, 0).await?;

        repository.write("web/version.yaml", &version(2))?;
        repository.write("web/deployment.yaml", UNSCHEDULABLE)?;
        repository.commit_and_push("bad")?;
        fleet.hub.patch(name, &json!({"metadata": {"annotations": {"argocd.argoproj.io/refresh": "normal"}}})).await?;
        let (site, namespace) =
            (fleet.first()?, application["spec"]["destination"]["namespace"].as_str().context("no namespace")?);
        let has_failed = |it: &Value| {
            ensure!(it["status"]["history"].as_array().is_some_and(|all| all.len() > 1), "the sync is not recorded");
            same(it, "/status/health/status", "Degraded")
        };
        fleet.hub.until(name, has_failed).await?;
        shell.expect(ROLLBACK, name, 1).await?;
        site.look.until("configmaps", namespace, "version", |map| same(map, "/data/number", "1")).await?;

        for map in ["argocd-cm", "argocd-rbac-cm", "argocd-notifications-cm"] {
            let metadata = json!({"name": map, "namespace": "argocd"});
            fleet.hub.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await?;
        }
        shell.expect(include_str!("backup.sh"), "backup", 0).await?;
        let archived = shell.expect("tar -xzOf \"$1\"", "backup.tar.gz", 0).await?;
        for expected in ["project: default", "name: version", "kind: AppProject", "name: argocd-rbac-cm"] {
            ensure!(archived.contains(expected), "the backup lacks {expected}");
        }
        Ok(())
    })
}

//! Replays what other tools do around Argo CD: a promotion by Kargo, and the scripts of the reference repository.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Workdir, scenario, skip};

use crate::fleet::{Fleet, same};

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

/// Runs the `argocd` commands of the rollback script and of the backup script on the reference repository's Application,
/// which has no project. Its source is replaced by one that becomes healthy without controllers.
#[test]
fn the_reference_scripts_work_with_the_argocd_cli() -> Result<()> {
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    let Some(folder) = skip::shared("showcase/applications") else { return Ok(()) };
    scenario(async {
        let fleet = Box::pin(Fleet::start(["east"])).await?;
        let (repository, home) = (fleet.repository("shop")?, Workdir::new("argocd-scripts")?);
        let file = std::fs::read_dir(&folder)?.next().context("the reference repository has no Application")??;
        let mut application = windlass_formats::yaml::value(&std::fs::read_to_string(file.path())?)?;
        let name = application["metadata"]["name"].as_str().context("the Application has no name")?.to_owned();
        let own = fleet.application(&name, &repository, "web", Value::Null)?;
        for field in ["source", "destination"] {
            application["spec"][field] = own["spec"][field].clone();
        }
        let mut commits = Vec::new();
        for number in 1..=2 {
            repository.write("web/version.yaml", &version(number))?;
            let commit = repository.commit_and_push("next")?;
            application["metadata"]["annotations"] = json!({"argocd.argoproj.io/refresh": "normal"});
            fleet.hub.apply(&application).await?;
            fleet.hub.settled(&name, &commit).await?;
            commits.push(commit);
        }
        let run = async |line: String| {
            let (code, printed) = super::run(&argocd, home.path(), &line, &[]).await?;
            ensure!(
                code == "0",
                "argocd {} exits with {code}: {printed}",
                line.split(" --").next().unwrap_or_default()
            );
            anyhow::Ok(printed)
        };
        let (server, password) = super::credentials(&fleet)?;
        run(format!("login {server} --insecure --username admin --password {password}")).await?;

        let shown: Value = serde_json::from_str(&run(format!("app get {name} -o json")).await?)?;
        same(&shown, "/status/sync/status", "Synced")?;
        same(&shown, "/status/health/status", "Healthy")?;
        same(&shown, "/status/sync/revision", commits[1].as_str())?;
        let history = shown["status"]["history"].as_array().context("the Application has no history")?;
        let previous = history.iter().rev().nth(1).context("the history has no earlier entry")?;
        ensure!(previous["revision"] == commits[0] && previous["deployedAt"].is_string(), "{previous}");
        run(format!("app set {name} --sync-policy none")).await?;
        run(format!("app rollback {name} {} --prune --timeout 60", previous["id"])).await?;
        ensure!(run(format!("app manifests {name} --source live")).await?.contains("number: \"1\""));

        let listed: Value = serde_json::from_str(&run("app list -o json".to_owned()).await?)?;
        same(&listed, "/0/metadata/name", name.as_str())?;
        let qualified = run("app list -o name".to_owned()).await?;
        ensure!(run(format!("app get {} -o yaml", qualified.trim())).await?.contains("project: default"));
        ensure!(run(format!("app manifests {}", qualified.trim())).await?.contains("kind: ConfigMap"));
        fleet.hub.kubectl.run(&["get", "appprojects,configmaps,secrets", "-n", "argocd", "-o", "yaml"]).await.map(drop)
    })
}

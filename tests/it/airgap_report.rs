//! Tests that the reports of a real air-gapped agent become statuses, history and rollout evidence at a real hub.

use std::{
    fs,
    process::{Command, Stdio},
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_airgap::report::SiteReport;
use windlass_formats::time::Millis;
use windlass_tests::{
    Binaries, ControlPlane, GitRepo, GitServer, Process, WAIT_DEADLINE, Workdir, scenario, wait_until,
};

use crate::{
    cluster_apis::{install_many_kinds, known_apis},
    fleet::{Hub, automated, same},
};

/// A hub, and the directory with the agent's data and the files that are carried.
struct Courier {
    hub: Hub,
    files: Workdir,
}

impl Courier {
    /// Runs a command line, and returns whether it succeeded, with its standard output and standard error.
    async fn try_run(&self, line: &str) -> Result<(bool, String)> {
        let mut words = line.split(' ');
        let mut command = tokio::process::Command::new(Binaries::locate()?.path(words.next().unwrap_or_default())?);
        command.args(words).env("WINDLASS_KUBECONFIG", &self.hub.kubeconfig);
        command.current_dir(self.files.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(WAIT_DEADLINE, command.output()).await.context("the command hangs")??;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    async fn expect(&self, line: &str, succeeds: bool, text: &str) -> Result<String> {
        let (succeeded, printed) = self.try_run(line).await?;
        ensure!(succeeded == succeeds && printed.contains(text), "{line}: {printed}");
        Ok(printed)
    }

    async fn run(&self, line: &str) -> Result<String> {
        self.expect(line, true, "").await
    }

    /// Waits until the site needs an export, and carries one to it.
    async fn deliver(&self, directory: &str) -> Result<()> {
        let is_due = |cluster: &Value| same(cluster, "/status/airGap/needsExport", true);
        self.hub.look.until("clusters", "", "plant", is_due).await?;
        self.run(&format!("windlass airgap export --cluster plant -o {directory}")).await?;
        self.run(&format!("windlass-agent import {directory} --data data")).await.map(drop)
    }

    async fn report(&self, file: &str) -> Result<SiteReport> {
        self.run(&format!("windlass-agent report --data data -o {file}")).await?;
        Ok(SiteReport::verify(&fs::read_to_string(self.files.join(file))?)?.0)
    }

    /// Waits until the rollout of a commit has this value in a field of its status.
    async fn rollout(&self, commit: &str, field: &str, expected: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("a rollout with the {field} {expected}"), async || {
            let rollouts = self.hub.kubectl.run(&["get", "rollouts.windlass.io", "-o", "json"]).await?;
            let rollouts: Value = serde_json::from_str(&rollouts)?;
            let mut rollouts = rollouts["items"].as_array().into_iter().flatten();
            let rollout = rollouts.find(|it| it["spec"]["revision"] == commit).context("no rollout has started")?;
            ensure!(rollout["status"][field] == expected, "{}", rollout["status"]);
            Ok(Some(()))
        })
        .await
    }

    async fn set_policy(&self, checks: Value) -> Result<()> {
        let spec = json!({"minReady": "0s", "soak": "1s", "checks": checks});
        let (version, metadata) = ("windlass.io/v1alpha1", json!({"name": "careful"}));
        self.hub
            .apply(&json!({"apiVersion": version, "kind": "RolloutPolicy", "metadata": metadata, "spec": spec}))
            .await
    }
}

fn commit(repository: &GitRepo, version: &str) -> Result<String> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"v": version}});
    repository.write("web/map.yaml", &map.to_string())?;
    repository.commit_and_push(version)
}

fn application(repository: &GitRepo) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {
            "name": "web", "namespace": "argocd", "annotations": {"windlass.io/rollout-policy": "careful"},
            "finalizers": ["resources-finalizer.argocd.argoproj.io"],
        },
        "spec": {
            "project": "default", "source": {"repoURL": repository.url(), "path": "web", "targetRevision": "main"},
            "destination": {"name": "plant", "namespace": "web"}, "syncPolicy": automated(true, true),
        },
    })
}

/// Returns how long the site's only Application has been healthy, and how long its check has passed.
fn measured(report: &SiteReport) -> (Millis, Millis) {
    let evidence = report.applications.first().and_then(|status| status.evidence.clone()).unwrap_or_default();
    (evidence.healthy_for, evidence.checks.values().map(|check| check.passed_for).min().unwrap_or_default())
}

/// Enrols the site, and checks which files the hub refuses.
async fn enrol(courier: &Courier) -> Result<()> {
    let printed = courier.run("windlass cluster add plant --air-gapped").await?;
    let pin = printed.split_whitespace().find(|word| word.starts_with("sha256:")).context("no root pin")?;
    courier.expect("windlass-agent report --data data -o first", false, "--cluster and --root-pin").await?;
    let first_key = async |data: &str, file: &str| {
        let line = format!("windlass-agent report --data {data} --cluster plant --root-pin {pin} -o {file}");
        anyhow::Ok(crate::airgap::agent_key(&courier.run(&line).await?)?.to_owned())
    };
    let (own, foreign) = (first_key("data", "first").await?, first_key("other", "foreign").await?);
    let text = fs::read_to_string(courier.files.join("first"))?;
    courier.files.write("edited", text.replace("\"number\": 1", "\"number\": 7"))?;
    courier.expect("windlass airgap import edited", false, "does not match its signature").await?;
    courier.expect("windlass airgap import first --key 000000000000", false, "is signed by the key").await?;
    courier.expect("windlass airgap import foreign", false, "--key").await?;
    courier.expect(&format!("windlass airgap import foreign --key {foreign}"), true, "enrolled the agent").await?;
    courier.expect("windlass airgap import first", false, "--replace-agent").await?;
    courier.expect("windlass airgap import first --replace-agent", false, "--key").await?;
    courier
        .expect(&format!("windlass airgap import first --replace-agent --key {own}"), true, "enrolled the agent")
        .await?;
    courier.expect("windlass airgap import foreign first", false, "report 1 is already imported").await?;
    same(&courier.hub.look.get("clusters", "", "plant").await?, "/status/phase", "AirGapped")
}

#[test]
fn reports_verify_rollouts_and_complete_deletions() -> Result<()> {
    scenario(async {
        let (plane, hub) = tokio::join!(Box::pin(ControlPlane::start("plant")), Box::pin(Hub::start()));
        let (plane, courier) = (plane?, Courier { hub: hub?, files: Workdir::new("reports")? });
        let (hub, git) = (&courier.hub, GitServer::temporary().await?);
        let repository = git.create("plants")?;
        Box::pin(enrol(&courier)).await?;
        install_many_kinds(&plane).await?;
        let prometheus = crate::checks::prometheus(Arc::new(Mutex::new("0"))).await?;
        let mut command = Command::new(Binaries::locate()?.path("windlass-agent")?);
        command.arg("--air-gapped").arg("--data").arg(courier.files.join("data"));
        command.arg("--kubeconfig").arg(plane.kubeconfig()).arg(format!("--endpoint=prometheus={prometheus}"));
        let mut agent = Process::start("agent", courier.files.path(), command)?;
        agent.wait_for_line("has not enrolled", WAIT_DEADLINE).await?;
        let soaked = async |file: &str, has_checks: bool| {
            wait_until(WAIT_DEADLINE, "a report with the whole soak", async || {
                let report = courier.report(file).await?;
                let (healthy, checked) = measured(&report);
                Ok((healthy.as_secs() >= 1 && (checked.as_secs() >= 1 || !has_checks)).then_some(report))
            })
            .await
        };

        let first = commit(&repository, "one")?;
        courier.set_policy(json!([])).await?;
        hub.apply(&application(&repository)).await?;
        courier.rollout(&first, "waitingFor", "Reports").await?;
        courier.deliver("one").await?;
        soaked("one.report", false).await?;
        courier.run("windlass airgap import one.report").await?;
        let apis = known_apis(hub, "plant").await?;
        ensure!(apis.iter().any(|name| name == "early.example.com/v1/Widget"), "{apis:?}");
        courier.rollout(&first, "phase", "Succeeded").await?;
        same(&hub.settled("web", &first).await?, "/status/resources/0/name", "web")?;
        courier.run("windlass airgap export --cluster plant --full -o full").await?;
        let lists_resources =
            Command::new("grep").args(["-rq", "extraneous"]).arg(courier.files.join("full")).status()?;
        ensure!(lists_resources.success(), "a full export lacks the resources of the site's last report");

        courier.set_policy(json!([{"name": "errors", "query": "errors", "max": 0.01}])).await?;
        let second = commit(&repository, "two")?;
        courier.rollout(&second, "waitingFor", "Reports").await?;
        courier.deliver("two").await?;
        let (before, _) = measured(&soaked("lost.report", true).await?);
        agent.terminate().await?;
        let stopped = courier.report("two.report").await?;
        ensure!(!stopped.is_agent_running && measured(&stopped).0 >= before, "{:?}", stopped.applications);
        courier.expect("windlass airgap import two.report lost.report", true, "nothing changed").await?;
        courier.rollout(&second, "phase", "Succeeded").await?;
        let settled = hub.settled("web", &second).await?;
        let history = settled["status"]["history"].as_array().into_iter().flatten();
        ensure!(history.map(|entry| entry["revision"].as_str()).eq([Some(&*first), Some(&*second)]), "{settled}");

        agent.restart()?;
        wait_until(WAIT_DEADLINE, "a soak that continues after the restart", async || {
            let report = courier.report("three.report").await?;
            let (healthy, checked) = measured(&report);
            Ok((healthy > measured(&stopped).0 && checked >= measured(&stopped).1).then_some(()))
        })
        .await?;
        hub.kubectl.run(&["delete", "applications.argoproj.io", "web", "--wait=false"]).await?;
        courier.deliver("three").await?;
        wait_until(WAIT_DEADLINE, "a report of the deletion", async || {
            let printed = courier.run("windlass-agent report --data data -o three.report").await?;
            Ok(printed.contains("argocd/web: deleted").then_some(()))
        })
        .await?;
        courier.run("windlass airgap import three.report").await?;
        hub.look.until_gone("applications", "argocd", "web").await?;
        courier.expect("windlass audit list", true, "import-report").await.map(drop)
    })
}

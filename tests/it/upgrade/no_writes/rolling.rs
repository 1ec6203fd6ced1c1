//! Upgrades three running hubs of the release one at a time, and then their agents, under a stream of commits and of
//! API writes.

use std::{cell::Cell, collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use http::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::{
    fixture::ScenarioFixture,
    fleet::{APPLICATIONS, CLUSTERS},
    group::Group,
};
use windlass_hub_core::STATE_VERSION;
use windlass_tests::{Binaries, ControlPlane, GitRepo, GitServer, WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{AGENT, HUB, WORKLOADS, items, link_current_build, written_object};
use crate::{
    fleet::{AgentOptions, FleetBuilder, Site, automated, same},
    upgrade::released_hub,
};

const CLUSTER_NAMES: [&str; 2] = ["east", "west"];
const FREEZES: &str = "/apis/windlass.io/v1alpha1/freezes";
const COUNTER: &str = "stream/configmaps/counter";
/// The time in which the clients fill the log up to the entry at which the hubs compare their states.
const COMPARISON_DEADLINE: Duration = Duration::from_secs(1_000);
const PASSWORD_TEMPLATE: &str = "{apiVersion: v1, kind: Secret, metadata: {name: database}, stringData: {password: {{ randAlphaNum 24 | quote }} }}";

#[test]
fn a_rolling_upgrade_loses_no_write_and_deploys_only_commits() -> Result<()> {
    let Some(released) = released_hub() else { return Ok(()) };
    let programs = Workdir::new("rolling")?;
    std::os::unix::fs::symlink(released.with_file_name(AGENT), programs.join(AGENT))?;
    scenario(async {
        let group = FleetBuilder::new().hub_program(released).start_group(3).await?;
        let mut sites = Vec::new();
        for plane in ControlPlane::start_all(CLUSTER_NAMES).await? {
            sites.push(join(&group, plane, &programs.join(AGENT)).await?);
        }
        let git = GitServer::temporary().await?;
        let mut stream = Stream { repository: git.create("stream")?, commits: 0 };
        stream.commit()?;
        deploy(&group, &git, &stream.repository).await?;
        let before: Vec<usize> = sites.iter().map(|it| Ok(it.plane.agent_requests()?.len())).collect::<Result<_>>()?;

        let mut fixture = ScenarioFixture::over(group, 1).await?;
        stream.during(&sites, upgrade_hubs(&mut fixture)).await?;
        link_current_build(&programs.join(AGENT), AGENT)?;
        for index in 0..sites.len() {
            stream.commit()?;
            upgrade_agent(&fixture.group, &mut sites[index]).await?;
            stream.arrives(&sites).await?;
        }
        // The last commit passes only new binaries, and follows any write that their start has caused.
        stream.commit()?;
        stream.arrives(&sites).await?;
        until_settled(&fixture.group).await?;

        for (site, position) in sites.iter().zip(before) {
            let written = Vec::from_iter(site.plane.agent_requests()?[position..].iter().filter_map(written_object));
            let others = BTreeSet::from_iter(written.iter().filter(|object| *object != COUNTER));
            ensure!(others.is_empty(), "the agent of {} wrote {others:?}", site.name());
            // The first commit is not in this part of the log, but an agent that stops during a sync repeats its write.
            ensure!(
                (1..=stream.commits).contains(&written.len()),
                "{} writes, {} commits",
                written.len(),
                stream.commits
            );
        }
        let freezes = fixture.group.api().get(0, FREEZES).await?;
        ensure!(items(&freezes["items"]).count() == 2, "a freeze is lost: {freezes}");
        println!(
            "measured: {} commits during a rolling upgrade; {}",
            stream.commits,
            fixture.run_final_checks().await?
        );
        Ok(())
    })
}

/// A repository whose commits count up in one ConfigMap.
struct Stream {
    repository: GitRepo,
    commits: usize,
}

impl Stream {
    fn commit(&mut self) -> Result<()> {
        self.commits += 1;
        let data = json!({"commits": self.commits.to_string()});
        let counter = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "counter"}, "data": data});
        self.repository.write("counter.json", &counter.to_string())?;
        self.repository.commit_and_push("count").map(drop)
    }

    async fn arrives(&self, sites: &[Site]) -> Result<()> {
        for site in sites {
            let is_current = |counter: &Value| same(counter, "/data/commits", self.commits.to_string());
            site.look.until("configmaps", "stream", "counter", is_current).await?;
        }
        Ok(())
    }

    /// Commits again whenever the last commit has reached all clusters, until `work` has finished.
    async fn during(&mut self, sites: &[Site], work: impl Future<Output = Result<()>>) -> Result<()> {
        let is_done = Cell::new(false);
        let commits = async {
            while !is_done.get() {
                self.commit()?;
                self.arrives(sites).await?;
            }
            Ok(())
        };
        tokio::try_join!(commits, async { work.await.map(|()| is_done.set(true)) }).map(drop)
    }
}

async fn join(group: &Group, plane: ControlPlane, agent: &Path) -> Result<Site> {
    plane.apply(include_str!("agent.yaml")).await?;
    let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", AGENT).await?);
    let options = AgentOptions { kubeconfig, binary: Some(agent.to_owned()), ..AgentOptions::default() };
    Site::start(&group.add_cluster(plane.name(), &[]).await?, plane, &options)
}

/// Gives each cluster the stream, Jobs with hooks, and a chart with a generated password.
async fn deploy(group: &Group, git: &GitServer, stream: &GitRepo) -> Result<()> {
    let steady = git.create("steady")?;
    steady.write("jobs/workloads.yaml", WORKLOADS)?;
    steady.write("chart/Chart.yaml", "{apiVersion: v2, name: chart, version: 1.0.0}")?;
    steady.write("chart/templates/password.yaml", PASSWORD_TEMPLATE)?;
    steady.commit_and_push("deploy")?;
    for cluster in CLUSTER_NAMES {
        for (name, repository, path) in
            [("stream", stream, "."), ("jobs", &steady, "jobs"), ("chart", &steady, "chart")]
        {
            let application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
                "metadata": {"name": format!("{name}-{cluster}"), "namespace": "argocd", "labels": {"part": name}},
                "spec": {
                    "project": "default",
                    "source": {"repoURL": repository.url(), "path": path, "targetRevision": "main"},
                    "destination": {"name": cluster, "namespace": name},
                    "syncPolicy": automated(true, true),
                },
            });
            group.request_until_accepted(Method::POST, APPLICATIONS, Some(&application)).await?;
        }
    }
    until_settled(group).await
}

async fn until_settled(group: &Group) -> Result<()> {
    let is_settled = |list: &Value| {
        for application in items(&list["items"]) {
            same(application, "/status/sync/status", "Synced")?;
            same(application, "/status/health/status", "Healthy")?;
            same(application, "/status/operationState/phase", "Succeeded")?;
        }
        Ok(())
    };
    group.wait_for_object(WAIT_DEADLINE, APPLICATIONS, is_settled).await.map(drop)
}

async fn upgrade_hubs(fixture: &mut ScenarioFixture) -> Result<()> {
    let current = Binaries::locate()?.path(HUB)?;
    for hub in 0..3 {
        let group = &mut fixture.group;
        group.terminate(hub).await?;
        group.set_program(hub, current.clone())?;
        group.restart(hub)?;
        group.all_ready().await?;
        if hub == 0 {
            // The layouts of a freeze differ, so each version must store the one that the other has proposed.
            for through in [0, 1] {
                let freeze = json!({"reason": format!("through hub {through}"), "selector": "part=chart"});
                group.api().send(through, Method::POST, FREEZES, Some(&freeze)).await.ok()?;
            }
            until_equal_states(group).await?;
        }
        fixture.work_for(Duration::from_secs(2)).await?;
    }
    wait_until(WAIT_DEADLINE, "the new state version", async || {
        same(&fixture.group.api().status(0).await?, "/stateVersion", STATE_VERSION).map(Some)
    })
    .await
}

/// Waits until all hubs report the same hash of their state after the same log entry.
async fn until_equal_states(group: &Group) -> Result<()> {
    let hashes = wait_until(COMPARISON_DEADLINE, "the state hashes", async || {
        let status = group.api().status(0).await?;
        let hashes = Vec::from_iter(items(&status["hubs"]).map(|hub| hub["stateHash"].clone()));
        let first = hashes.first().context("no hubs")?;
        ensure!(hashes.iter().all(|it| it["applied"].is_u64() && it["applied"] == first["applied"]), "{hashes:?}");
        Ok(Some(hashes))
    })
    .await?;
    ensure!(hashes.iter().all(|it| *it == hashes[0]), "the states differ: {hashes:?}");
    Ok(())
}

async fn upgrade_agent(group: &Group, site: &mut Site) -> Result<()> {
    site.agent.terminate().await?;
    site.agent.restart()?;
    let is_upgraded = |cluster: &Value| same(cluster, "/status/facts/agentVersion", env!("CARGO_PKG_VERSION"));
    group.wait_for_object(WAIT_DEADLINE, &format!("{CLUSTERS}/{}", site.name()), is_upgraded).await.map(drop)
}

//! Tests that only one of several agent processes writes to a cluster, with a real hub and a real API server.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::{
    Config,
    config::{ClusterConfig, IdentityStore},
};
use windlass_formats::json::text;
use windlass_tests::{ControlPlane, GitRepo, Process, START_DEADLINE, WAIT_DEADLINE, Workdir, scenario, wait_until};

use crate::fleet::{AgentTask, Fleet, Join, ObjectReader, agent_program, automated, revision, same};

/// A ServiceAccount that may manage `ConfigMaps`, but not Leases.
const WITHOUT_LEASES: &str = r"
apiVersion: v1
kind: ServiceAccount
metadata: {name: agent, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: agent}
rules: [{apiGroups: [''], resources: [configmaps, namespaces], verbs: ['*']}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: agent}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: agent}
subjects: [{kind: ServiceAccount, name: agent, namespace: default}]
";

struct AgentReplica {
    process: Process,
    data: Workdir,
}

/// A registered Cluster with one Application. The Cluster, the Application and its namespace share one name.
struct Target<'a> {
    name: &'static str,
    plane: &'a ControlPlane,
    look: ObjectReader,
    repository: GitRepo,
    kubeconfig: PathBuf,
    join: Join,
}

impl AgentReplica {
    fn start(data: Workdir, target: &Target<'_>) -> Result<Self> {
        let mut command = target.join.agent_command(agent_program()?, data.path());
        command.arg("--kubeconfig").arg(&target.kubeconfig).env_remove("RUST_LOG");
        Ok(Self { process: Process::start("agent", data.path(), command)?, data })
    }

    /// Starts another agent process with the same identity, like a second Pod.
    fn replicate(&self, target: &Target<'_>) -> Result<Self> {
        let data = Workdir::new("replica")?;
        data.write("identity.json", fs::read_to_string(self.data.join("identity.json"))?)?;
        Self::start(data, target)
    }

    async fn until_ready(&self, expected: bool) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("readiness {expected}"), async || {
            let mut command = Command::new(agent_program()?);
            command.arg("--data").arg(self.data.path()).arg("--check-ready").env_remove("RUST_LOG");
            let status = command.stderr(Stdio::null()).status()?;
            Ok((status.success() == expected).then_some(()))
        })
        .await
    }

    async fn until_logged(&mut self, text: &str) -> Result<()> {
        self.process.wait_for_line(text, WAIT_DEADLINE).await.map(drop)
    }
}

impl<'a> Target<'a> {
    async fn add(fleet: &Fleet, plane: &'a ControlPlane, name: &'static str, kubeconfig: PathBuf) -> Result<Self> {
        let join = fleet.hub.add_cluster(name, &format!("https://{name}.example.org")).await?;
        let target = Self {
            name,
            plane,
            look: ObjectReader::new(plane.client()),
            repository: fleet.repository(name)?,
            kubeconfig,
            join,
        };
        target.commit("settings")?;
        let source = json!({"repoURL": target.repository.url(), "path": ".", "targetRevision": "main"});
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "namespace": "argocd"},
            "spec": {
                "project": "default", "source": source, "destination": {"name": name, "namespace": name},
                "syncPolicy": automated(true, true),
            },
        });
        fleet.hub.apply(&application).await?;
        Ok(target)
    }

    fn commit(&self, map: &str) -> Result<String> {
        let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {map}}}\ndata: {{color: blue}}\n");
        self.repository.write(&format!("{map}.yaml"), &manifest)?;
        self.repository.commit_and_push(map)
    }

    /// Adds a `ConfigMap`, waits for the sync, and returns the uid of the object.
    async fn deploy(&self, fleet: &Fleet, map: &str) -> Result<String> {
        fleet.hub.settled(self.name, &self.commit(map)?).await?;
        self.uid(map).await
    }

    async fn uid(&self, map: &str) -> Result<String> {
        Ok(revision(&self.look.get("configmaps", self.name, map).await?).0)
    }

    async fn drift(&self) -> Result<()> {
        let patch = r#"{"data":{"color":"red"}}"#;
        let arguments = ["-n", self.name, "patch", "configmap", "settings", "--type=merge", "-p", patch];
        self.plane.kubectl(&arguments).await.map(drop)
    }

    async fn until_color(&self, color: &str) -> Result<()> {
        self.look.until("configmaps", self.name, "settings", |map| same(map, "/data/color", color)).await.map(drop)
    }

    async fn until_lease(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        wait_until(WAIT_DEADLINE, what, async || {
            let leases = self.look.list("leases", "windlass-system").await?;
            ensure!(leases.len() == 1, "{} Leases", leases.len());
            Ok(leases.into_iter().find(&condition))
        })
        .await
    }
}

fn holder(lease: &Value) -> &str {
    text(lease, &["spec", "holderIdentity"])
}

#[test]
fn one_agent_writes_to_a_cluster() -> Result<()> {
    scenario(async {
        let (fleet, plane) = tokio::join!(Fleet::start([]), ControlPlane::start("replicas"));
        let (mut fleet, plane) = (fleet?, plane?);
        without_leases(&fleet, &plane).await.context("without Leases")?;
        with_one_secret(&fleet, &plane).await.context("with one Secret")?;
        with_a_lease(&mut fleet, &plane).await.context("with a Lease")
    })
}

/// Checks two agents that start concurrently with one join token and store their identity in the same Secret.
async fn with_one_secret(fleet: &Fleet, plane: &ControlPlane) -> Result<()> {
    let target = Target::add(fleet, plane, "shared", plane.kubeconfig()).await?;
    let start = |data: &Workdir| {
        AgentTask::start(Config {
            cluster: ClusterConfig::Kubeconfig { path: Some(plane.kubeconfig()), context: None },
            identity: IdentityStore::Secret { namespace: "default".to_owned() },
            namespace: "default".to_owned(),
            ..target.join.agent_config(data.path())
        })
    };
    let folders = [Workdir::new("pod")?, Workdir::new("pod")?];
    let pods = folders.each_ref().map(start);
    wait_until(WAIT_DEADLINE, "two Ready Pods", async || {
        Ok(folders.iter().all(|data| windlass_agent::is_ready(data.path())).then_some(()))
    })
    .await?;
    for (number, agent) in pods.into_iter().enumerate() {
        target.deploy(fleet, &format!("map-{number}")).await?;
        agent.stop_within(START_DEADLINE).await?;
    }
    Ok(())
}

async fn with_a_lease(fleet: &mut Fleet, plane: &ControlPlane) -> Result<()> {
    let target = Target::add(fleet, plane, "leased", plane.kubeconfig()).await?;
    let mut first = AgentReplica::start(Workdir::new("first")?, &target)?;
    target.deploy(fleet, "prices").await?;
    let original = target.until_lease("a holder", |lease| !holder(lease).is_empty()).await?;

    // A second process is a Ready standby, and takes over when the first one dies.
    let mut second = first.replicate(&target)?;
    second.until_ready(true).await?;
    ensure!(!second.process.log()?.contains("starting from the checkpoint"), "the standby is active");
    first.process.kill()?;
    let killed = Instant::now();
    target.drift().await?;
    target.until_color("blue").await?;
    println!("measured: a standby healed drift {} ms after the active agent was killed", killed.elapsed().as_millis());

    // The first process restarts with an outdated checkpoint, and gets the Lease while no hub is reachable.
    let orders = target.deploy(fleet, "orders").await?;
    fleet.hub.process.kill()?;
    first.process.restart()?;
    second.process.terminate().await?;
    second.until_ready(false).await?;
    target.drift().await?;
    let is_behind = |lease: &Value| text(lease, &["metadata", "annotations", "windlass.io/holder-behind"]) == "true";
    target
        .until_lease("a holder that is behind", |lease| holder(lease) == holder(&original) && is_behind(lease))
        .await?;
    target.until_color("red").await?;

    // The process with the current checkpoint gets the Lease back, and heals without a hub.
    second.process.restart()?;
    target.until_color("blue").await?;
    ensure!(target.uid("orders").await? == orders, "the newest ConfigMap was pruned");

    // The removal of the cluster stops both processes and releases the Lease.
    fleet.hub.restart().await?;
    target.deploy(fleet, "stock").await?;
    fleet.hub.kubectl.run(&["delete", "clusters.windlass.io", target.name]).await?;
    second.until_logged("the hub does not know this agent's Cluster").await?;
    first.until_logged("the hub does not know this agent's Cluster").await?;
    second.until_ready(false).await?;
    target.until_lease("a released Lease", |lease| holder(lease).is_empty()).await.map(drop)
}

async fn without_leases(fleet: &Fleet, plane: &ControlPlane) -> Result<()> {
    plane.apply(WITHOUT_LEASES).await?;
    let kubeconfig = plane.service_account_kubeconfig("default", "agent").await?;
    let mut target = Target::add(fleet, plane, "unleased", kubeconfig).await?;
    let mut first = AgentReplica::start(Workdir::new("first")?, &target)?;
    target.deploy(fleet, "prices").await?;
    let warns = |cluster: &Value| {
        ensure!(text(cluster, &["status", "facts", "leaseWarning"]).contains("forbidden"), "{cluster}");
        Ok(())
    };
    fleet.hub.look.until("clusters", "", target.name, warns).await?;

    // The hub admits the newer process. The older one becomes a standby, and takes over when the newer one exits.
    let mut second = first.replicate(&target)?;
    first.until_logged("has stopped writing").await?;
    let orders = target.deploy(fleet, "orders").await?;
    first.until_ready(true).await?;
    second.process.terminate().await?;
    target.deploy(fleet, "stock").await?;
    ensure!(target.uid("orders").await? == orders, "the newest ConfigMap was pruned");

    // Another enrolment revokes the identity. The agent stays stopped after a restart.
    target.join = fleet.hub.add_cluster(target.name, "https://unleased.example.org").await?;
    let mut third = AgentReplica::start(Workdir::new("third")?, &target)?;
    first.until_logged("was revoked").await?;
    third.process.terminate().await?;
    let identity = first.data.join("identity.json");
    wait_until(WAIT_DEADLINE, "the stored revocation", async || {
        Ok(fs::read_to_string(&identity)?.contains("revocation").then_some(()))
    })
    .await?;
    target.drift().await?;
    first.process.restart()?;
    first.until_logged("was revoked").await?;
    first.until_ready(false).await?;
    ensure!(!first.process.log()?.contains("starting from the checkpoint"), "the revoked agent is active");

    // A new join token lets the agent enrol again.
    first.process.terminate().await?;
    target.join = fleet.hub.add_cluster(target.name, "https://unleased.example.org").await?;
    let _first = AgentReplica::start(first.data, &target)?;
    target.until_color("blue").await
}

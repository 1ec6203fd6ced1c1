//! Tests how real hub processes in a StatefulSet found, scale and repair their hub cluster.

mod pods;

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use windlass_tests::{Binaries, Process, Signal, WAIT_DEADLINE, scenario, wait_until};

use self::pods::Pods;

const WAITS_FOR_LEADER: &str = "it will not found a second hub cluster";

/// Scales down as Kubernetes does: all surplus Pods receive SIGTERM at once.
async fn scale_down(pods: &mut Pods, replicas: usize) -> Result<()> {
    // The leader must not be able to remove the members before their Pods have received the signal.
    pods.running.values_mut().try_for_each(|pod| pod.signal(Signal::Pause))?;
    pods.scale(replicas).await?;
    let mut surplus = pods.running.split_off(&replicas);
    surplus.values_mut().try_for_each(|pod| pod.signal(Signal::Terminate))?;
    surplus.values_mut().chain(pods.running.values_mut()).try_for_each(|pod| pod.signal(Signal::Resume))?;
    for pod in surplus.values_mut() {
        ensure!(pod.wait_for_exit(WAIT_DEADLINE).await?.success(), "{}", pod.tail());
    }
    Ok(())
}

/// Starts an agent with the values from the Secret, and waits until the Cluster `in-cluster` is connected.
async fn enrol_agent(pods: &Pods) -> Result<()> {
    let mut command = Command::new(Binaries::locate()?.path("windlass-agent")?);
    command.args(["--cluster", "embedded", "--hub", &pods.address(0), "--data"]).arg(pods.dir.join("agent"));
    command.env("WINDLASS_AGENT_TOKEN", pods.secret("hub-in-cluster", "token").await?);
    command.env("WINDLASS_AGENT_ROOT_PIN", pods.secret("hub-in-cluster", "root-pin").await?);
    let _agent = Process::start("agent", pods.dir.path(), command)?;
    wait_until(WAIT_DEADLINE, "the agent of in-cluster", async || {
        let phase = pods.hub_kubectl(0, &["get", "cluster", "in-cluster", "-o=jsonpath={.status.phase}"]).await?;
        ensure!(phase.trim() == "Connected", "{phase}");
        Ok(Some(()))
    })
    .await
}

async fn ensure_no_credential_is_logged(pods: &Pods) -> Result<()> {
    for (name, key) in
        [("hub-admin", "token"), ("hub-admin", "password"), ("hub-operator-key", "key"), ("hub-in-cluster", "token")]
    {
        let value = pods.secret(name, key).await?;
        for pod in pods.running.values() {
            let log = pod.log()?;
            ensure!(!log.contains(value.trim()) && !log.contains("wlh_"), "{} logs {key} of {name}", pod.name());
        }
    }
    Ok(())
}

/// Runs the command that a hub has logged, for the Pod `pod`.
async fn choose(pods: &Pods, line: &str, pod: &str) -> Result<()> {
    let command = line.split('`').find(|text| text.contains("recover-from")).context("no command is logged")?;
    let command = command.replace("SURVIVING_POD", pod);
    ensure!(command.ends_with(pod), "{command}");
    pods.plane.kubectl(&command.split(' ').skip(1).collect::<Vec<_>>()).await.map(drop)
}

#[test]
fn hubs_follow_the_size_of_their_stateful_set() -> Result<()> {
    scenario(async {
        let mut pods = Pods::install("scaling", 1).await?;
        pods.start([0])?;
        let (cluster, _) = pods.formed(1).await?;
        pods.write("first").await?;
        enrol_agent(&pods).await?;
        for (from, to) in [(1, 3), (3, 5)] {
            pods.scale(to).await?;
            pods.start(from..to)?;
            pods.formed(to).await?;
        }
        ensure_no_credential_is_logged(&pods).await?;
        for replicas in [3, 1] {
            scale_down(&mut pods, replicas).await?;
            pods.formed(replicas).await?;
            pods.write(&format!("with-{replicas}")).await?;
        }

        // The volumes of the removed members are still there.
        pods.scale(3).await?;
        pods.start(1..3)?;
        let formed = pods.formed(3).await?;
        ensure!(formed.0 == cluster && formed.1[1] > 5 && formed.1[2] > 5, "{formed:?}");

        // Scaling to zero removes no member, and the leader writes a deleted record again.
        scale_down(&mut pods, 0).await?;
        pods.plane.kubectl(&["delete", "secret", "hub-cluster"]).await?;
        pods.scale(3).await?;
        pods.start(0..3)?;
        ensure!(pods.formed(3).await? == formed);
        ensure!(pods.secret("hub-cluster", "record").await?.contains(&cluster));
        pods.expect("first").await
    })
}

#[test]
fn lost_volumes_never_found_a_second_hub_cluster() -> Result<()> {
    scenario(async {
        let mut pods = Pods::install("volumes", 3).await?;
        pods.start(0..2)?;
        pods.wait_for_line(0, "waiting for hub-2 to report an empty volume").await?;
        pods.start([2])?;
        let (cluster, _) = pods.formed(3).await?;
        pods.write("kept").await?;

        // The founder loses its volume while its peers are down.
        pods.lose(&[0])?;
        pods.running.clear();
        pods.start([0])?;
        pods.wait_for_line(0, WAITS_FOR_LEADER).await?;
        pods.start(1..3)?;
        let formed = pods.formed(3).await?;
        ensure!(formed.0 == cluster && formed.1[0] == 4, "{formed:?}");

        // One volume is lost for good, and another one returns only after the recovery.
        pods.running.remove(&1);
        pods.lose(&[0])?;
        pods.start([0])?;
        let line = pods.wait_for_line(0, WAITS_FOR_LEADER).await?;
        for (pod, reason) in [("hub-0", "its volume is empty"), ("other-2", "has no such Pod")] {
            choose(&pods, &line, pod).await?;
            pods.wait_for_line(0, reason).await?;
        }
        choose(&pods, &line, "hub-2").await?;
        pods.wait_for_line(2, "recovered").await?;
        wait_until(WAIT_DEADLINE, "the new record", async || {
            Ok(pods
                .secret("hub-cluster", "record")
                .await?
                .contains(&format!("\"retired\":[\"{cluster}\"]"))
                .then_some(()))
        })
        .await?;
        pods.start([1])?;
        let (recovered, _) = pods.formed(3).await?;
        ensure!(recovered != cluster && pods.data(1).join("retired").join(&cluster).join("store").exists());
        pods.expect("kept").await?;

        choose(&pods, &line, "hub-1").await?;
        wait_until(WAIT_DEADLINE, "the leader to refuse a needless recovery", async || {
            let logs = pods.running.values().map(Process::log).collect::<Result<String>>()?;
            Ok(logs.contains("refused the request to recover").then_some(()))
        })
        .await?;
        ensure!(pods.formed(3).await?.0 == recovered);
        Ok(())
    })
}

#[test]
fn a_single_hub_without_its_volume_waits_for_a_restore() -> Result<()> {
    scenario(async {
        let mut pods = Pods::install("restore", 1).await?;
        pods.start([0])?;
        let (cluster, _) = pods.formed(1).await?;
        pods.write("kept").await?;
        let key = pods.secret("hub-operator-key", "key").await?;
        pods.plane.kubectl(&["delete", "secret", "hub-operator-key"]).await?;
        pods.wait_for_line(0, "created it again").await?;
        ensure!(pods.secret("hub-operator-key", "key").await? == key);
        let backup = pods.dir.join("backup");
        let mut command = Command::new(Binaries::locate()?.path("windlass")?);
        command.args(["admin", "backup"]).arg(&backup).env("WINDLASS_KUBECONFIG", pods.dir.join("admin.kubeconfig"));
        ensure!(Process::start("backup", pods.dir.path(), command)?.wait_for_exit(WAIT_DEADLINE).await?.success());

        pods.lose(&[0])?;
        pods.start([0])?;
        pods.wait_for_line(0, WAITS_FOR_LEADER).await?;
        let mut command = pods.command(0, "restore")?;
        command.arg("--backup").arg(&backup);
        ensure!(Process::start("restore", pods.dir.path(), command)?.wait_for_exit(WAIT_DEADLINE).await?.success());
        let line = pods.wait_for_line(0, "this volume belongs to another hub cluster").await?;
        choose(&pods, &line, "hub-0").await?;
        ensure!(pods.formed(1).await?.0 != cluster);
        pods.expect("kept").await?;

        // A container that restarts during an outage of the Kubernetes API serves its volume.
        pods.plane.stop_api_server()?;
        pods.running.get_mut(&0).context("no Pod")?.restart()?;
        pods.wait_for_line(0, "hub is serving").await?;
        pods.plane.start_api_server().await?;

        // Deleting the record and the volume is the request for a new installation.
        let token = pods.secret("hub-admin", "token").await?;
        pods.lose(&[0])?;
        pods.plane.kubectl(&["delete", "secret", "hub-cluster"]).await?;
        pods.start([0])?;
        pods.formed(1).await?;
        ensure!(pods.secret("hub-admin", "token").await? != token && pods.read("kept").await.is_err());
        Ok(())
    })
}

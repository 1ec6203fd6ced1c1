//! Tests `confirmConnection` against nftables. The test repeats itself in a network namespace of its own, where it acts as
//! the network plugin that enforces an applied NetworkPolicy.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, skip, wait_until};

use crate::fleet::{Fleet, automated, same};

const TEST: &str = "packet_filter::an_agent_undoes_a_network_policy_that_cuts_it_off";
/// The variable with the network namespace of the process that has started this one.
const OUTER_NAMESPACE: &str = "PACKET_FILTER_OUTER_NAMESPACE";
/// Like the rules of a network plugin, these let established flows pass.
const BASE_RULES: &str = "add table inet site; add chain inet site egress; \
    add chain inet site hooked { type filter hook output priority 0; }; \
    add rule inet site hooked ct state established accept; add rule inet site hooked jump egress";

struct FilteredFleet {
    fleet: Fleet,
    nft: PathBuf,
}

#[test]
fn an_agent_undoes_a_network_policy_that_cuts_it_off() -> Result<()> {
    let Some(tools) = skip::peer("WINDLASS_NFTABLES") else { return Ok(()) };
    let namespace = fs::read_link("/proc/self/ns/net")?;
    let Some(outer) = env::var_os(OUTER_NAMESPACE) else { return repeat_in_namespace(&tools, &namespace) };
    let links = run(Command::new(tools.join("ip")).args(["-oneline", "link", "show", "up"]))?;
    ensure!(namespace != Path::new(&outer) && links.is_empty(), "this is not a new network namespace: {links}");
    run(Command::new(tools.join("ip")).args(["link", "set", "lo", "up"]))?;
    run(Command::new(tools.join("nft")).arg(BASE_RULES))?;
    scenario(async {
        let mut site = FilteredFleet { fleet: Fleet::start(["east"]).await?, nft: tools.join("nft") };
        let repository = site.fleet.repository("network")?;
        let publish = |version: &str| {
            for (index, manifest) in manifests(version).iter().enumerate() {
                repository.write(&format!("{index}.json"), &manifest.to_string())?;
            }
            repository.commit_and_push(version)
        };
        publish("1")?;
        site.create(site.fleet.application("network", &repository, ".", automated(true, true))?).await?;

        // The session survives the filter, so only a new connection can notice it.
        site.enforce("1").await?;
        site.expect_undone("1", "the first installation").await?;
        site.fleet.first()?.look.until_gone("configmaps", "network", "settings").await?;

        // Without the filter, the same manifests stay.
        let (code, output) = site.fleet.hub.windlass(&["rollout", "retry", "network"]).await?;
        ensure!(code == 0, "{output}");
        site.finish_plugin("1").await?;
        site.expect_explanation("Succeeded").await?;

        // A restarted agent has no session, and works from its checkpoint.
        publish("2")?;
        site.enforce("2").await?;
        let agent = &mut site.fleet.sites.first_mut().context("the fleet has no cluster")?.agent;
        agent.kill()?;
        agent.restart()?;
        site.expect_undone("2", "was rolled back").await?;
        let look = &site.fleet.first()?.look;
        look.until("configmaps", "network", "settings", |it| same(it, "/data/version", "1")).await.map(drop)
    })
}

fn repeat_in_namespace(tools: &Path, outer: &Path) -> Result<()> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net"]);
        command
    };
    if run(unshare().arg(tools.join("nft")).arg(BASE_RULES)).is_err() {
        skip::skipped("this machine does not allow a network namespace with nftables");
        return Ok(());
    }
    let output = run(unshare().arg(env::current_exe()?).args(["--exact", TEST]).env(OUTER_NAMESPACE, outer))?;
    ensure!(output.contains("1 passed"), "{output}");
    Ok(())
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    Ok(text)
}

/// Returns the manifests of a version. Its Service is Progressing until the test has acted on its NetworkPolicy.
fn manifests(version: &str) -> [Value; 3] {
    let metadata = json!({"name": format!("v{version}")});
    [
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"version": version}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}}),
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata,
            "spec": {"podSelector": {}, "policyTypes": ["Egress"]},
        }),
    ]
}

impl FilteredFleet {
    async fn create(&self, mut application: Value) -> Result<()> {
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
            "metadata": {"name": "confirmed", "namespace": "argocd"},
            "spec": {"minReady": "0s", "confirmConnection": {"after": "2s", "timeout": "15s"}},
        });
        self.fleet.hub.apply(&policy).await?;
        application["metadata"]["annotations"] = json!({"windlass.io/rollout-policy": "confirmed"});
        self.fleet.hub.apply(&application).await
    }

    async fn wait_for_policy(&self, version: &str, exists: bool) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the existence of NetworkPolicy v{version} to be {exists}"), async || {
            let names =
                self.fleet.first()?.plane.kubectl(&["-n", "network", "get", "networkpolicies", "-o", "name"]).await?;
            Ok((names.contains(&format!("/v{version}")) == exists).then_some(()))
        })
        .await
    }

    /// Drops new connections to the hub's port for agents, once the NetworkPolicy has been applied.
    async fn enforce(&self, version: &str) -> Result<()> {
        self.wait_for_policy(version, true).await?;
        let (_, port) = self.fleet.hub.address.rsplit_once(':').context("the hub's address has no port")?;
        let rule = format!("add rule inet site egress meta l4proto {{ tcp, udp }} th dport {port} drop");
        run(Command::new(&self.nft).arg(rule))?;
        self.finish_plugin(version).await
    }

    async fn finish_plugin(&self, version: &str) -> Result<()> {
        let name = format!("v{version}");
        let status = json!({"status": {"loadBalancer": {"ingress": [{"hostname": "plugin.invalid"}]}}}).to_string();
        let patch = ["-n", "network", "patch", "service", &name, "--subresource=status", "--type=merge", "-p", &status];
        wait_until(WAIT_DEADLINE, "the Service", async || self.fleet.first()?.plane.kubectl(&patch).await.map(Some))
            .await?;
        Ok(())
    }

    /// Ends the filter once the agent has deleted the NetworkPolicy, and waits until the hub shows that.
    async fn expect_undone(&self, version: &str, text: &str) -> Result<()> {
        self.wait_for_policy(version, false).await?;
        run(Command::new(&self.nft).arg("flush chain inet site egress"))?;
        self.fleet.first()?.look.until_gone("services", "network", &format!("v{version}")).await?;
        let is_shown = |application: &Value| {
            let blockers = application["status"]["blockers"].to_string();
            ensure!(blockers.contains("RolledBackAtSite") && blockers.contains(text), "{blockers}");
            Ok(())
        };
        self.fleet.hub.until("network", is_shown).await?;
        self.expect_explanation("rollout retry").await
    }

    async fn expect_explanation(&self, text: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, text.to_owned(), async || {
            let (_, output) = self.fleet.hub.windlass(&["rollout", "explain", "network"]).await?;
            ensure!(output.contains(text), "{output}");
            Ok(Some(()))
        })
        .await
    }
}

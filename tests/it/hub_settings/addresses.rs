//! Tests separate addresses for users and agents, over IPv6 and on dual-stack listeners.

use std::net::TcpListener;

use anyhow::{Result, ensure};
use windlass_tests::{free_port, scenario, skip};

use super::Shell;

const ADMIN: &str = "--kubeconfig data/admin.kubeconfig";

#[test]
fn hubs_agents_and_users_connect_over_ipv6() -> Result<()> {
    if TcpListener::bind("[::1]:0").is_err() {
        skip::skipped("this machine has no IPv6 loopback address");
        return Ok(());
    }
    scenario(async {
        let mut shell = Shell::new()?;
        for name in ["SECOND", "SECOND_PEERS", "AGENT_METRICS"] {
            shell.set(name, free_port()?.to_string());
        }
        for (name, host, port) in [
            ("WINDLASS_HUB_LISTEN_API", "[::]", "API"),
            ("WINDLASS_HUB_LISTEN_AGENTS", "[::]", "AGENTS"),
            ("WINDLASS_HUB_LISTEN_PEERS", "[::]", "PEERS"),
            ("WINDLASS_HUB_LISTEN_HTTP", "[::]", "EXTRA"),
            ("WINDLASS_HUB_ADVERTISE", "[::1]", "AGENTS"),
            ("WINDLASS_HUB_ADVERTISE_API", "[::1]", "API"),
        ] {
            shell.set(name, format!("{host}:{}", shell.get(port)));
        }
        shell.expect("windlass-hub init >init.out", "--advertise-api '[::1]:").await?;
        let _hub = shell.serve().await?;
        shell.expect("cat data/admin.kubeconfig", &format!("https://[::1]:{}", shell.get("API"))).await?;
        let login = "windlass login \"[::1]:$API\" --root-pin $(sed -n 's/^root pin *//p' init.out) \
                     --token $(sed -n 's/^admin token *//p' init.out)";
        shell.run(login).await?;

        // The second hub advertises IPv4, in the bracketed form that suits both families.
        let join = "env -u WINDLASS_HUB_LISTEN_HTTP windlass-hub serve --data second --operator-key-file data/operator.key \
             --join \"[::1]:$PEERS\" --token $(windlass-hub token) --listen-api 127.0.0.1:$SECOND \
             --listen-agents 127.0.0.1:$SECOND --listen-peers \"[::]:$SECOND_PEERS\" \
             --advertise \"[127.0.0.1]:$SECOND\" --advertise-api localhost:$SECOND";
        let _second = shell.start("second", join)?;
        let status = format!("kubectl {ADMIN} get --raw /hub/status");
        shell.eventually(&status, &format!("\"api\":[\"localhost:{}\"]", shell.get("SECOND"))).await?;

        let added = shell.run("windlass --server 127.0.0.1:$API cluster add edge").await?;
        for address in [format!("'[::1]:{}'", shell.get("AGENTS")), format!("127.0.0.1:{}", shell.get("SECOND"))] {
            ensure!(added.contains(&format!("--hub {address}")), "{address}: {added}");
        }
        ensure!(added.matches("--hub ").count() == 2, "{added}");
        let value = |flag: &str| added.split_whitespace().skip_while(|word| *word != flag).nth(1).unwrap_or_default();
        let agent = format!(
            "windlass-agent --cluster embedded --data agent --hub \"[::1]:$AGENTS\" --root-pin {} --token {} \
             --listen-metrics \"[::]:$AGENT_METRICS\"",
            value("--root-pin"),
            value("--token")
        );
        let _agent = shell.start("agent", &agent)?;
        shell
            .eventually("kubectl get clusters.windlass.io edge -o 'jsonpath=<{.status.phase}>'", "<Connected>")
            .await?;
        for host in ["127.0.0.1", "[::1]"] {
            shell.expect(&format!("curl -sSg 'http://{host}':$EXTRA/healthz"), "ok").await?;
            shell.expect(&format!("curl -sSg 'http://{host}':$AGENT_METRICS/metrics"), "windlass_agent").await?;
        }
        let audit = shell.run("kubectl get --raw /apis/windlass.io/v1alpha1/auditrecords").await?;
        ensure!(audit.contains("\"127.0.0.1\"") && !audit.contains("::ffff:"), "{audit}");
        Ok(())
    })
}

#[test]
fn an_agent_that_reports_a_new_address_finds_the_hub_there() -> Result<()> {
    scenario(async {
        let mut shell = Shell::new()?;
        let [old, new] = ["AGENTS", "EXTRA"].map(|port| format!("127.0.0.1:{}", shell.get(port)));
        shell.set("WINDLASS_HUB_ADVERTISE", &old);
        shell.set("WINDLASS_HUB_ADVERTISE_API", format!("127.0.0.1:{}", shell.get("API")));
        shell.run("windlass-hub init").await?;
        let mut hub = shell.serve().await?;
        let added = shell.run(&format!("windlass {ADMIN} cluster add edge")).await?;
        let value = |flag: &str| added.split_whitespace().skip_while(|word| *word != flag).nth(1).unwrap_or_default();
        let command = format!("windlass-agent --cluster embedded --data agent --hub {old}");
        let join = format!("{command} --root-pin {} --token {}", value("--root-pin"), value("--token"));
        let mut agent = shell.start("agent", &join)?;
        let missing = |address: &str| {
            format!("names=$(windlass {ADMIN} cluster list -o name --missing-hub-address {address}); echo \"<$names>\"")
        };
        shell.eventually(&format!("windlass {ADMIN} cluster list"), env!("CARGO_PKG_VERSION")).await?;
        shell.expect(&missing(&old), "<>").await?;

        // The agent is away while the hub announces the address.
        agent.terminate().await?;
        hub.terminate().await?;
        shell.set("WINDLASS_HUB_ADVERTISE", format!("{old},{new}"));
        let mut hub = shell.serve().await?;
        shell.expect(&missing(&new), "<edge>").await?;
        let mut agent = shell.start("returned", &command)?;
        shell.eventually(&missing(&new), "<>").await?;

        agent.terminate().await?;
        hub.terminate().await?;
        shell.set("WINDLASS_HUB_ADVERTISE", &new);
        shell.set("WINDLASS_HUB_LISTEN_AGENTS", &new);
        let _hub = shell.serve().await?;
        let _agent = shell.start("moved", &command)?;
        shell.eventually(&format!("kubectl {ADMIN} get --raw /hub/status"), "\"sessions\":1").await
    })
}

//! Tests real agents whose hub address does not respond over UDP, directly and through tinyproxy.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tokio::net::{TcpStream, UdpSocket};
use windlass_tests::{
    GitServer, Process, START_DEADLINE, WAIT_DEADLINE, Workdir, free_port, scenario, skip, wait_until,
};

use crate::fleet::{FleetBuilder, Hub, Join, agent_program, automated, same};

/// Starts a hub that listens for agents on `udp_port` and `tcp_port`, but advertises only the TCP port. Without a
/// `tcp_port`, agents share the port of the API.
async fn start_hub(udp_port: u16, tcp_port: Option<u16>) -> Result<Hub> {
    let listen = move |text: String| {
        let api = text.lines().find_map(|line| line.strip_prefix("listen_api = ")).context("no listen_api")?;
        let tcp = tcp_port.map_or_else(|| api.to_owned(), |port| format!("'127.0.0.1:{port}'"));
        let others = text.lines().filter(|line| !line.starts_with("listen_agents") && !line.starts_with("advertise"));
        let keys = format!("listen_agents = '127.0.0.1:{udp_port}'\nlisten_agents_tcp = {tcp}\nadvertise = [{tcp}]");
        Ok(format!("{keys}\nadvertise_api = [{api}]\n{}", others.collect::<Vec<_>>().join("\n")))
    };
    FleetBuilder::new().hub_config(listen).start_hub().await
}

fn start_agent(name: &str, folder: &Workdir, join: &Join, address: &str, proxy: &str) -> Result<Process> {
    let join = Join { hubs: vec![address.to_owned()], ..join.clone() };
    let mut command = join.agent_command(agent_program()?, &folder.join(name));
    command.args(["--cluster", "embedded"]).env("HTTPS_PROXY", proxy).env("NO_PROXY", "unused.invalid");
    Process::start(name, folder.path(), command)
}

async fn wait_for_transport(hub: &Hub, transport: &str) -> Result<()> {
    wait_until(START_DEADLINE, format!("a connection over {transport}"), async || {
        let (_, table) = hub.windlass(&["cluster", "list", "-o", "wide"]).await?;
        ensure!(table.contains("TRANSPORT") && table.split_whitespace().any(|cell| cell == transport), "{table}");
        Ok(Some(()))
    })
    .await
}

/// Forwards datagrams between the most recent sender and the hub's UDP port.
async fn forward_udp(front: UdpSocket, hub_port: u16) -> Result<()> {
    let (mut packet, mut agent) = (vec![0; 65_536], None);
    let hub = std::net::SocketAddr::from(([127, 0, 0, 1], hub_port));
    loop {
        let (length, sender) = front.recv_from(&mut packet).await?;
        if sender != hub {
            agent = Some(sender);
        }
        let receiver = if sender == hub { agent } else { Some(hub) };
        front
            .send_to(packet.get(..length).unwrap_or_default(), receiver.context("the hub sent the first packet")?)
            .await?;
    }
}

#[test]
fn an_agent_enrols_and_syncs_over_the_port_of_the_api_and_returns_to_quic() -> Result<()> {
    scenario(async {
        let (folder, udp_port) = (Workdir::new("tcp")?, free_port()?);
        let (mut hub, git) = (start_hub(udp_port, None).await?, GitServer::start(folder.path()).await?);
        let repository = git.create("shop")?;
        repository.write("map.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}, data: {a: b}}")?;
        let revision = repository.commit_and_push("add the shop")?;
        let join = hub.add_cluster("east", "https://east.example.com").await?;
        let address = join.hubs.first().context("the hub advertises no address")?;
        let mut agent = start_agent("agent", &folder, &join, address, "")?;
        hub.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": "shop", "namespace": "argocd"},
            "spec": {
                "project": "default", "syncPolicy": automated(true, true),
                "source": {"repoURL": repository.url(), "path": ".", "targetRevision": "main"},
                "destination": {"name": "east", "namespace": "default"},
            },
        }))
        .await?;
        wait_for_transport(&hub, "TCP").await?;
        hub.settled("shop", &revision).await?;

        tokio::spawn(forward_udp(UdpSocket::bind(address).await?, udp_port));
        wait_for_transport(&hub, "QUIC").await?;
        agent.wait_for_line("reachable over QUIC again", WAIT_DEADLINE).await?;
        hub.process.ensure_running()
    })
}

#[test]
fn an_agent_enrols_through_a_proxy_that_requires_a_password() -> Result<()> {
    let Some(tinyproxy) = skip::peer("WINDLASS_TINYPROXY") else { return Ok(()) };
    scenario(async {
        let (folder, proxy_port, tcp_port) = (Workdir::new("proxy")?, free_port()?, free_port()?);
        let settings = format!("Port {proxy_port}\nListen 127.0.0.1\nConnectPort {tcp_port}\nBasicAuth site hunter2\n");
        let mut command = Command::new(tinyproxy);
        command.arg("-d").arg("-c").arg(folder.write("tinyproxy.conf", settings)?);
        let mut proxy = Process::start("tinyproxy", folder.path(), command)?.into_peer();
        wait_until(START_DEADLINE, "tinyproxy", async || {
            Ok(Some(TcpStream::connect(("127.0.0.1", proxy_port)).await?))
        })
        .await?;
        let hub = start_hub(free_port()?, Some(tcp_port)).await?;
        let join = hub.add_cluster("east", "https://east.example.com").await?;
        // This spelling of the loopback address is a host name, so it is not exempt from the proxy.
        let address = format!("127.1:{tcp_port}");

        let mut anonymous = start_agent("anonymous", &folder, &join, &address, &format!("127.0.0.1:{proxy_port}"))?;
        let wrong = format!("http://site:hunter3@127.0.0.1:{proxy_port}");
        let mut mistyped = start_agent("mistyped", &folder, &join, &address, &wrong)?;
        let url = format!("http://site:hunter2@127.0.0.1:{proxy_port}");
        let agent = start_agent("agent", &folder, &join, &address, &url)?;
        hub.look.until("clusters", "", "east", |cluster| same(cluster, "/status/facts/transport", "TCP")).await?;
        proxy.wait_for_line(&format!("CONNECT {address}"), WAIT_DEADLINE).await?;
        anonymous.wait_for_line("set its user name and password in HTTPS_PROXY", WAIT_DEADLINE).await?;
        mistyped.wait_for_line("rejected the user name or password in HTTPS_PROXY", WAIT_DEADLINE).await?;
        ensure!(!agent.log()?.contains("hunter2"), "the agent logged the proxy's password");
        Ok(())
    })
}

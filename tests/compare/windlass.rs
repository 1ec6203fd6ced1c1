//! Starts one hub and one agent per cluster, all with their default settings.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use serde_json::{Value, json};
use windlass_chaos::cluster::agent::Join;
use windlass_tests::{ControlPlane, Process, Workdir, free_port};

use crate::product::{ApplicationApi, Control, Product, WEBHOOK_SECRET, wait_for_path};

const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

pub(crate) async fn start(hub: &Path, agent: &Path, planes: &[ControlPlane]) -> Result<Product> {
    let (directory, address) = (Workdir::new("windlass")?, format!("127.0.0.1:{}", free_port()?));
    let (data, secret) = (directory.join("hub"), directory.write("webhook.secret", WEBHOOK_SECRET)?);
    let settings = [
        format!("data = {data:?}\nwebhook_secret_file = {secret:?}\nadvertise = [{address:?}]"),
        format!("listen_agents = {address:?}\nlisten_api = {address:?}\nlisten_peers = \"127.0.0.1:0\""),
    ];
    let file = directory.write("hub.toml", settings.join("\n"))?;
    let command = |subcommand: &str| {
        let mut command = Command::new(hub);
        command.args([subcommand, "--config"]).arg(&file);
        command
    };
    let init = command("init").output().context("failed to run windlass-hub")?;
    ensure!(init.status.success(), "windlass-hub init failed: {}", String::from_utf8_lossy(&init.stderr));
    let mut processes = vec![Process::start("hub", directory.path(), command("serve"))?];
    let kubeconfig = Kubeconfig::read_from(data.join("admin.kubeconfig"))?;
    let api = Client::try_from(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)?;
    wait_for_path(&api, "/readyz").await?;

    for plane in planes {
        let name = plane.name();
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        post(&api, CLUSTERS, &cluster).await?;
        let response = post(&api, &format!("{CLUSTERS}/{name}/token"), &json!({})).await?;
        let mut command = Join::from_response(&response)?.agent_command(agent, &directory.join(name));
        command.arg("--kubeconfig").arg(plane.kubeconfig());
        processes.push(Process::start(&format!("agent-{name}"), directory.path(), command)?);
    }
    let control = Control::Applications(ApplicationApi { webhooks: api.clone(), api });
    Ok(Product { name: "Windlass", control, processes, _directory: directory })
}

async fn post(api: &Client, path: &str, body: &Value) -> Result<Value> {
    let request = http::Request::post(path).header("Content-Type", "application/json");
    api.request(request.body(body.to_string().into_bytes())?).await.with_context(|| format!("POST {path} failed"))
}

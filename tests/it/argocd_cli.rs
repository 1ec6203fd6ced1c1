//! Runs the real `argocd` CLI against a hub, over gRPC and over gRPC-web.

mod workflows;

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};
use windlass_tests::{WAIT_DEADLINE, Workdir, scenario, skip};

use crate::fleet::Fleet;

const SCRIPT: &str = include_str!("argocd_cli/script.txt");
/// The lines that need a stream of requests, which the CLI cannot send over gRPC-web.
const UPLOADS: &str = "
0 | app create upload --repo $REPO --path chart --revision main --dest-name east --dest-namespace upload | created
0 | app get upload --refresh | OutOfSync
1 | app diff upload --server-side-generate --local $FILES/local | image: shop/web:local
";
const KNOWN_HOSTS: &str =
    "git.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBmmZbXMDj98oYkL6QmDsPK5awiaz3MI4A8lnPUCYkOf\n";
const DEPLOYMENT: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'shop/web:{{ .Values.tag }}'}]}
";
const CHART: &str = "{apiVersion: v2, name: web, version: 1.0.0}";

#[test]
fn the_argocd_cli_works_over_grpc() -> Result<()> {
    scenario(run_script("plain", &[], &[SCRIPT, UPLOADS].concat()))
}

#[test]
fn the_argocd_cli_works_over_grpc_web() -> Result<()> {
    scenario(run_script("proxied", &["--grpc-web"], SCRIPT))
}

/// Runs every line of a script, and then reports all lines that did not end as expected.
async fn run_script(name: &str, flags: &[&str], script: &str) -> Result<()> {
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    let fleet = Box::pin(Fleet::start(["east"])).await?;
    let files = Workdir::new("argocd-cli")?;
    let (repository, older) = Box::pin(prepare(&fleet, &files)).await?;
    let (server, password) = credentials(&fleet)?;
    let folder = files.path().display().to_string();
    let variables = [
        ("$SERVER", server.as_str()),
        ("$PASSWORD", password.as_str()),
        ("$OLDER", older.as_str()),
        ("$REPO", repository.as_str()),
        ("$FILES", folder.as_str()),
        ("$NAME", name),
    ];
    let mut failures = Vec::new();
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let filled = variables.iter().fold(line.to_owned(), |line, (variable, value)| line.replace(*variable, value));
        let parts: Vec<&str> = filled.split('|').map(str::trim).collect();
        let (code, printed) = run(&argocd, files.path(), parts[1], flags).await.with_context(|| line.to_owned())?;
        let is_printed =
            parts[2].strip_prefix('!').map_or_else(|| printed.contains(parts[2]), |it| !printed.contains(it));
        // The CLI falls back to gRPC-web by itself, and then logs this advice.
        if code != parts[0] || !is_printed || printed.contains("Use flag --grpc-web") {
            failures.push(format!("{line}\n  exit code {code}: {}", printed.trim()));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Returns the hub's address and the password of its administrator.
fn credentials(fleet: &Fleet) -> Result<(String, String)> {
    let kubeconfig: Value = serde_json::from_slice(&fs::read(&fleet.hub.kubeconfig)?)?;
    let text = |pointer: &str| kubeconfig.pointer(pointer).and_then(Value::as_str).context("incomplete kubeconfig");
    let server = text("/clusters/0/cluster/server")?.trim_start_matches("https://");
    Ok((server.to_owned(), text("/users/0/user/token")?.to_owned()))
}

/// Creates the repository, the account and the files that the script uses. Returns the repository's URL and an older commit.
async fn prepare(fleet: &Fleet, files: &Workdir) -> Result<(String, String)> {
    let repository = fleet.repository("shop")?;
    fs::create_dir_all(files.join("local/chart/templates"))?;
    for (path, content) in [("chart/Chart.yaml", CHART), ("chart/templates/web.yaml", DEPLOYMENT)] {
        repository.write(path, content)?;
        fs::write(files.join("local").join(path), content)?;
    }
    repository.write("chart/values.yaml", "tag: older")?;
    let older = repository.commit("older")?;
    repository.write("chart/values.yaml", "tag: 1")?;
    repository.commit_and_push("first")?;
    files.write("local/chart/values.yaml", "tag: local")?;
    files.write("known_hosts", KNOWN_HOSTS)?;
    files.write("key.asc", include_str!("argocd_cli/key.asc"))?;
    let spec = fleet.application("shop", &repository, "chart", json!({}))?["spec"].take();
    let template = json!({"metadata": {"name": "shop-{{site}}"}, "spec": spec});
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "shop"},
        "spec": {"generators": [{"list": {"elements": [{"site": "north"}]}}], "template": template},
    });
    files.write("set.json", set.to_string())?;
    let settings = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm", "namespace": "argocd"},
        "data": {"accounts.robot": "apiKey"},
    });
    fleet.hub.apply(&settings).await?;
    Ok((repository.url().to_owned(), older))
}

/// Runs the CLI with its configuration in `home`. Returns its exit code and everything that it printed.
async fn run(argocd: &Path, home: &Path, arguments: &str, flags: &[&str]) -> Result<(String, String)> {
    let mut command = Command::new(argocd);
    command.args(arguments.split(' ').map(|word| word.replace('~', " "))).args(flags).env_clear().env("HOME", home);
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path))).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(WAIT_DEADLINE, command.output()).await.context("argocd hangs")??;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((output.status.code().unwrap_or(-1).to_string(), printed))
}

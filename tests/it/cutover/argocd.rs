//! Runs the real Argo CD against a control plane: Redis, the repo server, the API server and both controllers.

use std::{env, fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, Process, START_DEADLINE, Workdir, free_port, skip, wait_until};

use crate::fleet::ObjectReader;

/// A running Argo CD in the namespace `argocd`. Dropping it stops its processes.
pub(super) struct ArgoCd {
    pub(super) url: String,
    /// The session token of the account `admin`.
    pub(super) token: String,
    _processes: Vec<Process>,
    _home: Workdir,
}

impl ArgoCd {
    /// Starts Argo CD, whose cluster `https://kubernetes.default.svc` is `plane`. Returns `None` if a program is missing.
    pub(super) async fn start(plane: &ControlPlane) -> Result<Option<Self>> {
        let [Some(argocd), Some(redis), Some(helm)] =
            ["WINDLASS_ARGOCD", "WINDLASS_REDIS", "WINDLASS_HELM"].map(skip::peer)
        else {
            return Ok(None);
        };
        install(plane).await?;
        let home = Workdir::new("argocd")?;
        for folder in ["bin", "tls", "ssh", "plugins", "tmp"] {
            fs::create_dir(home.join(folder))?;
        }
        symlink(helm, home.join("bin/helm"))?;
        let mut kubeconfig: Value = serde_json::from_slice(&fs::read(plane.kubeconfig())?)?;
        kubeconfig["contexts"][0]["context"]["namespace"] = json!("argocd");
        home.write("kubeconfig", kubeconfig.to_string())?;

        let (cache, repo, api) = (free_port()?, free_port()?, free_port()?);
        let mut command = Command::new(redis);
        command.args(["--bind", "127.0.0.1", "--port", &cache.to_string(), "--save", ""]).current_dir(home.path());
        let mut processes = vec![Process::start("redis", home.path(), command)?.into_peer()];
        let listen = "--address 127.0.0.1 --metrics-address 127.0.0.1 --metrics-port 0";
        let (cache, repo_client) =
            (format!("--redis 127.0.0.1:{cache}"), format!("127.0.0.1:{repo} --repo-server-plaintext"));
        // Nothing listens on port 1, which replaces the default addresses of the components that do not run.
        let components = [
            ("repo-server", format!("{listen} {cache} --port {repo} --disable-tls --revision-cache-expiration 1s")),
            (
                "server",
                format!(
                    "{listen} {cache} --port {api} --insecure --dex-server http://127.0.0.1:1 --repo-server {repo_client}"
                ),
            ),
            (
                "application-controller",
                format!(
                    "{cache} --metrics-port 0 --app-resync 3 --app-resync-jitter 0 --commit-server 127.0.0.1:1 --repo-server {repo_client}"
                ),
            ),
            (
                "applicationset-controller",
                format!(
                    "--metrics-addr 127.0.0.1:0 --probe-addr 127.0.0.1:0 --webhook-addr 127.0.0.1:0 --argocd-repo-server {repo_client}"
                ),
            ),
        ];
        for (name, flags) in components {
            let name = format!("argocd-{name}");
            let mut command = isolated(&argocd, &home);
            command.env("ARGOCD_BINARY_NAME", &name).args(flags.split(' '));
            processes.push(Process::start(&name, home.path(), command)?.into_peer());
        }
        let url = format!("http://127.0.0.1:{api}");
        let token =
            wait_until(START_DEADLINE, "a session of Argo CD", async || sign_in(plane, &url).await.map(Some)).await?;
        Ok(Some(Self { url, token, _processes: processes, _home: home }))
    }

    /// Creates a token for a role of a project.
    pub(super) async fn project_token(&self, project: &str, role: &str) -> Result<String> {
        request_token(&format!("{}/api/v1/projects/{project}/roles/{role}/token", self.url), &self.token, &json!({}))
            .await
    }
}

fn isolated(argocd: &Path, home: &Workdir) -> Command {
    let mut command = Command::new(argocd);
    let path = format!("{}:{}", home.join("bin").display(), env::var("PATH").unwrap_or_default());
    command.env_clear().env("PATH", path).env("HOME", home.path()).current_dir(home.path());
    command.envs([
        ("ARGOCD_FAKE_IN_CLUSTER", "true"),
        ("ARGOCD_GPG_ENABLED", "false"),
        ("ARGOCD_SYNC_WAVE_DELAY", "0"),
    ]);
    command.env("HOSTNAME", "argocd-application-controller-0");
    for (variable, file) in [
        ("KUBECONFIG", "kubeconfig"),
        ("ARGOCD_ASK_PASS_SOCK", "askpass.sock"),
        ("ARGOCD_PLUGINSOCKFILEPATH", "plugins"),
        ("ARGOCD_TLS_DATA_PATH", "tls"),
        ("ARGOCD_SSH_DATA_PATH", "ssh"),
        ("TMPDIR", "tmp"),
    ] {
        command.env(variable, home.join(file));
    }
    command
}

/// Creates the kinds, without schemas, and the objects that Argo CD needs to start.
async fn install(plane: &ControlPlane) -> Result<()> {
    let mut objects = vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "argocd"}})];
    for kind in ["Application", "ApplicationSet", "AppProject"] {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let subresources = if kind == "ApplicationSet" { json!({"status": {}}) } else { json!({}) };
        let version = json!({"name": "v1alpha1", "served": true, "storage": true, "schema": schema, "subresources": subresources});
        objects.push(json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.argoproj.io")},
            "spec": {"group": "argoproj.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]},
        }));
    }
    let metadata =
        |name: &str| json!({"name": name, "namespace": "argocd", "labels": {"app.kubernetes.io/part-of": "argocd"}});
    for name in
        ["argocd-cm", "argocd-rbac-cm", "argocd-ssh-known-hosts-cm", "argocd-tls-certs-cm", "argocd-gpg-keys-cm"]
    {
        objects.push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name)}));
    }
    let key = json!({"server.secretkey": "the signing key of this test's Argo CD"});
    objects
        .push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("argocd-secret"), "stringData": key}));
    objects.push(json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "local", "namespace": "argocd", "labels": {"argocd.argoproj.io/secret-type": "cluster"}},
        "stringData": {"name": "in-cluster", "server": "https://kubernetes.default.svc", "config": "{}"},
    }));
    plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).await?;
    let look = ObjectReader::new(plane.client());
    for plural in ["applications", "applicationsets", "appprojects"] {
        look.until(plural, "argocd", "", |_| Ok(())).await?;
    }
    Ok(())
}

async fn sign_in(plane: &ControlPlane, url: &str) -> Result<String> {
    let secret = ObjectReader::new(plane.client()).get("secrets", "argocd", "argocd-initial-admin-secret").await?;
    let password = String::from_utf8(STANDARD.decode(secret["data"]["password"].as_str().unwrap_or_default())?)?;
    request_token(&format!("{url}/api/v1/session"), "", &json!({"username": "admin", "password": password})).await
}

async fn request_token(url: &str, token: &str, body: &Value) -> Result<String> {
    let mut curl = tokio::process::Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--max-time",
        "30",
        "--header",
        "content-type: application/json",
    ]);
    if !token.is_empty() {
        curl.args(["--header", &format!("authorization: Bearer {token}")]);
    }
    let output = curl.args(["--data", &body.to_string(), url]).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let response: Value = serde_json::from_slice(&output.stdout)?;
    response["token"].as_str().map(str::to_owned).with_context(|| format!("no token in {response}"))
}

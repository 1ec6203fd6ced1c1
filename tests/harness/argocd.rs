//! Runs the real Argo CD against a control plane: Redis, the repo server, the API server and both controllers.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{ControlPlane, Process, START_DEADLINE, Workdir, free_port, wait_until};

/// The programs and the additional settings of an Argo CD installation.
#[derive(Debug, Default)]
pub struct ArgoCdOptions {
    pub argocd: PathBuf,
    pub redis: PathBuf,
    /// The programs that the repo server runs, such as `helm` and `kustomize`.
    pub renderers: Vec<PathBuf>,
    /// Flags of the repo server, separated by spaces.
    pub repo_server_flags: &'static str,
    /// Flags of the application controller, separated by spaces.
    pub controller_flags: &'static str,
    /// Environment variables of all components.
    pub environment: &'static [(&'static str, &'static str)],
    /// The secret of GitHub webhooks. If it is empty, Argo CD does not check signatures.
    pub webhook_secret: &'static str,
}

/// A running Argo CD in the namespace `argocd`. Dropping it stops its processes.
#[derive(Debug)]
pub struct ArgoCdInstallation {
    /// The URL of Argo CD's API server, which may still be starting.
    pub url: String,
    pub processes: Vec<Process>,
    pub home: Workdir,
}

impl ArgoCdInstallation {
    /// Starts Argo CD, whose cluster `https://kubernetes.default.svc` is `plane`.
    pub async fn start(plane: &ControlPlane, options: &ArgoCdOptions) -> Result<Self> {
        install(plane, options.webhook_secret).await?;
        let home = create_home(plane, &options.renderers)?;
        let (cache, repo, api) = (free_port()?, free_port()?, free_port()?);
        let mut command = Command::new(&options.redis);
        command.args(["--bind", "127.0.0.1", "--port", &cache.to_string(), "--save", ""]).current_dir(home.path());
        let mut processes = vec![Process::start("redis", home.path(), command)?.into_peer()];
        let listen = "--address 127.0.0.1 --metrics-address 127.0.0.1 --metrics-port 0";
        let (cache, repo_client) =
            (format!("--redis 127.0.0.1:{cache}"), format!("127.0.0.1:{repo} --repo-server-plaintext"));
        let ArgoCdOptions { repo_server_flags, controller_flags, .. } = options;
        // Nothing listens on port 1, which replaces the default addresses of the components that do not run.
        let components = [
            ("repo-server", format!("{listen} {cache} --port {repo} --disable-tls {repo_server_flags}")),
            (
                "server",
                format!(
                    "{listen} {cache} --port {api} --insecure --dex-server http://127.0.0.1:1 --repo-server {repo_client}"
                ),
            ),
            (
                "application-controller",
                format!(
                    "{cache} --metrics-port 0 --commit-server 127.0.0.1:1 --repo-server {repo_client} {controller_flags}"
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
            let mut command = isolated_command(&options.argocd, &home);
            command.envs(options.environment.iter().copied());
            command.env("ARGOCD_BINARY_NAME", &name).args(flags.split_whitespace());
            processes.push(Process::start(&name, home.path(), command)?.into_peer());
        }
        Ok(Self { url: format!("http://127.0.0.1:{api}"), processes, home })
    }
}

fn create_home(plane: &ControlPlane, renderers: &[PathBuf]) -> Result<Workdir> {
    let home = Workdir::new("argocd")?;
    for folder in ["bin", "tls", "ssh", "plugins", "tmp"] {
        fs::create_dir(home.join(folder))?;
    }
    for program in renderers {
        symlink(program, home.join("bin").join(program.file_name().context("a renderer's path has no file name")?))?;
    }
    let mut kubeconfig: Value = serde_json::from_slice(&fs::read(plane.kubeconfig())?)?;
    let context = kubeconfig.pointer_mut("/contexts/0/context").and_then(Value::as_object_mut);
    context.context("the kubeconfig has no context")?.insert("namespace".to_owned(), json!("argocd"));
    home.write("kubeconfig", kubeconfig.to_string())?;
    Ok(home)
}

fn isolated_command(argocd: &Path, home: &Workdir) -> Command {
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
async fn install(plane: &ControlPlane, webhook_secret: &str) -> Result<()> {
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
    let key =
        json!({"server.secretkey": "the signing key of this test's Argo CD", "webhook.github.secret": webhook_secret});
    objects
        .push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("argocd-secret"), "stringData": key}));
    objects.push(json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "local", "namespace": "argocd", "labels": {"argocd.argoproj.io/secret-type": "cluster"}},
        "stringData": {"name": "in-cluster", "server": "https://kubernetes.default.svc", "config": "{}"},
    }));
    plane.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).await?;
    wait_until(START_DEADLINE, "the kinds of Argo CD", async || {
        let kinds = "applications.argoproj.io,applicationsets.argoproj.io,appprojects.argoproj.io";
        plane.kubectl(&["get", kinds, "--namespace=argocd"]).await.map(|_| Some(()))
    })
    .await
}

//! Starts Argo CD with the settings that its high-availability guide advises for many Applications.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use kube::{Client, Config};
use serde_json::{Value, json};
use windlass_tests::{ArgoCdInstallation, ArgoCdOptions, ControlPlane, Tools, built};

use crate::{
    Arguments,
    product::{ApplicationApi, Control, Product, WEBHOOK_SECRET, wait_for_path},
};

/// Returns the version of an `argocd` binary, such as `v3.4.3`.
pub(crate) fn version(argocd: &Path) -> Result<String> {
    let output = Command::new(argocd).args(["version", "--client", "--short"]).output();
    let output = output.with_context(|| format!("failed to run {}; check --argocd", argocd.display()))?;
    let line = String::from_utf8_lossy(&output.stdout);
    let version = line.trim().strip_prefix("argocd: ").and_then(|version| version.split('+').next());
    version.map(str::to_owned).with_context(|| format!("{} is not Argo CD; check --argocd", argocd.display()))
}

/// Starts Argo CD, which stores its objects in `home`, and registers the clusters.
pub(crate) async fn start(arguments: &Arguments, home: &ControlPlane, planes: &[ControlPlane]) -> Result<Product> {
    let options = ArgoCdOptions {
        argocd: arguments.argocd.clone(),
        redis: arguments.redis.clone(),
        renderers: vec![if arguments.platform.is_some() {
            built("helm", "helm")?
        } else {
            Tools::locate()?.path("kustomize")?
        }],
        repo_server_flags: "",
        controller_flags: "--status-processors 50 --operation-processors 25 --kubectl-parallelism-limit 50",
        // Client-side rate limits must not be the reason for a slow result.
        environment: &[("ARGOCD_K8S_CLIENT_QPS", "500"), ("ARGOCD_K8S_CLIENT_BURST", "1000")],
        webhook_secret: WEBHOOK_SECRET,
    };
    let ArgoCdInstallation { url, processes, home: directory } = ArgoCdInstallation::start(home, &options).await?;
    for plane in planes {
        home.apply(&cluster_secret(plane)?.to_string()).await?;
    }
    let (api, webhooks) = (home.client(), Client::try_from(Config::new(url.parse()?))?);
    wait_for_path(&webhooks, "/healthz").await?;
    wait_for_path(&api, "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects/default").await?;
    let control = Control::Applications(ApplicationApi { api, webhooks });
    Ok(Product { name: "Argo CD", control, processes, _directory: directory })
}

fn cluster_secret(plane: &ControlPlane) -> Result<Value> {
    let kubeconfig: Value = serde_json::from_slice(&fs::read(plane.kubeconfig())?)?;
    let read = |pointer: &str| kubeconfig.pointer(pointer).with_context(|| format!("the kubeconfig lacks {pointer}"));
    let tls = json!({"caData": read("/clusters/0/cluster/certificate-authority-data")?});
    let config = json!({"bearerToken": read("/users/0/user/token")?, "tlsClientConfig": tls});
    let labels = json!({"argocd.argoproj.io/secret-type": "cluster"});
    Ok(json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": plane.name(), "namespace": "argocd", "labels": labels},
        "stringData": {"name": plane.name(), "server": plane.url(), "config": config.to_string()},
    }))
}

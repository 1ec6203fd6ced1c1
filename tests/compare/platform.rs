//! A second workload: public Helm charts, some with large CRDs and hooks, on one cluster.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitRepo, GitServer, wait_until};

use crate::{
    observer::STEP_TIMEOUT,
    product::{Control, Product},
    report::{compare, compare_memory},
    repository::{Change, generate_paths},
};

/// The charts, by their directory. Each gets the namespace that follows the two underscores.
const CHARTS: [&str; 15] = [
    "argoproj__argo-events",
    "argoproj__argocd-image-updater",
    "bitnami__memcached",
    "cilium__tetragon",
    "crossplane__crossplane",
    "dexidp__dex",
    "external-secrets__external-secrets",
    "falcosecurity__falco",
    "fluxcd__flagger",
    "grafana__promtail",
    "kubernetes-sigs__secrets-store-csi-driver",
    "oauth2-proxy__oauth2-proxy",
    "open-policy-agent__gatekeeper",
    "prometheus-community__prometheus-node-exporter",
    "vmware-tanzu__velero",
];
const NEW_VERSION: &str = "99.0.0";
const EDITED_IMAGE: &str = "registry.invalid/edited:1";
/// The time in which a product finds the new CRDs and renders the charts again. That work belongs to the installation.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(20);

/// The costs of one product's turn.
pub(crate) struct PlatformCosts {
    /// The CPU time of each step.
    steps: Vec<(String, Duration)>,
    anonymous_kib: u64,
    /// The peak resident memory of the last process, which is the agent of Windlass.
    last_peak_kib: u64,
}

/// Runs all steps with a product that deploys to `plane`, and then stops it.
pub(crate) async fn measure(
    mut product: Product,
    plane: &ControlPlane,
    charts: &Path,
    idle: Duration,
) -> Result<PlatformCosts> {
    let server = GitServer::temporary().await?;
    let git = create_repository(&server, charts)?;
    let Control::Applications(api) = &product.control else { bail!("{} does not deploy charts", product.name) };
    let mut steps = Vec::new();
    let mut before = product.wait_until_settled(0).await?;
    let mut finish = async |name: &str| {
        let cpu = product.wait_until_settled(CHARTS.len()).await?.saturating_sub(before);
        eprintln!("{}: {name}: CPU time {cpu:.2?}", product.name);
        steps.push((name.to_owned(), cpu));
        before = product.cpu_time()?;
        anyhow::Ok(())
    };
    for name in names() {
        api.create(application(name, git.url(), plane.name())).await?;
    }
    product.wait_until_settled(CHARTS.len()).await?;
    tokio::time::sleep(DISCOVERY_PERIOD).await;
    finish("install").await?;

    let values = json!({"podAnnotations": {"changed": "yes"}}).to_string();
    product.publish(&git, &commit(&git, vec![("dex/platform.yaml".to_owned(), values)])?).await?;
    wait_for_deployments(plane, 1, |it| it.contains(r#""changed":"yes""#)).await?;
    finish("one value changed").await?;

    let upgraded = names().map(|name| upgrade(&git, name)).collect::<Result<_>>()?;
    product.publish(&git, &commit(&git, upgraded)?).await?;
    wait_for_deployments(plane, 1, |it| it.contains(&format!(r#""dex-{NEW_VERSION}""#))).await?;
    finish("all charts upgraded").await?;

    let edits = edit_images(plane).await?;
    wait_for_deployments(plane, 0, |it| it.contains(EDITED_IMAGE)).await?;
    finish(&format!("{edits} manual edits healed")).await?;

    steps.push((format!("idle for {} s", idle.as_secs()), product.measure_idle(idle).await?));
    let last_peak_kib = product.processes.last().context("the product has no process")?.memory_kib()?.1;
    Ok(PlatformCosts { steps, anonymous_kib: product.anonymous_kib()?, last_peak_kib })
}

/// Returns the Markdown table of both turns.
pub(crate) fn report(version: &str, argocd: &PlatformCosts, windlass: &PlatformCosts) -> String {
    let mut lines = vec![
        format!("Argo CD {version} and Windlass, with {} charts on one cluster\n", CHARTS.len()),
        "| step | measurement | Argo CD | Windlass | ratio |\n|---|---|--:|--:|--:|".to_owned(),
    ];
    let steps = argocd.steps.iter().zip(&windlass.steps);
    lines.extend(
        steps.map(|((name, theirs), (_, ours))| format!("| {name} | CPU time | {} |", compare(*theirs, *ours))),
    );
    let memory = compare_memory(argocd.anonymous_kib, windlass.anonymous_kib);
    lines.push(format!("| at the end | anonymous memory | {memory} |"));
    lines.push(format!("\nThe agent's resident memory peaked at {} MiB.", windlass.last_peak_kib >> 10));
    lines.join("\n")
}

fn names() -> impl Iterator<Item = &'static str> {
    CHARTS.into_iter().filter_map(|directory| directory.rsplit("__").next())
}

fn create_repository(server: &GitServer, charts: &Path) -> Result<GitRepo> {
    let git = server.create("platform")?;
    for (directory, name) in CHARTS.into_iter().zip(names()) {
        git.copy_from(&charts.join(directory).join("chart"), name).context("check --platform")?;
        // No Pod runs, so nothing could answer an admission webhook or provide a backup location.
        let values = match name {
            "gatekeeper" => json!({"disableValidatingWebhook": true, "disableMutation": true}),
            "velero" => json!({"backupsEnabled": false, "snapshotsEnabled": false}),
            _ => json!({}),
        };
        git.write(&format!("{name}/platform.yaml"), &values.to_string())?;
    }
    git.commit_and_push("Add the charts")?;
    Ok(git)
}

fn application(name: &str, url: &str, cluster: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": name, "namespace": "argocd", "annotations": generate_paths(".")},
        "spec": {
            "project": "default", "destination": {"name": cluster, "namespace": name},
            "source": {"repoURL": url, "targetRevision": "main", "path": name, "helm": {"valueFiles": ["platform.yaml"]}},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]},
        },
    })
}

/// Returns the path and the text of a chart's `Chart.yaml` with new versions, which change its labels and most of its images.
fn upgrade(git: &GitRepo, name: &str) -> Result<(String, String)> {
    let path = format!("{name}/Chart.yaml");
    let line = |line: &str| match line.split_once(':') {
        Some((key @ ("version" | "appVersion"), _)) => format!("{key}: {NEW_VERSION}\n"),
        _ => format!("{line}\n"),
    };
    let text = fs::read_to_string(git.path().join(&path))?.lines().map(line).collect();
    Ok((path, text))
}

fn commit(git: &GitRepo, files: Vec<(String, String)>) -> Result<Change> {
    let before = git.head()?;
    files.iter().try_for_each(|(path, text)| git.write(path, text))?;
    let files = files.into_iter().map(|(path, _)| path).collect();
    Ok(Change { before, after: git.commit("Change the charts")?, files, value: String::new() })
}

/// Changes the image of every Deployment, and returns their number.
async fn edit_images(plane: &ControlPlane) -> Result<usize> {
    let all = Api::<Deployment>::all(plane.client()).list(&ListParams::default()).await?;
    for deployment in &all {
        let pod = deployment.spec.template.spec.as_ref();
        let container = pod.and_then(|pod| pod.containers.first()).context("a Deployment has no container")?;
        let containers = json!([{"name": container.name, "image": EDITED_IMAGE}]);
        let patch = Patch::Strategic(json!({"spec": {"template": {"spec": {"containers": containers}}}}));
        let api = Api::<Deployment>::namespaced(plane.client(), &deployment.namespace().unwrap_or_default());
        api.patch(&deployment.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(all.items.len())
}

/// Waits until the JSON of exactly `count` Deployments matches.
async fn wait_for_deployments(plane: &ControlPlane, count: usize, matches: impl Fn(&str) -> bool) -> Result<()> {
    wait_until(STEP_TIMEOUT, "the Deployments", async || {
        // Frequent list requests would slow the API server down.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let all = Api::<Deployment>::all(plane.client()).list(&ListParams::default()).await?;
        let found = all.iter().filter(|it| matches(&json!(it).to_string())).count();
        ensure!(found == count, "{found} Deployments match, and {count} should");
        Ok(Some(()))
    })
    .await
}

//! A second workload: public Helm charts, some with large CRDs and hooks, on one cluster.

use std::{
    fs,
    path::Path,
    slice,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::json;
use windlass_tests::{ControlPlane, GitRepo, GitServer, wait_until};

use crate::{
    observer::STEP_TIMEOUT,
    product::{Control, Product},
    report::{Cost, compare, compare_memory},
    repository::{Change, application},
    rounds::{ROUNDS_MAX, Rounds},
    status::ExpectedStatus,
    steps::Turn,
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
const EDITED_IMAGE: &str = "registry.invalid/edited:1";
/// The time in which a product finds the new CRDs and renders the charts again. That work belongs to the installation.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(20);

/// The costs of one product's turn.
pub(crate) struct PlatformCosts {
    steps: Vec<(String, Cost)>,
    idle: Duration,
    idle_cpu: Duration,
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
    let steps = Box::pin(measure_steps(&product, plane, &git)).await?;
    let idle_cpu = product.measure_idle(idle).await?;
    let last_peak_kib = product.processes.last().context("the product has no process")?.memory_kib()?.1;
    Ok(PlatformCosts { steps, idle, idle_cpu, anonymous_kib: product.anonymous_kib()?, last_peak_kib })
}

/// Runs the active steps. No watch sees every kind of the charts, so each step returns its start as the time of its last write.
async fn measure_steps(product: &Product, plane: &ControlPlane, git: &GitRepo) -> Result<Vec<(String, Cost)>> {
    let Control::Applications(api) = &product.control else { bail!("{} does not deploy charts", product.name) };
    product.wait_until_settled(0).await?;
    let (all, dex) = (Vec::from_iter(names().map(str::to_owned)), ["dex".to_owned()]);
    let turn = Turn::start(product, slice::from_ref(plane), CHARTS.len());
    let step = async {
        let begun = Instant::now();
        for name in names() {
            let mut object = application(name, git.url(), plane.name());
            json_patch::merge(&mut object, &json!({"spec": {"source": {"helm": {"valueFiles": ["platform.yaml"]}}}}));
            api.create(object).await?;
        }
        product.wait_until_settled(CHARTS.len()).await?;
        tokio::time::sleep(DISCOVERY_PERIOD).await;
        Ok(begun)
    };
    let install = turn.measure("install", &ExpectedStatus { applications: &all, commit: None }, step).await?;

    let publish = async |name: &str, applications: &[String], files: Vec<(String, String)>, text: &str| {
        let change = Change::commit(git, files, text)?;
        let step = async {
            let begun = Instant::now();
            product.publish(git, &change).await?;
            wait_for_deployments(plane, 1, |it| it.contains(&change.value)).await?;
            Ok(begun)
        };
        turn.measure(name, &ExpectedStatus { applications, commit: Some(&change.after) }, step).await
    };
    let mut value = Rounds::new(1..=ROUNDS_MAX);
    while let Some(round) = value.next_round() {
        let text = format!("changed-{round}");
        let files = vec![("dex/platform.yaml".to_owned(), json!({"podAnnotations": {"changed": text}}).to_string())];
        value.record(publish("one value changed", &dex, files, &text).await?);
    }
    let mut upgrades = Rounds::new(1..=ROUNDS_MAX);
    while let Some(round) = upgrades.next_round() {
        let version = format!("99.0.{round}");
        let files = names().map(|name| upgrade(git, name, &version)).collect::<Result<_>>()?;
        upgrades.record(publish("all charts upgraded", &all, files, &format!(r#""dex-{version}""#)).await?);
    }

    // This step is not repeated, because a product delays the second self-heal of an object.
    let mut edits = 0;
    let step = async {
        let begun = Instant::now();
        edits = edit_images(plane).await?;
        wait_for_deployments(plane, 0, |it| it.contains(EDITED_IMAGE)).await?;
        Ok(begun)
    };
    let healing =
        turn.measure("manual edits healed", &ExpectedStatus { applications: &all, commit: None }, step).await?;
    Ok(vec![
        ("install".to_owned(), install),
        ("one value changed".to_owned(), value.mean()),
        ("all charts upgraded".to_owned(), upgrades.mean()),
        (format!("{edits} manual edits healed"), healing),
    ])
}

/// Returns the Markdown table of both turns.
pub(crate) fn report(version: &str, argocd: &PlatformCosts, windlass: &PlatformCosts) -> String {
    let mut lines = vec![
        format!("Argo CD {version} and Windlass, with {} charts on one cluster\n", CHARTS.len()),
        "| step | measurement | Argo CD | Windlass | ratio |\n|---|---|--:|--:|--:|".to_owned(),
    ];
    for ((name, theirs), (_, ours)) in argocd.steps.iter().zip(&windlass.steps) {
        lines.push(format!("| {name} | time until the status | {} |", compare(theirs.status, ours.status)));
        lines.push(format!("| {name} | CPU time | {} |", compare(theirs.cpu, ours.cpu)));
    }
    let idle = compare(argocd.idle_cpu, windlass.idle_cpu);
    lines.push(format!("| idle for {} s | CPU time | {idle} |", argocd.idle.as_secs()));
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

/// Returns the path and the text of a chart's `Chart.yaml` with new versions, which change its labels and most of its images.
fn upgrade(git: &GitRepo, name: &str, version: &str) -> Result<(String, String)> {
    let path = format!("{name}/Chart.yaml");
    let line = |line: &str| match line.split_once(':') {
        Some((key @ ("version" | "appVersion"), _)) => format!("{key}: {version}\n"),
        _ => format!("{line}\n"),
    };
    let text = fs::read_to_string(git.path().join(&path))?.lines().map(line).collect();
    Ok((path, text))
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

//! The workloads of the commands that need no hub.

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{
    Workload,
    inputs::{self, components, documents},
    run::{Operation::Cli, WorkloadRun},
};

const URL: &str = "https://git.example.com/fleet.git";

pub(super) const WORKLOADS: &[Workload] = &[
    Workload { rows: &["migrate check"], size: (800, "Applications"), agents: 0, run: |run| Box::pin(migration(run)) },
    Workload {
        rows: &["render, one image entry per Deployment", "lint, one image entry per Deployment"],
        size: (300, "resources"),
        agents: 0,
        run: |run| Box::pin(images(run)),
    },
    Workload { rows: &["render, Helm"], size: (300, "resources"), agents: 0, run: |run| Box::pin(chart(run)) },
    Workload { rows: &["lint"], size: (100, "overlays"), agents: 0, run: |run| Box::pin(overlays(run)) },
    Workload { rows: &["appset generate"], size: (100, "clusters"), agents: 0, run: |run| Box::pin(generation(run)) },
];

/// Leaves the hub out of the measurement, and returns `count` names and the last of them.
fn prepare(run: &mut WorkloadRun, count: usize) -> Result<(Vec<String>, String)> {
    run.is_offline = true;
    let names = inputs::names(&mut run.random, count);
    let last = names.last().context("the input is empty")?.clone();
    Ok((names, last))
}

async fn migration(run: &mut WorkloadRun) -> Result<()> {
    let (names, _) = prepare(run, run.size)?;
    run.save("export.yaml", &documents(inputs::applications(&names, (URL, "web"))))?;
    run.read("migrate check", Cli("migrate check export.yaml"), &format!("needs action: {}", names.len())).await
}

async fn images(run: &mut WorkloadRun) -> Result<()> {
    let (names, last) = prepare(run, run.size.div_ceil(3))?;
    let images: String = names.iter().map(|name| format!("- {{name: {name}, newTag: v2}}\n")).collect();
    run.save("input/all.yaml", &components(&names, "v1"))?;
    run.save("input/kustomization.yaml", &format!("resources: [all.yaml]\nimages:\n{images}"))?;
    run.read("render, one image entry per Deployment", Cli("render input"), &format!("{last}:v2")).await?;
    run.read("lint, one image entry per Deployment", Cli("lint input --root input"), "2 files").await
}

async fn chart(run: &mut WorkloadRun) -> Result<()> {
    let (names, last) = prepare(run, run.size.div_ceil(3))?;
    let template = components(&["NAME".to_owned()], "v1").replace("NAME", "{{ . }}");
    run.save("input/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}")?;
    run.save("input/values.yaml", &json!({"names": names}).to_string())?;
    run.save("input/templates/all.yaml", &format!("{{{{ range .Values.names }}}}\n{template}{{{{ end }}}}\n"))?;
    run.save("shop.yaml", &documents([inputs::application("shop", (URL, "input"), "east")]))?;
    run.read("render, Helm", Cli("render --app shop.yaml --repo ."), &format!("{last}:v1")).await
}

async fn overlays(run: &mut WorkloadRun) -> Result<()> {
    let (names, _) = prepare(run, run.size)?;
    run.save("input/base/all.yaml", &components(&["web".to_owned()], "v1"))?;
    run.save("input/base/kustomization.yaml", "resources: [all.yaml]\n")?;
    for name in &names {
        let overlay = format!("resources: [../base]\nnamespace: {name}\nimages: [{{name: web, newTag: {name}}}]\n");
        run.save(&format!("input/{name}/kustomization.yaml"), &overlay)?;
    }
    run.read("lint", Cli("lint input --root input"), &format!("{} files", names.len() + 2)).await
}

async fn generation(run: &mut WorkloadRun) -> Result<()> {
    let (names, last) = prepare(run, run.size)?;
    let cluster = |name| json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
    run.save("clusters.yaml", &documents(names.iter().map(cluster)))?;
    let set =
        inputs::application_set(&json!({"clusters": {}}), &inputs::application("{{name}}", (URL, "web"), "{{name}}"));
    run.save("set.yaml", &documents([set]))?;
    run.read("appset generate", Cli("appset generate set.yaml --clusters clusters.yaml"), &last).await
}

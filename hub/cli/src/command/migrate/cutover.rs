//! `migrate cutover` and `migrate revert`: switch clusters between observe mode and normal operation.
//!
//! Both commands check every selected cluster before they change any, and only read Argo CD.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};
use windlass_formats::{command, percent};
use windlass_migrate::{
    argo_cd::ArgoCd,
    readiness::{ClusterView, Controllers, is_observing},
};
use windlass_model::{
    application::is_operating,
    manifest,
    resource::{ClusterMode, Kind, SECRET_TYPE_LABEL, SETTINGS_CONFIG_MAP},
};

use super::{live::ArgoCdFlags, selection::ClusterSelection};
use crate::{
    args::Global,
    client::{Client, Query, path},
    failure::Failure,
    output::{Output, clean},
    view,
};

/// The time within which the agents must confirm their new mode.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct Cutover {
    #[command(flatten)]
    clusters: ClusterSelection,
    /// Cut over although Windlass will then sync Applications or restart Pods, or its Applications differ from Argo CD's
    #[arg(long)]
    allow_differences: bool,
    /// Cut over although an agent may lack the permission to change some resources
    #[arg(long)]
    allow_restricted_agents: bool,
    /// Run the checks without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    argo: ArgoCdFlags,
}

#[derive(Args, Debug)]
pub(crate) struct Revert {
    #[command(flatten)]
    clusters: ClusterSelection,
}

pub(super) async fn cut_over(global: &Global, options: &Cutover, output: &mut Output) -> Result<()> {
    require_selection(&options.clusters)?;
    let client = options.argo.connect(global).await?;
    let argo = Box::pin(read_argo_cd(&client, options.argo.namespace())).await;
    let argo = argo.with_context(|| format!("cannot read Argo CD from the cluster at {}", client.server()))?;
    // The hub is read last, so that its statuses include everything that Argo CD has applied.
    let hub = Client::new(global).await?.strict();
    let fleet = options.clusters.read_fleet(&hub).await?;
    let (on_hub, in_argo) = (fleet.by_cluster(&fleet.applications), argo.by_cluster(&fleet));
    let paused = argo.paused_clusters(&fleet);
    let (mut ready, mut problems) = (Vec::new(), Vec::new());
    for (name, cluster) in &fleet.clusters {
        let view = ClusterView {
            cluster,
            on_hub: on_hub.get(name).map(Vec::as_slice).unwrap_or_default(),
            in_argo: in_argo.get(name).map(Vec::as_slice).unwrap_or_default(),
            is_paused_in_argo: paused.get(name) == Some(&true),
            controllers: argo.controllers,
        };
        if ClusterMode::of_cluster(cluster) == ClusterMode::Manage {
            output.line(format!("cluster {name} is already managed by Windlass"))?;
            problems.extend(view.reconciliation_by_argo_cd().map(|problem| format!("cluster {name}: {problem}")));
            continue;
        }
        let mut found = view.obstacles();
        found.extend(view.missing_permissions().filter(|_| !options.allow_restricted_agents));
        if options.allow_differences {
            view.differences()
                .iter()
                .for_each(|it| output.print_message(clean(&format!("warning: cluster {name}: {it}"))));
        } else {
            found.extend(view.differences());
        }
        if view.is_paused_in_argo && argo.controllers == Controllers::Unknown {
            output.print_message(format!(
                "warning: cluster {name}: Argo CD's version is unknown, and versions before 3.4 ignore skip-reconcile on a cluster Secret"
            ));
        }
        problems.extend(found.into_iter().map(|problem| format!("cluster {name}: {problem}")));
        ready.push(name.as_str());
    }
    refuse(&problems, output)?;
    if options.dry_run {
        return ready.iter().try_for_each(|name| output.line(format!("cluster {name} is ready for the cutover")));
    }
    switch(&hub, &ready, ClusterMode::Manage, output).await
}

pub(super) async fn revert(global: &Global, options: &Revert, output: &mut Output) -> Result<()> {
    require_selection(&options.clusters)?;
    let hub = Client::new(global).await?.strict();
    let fleet = options.clusters.read_fleet(&hub).await?;
    let mut problems = Vec::new();
    for (name, applications) in fleet.by_cluster(&fleet.applications) {
        // An agent that stops in the middle of a sync could no longer remove its finalizers from the hooks.
        if fleet.clusters.get(&name).is_some_and(|cluster| ClusterMode::of_cluster(cluster) == ClusterMode::Manage) {
            let busy = applications.into_iter().filter(|it| is_operating(it)).map(view::qualified);
            problems.extend(busy.map(|it| {
                format!(
                    "cluster {name}: {it} is syncing; wait, or run `{}`",
                    command!("windlass app terminate-op {}", it)
                )
            }));
        }
    }
    refuse(&problems, output)?;
    let names: Vec<&str> = fleet.clusters.keys().map(String::as_str).collect();
    switch(&hub, &names, ClusterMode::Observe, output).await
}

fn require_selection(selection: &ClusterSelection) -> Result<()> {
    if selection.is_empty() {
        return Err(Failure::usage("no cluster is selected: pass the name of a cluster, or --selector").into());
    }
    Ok(())
}

fn refuse(problems: &[String], output: &mut Output) -> Result<()> {
    problems.iter().try_for_each(|problem| output.line(clean(problem)))?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new("no cluster was changed: resolve these problems first").into())
    }
}

/// Sets the mode of the clusters, and waits until their agents have confirmed it.
async fn switch(hub: &Client, names: &[&str], mode: ClusterMode, output: &mut Output) -> Result<()> {
    for &name in names {
        let patched = hub.patch(&path(Kind::Cluster, None, Some(name)), &json!({"spec": {"mode": mode}})).await;
        patched.with_context(|| format!("cannot set the mode of cluster {name}; repeat the command to continue"))?;
    }
    let observes = mode == ClusterMode::Observe;
    let result = if observes { "is only observed; Argo CD can take it back" } else { "is now managed by Windlass" };
    let (mut waiting, deadline) = (names.to_vec(), Instant::now() + CONFIRMATION_TIMEOUT);
    while !waiting.is_empty() {
        if Instant::now() >= deadline {
            let (mode, names) = (mode.as_str(), waiting.join(", "));
            let message = format!(
                "the mode is set to {mode}, but the agents of these clusters have not confirmed it and keep their old mode: \
                 {names}. Check them with `windlass cluster list`"
            );
            return Err(Failure::new(message).into());
        }
        sleep(POLL_INTERVAL).await;
        for cluster in hub.list(Kind::Cluster, None, &Query::default()).await? {
            let name = manifest::name(&cluster);
            if waiting.contains(&name) && is_observing(&cluster) == observes {
                waiting.retain(|known| *known != name);
                output.line(format!("cluster {name} {result}"))?;
            }
        }
    }
    Ok(())
}

async fn read_argo_cd(client: &Client, namespace: &str) -> Result<ArgoCd> {
    // In the wrong cluster or namespace, nothing would seem to write.
    let settings = client.find(&path(Kind::ConfigMap, Some(namespace), Some(SETTINGS_CONFIG_MAP))).await?;
    settings.with_context(|| {
            format!("the namespace {namespace} has no ConfigMap {SETTINGS_CONFIG_MAP}: check --argocd-kube-context and --argocd-namespace")
        })?;
    let mut workloads = Vec::new();
    for plural in ["statefulsets", "deployments"] {
        let list = client.get(&format!("/apis/apps/v1/namespaces/{}/{plural}", percent::encode(namespace))).await?;
        workloads.extend(view::items(&list, &["items"]).cloned());
    }
    let labelled = Query { selector: Some(format!("{SECRET_TYPE_LABEL}=cluster")) };
    Ok(ArgoCd {
        cluster_secrets: client.list(Kind::Secret, Some(namespace), &labelled).await?,
        applications: client.list(Kind::Application, None, &Query::default()).await?,
        controllers: Controllers::of(&workloads),
    })
}

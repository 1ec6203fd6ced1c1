//! The steps of an import that make a hub behave like the Argo CD installation that the objects come from.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use serde_json::{Value, json};
use windlass_decide::settings::{CASCADE_SETTING, kind_of};
use windlass_formats::json;
use windlass_hub_core::app_of_apps::{TRUSTED_PROJECTS, trusted_in};
use windlass_model::{
    application::is_skipped,
    manifest,
    resource::{IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind, SETTINGS_CONFIG_MAP, SKIP_RECONCILE_ANNOTATION},
    views::ClusterRef,
};

use super::{Importer, added, note};
use crate::{
    client::{Query, path},
    command::migrate::{
        findings::{self, Support},
        installation::Installation,
    },
    manifest::Manifest,
    output::{Output, clean},
};

/// The time for which the import waits after the hub has last created a Cluster from a Secret.
const CLUSTER_WAIT: Duration = Duration::from_secs(15);
const CLUSTER_POLL: Duration = Duration::from_millis(200);

/// Adds the Cluster and the settings that Argo CD has implicitly.
pub(super) async fn add_hub_objects(
    importer: &Importer<'_>,
    installation: &Installation,
    manifests: &mut Vec<Manifest>,
    output: &mut Output,
) -> Result<()> {
    let (client, namespace) = (importer.client, importer.namespace.as_str());
    if let Some(theirs) = installation.namespace.as_deref().filter(|theirs| *theirs != namespace) {
        output.print_message(format!(
            "Warning: the objects of Argo CD's namespace {theirs} are imported into {namespace}, but manifests in Git \
             may still name {theirs}. To keep them working, import into a new hub with the control namespace {theirs}"
        ));
    }
    let in_cluster = path(Kind::Cluster, None, Some(IN_CLUSTER_NAME));
    if installation.has_implicit_in_cluster() && client.find(&in_cluster).await?.is_none() {
        manifests.push(added(json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": IN_CLUSTER_NAME}, "spec": {},
        })));
    }
    let needing_trust = installation.projects_to_trust();
    for project in needing_trust.intersection(&importer.revoked) {
        output.print_message(format!(
            "Warning: the project {0} stays untrusted, so its Applications cannot manage projects or settings; to allow \
             that again, run `windlass proj trust {0}`",
            clean(project)
        ));
    }
    let trusted = &needing_trust - &importer.revoked;
    let is_settings = |it: &Manifest| {
        kind_of(&it.object) == Some(Kind::ConfigMap)
            && manifest::name(&it.object) == SETTINGS_CONFIG_MAP
            && manifest::namespace(&it.object).is_empty()
    };
    if !manifests.iter().any(is_settings) && trusted.is_empty() {
        return Ok(());
    }
    let live = client.find(&path(Kind::ConfigMap, Some(namespace), Some(SETTINGS_CONFIG_MAP))).await?;
    let live = live
        .unwrap_or_else(|| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": SETTINGS_CONFIG_MAP}}));
    let position = manifests.iter().position(is_settings);
    let mut settings = position.map_or_else(|| added(live.clone()), |position| manifests.remove(position));
    add_hub_settings(&mut settings.object, &live, &trusted);
    manifests.push(settings);
    for project in trusted {
        output.print_message(format!(
            "the project {0} is trusted to manage projects and settings, as its Applications do in Argo CD; undo this \
             with `windlass proj untrust {0}`{1}",
            clean(&project),
            note(importer.options.dry_run)
        ));
    }
    Ok(())
}

/// Adds the hub's own keys to Argo CD's `argocd-cm`: those that `live` has, and those that the import sets.
fn add_hub_settings(settings: &mut Value, live: &Value, trusted: &BTreeSet<String>) {
    for (key, value) in live.get("data").and_then(Value::as_object).into_iter().flatten() {
        if key.starts_with("windlass.") && json::at(settings, &["data", key]).is_none() {
            json::set(settings, &["data", key], value.clone());
        }
    }
    if json::at(settings, &["data", CASCADE_SETTING]).is_none() {
        json::set(settings, &["data", CASCADE_SETTING], json!("true"));
    }
    let listed = json::text(settings, &["data", TRUSTED_PROJECTS]);
    let all: BTreeSet<String> =
        trusted_in(listed).into_iter().map(str::to_owned).chain(trusted.iter().cloned()).collect();
    if !all.is_empty() {
        json::set(settings, &["data", TRUSTED_PROJECTS], json!(Vec::from_iter(all).join(",")));
    }
}

/// Removes `skip-reconcile` from the objects that the hub already has without it. A cutover stops Argo CD with that
/// annotation, so a copy would leave the cluster to neither system.
pub(super) async fn keep_reconciling(importer: &Importer<'_>, manifests: &mut [Manifest]) -> Result<()> {
    for Manifest { object, .. } in manifests {
        let Some(kind) = kind_of(object).filter(|_| is_skipped(object)) else { continue };
        let address = path(kind, Some(manifest::namespace(object)), Some(manifest::name(object)));
        if importer.client.find(&address).await?.is_some_and(|live| !is_skipped(&live)) {
            json::remove(object, &["metadata", "annotations", SKIP_RECONCILE_ANNOTATION]);
        }
    }
    Ok(())
}

/// Waits until each cluster Secret has its Cluster, and sets observe mode if it was requested. Returns whether that has
/// succeeded for all clusters.
pub(super) async fn prepare_clusters(
    importer: &mut Importer<'_>,
    installation: &Installation,
    output: &mut Output,
) -> Result<bool> {
    let secrets = installation.clusters();
    let mut pending: BTreeSet<&str> = secrets.iter().map(|secret| secret.server.trim_end_matches('/')).collect();
    let mut names: BTreeSet<String> =
        installation.of_kind(Kind::Cluster).map(|it| manifest::name(it).to_owned()).collect();
    if installation.is_argo_cd() && installation.has_implicit_in_cluster() {
        names.insert(IN_CLUSTER_NAME.to_owned());
    }
    let mut last_progress = tokio::time::Instant::now();
    while !pending.is_empty() && last_progress.elapsed() < CLUSTER_WAIT {
        tokio::time::sleep(CLUSTER_POLL).await;
        for cluster in importer.client.list(Kind::Cluster, None, &Query::default()).await? {
            let own = (manifest::name(&cluster) == IN_CLUSTER_NAME).then_some(IN_CLUSTER_SERVER);
            for server in ClusterRef::new(&cluster).spec().servers().into_iter().chain(own) {
                if pending.remove(server.trim_end_matches('/')) {
                    names.insert(manifest::name(&cluster).to_owned());
                    last_progress = tokio::time::Instant::now();
                }
            }
        }
    }
    let failed_before = importer.failures.len();
    importer.failures.extend(pending.iter().map(|server| {
        format!("the hub created no Cluster for {server}: see the warning about its Secret, and repeat the import")
    }));
    for name in names.iter().filter(|_| importer.options.observe) {
        let address = path(Kind::Cluster, None, Some(name));
        match importer.client.patch_without_response(&address, &json!({"spec": {"mode": "Observe"}})).await {
            Ok(()) => output.line(format!("windlass.io/Cluster {name} is in observe mode"))?,
            Err(error) => importer.failures.push(format!("cannot put the Cluster {name} into observe mode: {error}")),
        }
    }
    Ok(importer.failures.len() == failed_before)
}

/// Prints what the user still has to do. Objects with the same finding share one warning.
pub(super) fn print_findings(installation: &Installation, output: &mut Output) {
    let reports = findings::assess(installation);
    let mut by_message: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for report in &reports {
        for finding in report.findings.iter().filter(|it| it.result != Support::Works && !it.is_reported_by_hub) {
            by_message.entry(&finding.message).or_default().push(format!("{} {}", report.kind, report.name));
        }
    }
    for (message, objects) in by_message {
        let Some((first, others)) = objects.split_first() else { continue };
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        output.print_message(clean(&format!("Warning: {first}{others}: {message}")));
    }
}

//! `migrate compare`: lists the Applications whose manifests or status differ between a running Argo CD and the hub.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, anyhow};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use windlass_engine::Customizations;
use windlass_formats::{json, percent};
use windlass_interpreter::Scripts;
use windlass_migrate::differences;
use windlass_model::{
    manifest,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use super::selection::ClusterSelection;
use crate::{
    args::Global,
    client::{ApiError, Client, path, read_pem, server_url},
    failure::Failure,
    output::{Document, Output, clean},
    view,
};

/// The number of Applications that are compared at the same time. Argo CD may have to render each of them.
const PARALLEL_COMPARISONS: usize = 8;
const DIFFERENT: u8 = 1;
const NOT_COMPARED: u8 = 20;

#[derive(Args, Debug)]
pub(crate) struct Compare {
    #[command(flatten)]
    clusters: ClusterSelection,
    /// URL of Argo CD's API server
    #[arg(long, value_name = "URL", help_heading = "Argo CD")]
    argocd_server: String,
    /// Argo CD token that may get all Applications
    #[arg(long, env = "WINDLASS_ARGOCD_TOKEN", hide_env_values = true, value_name = "TOKEN", help_heading = "Argo CD")]
    argocd_token: String,
    /// PEM file with the CA of Argo CD's certificate
    #[arg(long, value_name = "FILE", help_heading = "Argo CD")]
    argocd_ca_file: Option<PathBuf>,
    /// Do not verify Argo CD's certificate
    #[arg(long, conflicts_with = "argocd_ca_file", help_heading = "Argo CD")]
    argocd_insecure: bool,
    /// Print the differences as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

/// The Applications with one name in Argo CD and on the hub.
#[derive(Clone, Copy, Default)]
struct Counterparts<'a> {
    argo: Option<&'a Value>,
    hub: Option<&'a Value>,
}

pub(super) async fn run(global: &Global, options: &Compare, output: &mut Output) -> Result<()> {
    let found = Box::pin(compare_all(global, options)).await;
    let mut found = found.map_err(|error| Failure::with_code(NOT_COMPARED, format!("{error:#}")))?;
    let total = found.len();
    found.retain(|_, differences| !differences.is_empty());
    if let Some(format) = options.output {
        output.document(format, &json!({"compared": total, "differences": found}))?;
    } else {
        for (name, differences) in &found {
            output.line(clean(name))?;
            differences.iter().try_for_each(|difference| output.line(format!("  {}", clean(difference))))?;
        }
        output.line(format!("{} of {total} Applications differ", found.len()))?;
    }
    if found.is_empty() { Ok(()) } else { Err(Failure::quiet(DIFFERENT).into()) }
}

/// Returns the differences of every selected Application, by its qualified name.
async fn compare_all(global: &Global, options: &Compare) -> Result<BTreeMap<String, Vec<String>>> {
    let (hub, argo) = (Client::new(global).await?.strict(), options.connect(global).await?);
    let fleet = options.clusters.read_fleet(&hub).await?;
    let listed =
        argo.get("/api/v1/applications").await.map_err(describe).context("cannot list Argo CD's Applications")?;
    let mut pairs: BTreeMap<String, Counterparts<'_>> = BTreeMap::new();
    for application in view::items(&listed, &["items"]) {
        pairs.entry(view::qualified(application)).or_default().argo = Some(application);
    }
    for application in &fleet.applications {
        pairs.entry(view::qualified(application)).or_default().hub = Some(application);
    }
    let is_selected =
        |application: &Value| fleet.cluster_of(application).is_some_and(|it| fleet.clusters.contains_key(&it));
    pairs.retain(|_, pair| options.clusters.is_empty() || pair.argo.into_iter().chain(pair.hub).any(is_selected));
    let settings = match hub.find(&hub.control_path(Kind::ConfigMap, Some(SETTINGS_CONFIG_MAP)).await?).await {
        Err(error) if error.is_forbidden() => None,
        found => found?.and_then(|mut it| serde_json::from_value(json::remove(&mut it, &["data"])?).ok()),
    };
    let settings = Scripts::new(Arc::new(Customizations::new(&settings.unwrap_or_default())), Arc::default());
    let comparisons: Vec<_> =
        pairs.into_iter().map(|(name, pair)| compare(&argo, &hub, &settings, name, pair)).collect();
    Ok(stream::iter(comparisons).buffer_unordered(PARALLEL_COMPARISONS).collect().await)
}

async fn compare(
    argo: &Client,
    hub: &Client,
    settings: &Scripts,
    name: String,
    pair: Counterparts<'_>,
) -> (String, Vec<String>) {
    let (theirs, ours) = match (pair.argo, pair.hub) {
        (Some(theirs), Some(ours)) => (theirs, ours),
        (Some(_), None) => return (name, vec!["the Application exists only in Argo CD".to_owned()]),
        (None, _) => return (name, vec!["the Application exists only in Windlass".to_owned()]),
    };
    let our_sync = view::sync_status(if differences::settles_unknown_status(theirs, ours) { theirs } else { ours });
    let statuses =
        [("sync status", view::sync_status(theirs), our_sync), ("health", view::health(theirs), view::health(ours))];
    let differing = statuses.into_iter().filter(|(_, theirs, ours)| theirs != ours);
    let mut found: Vec<String> =
        differing.map(|(what, theirs, ours)| format!("{what}: {theirs} in Argo CD, {ours} in Windlass")).collect();
    if let Some(line) = found.first_mut().filter(|_| view::sync_status(theirs) != our_sync) {
        *line = format!("{line}, because {}", differences::sync_reason(theirs, ours));
    }
    match Box::pin(manifests(argo, hub, ours)).await {
        Ok((rendered_by_argo, rendered)) => found.extend(differences::of_manifests(
            ours,
            settings.customizations(),
            settings,
            rendered_by_argo,
            rendered,
        )),
        Err(error) => found.push(format!("the manifests were not compared: {error:#}")),
    }
    (name, found)
}

/// Returns the manifests of Argo CD and those of the hub.
async fn manifests(argo: &Client, hub: &Client, application: &Value) -> Result<(Vec<Value>, Vec<Value>)> {
    let (namespace, name) = (manifest::namespace(application), manifest::name(application));
    let address =
        format!("/api/v1/applications/{}/manifests?appNamespace={}", percent::encode(name), percent::encode(namespace));
    let theirs = argo.get(&address).await.map_err(describe).context("Argo CD")?;
    let theirs =
        view::items(&theirs, &["manifests"]).map(|text| serde_json::from_str(text.as_str().unwrap_or_default()));
    let theirs = theirs.collect::<Result<Vec<Value>, _>>().context("Argo CD returned a manifest that is not JSON")?;
    let ours = hub.get(&format!("{}/manifests", path(Kind::Application, Some(namespace), Some(name)))).await;
    Ok((theirs, view::items(&ours.context("Windlass")?, &["items"]).cloned().collect()))
}

impl Compare {
    async fn connect(&self, global: &Global) -> Result<Client> {
        // Argo CD listens on the standard port, unlike a hub.
        let text = self.argocd_server.trim();
        let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
        server_url(&url)
            .map_err(|_| anyhow!("invalid --argocd-server {text:?}: use https://HOST or https://HOST:PORT"))?;
        let mut cluster =
            json!({"server": url.trim_end_matches('/'), "insecure-skip-tls-verify": self.argocd_insecure});
        if let Some(file) = &self.argocd_ca_file {
            json::set(&mut cluster, &["certificate-authority-data"], json!(STANDARD.encode(read_pem(file)?)));
        }
        let user = json!({"token": self.argocd_token.trim()});
        Box::pin(Client::from_kubeconfig_entries(&cluster, &user, &[], global.request_timeout)).await
    }
}

/// Describes a failed request to Argo CD. The messages of [`ApiError`] give advice about hubs.
fn describe(error: ApiError) -> anyhow::Error {
    match error {
        ApiError::Unreachable { server, reason, .. } => anyhow!("cannot reach {server}: {reason}"),
        ApiError::Untrusted { server, reason } => {
            anyhow!("the certificate of {server} is not trusted: {reason}; pass --argocd-ca-file")
        }
        ApiError::Unauthorized { server, .. } => anyhow!("{server} rejects the token; check --argocd-token"),
        other => other.into(),
    }
}

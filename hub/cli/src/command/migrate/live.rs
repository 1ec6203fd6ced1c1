//! Reads a running Argo CD through the Kubernetes API of its cluster. Only GET requests are sent.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use serde_json::{Value, json};
use windlass_decide::projects::matches_namespace;
use windlass_formats::json;
use windlass_migrate::installation::{ALWAYS_EXPORTED, InputObject, Installation, NEVER_EXPORTED};
use windlass_model::{
    manifest,
    resource::{CONTROL_NAMESPACE, Kind, SECRET_TYPE_LABEL, SETTINGS_CONFIG_MAP},
};

use crate::{
    args::Global,
    client::{ApiError, Client, Query, path},
    failure::Failure,
    kubeconfig::{self, Files},
    view,
};

const IMAGE_UPDATER_API: &str = "/apis/argocd-image-updater.argoproj.io/v1alpha1";

/// The flags that select the cluster and namespace in which Argo CD runs.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ArgoCdFlags {
    /// Kubeconfig context of the cluster in which Argo CD runs [default: the current context]
    #[arg(long = "argocd-kube-context", value_name = "NAME", help_heading = "Argo CD")]
    argocd_context: Option<String>,
    /// Kubeconfig file with that context [default: the files in KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE", help_heading = "Argo CD")]
    argocd_kubeconfig: Option<PathBuf>,
    /// Namespace in which Argo CD runs [default: argocd]
    #[arg(long, value_name = "NAMESPACE", help_heading = "Argo CD")]
    argocd_namespace: Option<String>,
}

impl ArgoCdFlags {
    pub(crate) fn namespace(&self) -> &str {
        self.given_namespace().unwrap_or(CONTROL_NAMESPACE)
    }

    pub(crate) fn given_namespace(&self) -> Option<&str> {
        self.argocd_namespace.as_deref()
    }

    /// Creates a client for the Kubernetes API of Argo CD's cluster.
    pub(crate) async fn connect(&self, global: &Global) -> Result<Client> {
        let config = Files::find(self.argocd_kubeconfig.as_deref()).load()?;
        let context = self.argocd_context.as_deref().unwrap_or_else(|| json::text(&config, &["current-context"]));
        let unusable = |why: &str| {
            Failure::usage(format!(
                "kubeconfig context {context:?} {why}: select Argo CD's cluster with --argocd-kube-context and \
                 --argocd-kubeconfig"
            ))
        };
        let entry = kubeconfig::entry(&config, "contexts", context).ok_or_else(|| unusable("does not exist"))?;
        if kubeconfig::is_hub(&config, context) {
            return Err(unusable("belongs to a hub").into());
        }
        let cluster = kubeconfig::entry(&config, "clusters", json::text(entry, &["cluster"]));
        let cluster = cluster.ok_or_else(|| unusable("refers to a cluster that is not in the kubeconfig"))?;
        let user = kubeconfig::user(&config, context).cloned().unwrap_or_else(|| json!({}));
        let client = Box::pin(Client::from_kubeconfig_entries(cluster, &user, &[], global.request_timeout)).await;
        client.map_err(|error| anyhow!("cannot use the kubeconfig context {context:?}: {}", error.root_cause()))
    }
}

/// Reads the objects that `argocd admin export` writes, and the settings and Secrets that it omits.
pub(super) async fn read(flags: &ArgoCdFlags, global: &Global) -> Result<Installation> {
    let (client, namespace) = (flags.connect(global).await?, flags.namespace());
    let objects = read_objects(&client, namespace).await;
    let objects = objects.with_context(|| format!("cannot read Argo CD from the cluster at {}", client.server()))?;
    let mut installation = Installation::new(Vec::new(), Some(namespace));
    installation.is_live = true;
    installation.manifests.extend(objects.into_iter().map(|object| exported(object, namespace)));
    // The ConfigMap of a plugin generator can refer to a Secret in turn.
    for _ in 0..2 {
        for (kind, own, name) in installation.missing_references() {
            let address = path(kind, Some(if own.is_empty() { namespace } else { own.as_str() }), Some(&name));
            let found = client.find(&address).await.with_context(|| format!("cannot read {address} from Argo CD"))?;
            installation.manifests.extend(found.map(|object| exported(object, namespace)));
        }
    }
    installation.image_updaters = read_image_updaters(&client, namespace).await;
    Ok(installation)
}

async fn read_objects(client: &Client, namespace: &str) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for (kind, name) in ALWAYS_EXPORTED.into_iter().chain(NEVER_EXPORTED) {
        objects.extend(client.find(&path(kind, Some(namespace), Some(name))).await?);
    }
    if !objects.iter().any(|object| manifest::name(object) == SETTINGS_CONFIG_MAP) {
        let message = format!(
            "the namespace {namespace} has no ConfigMap {SETTINGS_CONFIG_MAP}: pass Argo CD's namespace with \
             --argocd-namespace"
        );
        return Err(Failure::new(message).into());
    }
    let parameters = objects.iter().find(|object| manifest::name(object) == "argocd-cmd-params-cm").cloned();
    let labelled = Query { selector: Some(SECRET_TYPE_LABEL.to_owned()) };
    objects.extend(client.list(Kind::Secret, Some(namespace), &labelled).await?);
    objects.extend(client.list(Kind::AppProject, Some(namespace), &Query::default()).await?);
    for (kind, key) in
        [(Kind::Application, "application.namespaces"), (Kind::ApplicationSet, "applicationsetcontroller.namespaces")]
    {
        let patterns = parameters.as_ref().map_or("", |parameters| json::text(parameters, &["data", key]));
        let scope = patterns.trim().is_empty().then_some(namespace);
        let listed = match client.list(kind, scope, &Query::default()).await {
            // Argo CD runs without this CustomResourceDefinition.
            Err(ApiError::UnknownPath { .. } | ApiError::NotFound { .. }) if kind == Kind::ApplicationSet => Vec::new(),
            listed => listed?,
        };
        let is_managed =
            |own: &str| own == namespace || patterns.split(',').any(|it| matches_namespace(it.trim(), own));
        objects.extend(listed.into_iter().filter(|object| is_managed(manifest::namespace(object))));
    }
    Ok(objects)
}

/// Returns the ImageUpdater objects of Argo CD's cluster, or only those of `namespace` if the user may list no others. Returns
/// `None` if they cannot be listed.
async fn read_image_updaters(client: &Client, namespace: &str) -> Option<Vec<Value>> {
    for scope in [String::new(), format!("/namespaces/{namespace}")] {
        if let Ok(list) = client.get(&format!("{IMAGE_UPDATER_API}{scope}/imageupdaters")).await {
            return Some(view::items(&list, &["items"]).cloned().collect());
        }
    }
    // Kubernetes checks the permission before it looks for the CRD, but every user may read the discovery document.
    matches!(client.get(IMAGE_UPDATER_API).await, Err(ApiError::UnknownPath { .. })).then(Vec::new)
}

/// Returns an object in the form of an export, which has no owners and omits Argo CD's own namespace.
fn exported(mut object: Value, namespace: &str) -> InputObject {
    json::remove(&mut object, &["metadata", "ownerReferences"]);
    if manifest::namespace(&object) == namespace {
        json::remove(&mut object, &["metadata", "namespace"]);
    }
    InputObject { object, location: "Argo CD".to_owned() }
}

//! Runs Flux's source and kustomize controllers in each cluster, as `flux bootstrap` installs them.

use std::{ops::Range, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, Process, Workdir, free_port};

use crate::{clusters::cluster_of, repository::application_name};

/// The namespace of Flux's objects.
const NAMESPACE: &str = "default";
const SOURCE: (&str, &str) = ("source.toolkit.fluxcd.io", "GitRepository");
const KUSTOMIZATION: (&str, &str) = ("kustomize.toolkit.fluxcd.io", "Kustomization");
const COMMON_FLAGS: &str = "--metrics-addr=0 --health-addr=0 --kube-api-qps=500 --kube-api-burst=1000";

/// The clients of the clusters, by name.
pub(crate) struct Flux(Vec<(String, Client)>);

/// Starts the controllers in the directory `programs`, and gives each cluster the repository at `url`.
pub(crate) async fn start(
    programs: &Path,
    planes: &[ControlPlane],
    url: &str,
) -> Result<(Flux, Vec<Process>, Workdir)> {
    let (directory, mut processes) = (Workdir::new("flux")?, Vec::new());
    let crds = programs.join("crds");
    for plane in planes {
        plane.kubectl(&["apply", "--server-side", "--filename", crds.to_str().context("--flux is not UTF-8")?]).await?;
        plane.kubectl(&["wait", "--for=condition=Established", "customresourcedefinitions", "--all"]).await?;
        let (storage, address) = (directory.join(plane.name()), format!("127.0.0.1:{}", free_port()?));
        let source =
            format!("--storage-path={} --storage-addr={address} --storage-adv-addr={address}", storage.display());
        std::fs::create_dir(&storage)?;
        for (name, flags) in [("source-controller", source.as_str()), ("kustomize-controller", "--concurrent=10")] {
            let mut command = Command::new(programs.join(name));
            command.env_clear().env("KUBECONFIG", plane.kubeconfig()).env("RUNTIME_NAMESPACE", NAMESPACE);
            command.env("HOME", directory.path()).args(COMMON_FLAGS.split(' ').chain(flags.split(' ')));
            processes.push(Process::start(&format!("{name}-{}", plane.name()), directory.path(), command)?.into_peer());
        }
        let spec = json!({"url": url, "ref": {"branch": "main"}, "interval": "3m"});
        apply(&plane.client(), SOURCE, "compare", json!({"spec": spec})).await?;
    }
    let clients = planes.iter().map(|plane| (plane.name().to_owned(), plane.client()));
    Ok((Flux(clients.collect()), processes, directory))
}

impl Flux {
    /// Creates the namespace `name` and a Kustomization that deploys `path` to it.
    pub(crate) async fn create(&self, cluster: &str, name: &str, path: &str) -> Result<()> {
        let client = self.client(cluster)?;
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let request = http::Request::post("/api/v1/namespaces").header("Content-Type", "application/json");
        client.request_text(request.body(namespace.to_string().into_bytes())?).await?;
        let source = json!({"kind": "GitRepository", "name": "compare"});
        let spec =
            json!({"sourceRef": source, "path": path, "targetNamespace": name, "prune": true, "interval": "10m"});
        apply(client, KUSTOMIZATION, name, json!({"spec": spec})).await
    }

    /// Requests a fetch in every cluster, as Flux's webhook receiver does.
    pub(crate) async fn fetch(&self, commit: &str) -> Result<()> {
        try_join_all(self.0.iter().map(|(_, client)| reconcile(client, SOURCE, "compare", commit))).await.map(drop)
    }

    /// Requests a reconciliation of these Applications. Flux would notice their drift only at its interval.
    pub(crate) async fn heal(&self, numbers: Range<usize>) -> Result<()> {
        for number in numbers {
            reconcile(self.client(cluster_of(number))?, KUSTOMIZATION, &application_name(number), "heal").await?;
        }
        Ok(())
    }

    /// Returns the number of Kustomizations that have applied the newest commit of their source.
    pub(crate) async fn count_settled(&self) -> Result<usize> {
        let mut settled = 0;
        for (_, client) in &self.0 {
            let source = api(client, SOURCE).get("compare").await?;
            let revision = source.data.pointer("/status/artifact/revision");
            ensure!(revision.is_some(), "the repository is not fetched: {}", source.data);
            let all = api(client, KUSTOMIZATION).list(&ListParams::default()).await?;
            settled += all.iter().filter(|it| it.data.pointer("/status/lastAppliedRevision") == revision).count();
        }
        Ok(settled)
    }

    /// Returns the API of each cluster's Kustomizations.
    pub(crate) fn kustomizations(&self) -> Vec<Api<DynamicObject>> {
        self.0.iter().map(|(_, client)| api(client, KUSTOMIZATION)).collect()
    }

    fn client(&self, cluster: &str) -> Result<&Client> {
        self.0.iter().find(|(name, _)| name == cluster).map(|(_, client)| client).context("the cluster does not exist")
    }
}

fn api(client: &Client, (group, kind): (&str, &str)) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), NAMESPACE, &ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind)))
}

async fn apply(client: &Client, (group, kind): (&str, &str), name: &str, mut object: Value) -> Result<()> {
    json_patch::merge(
        &mut object,
        &json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": name}}),
    );
    api(client, (group, kind)).patch(name, &PatchParams::apply("compare"), &Patch::Apply(object)).await?;
    Ok(())
}

async fn reconcile(client: &Client, kind: (&str, &str), name: &str, token: &str) -> Result<()> {
    let patch = json!({"metadata": {"annotations": {"reconcile.fluxcd.io/requestedAt": token}}});
    api(client, kind).patch(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(())
}

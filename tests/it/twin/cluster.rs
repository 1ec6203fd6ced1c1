//! Prepares the shared cluster, in which each product has its own namespaces, volumes and CRD group.

use anyhow::{Result, ensure};
use http::Method;
use kube::{Client, Resource as _, api::DynamicObject};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, WAIT_DEADLINE, free_port, wait_until};

use super::{history::Webhook, manifests::RESOURCES};

/// The name under which Windlass knows the cluster.
pub(super) const CLUSTER: &str = "east";
/// The number of volumes for an Application's claim. Each time that the claim is created, it uses up one.
const VOLUMES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Product {
    ArgoCd,
    Windlass,
}

impl Product {
    pub(super) const BOTH: [Self; 2] = [Self::ArgoCd, Self::Windlass];

    const fn prefix(self) -> &'static str {
        match self {
            Self::ArgoCd => "argo",
            Self::Windlass => "windlass",
        }
    }

    /// Returns the product's name for the cluster.
    pub(super) const fn cluster(self) -> &'static str {
        match self {
            Self::ArgoCd => "in-cluster",
            Self::Windlass => CLUSTER,
        }
    }

    /// Returns the group of the product's custom resources.
    pub(super) fn group(self) -> String {
        format!("{}.twin.test", self.prefix())
    }
}

/// One of the two Applications that play a history.
pub(super) struct Twin {
    pub(super) product: Product,
    /// The name of the Application, of its namespace, and of its directory in Git.
    pub(super) name: String,
}

impl Twin {
    pub(super) fn new(product: Product, history: &str) -> Self {
        Self { product, name: format!("{}-{history}", product.prefix()) }
    }

    /// Returns a manifest as JSON, with this twin's names.
    pub(super) fn render(&self, manifest: &Value) -> String {
        manifest.to_string().replace("$APP", &self.name).replace("$GROUP", &self.product.group())
    }

    /// Returns the API path of the collection that contains a resource of `resources.yaml`.
    pub(super) fn collection_path(&self, resource: &str) -> String {
        DynamicObject::url_path(&RESOURCES[resource].api_resource(&self.product.group()), Some(&self.name))
    }

    pub(super) fn resource_path(&self, resource: &str) -> String {
        format!("{}/{resource}", self.collection_path(resource))
    }
}

/// Sends a request with a JSON body, or without one if `body` is `null`. A patch is a merge patch.
pub(super) async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Result<Value, kube::Error> {
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = http::Request::builder().method(method).uri(path).header("Content-Type", content_type);
    client.request(request.body(body).map_err(kube::Error::HttpError)?).await
}

/// Creates the webhooks, the CRDs, and the namespace of the agent's Lease.
pub(super) async fn prepare(plane: &ControlPlane) -> Result<()> {
    plane.apply(&include_str!("admission.yaml").replace("$UNUSED_PORT", &free_port()?.to_string())).await?;
    plane.kubectl(&["create", "namespace", "windlass-system"]).await?;
    apply_definitions(plane, "access").await
}

/// Creates or upgrades the CRDs, and waits until the API server stores their field `newest_field`.
pub(super) async fn apply_definitions(plane: &ControlPlane, newest_field: &str) -> Result<()> {
    let string = json!({"type": "string"});
    let fields = json!({
        "region": string, "access": string, "class": {"type": "string", "default": "standard"},
        "readers": {"type": "array", "items": string}, newest_field: string,
    });
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
    let versions = ["v1beta1", "v1"].map(
        |name| json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}}),
    );
    for group in Product::BOTH.map(Product::group) {
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("buckets.{group}")},
            "spec": {"group": group, "scope": "Namespaced", "names": {"kind": "Bucket", "plural": "buckets"}, "versions": versions},
        });
        plane.apply(&definition.to_string()).await?;
        let path = format!("/apis/{group}/v1/namespaces/default/buckets?dryRun=All&fieldValidation=Strict");
        let probe = json!({
            "apiVersion": format!("{group}/v1"), "kind": "Bucket", "metadata": {"name": "probe"}, "spec": {newest_field: "set"},
        });
        wait_until(WAIT_DEADLINE, "the CRD", async || {
            Ok(Some(send(&plane.client(), Method::POST, &path, &probe).await?))
        })
        .await?;
    }
    Ok(())
}

pub(super) async fn create_namespace(client: &Client, twin: &Twin) -> Result<()> {
    send(client, Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": twin.name}})).await?;
    for number in 0..VOLUMES {
        let volume = json!({
            "metadata": {"name": format!("{}-{number}", twin.name)},
            "spec": {
                "storageClassName": twin.name, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                "csi": {"driver": "twin.test", "volumeHandle": "unused"},
            },
        });
        send(client, Method::POST, "/api/v1/persistentvolumes", &volume).await?;
    }
    Ok(())
}

/// Selects the webhook of a twin's namespace, and waits until the API server uses it.
pub(super) async fn select_webhook(client: &Client, twin: &Twin, webhook: Webhook) -> Result<()> {
    let label = json!({"metadata": {"labels": {"webhook": webhook}}});
    send(client, Method::PATCH, &format!("/api/v1/namespaces/{}", twin.name), &label).await?;
    let mut probe = RESOURCES["web"].manifest.clone();
    probe["metadata"]["name"] = json!("probe");
    let path = format!("{}?dryRun=All", twin.collection_path("web"));
    wait_until(WAIT_DEADLINE, "the webhook", async || {
        let result = send(client, Method::POST, &path, &probe).await;
        let active = match result.as_ref().map(|deployment| &deployment["spec"]["template"]["spec"]) {
            Err(_) => Webhook::Down,
            Ok(pod) if pod["subdomain"].is_string() => Webhook::Adds,
            Ok(pod) if pod["containers"][0]["image"] != "web:1" => Webhook::Rewrites,
            Ok(_) => Webhook::Absent,
        };
        ensure!(active == webhook, "{result:?}");
        Ok(Some(()))
    })
    .await
}

//! Writes and reads objects at a Kubernetes API server or a hub, as kubectl does.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use kube::Client;
use serde_json::{Value, json};
use windlass_test_support::{Edit, EditKind};

/// The number of requests that the test sends at the same time.
pub(super) const REQUESTS_MAX: usize = 8;

/// The field managers of `kubectl edit`, `kubectl patch`, `kubectl apply` and `kubectl apply --server-side`.
pub(super) const KUBECTL_MANAGERS: [&str; 4] =
    ["kubectl-edit", "kubectl-patch", "kubectl-client-side-apply", "kubectl"];

/// One namespace of an API server.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) client: Client,
    pub(super) namespace: &'static str,
}

impl Server {
    /// Sends a forced server-side apply. Returns the stored object, or `None` if the server rejects the manifest.
    pub(super) async fn apply(&self, manifest: &Value, manager: &str) -> Result<Option<Value>> {
        self.patch(manifest, "apply-patch+yaml", &format!("{manager}&force=true"), manifest).await
    }

    /// Applies a manifest that the test needs.
    pub(super) async fn set_up(&self, manifest: &Value) -> Result<()> {
        self.apply(manifest, "tests").await?.with_context(|| format!("the server rejected {manifest}")).map(drop)
    }

    /// Makes an edit in the stored object. `edited` is the manifest after the edit.
    pub(super) async fn edit(&self, edit: &Edit, edited: &Value, manager: &str) -> Result<Option<Value>> {
        let pointer = &edit.pointer;
        let is_item = pointer.rsplit('/').next().is_some_and(|step| step.parse::<usize>().is_ok());
        let operation = match &edit.new {
            // An apply cannot remove the field of another manager.
            None => json!({"op": "remove", "path": pointer}),
            Some(_) if manager == "kubectl" => return self.apply(edited, manager).await,
            Some(_) if edit.kind == EditKind::Reorder => {
                json!({"op": "move", "from": format!("{pointer}/1"), "path": format!("{pointer}/0")})
            }
            Some(value) => json!({"op": if is_item { "replace" } else { "add" }, "path": pointer, "value": value}),
        };
        self.patch(edited, "json-patch+json", manager, &json!([operation])).await
    }

    /// Returns all objects that have the kind of one of the manifests, by name.
    pub(super) async fn list(&self, manifests: impl Iterator<Item = &Value>) -> Result<BTreeMap<String, Value>> {
        let mut objects = BTreeMap::new();
        for path in BTreeSet::from_iter(manifests.map(|manifest| self.collection(manifest))) {
            let mut list: Value = self.client.request(http::Request::get(path).body(Vec::new())?).await?;
            let Value::Array(items) = list["items"].take() else { continue };
            objects.extend(items.into_iter().map(|item| (text(&item["metadata"]["name"]).to_owned(), item)));
        }
        Ok(objects)
    }

    async fn patch(&self, manifest: &Value, format: &str, manager: &str, body: &Value) -> Result<Option<Value>> {
        let (collection, name) = (self.collection(manifest), text(&manifest["metadata"]["name"]));
        let request =
            http::Request::patch(format!("{collection}/{name}?fieldValidation=Strict&fieldManager={manager}"))
                .header("Content-Type", format!("application/{format}"))
                .body(body.to_string().into_bytes())?;
        match self.client.request(request).await {
            Ok(object) => Ok(Some(object)),
            // A server-side apply reports a value of the wrong type with the code 500.
            Err(kube::Error::Api(status)) if [400, 422, 500].contains(&status.code) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("write {collection}/{name}")),
        }
    }

    fn collection(&self, manifest: &Value) -> String {
        let (version, kind) = (text(&manifest["apiVersion"]), text(&manifest["kind"]).to_lowercase());
        let plural = format!("{kind}s").replace("policys", "policies").replace("ingresss", "ingresses");
        let root = if version == "v1" { "api" } else { "apis" };
        if kind.ends_with("webhookconfiguration") {
            return format!("/{root}/{version}/{plural}");
        }
        format!("/{root}/{version}/namespaces/{}/{plural}", self.namespace)
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

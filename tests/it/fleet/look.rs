//! Reads objects as JSON from a Kubernetes API server or a hub.

use anyhow::{Context as _, Result, ensure};
use kube::Client;
use serde_json::Value;
use windlass_tests::{WAIT_DEADLINE, wait_until};

/// A client that reads objects as JSON by resource, namespace and name.
#[derive(Clone)]
pub(crate) struct ObjectReader {
    client: Client,
}

impl ObjectReader {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns an object, or `None` if it does not exist.
    pub(crate) async fn find(&self, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>> {
        let request = http::Request::get(path(resource, namespace, name)).body(Vec::new())?;
        match self.client.request::<Value>(request).await {
            Ok(object) => Ok(Some(object)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read {resource} {namespace}/{name}")),
        }
    }

    /// Returns an object, or an error if it does not exist.
    pub(crate) async fn get(&self, resource: &str, namespace: &str, name: &str) -> Result<Value> {
        self.find(resource, namespace, name).await?.with_context(|| format!("no {resource} {namespace}/{name}"))
    }

    /// Lists the objects of one resource in a namespace.
    pub(crate) async fn list(&self, resource: &str, namespace: &str) -> Result<Vec<Value>> {
        let list = self.get(resource, namespace, "").await?;
        Ok(list.pointer("/items").and_then(Value::as_array).cloned().unwrap_or_default())
    }

    /// Waits until an object exists and passes `check`, and returns it.
    pub(crate) async fn until(
        &self,
        resource: &str,
        namespace: &str,
        name: &str,
        check: impl Fn(&Value) -> Result<()>,
    ) -> Result<Value> {
        wait_until(WAIT_DEADLINE, format!("{resource} {namespace}/{name}"), async || {
            let object = self.get(resource, namespace, name).await?;
            check(&object)?;
            Ok(Some(object))
        })
        .await
    }

    /// Waits until an object no longer exists.
    pub(crate) async fn until_gone(&self, resource: &str, namespace: &str, name: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the deletion of {resource} {namespace}/{name}"), async || {
            ensure!(self.find(resource, namespace, name).await?.is_none(), "the object still exists");
            Ok(Some(()))
        })
        .await
    }
}

/// Checks that the value at a JSON pointer equals `expected`. A missing value is treated as null.
pub(crate) fn same(object: &Value, pointer: &str, expected: impl Into<Value>) -> Result<()> {
    let (found, expected) = (object.pointer(pointer).unwrap_or(&Value::Null), expected.into());
    ensure!(*found == expected, "{pointer} is {found}, not {expected}");
    Ok(())
}

/// Returns an object's UID and resourceVersion.
pub(crate) fn revision(object: &Value) -> (String, String) {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    (text("/metadata/uid"), text("/metadata/resourceVersion"))
}

fn path(resource: &str, namespace: &str, name: &str) -> String {
    let group = match resource {
        "deployments" => "apis/apps/v1",
        "leases" => "apis/coordination.k8s.io/v1",
        "mutatingwebhookconfigurations" => "apis/admissionregistration.k8s.io/v1",
        "jobs" => "apis/batch/v1",
        "roles" | "rolebindings" => "apis/rbac.authorization.k8s.io/v1",
        "customresourcedefinitions" => "apis/apiextensions.k8s.io/v1",
        "applications" | "applicationsets" | "appprojects" => "apis/argoproj.io/v1alpha1",
        "clusters" | "rollouts" => "apis/windlass.io/v1alpha1",
        "widgets" => "apis/tests.windlass.io/v1",
        _ => "api/v1",
    };
    let namespace = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
    let name = if name.is_empty() { String::new() } else { format!("/{name}") };
    format!("/{group}{namespace}/{resource}{name}")
}

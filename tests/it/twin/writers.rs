//! Writes to a twin's resources as other tools and users do.

use anyhow::Result;
use http::Method;
use serde_json::{Value, json};

use super::{
    cluster::{Product, Twin, send},
    history::{HotfixMethod, Tool},
    installation::{CommandResult, Installation},
    manifests::{HOOK, Manifests, RESOURCES, locate, set_field},
};

/// A writer other than the product, in one twin's namespace.
pub(super) struct OtherWriter<'a> {
    pub(super) installation: &'a Installation,
    pub(super) twin: &'a Twin,
}

impl OtherWriter<'_> {
    /// Deploys the manifests with the field manager, the kind of request and the metadata that `tool` uses.
    pub(super) async fn install(&self, tool: &Tool, manifests: &Manifests) -> Result<()> {
        let mut items = Vec::new();
        for (name, manifest) in manifests.0.iter().filter(|(name, _)| *name != HOOK) {
            let mut manifest = manifest.clone();
            let metadata = &mut manifest["metadata"];
            match tool {
                Tool::Helm => {
                    metadata["labels"]["app.kubernetes.io/managed-by"] = json!("Helm");
                    metadata["annotations"]["meta.helm.sh/release-name"] = json!("shop");
                }
                Tool::ArgoCd | Tool::Restore => {
                    let kind = RESOURCES[name].api_resource("$GROUP");
                    let id = format!("$APP:{}/{}:$APP/{name}", kind.group, kind.kind);
                    metadata["annotations"]["argocd.argoproj.io/tracking-id"] = json!(id);
                }
                Tool::Kubectl | Tool::Creator(_) | Tool::Applier(_) => {}
            }
            items.push(manifest);
        }
        let arguments: &[&str] = match tool {
            Tool::Kubectl => &["apply"],
            Tool::Helm => &["create", "--field-manager=helm"],
            Tool::ArgoCd => &["apply", "--field-manager=argocd-controller"],
            Tool::Restore => &["create", "--save-config", "--field-manager=velero-server"],
            Tool::Creator(manager) => &["create", "--field-manager", manager],
            Tool::Applier(manager) => &["apply", "--server-side", "--field-manager", manager],
        };
        self.kubectl(arguments, &json!({"apiVersion": "v1", "kind": "List", "items": items})).await
    }

    /// Sets `RESOURCE.FIELD` in one request, so that self-heal cannot come in between. Skips a missing resource.
    pub(super) async fn hotfix(
        &self,
        by: HotfixMethod,
        field: &str,
        value: &Value,
        manifests: &Manifests,
    ) -> Result<CommandResult> {
        let (name, path) = locate(field);
        let Some(live) = self.request(Method::GET, &self.twin.resource_path(name), &Value::Null).await? else {
            return Ok(CommandResult::default());
        };
        let (mut manifest, mut edited) = (manifests.field(name).clone(), live.clone());
        set_field(&mut manifest, path, value);
        set_field(&mut edited, path, value);
        let patch = serde_json::to_string(&json_patch::diff(&live, &edited))?;
        let arguments: &[&str] = match by {
            HotfixMethod::Apply => &["apply"],
            HotfixMethod::ServerSideApply => &["apply", "--server-side", "--force-conflicts"],
            HotfixMethod::Replace => &["replace"],
            HotfixMethod::Patch => &["patch", "--type=json", "--patch", &patch],
            HotfixMethod::Script => &["patch", "--type=json", "--patch", &patch, "--field-manager=OpenAPI-Generator"],
            HotfixMethod::PatchResource => return self.patch_resource(name, &patch).await,
        };
        // The API server may refuse a hotfix, for example of a manifest with a changed immutable field.
        let error = self.kubectl(arguments, &manifest).await.err().map(|error| error.to_string());
        Ok(CommandResult { exit_code: Some(error.is_some().into()), output: error.unwrap_or_default() })
    }

    async fn patch_resource(&self, name: &str, patch: &str) -> Result<CommandResult> {
        let kind = RESOURCES[name].api_resource("").kind;
        let target = ["app", "patch-resource", &self.twin.name, "--kind", &kind, "--resource-name", name];
        let arguments = [&target[..], &["--patch-type=application/json-patch+json", "--patch", patch]].concat();
        match self.twin.product {
            Product::ArgoCd => self.installation.argocd(self.twin, &arguments).await,
            Product::Windlass => {
                let (exit_code, output) = self.installation.hub.windlass(&arguments).await?;
                Ok(CommandResult { exit_code: Some(exit_code), output })
            }
        }
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let options = json!({"propagationPolicy": "Background"});
        self.request(Method::DELETE, &self.twin.resource_path(name), &options).await.map(drop)
    }

    /// Creates or deletes the autoscaler. The cluster has no metrics, so only [`Self::scale`] changes the count.
    pub(super) async fn set_autoscaler(&self, exists: bool) -> Result<()> {
        let path = format!("/apis/autoscaling/v2/namespaces/{}/horizontalpodautoscalers", self.twin.name);
        if !exists {
            return self.request(Method::DELETE, &format!("{path}/web"), &Value::Null).await.map(drop);
        }
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
        let autoscaler = json!({"metadata": {"name": "web"}, "spec": {"scaleTargetRef": target, "maxReplicas": 9}});
        self.request(Method::POST, &path, &autoscaler).await.map(drop)
    }

    pub(super) async fn scale(&self, replicas: u64, by_autoscaler: bool) -> Result<()> {
        let manager = if by_autoscaler { "kube-controller-manager" } else { "kubectl" };
        let path = format!("{}/scale?fieldManager={manager}", self.twin.resource_path("web"));
        self.request(Method::PATCH, &path, &json!({"spec": {"replicas": replicas}})).await.map(drop)
    }

    /// Sends a request. Returns `None` if the resource is missing, as it can be after a failed sync.
    async fn request(&self, method: Method, path: &str, body: &Value) -> Result<Option<Value>> {
        match send(&self.installation.site.plane.client(), method, path, body).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    async fn kubectl(&self, arguments: &[&str], manifest: &Value) -> Result<()> {
        let mut arguments = [arguments, &["--namespace", &self.twin.name, "--filename=-"]].concat();
        if arguments[0] != "patch" {
            // Validation downloads the OpenAPI schema, which costs more than the rest of the round.
            arguments.push("--validate=false");
        }
        self.installation.site.plane.kubectl_with_input(&arguments, &self.twin.render(manifest)).await.map(drop)
    }
}

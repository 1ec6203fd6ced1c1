//! Makes the agent's copy of a kubeconfig. The service cannot read the files that the original refers to.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use tokio::time::timeout;
use windlass_formats::{json, yaml};

use crate::{
    cluster::{self, ClusterPort as _, Freshness},
    config::ClusterConfig,
    limits::Limits,
};

/// The time allowed for the API server's response.
const CHECK_DEADLINE: Duration = Duration::from_secs(20);
/// The fields that name a file, which a field with the ending `-data` can replace.
const FILE_FIELDS: [&str; 3] = ["certificate-authority", "client-certificate", "client-key"];

/// Checks that a kubeconfig reaches its cluster, and returns the content of the copy.
pub(super) async fn load(path: &Path, context: Option<&str>, limits: &Limits) -> Result<String> {
    let load = async {
        let config = ClusterConfig::Kubeconfig { path: Some(path.to_owned()), context: context.map(str::to_owned) };
        let kubernetes = Box::pin(cluster::connect(&config, limits)).await?;
        timeout(CHECK_DEADLINE, kubernetes.facts()).await.context("the API server did not respond")??;
        // Any user may read the facts, so a list checks that this one has permissions.
        let namespaces = kubernetes.discovery(Freshness::Cached).await?.find("", "Namespace", None)?.clone();
        kubernetes.names(&namespaces, "").await?;
        let original = yaml::value(&fs::read_to_string(path)?)?;
        Ok::<_, anyhow::Error>(yaml::to_yaml(&flatten(original, context, path.parent().unwrap_or(path))?))
    };
    load.await.with_context(|| format!("cannot use the cluster with the kubeconfig {}", path.display()))
}

/// Returns a kubeconfig with only one context, and with the content of the files in `directory` that it names.
fn flatten(mut config: Value, context: Option<&str>, directory: &Path) -> Result<Value> {
    let name = context.unwrap_or_else(|| json::text(&config, &["current-context"])).to_owned();
    json::set(&mut config, &["current-context"], name.as_str().into());
    let context = keep_entry(&mut config, "context", &name).cloned().unwrap_or_default();
    for kind in ["cluster", "user"] {
        let entry = keep_entry(&mut config, kind, json::text(&context, &[kind]));
        let Some(fields) = entry.and_then(Value::as_object_mut) else { continue };
        let read = |file: String| fs::read(directory.join(&file)).with_context(|| format!("cannot read {file}"));
        for field in FILE_FIELDS {
            if let Some(Value::String(file)) = fields.remove(field)
                && !fields.contains_key(&format!("{field}-data"))
            {
                fields.insert(format!("{field}-data"), STANDARD.encode(read(file)?).into());
            }
        }
        if let Some(Value::String(file)) = fields.remove("tokenFile") {
            fields.insert("token".to_owned(), String::from_utf8(read(file)?)?.trim().into());
        }
    }
    Ok(config)
}

/// Removes the other entries from the list of contexts, clusters or users, and returns the settings of the named one.
fn keep_entry<'a>(config: &'a mut Value, kind: &str, name: &str) -> Option<&'a mut Value> {
    let entries = config.get_mut(format!("{kind}s"))?.as_array_mut()?;
    entries.retain(|entry| json::text(entry, &["name"]) == name);
    entries.first_mut()?.get_mut(kind)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_copy_needs_no_other_file_and_has_no_other_credential() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("ca"), "pem").unwrap();
        let context = |name: &str| json!({"name": name, "context": {"cluster": "site", "user": name}});
        let user = |name: &str| json!({"name": name, "user": {"token": name}});
        let original = json!({
            "current-context": "other", "contexts": [context("other"), context("own")],
            "users": [user("other"), user("own")],
            "clusters": [{"name": "site", "cluster": {"certificate-authority": "ca"}}],
        });
        let expected = json!({
            "current-context": "own", "contexts": [context("own")], "users": [user("own")],
            "clusters": [{"name": "site", "cluster": {"certificate-authority-data": "cGVt"}}],
        });
        assert_eq!(flatten(original, Some("own"), directory.path()).unwrap(), expected);
    }
}

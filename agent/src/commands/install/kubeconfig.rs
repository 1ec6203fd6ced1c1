//! Makes the agent's kubeconfig from an administrator's, for `install` and `windlass-agent service-account`.
//!
//! Invariant: a new credential is installed only after the API server has accepted it.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use windlass_formats::{json, yaml};

use super::service::{AgentService, START_POLL, replace_file};
use crate::{
    cluster::{self, ClusterPort as _, Freshness, KubernetesCluster, SERVICE_ACCOUNT},
    config::{ClusterConfig, Config},
    limits::Limits,
};

/// The time allowed for the API server's response.
const CHECK_DEADLINE: Duration = Duration::from_secs(20);
/// The fields that name a file, which a field with the ending `-data` can replace.
const FILE_FIELDS: [&str; 3] = ["certificate-authority", "client-certificate", "client-key"];

const EXAMPLES: &str = "\
Examples:
  # Replace the agent's copy of the kubeconfig of k3s
  windlass-agent service-account --kubeconfig /etc/rancher/k3s/k3s.yaml";

/// The arguments of `windlass-agent service-account`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ServiceAccountArgs {
    /// Kubeconfig of an administrator of the site's cluster.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// Kubeconfig context to use (default: the current context).
    #[arg(long)]
    context: Option<String>,
    /// The --prefix with which the agent was installed.
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
}

pub(in crate::commands) async fn convert(args: ServiceAccountArgs, config: Config) -> Result<String> {
    let (service, settings) = AgentService::locate(args.prefix.as_deref(), &config)?;
    let (path, mut done) = (&service.kubeconfig, Vec::new());
    let file = path.display();
    let is_used = settings.kubeconfig.as_ref() == Some(path);
    ensure!(
        is_used,
        "{} does not name the kubeconfig {file}; change it, or check --prefix",
        service.settings.display()
    );
    let owner = fs::metadata(&service.data).context("cannot find the agent's data directory")?.uid();
    let admin = Box::pin(load(&args.kubeconfig, args.context.as_deref(), &config.limits)).await?;
    // With the wrong context, the agent would deploy to another cluster.
    if let Some(installed) = fs::read_to_string(path).ok().and_then(|text| yaml::value(&text).ok()) {
        let is_same = |field| installed.pointer(field).is_some_and(|it| Some(it) == admin.kubeconfig.pointer(field));
        ensure!(
            is_same("/clusters/0/cluster/server") || is_same("/clusters/0/cluster/certificate-authority-data"),
            "the kubeconfig has another server and CA than {file}; check --context, or delete that file first"
        );
    }
    let content = Box::pin(admin.create_account(path, &mut done)).await?;
    replace_file(path, content.as_bytes(), (0o600, Some(owner))).with_context(|| format!("cannot write {file}"))?;
    done.push(format!("Wrote {file}"));
    let next = service.start(&Config { data: service.data.clone(), ..config }, true, &mut done).await?;
    done.extend(next);
    Ok(done.join("\n"))
}

/// An administrator's connection to the site's cluster.
pub(super) struct AdminAccess {
    cluster: KubernetesCluster,
    /// The kubeconfig with the content of the files that it names, which the service could not read.
    kubeconfig: Value,
    limits: Limits,
}

/// Reads a kubeconfig, and checks that it reaches its cluster.
pub(super) async fn load(path: &Path, context: Option<&str>, limits: &Limits) -> Result<AdminAccess> {
    let load = async {
        let config = ClusterConfig::Kubeconfig { path: Some(path.to_owned()), context: context.map(str::to_owned) };
        let cluster = Box::pin(cluster::connect(&config, limits)).await?;
        timeout(CHECK_DEADLINE, cluster.facts()).await.context("the API server did not respond")??;
        // Any user may read the facts, so a list checks that this one has permissions.
        let namespaces = cluster.discovery(Freshness::Cached).await?.find("", "Namespace", None)?.clone();
        cluster.names(&namespaces, "").await?;
        let kubeconfig = flatten(yaml::value(&fs::read_to_string(path)?)?, context, path.parent().unwrap_or(path))?;
        anyhow::Ok(AdminAccess { cluster, kubeconfig, limits: limits.clone() })
    };
    load.await.with_context(|| format!("cannot use the cluster with the kubeconfig {}", path.display()))
}

impl AdminAccess {
    /// Returns a kubeconfig with the administrator's credential.
    pub(super) fn copy(&self) -> String {
        yaml::to_yaml(&self.kubeconfig)
    }

    fn with_token(&self, token: &str) -> String {
        let (mut kubeconfig, (_, name)) = (self.kubeconfig.clone(), SERVICE_ACCOUNT);
        json::set(&mut kubeconfig, &["users"], json!([{"name": name, "user": {"token": token}}]));
        if let Some(context) = kubeconfig.pointer_mut("/contexts/0/context") {
            json::set(context, &["user"], name.into());
        }
        yaml::to_yaml(&kubeconfig)
    }

    /// Returns the kubeconfig at `path` if it has a working token of the ServiceAccount in this cluster.
    pub(super) async fn installed_account(&self, path: &Path) -> Option<String> {
        let installed = load(path, None, &self.limits).await.ok()?.kubeconfig;
        let content = self.with_token(installed.pointer("/users/0/user/token")?.as_str()?);
        (fs::read_to_string(path).ok()? == content).then_some(content)
    }

    /// Creates the ServiceAccount, and returns its kubeconfig after trying it from a file next to `path`.
    pub(super) async fn create_account(&self, path: &Path, done: &mut Vec<String>) -> Result<String> {
        let content = self.with_token(&Box::pin(self.cluster.create_service_account()).await?);
        let ((namespace, name), trial) = (SERVICE_ACCOUNT, path.with_added_extension("trial"));
        done.push(format!("Created the ServiceAccount {namespace}/{name} with the role cluster-admin"));
        replace_file(&trial, content.as_bytes(), (0o600, None))
            .with_context(|| format!("cannot write {}", trial.display()))?;
        let deadline = Instant::now() + CHECK_DEADLINE;
        let tried = loop {
            match load(&trial, None, &self.limits).await {
                // A new binding takes a moment to reach every API server.
                Err(_) if Instant::now() < deadline => sleep(START_POLL).await,
                tried => break tried,
            }
        };
        fs::remove_file(&trial)?;
        tried.map(|_| content)
    }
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

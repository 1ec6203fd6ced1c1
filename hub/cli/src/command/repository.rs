//! Stores repositories and credential templates as Secrets in Argo CD's format. Shared by `repo` and `repocreds`.
//!
//! Commands never print these Secrets. They print Argo CD's `Repository` type, which contains no secret values.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    repository_settings::{
        RepositoryEntry, SecretData, SecretType,
        fields::{check_credentials, check_options},
    },
    resource::Kind,
};

use crate::{
    client::{Client, Query, WriteRequest, path},
    failure::Failure,
    forecast::Writer,
    output::Output,
    secret_input,
};

/// The flags that specify repository credentials.
#[derive(Args, Default)]
pub(crate) struct CredentialOptions {
    /// User name for the repository
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Password or access token; visible to other local users, so prefer --password-stdin or the prompt
    #[arg(long, value_name = "PASSWORD", conflicts_with = "password_stdin")]
    password: Option<String>,
    /// Read the password from standard input
    #[arg(long)]
    password_stdin: bool,
    /// Bearer token for the repository
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["password", "password_stdin"])]
    bearer_token: Option<String>,
    /// File with an SSH private key
    #[arg(long, value_name = "FILE")]
    ssh_private_key_path: Option<PathBuf>,
    /// File with SSH host keys, as ssh-keyscan prints them, that are trusted only with this private key
    #[arg(long, value_name = "FILE", requires = "ssh_private_key_path")]
    ssh_known_hosts_path: Option<PathBuf>,
    /// File with a TLS client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_client_cert_key_path")]
    tls_client_cert_path: Option<PathBuf>,
    /// File with the key of the TLS client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_client_cert_path")]
    tls_client_cert_key_path: Option<PathBuf>,
    /// ID of the GitHub App to authenticate as
    #[arg(long, value_name = "ID", requires = "github_app_private_key_path", conflicts_with_all = ["username", "password", "password_stdin", "bearer_token"])]
    github_app_id: Option<u64>,
    /// Installation ID of the GitHub App [default: looked up on GitHub]
    #[arg(long, value_name = "ID", requires = "github_app_id")]
    github_app_installation_id: Option<u64>,
    /// File with the private key (PEM) of the GitHub App
    #[arg(long, value_name = "FILE", requires = "github_app_id")]
    github_app_private_key_path: Option<PathBuf>,
    /// API URL of GitHub Enterprise, such as https://github.example.com/api/v3
    #[arg(long, value_name = "URL", requires = "github_app_id")]
    github_app_enterprise_base_url: Option<String>,
    /// File with the JSON key of a Google service account
    #[arg(long, value_name = "FILE", conflicts_with_all = ["username", "password", "password_stdin", "bearer_token", "github_app_id", "hub_identity"])]
    gcp_service_account_key_path: Option<PathBuf>,
    /// Client secret of a service principal for Azure Repos; visible to other local users
    #[arg(long, value_name = "SECRET", requires_all = ["azure_service_principal_client_id", "azure_service_principal_tenant_id"], conflicts_with_all = ["username", "password", "password_stdin", "bearer_token", "github_app_id", "hub_identity"])]
    azure_service_principal_client_secret: Option<String>,
    /// Client ID of the service principal
    #[arg(long, value_name = "ID", requires = "azure_service_principal_client_secret")]
    azure_service_principal_client_id: Option<String>,
    /// Tenant ID of the service principal
    #[arg(long, value_name = "ID", requires = "azure_service_principal_client_secret")]
    azure_service_principal_tenant_id: Option<String>,
    /// URL of Microsoft Entra ID [default: https://login.microsoftonline.com]
    #[arg(long, value_name = "URL", requires = "azure_service_principal_client_secret")]
    azure_active_directory_endpoint: Option<String>,
    /// Sign in to Amazon ECR with the hub's own identity (administrators only)
    #[arg(long, group = "hub_identity", conflicts_with_all = ["username", "password", "password_stdin", "bearer_token", "github_app_id"])]
    use_aws_identity: bool,
    /// Sign in to Google Artifact Registry with the hub's own identity (administrators only)
    #[arg(long, group = "hub_identity", conflicts_with_all = ["username", "password", "password_stdin", "bearer_token", "github_app_id"])]
    use_gcp_identity: bool,
    /// Sign in to Azure Container Registry or Azure Repos with the hub's own identity (administrators only)
    #[arg(long, group = "hub_identity", conflicts_with_all = ["username", "password", "password_stdin", "bearer_token", "github_app_id"])]
    use_azure_workload_identity: bool,
    /// HTTP proxy that the hub uses to connect to the repository
    #[arg(long, value_name = "URL", alias = "proxy-url")]
    proxy: Option<String>,
    /// Hosts that bypass --proxy, in the format of NO_PROXY
    #[arg(long, value_name = "HOSTS", requires = "proxy")]
    no_proxy: Option<String>,
    /// Send HTTP basic authentication without waiting for the server to request it
    #[arg(long)]
    force_http_basic_auth: bool,
}

impl std::fmt::Debug for CredentialOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialOptions").finish_non_exhaustive()
    }
}

impl CredentialOptions {
    /// Returns the Secret fields for these credentials. Prompts for the password if only a user name is specified.
    ///
    /// # Errors
    /// A flag does not suit the URL's protocol, a file cannot be read, or the password is missing.
    pub(super) fn fields(&self, url: &str, output: &mut Output) -> Result<SecretData> {
        let https = is_encrypted(url);
        if self.ssh_private_key_path.is_some() && !is_ssh(url) {
            return Err(Failure::usage("--ssh-private-key-path requires an SSH repository URL").into());
        }
        if (self.tls_client_cert_path.is_some() || self.bearer_token.is_some()) && !https {
            let message = "--tls-client-cert-path and --bearer-token require an HTTPS repository URL";
            return Err(Failure::usage(message).into());
        }
        if self.github_app_id.is_some() && is_ssh(url) {
            return Err(Failure::usage("--github-app-id requires an HTTPS repository URL, not an SSH URL").into());
        }
        let mut fields = SecretData::new();
        let mut put = |key: &str, value: Option<String>| {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                fields.insert(key.to_owned(), value);
            }
        };
        put("username", self.username.clone());
        put("password", self.password(output)?);
        put("bearerToken", self.bearer_token.clone());
        put("sshPrivateKey", read(self.ssh_private_key_path.as_ref())?);
        put("sshKnownHosts", read(self.ssh_known_hosts_path.as_ref())?);
        put("tlsClientCertData", read(self.tls_client_cert_path.as_ref())?);
        put("tlsClientCertKey", read(self.tls_client_cert_key_path.as_ref())?);
        put("githubAppID", self.github_app_id.map(|id| id.to_string()));
        put("githubAppInstallationID", self.github_app_installation_id.map(|id| id.to_string()));
        put("githubAppPrivateKey", read(self.github_app_private_key_path.as_ref())?);
        put("githubAppEnterpriseBaseUrl", self.github_app_enterprise_base_url.clone());
        put("gcpServiceAccountKey", read(self.gcp_service_account_key_path.as_ref())?);
        put("azureServicePrincipalClientSecret", self.azure_service_principal_client_secret.clone());
        put("azureServicePrincipalClientId", self.azure_service_principal_client_id.clone());
        put("azureServicePrincipalTenantId", self.azure_service_principal_tenant_id.clone());
        put("azureActiveDirectoryEndpoint", self.azure_active_directory_endpoint.clone());
        put("useAwsIdentity", self.use_aws_identity.then(|| "true".to_owned()));
        put("useGcpIdentity", self.use_gcp_identity.then(|| "true".to_owned()));
        put("useAzureWorkloadIdentity", self.use_azure_workload_identity.then(|| "true".to_owned()));
        put("proxy", self.proxy.clone());
        put("noProxy", self.no_proxy.clone());
        put("forceHttpBasicAuth", self.force_http_basic_auth.then(|| "true".to_owned()));
        Ok(fields)
    }

    fn password(&self, output: &mut Output) -> Result<Option<String>> {
        if self.password_stdin {
            return secret_input::from_stdin("password").map(Some);
        }
        if self.password.is_some() || self.username.is_none() {
            return Ok(self.password.clone());
        }
        match secret_input::prompt(output, "password")? {
            Some(password) => Ok(Some(password)),
            None => Err(Failure::usage(
                "--username needs a password, and there is no terminal to prompt on: pass --password-stdin or \
                 --password",
            )
            .into()),
        }
    }
}

fn read(path: Option<&PathBuf>) -> Result<Option<String>> {
    let text = |path: &PathBuf| fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
    path.map(text).transpose()
}

/// Returns whether the URL uses SSH, as `ssh://...` or `git@host:path`.
fn is_ssh(url: &str) -> bool {
    match url.split_once("://") {
        Some((scheme, _)) => matches!(scheme, "ssh" | "git+ssh"),
        None => url.split_once(':').is_some_and(|(host, _)| !host.contains('/')),
    }
}

/// Returns whether the URL uses HTTPS. This includes OCI registries, which are written with `oci://` or without a
/// scheme.
fn is_encrypted(url: &str) -> bool {
    match url.split_once("://") {
        Some((scheme, _)) => matches!(scheme, "https" | "oci"),
        None => !url.starts_with('/') && !url.contains('@'),
    }
}

/// Lists the repositories or the credential templates, sorted by URL and project.
pub(super) async fn entries(client: &Client, kind: SecretType) -> Result<Vec<RepositoryEntry>> {
    let query = Query { selector: Some(kind.label_selector()) };
    let mut entries = kind.entries(&client.list(Kind::Secret, Some(client.control_namespace().await?), &query).await?);
    entries.sort_by(|left, right| (left.url(), left.project()).cmp(&(right.url(), right.project())));
    Ok(entries)
}

/// Creates the Secret of a new entry. `existing` are the other entries of the same type.
pub(super) async fn create(
    client: &Client,
    kind: SecretType,
    fields: &SecretData,
    existing: &[RepositoryEntry],
) -> Result<()> {
    let namespace = client.control_namespace().await?;
    client.create(&path(Kind::Secret, Some(namespace), None), &kind.new_secret(namespace, fields, existing)).await?;
    Ok(())
}

/// Replaces the Secret of an entry.
pub(super) async fn replace(client: &Client, known: &RepositoryEntry, fields: &SecretData) -> Result<()> {
    let namespace = client.control_namespace().await?;
    let secret = known.replacement(namespace, fields);
    client.replace(&path(Kind::Secret, Some(namespace), Some(&known.secret_name)), &secret).await?;
    Ok(())
}

/// Deletes the Secrets of some entries after one review. `noun` begins the line that reports each of them.
pub(super) async fn delete(mut writer: Writer<'_>, entries: &[(&RepositoryEntry, String)], noun: &str) -> Result<()> {
    let namespace = writer.client.control_namespace().await?;
    let request = |(entry, _): &(&RepositoryEntry, String)| {
        let body = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
        WriteRequest::delete(path(Kind::Secret, Some(namespace), Some(&entry.secret_name)), body)
    };
    let requests: Vec<WriteRequest> = entries.iter().map(request).collect();
    writer.review(&requests).await?;
    for ((_, url), request) in entries.iter().zip(&requests) {
        writer.send(request).await??;
        writer.output.line(format!("{noun} '{url}' removed"))?;
    }
    Ok(())
}

/// The result of a repository connection check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Connection {
    /// `Successful` or `Failed`.
    pub(super) status: String,
    pub(super) message: String,
}

/// Has the hub check its connection to a repository. If `fields` has no credentials, it uses the stored ones.
pub(super) async fn check(client: &Client, url: &str, project: &str, fields: &SecretData) -> Result<Connection> {
    let mut spec = if project.is_empty() { json!({"url": url}) } else { json!({"url": url, "project": project}) };
    let specified = |key: &'static str| Some((key, json!(fields.get(key)?)));
    for (key, value) in check_options().filter_map(specified) {
        json::set(&mut spec, &[key], value);
    }
    for (key, value) in check_credentials().filter_map(specified) {
        json::set(&mut spec, &["credentials", key], value);
    }
    send_check(client, "", &spec).await
}

/// Has the hub check a repository as it is stored. The entry can lack credentials that the user may not read.
pub(super) async fn check_stored(client: &Client, entry: &RepositoryEntry) -> Result<Connection> {
    send_check(client, &entry.secret_name, &json!({"url": entry.url(), "project": entry.project()})).await
}

async fn send_check(client: &Client, name: &str, spec: &Value) -> Result<Connection> {
    let request = json!({
        "apiVersion": "windlass.io/v1alpha1", "kind": "RepositoryCheck", "secretName": name, "spec": spec,
    });
    let response = client.create(CHECKS, &request).await?;
    let text = |field: &str| json::text(&response, &["status", field]).to_owned();
    Ok(Connection { status: text("connection"), message: text("message") })
}

const CHECKS: &str = "/apis/windlass.io/v1alpha1/repositorychecks";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_ssh_urls_are_recognized() {
        assert!(is_ssh("git@github.com:a/b") && is_ssh("ssh://git@x/y") && !is_ssh("https://x/y") && !is_ssh("/a:b"));
    }
}

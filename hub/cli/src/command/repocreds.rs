//! `windlass repocreds`: manages credential templates, which apply to all repositories with a URL prefix.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_model::{
    repository_settings::{RepositoryEntry, SecretType},
    repository_url::without_password,
};

use super::repository::{self, CredentialOptions};
use crate::{
    client::Client,
    command::list::{self, Columns},
    failure::Failure,
    forecast::WriteFlags,
    output::{ListFormat, Output},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Repocreds {
    /// Add credentials for all repositories with a URL prefix
    Add(Box<Add>),
    /// List the URL prefixes that have credentials
    #[command(visible_alias = "ls")]
    List(ListCredentials),
    /// Remove the credentials for URL prefixes
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// URL prefix of the repositories
    url: String,
    #[command(flatten)]
    credentials: CredentialOptions,
    /// Project whose repositories get the credentials [default: all projects]
    #[arg(long, default_value = "", hide_default_value = true)]
    project: String,
    /// Type of the repositories [default: git]
    #[arg(long = "type", value_parser = ["git", "helm", "oci"])]
    kind: Option<String>,
    /// Treat the Helm repositories as OCI registries
    #[arg(long)]
    enable_oci: bool,
    /// Update existing credentials for this URL prefix, and keep the settings that you omit
    #[arg(long)]
    upsert: bool,
    /// Remove the stored credentials and proxy that you omit
    #[arg(long, requires = "upsert")]
    clear_credentials: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ListCredentials {
    /// Output format
    #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
    output: ListFormat,
}

#[derive(Args, Debug)]
pub(crate) struct Rm {
    /// URL prefixes whose credentials are removed
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// Project of the credentials, if several have the URL prefix
    #[arg(long)]
    project: Option<String>,
    #[command(flatten)]
    write: WriteFlags,
}

const TYPE: SecretType = SecretType::CredentialTemplate;

pub(crate) async fn run(client: &Client, command: Repocreds, output: &mut Output) -> Result<()> {
    match command {
        Repocreds::Add(options) => add(client, *options, output).await,
        Repocreds::List(options) => {
            let entries = repository::entries(client, TYPE).await?;
            let columns =
                Columns { narrow: &["URL PATTERN", "USERNAME", "SSH_CREDS", "TLS_CREDS"], wide: &["PROJECT"] };
            let url = |entry: &Value| entry["url"].as_str().unwrap_or_default().to_owned();
            list::print(output, options.output, &columns, entries.iter().map(show).collect(), url, row)
        }
        Repocreds::Rm(options) => remove(client, options, output).await,
    }
}

async fn add(client: &Client, mut options: Add, output: &mut Output) -> Result<()> {
    options.project = client.project_or_tenant(&options.project).await?;
    let url = options.url.trim();
    let mut fields = options.credentials.fields(url, output)?;
    if fields.is_empty() {
        return Err(Failure::usage(
            "no credentials specified: pass --username, --bearer-token, --ssh-private-key-path or --github-app-id",
        )
        .into());
    }
    fields.insert("url".to_owned(), url.to_owned());
    let entries = repository::entries(client, TYPE).await?;
    let known = find(&entries, url, Some(&options.project));
    if let Some(known) = known.filter(|_| options.upsert) {
        options.enable_oci |= options.kind.is_none() && known.flag("enableOCI");
        options.kind.get_or_insert_with(|| known.repository_type().to_owned());
        if !options.clear_credentials {
            fields.extend(known.kept_settings(&fields));
        }
    }
    fields.insert("type".to_owned(), options.kind.unwrap_or_else(|| "git".to_owned()));
    fields.extend(options.enable_oci.then(|| ("enableOCI".to_owned(), "true".to_owned())));
    fields.extend((!options.project.is_empty()).then(|| ("project".to_owned(), options.project.clone())));
    let shown = without_password(url);
    let verb = match known {
        None => repository::create(client, TYPE, &fields, &entries).await.map(|()| "added")?,
        Some(known) if known.has_data(&fields) => "unchanged",
        Some(known) if options.upsert => repository::replace(client, known, &fields).await.map(|()| "updated")?,
        Some(_) => {
            let message = format!("different credentials for {shown} already exist: pass --upsert to replace them");
            return Err(Failure::new(message).into());
        }
    };
    output.line(format!("Repository credentials for '{shown}' {verb}"))
}

async fn remove(client: &Client, options: Rm, output: &mut Output) -> Result<()> {
    let entries = repository::entries(client, TYPE).await?;
    let (writer, mut removed) = (options.write.writer(client, output), Vec::new());
    for url in &options.urls {
        let (found, url) = (find(&entries, url, options.project.as_deref()), without_password(url));
        let Some(entry) = found else {
            return Err(
                Failure::new(format!("there are no credentials for {url}: see `windlass repocreds list -o wide`, and pass --project for those of a project")).into()
            );
        };
        writer.require_yes(&format!("Are you sure you want to remove the credentials for '{url}'?"))?;
        removed.push((entry, url));
    }
    repository::delete(writer, &removed, "Repository credentials for").await
}

/// Returns the template with exactly this URL. Another spelling may be a separate template, such as one for Helm next
/// to one for Git, and must not be replaced or removed.
/// Without a project, it is the global one, or else the only one.
fn find<'a>(entries: &'a [RepositoryEntry], url: &str, project: Option<&str>) -> Option<&'a RepositoryEntry> {
    let (is_stored, shown) = (entries.iter().any(|entry| entry.url() == url), &without_password(url));
    let all = || entries.iter().filter(move |entry| entry.url() == url || (!is_stored && entry.shown_url() == *shown));
    let only = all().next().filter(|_| project.is_none() && all().count() == 1);
    all().find(|entry| entry.project() == project.unwrap_or_default()).or(only)
}

/// Returns a credential template in the format of Argo CD's `RepoCreds`, without secrets.
fn show(entry: &RepositoryEntry) -> Value {
    json!({
        "url": entry.shown_url(), "username": entry.text("username"), "type": entry.text("type"), "project": entry.project(),
        "hasSSHCreds": !entry.text("sshPrivateKey").is_empty(), "hasTLSCreds": !entry.text("tlsClientCertData").is_empty(),
    })
}

fn row(entry: &Value) -> Vec<String> {
    let text = |field: &str| entry[field].as_str().map_or_else(|| entry[field].to_string(), str::to_owned);
    ["url", "username", "hasSSHCreds", "hasTLSCreds", "project"].into_iter().map(text).collect()
}

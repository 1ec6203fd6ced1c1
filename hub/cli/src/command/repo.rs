//! `windlass repo`: manages repositories, stored in the same format as `argocd repo` uses.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use windlass_model::{
    repository_settings::{RepositoryEntry, SecretType},
    repository_url::without_password,
};

use super::repository::{self, Connection, CredentialOptions};
use crate::{
    client::Client,
    command::list::{self, Columns},
    failure::Failure,
    forecast::WriteFlags,
    output::{Document, ListFormat, Output},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Repo {
    /// Add a repository
    ///
    /// The hub first checks that it can connect to the repository, unless you pass --skip-check.
    Add(Box<Add>),
    /// List repositories and their connection status
    #[command(visible_alias = "ls")]
    List(ListRepositories),
    /// Show a repository and its connection status
    Get(Get),
    /// Remove repositories
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

/// The values of `--type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Type {
    Git,
    Oci,
    Helm,
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// URL of the repository
    url: String,
    #[command(flatten)]
    credentials: CredentialOptions,
    /// Type of the repository [default: git]
    #[arg(long = "type", value_enum)]
    kind: Option<Type>,
    /// Display name of the repository; required for Helm repositories
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// Project that the repository belongs to
    #[arg(long, default_value = "", hide_default_value = true)]
    project: String,
    /// Treat the Helm repository as an OCI registry
    #[arg(long)]
    enable_oci: bool,
    /// Skip verification of the server's TLS certificate or SSH host key
    #[arg(long, alias = "insecure-ignore-host-key")]
    insecure_skip_server_verification: bool,
    /// Connect to the OCI registry over plain HTTP
    #[arg(long)]
    insecure_oci_force_http: bool,
    /// Enable Git LFS for the repository
    #[arg(long)]
    enable_lfs: bool,
    /// Update the repository if it is already registered with different settings, and keep those that you omit
    #[arg(long)]
    upsert: bool,
    /// Remove the stored credentials, proxy, Git LFS and verification settings that you omit
    #[arg(long, requires = "upsert")]
    clear_credentials: bool,
    /// Add the repository without checking the connection
    #[arg(long)]
    skip_check: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ListRepositories {
    #[command(flatten)]
    look: DisplayOptions,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// URL of the repository
    url: String,
    /// Project of the repository, if the URL is registered in several projects
    #[arg(long)]
    project: Option<String>,
    #[command(flatten)]
    look: DisplayOptions,
}

/// The flags that `repo list` and `repo get` share.
#[derive(Args, Debug)]
struct DisplayOptions {
    /// Output format
    #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
    output: ListFormat,
    /// Skip the connection check
    #[arg(long)]
    skip_check: bool,
    /// Accepted for argocd compatibility; the connection status is never cached
    #[arg(long, hide = true, value_name = "HOW")]
    refresh: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Rm {
    /// URLs of the repositories
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// Project of the repository, if the URL is registered in several projects
    #[arg(long)]
    project: Option<String>,
    #[command(flatten)]
    write: WriteFlags,
}

const TYPE: SecretType = SecretType::Repository;

pub(crate) async fn run(client: &Client, command: Repo, output: &mut Output) -> Result<()> {
    match command {
        Repo::Add(options) => add(client, *options, output).await,
        Repo::List(ListRepositories { look }) => {
            let entries = repository::entries(client, TYPE).await?;
            print(look.at(client, entries).await?, look.output, output)
        }
        Repo::Get(options) => {
            let entries = repository::entries(client, TYPE).await?;
            let entry = find(&entries, &options.url, options.project.as_deref())?.clone();
            print_one(options.look.at(client, vec![entry]).await?, options.look.output, output)
        }
        Repo::Rm(options) => remove(client, options, output).await,
    }
}

impl Add {
    /// Returns the repository type to store, or an error if it conflicts with the URL or the other flags.
    fn kind(&self) -> Result<&'static str, Failure> {
        let of_charts = self.enable_oci || self.insecure_oci_force_http;
        match self.kind.unwrap_or(Type::Git) {
            Type::Oci if self.url.trim().starts_with("oci://") => Ok("oci"),
            Type::Oci => Err(Failure::usage("the URL of an OCI repository must start with oci://")),
            Type::Helm if self.name.is_empty() => {
                Err(Failure::usage("a Helm repository needs a --name, by which charts can refer to it"))
            }
            Type::Helm => Ok("helm"),
            Type::Git if of_charts => {
                Err(Failure::usage("--enable-oci and --insecure-oci-force-http require --type helm or --type oci"))
            }
            Type::Git => Ok("git"),
        }
    }

    /// Takes the type and the name from the entry that is updated, unless the user has given them.
    fn inherit(&mut self, known: &RepositoryEntry) {
        if self.name.is_empty() {
            known.text("name").clone_into(&mut self.name);
        }
        if self.kind.is_none() {
            self.kind = Type::from_str(known.repository_type(), true).ok();
            if self.kind != Some(Type::Git) {
                self.enable_oci |= known.flag("enableOCI");
                self.insecure_oci_force_http |= known.flag("insecureOCIForceHttp");
            }
        }
    }
}

async fn add(client: &Client, mut options: Add, output: &mut Output) -> Result<()> {
    if !options.upsert {
        options.kind()?;
    }
    options.project = client.project_or_tenant(&options.project).await?;
    let entries = repository::entries(client, TYPE).await?;
    let known = RepositoryEntry::matching(&entries, options.url.trim(), Some(&options.project)).into_iter().next();
    match known {
        Some(known) if options.upsert => options.inherit(known),
        None if options.upsert && options.project.is_empty() => refuse_wider_scope(&entries, options.url.trim())?,
        Some(_) | None => {}
    }
    let kind = options.kind()?;
    let mut url = options.url.trim();
    let shown = without_password(url);
    let mut fields = options.credentials.fields(url, output)?;
    let flags = [
        ("enableOCI", options.enable_oci),
        ("enableLfs", options.enable_lfs),
        ("insecure", options.insecure_skip_server_verification),
        ("insecureOCIForceHttp", options.insecure_oci_force_http),
    ];
    fields.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| (key.to_owned(), "true".to_owned())));
    fields.insert("type".to_owned(), kind.to_owned());
    if let Some(known) = known.filter(|_| options.upsert && !options.clear_credentials) {
        fields.insert("url".to_owned(), url.to_owned());
        fields.extend(known.kept_settings(&fields));
        // The stored URL can contain credentials too.
        if url == shown && known.url() != known.shown_url() {
            url = known.url();
        }
    }
    if !options.skip_check {
        let mut checked = fields.clone();
        if known.is_some() && url != shown {
            // Without any credential, the hub would check the stored ones in place of the URL's.
            checked.entry("username".to_owned()).or_default();
        }
        let found = repository::check(client, url, &options.project, &checked).await?;
        if found.status != "Successful" {
            let message =
                format!("{}; the repository was not added (pass --skip-check to add it anyway)", found.message);
            return Err(Failure::new(message).into());
        }
    }
    for (key, value) in [("url", url), ("name", &options.name), ("project", &options.project)] {
        if !value.is_empty() {
            fields.insert(key.to_owned(), value.to_owned());
        }
    }
    let verb = match known {
        None => repository::create(client, TYPE, &fields, &entries).await.map(|()| "added")?,
        Some(known) if known.has_data(&fields) => "unchanged",
        Some(known) if options.upsert => repository::replace(client, known, &fields).await.map(|()| "updated")?,
        Some(_) => {
            let message =
                format!("repository {shown} is already registered with different settings: pass --upsert to update it");
            return Err(Failure::new(message).into());
        }
    };
    output.line(format!("Repository '{shown}' {verb}"))
}

/// Fails if only a project has the repository. An update that omits `--project` would give its credentials to all projects.
fn refuse_wider_scope(entries: &[RepositoryEntry], url: &str) -> Result<(), Failure> {
    let Some(scoped) = RepositoryEntry::matching(entries, url, None).into_iter().next() else { return Ok(()) };
    let (url, project) = (without_password(url), scoped.project());
    Err(Failure::usage(format!(
        "repository {url} is registered only for project {project}: pass --project {project} to update it, or omit --upsert to \
         add it for all projects"
    )))
}

async fn remove(client: &Client, options: Rm, output: &mut Output) -> Result<()> {
    let entries = repository::entries(client, TYPE).await?;
    let (writer, mut removed) = (options.write.writer(client, output), Vec::new());
    for url in &options.urls {
        let entry = find(&entries, url, options.project.as_deref())?;
        let url = without_password(url);
        writer.require_yes(&format!("Are you sure you want to remove repository '{url}'?"))?;
        removed.push((entry, url));
    }
    repository::delete(writer, &removed, "Repository").await
}

/// Returns the registered repository with this URL and, if specified, project. Fails unless exactly one matches.
fn find<'a>(entries: &'a [RepositoryEntry], url: &str, project: Option<&str>) -> Result<&'a RepositoryEntry> {
    let (found, url) = (RepositoryEntry::matching(entries, url, project), without_password(url));
    match found.as_slice() {
        [only] => Ok(only),
        [] => Err(Failure::new(format!("the repository {url} is not registered: see `windlass repo list`")).into()),
        several => {
            let projects: Vec<String> = several.iter().map(|entry| format!("'{}'", entry.project())).collect();
            let message =
                format!("{url} is registered in several projects ({}): select one with --project", projects.join(", "));
            Err(Failure::usage(message).into())
        }
    }
}

/// Prints one repository: as a table with one row, or as a single JSON or YAML object instead of a list.
fn print_one(shown: Vec<Value>, format: ListFormat, output: &mut Output) -> Result<()> {
    match (format, shown.first()) {
        (ListFormat::Json, Some(one)) => output.document(Document::Json, one),
        (ListFormat::Yaml, Some(one)) => output.document(Document::Yaml, one),
        _ => print(shown, format, output),
    }
}

fn print(shown: Vec<Value>, format: ListFormat, output: &mut Output) -> Result<()> {
    let columns = Columns { narrow: COLUMNS, wide: &[] };
    let url = |repository: &Value| repository["repo"].as_str().unwrap_or_default().to_owned();
    list::print(output, format, &columns, shown, url, row)
}

impl DisplayOptions {
    /// Returns the repositories in Argo CD's output format, each with the result of the hub's connection check.
    async fn at(&self, client: &Client, entries: Vec<RepositoryEntry>) -> Result<Vec<Value>> {
        let prefixes = repository::entries(client, SecretType::CredentialTemplate).await?;
        // `-o name` prints no status, so it needs no connection check.
        let check = !self.skip_check && self.output != ListFormat::Name;
        let checks = entries.iter().map(|entry| async move {
            if !check {
                return Connection { status: "Unknown".to_owned(), message: String::new() };
            }
            match repository::check_stored(client, entry).await {
                Ok(connection) => connection,
                Err(error) => Connection { status: "Unknown".to_owned(), message: format!("{error:#}") },
            }
        });
        let connections: Vec<Connection> = stream::iter(checks).buffered(CHECKS_AT_A_TIME).collect().await;
        Ok(entries.iter().zip(connections).map(|(entry, connection)| show(entry, &connection, &prefixes)).collect())
    }
}

/// Returns a repository in the format of Argo CD's `Repository`, without secrets.
fn show(entry: &RepositoryEntry, connection: &Connection, prefixes: &[RepositoryEntry]) -> Value {
    let inherited = !entry.has_credentials() && prefixes.iter().any(|prefix| entry.url().starts_with(prefix.url()));
    json!({
        "repo": entry.shown_url(), "type": entry.repository_type(), "name": entry.text("name"), "project": entry.project(),
        "username": entry.text("username"), "insecure": entry.flag("insecure"), "enableOCI": entry.flag("enableOCI"),
        "enableLfs": entry.flag("enableLfs"), "inheritedCreds": inherited, "hasCreds": entry.has_credentials(),
        "connectionState": {"status": connection.status, "message": connection.message},
    })
}

const COLUMNS: &[&str] = &["TYPE", "NAME", "REPO", "INSECURE", "OCI", "LFS", "CREDS", "STATUS", "MESSAGE", "PROJECT"];

fn row(repository: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let field = |name: &str| text(&repository[name]);
    let credentials =
        if repository["inheritedCreds"] == json!(true) { "inherited".to_owned() } else { field("hasCreds") };
    let connection = &repository["connectionState"];
    vec![
        field("type"),
        field("name"),
        field("repo"),
        field("insecure"),
        field("enableOCI"),
        field("enableLfs"),
        credentials,
        text(&connection["status"]),
        text(&connection["message"]),
        field("project"),
    ]
}

/// The maximum number of concurrent connection checks. Each check occupies a request slot on the hub.
const CHECKS_AT_A_TIME: usize = 4;

//! `windlass app`: Applications, with the verbs, columns and exit codes of `argocd app`.

mod actions;
mod begin;
mod change;
mod create;
mod delete;
mod diff;
mod elsewhere;
mod get;
mod history;
mod local;
mod logs;
mod manifests;
mod operation;
mod outcome;
mod overlay;
mod patch;
mod progress;
mod resources;
mod revisions;
mod set;
mod source;
mod spec;
mod sync;
mod tree;
mod undo;
pub(super) mod unified;
mod wait;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use windlass_protocol::{
    application::{gives_way, is_operating},
    json,
    resource::Kind,
};

use crate::{
    client::{Client, Query, path},
    command::{
        list::{self, Columns, ListOptions},
        now,
    },
    failure::Failure,
    follow::Key,
    output::Output,
    view,
};

#[derive(Debug, Subcommand)]
pub(crate) enum App {
    /// List Applications
    #[command(visible_alias = "ls")]
    List(List),
    /// Show one Application with its resources
    Get(get::Get),
    /// Create an Application from options or files
    Create(Box<create::Create>),
    /// Change parts of an Application
    Set(Box<set::Set>),
    /// Take parts of an Application's source away
    Unset(set::Unset),
    /// Add a source to an Application with several
    AddSource(Box<set::AddSource>),
    /// Take a source from an Application with several
    RemoveSource(set::RemoveSource),
    /// Change an Application by a patch
    Patch(patch::Patch),
    /// Change an Application in an editor
    Edit(patch::Edit),
    /// Show what a sync would change: exit code 1 where there is a difference, 20 for errors
    Diff(diff::Diff),
    /// Sync Applications to their target, and wait for the result
    Sync(Box<sync::Sync>),
    /// Wait until Applications are synced and healthy
    Wait(wait::Wait),
    /// List the resources of an Application
    Resources(resources::Resources),
    /// Show resources as they are in the cluster
    GetResource(resources::GetResource),
    /// Delete a resource of an Application from its cluster
    DeleteResource(change::DeleteResource),
    /// Patch a resource of an Application in its cluster
    PatchResource(change::PatchResource),
    /// Print the manifests of an Application, as rendered from Git or as in the cluster
    Manifests(manifests::Manifests),
    /// Show what was deployed
    History(history::History),
    /// Go back to what was deployed before
    Rollback(history::Rollback),
    /// Print logs of an Application's pods
    Logs(logs::Logs),
    /// What can be done with resources, and doing it
    #[command(subcommand)]
    Actions(actions::Actions),
    /// End the operation that is under way
    TerminateOp(operation::Named),
    /// Agree to deletions that ask for it (Prune=confirm, Delete=confirm)
    ConfirmDeletion(operation::Named),
    /// Delete Applications and what they deployed
    #[command(visible_alias = "rm")]
    Delete(delete::Delete),
}

#[derive(Args, Debug, Default)]
pub(crate) struct List {
    #[command(flatten)]
    options: ListOptions,
    /// Only of these projects
    #[arg(short, long, value_name = "PROJECT", value_delimiter = ',')]
    project: Vec<String>,
    /// Only with this repository URL
    #[arg(short, long, value_name = "URL")]
    repo: Option<String>,
    /// Only with this path in the repository
    #[arg(short = 'P', long, value_name = "PATH")]
    path: Option<String>,
    /// Only for this cluster, name or URL
    #[arg(short, long, value_name = "CLUSTER")]
    cluster: Option<String>,
}

/// Which Applications a command is about: names, or a selection.
#[derive(Args, Debug, Default)]
pub(crate) struct Targets {
    /// Names, or NAMESPACE/NAME
    #[arg(value_name = "NAME", required_unless_present_any = ["selector", "project"])]
    names: Vec<String>,
    /// All Applications with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "names")]
    selector: Option<String>,
    /// All Applications of these projects
    #[arg(long, value_name = "PROJECT", value_delimiter = ',', conflicts_with = "names")]
    project: Vec<String>,
}

pub(crate) async fn run(client: &Client, command: App, output: &mut Output) -> Result<()> {
    match command {
        App::List(options) => list_apps(client, options, output).await,
        App::Get(options) => get::get(client, options, output).await,
        App::Create(options) => create::run(client, *options, output).await,
        App::Set(options) => set::set(client, *options, output).await,
        App::Unset(options) => set::unset(client, options, output).await,
        App::AddSource(options) => set::add_source(client, *options, output).await,
        App::RemoveSource(options) => set::remove_source(client, options, output).await,
        App::Patch(options) => patch::patch(client, options, output).await,
        App::Edit(options) => patch::edit(client, options, output).await,
        App::Diff(options) => diff::run(client, options, output).await,
        App::Sync(options) => sync::run(client, *options, output).await,
        App::Wait(options) => wait::run(client, options, output).await,
        App::Resources(options) => resources::resources(client, options, output).await,
        App::GetResource(options) => resources::get_resource(client, options, output).await,
        App::DeleteResource(options) => change::delete(client, options, output).await,
        App::PatchResource(options) => change::patch(client, options, output).await,
        App::Manifests(options) => manifests::run(client, options, output).await,
        App::History(options) => history::history(client, options, output).await,
        App::Rollback(options) => history::rollback(client, options, output).await,
        App::Logs(options) => logs::run(client, options, output).await,
        App::Actions(command) => actions::run(client, command, output).await,
        App::TerminateOp(options) => operation::terminate(client, options, output).await,
        App::ConfirmDeletion(options) => operation::confirm_deletion(client, options, output).await,
        App::Delete(options) => delete::run(client, options, output).await,
    }
}

/// Silent clusters that a list speaks of.
const SILENCES_MAX: usize = 10;

async fn list_apps(client: &Client, options: List, output: &mut Output) -> Result<()> {
    let mut apps = options.options.fetch(client, Kind::Application).await?;
    if apps.is_empty() && !options.options.all_namespaces {
        output.say(format!("No Applications in namespace {}; -A looks into all.", client.namespace()));
    }
    let destinations = match &options.cluster {
        Some(wanted) => Some(names_of(client, wanted).await),
        None => None,
    };
    apps.retain(|app| options.picks(app, destinations.as_deref()));
    apps.sort_by_cached_key(view::qualified);
    for (silence, count) in view::silences(&apps).into_iter().take(SILENCES_MAX) {
        output.say(format!("Warning: {silence}: {count} of these Applications may have changed since"));
    }
    let columns = Columns { narrow: view::APP_COLUMNS, wide: view::APP_COLUMNS_WIDE };
    list::print(output, options.options.output, &columns, apps, view::qualified, view::app_row)
}

/// A cluster's name and URLs, by any of them; whoever may not read clusters gets the one that was written.
async fn names_of(client: &Client, wanted: &str) -> Vec<String> {
    let clusters = client.list(Kind::Cluster, None, &Query::default()).await.unwrap_or_default();
    let names = |cluster: &Value| {
        let servers = view::items(cluster, &["spec", "servers"]).filter_map(Value::as_str);
        std::iter::once(json::text(cluster, &["metadata", "name"])).chain(servers).map(str::to_owned).collect()
    };
    let mut known = clusters.iter().map(names).filter(|names: &Vec<String>| names.iter().any(|name| name == wanted));
    known.next().unwrap_or_else(|| vec![wanted.to_owned()])
}

impl List {
    /// `destinations` are the names and URLs of the wanted cluster.
    fn picks(&self, app: &Value, destinations: Option<&[String]>) -> bool {
        let empty = Value::Null;
        let spec = app.get("spec").unwrap_or(&empty);
        let source = |field: &str, wanted: &Option<String>| {
            let same =
                |wanted: &String| view::sources(spec).iter().any(|source| json::text(source, &[field]) == wanted);
            wanted.as_ref().is_none_or(same)
        };
        let destination = |names: &[String]| {
            let written = ["name", "server"].map(|field| json::text(spec, &["destination", field]));
            names.iter().any(|name| written.contains(&name.as_str()))
        };
        in_projects(&self.project, app)
            && source("repoURL", &self.repo)
            && source("path", &self.path)
            && destinations.is_none_or(destination)
    }
}

impl Targets {
    /// Whether they are chosen by what they have in common: nobody has named a single one.
    const fn is_selection(&self) -> bool {
        self.names.is_empty()
    }

    /// The Applications as they are now.
    ///
    /// # Errors
    /// A name that does not exist, or a selection that is empty.
    async fn fetch(&self, client: &Client) -> Result<Vec<Value>> {
        let mut apps: Vec<Value> = Vec::new();
        if self.names.is_empty() {
            let query = Query { selector: self.selector.clone() };
            apps = client.list(Kind::Application, Some(client.namespace()), &query).await?;
            apps.retain(|app| in_projects(&self.project, app));
            if apps.is_empty() {
                let namespace = client.namespace();
                return Err(Failure::new(format!("no Application in namespace {namespace} is selected")).into());
            }
        }
        for name in &self.names {
            let (namespace, name) = client.qualified(name);
            let app = client.get(&path(Kind::Application, Some(&namespace), Some(&name))).await?;
            if !apps.iter().any(|known| key(known) == key(&app)) {
                apps.push(app);
            }
        }
        Ok(apps)
    }

    /// Namespace and name of each, without asking the hub for what is named.
    async fn keys(&self, client: &Client) -> Result<Vec<Key>> {
        if self.names.is_empty() {
            return Ok(self.fetch(client).await?.iter().map(key).collect());
        }
        Ok(self.names.iter().map(|name| client.qualified(name)).collect())
    }
}

/// Changes an Application as it is now; says whether there was anything to change. Somebody else's change in between is
/// taken into account by changing again.
///
/// # Errors
/// `change` refuses, or the hub does.
async fn update(client: &Client, key: &Key, change: impl Fn(&mut Value) -> Result<()>) -> Result<bool> {
    let address = app_path(key);
    let mut tries = UPDATES;
    loop {
        let app = client.get(&address).await?;
        let mut wanted = app.clone();
        change(&mut wanted)?;
        if wanted == app {
            return Ok(false);
        }
        tries -= 1;
        match client.replace(&address, &wanted).await {
            Ok(_) => return Ok(true),
            Err(error) if error.is_conflict() && tries > 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// How often a change meets somebody else's before it is given up.
const UPDATES: u32 = 5;

/// Path of an Application.
fn app_path(key: &Key) -> String {
    path(Kind::Application, Some(&key.0), Some(&key.1))
}

/// Namespace and name of an object.
fn key(app: &Value) -> Key {
    (json::text(app, &["metadata", "namespace"]).to_owned(), json::text(app, &["metadata", "name"]).to_owned())
}

fn in_projects(projects: &[String], app: &Value) -> bool {
    let empty = Value::Null;
    let project = view::project(app.get("spec").unwrap_or(&empty));
    projects.is_empty() || projects.iter().any(|wanted| wanted == project)
}

fn is_deleting(app: &Value) -> bool {
    !json::text(app, &["metadata", "deletionTimestamp"]).is_empty()
}

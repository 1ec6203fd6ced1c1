//! `windlass proj`: shows and changes AppProjects, with the same commands as `argocd proj`.
//!
//! Each change reads the project and writes it back with the same `resourceVersion`, so concurrent changes are not
//! lost. See `edit`.

mod create;
mod edit;
mod exposure;
mod lint;
mod lists;
mod options;
mod overlaps;
pub(super) mod private_clusters;
mod role;
mod show;
mod signature;
mod tenant;
mod trust;
mod window;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_formats::command;
use windlass_model::{
    manifest,
    repository_settings::SecretType,
    resource::{Kind, is_tenant},
    views::ClusterRef,
};

use crate::{
    args::Global,
    client::{Client, HubCommands, Query, WriteRequest, path},
    command::list::{self, Columns, GetOptions, ListOptions},
    failure::Failure,
    forecast::WriteFlags,
    output::Output,
    view,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Proj {
    /// List projects
    #[command(visible_alias = "ls")]
    List(ListOptions),
    /// Show the settings of a project
    Get(GetOptions),
    /// Create a project from flags or from a file
    ///
    /// With --tenant, the command creates everything that a team needs to add its own clusters, repositories and Applications:
    ///
    ///   windlass proj create shop --tenant --group shop-team --dest 'eu-1,shop-*'
    #[command(verbatim_doc_comment)]
    Create(Box<create::Create>),
    /// Edit the spec of a project in your editor
    ///
    /// The editor is taken from WINDLASS_EDITOR, KUBE_EDITOR or EDITOR, in that order. The default is vi.
    Edit(edit::Edit),
    /// Change the settings of a project
    ///
    /// A flag that sets a list, such as --src or --dest, replaces the whole list. If Applications would lose their destination, the
    /// command lists them, and needs a confirmation or --yes.
    Set(Box<create::Set>),
    /// Delete projects
    ///
    /// A project cannot be deleted while Applications use it. Its repository Secrets, its clusters and a tenant's hub namespace
    /// are kept, and private clusters stay private. The command prints how to delete them.
    #[command(visible_alias = "rm")]
    Delete(Delete),
    /// Add a repository to the project's allowed sources
    AddSource(lists::Source),
    /// Remove a repository from the project's allowed sources
    RemoveSource(lists::Source),
    /// Require signed commits in a project and trust a GPG key
    AddSignatureKey(signature::Key),
    /// Remove a trusted GPG key from a project
    ///
    /// When the last key is removed, the project no longer requires signed commits.
    RemoveSignatureKey(signature::Key),
    /// Add a cluster and namespace to the project's allowed destinations
    AddDestination(lists::Destination),
    /// Remove a cluster and namespace from the project's allowed destinations
    RemoveDestination(lists::Destination),
    /// Add the service account that a project uses to deploy to a destination
    AddDestinationServiceAccount(lists::ServiceAccount),
    /// Remove the service account that a project uses to deploy to a destination
    RemoveDestinationServiceAccount(lists::ServiceAccount),
    /// Allow the Applications in a namespace to use a project
    AddSourceNamespace(lists::SourceNamespace),
    /// Stop allowing the Applications in a namespace to use a project
    RemoveSourceNamespace(lists::SourceNamespace),
    /// Add a cluster-scoped resource kind to the project's allow list
    ///
    /// With --list deny, the kind is removed from the deny list instead.
    AllowClusterResource(lists::ClusterKind),
    /// Remove a cluster-scoped resource kind from the project's allow list
    ///
    /// With --list deny, the kind is added to the deny list instead.
    DenyClusterResource(lists::ClusterKind),
    /// Remove a namespaced resource kind from the project's deny list
    ///
    /// With --list allow, the kind is added to the allow list instead.
    AllowNamespaceResource(lists::NamespacedKind),
    /// Add a namespaced resource kind to the project's deny list
    ///
    /// With --list allow, the kind is removed from the allow list instead.
    DenyNamespaceResource(lists::NamespacedKind),
    /// Add a resource kind to the project's ignore list for orphaned resources
    ///
    /// The setting is stored for Argo CD compatibility and has no effect.
    AddOrphanedIgnore(lists::Orphaned),
    /// Remove a resource kind from the project's ignore list for orphaned resources
    ///
    /// The setting is stored for Argo CD compatibility and has no effect.
    RemoveOrphanedIgnore(lists::Orphaned),
    /// Allow a project's Applications to create projects, Applications of any project and hub settings
    ///
    /// Every user who can commit to the repositories of these Applications can then administer the hub.
    Trust(trust::TrustedProject),
    /// Remove a project's trust, and its grants for the hub's settings
    ///
    /// The objects that its Applications have created are kept. Only `windlass proj trust` restores the trust.
    Untrust(trust::TrustedProject),
    /// Check projects for Applications that they deny and for invalid role policies
    ///
    /// Exits with 1 if it finds a problem.
    Lint(lint::Lint),
    /// Manage the roles of a project
    #[command(subcommand)]
    Role(role::Role),
    /// Manage the sync windows of a project
    #[command(subcommand, visible_alias = "window")]
    Windows(window::Windows),
}

#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Names of the projects
    #[arg(required = true, value_name = "PROJECT")]
    names: Vec<String>,
    #[command(flatten)]
    write: WriteFlags,
}

pub(crate) async fn run(global: &Global, client: &Client, command: Proj, output: &mut Output) -> Result<()> {
    match command {
        Proj::List(options) => list_projects(client, options, output).await,
        Proj::Get(options) => get(client, options, output).await,
        Proj::Create(options) => Box::pin(create::create(client, *options, output)).await,
        Proj::Trust(project) => project.trust(client, output).await,
        Proj::Untrust(project) => project.untrust(client, output).await,
        Proj::Lint(options) => lint::run(client, options, output).await,
        Proj::Edit(options) => edit::run(client, options, output).await,
        Proj::Set(options) => Box::pin(create::set(client, *options, output)).await,
        Proj::Delete(options) => Box::pin(delete(client, &HubCommands::new(global)?, options, output)).await,
        Proj::AddSource(options) => lists::add_source(client, options, output).await,
        Proj::RemoveSource(options) => lists::remove_source(client, options, output).await,
        Proj::AddSignatureKey(key) => key.add(client, output).await,
        Proj::RemoveSignatureKey(key) => key.remove(client, output).await,
        Proj::AddDestination(options) => lists::add_destination(client, options, output).await,
        Proj::RemoveDestination(options) => lists::remove_destination(client, options, output).await,
        Proj::AddDestinationServiceAccount(options) => lists::add_service_account(client, options, output).await,
        Proj::RemoveDestinationServiceAccount(options) => lists::remove_service_account(client, options, output).await,
        Proj::AddSourceNamespace(options) => lists::add_source_namespace(client, options, output).await,
        Proj::RemoveSourceNamespace(options) => lists::remove_source_namespace(client, options, output).await,
        Proj::AllowClusterResource(options) => lists::cluster_kind(client, options, true, output).await,
        Proj::DenyClusterResource(options) => lists::cluster_kind(client, options, false, output).await,
        Proj::AllowNamespaceResource(options) => lists::namespaced_kind(client, options, true, output).await,
        Proj::DenyNamespaceResource(options) => lists::namespaced_kind(client, options, false, output).await,
        Proj::AddOrphanedIgnore(options) => lists::add_orphaned(client, options, output).await,
        Proj::RemoveOrphanedIgnore(options) => lists::remove_orphaned(client, options, output).await,
        Proj::Role(command) => role::run(client, command, output).await,
        Proj::Windows(command) => window::run(client, command, output).await,
    }
}

async fn list_projects(client: &Client, options: ListOptions, output: &mut Output) -> Result<()> {
    let mut projects = options.fetch(client, Kind::AppProject).await?;
    projects.sort_by_cached_key(list::plain_name);
    let columns = Columns { narrow: show::COLUMNS, wide: &[] };
    list::print(output, options.output, &columns, projects, list::plain_name, show::row)
}

async fn get(client: &Client, options: GetOptions, output: &mut Output) -> Result<()> {
    let (namespace, name) = client.project(&options.name).await?;
    let project = client.get(&path(Kind::AppProject, Some(&namespace), Some(&name))).await?;
    match options.output {
        Some(format) => output.document(format, &project),
        None => {
            let details = Box::pin(client.find(&format!("/api/v1/projects/{name}/detailed"))).await?;
            show::page(output, &project, &details.unwrap_or_default())
        }
    }
}

async fn delete(client: &Client, hub: &HubCommands, options: Delete, output: &mut Output) -> Result<()> {
    let (mut names, mut requests) = (Vec::new(), Vec::new());
    for name in &options.names {
        let (namespace, name) = client.project(name).await?;
        let body = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
        requests.push(WriteRequest::delete(path(Kind::AppProject, Some(&namespace), Some(&name)), body));
        names.push(name);
    }
    let writer = &mut options.write.writer(client, output);
    if writer.is_reviewing() {
        for name in &names {
            require_unused(client, name).await?;
        }
    }
    writer.review(&requests).await?;
    for (name, request) in names.iter().zip(&requests) {
        writer.require_yes(&format!("Are you sure you want to delete project '{name}'?"))?;
        require_unused(client, name).await?;
        let commands = Box::pin(cleanup_commands(client, hub, request.path(), name)).await.join("\n  ");
        writer.send(request).await??;
        let output = &mut *writer.output;
        output.line(format!("project '{name}' deleted"))?;
        if !commands.is_empty() {
            output.print_message(format!(
                "Secrets or clusters of {name} remain on the hub. To delete them, run:\n  {commands}"
            ));
        }
    }
    Ok(())
}

async fn require_unused(client: &Client, name: &str) -> Result<()> {
    let apps = client.list(Kind::Application, None, &Query::default()).await?;
    let users: Vec<String> = apps
        .iter()
        .filter(|app| view::project(app.get("spec").unwrap_or(&Value::Null)) == name)
        .map(view::qualified)
        .collect();
    if let Some(first) = users.first() {
        let message = format!("project is referenced by {} applications, such as {first}", users.len());
        return Err(Failure::new(message).into());
    }
    Ok(())
}

/// Returns the commands that delete the objects that outlive a project, as far as the user may read them.
async fn cleanup_commands(client: &Client, hub: &HubCommands, address: &str, name: &str) -> Vec<String> {
    let HubCommands { kubectl, windlass } = hub;
    let has_namespace = client.get(address).await.is_ok_and(|project| is_tenant(&project));
    let mut commands =
        Vec::from_iter(has_namespace.then(|| kubectl.clone().and(command!("delete namespace {}", name))));
    let control = client.control_namespace().await.unwrap_or_default();
    for kind in [SecretType::Repository, SecretType::CredentialTemplate] {
        let entries = super::repository::entries(client, kind).await.unwrap_or_default();
        let own = entries.iter().filter(|entry| entry.text("project") == name);
        commands.extend(
            own.map(|entry| kubectl.clone().and(command!("delete secret {} -n {}", entry.secret_name, control))),
        );
    }
    let clusters = client.list(Kind::Cluster, None, &Query::default()).await.unwrap_or_default();
    let own = clusters.iter().filter(|cluster| ClusterRef::new(cluster).spec().project() == name);
    commands.extend(own.map(|cluster| windlass.clone().and(command!("cluster rm {}", manifest::name(cluster)))));
    commands.into_iter().map(String::from).collect()
}

//! `windlass cluster`: manages clusters and the tokens with which their agents enrol.

pub(crate) mod add;
pub(crate) mod approve;
mod filter;
mod fleet_token;
mod install;
pub(crate) mod join;
pub(crate) mod recipients;
mod set;
pub(crate) mod too_old;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use windlass_formats::{command, time::Millis};
use windlass_model::{
    cluster_values::{PublishedValues, is_publishing},
    resource::{ClusterMode, ClusterPhase, Kind, own_server},
    site::LocalHold,
    sops::GroupMembership,
    views::{ClusterRef, ClusterStatusRef, FactsRef},
};
use windlass_protocol::{
    clock::CLOCK_SKEW,
    message::{DOWNLOAD_FACT, DownloadProgress},
};

use crate::{
    client::{Client, WriteRequest, path},
    command::list::{self, Columns, GetOptions, ListOptions},
    forecast::WriteFlags,
    output::{Output, clean},
    view,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// List clusters
    #[command(visible_alias = "ls")]
    List(List),
    /// Show a cluster and the status of its agent
    Get(GetOptions),
    /// Register clusters, and install their agents or print the command that starts one
    ///
    /// The hub never connects to the cluster and needs no credentials for it. An agent connects to the hub instead,
    /// using a single-use join token that this command creates.
    ///
    /// With --kube-context, --all-contexts or --waiting, this command also installs the agents, with your kubeconfig's
    /// credentials, and waits until they connect. You can repeat it: an agent that has enrolled is not changed. It
    /// exits with 1 if any cluster fails.
    Add(Box<add::Add>),
    /// Change the labels, annotations, API server URLs, project or air-gapped mode of a cluster
    Set(set::Set),
    /// Create a new join token for a cluster and print the command that starts its agent
    Token(add::Token),
    /// Print a .sops.yaml that encrypts to the age keys of clusters
    ///
    /// Without names or a selector, all clusters are included. For many clusters, use `windlass key-group`.
    Recipients(recipients::ClusterSelection),
    /// Manage fleet tokens, with which agents register new clusters
    #[command(subcommand, visible_alias = "fleet-tokens")]
    FleetToken(fleet_token::FleetTokenCommand),
    /// List the clusters that agents have requested with a fleet token and that await approval
    Requests(approve::Requests),
    /// Approve clusters that agents have requested with a fleet token
    ///
    /// The hub creates each new cluster, and its agent connects at its next attempt. An existing cluster keeps its labels
    /// and Applications, and its previous agent is revoked.
    Approve(approve::Approval),
    /// Reject clusters that agents have requested with a fleet token
    ///
    /// The agent exits with an error, and another agent can request the name.
    Reject(approve::Decision),
    /// Remove clusters from the hub and revoke the access of their agents
    ///
    /// No resources in the clusters are deleted.
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Args, Debug)]
pub(crate) struct List {
    #[command(flatten)]
    options: ListOptions,
    #[command(flatten)]
    filter: filter::AgentFilter,
}

#[derive(Args, Debug)]
pub(crate) struct Rm {
    /// Names of the clusters
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Accepted for compatibility; this command never deletes resources in the cluster
    #[arg(long)]
    orphan: bool,
    #[command(flatten)]
    write: WriteFlags,
}

pub(crate) async fn run(client: &Client, command: Cluster, output: &mut Output) -> Result<()> {
    match command {
        Cluster::List(List { options, filter }) => {
            let mut clusters = options.fetch(client, Kind::Cluster).await?;
            clusters.retain(|cluster| filter.matches(ClusterRef::new(cluster)));
            clusters.sort_by_cached_key(list::plain_name);
            let columns = Columns {
                narrow: &["SERVER", "NAME", "VERSION", "STATUS", "MESSAGE", "PROJECT", "AGENT"],
                wide: &["APPS", "GENERATION", "HUB", "TRANSPORT", "SINCE", "LABELS"],
            };
            let requests = Box::pin(approve::request_notes(client, &clusters)).await;
            list::print(output, options.output, &columns, clusters, list::plain_name, |object| {
                row(ClusterRef::new(object), requests.get(&list::plain_name(object)).map(String::as_str))
            })
        }
        Cluster::Get(options) => get(client, options, output).await,
        Cluster::Add(options) => add::run(client, *options, output).await,
        Cluster::Recipients(selection) => recipients::run(client, &selection, output).await,
        Cluster::FleetToken(command) => fleet_token::run(client, command, output).await,
        Cluster::Requests(options) => approve::list(client, &options, output).await,
        Cluster::Approve(options) => approve::approve(client, &options, output).await,
        Cluster::Reject(options) => approve::reject(client, &options, output).await,
        Cluster::Set(options) => set::run(client, &options, output).await,
        Cluster::Token(options) => add::token(client, options, output).await,
        Cluster::Rm(options) => remove(client, options, output).await,
    }
}

fn row(cluster: ClusterRef<'_>, request: Option<&str>) -> Vec<String> {
    let status = cluster.status();
    vec![
        servers(cluster),
        cluster.metadata().name().to_owned(),
        status.facts().kubernetes_version().to_owned(),
        shown_phase(cluster),
        message(cluster, request),
        cluster.spec().project().to_owned(),
        status.facts().agent_version().to_owned(),
        number(status.assignments()),
        generation(status),
        number(status.hub()),
        transport(status).to_owned(),
        status.last_transition_time().unwrap_or_default().to_owned(),
        view::labels(cluster.metadata().labels()),
    ]
}

/// Returns the transport of the agent's connection, or an empty string without one.
fn transport(status: ClusterStatusRef<'_>) -> &str {
    if status.phase() == ClusterPhase::Connected { status.facts().transport() } else { "" }
}

async fn get(client: &Client, options: GetOptions, output: &mut Output) -> Result<()> {
    let object = client.get(&path(Kind::Cluster, None, Some(&options.name))).await?;
    if let Some(format) = options.output {
        return output.document(format, &object);
    }
    let cluster = ClusterRef::new(&object);
    let (metadata, status) = (cluster.metadata(), cluster.status());
    output.field("Name", metadata.name())?;
    output.field("Status", &shown_phase(cluster))?;
    output.field("Since", status.last_transition_time().unwrap_or_default())?;
    too_old::show(cluster, output)?;
    if ClusterMode::of_cluster(&object) == ClusterMode::Observe {
        output.field("Mode", ClusterMode::Observe.as_str())?;
    }
    if let Some(schedule) = status.schedule() {
        output.field("Connects", schedule)?;
    }
    if let Some(hold) = LocalHold::of_cluster(&object) {
        output.field("Hold", &hold.message())?;
    }
    if let Some(note) =
        Box::pin(approve::request_notes(client, std::slice::from_ref(&object))).await.get(metadata.name())
    {
        output.field("Request", note)?;
    }
    output.field("Project", cluster.spec().project())?;
    Box::pin(super::proj::private_clusters::show(client, &object, output)).await?;
    output.field("Server", &servers(cluster))?;
    output.field("Labels", &view::labels(metadata.labels()))?;
    output.field("Annotations", &view::labels(metadata.annotations()))?;
    output.field("Applications", &number(status.assignments()))?;
    output.field("Generation", &generation(status))?;
    output.field("Hub", &number(status.hub()))?;
    let orphaned = status.orphaned();
    if !orphaned.is_empty() {
        // These Applications keep running in the cluster, but the hub neither updates nor deletes them.
        output.field("Orphaned", &orphaned.join(", "))?;
    }
    if is_publishing(&object) {
        let values = PublishedValues::of_cluster(&object);
        match values.problem() {
            Some(problem) => output.field("Values", &problem.to_string())?,
            None => output.line("Values:")?,
        }
        for key in values.keys() {
            output.field(&format!("  {key}"), &values.get(key).map_or_else(|why| format!("<{why}>"), str::to_owned))?;
        }
    }
    let facts = status.facts().as_json().as_object();
    if let Some(facts) = facts.filter(|facts| !facts.is_empty()) {
        output.line("Facts:")?;
        for (key, value) in facts {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            output.field(&format!("  {}", clean(key)), &text)?;
        }
    }
    Ok(())
}

async fn remove(client: &Client, options: Rm, output: &mut Output) -> Result<()> {
    let body = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
    let requests =
        options.names.iter().map(|name| WriteRequest::delete(path(Kind::Cluster, None, Some(name)), body.clone()));
    let requests = Vec::from_iter(requests);
    let writer = &mut options.write.writer(client, output);
    writer.review(&requests).await?;
    for (name, request) in options.names.iter().zip(&requests) {
        writer
            .require_yes(&format!("Are you sure you want to remove cluster {name} and revoke its agent's access?"))?;
        // A user may be allowed to delete a cluster but not to read it.
        let groups = GroupMembership::of_cluster(&client.get(request.path()).await.unwrap_or_default());
        writer.send(request).await??;
        let output = &mut *writer.output;
        for group in groups.keys() {
            output.print_message(format!(
                "The cluster had the keys of a key group. Run `{}`.",
                command!("windlass key-group rotate {}", group)
            ));
        }
        output.line(format!("cluster '{name}' removed"))?;
        output.print_message(
            "The cluster's agent stops applying changes when it next reaches a hub. Resources in the cluster are \
             kept.",
        );
    }
    Ok(())
}

/// Returns the column MESSAGE: a too old agent, a pause, a local hold, any problem of the agent, and the request of a new agent.
fn message(cluster: ClusterRef<'_>, request: Option<&str>) -> String {
    let object = cluster.as_json();
    let pause = windlass_model::application::is_skipped(object).then(|| "paused by skip-reconcile".to_owned());
    let is_explained = request.is_some() && cluster.phase() == ClusterPhase::Pending;
    let problem = Some(agent_problem(cluster)).filter(|problem| !problem.is_empty() && !is_explained);
    let hold = LocalHold::of_cluster(object).map(|hold| hold.message());
    let schedule = cluster.status().schedule_error().map(str::to_owned);
    let mode = (ClusterMode::of_cluster(object) == ClusterMode::Observe).then(|| "observe mode".to_owned());
    let site = cluster.status().air_gap();
    let delay = if site.needs_export() || site.awaits_report() { " (may not have reached the site)" } else { "" };
    let stops = mode.into_iter().chain(pause).map(|stop| stop + delay);
    let notes = too_old::note(cluster).into_iter().chain(stops).chain(hold).chain(schedule).chain(problem);
    notes.chain(request.map(str::to_owned)).collect::<Vec<_>>().join("; ")
}

fn agent_problem(cluster: ClusterRef<'_>) -> String {
    use ClusterPhase::{AirGapped, Connected, Disconnected, Pending, Revoked, Scheduled};

    let (status, facts) = (cluster.status(), cluster.status().facts());
    let since = status.last_transition_time().unwrap_or_default();
    match cluster.phase().known() {
        _ if !status.message().is_empty() => status.message().to_owned(),
        Some(Pending) => "no agent has joined".to_owned(),
        Some(Connected | Disconnected | Scheduled) if !facts.disk_error().is_empty() => {
            format!("the agent cannot save the desired state to its disk: {}", facts.disk_error())
        }
        Some(Scheduled) => format!("connects {}; last contact {since}", status.schedule().unwrap_or_default()),
        Some(Disconnected) if !since.is_empty() => format!("since {since}"),
        Some(Connected) if !facts.api_server_error().is_empty() => facts.api_server_error().to_owned(),
        Some(Connected) if !facts.writes_blocked().is_empty() => facts.writes_blocked().to_owned(),
        Some(Connected) => {
            let warnings = [
                Some(facts.lease_warning().to_owned()).filter(|warning| !warning.is_empty()),
                describe_skew(facts),
                describe_download(facts),
            ];
            warnings.into_iter().flatten().collect::<Vec<_>>().join("; ")
        }
        Some(Disconnected | Revoked | AirGapped) | None => String::new(),
    }
}

/// Returns the progress of the agent's download, if one is taking long.
fn describe_download(facts: FactsRef<'_>) -> Option<String> {
    let progress = facts.as_json().get(DOWNLOAD_FACT)?.clone();
    Some(serde_json::from_value::<DownloadProgress>(progress).ok()?.message())
}

/// Returns a warning if the agent reports that its system clock differs much from the hub's.
fn describe_skew(facts: FactsRef<'_>) -> Option<String> {
    let seconds = facts.as_json().get(CLOCK_SKEW)?.as_i64()?;
    let (amount, direction) =
        (Millis::from_secs(seconds.unsigned_abs()), if seconds > 0 { "ahead of" } else { "behind" });
    Some(format!(
        "clock skew: the agent's clock is {} {direction} the hub's; check NTP on its host",
        amount.human_duration()
    ))
}

/// Returns the phase, marked if the hub cannot confirm it.
fn shown_phase(cluster: ClusterRef<'_>) -> String {
    format!("{}{}", cluster.phase(), if cluster.status().is_stale() { " (stale)" } else { "" })
}

fn servers(cluster: ClusterRef<'_>) -> String {
    let urls = cluster.spec().servers();
    if urls.is_empty() { own_server(cluster.metadata().name()) } else { urls.join(",") }
}

/// Formats the desired-state generation of a cluster. If the agent lags behind, the format is `acknowledged/desired`.
fn generation(status: ClusterStatusRef<'_>) -> String {
    let desired = number(status.generation());
    match status.acknowledged_generation() {
        Some(acknowledged) if Some(acknowledged) != status.generation() => format!("{acknowledged}/{desired}"),
        _ => desired,
    }
}

fn number(value: Option<u64>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

//! `windlass hub`: shows and manages the hubs, their Raft membership and their keys.

mod members;
mod problems;
mod upgrade;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_formats::{command, json};

pub(crate) use self::members::{other_hubs, update_kubeconfig};
use self::upgrade::{HubUpgrade, OldAgent};
use crate::{
    client::{Client, WriteRequest},
    failure::Failure,
    forecast::WriteFlags,
    output::{Document, ListFormat, Output, Table},
    view,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Hub {
    /// Show the members, leader, log position and problems of the hubs
    ///
    /// Exits with 1 if the hubs have no leader or no majority, or if an operator key file or the API's certificate is
    /// unusable. Other problems are warnings, unless you pass --strict.
    ///
    /// While a hub is older than this CLI, the command also checks the upgrade to the CLI's version. Each hub and each
    /// agent that is too old for it is a problem. Air-gapped sites, and agents after the upgrade, are only warnings.
    Status(Status),
    /// List the hubs in the hub cluster
    Members(Members),
    /// Point the kubeconfig context at a running hub, and store the other hubs in it
    ///
    /// Run this command after you add or replace hubs, or when the context's hub is lost. kubectl then uses the running
    /// hub, and every copy of the kubeconfig lets windlass try the other hubs. With --server, the context gets that hub.
    UpdateKubeconfig,
    /// Create a join token for adding a hub to the hub cluster
    Token(Token),
    /// Permanently remove a hub from the hub cluster
    ///
    /// The data directory of a removed hub cannot be used again.
    #[command(visible_alias = "rm")]
    Remove(Remove),
    /// Transfer Raft leadership to another hub
    TransferLeader(TransferLeader),
    /// Replace the root certificate that hubs and agents trust
    ///
    /// The rotation has two steps. Run the command without flags to create the new root. When every agent has the new
    /// root, run it with --finish to remove the old root.
    RotateRoot(RotateRoot),
    /// Show which operator key encrypts stored data and which hubs have it
    ///
    /// Exits with 1 if the key file of a hub lacks a key that is needed.
    OperatorKey(OperatorKey),
    /// Re-encrypt all stored data with the newest operator key
    ///
    /// First append the new key as the last line of the operator key file on every hub. Follow the progress with
    /// `windlass hub operator-key`, and keep the older keys until it has finished.
    RotateOperatorKey(RotateOperatorKey),
}

#[derive(Args, Debug)]
pub(crate) struct OperatorKey {
    /// Print the key status as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

#[derive(Args, Debug)]
pub(crate) struct RotateOperatorKey {
    /// Start even if hubs that are down may lack the new key; they need it when they restart
    #[arg(long)]
    force: bool,
    /// Also replace everything derived from a stolen key: ends sessions and issued tokens, and redeploys Applications
    /// with Secrets or random values
    #[arg(long)]
    after_theft: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RotateRoot {
    /// Finish the rotation by removing the old root certificate
    #[arg(long)]
    finish: bool,
    /// Finish even if some connected agents lack the new root; they are disconnected and renew their certificates when
    /// they reconnect
    #[arg(long, requires = "finish")]
    force: bool,
    #[command(flatten)]
    write: WriteFlags,
}

#[derive(Args, Debug)]
pub(crate) struct Members {
    /// Output format; wide adds each hub's version, join time, round-trip time and problems
    #[arg(short, long, value_enum, default_value_t)]
    output: ListFormat,
}

#[derive(Args, Debug)]
pub(crate) struct Token {
    /// Lifetime of the join token, in seconds
    #[arg(long, default_value_t = 3_600, value_name = "SECONDS")]
    expires: u64,
}

#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// Node ID of the hub, as shown by `windlass hub members`
    node: u64,
    #[command(flatten)]
    write: WriteFlags,
}

#[derive(Args, Debug)]
pub(crate) struct TransferLeader {
    /// Node ID of the new leader, as shown by `windlass hub members`
    node: u64,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Exit with 1 if any hub has any problem, such as being down, lagging or low on disk space
    #[arg(long)]
    strict: bool,
    /// Only warn about agents that the upgraded hubs will refuse, or whose versions you may not read
    #[arg(long, requires = "strict")]
    allow_old_agents: bool,
    /// Print the status as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

/// The API path of the hub's status.
pub(super) const STATUS: &str = "/apis/windlass.io/v1alpha1/hubstatus";
/// The API path that creates join tokens for hubs.
const TOKENS: &str = "/apis/windlass.io/v1alpha1/hubtokens";
/// The API path for rotating the root certificate.
const TRUST: &str = "/apis/windlass.io/v1alpha1/hubtrust";
/// The API path for the status and rotation of operator keys.
const KEYS: &str = "/apis/windlass.io/v1alpha1/hubkeys";
/// The API path for operations on one hub, such as removal and leadership transfer.
const HUBS: &str = "/apis/windlass.io/v1alpha1/hubs";

pub(crate) async fn run(client: &Client, command: Hub, output: &mut Output) -> Result<()> {
    match command {
        Hub::Status(options) => status(client, &options, output).await,
        Hub::Members(options) => members(client, &options, output).await,
        Hub::UpdateKubeconfig => anyhow::bail!("internal error: `hub update-kubeconfig` creates its own client"),
        Hub::Token(options) => token(client, &options, output).await,
        Hub::Remove(options) => remove(client, &options, output).await,
        Hub::RotateRoot(options) => rotate_root(client, &options, output).await,
        Hub::OperatorKey(options) => {
            let object = client.get(KEYS).await?;
            match options.output {
                Some(format) => output.document(format, &object)?,
                None => operator_keys(&object, output)?,
            }
            problems::require_none(problems::critical(&object))
        }
        Hub::RotateOperatorKey(options) => {
            let question = json!({"spec": {"force": options.force, "afterTheft": options.after_theft}});
            let object = client.create(&format!("{KEYS}/rotate"), &question).await?;
            operator_keys(&object, output)?;
            problems::critical(&object).for_each(|problem| output.print_message(format!("Warning: {problem}")));
            Ok(())
        }
        Hub::TransferLeader(options) => {
            let path = format!("{HUBS}/{}/lead", options.node);
            client.create(&path, &json!({})).await?;
            output.line(format!("hub {} is now the leader", options.node))
        }
    }
}

async fn status(client: &Client, options: &Status, output: &mut Output) -> Result<()> {
    let mut object = client.get(STATUS).await?;
    let has_leader = json::at(&object, &["status", "leader"]).is_some_and(|leader| !leader.is_null());
    let progress = HubUpgrade::of(&object);
    // The list of a large fleet is expensive, and without a leader it may be outdated.
    let mut agents = Ok(Vec::new());
    if has_leader && (options.strict || progress != HubUpgrade::Finished) {
        agents = Box::pin(upgrade::list_old_agents(client, progress)).await;
        if let Ok(agents) = &agents {
            json::set(&mut object, &["status", "tooOldAgents"], agents.iter().map(OldAgent::to_json).collect());
        }
    }
    match options.output {
        Some(format) => output.document(format, &object)?,
        None => print(client, object.get("status").unwrap_or(&Value::Null), output)?,
    }
    problems::check(&object, upgrade::evaluate(progress, &agents, options.allow_old_agents), options.strict, output)?;
    if !has_leader {
        return Err(Failure::new(
            "the hubs have no leader: writes are blocked until a majority of the voting hubs is running",
        )
        .into());
    }
    Ok(())
}

async fn members(client: &Client, options: &Members, output: &mut Output) -> Result<()> {
    let object = client.get(STATUS).await?;
    let empty = Value::Null;
    let hubs: Vec<&Value> = view::items(object.get("status").unwrap_or(&empty), &["hubs"]).collect();
    match options.output {
        ListFormat::Json => output.document(Document::Json, &json!(hubs)),
        ListFormat::Yaml => output.document(Document::Yaml, &json!(hubs)),
        ListFormat::Name => hubs.iter().try_for_each(|hub| output.line(shown(hub.get("node")))),
        ListFormat::Wide => output.table(&member_table(hubs.into_iter(), true)),
        ListFormat::Table => output.table(&member_table(hubs.into_iter(), false)),
    }
}

async fn token(client: &Client, options: &Token, output: &mut Output) -> Result<()> {
    let question = json!({"spec": {"expirationSeconds": options.expires}});
    let object = client.create(TOKENS, &question).await?;
    let empty = Value::Null;
    let status = object.get("status").unwrap_or(&empty);
    let token = json::text(status, &["token"]);
    output.line(token)?;
    let hub = view::items(status, &["hubs"]).find_map(Value::as_str).unwrap_or("HUB:7444");
    let serve = command!("windlass-hub serve --data DIR --join {} --token TOKEN", hub)
        .and(command!("--operator-key-file FILE --advertise HOST:7443"));
    output.print_message(format!(
        "\nThe token expires at {}. Copy the operator key file to the new hub's host, and run there:\n  {serve}",
        json::text(status, &["expirationTimestamp"]),
    ));
    Ok(())
}

async fn remove(client: &Client, options: &Remove, output: &mut Output) -> Result<()> {
    let node = options.node;
    let question = format!("Are you sure you want to remove hub {node}? Its data directory can never be used again.");
    let mut writer = options.write.writer(client, output);
    writer.require_explicit_yes(&question)?;
    writer.send(&WriteRequest::post(format!("{HUBS}/{node}/remove"), json!({}))).await??;
    output.line(format!("hub {node} removed"))
}

async fn rotate_root(client: &Client, options: &RotateRoot, output: &mut Output) -> Result<()> {
    let step = if options.finish { "finish" } else { "rotate" };
    let question = json!({"spec": {"force": options.force}});
    let object =
        options.write.writer(client, output).send(&WriteRequest::post(format!("{TRUST}/{step}"), question)).await??;
    let empty = Value::Null;
    let status = object.get("status").unwrap_or(&empty);
    for pin in view::items(status, &["rootPins"]).filter_map(Value::as_str) {
        output.line(pin)?;
    }
    if options.finish {
        output.print_message(
            "\nThe old root certificate was removed. Run `windlass login` again for each kubeconfig that has only \
             the old root.",
        );
    } else {
        output.print_message(
            "\nCertificates are now signed by the new root certificate (the first fingerprint above). Agents \
                 receive both roots and renew their certificates. Add both roots to your kubeconfigs, then run:\n  \
                 windlass hub rotate-root --finish",
        );
    }
    Ok(())
}

/// Prints the operator keys that each hub has and needs, and the next step of the rotation.
fn operator_keys(object: &Value, output: &mut Output) -> Result<()> {
    let empty = Value::Null;
    let status = object.get("status").unwrap_or(&empty);
    let key = json::text(status, &["keyId"]);
    let held = |value: &Value| view::items(value, &["held"]).map(|id| shown(Some(id))).collect::<Vec<_>>();
    output.field("Encrypted with", key)?;
    output.line("")?;
    let mut table = Table::new(&["NODE", "NAME", "DISK NEEDS", "HOLDS"]);
    for hub in view::items(status, &["hubs"]) {
        let text = |field: &str| shown(hub.get(field));
        table.row(vec![text("node"), text("name"), text("disk"), held(hub).join(", ")]);
    }
    output.table(&table)?;
    let newest = held(status).pop().unwrap_or_default();
    let is_done = status.get("done") == Some(&Value::Bool(true));
    // With a problem in a key file, only the advice to keep the older keys still applies.
    if problems::critical(object).next().is_some() && (newest != key || is_done) {
        return Ok(());
    }
    output.print_message(match (newest == key, is_done) {
        (false, _) => {
            format!(
                "\nThe key file contains the newer encryption key {newest}. To re-encrypt all data with it, \
                 run:\n  windlass hub rotate-operator-key"
            )
        }
        (true, false) if held(status).len() < 2 => {
            "\nRe-encryption with this key has not finished. The hubs continue it in the background.".to_owned()
        }
        (true, false) => {
            "\nRe-encryption with this key has not finished: keep the older keys in the key files.".to_owned()
        }
        (true, true) if held(status).len() < 2 => {
            format!("\nAll data is encrypted with {key}, the only key in the key file.")
        }
        (true, true) => format!(
            "\nAll data is encrypted with {key}. Keep this key in the key files. You can remove the older keys \
             from the files, but old backups still need them."
        ),
    });
    Ok(())
}

fn print(client: &Client, status: &Value, output: &mut Output) -> Result<()> {
    output.field("Server", &client.server())?;
    for (key, field) in [
        ("Cluster ID", "clusterId"),
        ("Trust Domain", "trustDomain"),
        ("Version", "version"),
        ("Node", "node"),
        ("Role", "role"),
        ("Leader", "leader"),
        ("Term", "term"),
        ("Last Log", "lastLog"),
        ("Applied", "applied"),
        ("Snapshot", "snapshot"),
        ("Revision", "revision"),
        ("Epoch", "epoch"),
        ("Sessions", "sessions"),
        ("Failure", "failure"),
    ] {
        let text = shown(status.get(field));
        if !text.is_empty() {
            output.field(key, &text)?;
        }
    }
    output.line("")?;
    output.table(&member_table(view::items(status, &["hubs"]), false))
}

fn member_table<'a>(hubs: impl Iterator<Item = &'a Value>, wide: bool) -> Table {
    let mut columns = vec!["NODE", "NAME", "KIND", "UP", "LEADER", "APPLIED", "SESSIONS", "ADDRESS"];
    if wide {
        columns.extend(["VERSION", "STATE-VERSION", "JOINED", "RTT", "PROBLEM"]);
    }
    let mut table = Table::new(&columns);
    for hub in hubs {
        let text = |field: &str| shown(hub.get(field));
        let yes = |field: &str| if hub.get(field) == Some(&Value::Bool(true)) { "yes" } else { "" }.to_owned();
        let mut row = vec![
            text("node"),
            text("name"),
            text("kind"),
            yes("up"),
            yes("leader"),
            text("applied"),
            text("sessions"),
            text("address"),
        ];
        if wide {
            let rtt = hub.get("rttMicroseconds").and_then(Value::as_u64);
            let rtt = rtt.map(|rtt| format!("{rtt} µs")).unwrap_or_default();
            row.extend([text("version"), text("stateVersion"), text("joinedAt"), rtt, text("problem")]);
        }
        table.row(row);
    }
    table
}

fn shown(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Object(map)) => {
            let pairs = map.iter().map(|(key, value)| format!("{key} {}", shown(Some(value))));
            pairs.collect::<Vec<_>>().join(", ")
        }
        Some(value) => value.to_string(),
    }
}

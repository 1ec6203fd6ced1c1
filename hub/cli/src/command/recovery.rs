//! `windlass recovery`: reviews and resumes the Applications and ApplicationSets that are held after a restore.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_decide::hubs::recovery::RestoredCredentials;
use windlass_formats::json;
use windlass_model::views::{DiffGroupRef, HeldItemRef, RecoveryReviewRef};

use crate::{
    args::Global,
    client::Client,
    command::{
        app::diff::ExitCodes,
        rollout::diff::{print_changes, warn_incomplete},
    },
    failure::Failure,
    output::{Document, Output, Table, clean},
    view,
};

const REVIEW: &str = "/apis/windlass.io/v1alpha1/recovery/review";
const RESUME: &str = "/apis/windlass.io/v1alpha1/recovery/resume";
/// The maximum number of names above each diff. The table lists every object.
const NAMED_MAX: usize = 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Recovery {
    /// Show what resuming the held Applications and ApplicationSets would change
    ///
    /// Deletions and downgrades come first, and equal diffs are shown once. The command exits with 0 if nothing is
    /// held, 1 if something is held, and 20 on errors. An administrator also sees the valid and suspended credentials.
    Review(Review),
    /// Resume held Applications and ApplicationSets, and confirm suspended credentials
    ///
    /// Run `windlass recovery review` first to see what would change.
    ///
    /// Resuming does not bypass rollouts: an Application keeps its current manifests until its rollout step deploys
    /// those in Git. The command exits with 1 if a selected object stays held.
    Resume(Resume),
}

#[derive(Args, Debug)]
struct Selection {
    /// Names of Applications
    #[arg(value_name = "APPNAME")]
    names: Vec<String>,
    /// Select this ApplicationSet and its Applications; can be repeated
    #[arg(long, value_name = "NAME")]
    appset: Vec<String>,
    /// Select only the Applications of this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Select only the objects of this project
    #[arg(short, long, value_name = "NAME")]
    project: Option<String>,
    /// Select only the objects that match this label selector
    #[arg(short = 'l', long)]
    selector: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Review {
    #[command(flatten)]
    selection: Selection,
    /// Print the review as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

#[derive(Args, Debug)]
#[command(group(
    ArgGroup::new("held").required(true).multiple(true).args([
        "all", "names", "appset", "cluster", "project", "selector", "credential", "confirm_credentials",
    ])
))]
pub(crate) struct Resume {
    #[command(flatten)]
    selection: Selection,
    /// Select all held objects
    #[arg(long, conflicts_with_all = ["names", "appset", "cluster", "project", "selector"])]
    all: bool,
    /// Also resume the objects that can delete Applications, or resources that may contain data
    #[arg(long)]
    confirm_deletions: bool,
    /// Also resume the objects whose changes are unknown, or whose spec may be outdated
    #[arg(long)]
    force: bool,
    /// Confirm the suspended password, token or agent with this name, which the review shows; can be repeated
    #[arg(long, value_name = "NAME")]
    credential: Vec<String>,
    /// Confirm all suspended passwords, tokens and agents, including those that were revoked after the backup
    #[arg(long, conflicts_with = "credential")]
    confirm_credentials: bool,
    /// Print the result as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

impl Selection {
    fn to_spec(&self, client: &Client) -> Value {
        let qualify = |names: &[String]| -> Vec<Value> {
            let names = names.iter().map(|name| client.qualified(name));
            names.map(|(namespace, name)| json!({"namespace": namespace, "name": name})).collect()
        };
        json!({
            "applications": qualify(&self.names), "applicationSets": qualify(&self.appset),
            "cluster": self.cluster, "project": self.project, "selector": self.selector,
        })
    }
}

pub(crate) async fn run(global: &Global, command: Recovery, output: &mut Output) -> Result<()> {
    match command {
        Recovery::Review(options) => {
            let is_held = review(global, &options, output).await.map_err(|error| ExitCodes::failure(&error))?;
            if is_held { Err(Failure::quiet(1).into()) } else { Ok(()) }
        }
        Recovery::Resume(options) => resume(&Client::new(global).await?, &options, output).await,
    }
}

/// Prints the review, and returns whether an object is held.
async fn review(global: &Global, options: &Review, output: &mut Output) -> Result<bool> {
    let client = Client::new(global).await?;
    let found = client.create(REVIEW, &json!({"spec": {"selection": options.selection.to_spec(&client)}})).await?;
    let review = RecoveryReviewRef::of(&found);
    let items = review.items();
    if let Some(format) = options.output {
        output.document(format, &found)?;
    } else if !items.is_empty() {
        let mut table = Table::new(&["EFFECT", "KIND", "NAME", "CLUSTER", "RUNS", "GETS", "MESSAGE"]);
        for item in &items {
            let [runs, gets] = [item.running_revision(), item.target_revision()].map(view::short);
            let message = message(*item);
            table.row([item.effect(), item.kind(), item.name(), item.cluster(), runs, gets, &message]);
        }
        output.table(&table)?;
        for diff in review.diffs() {
            for group in diff.groups() {
                output.line(clean(&format!("\n{}: {} {}", diff.effect(), diff.kind(), names(group))))?;
                print_changes(group, "Resuming deletes these Applications.", output)?;
            }
        }
        output.print_message("\nTo resume, run `windlass recovery resume` with --all or with a selection.");
    }
    review.diffs().into_iter().for_each(|diff| warn_incomplete(diff.omitted(), &diff.groups(), output));
    warn_unlisted(review, output);
    if let Some(credentials) = credentials(&found)?.filter(|_| options.output.is_none()) {
        output.print_message(format!(
            "\nThese credentials are valid. Revoke again any that you revoked after the backup or snapshot:\n{credentials}\n\
             To replace the admin token, run `windlass account generate-token --account admin --replace-primary`."
        ));
        print_suspended(&credentials, output);
    }
    Ok(!items.is_empty())
}

/// Returns the credentials in a response, which only an administrator gets.
fn credentials(response: &Value) -> Result<Option<RestoredCredentials>> {
    Ok(json::at(response, &["status", "credentials"]).map(RestoredCredentials::deserialize).transpose()?)
}

fn print_suspended(credentials: &RestoredCredentials, output: &mut Output) {
    if let Some(suspended) = credentials.describe_suspended() {
        output.print_message(format!("\n{suspended}"));
    }
}

/// Returns an object's warning and the message of its obstacle.
fn message(item: HeldItemRef<'_>) -> String {
    let parts: Vec<&str> = [item.warning(), item.message()].into_iter().filter(|part| !part.is_empty()).collect();
    parts.join("; ")
}

/// Returns the names of the objects that have one diff, with the example first.
fn names(group: DiffGroupRef<'_>) -> String {
    let others = group.applications().into_iter().map(|member| member.application());
    let others: Vec<&str> = others.filter(|name| *name != group.example()).take(NAMED_MAX).collect();
    match group.size().saturating_sub(others.len() + 1) {
        _ if others.is_empty() => group.example().to_owned(),
        0 => format!("{}, and likewise {}", group.example(), others.join(", ")),
        more => format!("{}, and likewise {} and {more} more", group.example(), others.join(", ")),
    }
}

async fn resume(client: &Client, options: &Resume, output: &mut Output) -> Result<()> {
    let mut spec = json!({
        "selection": options.selection.to_spec(client), "all": options.all,
        "confirmDeletions": options.confirm_deletions, "force": options.force,
    });
    let confirms = options.confirm_credentials || !options.credential.is_empty();
    if confirms {
        json::set(&mut spec, &["confirmCredentials"], json!(options.confirm_credentials));
        json::set(&mut spec, &["credentials"], json!(options.credential));
    }
    let found = client.create(RESUME, &json!({"spec": spec})).await?;
    let review = RecoveryReviewRef::of(&found);
    let items = review.items();
    match options.output {
        Some(format) => output.document(format, &found)?,
        None => items.iter().try_for_each(|item| output.line(clean(&outcome(*item))))?,
    }
    if confirms {
        output.print_message("The selected credentials are confirmed.");
    }
    if !confirms || !items.is_empty() {
        warn_unlisted(review, output);
    }
    if let Some(credentials) = credentials(&found)?.filter(|_| options.output.is_none()) {
        print_suspended(&credentials, output);
    }
    match items.iter().filter(|item| !item.is_resumed()).count() {
        0 => Ok(()),
        held => Err(Failure::new(format!(
            "some of the selected objects stay held ({held}): run `windlass recovery review` again"
        ))
        .into()),
    }
}

fn outcome(item: HeldItemRef<'_>) -> String {
    if item.is_resumed() {
        format!("{} {} resumed", item.kind(), item.name())
    } else {
        format!("{} {} stays held: {}", item.kind(), item.name(), item.message())
    }
}

fn warn_unlisted(review: RecoveryReviewRef<'_>, output: &mut Output) {
    if review.items().is_empty() {
        output.print_message("No selected Application or ApplicationSet is held.");
    }
    if review.is_partial() {
        output.print_message(
            "Warning: more Applications or ApplicationSets may be held. You see only those that you may read.",
        );
    }
}

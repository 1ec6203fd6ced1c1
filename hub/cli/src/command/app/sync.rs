//! `app sync`: starts an operation on each Application and waits for its result.

use std::collections::BTreeMap;

use anyhow::{Error, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use windlass_protocol::{
    json, manifest, percent,
    resource::{APPROVE_PRUNE_OPTION, HELD_FINALIZER, OVERRIDE_OPTION},
    status::conditions,
};

use super::{
    Targets, app_path,
    begin::{begin, is_leaving, judge},
    diff,
    elsewhere::at_revision,
    get, is_deleting, key,
    outcome::{Before, clusters, follow, tell_absent},
    revisions::Revisions,
    source::pair,
    spec::{duration, texts},
};
use crate::{
    client::Client,
    failure::Failure,
    follow::Key,
    output::{Document, Output},
    resource_filter::{ResourceFilter, select},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct Sync {
    #[command(flatten)]
    targets: Targets,
    /// Return once the operations are asked for
    #[arg(long)]
    r#async: bool,
    /// Delete resources that are no longer in Git
    #[arg(long)]
    prune: bool,
    /// Prune although it is more than half of the resources and more than 5; only for the revision that is shown now
    #[arg(long)]
    approve_prune: bool,
    /// Deploy a commit although a rollout went back from it
    #[arg(long)]
    r#override: bool,
    /// Ask the API server what would happen; change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only apply, or run hooks too [default: hook]
    #[arg(long, value_enum, value_name = "STRATEGY")]
    strategy: Option<Strategy>,
    /// Delete and create again what cannot be changed in place
    #[arg(long)]
    force: bool,
    /// Replace instead of apply
    #[arg(long)]
    replace: bool,
    /// Apply on the server
    #[arg(long)]
    server_side: bool,
    /// Only resources that are out of sync
    #[arg(long)]
    apply_out_of_sync_only: bool,
    /// Branch, tag or commit instead of the Application's own
    #[arg(long, value_name = "REVISION")]
    revision: Option<String>,
    #[command(flatten)]
    revisions: Revisions,
    /// Only these resources, GROUP:KIND:NAME; `*` is any, a leading `!` excludes
    #[arg(long = "resource", value_name = "GROUP:KIND:NAME")]
    resources: Vec<ResourceFilter>,
    /// Only resources with this label
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// What is kept with the operation
    #[arg(long = "info", value_name = "KEY=VALUE")]
    infos: Vec<String>,
    #[command(flatten)]
    retry: Retry,
    /// Show the differences first, and ask
    #[arg(long)]
    preview_changes: bool,
    /// Do not ask
    #[arg(short = 'y', long = "assumeYes", visible_alias = "yes")]
    assume_yes: bool,
    /// Refused: only what stands in Git is deployed
    #[arg(long, value_name = "DIR", hide = true)]
    local: Option<String>,
    /// Accepted for scripts: the agent has a limit of its own
    #[arg(long, hide = true, value_name = "DURATION")]
    ignore_normalizer_jq_execution_timeout: Option<String>,
    /// Seconds to wait; 0 waits forever
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    timeout: u64,
    /// Print the objects at the end instead of their pages
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

/// `--strategy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Strategy {
    /// Without hooks
    Apply,
    /// With hooks
    Hook,
}

/// Whether a failed operation is tried again.
#[derive(Args, Clone, Debug, Default)]
struct Retry {
    /// How often a failed operation is tried again
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    retry_limit: Option<i64>,
    /// First wait
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    retry_backoff_duration: String,
    /// No wait is longer
    #[arg(long, value_name = "DURATION", default_value = "3m0s", value_parser = duration)]
    retry_backoff_max_duration: String,
    /// Each wait is this many times the one before
    #[arg(long, value_name = "N", default_value_t = 2)]
    retry_backoff_factor: u32,
    /// A new revision replaces the one that is tried again
    #[arg(long)]
    retry_refresh: bool,
}

pub(super) async fn run(client: &Client, options: Sync, output: &mut Output) -> Result<()> {
    if options.local.is_some() {
        let message = "--local cannot be synced: a cluster gets what stands in Git, so that every hub can tell what it \
                       runs; commit it, or look at it with `windlass app diff --local`";
        return Err(Failure::usage(message).into());
    }
    let mut apps = options.targets.fetch(client).await?;
    if options.targets.is_selection() {
        apps.retain(|app| {
            let stays = !is_deleting(app);
            if !stays {
                pass_over(app, output);
            }
            stays
        });
        if apps.is_empty() {
            return Err(Failure::new("every Application that is selected is being deleted").into());
        }
    }
    judge(&apps, options.dry_run)?;
    if options.approve_prune {
        apps = seen_by_its_author(client, apps, output).await?;
    }
    if options.preview_changes && !options.is_agreed(client, &apps, output).await? {
        output.say("nothing is synced");
        return Ok(());
    }
    let (began, clusters) = tokio::join!(options.begin_each(client, apps, output), clusters(client));
    let (begun, refused) = began?;
    tell_absent(&clusters, &begun, output);
    if !options.dry_run {
        tell_early(&begun, output);
    }
    let before: BTreeMap<Key, Before> = begun.iter().map(|app| (key(app), Before::of(app))).collect();
    let followed = if options.r#async {
        before.keys().for_each(|key| output.say(format!("{}/{}: sync asked for", key.0, key.1)));
        Ok(())
    } else {
        let is_whole = !options.dry_run && !options.is_partial();
        follow(client, before, options.timeout, options.output, is_whole.then_some("sync again with"), output).await
    };
    match (followed, refused) {
        (followed, None) => followed,
        (Ok(()), Some(refused)) => Err(refused),
        (Err(error), Some(refused)) => Err(Failure::new(format!("{error:#}\n{refused:#}")).into()),
    }
}

/// Says who gets a commit before its step.
fn tell_early(apps: &[Value], output: &mut Output) {
    for app in apps {
        let mut conditions = view::items(app, &["status", "conditions"]);
        if let Some(waits) = conditions.find(|it| json::text(it, &["type"]) == conditions::ROLLOUT_PENDING) {
            let (name, why) = (view::qualified(app), json::text(waits, &["message"]));
            output.say(format!("Warning: {name} is synced by hand, past its rollout: {why}"));
        }
    }
}

/// Says why one of a selection is left out.
fn pass_over(app: &Value, output: &mut Output) {
    let is_held = manifest::finalizers(app).contains(&HELD_FINALIZER);
    let name = view::qualified(app);
    output.say(if is_held {
        format!("Warning: {name} is held for undelete: it is not synced")
    } else {
        format!(
            "Warning: {name} is being deleted: it is not synced. `windlass app get {name}` says what that waits for, and `windlass app \
             delete {name} --cascade=false` ends it and keeps the objects"
        )
    });
}

/// An approval is for what its author has seen: manifests that came since have to be looked at first. Most commits change other parts of
/// the repository, and give the same.
async fn seen_by_its_author(client: &Client, apps: Vec<Value>, output: &mut Output) -> Result<Vec<Value>> {
    let mut read = Vec::with_capacity(apps.len());
    for app in apps {
        let revision = |app: &Value| json::text(app, &["status", "sync", "revision"]).to_owned();
        let (seen, address) = (revision(&app), app_path(&key(&app)));
        // By its revision: the hub may have found the next one since.
        let known = manifests(client, &address, &seen).await;
        let fresh = get::refresh(client, &address, "normal", diff::REFRESH, output).await?;
        let newest = revision(&fresh);
        let is_same = newest == seen || known.is_some() && known == manifests(client, &address, &newest).await;
        if !is_same {
            let name = view::qualified(&app);
            let message = format!(
                "{name}: Git has newer manifests for it, of commit {newest}: look at them with `windlass app diff {name}`, then \
                 approve"
            );
            return Err(Failure::new(message).into());
        }
        read.push(fresh);
    }
    Ok(read)
}

/// What a revision gives an Application; `None` where that cannot be told.
async fn manifests(client: &Client, address: &str, revision: &str) -> Option<Value> {
    let found = client.get(&format!("{address}/manifests?revision={}", percent::encode(revision))).await.ok()?;
    found.get("items").cloned()
}

impl Sync {
    /// Asks for the operations, and gives the Applications as they were then. What has begun is followed to its end although a later
    /// one is refused: that refusal stands beside it.
    async fn begin_each(
        &self,
        client: &Client,
        apps: Vec<Value>,
        output: &mut Output,
    ) -> Result<(Vec<Value>, Option<Error>)> {
        let mut begun = Vec::with_capacity(apps.len());
        for app in apps {
            // An approval is for what its author can see, whatever Git gives while it is asked for.
            let seen = Some(json::text(&app, &["status", "sync", "revision"]).to_owned());
            let seen = seen.filter(|revision| self.approve_prune && !revision.is_empty());
            let operation = async |app: &Value| self.operation(client, app, seen.as_deref()).await;
            match begin(client, app.clone(), self.dry_run, operation).await {
                Ok(app) => begun.push(app),
                Err(error) if self.targets.is_selection() && is_leaving(&error) => pass_over(&app, output),
                Err(error) if begun.is_empty() => return Err(error),
                Err(error) => return Ok((begun, Some(error))),
            }
        }
        Ok((begun, None))
    }

    fn is_partial(&self) -> bool {
        !self.resources.is_empty() || !self.labels.is_empty()
    }

    /// Shows what would change; true when it may.
    async fn is_agreed(&self, client: &Client, apps: &[Value], output: &mut Output) -> Result<bool> {
        let mut count = 0_usize;
        for app in apps {
            let name = view::qualified(app);
            output.line(format!(
                "====== Previewing differences between live and desired state of application {name} ======"
            ))?;
            let address = app_path(&key(app));
            // A sync reads Git at that moment, and so does what is shown of it.
            let wanted = match &self.revision {
                Some(revision) => Some(at_revision(client, &key(app), revision).await?),
                None if !self.revisions.is_empty() => {
                    Some(at_revision(client, &key(app), &self.revisions.joined(app)?).await?)
                }
                None => {
                    get::refresh(client, &address, "normal", diff::REFRESH, output).await?;
                    None
                }
            };
            let found = client.get(&format!("{address}/managedresources")).await?;
            let changes: Vec<diff::Change> = match wanted {
                Some(wanted) => diff::against(&found, wanted, output),
                None => view::items(&found, &["items"]).filter_map(diff::change).collect(),
            };
            diff::show(&changes, output)?;
            count += changes.len();
        }
        if count == 0 {
            output.say("====== No Differences found ======");
            return Ok(true);
        }
        Ok(self.assume_yes
            || output.confirm(
                "Please review changes to application shown above. Do you want to continue the sync process?",
            )?)
    }

    /// What is asked of the hub; `seen` is the revision that pruning was approved for.
    async fn operation(&self, client: &Client, app: &Value, seen: Option<&str>) -> Result<Value> {
        let strategy = if self.strategy == Some(Strategy::Apply) { "apply" } else { "hook" };
        let force = if self.force { json!({"force": true}) } else { json!({}) };
        let mut sync = json!({"syncStrategy": {strategy: force}});
        for (wanted, field) in [(self.prune || self.approve_prune, "prune"), (self.dry_run, "dryRun")] {
            if wanted {
                json::set(&mut sync, &[field], json!(true));
            }
        }
        if let Some(revision) = self.revision.as_deref().or(seen) {
            json::set(&mut sync, &["revision"], json!(revision));
        }
        if !self.revisions.is_empty() {
            json::set(&mut sync, &["revisions"], json!(self.revisions.of(app)?));
        }
        let own = [
            (self.replace, "Replace=true"),
            (self.server_side, "ServerSideApply=true"),
            (self.apply_out_of_sync_only, "ApplyOutOfSyncOnly=true"),
            (self.approve_prune, APPROVE_PRUNE_OPTION),
            (self.r#override, OVERRIDE_OPTION),
        ];
        let mut options = texts(app, &["spec", "syncPolicy", "syncOptions"]);
        let kept = options.len();
        options.extend(own.into_iter().filter(|(wanted, _)| *wanted).map(|(_, option)| option.to_owned()));
        if options.len() > kept {
            json::set(&mut sync, &["syncOptions"], json!(options));
        }
        if self.is_partial() {
            json::set(&mut sync, &["resources"], Value::Array(self.chosen(client, app).await?));
        }
        let mut operation = json!({"sync": sync});
        if !self.infos.is_empty() {
            let pairs = self.infos.iter().map(|text| pair(text)).collect::<Result<Vec<_>>>()?;
            let infos: Vec<Value> = pairs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
            json::set(&mut operation, &["info"], json!(infos));
        }
        if let Some(retry) = self.retry.value() {
            json::set(&mut operation, &["retry"], retry);
        }
        Ok(operation)
    }

    /// The resources that --resource and --label choose.
    async fn chosen(&self, client: &Client, app: &Value) -> Result<Vec<Value>> {
        let mut listed: Vec<Value> = view::items(app, &["status", "resources"]).cloned().collect();
        if !self.labels.is_empty() {
            let labels = self.labels.iter().map(|text| pair(text)).collect::<Result<Vec<_>>>()?;
            let manifests = client.get(&format!("{}/manifests", app_path(&key(app)))).await?;
            let wanted: Vec<&Value> =
                view::items(&manifests, &["items"]).filter(|object| is_labelled(object, &labels)).collect();
            listed.retain(|resource| wanted.iter().any(|object| is_of(object, resource)));
        }
        // The filters name resources that may be new in Git; with --label only what is listed is meant.
        let chosen = if self.labels.is_empty() {
            select(&self.resources, &listed)
        } else {
            let mut chosen = select(&[], &listed);
            let picked = select(&self.resources, &listed);
            chosen.retain(|resource| self.resources.is_empty() || picked.contains(resource));
            chosen
        };
        if chosen.is_empty() {
            let message = format!("no resource of {} matches --resource and --label", view::qualified(app));
            return Err(Failure::new(message).into());
        }
        Ok(chosen)
    }
}

impl Retry {
    fn value(&self) -> Option<Value> {
        if self.retry_limit.is_none() && !self.retry_refresh {
            return None;
        }
        let mut retry = json!({"backoff": {
            "duration": self.retry_backoff_duration, "maxDuration": self.retry_backoff_max_duration,
            "factor": self.retry_backoff_factor,
        }});
        if let Some(limit) = self.retry_limit {
            json::set(&mut retry, &["limit"], json!(limit));
        }
        if self.retry_refresh {
            json::set(&mut retry, &["refresh"], json!(true));
        }
        Some(retry)
    }
}

fn is_labelled(object: &Value, labels: &[(String, String)]) -> bool {
    labels.iter().all(|(key, value)| json::text(object, &["metadata", "labels", key]) == value)
}

fn is_of(object: &Value, resource: &Value) -> bool {
    let version = json::text(object, &["apiVersion"]);
    let group = version.split_once('/').map(|(group, _)| group).unwrap_or_default();
    let namespace = json::text(object, &["metadata", "namespace"]);
    group == json::text(resource, &["group"])
        && json::text(object, &["kind"]) == json::text(resource, &["kind"])
        && json::text(object, &["metadata", "name"]) == json::text(resource, &["name"])
        && (namespace.is_empty() || namespace == json::text(resource, &["namespace"]))
}

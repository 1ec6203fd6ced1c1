//! `windlass apply`: creates or updates objects on the hub from files.
//!
//! It does a three-way merge with kubectl's last-applied annotation (see `patch`), so both tools can manage the same
//! object. Secrets are replaced instead, because the annotation would expose their data to every reader of the object.

use std::{fmt, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    manifest::finalizers,
    resource::{KINDS, Kind},
};

use crate::{
    client::{ApiError, Client, path},
    failure::Failure,
    manifest::{self, Depth, Manifest},
    output::Output,
    patch,
};

#[derive(Args, Debug)]
pub(crate) struct Apply {
    /// File or directory to apply, or - for standard input; can be repeated
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also read the subdirectories of each directory
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Print the result without changing anything; with --dry-run=server, the hub also validates the objects
    #[arg(
        long, value_enum, default_value = "none", default_missing_value = "client", num_args = 0..=1, require_equals = true
    )]
    dry_run: DryRun,
}

/// The values of `--dry-run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DryRun {
    None,
    Client,
    Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Created,
    Configured,
    Unchanged,
    /// The object is being deleted, so the applied changes will be lost.
    Deleting,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
            Self::Deleting => "is being deleted",
        })
    }
}

/// Applies all objects, continuing after errors, and then fails if any object could not be applied.
pub(crate) async fn run(client: &Client, options: Apply, output: &mut Output) -> Result<()> {
    let depth = if options.recursive { Depth::Recursive } else { Depth::Flat };
    let mut read = manifest::read(&options.files, depth, output)?;
    if read.manifests.is_empty() && read.problems.is_empty() {
        return Err(Failure::new("the files contain no objects to apply").into());
    }
    // Apply Namespaces first, because the hub rejects objects in a missing namespace. Other dependencies resolve later.
    read.manifests.sort_by_key(|manifest| json::text(&manifest.object, &["kind"]) != Kind::Namespace.info().name);
    let mut failures = read.problems;
    for manifest in read.manifests {
        match apply(client, &manifest, options.dry_run).await {
            Ok(line) => output.line(line)?,
            Err(error) => failures.push(format!("{}: {error:#}", manifest.location)),
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(Failure::new(failures.join("\nerror: ")).into()) }
}

async fn apply(client: &Client, manifest: &Manifest, dry: DryRun) -> Result<String> {
    let (kind, mut object) = (kind(&manifest.object)?, manifest.object.clone());
    let info = kind.info();
    let name = json::text(&object, &["metadata", "name"]).to_owned();
    if name.is_empty() {
        return Err(Failure::new(
            "metadata.name is missing or is not a string; quote a name that looks like a number or a boolean",
        )
        .into());
    }
    let own = json::text(&object, &["metadata", "namespace"]).to_owned();
    let namespace = if own.is_empty() { client.namespace().to_owned() } else { own };
    if info.namespaced {
        json::set(&mut object, &["metadata", "namespace"], json!(namespace));
    }
    // The hub manages status. The exception is a PlacementDecision, whose status comes from outside the hub.
    if kind != Kind::PlacementDecision {
        json::remove(&mut object, &["status"]);
    }
    let address = Address { kind, namespace, name };
    let merged = merge(client, &address, &object, dry).await;
    let verb = merged.map_err(|error| client.explain_namespace(&manifest.object, error))?;
    if verb == Verb::Deleting {
        let message = format!(
            "{}/{} is being deleted: apply it again after the deletion has finished",
            info.singular, address.name
        );
        return Err(Failure::new(message).into());
    }
    let group = if info.group.is_empty() { String::new() } else { format!(".{}", info.group) };
    let note = match dry {
        DryRun::None => "",
        DryRun::Client => " (dry run)",
        DryRun::Server => " (server dry run)",
    };
    Ok(format!("{}{group}/{} {verb}{note}", info.singular, address.name))
}

struct Address {
    kind: Kind,
    namespace: String,
    name: String,
}

/// Creates or patches one object, and retries a few times if another client changes it concurrently.
async fn merge(client: &Client, address: &Address, object: &Value, dry: DryRun) -> Result<Verb> {
    let mut last = None;
    for _ in 0..ATTEMPTS {
        match attempt(client, address, object, dry).await {
            Err(error) if error.is_conflict() || error.is_already_exists() => last = Some(error),
            result => return Ok(result?),
        }
    }
    Err(last.map_or_else(|| anyhow::anyhow!("no attempt was made"), anyhow::Error::new))
        .context("cannot apply the object because another client keeps changing it")
}

async fn attempt(client: &Client, address: &Address, object: &Value, dry: DryRun) -> Result<Verb, ApiError> {
    let Address { kind, namespace, name } = address;
    let at = path(*kind, Some(namespace), Some(name));
    let query = if dry == DryRun::Server { "?dryRun=All" } else { "" };
    let is_secret = *kind == Kind::Secret;
    let wanted = if is_secret { object.clone() } else { patch::with_last_applied(object) };
    let Some(live) = client.find(&at).await? else {
        if dry != DryRun::Client {
            client.create(&format!("{}{query}", path(*kind, Some(namespace), None)), &wanted).await?;
        }
        return Ok(Verb::Created);
    };
    let changed = |answer: &Value| {
        let version = |object: &Value| json::text(object, &["metadata", "resourceVersion"]).to_owned();
        match () {
            () if is_terminating(answer) => Verb::Deleting,
            () if version(answer) == version(&live) => Verb::Unchanged,
            () => Verb::Configured,
        }
    };
    if is_secret {
        if dry == DryRun::Client {
            return Ok(Verb::Configured);
        }
        let mut wanted = wanted;
        if name == "argocd-secret" {
            keep_passwords(&mut wanted, &live);
        }
        json::set(
            &mut wanted,
            &["metadata", "resourceVersion"],
            json!(json::text(&live, &["metadata", "resourceVersion"])),
        );
        let answer = client.replace(&format!("{at}{query}"), &wanted).await?;
        return Ok(if query.is_empty() { changed(&answer) } else { Verb::Configured });
    }
    match patch::three_way(patch::last_applied(&live).as_ref(), &wanted, &live) {
        None => Ok(changed(&live)),
        Some(_) if dry == DryRun::Client => Ok(Verb::Configured),
        Some(patch) => {
            let answer = client.patch(&format!("{at}{query}"), &patch).await?;
            Ok(if query.is_empty() { changed(&answer) } else { Verb::Configured })
        }
    }
}

/// Copies the account passwords from the live `argocd-secret` into `wanted`. The hub stores them there, so the applied
/// file lacks them.
fn keep_passwords(wanted: &mut Value, live: &Value) {
    for (key, value) in live.get("data").and_then(Value::as_object).into_iter().flatten() {
        let is_password = key.ends_with(".password") || key.ends_with(".passwordMtime");
        if is_password && json::at(wanted, &["data", key]).is_none() {
            json::set(wanted, &["data", key], value.clone());
        }
    }
}

/// Returns whether an object is being deleted and is waiting for finalizers.
fn is_terminating(object: &Value) -> bool {
    !json::text(object, &["metadata", "deletionTimestamp"]).is_empty() && !finalizers(object).is_empty()
}

/// Returns the kind of an object, or an error if the hub does not store that kind.
fn kind(object: &Value) -> Result<Kind> {
    let (version, name) = (json::text(object, &["apiVersion"]), json::text(object, &["kind"]));
    Kind::of(version, name).ok_or_else(|| {
        let known: Vec<&str> = KINDS.iter().map(|info| info.name).collect();
        Failure::new(format!(
            "the hub does not store {name} ({version}); supported kinds: {}. To deploy a resource to a cluster, \
             use an Application",
            known.join(", ")
        ))
        .into()
    })
}

/// The maximum number of attempts to apply an object that is being changed concurrently.
const ATTEMPTS: usize = 5;

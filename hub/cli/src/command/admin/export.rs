//! `admin export` and `admin import`: the hub's objects as YAML, to move them to another hub or store them in Git.
//!
//! An export is not a backup: it omits status, accounts and agent reports.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::{Value, json};
use windlass_protocol::{
    json,
    resource::{KINDS, Kind},
    yaml,
};

use crate::{
    client::{Client, Query, path},
    failure::Failure,
    manifest::{self, Depth, Manifest},
    output::Output,
    private,
};

#[derive(Args, Debug)]
pub(crate) struct Export {
    /// File to write, or - for standard output
    #[arg(short, long, value_name = "FILE", default_value = "-")]
    out: PathBuf,
    /// Include Secrets, unencrypted
    #[arg(long)]
    with_secrets: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Import {
    /// File that `windlass admin export` wrote, or - for standard input
    #[arg(value_name = "FILE")]
    source: PathBuf,
    /// Validate the objects on the hub without storing them
    #[arg(long)]
    dry_run: bool,
    /// Delete Applications, ApplicationSets, AppProjects, Rollouts and RolloutPolicies that are not in the file; their
    /// deployed resources stay in the clusters
    #[arg(long)]
    prune: bool,
    /// Skip the confirmation prompt of --prune
    #[arg(short, long)]
    yes: bool,
}

/// The name of the accounts Secret. It is never exported or imported, because importing it would lock out the importing
/// user.
const ACCOUNTS: &str = "windlass-accounts";
/// The paths of the fields that the hub manages, which are removed from exported objects.
const HUB_MANAGED_FIELDS: &[&[&str]] = &[
    &["status"],
    &["operation"],
    &["metadata", "uid"],
    &["metadata", "resourceVersion"],
    &["metadata", "generation"],
    &["metadata", "creationTimestamp"],
    &["metadata", "managedFields"],
    &["metadata", "selfLink"],
];
const PRUNED: [Kind; 5] =
    [Kind::Application, Kind::ApplicationSet, Kind::AppProject, Kind::Rollout, Kind::RolloutPolicy];

pub(super) async fn export(client: &Client, options: Export, output: &mut Output) -> Result<()> {
    let may = client.get("/api/v1/account/can-i/hubs/update/*").await;
    if may.is_ok_and(|answer| json::text(&answer, &["value"]) == "no") {
        return Err(Failure::new(
            "only administrators can export: this account would get an incomplete export with masked secrets",
        )
        .into());
    }
    let mut all = Vec::new();
    let mut secrets: usize = 0;
    // PlacementDecisions are skipped because they are copies and consist only of status.
    for info in KINDS.iter().filter(|info| !matches!(info.kind, Kind::Event | Kind::PlacementDecision)) {
        for mut object in client.list(info.kind, None, &Query::default()).await? {
            if json::text(&object, &["kind"]) != info.name || is_accounts(&object) {
                continue;
            }
            if info.kind == Kind::Secret && !options.with_secrets {
                secrets = secrets.saturating_add(1);
                continue;
            }
            strip(&mut object);
            all.push(object);
        }
    }
    let text = yaml::to_yaml_documents(&all);
    if options.out.as_os_str() == "-" {
        output.raw(&text)?;
    } else {
        private::create_new(&options.out)
            .and_then(|file| private::write(file, &text))
            .with_context(|| format!("cannot write {}", options.out.display()))?;
    }
    output.print_message(format!("exported {} objects", all.len()));
    if secrets > 0 {
        output.print_message(format!("skipped {secrets} Secrets; pass --with-secrets to export them unencrypted"));
    }
    Ok(())
}

pub(super) async fn import(client: &Client, options: Import, output: &mut Output) -> Result<()> {
    let mut read = manifest::read(std::slice::from_ref(&options.source), Depth::Flat, output)?;
    if !read.problems.is_empty() {
        return Err(Failure::new(read.problems.join("\nerror: ")).into());
    }
    read.manifests.retain(|manifest| !is_accounts(&manifest.object));
    if read.manifests.is_empty() {
        return Err(Failure::new("the file contains no objects to import").into());
    }
    let kind = |object: &Value| Kind::of(json::text(object, &["apiVersion"]), json::text(object, &["kind"]));
    // Import Namespaces first and AppProjects second, because other objects depend on them.
    read.manifests.sort_by_key(|manifest| {
        let kind = kind(&manifest.object);
        (kind != Some(Kind::Namespace), kind != Some(Kind::AppProject), kind)
    });
    let mut failures = Vec::new();
    let mut kept = BTreeSet::new();
    for Manifest { object, location: place } in read.manifests {
        let Some(kind) = kind(&object) else {
            failures
                .push(format!("{place}: the hub does not store objects of kind {}", json::text(&object, &["kind"])));
            continue;
        };
        let shown = shown(kind, &object);
        match put(client, kind, object, options.dry_run).await {
            Ok(verb) => output.line(format!("{shown} {verb}{}", note(options.dry_run)))?,
            Err(error) => failures.push(format!("{place}: {shown}: {error:#}")),
        }
        kept.insert(shown);
    }
    if !failures.is_empty() {
        return Err(Failure::new(failures.join("\nerror: ")).into());
    }
    if options.prune { prune(client, &options, &kept, output).await } else { Ok(()) }
}

/// Creates the object, or replaces the live object if it differs. Returns the verb to print.
async fn put(client: &Client, kind: Kind, mut object: Value, dry: bool) -> Result<&'static str> {
    strip(&mut object);
    let text = |value: &Value, field: &str| json::text(value, &["metadata", field]).to_owned();
    let (namespace, name) = (text(&object, "namespace"), text(&object, "name"));
    let namespace = if namespace.is_empty() { client.namespace().to_owned() } else { namespace };
    let query = if dry { "?dryRun=All" } else { "" };
    let address = path(kind, Some(&namespace), Some(&name));
    let Some(live) = client.find(&address).await? else {
        client.create(&format!("{}{query}", path(kind, Some(&namespace), None)), &object).await?;
        return Ok("created");
    };
    let mut bare = live.clone();
    strip(&mut bare);
    if bare == object {
        return Ok("unchanged");
    }
    json::set(&mut object, &["metadata", "resourceVersion"], json!(text(&live, "resourceVersion")));
    for field in ["status", "operation"] {
        if let Some(value) = live.get(field) {
            json::set(&mut object, &[field], value.clone());
        }
    }
    client.replace(&format!("{address}{query}"), &object).await?;
    Ok("updated")
}

/// Deletes the objects that are not in the imported file. Their finalizers are removed first, so their deployed
/// resources are kept.
async fn prune(client: &Client, options: &Import, kept: &BTreeSet<String>, output: &mut Output) -> Result<()> {
    let mut gone = Vec::new();
    for kind in PRUNED {
        for object in client.list(kind, None, &Query::default()).await? {
            let is_default = kind == Kind::AppProject && json::text(&object, &["metadata", "name"]) == "default";
            if !is_default && !kept.contains(&shown(kind, &object)) {
                gone.push((kind, object));
            }
        }
    }
    let question = format!("Are you sure you want to delete {} objects that are not in the file?", gone.len());
    if !gone.is_empty() && !options.dry_run && !options.yes && !output.confirm(&question)? {
        output.print_message("cancelled: no objects were deleted");
        return Ok(());
    }
    for (kind, object) in gone {
        let text = |field: &str| json::text(&object, &["metadata", field]);
        let address = path(kind, Some(text("namespace")), Some(text("name")));
        if !options.dry_run {
            client.patch(&address, &json!({"metadata": {"finalizers": null}})).await?;
            let body = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Orphan"});
            client.delete(&address, &body).await?;
        }
        output.line(format!("{} pruned{}", shown(kind, &object), note(options.dry_run)))?;
    }
    Ok(())
}

fn strip(object: &mut Value) {
    for path in HUB_MANAGED_FIELDS {
        drop(json::remove(object, path));
    }
}

fn is_accounts(object: &Value) -> bool {
    // Issued tokens and sessions are not valid on any other hub cluster.
    let is_issued = json::text(object, &["type"]) == "windlass.io/credentials";
    json::text(object, &["kind"]) == Kind::Secret.info().name
        && (is_issued || json::text(object, &["metadata", "name"]) == ACCOUNTS)
}

fn note(dry: bool) -> &'static str {
    if dry { " (dry run)" } else { "" }
}

/// Formats an object's kind and name as argocd does, such as `argoproj.io/AppProject argocd/p`.
fn shown(kind: Kind, object: &Value) -> String {
    let info = kind.info();
    let text = |field: &str| json::text(object, &["metadata", field]);
    let place = if text("namespace").is_empty() { text("name").to_owned() } else { crate::view::qualified(object) };
    format!("{}/{} {place}", info.group, info.name)
}

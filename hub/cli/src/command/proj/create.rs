//! `windlass proj create` and `windlass proj set`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::resource::{INHERIT_ANNOTATION, Kind};

use super::{
    edit::{self, Change},
    options::SpecOptions,
    private_clusters::ProjectRules,
    tenant::{self, Tenant, TenantOptions},
};
use crate::{
    client::{Client, path},
    failure::Failure,
    manifest::{self, Depth},
    output::{Document, Output},
    patch,
};

#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Name of the project
    #[arg(value_name = "PROJECT", required_unless_present = "file")]
    name: Option<String>,
    #[command(flatten)]
    spec: SpecOptions,
    /// File with the AppProject, or - for standard input; flags override its fields
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Update the project if it already exists with a different spec
    #[arg(long)]
    upsert: bool,
    /// Give the project the Secrets and clusters that a deleted project with the same name has left
    #[arg(long)]
    inherit: bool,
    /// Skip the confirmation prompt of --upsert
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    tenant: TenantOptions,
    /// Print the objects instead of creating them
    #[arg(long)]
    dry_run: bool,
    /// Format of --dry-run [default: yaml]
    #[arg(short, long, value_enum, requires = "dry_run")]
    output: Option<Document>,
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    name: String,
    #[command(flatten)]
    spec: SpecOptions,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn create(client: &Client, options: Create, output: &mut Output) -> Result<()> {
    let mut wanted = match &options.file {
        Some(file) => read(file, output)?,
        None => json!({}),
    };
    let info = Kind::AppProject.info();
    json::set(&mut wanted, &["apiVersion"], json!(info.api_version()));
    json::set(&mut wanted, &["kind"], json!(info.name));
    if let Some(name) = &options.name {
        let (namespace, name) = client.qualified(name);
        json::set(&mut wanted, &["metadata", "name"], json!(name));
        json::set(&mut wanted, &["metadata", "namespace"], json!(namespace));
    } else if json::text(&wanted, &["metadata", "namespace"]).is_empty() {
        json::set(&mut wanted, &["metadata", "namespace"], json!(client.namespace()));
    }
    if !wanted.get("spec").is_some_and(Value::is_object) {
        json::set(&mut wanted, &["spec"], json!({}));
    }
    options.spec.write(&mut wanted)?;
    if options.inherit {
        json::set(&mut wanted, &["metadata", "annotations", INHERIT_ANNOTATION], json!("true"));
    }
    drop(json::remove(&mut wanted, &["status"]));
    let (namespace, name) = (
        json::text(&wanted, &["metadata", "namespace"]).to_owned(),
        json::text(&wanted, &["metadata", "name"]).to_owned(),
    );
    if name.is_empty() {
        return Err(Failure::usage(
            "the project has no name: pass it as an argument, or set metadata.name in the file",
        )
        .into());
    }
    let tenant = Box::pin(Tenant::prepare(client, &options.tenant, &mut wanted)).await?;
    if options.dry_run {
        let objects: Vec<Value> = tenant.iter().map(Tenant::namespace).chain([wanted]).collect();
        print(output, options.output.unwrap_or(Document::Yaml), &objects)?;
    } else {
        let verb = Box::pin(store(client, (&namespace, &name), &wanted, &options, output)).await?;
        if let Some(tenant) = &tenant {
            Box::pin(tenant.complete(client)).await?;
        }
        output.line(format!("project '{name}' {verb}"))?;
    }
    tenant.iter().flat_map(|it| it.advice(options.dry_run)).for_each(|line| output.print_message(line));
    Ok(())
}

fn print(output: &mut Output, format: Document, objects: &[Value]) -> Result<()> {
    match (format, objects) {
        (_, [only]) => output.document(format, only),
        (Document::Json, _) => output.document(format, &json!({"apiVersion": "v1", "kind": "List", "items": objects})),
        (Document::Yaml, _) => objects.iter().try_for_each(|object| {
            output.line("---")?;
            output.document(format, object)
        }),
    }
}

/// Creates or updates a project, and returns the verb to print.
async fn store(
    client: &Client,
    (namespace, name): (&str, &str),
    wanted: &Value,
    options: &Create,
    output: &mut Output,
) -> Result<&'static str> {
    let address = path(Kind::AppProject, Some(namespace), Some(name));
    let Some(live) = client.find(&address).await? else {
        client.create(&path(Kind::AppProject, Some(namespace), None), wanted).await?;
        return Ok("created");
    };
    let (mut update, mut changed) = (json!({}), live.clone());
    json::set(&mut changed, &["spec"], spec(wanted).clone());
    if let Some(spec) = patch::three_way(live.get("spec"), spec(wanted), spec(&live)) {
        json::set(&mut update, &["spec"], spec);
    }
    for annotation in tenant::ANNOTATIONS {
        let field = ["metadata", "annotations", annotation];
        if let Some(value) = json::at(wanted, &field).filter(|value| Some(*value) != json::at(&live, &field)) {
            json::set(&mut update, &field, value.clone());
            json::set(&mut changed, &field, value.clone());
        }
    }
    if update == json!({}) {
        return Ok("unchanged");
    }
    if !options.upsert {
        let message = format!("project {name} already exists with a different spec: pass --upsert to update it");
        return Err(Failure::new(message).into());
    }
    confirm_invalidation(client, &ProjectRules::read(client).await?, &changed, options.yes, output).await?;
    client.patch(&address, &update).await?;
    Ok("updated")
}

pub(super) async fn set(client: &Client, options: Set, output: &mut Output) -> Result<()> {
    if options.spec.affect_destinations() {
        let ((_, name), rules) = (client.project(&options.name).await?, ProjectRules::read(client).await?);
        // The update itself reports a project that is missing or forbidden.
        if let Some(mut changed) = rules.project(&name).cloned() {
            options.spec.write(&mut changed)?;
            confirm_invalidation(client, &rules, &changed, options.yes, output).await?;
        }
    }
    edit::project(client, &options.name, |project| {
        if options.spec.write(project)? == 0 {
            return Err(Failure::usage("nothing to change: pass at least one flag, such as --description").into());
        }
        Ok(Change::Write)
    })
    .await?;
    output.line(format!("project '{}' updated", options.name))
}

/// Lists the Applications that would lose their destination, and fails unless the user confirms the change.
async fn confirm_invalidation(
    client: &Client,
    rules: &ProjectRules,
    changed: &Value,
    is_confirmed: bool,
    output: &mut Output,
) -> Result<()> {
    let invalidated = rules.invalidated_by(client, changed).await?;
    if invalidated.is_empty() {
        return Ok(());
    }
    output.print_message(format!(
        "warning: with this change, these Applications lose their destination. They stop updating, and are not deleted:\n  {}",
        invalidated.join("\n  ")
    ));
    let name = json::text(changed, &["metadata", "name"]);
    if is_confirmed || output.confirm_deletion(&format!("Change project '{name}' anyway?"))? {
        return Ok(());
    }
    Err(Failure::new(format!("cancelled: project {name} was not changed")).into())
}

/// Returns the `spec` of an object, or null if it is missing.
fn spec(object: &Value) -> &Value {
    object.get("spec").unwrap_or(&Value::Null)
}

fn read(file: &std::path::Path, output: &mut Output) -> Result<Value> {
    let mut read = manifest::read(&[file.to_owned()], Depth::Flat, output)?;
    if !read.problems.is_empty() {
        return Err(Failure::new(read.problems.join("\n")).into());
    }
    let Some(manifest) = read.manifests.pop().filter(|_| read.manifests.is_empty()) else {
        return Err(Failure::usage(format!("{} must contain exactly one AppProject", file.display())).into());
    };
    let kind = json::text(&manifest.object, &["kind"]);
    if kind != Kind::AppProject.info().name {
        return Err(Failure::usage(format!("{}: expected an AppProject, found {kind:?}", manifest.location)).into());
    }
    Ok(manifest.object)
}

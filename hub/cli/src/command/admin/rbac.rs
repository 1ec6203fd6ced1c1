//! `admin settings rbac`: tests an RBAC policy from a file or from the hub, using the hub's own authorization code.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result};
use clap::{ArgAction, Args, Subcommand};
use serde_json::{Value, json};
use windlass_decide::access::{Identity, Need, POLICY_CONFIG_MAP, Policy, Rights};
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind};

use crate::{
    args::Global,
    client::{Client, Query, path},
    failure::Failure,
    manifest::Depth,
    output::Output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Rbac {
    /// Check whether a role, user or group is allowed to perform an action
    ///
    /// Prints Yes or No, and exits with 1 for No.
    Can(Can),
    /// Check an RBAC policy for lines that are invalid or have no effect
    ///
    /// Exits with 1 if there is such a line.
    Validate(Source),
}

#[derive(Args, Debug)]
pub(crate) struct Source {
    /// Policy to test: a CSV file, or YAML with the ConfigMap argocd-rbac-cm and AppProjects [default: the hub's
    /// policy]
    #[arg(long, value_name = "FILE")]
    policy_file: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct Can {
    /// Role, user or group to check
    subject: String,
    /// Action to check: get, create, update, delete, sync, rollback, override, plan or action/GROUP/KIND/NAME
    action: String,
    /// Resource type to check, such as applications, applicationsets, clusters, projects, repositories or logs
    resource: String,
    /// Object to check: PROJECT/NAME, a name or a URL
    #[arg(default_value = "*")]
    object: String,
    #[command(flatten)]
    source: Source,
    /// Group that the subject belongs to; can be repeated
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Default role to use instead of policy.default
    #[arg(long, value_name = "ROLE")]
    default_role: Option<String>,
    /// Treat an unknown resource type or action as an error; with --strict=false, the result is No
    #[arg(long, default_value = "true", default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    strict: bool,
    /// Print nothing and report the result only in the exit code
    #[arg(short, long)]
    quiet: bool,
}

pub(super) async fn run(global: &Global, command: &Rbac, output: &mut Output) -> Result<()> {
    let (Rbac::Can(Can { source, .. }) | Rbac::Validate(source)) = command;
    let (mut config, projects) = match &source.policy_file {
        Some(file) => of_file(file, output)?,
        None => of_hub(&Client::new(global).await?).await?,
    };
    if let Rbac::Can(Can { default_role: Some(role), .. }) = command {
        json::set(&mut config, &["data", "policy.default"], json!(role));
    }
    let policy = Arc::new(Policy::new(&config, projects));
    let mut problems = policy.problems().iter().map(|(key, problem)| format!("{}: {problem}", key.name.name));
    let is_good = match command {
        Rbac::Validate(_) => {
            problems.try_for_each(|problem| output.line(problem))?;
            output.line(if policy.problems().is_empty() { "Policy is valid." } else { "Policy is invalid." })?;
            policy.problems().is_empty()
        }
        Rbac::Can(can) => {
            let rights = Rights::new(Arc::clone(&policy), &Identity::named(&can.subject, can.groups.clone()));
            let is_allowed = match Need::parse(&can.resource, &can.action, &can.object) {
                Err(unknown) if can.strict => return Err(Failure::usage(unknown.to_string()).into()),
                need => need.is_ok_and(|need| rights.can_perform(&need)),
            };
            if !can.quiet {
                problems.for_each(|problem| output.print_message(format!("warning: {problem}")));
                output.line(if is_allowed { "Yes" } else { "No" })?;
            }
            is_allowed
        }
    };
    if is_good { Ok(()) } else { Err(Failure::quiet(1).into()) }
}

async fn of_hub(client: &Client) -> Result<(Value, Vec<Value>)> {
    let config =
        client.find(&path(Kind::ConfigMap, Some(client.control_namespace().await?), Some(POLICY_CONFIG_MAP))).await?;
    Ok((
        config.unwrap_or_else(|| json!({})),
        client.list(Kind::AppProject, Some(client.control_namespace().await?), &Query::default()).await?,
    ))
}

fn of_file(file: &Path, output: &mut Output) -> Result<(Value, Vec<Value>)> {
    let bytes = crate::manifest::read_file(file, windlass_formats::yaml::Limits::DEFAULT.bytes)?;
    let text = String::from_utf8(bytes).with_context(|| format!("cannot read {}", file.display()))?;
    if !text.contains("apiVersion") {
        return Ok((json!({"data": {"policy.csv": text}}), Vec::new()));
    }
    let read = crate::manifest::read(&[file.to_owned()], Depth::Flat, output)?;
    if !read.problems.is_empty() {
        return Err(Failure::usage(read.problems.join("\n")).into());
    }
    let objects = read.manifests.into_iter().map(|manifest| manifest.object);
    let (projects, others): (Vec<_>, Vec<_>) = objects.partition(|object| manifest::kind(object) == "AppProject");
    let config = others.into_iter().find(|object| manifest::name(object) == POLICY_CONFIG_MAP);
    if config.is_none() && projects.is_empty() {
        return Err(Failure::usage(format!(
            "{} contains neither the ConfigMap {POLICY_CONFIG_MAP} nor an AppProject",
            file.display()
        ))
        .into());
    }
    Ok((config.unwrap_or_else(|| json!({})), projects))
}

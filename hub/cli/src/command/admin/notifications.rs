//! `admin notifications`: shows and tests notification triggers and templates, with the hub's own code.

mod inputs;
mod templates;
mod triggers;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Map, Value};
use windlass_formats::command;
use windlass_notify::{CONFIG_MAP, Settings};

use self::inputs::Inputs;
use crate::{
    args::Global,
    failure::Failure,
    output::{Document, ListFormat, Output, Table, clean},
};

#[derive(Args, Debug)]
pub(crate) struct Notifications {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    repo_server: RepoServerFlags,
    #[command(subcommand)]
    command: Subject,
}

#[derive(Args, Debug)]
struct Files {
    /// File with the ConfigMap argocd-notifications-cm, or - for standard input [default: the hub's ConfigMap]
    #[arg(long, global = true, value_name = "FILE")]
    config_map: Option<PathBuf>,
    /// File with the Secret argocd-notifications-secret, - for standard input, or :empty for no values [default: the
    /// hub's Secret, if you may read its values]
    #[arg(long, global = true, value_name = "FILE")]
    secret: Option<PathBuf>,
}

/// The flags of `argocd` that select its repository server, which Windlass does not have.
#[derive(Args, Debug)]
struct RepoServerFlags {
    #[arg(long, global = true, hide = true, value_name = "ADDRESS")]
    argocd_repo_server: Option<String>,
    #[arg(long, global = true, hide = true)]
    argocd_repo_server_plaintext: bool,
    #[arg(long, global = true, hide = true)]
    argocd_repo_server_strict_tls: bool,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// List and evaluate notification triggers
    #[command(subcommand)]
    Trigger(TriggerCommand),
    /// List, render and send notification templates
    #[command(subcommand)]
    Template(TemplateCommand),
}

#[derive(Debug, Subcommand)]
enum TriggerCommand {
    /// Evaluate the conditions of a trigger for an Application
    ///
    /// No notification is sent. A condition that fails, for example because it reads a field of nil, is shown as false,
    /// which is how the hub treats it. The command then prints the error and exits with 1.
    Run(Trial),
    /// List the triggers, including the built-in ones
    ///
    /// Exits with 1 if a requested trigger is invalid.
    Get(Listing),
}

#[derive(Debug, Subcommand)]
enum TemplateCommand {
    /// Render a template for an Application, and print it or send it
    ///
    /// Messages are sent from this machine, not from the hub. The command stops at the first recipient that fails.
    Notify {
        #[command(flatten)]
        trial: Trial,
        /// Destination as SERVICE or SERVICE:RECIPIENT; can be repeated. The service "console" prints the message
        #[arg(long = "recipient", value_name = "DESTINATION", default_value = "console:stdout")]
        recipients: Vec<String>,
    },
    /// List the templates, including the built-in ones
    ///
    /// Exits with 1 if a requested template is invalid.
    Get(Listing),
}

#[derive(Args, Debug)]
struct Trial {
    /// Name of the trigger or template
    #[arg(value_name = "NAME")]
    name: String,
    /// File with an Application and optionally its AppProject, or the name of an Application on the hub
    #[arg(value_name = "APPLICATION")]
    application: String,
}

#[derive(Args, Debug)]
struct Listing {
    /// Name of the trigger or template to show [default: all]
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "wide")]
    output: ListFormat,
}

pub(super) async fn run(global: &Global, options: Notifications, output: &mut Output) -> Result<()> {
    let flags = &options.repo_server;
    if flags.argocd_repo_server.is_some() || flags.argocd_repo_server_plaintext || flags.argocd_repo_server_strict_tls {
        output.print_message("warning: --argocd-repo-server flags have no effect: Windlass has no repository server");
    }
    let mut inputs = Inputs::read(global, &options.files, output)?;
    let renders = matches!(options.command, Subject::Template(TemplateCommand::Notify { .. }));
    let settings = inputs.settings(renders).await?;
    match &options.command {
        Subject::Trigger(TriggerCommand::Run(trial)) => triggers::run(&mut inputs, &settings, trial, output).await,
        Subject::Trigger(TriggerCommand::Get(listing)) => triggers::get(&settings, listing, output),
        Subject::Template(TemplateCommand::Get(listing)) => templates::get(&settings, listing, output),
        Subject::Template(TemplateCommand::Notify { trial, recipients }) => {
            templates::notify(&mut inputs, &settings, trial, recipients, output).await
        }
    }
}

const EVENT_ADVICE: &str = "Subscribe a test recipient, cause the event, and run `windlass notifications list`";

/// Prints the problems of the keys that start with `kind`, such as `trigger`. Errors in the keys whose names
/// `is_needed` accepts are printed as errors, and all others as warnings. Returns whether there is such an error.
fn report_problems(settings: &Settings, kind: &str, is_needed: impl Fn(&str) -> bool, output: &mut Output) -> bool {
    let mut has_error = false;
    for problem in settings.problems() {
        let Some((_, found)) = problem.key.split_once('.').filter(|(prefix, _)| *prefix == kind) else { continue };
        let is_error = problem.is_error() && is_needed(found);
        output.print_message(format!(
            "{}: {}",
            if is_error { "error" } else { "warning" },
            clean(&problem.to_string())
        ));
        has_error |= is_error;
    }
    has_error
}

impl Listing {
    fn selects(&self, name: &str) -> bool {
        self.name.as_deref().is_none_or(|wanted| wanted == name)
    }

    /// Prints the selected triggers or templates, and then their problems. `kind` is the prefix of their keys.
    fn print(
        &self,
        settings: &Settings,
        kind: &str,
        items: Map<String, Value>,
        table: &Table,
        output: &mut Output,
    ) -> Result<()> {
        let is_empty = items.is_empty();
        match self.output {
            _ if is_empty => {}
            ListFormat::Table | ListFormat::Wide => output.table(table)?,
            ListFormat::Name => items.keys().try_for_each(|name| output.line(clean(name)))?,
            ListFormat::Json => output.document(Document::Json, &Value::Object(items))?,
            ListFormat::Yaml => output.document(Document::Yaml, &Value::Object(items))?,
        }
        output.flush()?;
        if report_problems(settings, kind, |name| self.selects(name), output) {
            return Err(Failure::quiet(1).into());
        }
        match &self.name {
            Some(name) if is_empty => Err(Failure::new(format!(
                "{CONFIG_MAP} has no key {kind}.{name}: list the names with `{}`",
                command!("windlass admin notifications {} get", kind)
            ))
            .into()),
            _ => Ok(()),
        }
    }
}

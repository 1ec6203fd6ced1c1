//! `app explain`: prints why an Application lacks a change, and how each wait ends.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use windlass_formats::command;
use windlass_model::{application_status::ApplicationStatus, status::SyncStatus};

use super::app_path;
use crate::{
    client::Client,
    output::{Document, Output},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct Explain {
    /// Application name, as NAME or NAMESPACE/NAME
    name: String,
    /// Print the blockers as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

pub(super) async fn run(client: &Client, options: Explain, output: &mut Output) -> Result<()> {
    let app = client.get(&app_path(&client.qualified(&options.name))).await?;
    let status = ApplicationStatus::of(&app);
    let (name, blockers) = (view::qualified(&app), status.blockers());
    if let Some(format) = options.output {
        return output.document(format, &json!({"application": name, "blockers": blockers}));
    }
    output.line(format!("Application {name} is {} and {}.", view::sync_line(&app), view::health_line(&app)))?;
    if blockers.is_empty() {
        return output.line(match status.sync().status() {
            Some(SyncStatus::Synced) => {
                format!(
                    "Nothing is waiting. To look for a newer commit, run `{}`.",
                    command!("windlass app get {} --refresh", name)
                )
            }
            Some(SyncStatus::OutOfSync | SyncStatus::Unknown) | None => {
                format!(
                    "The hub reports no blocker. To follow the progress, run `{}`.",
                    command!("windlass app wait {}", name)
                )
            }
        });
    }
    view::blockers(output, &app)
}

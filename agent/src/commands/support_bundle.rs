//! `windlass-agent support-bundle`: writes one archive that describes this site, without a hub.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_airgap::support::SupportBundle;
use windlass_formats::json;

use crate::{
    clock,
    config::Config,
    control::{self, Client, Request},
    site::{
        diagnostics::{Diagnostics, describe_settings},
        status::SiteSummary,
    },
};

const EXAMPLES: &str = "\
Examples:
  # Write the bundle to a drive
  windlass-agent support-bundle --config /etc/windlass/agent.toml -o /media/usb/plant-7.tar.gz

  # Collect it from an agent in a Pod
  windlass-agent support-bundle --via 'kubectl exec -i -n windlass-system deploy/windlass-agent --'";

/// The arguments of `windlass-agent support-bundle`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct SupportBundleArgs {
    /// The file to create (default: windlass-support-TIME.tar.gz).
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(super) async fn run(args: SupportBundleArgs, config: &Config, via: Option<&str>) -> Result<String> {
    let mut bundle = SupportBundle::default();
    let mut versions = json!({"command": env!("CARGO_PKG_VERSION"), "architecture": std::env::consts::ARCH});
    // The data of a stopped agent stays closed: it may be the cause of the failure, and opening it can change it.
    if via.is_some() || control::is_served(&config.data).await? {
        let mut control = Box::pin(Client::open(config.clone(), via)).await?;
        Box::pin(collect(&mut control, &mut bundle, &mut versions)).await;
    } else {
        let data = config.data.display();
        ensure!(
            config.data.is_dir(),
            "{data} is not the data directory of an agent: pass the agent's --data or --config"
        );
        bundle.add_text("settings.txt", &describe_settings(config));
        let reason =
            format!("no agent is running with {data}; add its log, such as `journalctl --unit windlass-agent`");
        bundle.note_missing("status, events and metrics", reason);
    }
    bundle.add_json("versions.json", versions);
    Ok(bundle.save(args.output, clock::wall())?)
}

async fn collect(control: &mut Client, bundle: &mut SupportBundle, versions: &mut Value) {
    match control.call(Request::Diagnostics).await {
        Ok(Diagnostics { version, settings, events, metrics }) => {
            json::set(versions, &["agent"], version.into());
            bundle.add_text("settings.txt", &settings);
            bundle.add_json("events.json", events.into());
            bundle.add_text("metrics.txt", &metrics);
        }
        Err(error) => bundle.note_missing("settings, events and metrics", format!("{error:#}")),
    }
    match control.call(Request::Status).await {
        Ok(summary) => bundle.add_json("status.json", describe_status(&summary)),
        Err(error) => bundle.note_missing("status.json", format!("{error:#}")),
    }
}

/// Returns the fields that `windlass-agent status` shows. An Application's notes include its blockers.
fn describe_status(summary: &SiteSummary) -> Value {
    let mut applications = Vec::new();
    for it in &summary.applications {
        applications.push(json!({
            "name": it.name.to_string(), "sync": it.sync.as_str(), "health": it.health.as_str(),
            "syncedTo": it.applied, "released": it.released, "notes": it.notes,
        }));
    }
    json!({
        "lastImport": summary.export.as_ref().map(ToString::to_string),
        "hold": summary.hold,
        "problems": summary.problems,
        "credentialExpiresAt": summary.credential_expiry.map(|expiry| expiry.rfc3339()),
        "applications": applications,
    })
}

//! `windlass-agent report`: writes the file that carries the site's status to the hub.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::Context as _;
use windlass_images::Inventory;

use super::registry;
use crate::{
    control::{Client, Request},
    site::report::SignedReport,
};

const EXAMPLES: &str = "\
Examples:
  # Request enrolment, with the values that `windlass cluster add plant-7 --air-gapped` printed
  windlass-agent report --data ./agent --cluster plant-7 --root-pin sha256:HEX -o plant-7.report

  # Write a later report
  windlass-agent report --data ./agent -o plant-7.report";

/// The arguments of `windlass-agent report`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ReportArgs {
    /// The file to write, or - for standard output.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// The name of the site's Cluster on the hub. Only the first report needs it.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

pub(super) async fn run(args: ReportArgs, root_pin: Option<String>, control: &mut Client) -> anyhow::Result<String> {
    let ReportArgs { output, cluster } = args;
    // An agent of the previous Windlass version has no built-in registry, and refuses the request.
    let is_built_in = registry::is_on(control).await.unwrap_or(false);
    let layers = if is_built_in {
        Box::pin(registry::present_layers(control)).await.map(Some)
    } else {
        let inventory: Inventory = control.call(Request::ImageInventory).await?;
        Box::pin(inventory.present_layers()).await.map_err(anyhow::Error::from)
    };
    let (layers, warning) = match layers {
        Ok(layers) => (layers, String::new()),
        Err(error) => (
            Some(BTreeSet::new()),
            format!("Warning: the report lists no image layers, so the next export carries them all: {error}\n"),
        ),
    };
    let SignedReport { text, summary } = control.call(Request::Report { cluster, root_pin, layers }).await?;
    let removed = if is_built_in { registry::remove_unused(control).await } else { String::new() };
    if output.as_os_str() == "-" {
        return Ok(text);
    }
    let path = output.clone();
    let write = move || {
        let mut file = std::fs::File::create(path)?;
        std::io::Write::write_all(&mut file, text.as_bytes())?;
        // The file is often on a removable drive that is unplugged next. A device or a pipe cannot be synced.
        if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
    };
    let file = output.display();
    tokio::task::spawn_blocking(write).await?.with_context(|| format!("cannot write the report to {file}"))?;
    Ok(format!(
        "{summary}{warning}{removed}\nCarry {file} to the hub, and run `windlass airgap import` with it. To enrol this \
         agent, send its key separately, and pass it with --key."
    ))
}

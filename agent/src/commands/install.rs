//! `windlass-agent install`: installs the agent from a kit, and imports the kit's export like any other.
//!
//! Invariant: the kit, the kubeconfig and the host are checked before the first change. Every step can be repeated.

mod dry_run;
mod host;
pub(super) mod kubeconfig;
mod service;
pub(super) mod upgrade;

use std::{
    fs,
    io::{self, IsTerminal as _, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use windlass_airgap::{export::Export, kit::Kit};
use windlass_encryption::Passphrase;
use windlass_formats::command;
use windlass_model::ids::Digest;

use self::host::Host;
use super::{
    images::RegistryArgs,
    import::{self, ImportArgs},
};
use crate::{
    config::Config,
    control::{self, Client, Request},
    site::status::SiteSummary,
};

const EXAMPLES: &str = "\
Examples:
  # Install the agent on the only node of a k3s cluster
  windlass-agent install /media/usb --kubeconfig /etc/rancher/k3s/k3s.yaml

  # Show what the installation would change
  windlass-agent install /media/usb --kubeconfig admin.conf --dry-run

  # Serve the images to other nodes too, in a trusted network
  windlass-agent install /media/usb --kubeconfig admin.conf --listen-registry 10.0.0.10:7445 --registry-allow-plaintext

  # Push the images to the site's own registry instead
  windlass-agent install /media/usb --kubeconfig admin.conf --registry registry.plant-7.example:5000";

/// The arguments of `windlass-agent install`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct InstallArgs {
    /// Directory that `windlass airgap kit` wrote.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Kubeconfig of an administrator of the site's cluster, with which the agent's ServiceAccount is created.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// Give the agent a copy of the kubeconfig, whose credential may expire, instead of a ServiceAccount.
    #[arg(long)]
    copy_kubeconfig: bool,
    /// Kubeconfig context to use (default: the current context).
    #[arg(long)]
    context: Option<String>,
    /// Read the kit's passphrase from this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Address on which the agent serves the images to the nodes (default: the kit's, or 127.0.0.1:7445).
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["registry", "skip_images"])]
    listen_registry: Option<SocketAddr>,
    /// Serve the images without TLS on an address other than loopback.
    #[arg(long)]
    registry_allow_plaintext: bool,
    /// Install all files below this directory, and neither create nor start a service.
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
    /// Check the kit and show its changes, without installing it.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    images: RegistryArgs,
}

pub(super) async fn run(args: InstallArgs, config: Config) -> Result<String> {
    let checked = Box::pin(check(&args, config)).await;
    let (kit, index, host) = checked.context("nothing was installed")?;
    if args.dry_run {
        return Box::pin(dry_run::run(args, (&kit, index), &host)).await.context("nothing was installed");
    }
    Box::pin(dry_run::check_new_host(&args, (&kit, &index), &host)).await.context("nothing was installed")?;
    let mut done = Vec::new();
    match Box::pin(install(args, (kit, index), &host, &mut done)).await {
        Ok(text) => Ok(format!("{}\n\n{text}", done.join("\n"))),
        Err(error) => {
            let _ = done.iter().try_for_each(|step| writeln!(io::stderr(), "{step}"));
            Err(error.context("the installation is unfinished; fix the cause, and run the command again"))
        }
    }
}

/// Returns the verified kit, the index of its export, and the plan for this host.
async fn check(args: &InstallArgs, config: Config) -> Result<(Kit, String, Host)> {
    Kit::check_present(&args.directory)?;
    let kit = Kit::open(&args.directory, &read_passphrase(args.passphrase_file.as_deref())?)?;
    let index = Export::open(&args.directory)?.index_for(&kit.secrets.keys.id()?, Some(&kit.secrets.cluster))?;
    let kubeconfig = Box::pin(kubeconfig::load(&args.kubeconfig, args.context.as_deref(), &config.limits)).await?;
    let host = Box::pin(Host::inspect(args, config, &kit.secrets, kubeconfig)).await?;
    Ok((kit, index, host))
}

async fn install(
    args: InstallArgs,
    (kit, index): (Kit, String),
    host: &Host,
    done: &mut Vec<String>,
) -> Result<String> {
    let is_changed = Box::pin(host.write_files(&kit, false, done)).await?;
    let mut next = Vec::from_iter(Box::pin(host.service.start(&host.config, is_changed, done)).await?);
    let (config, cluster) = (&host.config, kit.secrets.cluster.clone());
    let mut control = Box::pin(Client::open(config.clone(), None)).await?;
    let key: Digest = control.call(Request::InstallKit { secrets: Box::new(kit.secrets), index }).await?;
    let imported =
        Box::pin(import::run(ImportArgs::of_kit(args.directory, args.images, None), config, &mut control)).await?;
    // The text has the nodes' settings, which a later failure must not hide.
    done.push(format!("\n{imported}"));
    if control::is_served(&config.data).await? {
        let stalled = "the kit's export is stored, but the agent is not applying it";
        let SiteSummary { problems, .. } = control.call(Request::Status).await.context(stalled)?;
        ensure!(
            problems.is_empty(),
            "{stalled}: {}. If the site has had newer exports, write a report, import it at the hub with --key {} and \
             --replace-agent, and bring a new export",
            problems.join("; "),
            key.short()
        );
    }
    let (binary, settings) = (host.service.binary.display(), host.service.settings.display());
    let report = command!("{} report --config {} -o {}.report", binary, settings, cluster);
    next.push(format!("When the Applications run, write a report: {report}"));
    let import = command!("windlass airgap import {}.report --key {}", cluster, key.short());
    next.push(format!("Send the agent's key separately from the report. The hub needs it once: {import}"));
    let next: Vec<String> = next.iter().map(|step| format!("- {step}\n")).collect();
    Ok(format!("Agent key: {key}\n\nNext steps:\n{}", next.concat()))
}

fn read_passphrase(file: Option<&Path>) -> Result<Passphrase> {
    let mut text = String::new();
    if let Some(file) = file {
        text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    } else {
        if io::stdin().is_terminal() {
            write!(io::stderr(), "Passphrase of the kit: ")?;
        }
        io::stdin().read_line(&mut text).context("cannot read the passphrase from standard input")?;
    }
    ensure!(!text.trim().is_empty(), "the kit needs its passphrase, on standard input or in --passphrase-file");
    Ok(Passphrase::typed(&text))
}

//! `windlass-agent import`: reads an export, and sends its index and blobs to the agent, which verifies them.

use std::{collections::BTreeSet, path::PathBuf};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_airgap::{
    export::{Export, ExportOrder, Refusal},
    kit::KitKeys,
};
use windlass_images::Pins;
use windlass_model::ids::Digest;

use super::{
    images::{ImagePush, RegistryArgs},
    registry,
};
use crate::{
    config::Config,
    control::{Client, Request},
    site::import::{ImportNeeds, ImportOutcome, ImportPlan, OfferedIndex},
};

/// The size at which a batch of blobs is sent to the agent.
const BATCH_BYTES: usize = 1024 * 1024;

const EXAMPLES: &str = "\
Examples:
  # Show the changes in an export
  windlass-agent import /media/usb/out --data ./agent --dry-run

  # Import it, and push its container images to the site's registry
  windlass-agent import /media/usb/out --data ./agent --registry registry.plant-7.example:5000

  # Import it into an agent that runs in a Pod
  windlass-agent import out --via 'kubectl exec -i -n windlass-system deploy/windlass-agent --'";

/// The arguments of `windlass-agent import`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// Directory that `windlass airgap export` wrote.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Verify the export and show its changes, without importing it.
    #[arg(long)]
    dry_run: bool,
    /// Verify the export with the root that has this pin instead of the stored roots, and trust its roots from now on.
    #[arg(long, value_name = "PIN")]
    trust_root: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// Whether it is no error if the site already has the export.
    #[arg(skip)]
    may_repeat: bool,
    #[arg(skip)]
    trial: Option<KitTrial>,
}

/// A kit that a dry run checks without installing it.
#[derive(Clone, Debug)]
pub(super) struct KitTrial {
    pub(super) keys: Box<KitKeys>,
    /// The index of its export.
    pub(super) index: String,
    /// Whether the data directory is a temporary one, whose registry password will not be the agent's.
    pub(super) is_temporary: bool,
}

impl ImportArgs {
    /// Returns the arguments that import the export in a kit, or that only check it.
    pub(super) const fn of_kit(directory: PathBuf, registry: RegistryArgs, trial: Option<KitTrial>) -> Self {
        Self { directory, dry_run: trial.is_some(), trust_root: None, registry, may_repeat: true, trial }
    }
}

pub(super) async fn run(args: ImportArgs, config: &Config, control: &mut Client) -> anyhow::Result<String> {
    let export = Export::open(&args.directory)?;
    // An agent of the previous Windlass version knows neither this request nor those that check an import.
    let name: Option<Option<String>> = control.call(Request::ClusterName).await.ok();
    let index = OfferedIndex {
        text: match &args.trial {
            Some(trial) => trial.index.clone(),
            None => find_index(&export, name.as_ref().and_then(Option::as_deref), control).await?,
        },
        kit: args.trial.as_ref().map(|trial| trial.keys.clone()),
        root_pin: config.root_pin.clone(),
        new_root: args.trust_root.clone(),
    };
    let is_built_in = name.is_some() && args.registry.is_unset() && registry::is_on(control).await?;
    let has_password = args.trial.as_ref().is_none_or(|trial| !trial.is_temporary);
    let push = ImagePush {
        args: &args.registry,
        export: &args.directory,
        is_dry_run: args.dry_run,
        is_built_in,
        has_password,
    };
    if name.is_some() && (push.has_registry() || args.may_repeat) {
        let outdated: Option<(ExportOrder, Pins)> =
            control.call(Request::OutdatedImages { index: index.clone() }).await?;
        if let Some((order, pins)) = outdated.filter(|(_, pins)| !pins.is_empty() || args.may_repeat) {
            Box::pin(push.check((order, &pins), BTreeSet::new(), control)).await?;
            let images = Box::pin(push.run(&pins, true, control)).await?;
            return Ok(format!(
                "{images}The site already has export {order} or a newer one, so its desired state and the existing tags \
                 in its registry are unchanged."
            ));
        }
    }
    let plan: ImportPlan = control.call(Request::BeginImport { index: index.clone(), dry_run: args.dry_run }).await?;
    send_blobs(&export, &plan, control).await?;
    let ImportPlan { cluster, order, .. } = &plan;
    let mut needs: ImportNeeds = match name {
        Some(_) => control.call(Request::PlanImport { order: *order }).await?,
        None => ImportNeeds::default(),
    };
    Box::pin(push.check((*order, &plan.images), needs.images, control)).await?;
    let too_old = name.is_none().then(|| "the agent is too old to check the export's images and keys".to_owned());
    let mut warnings = Vec::from_iter(too_old);
    let failing = needs.problems.len();
    warnings.append(&mut needs.problems);
    warnings.append(&mut needs.delays);
    let mut warnings = warnings.iter().fold(String::new(), |text, warning| text + "Warning: " + warning + "\n");
    if plan.has_agent_binary {
        warnings += "The export also carries an agent, which only `windlass-agent upgrade DIR` installs.\n";
    }
    // Pushing moves tags in the registry, so it follows every check that can refuse the export.
    let images = Box::pin(push.run(&plan.images, false, control)).await?;
    if args.dry_run {
        let diff: String = control.call(Request::DiffImport { order: *order }).await?;
        let result = match failing {
            0 => "is valid".to_owned(),
            _ => format!("can be imported, but the agent cannot sync {failing} of its Applications"),
        };
        return Ok(format!(
            "{images}{diff}\n{warnings}Export {order} for cluster {cluster} {result}. Nothing was imported (dry run)."
        ));
    }
    let ImportOutcome { changes, is_agent_running, kit_note } = control.call(Request::CommitImport { index }).await?;
    let removed = if is_built_in && is_agent_running { registry::remove_unused(control).await } else { String::new() };
    let next = if is_agent_running { "The agent is applying it" } else { "Start the agent to apply it" };
    Ok(format!(
        "{images}{changes}\n{warnings}{kit_note}{removed}Imported export {order} for cluster {cluster}. {next}; then \
         run `windlass-agent report`."
    ))
}

/// Returns the index for the agent's own key, or else the one for the kit that it was installed from.
async fn find_index(export: &Export, name: Option<&str>, control: &mut Client) -> anyhow::Result<String> {
    let key: Digest = control.call(Request::AgentKey).await?;
    match export.index_for(&key, name) {
        Err(foreign @ Refusal::Foreign { .. }) if name.is_some() => {
            let kit: Option<Digest> = control.call(Request::KitId).await?;
            Ok(export.index_for(&kit.ok_or(foreign)?, name)?)
        }
        index => Ok(index?),
    }
}

async fn send_blobs(export: &Export, plan: &ImportPlan, control: &mut Client) -> anyhow::Result<()> {
    let (mut blobs, mut bytes) = (Vec::new(), 0);
    let mut wanted = plan.wanted.iter().peekable();
    while let Some((digest, entry)) = wanted.next() {
        let stored = export.stored(entry)?;
        bytes += stored.len();
        blobs.push((*digest, STANDARD.encode(stored)));
        if bytes >= BATCH_BYTES || wanted.peek().is_none() {
            control.call::<()>(Request::ImportBlobs { order: plan.order, blobs: std::mem::take(&mut blobs) }).await?;
            bytes = 0;
        }
    }
    Ok(())
}

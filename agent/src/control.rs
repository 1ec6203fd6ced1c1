//! The control channel, through which the subcommands of `windlass-agent` reach the agent's data.
//!
//! ```text
//! command ──► Unix socket in the data directory ──► running agent ──► dispatch ──► Site
//! command ──► --via, such as kubectl exec ──► `windlass-agent relay` ──► one of the other two
//! command ──► dispatch in the same process, if no agent is running ──► Site
//! ```
//!
//! Invariant: only the process that has opened the checkpoint changes the data directory, one request at a time. Only the
//! command opens the user's files, because the agent may run as another user, in a sandbox or in a Pod.

mod client;
mod frame;
mod server;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_airgap::{export::ExportOrder, kit::KitSecrets};
use windlass_engine::sync::SiteRequest;
use windlass_images::Inventory;
use windlass_model::ids::{Digest, NamespacedName};

pub(crate) use self::{
    client::Client,
    server::{is_served, relay, serve},
};
use crate::site::{
    Site, actions, diagnostics,
    import::{self, OfferedIndex},
    registry::{self, RegistryRequest},
    rollback, status,
};

/// A request of a subcommand. It is sent as JSON, so an agent of another version refuses an unknown request by name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Puts updates on hold, and returns the hold.
    Hold { reason: Option<String> },
    /// Ends the hold, and returns it if there was one.
    Resume,
    /// Returns the agent's age recipient.
    Recipient,
    /// Returns the digest of the agent's public key.
    AgentKey,
    /// Verifies the index of an export, and returns the blobs that the site lacks.
    BeginImport { index: OfferedIndex, dry_run: bool },
    /// Stores blobs of the export that was verified last.
    ImportBlobs { order: ExportOrder, blobs: Vec<(Digest, String)> },
    /// Returns the name of the Cluster that the agent has enrolled for or requested.
    ClusterName,
    /// Returns the images of an authentic export that is not newer than the site's desired state.
    OutdatedImages { index: OfferedIndex },
    /// Returns the images and the missing keys of the export that was verified last.
    PlanImport { order: ExportOrder },
    /// Returns the changes in the export that was verified last, with a diff.
    DiffImport { order: ExportOrder },
    /// Replaces the desired state with that of an export whose blobs are stored.
    CommitImport { index: OfferedIndex },
    /// Returns the site's next report. Only an agent that has not enrolled uses `cluster` and `root_pin`.
    Report {
        cluster: Option<String>,
        root_pin: Option<String>,
        /// The image layers that the command has found in the site's registry, if it could check.
        #[serde(default)]
        layers: Option<BTreeSet<String>>,
    },
    /// Starts or cancels rollbacks at the site, and returns the state of all Applications.
    Rollback { applications: BTreeSet<NamespacedName>, cancels: bool },
    /// Returns the state of the site and of its Applications.
    Status,
    /// Returns the running agent's version, settings, recent log records and metrics.
    Diagnostics,
    /// Starts a sync or confirms its prunes, and returns the revision.
    Act { application: NamespacedName, request: SiteRequest },
    /// Returns the record of the image layers in the site's registry.
    ImageInventory,
    /// Replaces the record of the image layers in the site's registry.
    SaveImageInventory(Inventory),
    /// Adopts the keys of a kit whose export has this index, and returns the digest of the agent's public key.
    InstallKit { secrets: Box<KitSecrets>, index: String },
    /// Returns the ID of the kit that the agent was installed from, if any.
    KitId,
    /// Reads or changes the built-in registry.
    Registry(RegistryRequest),
}

/// The result of a request, or its error message.
type Response = Result<Value, String>;

async fn dispatch(site: &Site, request: Request) -> Response {
    match request {
        Request::Rollback { applications, cancels } => {
            reply(Box::pin(rollback::handle(site, applications, cancels)).await)
        }
        Request::Status => reply(Box::pin(status::read(site)).await),
        Request::Diagnostics => reply(diagnostics::read(site)),
        Request::Act { application, request } => reply(Box::pin(actions::handle(site, application, request)).await),
        Request::ImageInventory => reply(Inventory::load(&site.config.data).map_err(Into::into)),
        Request::SaveImageInventory(inventory) => reply(inventory.save(&site.config.data).map_err(Into::into)),
        Request::InstallKit { secrets, index } => reply(Box::pin(import::kit::adopt(site, *secrets, index)).await),
        Request::KitId => reply(site.identity.kit().map(|kit| kit.map(|kit| kit.id)).map_err(Into::into)),
        Request::Registry(request) => reply(Box::pin(registry::handle(site, request)).await),
        Request::AgentKey => reply(import::agent_key(site).await),
        Request::BeginImport { index, dry_run } => reply(import::begin(site, &index, dry_run).await),
        Request::ImportBlobs { order, blobs } => reply(import::store_blobs(site, order, blobs).await),
        Request::ClusterName => reply(site.record().await.map(|record| import::cluster_name(site, &record))),
        Request::OutdatedImages { index } => reply(Box::pin(import::outdated_images(site, &index)).await),
        Request::PlanImport { order } => reply(Box::pin(import::needs(site, order)).await),
        Request::DiffImport { order } => reply(Box::pin(import::diff(site, order)).await),
        Request::CommitImport { index } => reply(Box::pin(import::commit(site, &index)).await),
        Request::Report { cluster, root_pin, layers } => {
            reply(Box::pin(crate::site::report::write(site, cluster, root_pin, layers)).await)
        }
        Request::Hold { reason } => reply(site.start_hold(reason).await),
        Request::Resume => reply(site.end_hold().await),
        Request::Recipient => reply(site.age_key().await.map(|key| key.recipient().to_string())),
    }
}

fn reply(result: anyhow::Result<impl Serialize>) -> Response {
    result.and_then(|value| Ok(serde_json::to_value(value)?)).map_err(|error| format!("{error:#}"))
}

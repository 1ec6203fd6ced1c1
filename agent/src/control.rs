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
use windlass_images::Inventory;
use windlass_protocol::ids::NamespacedName;

pub(crate) use self::{
    client::Client,
    server::{relay, serve},
};
use crate::site::Site;

/// A request of a subcommand. It is sent as JSON, so an agent of another version refuses an unknown request by name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the agent's age recipient.
    Recipient,
    /// Starts or cancels rollbacks at the site, and returns the state of all Applications.
    Rollback { applications: BTreeSet<NamespacedName>, cancels: bool },
    /// Returns the record of the image layers in the site's registry.
    ImageInventory,
    /// Replaces the record of the image layers in the site's registry.
    SaveImageInventory(Inventory),
}

/// The result of a request, or its error message.
type Response = Result<Value, String>;

async fn dispatch(site: &Site, request: Request) -> Response {
    match request {
        Request::Rollback { applications, cancels } => {
            reply(crate::commands::rollback::handle(site, applications, cancels).await)
        }
        Request::ImageInventory => reply(Inventory::load(&site.config.data).map_err(Into::into)),
        Request::SaveImageInventory(inventory) => reply(inventory.save(&site.config.data).map_err(Into::into)),
        Request::Recipient => reply(site.age_key().await.map(|key| key.recipient().to_string())),
    }
}

fn reply(result: anyhow::Result<impl Serialize>) -> Response {
    result.and_then(|value| Ok(serde_json::to_value(value)?)).map_err(|error| format!("{error:#}"))
}

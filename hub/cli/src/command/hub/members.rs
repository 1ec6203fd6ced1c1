//! `windlass hub update-kubeconfig`, which stores the current members of the hub cluster in a kubeconfig context.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::STATUS;
use crate::{
    args::Global,
    client::{ApiError, Client, server_url},
    failure::Failure,
    kubeconfig::{self, Files},
    output::Output,
    view,
};

/// Points the context at the hub that responds, and lists the other members in it.
pub(crate) async fn update_kubeconfig(global: &Global, output: &mut Output) -> Result<()> {
    ensure!(
        global.ca_file.is_none() && global.tls_server_name.is_none() && !global.insecure_skip_tls_verify,
        Failure::usage(
            "the hub must be verified with the context's own TLS settings: to change them, run `windlass login`"
        )
    );
    let target = Files::find(global.kubeconfig.as_deref()).target()?;
    let mut config = kubeconfig::read(&target)?.unwrap_or_default();
    let name = kubeconfig::resolve_context(&config, global.context.as_deref())?;
    let client = Client::new(&Global { context: Some(name.clone()), ..global.clone() }).await?;
    // Every authenticated response lists the members.
    client.get("/apis/windlass.io/v1alpha1").await?;
    let (server, others) = (client.server(), other_hubs(&client).await?);
    kubeconfig::set_members(&mut config, &name, &server, &others).with_context(|| {
        format!("{} has no cluster entry for context {name:?}: pass --kubeconfig", target.display())
    })?;
    kubeconfig::write(&target, &config)?;
    output.field("Context", &name)?;
    output.field("Server", &server)?;
    output.field("Other Hubs", &if others.is_empty() { "none".to_owned() } else { others.join(", ") })
}

/// Returns the URLs of the other hubs, for failover. Older hubs list them only in their status, for administrators.
pub(crate) async fn other_hubs(client: &Client) -> Result<Vec<String>, ApiError> {
    let members = match client.members() {
        Some(members) => members,
        None => listed_in_status(&client.get(STATUS).await?),
    };
    Ok(members.into_iter().filter(|url| *url != client.server()).collect())
}

fn listed_in_status(status: &Value) -> Vec<String> {
    // Without `api`, a hub serves its API on the address that agents use, over TCP instead of UDP.
    let lists = view::items(status, &["status", "hubs"]).filter_map(|hub| hub.get("api").or_else(|| hub.get("agents")));
    let addresses = lists.filter_map(Value::as_array).flatten();
    addresses.filter_map(|address| server_url(address.as_str()?).ok()).collect()
}

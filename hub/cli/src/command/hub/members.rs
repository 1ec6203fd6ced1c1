//! `windlass hub update-kubeconfig`, which stores the current members of the hub cluster in a kubeconfig context.

use anyhow::{Context as _, Result, ensure};

use crate::{
    args::Global,
    client::Client,
    failure::Failure,
    kubeconfig::{self, Files},
    output::Output,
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
    let server = client.server();
    let others = other_hubs(&client).with_context(|| {
        format!("the response of {server} has no list of hubs: check that no proxy removes the header windlass-hubs")
    })?;
    kubeconfig::set_members(&mut config, &name, &server, &others).with_context(|| {
        format!("{} has no cluster entry for context {name:?}: pass --kubeconfig", target.display())
    })?;
    kubeconfig::write(&target, &config)?;
    output.field("Context", &name)?;
    output.field("Server", &server)?;
    output.field("Other Hubs", &if others.is_empty() { "none".to_owned() } else { others.join(", ") })
}

/// Returns the URLs of the other hubs, for failover, if a response has listed them.
pub(crate) fn other_hubs(client: &Client) -> Option<Vec<String>> {
    Some(client.members()?.into_iter().filter(|url| *url != client.server()).collect())
}

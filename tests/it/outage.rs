//! Tests that changes are applied exactly once despite crashes of the agent, the hub and the API server.

mod agent;
mod api_server;
mod hooks;
mod hub;

use anyhow::Result;
use windlass_tests::scenario;

use crate::fleet::{AgentOptions, Fleet};

/// Runs the outages sequentially, because each stops a component that the others need.
#[test]
fn delivery_survives_agent_hub_and_api_server_outages() -> Result<()> {
    scenario(async {
        // Limit the agent to one request at a time, so that it can be killed in the middle of a sync.
        let options = AgentOptions { flags: vec!["--limit=api_requests=1".to_owned()], ..AgentOptions::default() };
        let mut fleet = Fleet::start_with(["rough"], options).await?;
        agent::killed_while_it_applies(&mut fleet).await?;
        agent::killed_between_checkpoint_and_apply(&mut fleet).await?;
        hooks::run_once_whenever_the_agent_dies(&mut fleet).await?;
        hub::away(&mut fleet).await?;
        api_server::away(&mut fleet).await?;
        api_server::silent(&mut fleet).await?;
        fleet.sites.iter().try_for_each(|site| site.print_memory())
    })
}

//! What somebody whom nobody knows can cost the group.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_hub_core::command::Command;
use windlass_hub_state::replica::CommandError;
use windlass_protocol::{ids::Digest, resource::Kind};
use windlass_tests::scenario;

use crate::embedded::Fleet;

#[test]
fn a_guessed_token_leaves_nothing_in_the_log() -> Result<()> {
    scenario(async {
        let fleet = Fleet::start(Duration::from_secs(60)).await?;
        // There is a leader then.
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "east"}});
        fleet.create(Kind::Cluster, &cluster).await?;
        let replica = &fleet.node.replica;
        let before = replica.state().meta().applied;
        for guess in 0..100_u8 {
            let command = Command::RedeemToken { hash: Digest([guess; 32]), key: Digest([1; 32]), serial: [1; 16] };
            let refused = replica.propose_for_stranger("agent:unknown", "test", command).await;
            ensure!(matches!(refused, Err(CommandError::Rejected(_))), "{refused:?}");
        }
        // The hub's own tasks write now and then.
        let written = replica.state().meta().applied - before;
        ensure!(written < 50, "{written} entries");
        fleet.stop().await;
        Ok(())
    })
}

//! The leader's duties in a StatefulSet: it publishes the members, invites Pods, and removes the members that have
//! lost their volume or their Pod.

use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use windlass_hub_core::Command;
use windlass_hub_state::{
    membership::{new_token, status_of, yield_leadership},
    replica::{Replica, millis},
};
use windlass_store::StoreId;

use super::{
    installation::{Installation, Observation},
    record::{Invitation, Roster, ordinal_of},
    rules::{LeaderStep, Member, next_change},
};
use crate::node::Node;

/// The lifetime of a hub token for one Pod. It is short, because the number of unexpired tokens is limited.
const INVITATION_LIFE: Duration = Duration::from_secs(60);

/// Makes at most one change, and returns whether it made one. The caller has confirmed that this hub leads a majority.
pub(super) async fn lead(installation: &Installation<'_>, node: &Node, observed: &Observation) -> anyhow::Result<bool> {
    let replica = &node.replica;
    let (mut published, roster) = (observed.record.clone(), roster(replica));
    let is_settled = roster.members.len() == replica.state().hubs().count();
    published.publish(roster, observed.replicas);
    if published != observed.record {
        if let Some(pod) = &observed.record.recover_from {
            tracing::warn!(pod, "refused the request to recover, because the hub cluster has a majority");
        }
        installation.update(observed, |record| *record = published).await?;
        return Ok(true);
    }
    // Raft still counts a member that an operator has removed, so the majority cannot be evaluated yet.
    if !is_settled {
        return Ok(false);
    }
    let own = replica.raft().identity().node;
    let members = members(installation, replica, observed).await;
    match next_change(&members, own, &observed.record, observed.replicas) {
        None => return Ok(false),
        Some(LeaderStep::Remove(member)) => remove(replica, member).await?,
        Some(LeaderStep::Transfer(to)) => yield_leadership(replica, Some(to)).await.map_err(anyhow::Error::msg)?,
        Some(LeaderStep::Invite(ordinal)) => {
            let (token, hash) = new_token(replica, node.trust.pin())?;
            let expires_at = replica.time_of_day().plus(millis(INVITATION_LIFE));
            replica.propose("hub", "formation", Vec::new(), Command::AddHubToken { hash, expires_at }).await?;
            let address = installation.config.advertise_peers.clone().unwrap_or_default();
            invite(installation, observed, ordinal, &Invitation { address, token }).await?;
        }
        Some(LeaderStep::Blocked(member)) => bail!(
            "cannot remove node {member} yet, because the remaining hubs would have no majority: start the hubs that \
             are down, or scale the StatefulSet up again"
        ),
    }
    Ok(true)
}

/// Adds an invitation to the request that was observed. It reads the record again, because the other Pods write
/// their requests at about the same time, and a conflict would waste the token.
async fn invite(
    installation: &Installation<'_>,
    observed: &Observation,
    ordinal: u32,
    invitation: &Invitation,
) -> anyhow::Result<()> {
    let current = installation.observe().await?;
    let is_unchanged = current.record.cluster == observed.record.cluster
        && current.record.requests.get(&ordinal) == observed.record.requests.get(&ordinal);
    if !is_unchanged {
        return Ok(());
    }
    installation
        .update(&current, |record| {
            record.requests.entry(ordinal).and_modify(|ticket| ticket.invitation = Some(invitation.clone()));
        })
        .await
}

/// Returns the nodes that are in the replicated state or still in Raft's membership.
fn roster(replica: &Replica) -> Roster {
    let (state, status) = (replica.state(), replica.raft().status().borrow().clone());
    let mut last_node = state.hubs().map(|(node, _)| node).max().unwrap_or_default();
    while state.hub(last_node + 1).is_some() {
        last_node += 1;
    }
    let members = state.hubs().map(|(node, _)| node).chain(status.voters.into_keys()).collect();
    Roster { id: replica.raft().identity().cluster.to_string(), members, last_node }
}

async fn members(installation: &Installation<'_>, replica: &Replica, observed: &Observation) -> Vec<Member> {
    let (state, status) = (replica.state(), replica.raft().status().borrow().clone());
    let mut members: Vec<Member> = state
        .hubs()
        .map(|(node, hub)| Member {
            node,
            ordinal: ordinal_of(installation.stateful_set, &hub.name),
            store: StoreId::from_bytes(hub.store).to_string(),
            is_voter: status.voters.contains_key(&node),
            responds: node == status.node,
        })
        .collect();
    let has_surplus = members.iter().any(|member| member.ordinal >= Some(observed.replicas));
    if has_surplus || !observed.record.requests.is_empty() {
        let others = members.iter_mut().filter(|member| !member.responds);
        join_all(others.map(|member| async { member.responds = status_of(replica, member.node).await.is_some() }))
            .await;
    }
    members
}

/// Removes a member from Raft first and from the replicated state second. Hubs disconnect from a member that the
/// state lists as removed, but with two voters, Raft needs that member to commit the change.
async fn remove(replica: &Replica, node: u64) -> anyhow::Result<()> {
    let is_voter = replica.raft().status().borrow().voters.contains_key(&node);
    if is_voter {
        replica.raft().remove_member(node).await?;
    }
    replica.propose("hub", "formation", Vec::new(), Command::RemoveHub { node }).await?;
    tracing::info!(node, "removed a member whose Pod was scaled down or has lost its volume");
    Ok(())
}

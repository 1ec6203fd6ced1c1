//! Triggers immediate polls of repositories and SCM providers when a webhook reports a change. Only the leader polls,
//! so other hubs forward the event to it.

use std::time::Duration;

use tokio::time::timeout;
use windlass_hub_state::{
    peer_requests::{PeerRequest, PeerResponse, send_request},
    replica::Replica,
};
use windlass_source::{Sources, webhook::Event};

use crate::providers::Providers;

/// The timeout for confirming leadership with a quorum, and for forwarding a webhook event to the leader.
const ANNOUNCE_TIME_MAX: Duration = Duration::from_secs(2);

/// The error for a webhook event that did not reach the Raft leader, and so triggered no poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the webhook could not be forwarded to the leader hub; send it again")]
pub struct WebhookNotDelivered;

/// The hub's pollers of repositories and SCM providers, which webhooks can trigger.
#[derive(Clone, Debug)]
pub struct Polls {
    pub sources: Sources,
    pub providers: Providers,
}

impl Polls {
    /// Triggers this hub's polls that an event affects. Returns the number of polls.
    ///
    /// # Errors
    /// Fails if a quorum does not confirm that this hub is the leader. Polls on any other hub have no effect.
    pub async fn poll_now(&self, replica: &Replica, event: Event) -> Result<usize, WebhookNotDelivered> {
        let leads = timeout(ANNOUNCE_TIME_MAX, replica.raft().read_index()).await;
        if !matches!(leads, Ok(Ok(_))) {
            return Err(WebhookNotDelivered);
        }
        Ok(match event {
            Event::Ping => 0,
            Event::Push(push) => {
                let mut woken = 0;
                for url in &push.urls {
                    woken +=
                        self.sources.refresh(url, Some(push.reference.as_str()).filter(|name| !name.is_empty())).await;
                }
                woken
            }
            Event::PullRequest(hint) => self.providers.announce(&hint.repository, hint.project),
        })
    }

    /// Triggers the polls that an event affects on the leader, forwarding the event if necessary. Returns the number of
    /// polls if this hub is the leader.
    ///
    /// # Errors
    /// Fails if there is no leader, or the leader did not accept the event.
    pub async fn announce(&self, replica: &Replica, event: Event) -> Result<Option<usize>, WebhookNotDelivered> {
        let leader = replica.raft().status().borrow().leader;
        let (Some(peers), Some(leader), false) = (replica.peers(), leader, replica.is_leader()) else {
            return self.poll_now(replica, event).await.map(Some);
        };
        match send_request(peers, leader, &PeerRequest::Announce(event), ANNOUNCE_TIME_MAX).await {
            Ok(PeerResponse::Done) => Ok(None),
            _ => Err(WebhookNotDelivered),
        }
    }
}

//! Everything that is polled outside of the group, hastened when a webhook announces a change. Only the leader polls, so a hub
//! that does not lead passes the event on.

use std::time::Duration;

use tokio::time::timeout;
use windlass_hub_state::{
    peer_requests::{Ask, Told, ask},
    replica::Replica,
};
use windlass_source::{Sources, webhook::Event};

use crate::providers::Providers;

/// The leader asks a quorum whether it still leads, and wakes tasks.
const ANNOUNCE_TIME_MAX: Duration = Duration::from_secs(2);

/// Nobody who polls has heard of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader has taken this delivery, please send it again")]
pub struct Unheard;

/// References of repositories, and questions to providers.
#[derive(Clone, Debug)]
pub struct Polls {
    pub sources: Sources,
    pub providers: Providers,
}

impl Polls {
    /// Polls at once what an event touches, here; gives the number of polls.
    ///
    /// # Errors
    /// This hub does not lead, perhaps without knowing it: then it polls in vain.
    pub async fn hasten(&self, replica: &Replica, event: Event) -> Result<usize, Unheard> {
        let leads = timeout(ANNOUNCE_TIME_MAX, replica.raft().read_index()).await;
        if !matches!(leads, Ok(Ok(_))) {
            return Err(Unheard);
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

    /// Lets the leader poll what an event touches; gives the number of polls if that is this hub.
    ///
    /// # Errors
    /// There is no leader, or it did not take the event.
    pub async fn announce(&self, replica: &Replica, event: Event) -> Result<Option<usize>, Unheard> {
        let leader = replica.raft().status().borrow().leader;
        let (Some(peers), Some(leader), false) = (replica.peers(), leader, replica.leads()) else {
            return self.hasten(replica, event).await.map(Some);
        };
        match ask(peers, leader, &Ask::Announce(event), ANNOUNCE_TIME_MAX).await {
            Ok(Told::Done) => Ok(None),
            _ => Err(Unheard),
        }
    }
}

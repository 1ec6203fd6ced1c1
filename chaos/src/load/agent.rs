//! A light agent. It enrols, connects, downloads manifests and sends status reports with the code of a real agent, but
//! has no disk and no cluster.

mod cluster;
mod session;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::timeout;
use windlass_model::ids::{Epoch, Generation};
use windlass_protocol::message::{AgentEnrolment, EnrolReply, EnrolRequest, StreamOpen};
use windlass_test_support::Random;
use windlass_transport::{
    backoff::ReconnectBackoff,
    endpoint::{ClientTls, CloseCode, Dialer},
    identity::{Identity, KeyMaterial, TrustBundle},
};

use self::{cluster::LightCluster, session::SessionEnd};
use super::agent_pool::{AgentStatistics, DialPacer};
use crate::cluster::agent::Join;

/// The handshake timeout in the first round of attempts, while there are other hubs to try.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(40);
/// The timeout for the hub's hello or enrolment response after the handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(15);

/// An enrolled agent that is ready to connect.
#[derive(Debug)]
pub(super) struct LightAgent {
    tls: ClientTls,
    enrolled: AgentEnrolment,
    hubs: Vec<String>,
    position: (Epoch, Generation),
    mark: Option<windlass_protocol::history::HistoryMark>,
    cluster: LightCluster,
    /// The agent's index, under which its sessions are recorded.
    index: u64,
    random: Random,
}

impl LightAgent {
    /// Enrols a new agent at one of `hubs`.
    pub(super) async fn enrol(
        dialer: &Dialer,
        hubs: Vec<String>,
        (join, key): (&Join, KeyMaterial),
        index: u64,
    ) -> Result<Self> {
        let request = EnrolRequest::V1 {
            token: join.token.clone(),
            signing_request: key.signing_request()?,
            software: windlass_protocol::handshake::AGENT_SOFTWARE.to_owned(),
        };
        let mut random = Random::new(index);
        let hub = hubs.get(pick(&mut random, hubs.len())).context("no hub address was given")?;
        let connection = dialer.dial(hub, &ClientTls::pinned(join.pin.parse()?)).await?;
        let (mut send, mut receive) = connection.open_bi().await?;
        send.send(&StreamOpen::Enrol).await?;
        send.send(&request).await?;
        let reply = receive
            .recv_within::<EnrolReply>(HELLO_TIMEOUT)
            .await?
            .context("the hub closed the enrolment stream without a response")?;
        connection.close(CloseCode::DONE, "enrolled");
        let EnrolReply::Accepted(enrolled) = reply else { bail!("the hub refused the enrolment: {reply:?}") };
        let (position, cluster) = ((Epoch::ZERO, Generation::ZERO), LightCluster::new());
        let tls = ClientTls::enrolled(TrustBundle::from_pem(&enrolled.roots)?, Identity::new(&enrolled.chain, key)?);
        Ok(Self { tls, enrolled, hubs, position, mark: None, cluster, index, random })
    }

    /// Keeps a session with one of the hubs until the future is dropped. It reconnects by the rules of a real agent.
    pub(super) async fn run(mut self, dialer: Dialer, pacer: Option<DialPacer>, statistics: AgentStatistics) {
        let mut backoff = ReconnectBackoff::default();
        loop {
            let (mut hubs, mut pause) = (self.hubs.clone(), Duration::ZERO);
            while !hubs.is_empty() {
                tokio::time::sleep(std::mem::take(&mut pause)).await;
                let hub = hubs.swap_remove(pick(&mut self.random, hubs.len()));
                let is_first_round = backoff.failures() == 0 && self.hubs.len() > 1;
                let limit = if is_first_round { FIRST_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
                if let Some(pacer) = &pacer {
                    pacer.wait().await;
                }
                let started = tokio::time::Instant::now();
                match Box::pin(self.connect(&dialer, &hub, limit, &statistics)).await {
                    Ok(SessionEnd::Redirected) => backoff.reset(),
                    Ok(SessionEnd::Lost) => {
                        backoff.reset();
                        break;
                    }
                    Err(error) => {
                        statistics.record_failure(&error);
                        pause = backoff.pause_after_attempt(started.elapsed(), self.hubs.len(), self.random.next_u64());
                    }
                }
            }
            tokio::time::sleep(backoff.next_delay(self.random.next_u64())).await;
        }
    }

    /// Runs one session. Fails if the hub does not admit the agent.
    async fn connect(
        &mut self,
        dialer: &Dialer,
        hub: &str,
        limit: Duration,
        statistics: &AgentStatistics,
    ) -> Result<SessionEnd> {
        let connection =
            timeout(limit, dialer.dial(hub, &self.tls)).await.context("timed out connecting to the hub")??;
        let end = session::run(self, &connection, statistics).await;
        connection.close(CloseCode::DONE, "session ended");
        end
    }
}

/// Returns a random index below `count`.
fn pick(random: &mut Random, count: usize) -> usize {
    usize::try_from(random.below_u64(u64::try_from(count).unwrap_or(1))).unwrap_or_default()
}

//! Tests how a hub treats agents that are too old. They are played by a client that only enrols and greets.

use anyhow::{Context as _, Result, bail, ensure};
use windlass_formats::json::Json;
use windlass_model::{ids::Incarnation, version::ProductVersion};
use windlass_protocol::{
    handshake::{self, AGENT_SOFTWARE},
    history::HistoryClaim,
    message::{AgentControl, Dismissal, EnrolReply, EnrolRequest, HubControl, Retry, StreamOpen},
};
use windlass_tests::scenario;
use windlass_transport::{
    endpoint::{ClientTls, Connection, Dialer, Tuning},
    identity::{Identity, KeyMaterial, TrustBundle},
    stream::{FrameReceiver, FrameSender},
};

use crate::fleet::{Hub, Join, same};

const TOO_OLD: &str = "windlass-agent/0.3.0";

struct PlayedAgent {
    dialer: Dialer,
    address: String,
    tls: ClientTls,
    /// The request with which an agent of [`TOO_OLD`] renews this identity's certificate.
    renewal: EnrolRequest,
}

/// A session's connection and streams, of which the control stream is the first.
struct PlayedSession {
    _connection: Connection,
    streams: Vec<(FrameSender, FrameReceiver)>,
}

async fn exchange(join: &Join, request: &EnrolRequest) -> Result<EnrolReply> {
    let (dialer, address) = (Dialer::bind(Tuning::default())?, join.hubs.first().context("no hub address")?);
    let connection = dialer.dial(address, &ClientTls::pinned(join.pin.parse()?)).await?;
    let (mut send, mut receive) = connection.open_bi().await?;
    send.send(&StreamOpen::Enrol).await?;
    send.send(request).await?;
    receive.recv().await?.context("no response")
}

async fn redeem(join: &Join, key: &KeyMaterial, software: &str) -> Result<EnrolReply> {
    let (token, software) = (join.token.clone(), software.to_owned());
    exchange(join, &EnrolRequest::V1 { token, signing_request: key.signing_request()?, software }).await
}

impl PlayedAgent {
    async fn enrol(join: &Join) -> Result<Self> {
        let key = KeyMaterial::generate()?;
        let reply = redeem(join, &key, AGENT_SOFTWARE).await?;
        let EnrolReply::Accepted(enrolled) = reply else { bail!("{reply:?}") };
        let (cluster_uid, signing_request) = (enrolled.cluster_uid, key.signing_request()?);
        Ok(Self {
            dialer: Dialer::bind(Tuning::default())?,
            address: join.hubs.first().context("no hub address")?.clone(),
            tls: ClientTls::enrolled(TrustBundle::from_pem(&enrolled.roots)?, Identity::new(&enrolled.chain, key)?),
            renewal: EnrolRequest::Renew { cluster_uid, signing_request, software: TOO_OLD.to_owned() },
        })
    }

    /// Returns the hub's response to a hello.
    async fn greet(&self, software: &str, incarnation: u64) -> Result<(HubControl, PlayedSession)> {
        let (connection, mut streams) = (self.dialer.dial(&self.address, &self.tls).await?, Vec::new());
        for kind in [StreamOpen::Control, StreamOpen::Blobs, StreamOpen::Receipts] {
            let (mut send, receive) = connection.open_bi().await?;
            send.send(&kind).await?;
            streams.push((send, receive));
        }
        let mut hello = handshake::hello(software);
        hello.capabilities.push(HistoryClaim::default().capability());
        streams[0].0.send(&AgentControl::Hello { hello, incarnation: Incarnation(incarnation) }).await?;
        let response = streams[0].1.recv().await?.context("no response")?;
        Ok((response, PlayedSession { _connection: connection, streams }))
    }

    async fn expect_refusal(&self, incarnation: u64) -> Result<()> {
        let (response, _) = self.greet(TOO_OLD, incarnation).await?;
        let HubControl::Refused { reason, retry: Retry::Later } = &response else { bail!("{response:?}") };
        ensure!(reason.contains("0.3.0") && reason.contains(&ProductVersion::CURRENT.to_string()), "{reason}");
        Ok(())
    }
}

async fn until_version(hub: &Hub, version: &str) -> Result<()> {
    hub.look.until("clusters", "", "east", |it| same(it, "/status/facts/agentVersion", version)).await.map(drop)
}

#[test]
fn a_too_old_agent_uses_no_token_but_renews_its_certificate() -> Result<()> {
    scenario(async {
        let hub = Hub::start().await?;
        let join = hub.add_cluster("east", "https://east.example.com").await?;
        let reply = redeem(&join, &KeyMaterial::generate()?, TOO_OLD).await?;
        ensure!(matches!(reply, EnrolReply::Refused { retry: Retry::Later, .. }), "{reply:?}");
        let reply = exchange(&join, &PlayedAgent::enrol(&join).await?.renewal).await?;
        ensure!(matches!(reply, EnrolReply::Accepted(_)), "{reply:?}");
        Ok(())
    })
}

#[test]
fn a_too_old_agent_is_shown_unless_another_has_the_session_and_is_dismissed_only_if_replaced() -> Result<()> {
    scenario(async {
        let hub = Hub::start().await?;
        let join = hub.add_cluster("east", "https://east.example.com").await?;
        let agent = PlayedAgent::enrol(&join).await?;
        agent.expect_refusal(1).await?;
        until_version(&hub, "0.3.0").await?;

        let (_, mut session) = agent.greet("windlass-agent/0.4.0", 5).await?;
        let facts = Json(serde_json::json!({"agentVersion": "0.4.0"}));
        session.streams[0].0.send(&AgentControl::Facts { facts }).await?;
        until_version(&hub, "0.4.0").await?;
        for incarnation in [0, 6] {
            agent.expect_refusal(incarnation).await?;
        }
        let cluster = hub.look.get("clusters", "", "east").await?;
        same(&cluster, "/status/facts/agentVersion", "0.4.0")?;
        same(&cluster, "/status/phase", "Connected")?;
        let (response, _) = agent.greet(TOO_OLD, 4).await?;
        ensure!(matches!(response, HubControl::Dismissed(Dismissal::Superseded { .. })), "{response:?}");

        drop(session);
        hub.look.until("clusters", "", "east", |it| same(it, "/status/phase", "Disconnected")).await?;
        for incarnation in [0, 4] {
            agent.expect_refusal(incarnation).await?;
            until_version(&hub, "0.3.0").await?;
        }

        PlayedAgent::enrol(&hub.add_cluster("east", "https://east.example.com").await?).await?;
        let (response, _) = agent.greet(TOO_OLD, 7).await?;
        ensure!(response == HubControl::Dismissed(Dismissal::Revoked), "{response:?}");
        Ok(())
    })
}

//! Reports a failure of the agent's disk to the hub, before the session ends because it can store nothing.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::timeout;
use windlass_protocol::message::HubControl;
use windlass_transport::stream::FrameReceiver;

use super::{FACTS_DEADLINE, HELLO_DEADLINE, Session, SessionEnd};
use crate::cluster::read_facts;

/// The time for which the session stays open, so that the error and the queued status reports reach the hub.
const REPORT_TIME: Duration = Duration::from_secs(10);

impl Session<'_> {
    /// Sends the cluster facts with the disk error. Returns the reason if the hub does not admit the agent.
    pub(super) async fn report_disk_failure(
        &mut self,
        control: &mut FrameReceiver,
    ) -> anyhow::Result<Option<SessionEnd>> {
        if !self.connected {
            // The checkpoint could not even be read, so the hello has not been sent.
            self.perform().await?;
            let hello = control.recv_within::<HubControl>(self.connection.scaled_timeout(HELLO_DEADLINE)).await?;
            self.receive_control(hello.context("the hub closed the control stream of the agent's connection")?).await?;
            if let Some(ended) = self.perform().await? {
                return Ok(Some(ended));
            }
        }
        if self.uplink.facts.is_none() {
            let facts = timeout(FACTS_DEADLINE, read_facts(self.uplink.port.as_ref())).await;
            self.uplink.facts = Some(facts.ok().and_then(Result::ok).unwrap_or_else(|| serde_json::json!({})));
        }
        self.send_facts().await?;
        tokio::select! {
            _ = timeout(self.connection.scaled_timeout(REPORT_TIME), self.uplink.checkpoint.until_writable()) => {}
            _ = self.connection.closed() => {}
        }
        Ok(None)
    }
}

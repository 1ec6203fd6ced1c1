//! Enrols the agent: exchanges a join token or a fleet token for a certificate, over a connection that is verified by
//! the root pin.
//!
//! The private key is stored before the token is sent, so a retry after any crash uses the same key.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::{sleep, timeout};
use windlass_protocol::message::{EnrolReply, EnrolRequest, Retry, StreamOpen};
use windlass_transport::{
    backoff::ReconnectBackoff,
    endpoint::{ClientTls, CloseCode, Dialer},
    identity::RootPin,
};

use super::{AGENT_SOFTWARE, Uplink, renew::is_untrusted};
use crate::{
    cluster::{ClusterError, Freshness},
    config::Token,
    identity::IdentityRecord,
};

/// The timeout for the response to an enrolment request on a fast link. The hub has the same limit.
const REPLY_DEADLINE: Duration = Duration::from_secs(5);

/// The timeout for API discovery before enrolment. If it expires, the agent enrols anyway and waits for the cluster
/// afterwards.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Uplink {
    /// Checks that the kubeconfig does not point to a hub. This runs before enrolment, so that the join token can still
    /// be used after the kubeconfig is corrected.
    ///
    /// # Errors
    /// Fails if the kubeconfig points to a hub.
    pub(super) async fn check_cluster_is_not_a_hub(&self) -> anyhow::Result<()> {
        match timeout(DISCOVERY_TIMEOUT, self.port.discovery(Freshness::Cached)).await {
            Ok(Err(error @ ClusterError::Hub)) => Err(error).context("cannot enrol (the join token has not been used)"),
            _ => Ok(()),
        }
    }

    /// Enrols with the join token if necessary. Retries until a hub accepts or permanently rejects the token.
    pub(super) async fn enrol(
        &self,
        dialer: &Dialer,
        record: &mut IdentityRecord,
        backoff: &mut ReconnectBackoff,
    ) -> anyhow::Result<()> {
        if !record.must_enrol(self.config.token.as_ref()) {
            return Ok(());
        }
        if let Some(path) = &self.config.missing_token {
            bail!("cannot enrol this agent: the join token file {} does not exist", path.display());
        }
        let Some(token) = self.config.token.clone() else {
            bail!(
                "this agent has not enrolled and has no join token: pass --token with a token from `windlass \
                 cluster add NAME`, or from `windlass cluster token NAME` if the cluster already exists; at a site \
                 without a link, pass --air-gapped"
            );
        };
        let pin: RootPin = self
            .config
            .root_pin
            .as_deref()
            .context(
                "cannot enrol without the pin (SHA-256 fingerprint) of the hub's root certificate: pass --root-pin \
                 with the value that was printed with the join token",
            )?
            .parse()?;
        if self.config.hubs.is_empty() {
            bail!("cannot enrol without a hub address: pass --hub HOST:PORT");
        }
        let request = self.enrolment_request(&token, record.enrolment_key()?.signing_request()?)?;
        self.identity_storage.write(record).await?;
        let tls = ClientTls::pinned(pin);
        loop {
            for hub in &self.config.hubs {
                match exchange(dialer, hub, &tls, &request).await {
                    Ok(EnrolReply::Accepted(enrolled)) => {
                        tracing::info!(hub, cluster = enrolled.cluster, "enrolled with the hub");
                        self.warn_about_unused_settings(&token, &enrolled.cluster);
                        record
                            .enrol(enrolled, &token)
                            .context("cannot use the hub's response to the enrolment request")?;
                        self.identity_storage.write(record).await?;
                        return Ok(());
                    }
                    Ok(EnrolReply::Refused { reason, retry: Retry::Never }) if record.enrolled.is_some() => {
                        tracing::warn!(
                            hub,
                            reason,
                            "the hub rejected the join token; the agent keeps its existing identity"
                        );
                        record.give_up(&token);
                        self.identity_storage.write(record).await?;
                        return Ok(());
                    }
                    Ok(EnrolReply::Refused { reason, retry: Retry::Never }) => {
                        bail!("hub {hub} refuses the join token: {reason}");
                    }
                    Ok(EnrolReply::Refused { reason, retry: Retry::Later }) => {
                        tracing::warn!(hub, reason, "the hub cannot enrol this agent now; retrying");
                    }
                    Err(error) => log_failure(hub, &error),
                }
            }
            sleep(backoff.next_delay(self.number())).await;
        }
    }

    fn enrolment_request(&self, token: &Token, signing_request: Vec<u8>) -> anyhow::Result<EnrolRequest> {
        let (secret, software) = (token.reveal().to_owned(), AGENT_SOFTWARE.to_owned());
        if !token.is_fleet_token() {
            return Ok(EnrolRequest::V1 { token: secret, signing_request, software });
        }
        let cluster =
            self.config.cluster_name.clone().context(
                "cannot enrol with a fleet token without a name for the new Cluster: pass --cluster-name NAME",
            )?;
        Ok(EnrolRequest::Fleet {
            token: secret,
            cluster,
            labels: self.config.labels.clone(),
            signing_request,
            software,
        })
    }

    /// Warns about settings that only a fleet token uses. They are no error, because a site that was built for a fleet
    /// token is repaired with a join token.
    fn warn_about_unused_settings(&self, token: &Token, cluster: &str) {
        let has_other_name = self.config.cluster_name.as_deref().is_some_and(|name| name != cluster);
        if !token.is_fleet_token() && (has_other_name || !self.config.labels.is_empty()) {
            tracing::warn!(
                cluster,
                "--cluster-name and --label have no effect, because a join token selects its Cluster"
            );
        }
    }
}

/// Logs a failed enrolment request. If the hub's certificate was rejected, names the flags to check.
fn log_failure(hub: &str, failure: &anyhow::Error) {
    let error = format!("{failure:#}");
    if is_untrusted(failure) {
        tracing::warn!(hub, error, "cannot verify the hub (check --root-pin and --hub); retrying");
    } else {
        tracing::warn!(hub, error, "the enrolment request failed; retrying");
    }
}

/// Sends one enrolment or renewal request over a new connection without a client certificate, and returns the hub's
/// response.
pub(super) async fn exchange(
    dialer: &Dialer,
    hub: &str,
    tls: &ClientTls,
    request: &EnrolRequest,
) -> anyhow::Result<EnrolReply> {
    let connection = dialer.dial(hub, tls).await?;
    let (mut send, mut receive) = connection.open_bi().await?;
    send.send(&StreamOpen::Enrol).await?;
    send.send(request).await?;
    let reply = receive
        .recv_within::<EnrolReply>(connection.scaled_timeout(REPLY_DEADLINE))
        .await?
        .context("the hub closed the connection without responding to the enrolment request")?;
    connection.close(CloseCode::DONE, "done");
    Ok(reply)
}

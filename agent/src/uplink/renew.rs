//! Renews a certificate that hubs no longer accept, because it expired while the agent was offline or its root was
//! removed.
//!
//! The agent connects without a client certificate. Its signing request proves that it has the private key that the
//! hubs know.

use anyhow::{Context as _, bail};
use windlass_formats::time::Millis;
use windlass_protocol::message::{EnrolReply, EnrolRequest, Retry};
use windlass_transport::{
    endpoint::{ClientTls, Closed, Dialer, Trust},
    identity::TrustBundle,
};

use super::{AGENT_SOFTWARE, Uplink, enrol::exchange};
use crate::identity::IdentityRecord;

/// The result of a certificate renewal request.
#[derive(Debug)]
pub(super) enum RenewalResult {
    /// The hub issued a new certificate, which is now in the identity record.
    Yes,
    /// The hub permanently rejected the request, because this key is not the cluster's current key.
    Never(String),
}

/// The facts that determine when a valid certificate is renewed.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenewalTerms {
    pub(super) due: Millis,
    /// Whether the certificate is under another root than the current one, and will eventually be rejected.
    pub(super) is_outdated: bool,
}

impl RenewalTerms {
    /// Returns `None` if the agent has no certificate.
    pub(super) fn of(record: &IdentityRecord) -> anyhow::Result<Option<Self>> {
        let Some((identity, bundle)) = record.identity()? else { return Ok(None) };
        // The first root in the bundle is the current one.
        let is_outdated = identity.root_among(&bundle) != bundle.pins()?.first().copied();
        Ok(Some(Self { due: Millis::from_secs(identity.describe().renew_at_unix()), is_outdated }))
    }
}

impl Uplink {
    /// Requests a new certificate from one hub, over a connection without a client certificate.
    pub(super) async fn renew_without_certificate(
        &self,
        dialer: &Dialer,
        hub: &str,
        record: &mut IdentityRecord,
    ) -> anyhow::Result<RenewalResult> {
        let enrolled = record.enrolled.as_ref().context("this agent has not enrolled yet")?;
        let request = EnrolRequest::Renew {
            cluster_uid: enrolled.cluster_uid.clone(),
            signing_request: record.key()?.signing_request()?,
            software: AGENT_SOFTWARE.to_owned(),
        };
        let tls = match record.identity()? {
            Some((identity, bundle)) => ClientTls { identity: None, ..ClientTls::enrolled(bundle, identity) },
            None => {
                let bundle = TrustBundle::from_pem(&enrolled.roots)?;
                let pin = *bundle.pins()?.first().context("this agent trusts no root certificate")?;
                ClientTls { trust: Trust::Bundle(bundle), signed_time: record.exported_at, ..ClientTls::pinned(pin) }
            }
        };
        match exchange(dialer, hub, &tls, &request).await? {
            EnrolReply::Accepted(enrolled) => {
                record.renewed(enrolled)?;
                self.publish_identity(record);
                self.identity_storage.write(record).await?;
                tracing::info!(hub, "certificate renewed using the agent's private key");
                Ok(RenewalResult::Yes)
            }
            EnrolReply::Refused { reason, retry: Retry::Never } => Ok(RenewalResult::Never(reason)),
            EnrolReply::Refused { reason, retry: Retry::Later } => {
                bail!("the hub cannot renew the certificate now: {reason}")
            }
        }
    }
}

/// Returns whether the agent's certificate has expired at `now`. An agent that has enrolled through an export has none yet.
pub(super) fn is_expired(record: &IdentityRecord, now: Millis) -> bool {
    let expires = |identity: &windlass_transport::identity::Identity| identity.describe().not_after_unix;
    match record.identity() {
        Ok(Some((identity, _))) => now.as_secs() > expires(&identity),
        Ok(None) => record.enrolled.is_some(),
        Err(_) => false,
    }
}

/// Returns whether a session failed because one side rejected the other's certificate.
pub(super) fn is_untrusted(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref::<Closed>(), Some(Closed::Untrusted { .. })))
}

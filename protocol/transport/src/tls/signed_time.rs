//! The time at which an agent verifies a hub's certificate if its own clock cannot be right.
//!
//! The start of the agent's certificate is a time that has passed, and so is the start of every genuine certificate that
//! the hub presents. The chain is verified in full at the latest of them. A forged date can only move that time forward,
//! so a certificate that expired before the agent's own began is never accepted this way.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Returns the earliest time that it can be, given that `known` has passed and that these certificates exist.
pub(super) fn earliest(known: u64, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> UnixTime {
    let latest = intermediates.iter().filter_map(|der| start(der)).chain(start(leaf)).fold(known, u64::max);
    UnixTime::since_unix_epoch(Duration::from_secs(latest))
}

/// Returns the start of a certificate's validity period, in Unix seconds.
fn start(der: &[u8]) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    u64::try_from(certificate.validity().not_before.timestamp()).ok()
}

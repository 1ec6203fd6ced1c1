//! The identities of hubs and agents: the trust domain, keys, and issuing and parsing certificates.
//!
//! ```text
//! root (P-256, long-lived, key encrypted by the operator)        TrustDomain, RootPin, TrustBundle
//!  └─ issuer of one hub (path length 0)                           IssuingAuthority
//!      ├─ hub     spiffe://<trust-domain>/hub/<node>              server and client
//!      └─ cluster spiffe://<trust-domain>/cluster/<name>/<uid>    client only
//! ```
//!
//! The issuer chooses the names in a certificate; only the public key is taken from a signing request. Times are passed
//! in as seconds since the Unix epoch, and only key generation uses the operating system (for random numbers). This
//! module stores nothing, and no `Debug` output or error contains a private key.

mod authority;
mod key;
mod peer;
mod rotation;
mod signature;
mod spiffe;
mod trust;

pub use authority::{HubNames, IssuingAuthority, TrustDomain, Validity};
pub use key::{KeyMaterial, SubjectKey};
pub use peer::{Identity, PeerIdentity};
pub use spiffe::{SpiffeId, Subject, TrustDomainName};
pub use trust::{RootPin, TrustBundle};

pub(crate) use peer::certificate_spiffe;
pub(crate) use trust::root_domain;

/// An error in creating, parsing or verifying a key or certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// A trust domain, cluster name, uid, node name or host name is not valid in a certificate.
    #[error("{what} {value:?} is not valid: expected {rule}")]
    Name {
        /// The type of value, such as "cluster name".
        what: &'static str,
        /// The rejected value.
        value: String,
        /// The expected format.
        rule: &'static str,
    },
    /// PEM or DER data is malformed.
    #[error("{what} cannot be read: {reason}")]
    Malformed {
        /// The item that was being parsed, such as "private key".
        what: &'static str,
        /// The parse error.
        reason: String,
    },
    /// A certificate signing request has an invalid signature, or a key that is not ECDSA P-256.
    #[error("invalid certificate signing request: {reason}")]
    Request {
        /// The check that the request failed.
        reason: String,
    },
    /// Two items do not belong together, such as a key and a certificate that was issued for another key.
    #[error("{what} does not match: {reason}")]
    Mismatch {
        /// The item that does not match, such as "certificate".
        what: &'static str,
        reason: String,
    },
    /// A validity period ends before it starts, or includes a time that X.509 cannot represent.
    #[error(
        "invalid certificate validity period from {not_before} to {not_after} (Unix seconds): it must start \
         before it ends, and end by the year 9999"
    )]
    Validity {
        /// The start of the period, in Unix seconds.
        not_before: u64,
        /// The end of the period, in Unix seconds.
        not_after: u64,
    },
    /// The cryptographic library failed.
    #[error("{what} failed: {reason}")]
    Crypto {
        what: &'static str,
        /// The library's error message.
        reason: String,
    },
}

impl IdentityError {
    pub(crate) fn malformed(what: &'static str, reason: impl ToString) -> Self {
        Self::Malformed { what, reason: reason.to_string() }
    }

    pub(crate) fn crypto(what: &'static str, reason: impl ToString) -> Self {
        Self::Crypto { what, reason: reason.to_string() }
    }

    pub(crate) fn mismatch(what: &'static str, reason: impl ToString) -> Self {
        Self::Mismatch { what, reason: reason.to_string() }
    }
}

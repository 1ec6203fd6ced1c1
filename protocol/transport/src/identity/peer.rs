//! Parses certificates: the identity of a peer, and this process's own certificate and key.
//!
//! This module does not verify certificate chains; the TLS handshake does. Its input comes from a completed handshake
//! or from local storage.

use std::sync::{Arc, OnceLock};

use rustls::{crypto::CryptoProvider, pki_types::CertificateDer, sign::CertifiedKey};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer};

use super::{IdentityError, KeyMaterial, SpiffeId, Subject, SubjectKey, TrustDomainName, trust::certificates_from_pem};

/// The maximum length of a certificate chain: leaf, issuer, root, and a cross-signed root.
const MAX_CHAIN: usize = 4;

/// The identity in a verified hub or agent certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    pub trust_domain: TrustDomainName,
    /// The cluster or hub that the certificate identifies.
    pub subject: Subject,
    /// The serial number. The hub's replicated state records which serial number is current.
    pub serial: u128,
    /// The start of the validity period, in Unix seconds.
    pub not_before_unix: u64,
    /// The end of the validity period, in Unix seconds.
    pub not_after_unix: u64,
    /// The SHA-256 digest of the public key, as returned by [`SubjectKey::digest`].
    pub key_digest: [u8; 32],
    /// The SHA-256 digest of the public key that signed a hub's certificate. It is `None` if only the leaf was parsed, and for
    /// an agent, because finding it costs a signature check.
    pub issuer_digest: Option<[u8; 32]>,
}

impl PeerIdentity {
    /// Parses a leaf certificate (DER).
    pub fn from_der(der: &[u8]) -> Result<Self, IdentityError> {
        let malformed = |reason: &str| IdentityError::malformed("peer certificate", reason);
        let (rest, certificate) =
            X509Certificate::from_der(der).map_err(|error| IdentityError::malformed("peer certificate", error))?;
        if !rest.is_empty() {
            return Err(malformed("the certificate has trailing bytes"));
        }
        let id = spiffe_of(&certificate)?;
        let key = SubjectKey::from_spki(certificate.public_key())?;
        let validity = certificate.validity();
        let seconds = |time: i64| {
            u64::try_from(time).map_err(|_| malformed("the certificate's validity period starts before 1970"))
        };
        Ok(Self {
            trust_domain: id.trust_domain().clone(),
            subject: id.subject().clone(),
            serial: serial_of(&certificate)?,
            not_before_unix: seconds(validity.not_before.timestamp())?,
            not_after_unix: seconds(validity.not_after.timestamp())?,
            key_digest: key.digest(),
            issuer_digest: None,
        })
    }

    /// Parses a certificate chain (DER, leaf first). Returns `None` if the chain is empty.
    pub(crate) fn from_chain(chain: &[CertificateDer<'_>]) -> Result<Option<Self>, IdentityError> {
        let Some((leaf, others)) = chain.split_first() else { return Ok(None) };
        let identity = Self::from_der(leaf)?;
        let issuer_digest = matches!(identity.subject, Subject::Hub { .. }).then(|| signer(leaf, others)).flatten();
        Ok(Some(Self { issuer_digest, ..identity }))
    }

    /// Returns the time in Unix seconds at which to renew the certificate: after two thirds of its lifetime.
    #[must_use]
    pub fn renew_at_unix(&self) -> u64 {
        let lifetime = self.not_after_unix.saturating_sub(self.not_before_unix);
        self.not_before_unix.saturating_add((lifetime / 3).saturating_mul(2))
    }
}

/// This process's own TLS certificate chain and private key.
#[derive(Debug, Clone)]
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    chain_pem: String,
    key: KeyMaterial,
    leaf: PeerIdentity,
    /// The chain and the key as rustls uses them, once they have been loaded.
    certified: OnceLock<Arc<CertifiedKey>>,
}

impl Identity {
    /// Combines a certificate chain (PEM, leaf first) with its private key. Fails if the leaf was issued for another
    /// key.
    pub fn new(chain_pem: &str, key: KeyMaterial) -> Result<Self, IdentityError> {
        let chain = certificates_from_pem(chain_pem)?;
        if chain.len() > MAX_CHAIN {
            return Err(IdentityError::malformed("certificate chain", "the chain contains more than 4 certificates"));
        }
        let first = chain
            .first()
            .ok_or_else(|| IdentityError::malformed("certificate chain", "the PEM data contains no certificate"))?;
        let leaf = PeerIdentity::from_der(first)?;
        if leaf.key_digest != key.public().digest() {
            return Err(IdentityError::mismatch("certificate", "the certificate was issued for another key"));
        }
        Ok(Self { chain, chain_pem: chain_pem.to_owned(), key, leaf, certified: OnceLock::new() })
    }

    /// Returns the identity that peers see in this certificate.
    #[must_use]
    pub fn describe(&self) -> &PeerIdentity {
        &self.leaf
    }

    /// Returns the certificate chain as PEM, leaf first.
    #[must_use]
    pub fn chain_pem(&self) -> &str {
        &self.chain_pem
    }

    #[must_use]
    pub fn key(&self) -> &KeyMaterial {
        &self.key
    }

    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Returns the chain and the key for rustls. Loading a key computes its public key, so a client does that once and
    /// not for each connection attempt.
    pub(crate) fn certified_key(&self, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, IdentityError> {
        if let Some(certified) = self.certified.get() {
            return Ok(Arc::clone(certified));
        }
        let loaded = CertifiedKey::from_der(self.chain.clone(), self.key.private_der(), provider)
            .map_err(|error| IdentityError::crypto("TLS setup", error))?;
        Ok(Arc::clone(self.certified.get_or_init(|| Arc::new(loaded))))
    }
}

/// Returns the SPIFFE id in a leaf certificate (DER).
pub(crate) fn certificate_spiffe(der: &[u8]) -> Result<SpiffeId, IdentityError> {
    let (_, certificate) =
        X509Certificate::from_der(der).map_err(|error| IdentityError::malformed("peer certificate", error))?;
    spiffe_of(&certificate)
}

/// Returns all URI subject alternative names of a certificate.
pub(crate) fn certificate_uris(certificate: &X509Certificate<'_>) -> Result<Vec<String>, IdentityError> {
    let names =
        certificate.subject_alternative_name().map_err(|error| IdentityError::malformed("certificate names", error))?;
    let names = names.map_or(&[][..], |extension| extension.value.general_names.as_slice());
    Ok(names
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        })
        .collect())
}

/// Returns the digest of the key in `others` that signed `leaf`. The peer controls the rest of the chain, so the
/// signature is checked instead of trusting the order.
fn signer(leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Option<[u8; 32]> {
    let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
    others.iter().find_map(|other| {
        let (_, other) = X509Certificate::from_der(other).ok()?;
        let key = SubjectKey::from_spki(other.public_key()).ok()?;
        key.has_signed(leaf.tbs_certificate.as_ref(), &leaf.signature_value.data).then(|| key.digest())
    })
}

/// Returns the SPIFFE id of a leaf certificate. The certificate must have exactly one URI name (X509-SVID section 2),
/// because two would be ambiguous.
fn spiffe_of(certificate: &X509Certificate<'_>) -> Result<SpiffeId, IdentityError> {
    if certificate.is_ca() {
        return Err(IdentityError::malformed(
            "peer certificate",
            "the peer's certificate is a CA certificate, not a leaf certificate",
        ));
    }
    match certificate_uris(certificate)?.as_slice() {
        [uri] => uri.parse(),
        uris => Err(IdentityError::malformed(
            "peer certificate",
            format!("the certificate has {} URI subject alternative names instead of one", uris.len()),
        )),
    }
}

fn serial_of(certificate: &X509Certificate<'_>) -> Result<u128, IdentityError> {
    certificate
        .raw_serial()
        .iter()
        .skip_while(|byte| **byte == 0)
        .try_fold((0_u128, 0_u8), |(serial, count), byte| {
            (count < 16).then(|| ((serial << 8) | u128::from(*byte), count.saturating_add(1)))
        })
        .map(|(serial, _)| serial)
        .ok_or_else(|| {
            IdentityError::malformed("peer certificate", "the certificate's serial number is longer than 128 bits")
        })
}

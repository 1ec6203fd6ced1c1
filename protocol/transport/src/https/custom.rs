//! The operator's own certificate for the API, and the choice between it and the hub's certificate.
//!
//! A client gets the custom certificate only if it requests one of that certificate's names by SNI. Every other client
//! gets the certificate from the hub's root, so clients that pin that root keep working.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::{
    InconsistentKeys,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    server::{ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::tls::provider;

/// The server name that always selects the hub's own certificate. It is never resolved by DNS.
pub const OWN_SERVER_NAME: &str = "hub.windlass.internal";

/// A certificate chain from another CA, such as one that cert-manager issues, with its private key.
#[derive(Debug, Clone)]
pub struct CustomCertificate {
    key: Arc<CertifiedKey>,
    names: Vec<String>,
    not_after_unix: u64,
}

/// The reason why a certificate and key cannot be served. The messages never contain the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CustomCertificateError {
    #[error("the certificate file is incomplete or contains no valid PEM certificate")]
    Certificate,
    #[error("the key file is incomplete or contains no unencrypted PEM key of type RSA, P-256, P-384 or Ed25519")]
    Key,
    #[error("the key does not belong to the first certificate in the certificate file")]
    Mismatch,
    #[error("the certificate has no DNS name in subjectAltName, so no client could request it")]
    NoName,
}

impl CustomCertificateError {
    /// Returns the reason why rustls has refused a certificate with its key.
    pub(super) fn of_pair(error: rustls::Error) -> Self {
        match error {
            rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => Self::Mismatch,
            rustls::Error::InvalidCertificate(_) => Self::Certificate,
            _ => Self::Key,
        }
    }
}

impl CustomCertificate {
    /// Parses a certificate chain (leaf first) and its private key, and checks that they belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, CustomCertificateError> {
        use CustomCertificateError as Error;
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().map_err(|_| Error::Certificate)?;
        let (names, not_after_unix) = describe(&chain).ok_or(Error::Certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| Error::Key)?;
        let key = CertifiedKey::from_der(chain, key, &provider()).map_err(Error::of_pair)?;
        if names.is_empty() {
            return Err(Error::NoName);
        }
        Ok(Self { key: Arc::new(key), names, not_after_unix })
    }

    /// Returns the DNS names of the leaf certificate, which may contain wildcards.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the expiry of the leaf certificate, in Unix seconds.
    #[must_use]
    pub const fn not_after_unix(&self) -> u64 {
        self.not_after_unix
    }

    /// Returns whether a client that requests `name` gets this certificate.
    fn is_served_for(&self, name: &str) -> bool {
        let leaf = self.key.end_entity_cert().ok().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        let (Some(leaf), Ok(requested)) = (leaf, ServerName::try_from(name)) else { return false };
        !name.eq_ignore_ascii_case(OWN_SERVER_NAME) && verify_server_name(&leaf, &requested).is_ok()
    }
}

/// Returns the DNS names and the expiry of the leaf, or `None` unless the chain consists of valid certificates.
fn describe(chain: &[CertificateDer<'_>]) -> Option<(Vec<String>, u64)> {
    let parsed: Vec<_> = chain.iter().map(|der| Some(parse_x509_certificate(der).ok()?.1)).collect::<Option<_>>()?;
    let leaf = parsed.first()?;
    let alternatives = leaf.subject_alternative_name().ok()?;
    let names =
        alternatives.iter().flat_map(|extension| &extension.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        });
    Some((names.collect(), u64::try_from(leaf.validity().not_after.timestamp()).ok()?))
}

/// The custom certificate that a listener currently serves, if any.
pub(super) type CustomSlot = Arc<RwLock<Option<CustomCertificate>>>;

/// The certificate selection of the API listener.
#[derive(Debug)]
pub(super) struct CertificateResolver {
    pub(super) own: Arc<dyn ResolvesServerCert>,
    pub(super) custom: CustomSlot,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let custom = self.custom.read().unwrap_or_else(PoisonError::into_inner);
        match custom.as_ref().filter(|custom| hello.server_name().is_some_and(|name| custom.is_served_for(name))) {
            Some(custom) => Some(Arc::clone(&custom.key)),
            None => self.own.resolve(hello),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(names: &[&str]) -> (String, String) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    fn parse(chain: &str, key: &str) -> Result<CustomCertificate, CustomCertificateError> {
        CustomCertificate::from_pem(chain.as_bytes(), key.as_bytes())
    }

    #[test]
    fn only_covered_names_select_the_certificate() {
        let (chain, key) = pair(&["ui.example.com", "*.apps.example.com", "*.windlass.internal"]);
        let certificate = parse(&chain, &key).unwrap();
        for name in ["ui.example.com", "UI.example.com", "a.apps.example.com", "other.windlass.internal"] {
            assert!(certificate.is_served_for(name), "{name}");
        }
        for name in ["example.com", "a.b.apps.example.com", "localhost", OWN_SERVER_NAME, ""] {
            assert!(!certificate.is_served_for(name), "{name}");
        }
    }

    #[test]
    fn unusable_pairs_are_rejected() {
        let ((chain, key), (address_only, other_key)) = (pair(&["ui.example.com"]), pair(&["10.0.0.1"]));
        assert_eq!(parse(&chain, &other_key).err(), Some(CustomCertificateError::Mismatch));
        assert_eq!(parse(&address_only, &other_key).err(), Some(CustomCertificateError::NoName));
        assert_eq!(parse(&key, &chain).err(), Some(CustomCertificateError::Certificate));
        for length in 0..chain.trim_end().len() {
            assert_eq!(parse(&chain[..length], &key).err(), Some(CustomCertificateError::Certificate), "{length}");
        }
        for length in 0..key.trim_end().len() {
            assert_eq!(parse(&chain, &key[..length]).err(), Some(CustomCertificateError::Key), "{length}");
        }
        let half_of_the_issuer = format!("{chain}{}", &address_only[..200]);
        assert_eq!(parse(&half_of_the_issuer, &key).err(), Some(CustomCertificateError::Certificate));
    }
}

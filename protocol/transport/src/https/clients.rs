//! Client certificates for the API, issued by a CA that the operator configures. Hub and agent certificates are not
//! accepted here.

use std::sync::Arc;

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject as _},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};

use crate::{identity::IdentityError, tls::provider};

/// The CAs that are trusted to issue API client certificates. By default no certificate is requested. A client without
/// a certificate can always connect.
#[derive(Debug, Clone)]
pub struct ClientAuthority(pub(super) Arc<dyn ClientCertVerifier>);

impl Default for ClientAuthority {
    fn default() -> Self {
        Self(WebPkiClientVerifier::no_client_auth())
    }
}

impl ClientAuthority {
    /// Parses CA certificates and optional certificate revocation lists from PEM.
    pub fn from_pem(pem: &[u8]) -> Result<Self, IdentityError> {
        const WHAT: &str = "the CA for client certificates";
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(pem) {
            let root = root.map_err(|error| IdentityError::malformed(WHAT, error))?;
            roots.add(root).map_err(|error| IdentityError::malformed(WHAT, error))?;
        }
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
            .with_crls(lists.map_err(|error| IdentityError::malformed(WHAT, error))?)
            .allow_unknown_revocation_status()
            .allow_unauthenticated()
            .build()
            .map(Self)
            .map_err(|error| IdentityError::malformed(WHAT, error))
    }
}

/// The subject and expiry of a verified client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// The expiry time in seconds since the Unix epoch.
    pub not_after: u64,
}

impl ClientCertificate {
    /// Parses a DER certificate. Returns `None` unless its subject has exactly one common name.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let mut names = certificate.subject().iter_common_name();
        let name = names.next()?.as_str().ok().filter(|name| !name.is_empty() && names.next().is_none())?;
        let organizations = certificate.subject().iter_organization().map(|one| one.as_str().ok().map(str::to_owned));
        Some(Self {
            common_name: name.to_owned(),
            organizations: organizations.collect::<Option<_>>()?,
            not_after: u64::try_from(certificate.validity().not_after.timestamp()).ok()?,
        })
    }
}

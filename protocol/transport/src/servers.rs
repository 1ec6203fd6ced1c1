//! TLS client configuration for third-party servers (Git servers, SCM providers, identity providers), with certificates
//! that users configured as trusted.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and rustls rejects a CA certificate as a server
//! certificate. Git and Go accept it if that exact certificate is configured as trusted, and so does this module.
//!
//! The HTTP libraries refuse to create a client on a system without CA certificates, even for `http://`. Every client
//! therefore starts from [`http_client`], [`fallback_roots`] or [`has_system_roots`], which treat a missing trust store
//! as an empty one.

use std::{
    error::Error as StdError,
    io,
    iter::successors,
    sync::{
        Arc, Once,
        atomic::{AtomicBool, Ordering},
    },
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, UnixTime,
        pem::{self, PemObject as _},
    },
    server::ParsedCertificate,
};

use crate::tls::provider;

/// The CAs that a client trusts in addition to the configured certificates.
#[derive(Clone, Copy, Debug)]
pub enum ExtraRoots {
    Nobody,
    /// The CAs in the operating system's trust store.
    System,
}

/// An error in the certificates or key for a TLS client.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The PEM is invalid. The message omits the input, which may contain a private key.
    #[error("invalid PEM: expected certificates, and a private key if a client certificate is used")]
    Pem,
    #[error(transparent)]
    Tls(#[from] Error),
}

impl From<pem::Error> for ClientError {
    fn from(_: pem::Error) -> Self {
        Self::Pem
    }
}

/// Returns a TLS client configuration for HTTP/2 and HTTP/1.1 that trusts the certificates in `listed`. `own` is the
/// optional client certificate and its key. All inputs are PEM.
///
/// # Errors
/// Fails if a certificate or the key is invalid.
pub fn client(listed: &str, others: ExtraRoots, own: Option<(&str, &str)>) -> Result<ClientConfig, ClientError> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::new(listed, others)?));
    let mut config = match own {
        Some((chain, key)) => {
            builder.with_client_auth_cert(certificates(chain)?, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// Returns whether the operating system's trust store contains a CA certificate. If not, logs a warning once.
#[must_use]
pub fn has_system_roots() -> bool {
    // Only success is remembered, so that a new client finds certificates that were installed later.
    static FOUND: AtomicBool = AtomicBool::new(false);
    static WARNING: Once = Once::new();
    if FOUND.load(Ordering::Relaxed) || rustls_platform_verifier::Verifier::new(provider()).is_ok() {
        FOUND.store(true, Ordering::Relaxed);
        return true;
    }
    WARNING.call_once(|| {
        tracing::warn!(
            "this system has no CA certificates, so HTTPS works only with servers whose certificates are configured: \
             install the package ca-certificates, or set SSL_CERT_FILE"
        );
    });
    false
}

/// Returns a builder for an HTTP client that trusts the system's CAs, if there are any.
pub fn http_client() -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder();
    if has_system_roots() { builder } else { builder.tls_certs_only([]) }
}

/// Returns the root certificates for a Kubernetes client whose configuration has none: `None`, which selects the
/// system's CAs, or an empty list if the system has none.
#[must_use]
pub fn fallback_roots() -> Option<Vec<Vec<u8>>> {
    (!has_system_roots()).then(Vec::new)
}

/// Returns whether `error` was caused by a server certificate that no trusted CA has signed.
#[must_use]
pub fn is_unknown_issuer(error: &(dyn StdError + 'static)) -> bool {
    successors(Some(error), |&outer| wrapped_error(outer)).any(|cause| {
        matches!(cause.downcast_ref::<Error>(), Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)))
    })
}

/// Returns the error directly inside `error`. The `source` method of an I/O error skips that one.
fn wrapped_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a (dyn StdError + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(outer) => {
            let inner: &(dyn StdError + 'static) = outer.get_ref()?;
            Some(inner)
        }
        None => error.source(),
    }
}

/// Returns whether `error` is the wrapper that hyper's client puts around a cause. Its message, such as "client error
/// (Connect)", adds nothing to that of the cause.
#[must_use]
pub fn is_client_wrapper(error: &(dyn StdError + 'static)) -> bool {
    error.is::<hyper_util::client::legacy::Error>() && error.source().is_some()
}

fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    CertificateDer::pem_slice_iter(text.as_bytes()).collect()
}

#[derive(Debug)]
struct Verifier {
    listed: Vec<CertificateDer<'static>>,
    chains: Arc<dyn ServerCertVerifier>,
}

impl Verifier {
    fn new(listed: &str, others: ExtraRoots) -> Result<Self, ClientError> {
        let listed = certificates(listed)?;
        let chains: Arc<dyn ServerCertVerifier> = match others {
            ExtraRoots::System => {
                Arc::new(rustls_platform_verifier::Verifier::new_with_extra_roots(listed.clone(), provider())?)
            }
            ExtraRoots::Nobody => {
                let mut roots = RootCertStore::empty();
                listed.iter().try_for_each(|root| roots.add(root.clone()))?;
                WebPkiServerVerifier::builder_with_provider(roots.into(), provider())
                    .build()
                    .map_err(|_| ClientError::Pem)?
            }
        };
        Ok(Self { listed, chains })
    }
}

fn is_current(certificate: &[u8], now: UnixTime) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        let validity = parsed.validity().not_before.timestamp()..=parsed.validity().not_after.timestamp();
        i64::try_from(now.as_secs()).is_ok_and(|now| validity.contains(&now))
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.listed.contains(shown) && is_current(shown, now) {
            verify_server_name(&ParsedCertificate::try_from(shown)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        self.chains.verify_server_cert(shown, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, by, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, by, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_listed_certificate_is_accepted_only_for_its_name_and_validity_period() {
        let mut params = rcgen::CertificateParams::new(["git.example".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let [listed, other] = [(); 2].map(|()| params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap());
        let verifier = Verifier::new(&listed.pem(), ExtraRoots::Nobody).unwrap();
        let holds = |shown: &rcgen::Certificate, name: &'static str, seconds| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            verifier.verify_server_cert(shown.der(), &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(holds(&listed, "git.example", 1 << 30));
        assert!(!holds(&other, "git.example", 1 << 30));
        assert!(!holds(&listed, "other.example", 1 << 30));
        assert!(!holds(&listed, "git.example", 1 << 37));
    }

    #[test]
    fn an_unknown_issuer_is_found_inside_nested_io_errors() {
        let nested = |error| io::Error::other(io::Error::other(Error::InvalidCertificate(error)));
        assert!(is_unknown_issuer(&nested(CertificateError::UnknownIssuer)));
        assert!(!is_unknown_issuer(&nested(CertificateError::Expired)));
    }
}

//! rustls configurations and certificate verifiers for hubs and agents.
//!
//! Hubs and agents never verify host names, so a hub can be dialled at any address that reaches it. They verify the
//! chain to a trusted root and the SPIFFE id in the leaf certificate. Session tickets and 0-RTT are disabled, because a
//! resumed session would accept a certificate that has since expired.

mod signed_time;

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::SingleCertAndKey,
};

use crate::identity::{
    Identity, IdentityError, RootPin, Subject, TrustBundle, TrustDomainName, certificate_spiffe, root_domain,
};

/// The protocol served on a port. It is negotiated by ALPN, so dialling the wrong port fails during the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Connections from agents to hubs (7443/udp).
    Agents,
    /// Connections between hubs (7444/udp).
    Peers,
}

impl Protocol {
    /// Returns the default port of the protocol.
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::Agents => 7443,
            Self::Peers => 7444,
        }
    }

    fn alpn(self) -> Vec<Vec<u8>> {
        let name: &[u8] = match self {
            Self::Agents => b"windlass/1",
            Self::Peers => b"windlass-peer/1",
        };
        vec![name.to_vec()]
    }
}

/// Installs ring as the process-wide rustls crypto provider, for libraries that use the default provider. Call it at
/// the start of `main`; later calls have no effect. This crate does not need it.
pub fn install_crypto_provider() {
    // This fails only if a provider is already installed.
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}

/// Whether a listener admits peers without a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerAdmission {
    /// Peers without a certificate may open one size- and time-limited stream, in order to enrol.
    Enrolment,
    /// Peers without a certificate are rejected during the handshake.
    CertificateRequired,
}

/// The TLS settings of a listener: its own certificate and the roots that it trusts.
#[derive(Debug, Clone)]
pub struct ServerTls {
    identity: Identity,
    bundle: TrustBundle,
    admission: PeerAdmission,
    protocol: Protocol,
}

impl ServerTls {
    /// Creates the TLS settings for the agent port; use [`with_protocol`](Self::with_protocol) for another protocol. Fails unless
    /// `identity` is a hub in the bundle's trust domain.
    pub fn new(identity: Identity, bundle: TrustBundle, admission: PeerAdmission) -> Result<Self, IdentityError> {
        let own = identity.describe();
        if &own.trust_domain != bundle.trust_domain() {
            return Err(IdentityError::mismatch(
                "trust bundle",
                format!(
                    "the trust bundle belongs to trust domain {}, but this hub's certificate belongs to {}",
                    bundle.trust_domain(),
                    own.trust_domain
                ),
            ));
        }
        if !matches!(own.subject, Subject::Hub { .. }) {
            return Err(IdentityError::mismatch(
                "certificate",
                "expected a hub certificate, but it is an agent certificate",
            ));
        }
        Ok(Self { identity, bundle, admission, protocol: Protocol::Agents })
    }

    /// Sets the protocol to negotiate by ALPN.
    #[must_use]
    pub fn with_protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the rustls configuration for QUIC: TLS 1.3, with client certificates verified against the trust bundle.
    pub(crate) fn quic(&self) -> Result<ServerConfig, IdentityError> {
        let provider = provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.bundle.store()?), provider.clone());
        let verifier = match self.admission {
            PeerAdmission::Enrolment => verifier.allow_unauthenticated(),
            PeerAdmission::CertificateRequired => verifier,
        };
        let inner = verifier.build().map_err(|error| IdentityError::crypto("client verification setup", error))?;
        let verifier = PeerVerifier { inner, trust_domain: self.bundle.trust_domain().clone() };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| IdentityError::crypto("TLS setup", error))?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(self.identity.chain().to_vec(), self.identity.key().private_der())
            .map_err(|error| IdentityError::crypto("TLS setup", error))?;
        config.alpn_protocols = self.protocol.alpn();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Returns the rustls configuration for HTTPS: TLS 1.2 and 1.3.
    pub(crate) fn https(&self, clients: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, IdentityError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|error| IdentityError::crypto("TLS setup", error))?
            .with_client_cert_verifier(clients)
            .with_single_cert(self.identity.chain().to_vec(), self.identity.key().private_der())
            .map_err(|error| IdentityError::crypto("TLS setup", error))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// The roots that a dialer trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// Only the root with this pin. Used before enrolment.
    Pin(RootPin),
    /// The roots that the hub supplied. Used after enrolment.
    Bundle(TrustBundle),
}

/// The hub identity that a dialer requires of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedHub {
    /// Any hub in the trust domain. Used by agents.
    Any,
    /// Only the hub with this node name. Used between hubs.
    Node(String),
}

/// The TLS settings of a dialer.
#[derive(Debug, Clone)]
pub struct ClientTls {
    /// The roots that the server's certificate must chain to.
    pub trust: Trust,
    /// The client certificate, or `None` before enrolment.
    pub identity: Option<Identity>,
    /// The hub that the server must identify as.
    pub expected: ExpectedHub,
    /// The protocol to negotiate by ALPN.
    pub protocol: Protocol,
    /// A time in Unix seconds that is known to have passed, because a hub signed it. If it is set, a hub's certificate
    /// that was still valid then is accepted whatever the system clock shows.
    pub signed_time: Option<u64>,
}

impl ClientTls {
    /// Returns the settings for enrolment: no client certificate, and any hub whose certificate chains to the pinned
    /// root.
    #[must_use]
    pub fn pinned(pin: RootPin) -> Self {
        Self {
            trust: Trust::Pin(pin),
            identity: None,
            expected: ExpectedHub::Any,
            protocol: Protocol::Agents,
            signed_time: None,
        }
    }

    /// Returns the settings for an enrolled agent: its client certificate, and any hub in the bundle's trust domain.
    #[must_use]
    pub fn enrolled(bundle: TrustBundle, identity: Identity) -> Self {
        let expected = ExpectedHub::Any;
        // Hubs need correct clocks anyway, so connections between hubs rely on the clock alone.
        let own = identity.describe();
        let signed_time = matches!(own.subject, Subject::Cluster { .. }).then_some(own.not_before_unix);
        Self {
            trust: Trust::Bundle(bundle),
            identity: Some(identity),
            expected,
            protocol: Protocol::Agents,
            signed_time,
        }
    }

    /// Sets the protocol to negotiate by ALPN.
    #[must_use]
    pub fn with_protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// Requires the server to be the hub with this node name.
    #[must_use]
    pub fn expecting(mut self, node: &str) -> Self {
        self.expected = ExpectedHub::Node(node.to_owned());
        self
    }

    pub(crate) fn quic(&self) -> Result<ClientConfig, IdentityError> {
        let provider = provider();
        let verifier = HubVerifier {
            anchors: match &self.trust {
                Trust::Pin(pin) => Anchors::Pin(*pin),
                Trust::Bundle(bundle) => Anchors::Bundle(bundle.store()?, bundle.trust_domain().clone()),
            },
            expected: self.expected.clone(),
            signed_time: self.signed_time,
            algorithms: provider.signature_verification_algorithms,
        };
        let certified = self.identity.as_ref().map(|identity| identity.certified_key(&provider)).transpose()?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| IdentityError::crypto("TLS setup", error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match certified {
            None => builder.with_no_client_auth(),
            Some(certified) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))),
        };
        config.alpn_protocols = self.protocol.alpn();
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl ClientTls {
    /// Returns the rustls configuration for fetching the API's certificate chain over TCP.
    pub(crate) fn https(&self) -> Result<ClientConfig, IdentityError> {
        let mut config = self.quic()?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// A client certificate verifier. It checks the chain and dates with webpki, and then the trust domain of the leaf.
#[derive(Debug)]
struct PeerVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    trust_domain: TrustDomainName,
}

impl ClientCertVerifier for PeerVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send no hints: a peer has only one certificate, and hints would reveal the roots to unauthenticated clients.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        let id = certificate_spiffe(end_entity).map_err(refused)?;
        if id.trust_domain() != &self.trust_domain {
            return Err(refused(IdentityError::mismatch(
                "peer certificate",
                format!("{id} does not belong to trust domain {}", self.trust_domain),
            )));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

#[derive(Debug)]
enum Anchors {
    Pin(RootPin),
    Bundle(RootCertStore, TrustDomainName),
}

/// A hub certificate verifier. It checks the chain and dates with webpki, and then the SPIFFE id. It ignores the host
/// name.
#[derive(Debug)]
struct HubVerifier {
    anchors: Anchors,
    expected: ExpectedHub,
    signed_time: Option<u64>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl HubVerifier {
    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<TrustDomainName, rustls::Error> {
        let leaf = ParsedCertificate::try_from(end_entity)?;
        let chains_to = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, self.algorithms.all)
        };
        match &self.anchors {
            Anchors::Bundle(roots, trust_domain) => {
                chains_to(roots)?;
                Ok(trust_domain.clone())
            }
            Anchors::Pin(pin) => {
                let root =
                    intermediates.iter().find(|der| RootPin::of_der(der).as_ref() == Ok(pin)).ok_or_else(|| {
                        refused(IdentityError::mismatch(
                            "hub certificate",
                            format!(
                                "the hub's certificate chain contains no root with the pin {pin}; check the root \
                                 pin and the hub address"
                            ),
                        ))
                    })?;
                let mut roots = RootCertStore::empty();
                roots.add(root.clone().into_owned())?;
                chains_to(&roots)?;
                root_domain(root).map_err(refused)
            }
        }
    }
}

impl ServerCertVerifier for HubVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let trust_domain = self.verify_chain(end_entity, intermediates, now).or_else(|error| {
            let Some(known) = self.signed_time else { return Err(error) };
            self.verify_chain(end_entity, intermediates, signed_time::earliest(known, end_entity, intermediates))
        })?;
        let id = certificate_spiffe(end_entity).map_err(refused)?;
        let answers = match (id.subject(), &self.expected) {
            (Subject::Hub { .. }, ExpectedHub::Any) => true,
            (Subject::Hub { node }, ExpectedHub::Node(expected)) => node == expected,
            (Subject::Cluster { .. }, _) => false,
        };
        if !answers || id.trust_domain() != &trust_domain {
            let expected = match &self.expected {
                ExpectedHub::Any => format!("a hub of trust domain {trust_domain}"),
                ExpectedHub::Node(node) => format!("hub {node} of trust domain {trust_domain}"),
            };
            return Err(refused(IdentityError::mismatch(
                "hub certificate",
                format!("the server identified as {id}, but {expected} was expected"),
            )));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Wraps a verification error for rustls. `CertificateError::Other` is avoided, because rustls formats it with `Debug`
/// and quinn passes on only the formatted text.
fn refused(error: IdentityError) -> rustls::Error {
    rustls::Error::Other(OtherError(Arc::new(error)))
}

#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but is the only provider in this build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

//! Fetches a hub's root certificate from its API port, given only the root pin.
//!
//! `windlass login` writes the certificate to a kubeconfig, so that any HTTPS client can verify the hub. Only a TLS
//! handshake is performed; no request is sent.

use std::{io, sync::Arc, time::Duration};

use rustls::{CertificateError, OtherError, pki_types::ServerName};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use crate::{
    endpoint::ClientTls,
    identity::{IdentityError, RootPin},
};

/// An error in fetching a hub's root certificate.
#[derive(Debug, thiserror::Error)]
pub enum RootError {
    /// The address is not of the form `host:port`.
    #[error("invalid address {address:?}: expected HOST:PORT")]
    Address { address: String },
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Connect {
        address: String,
        #[source]
        source: io::Error,
    },
    /// The handshake failed, because the certificate does not chain to the pinned root or is not a hub certificate.
    #[error("cannot verify the hub at {address}: {reason}")]
    Refused {
        address: String,
        /// The handshake or verification error.
        reason: String,
    },
    /// The handshake did not complete within the timeout.
    #[error("{address} did not respond within {} s", within.as_secs())]
    Timeout { address: String, within: Duration },
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[source] IdentityError),
}

/// Returns the root certificate (DER) that matches `pin` from the hub at `address` (`host:port`). The handshake
/// verifies that the hub's certificate chains to this root. The host name is not verified.
/// `name` replaces the host of `address` in SNI.
///
/// # Errors
/// Returns [`RootError`] if the connection or verification fails, or takes longer than `within`.
pub async fn fetch_root(
    address: &str,
    name: Option<&str>,
    pin: RootPin,
    within: Duration,
) -> Result<Vec<u8>, RootError> {
    match timeout(within, fetch(address, name, pin)).await {
        Ok(result) => result,
        Err(_) => Err(RootError::Timeout { address: address.to_owned(), within }),
    }
}

async fn fetch(address: &str, name: Option<&str>, pin: RootPin) -> Result<Vec<u8>, RootError> {
    let bad = || RootError::Address { address: address.to_owned() };
    let refused = |reason| RootError::Refused { address: address.to_owned(), reason };
    let (host, _) = address.rsplit_once(':').ok_or_else(bad)?;
    let name = ServerName::try_from(name.unwrap_or(host).trim_matches(['[', ']']).to_owned()).map_err(|_| bad())?;
    let config = ClientTls::pinned(pin).https().map_err(RootError::Tls)?;
    let connected = TcpStream::connect(address).await;
    let tcp = connected.map_err(|source| RootError::Connect { address: address.to_owned(), source })?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, tcp).await;
    let stream = handshake.map_err(|error| refused(reason(&error)))?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let root = chain.iter().find(|der| RootPin::of_der(der).as_ref() == Ok(&pin));
    // The verifier has already found the root in this chain, so this cannot fail.
    root.map(|der| der.to_vec()).ok_or_else(|| {
        refused(
            "the hub's certificate chain contains no root that matches the pin (the expected root CA hash)".to_owned(),
        )
    })
}

/// Returns the message of a handshake error. Errors from this crate's verifier are unwrapped from the layers that
/// rustls adds.
fn reason(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(
            rustls::Error::Other(OtherError(own))
            | rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(own))),
        ) => own.to_string(),
        _ => error.to_string(),
    }
}

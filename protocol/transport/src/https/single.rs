//! TLS for a server with one certificate from the operator, which clients may request by name or by address.

use std::{fmt, io, sync::Arc};

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;

use super::CustomCertificateError;
use crate::tls::provider;

/// The server side of TLS with one certificate.
#[derive(Clone)]
pub struct SingleCertificate(TlsAcceptor);

impl fmt::Debug for SingleCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SingleCertificate")
    }
}

impl SingleCertificate {
    /// Parses a certificate chain (leaf first) and its private key, and checks that they belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, CustomCertificateError> {
        use CustomCertificateError as Error;
        let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(Error::Certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| Error::Key)?;
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = builder.and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
        Ok(Self(TlsAcceptor::from(Arc::new(config.map_err(Error::of_pair)?))))
    }

    /// Performs the handshake. The caller limits its duration.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>> {
        self.0.accept(stream).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::servers::{self, ExtraRoots};

    #[tokio::test]
    async fn a_certificate_for_an_address_is_served_only_with_its_key() {
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let chain = own.cert.pem();
        let parse = |key: String| SingleCertificate::from_pem(chain.as_bytes(), key.as_bytes());
        assert_eq!(parse(other.signing_key.serialize_pem()).err(), Some(CustomCertificateError::Mismatch));
        let server = parse(own.signing_key.serialize_pem()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let client =
            tokio_rustls::TlsConnector::from(Arc::new(servers::client(&chain, ExtraRoots::Nobody, None).unwrap()));
        let accepted = server.accept(listener.accept().await.unwrap().0);
        let (accepted, connected) = tokio::join!(accepted, client.connect("127.0.0.1".try_into().unwrap(), stream));
        assert!(accepted.is_ok() && connected.is_ok());
    }
}

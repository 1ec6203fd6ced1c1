//! Finds the port and the root certificate of the hub that `windlass login` connects to.

use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use tokio::{net::TcpStream, time::timeout};
use windlass_transport::{
    https::OWN_SERVER_NAME,
    identity::RootPin,
    root::{RootError, fetch_root},
};

use crate::client::server_url;

const HUB_PORT: u16 = 7443;
const INGRESS_PORT: u16 = 443;
/// The timeout of the TCP connection that checks whether a port is open.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Converts `address` to a URL. Without a port, it uses the port of an Ingress if only that one is open.
pub(super) async fn locate(address: &str) -> Result<String> {
    let url = server_url(address)?;
    let uri: http::Uri = url.parse().context("invalid hub address")?;
    let has_port = address.contains(&format!("{}:", uri.host().unwrap_or_default()));
    let Some(host) = uri.host().filter(|_| uri.scheme_str() == Some("https") && !has_port) else { return Ok(url) };
    let port = first_open_port(host, [HUB_PORT, INGRESS_PORT]).await.unwrap_or(HUB_PORT);
    server_url(&format!("https://{host}:{port}{}", uri.path()))
}

async fn first_open_port(host: &str, ports: [u16; 2]) -> Option<u16> {
    for port in ports {
        if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, TcpStream::connect(format!("{host}:{port}"))).await {
            return Some(port);
        }
    }
    None
}

/// Returns the root certificate (PEM) that matches `pin`, and the TLS server name under which the hub presents it.
///
/// If the hub presents a custom certificate for the host, its own certificate is requested by the reserved name.
pub(super) async fn pinned_root<'a>(
    server: &str,
    name: Option<&'a str>,
    pin: RootPin,
) -> Result<(Vec<u8>, Option<&'a str>)> {
    let uri: http::Uri = server.parse().context("invalid hub address")?;
    let address = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(HUB_PORT));
    let fetch = async |name: Option<&'a str>| {
        fetch_root(&address, name, pin, FETCH_TIMEOUT).await.map(|der| (pem(&der).into_bytes(), name))
    };
    match fetch(name).await {
        Err(error @ RootError::Refused { .. }) if name.is_none() => {
            fetch(Some(OWN_SERVER_NAME)).await.map_err(|_| error).with_context(|| {
                format!(
                    "cannot verify the certificate of {server} with --root-pin (omit this flag if the address is an \
                     Ingress with its own certificate)"
                )
            })
        }
        fetched => fetched.with_context(|| format!("cannot verify the certificate of {server} with --root-pin")),
    }
}

fn pem(der: &[u8]) -> String {
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in STANDARD.encode(der).as_bytes().chunks(64) {
        text.push_str(&String::from_utf8_lossy(line));
        text.push('\n');
    }
    text.push_str("-----END CERTIFICATE-----\n");
    text
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn a_certificate_becomes_pem() {
        let text = pem(&[7; 60]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4);
        assert_eq!((lines[0], lines[1].len(), lines[2].len()), ("-----BEGIN CERTIFICATE-----", 64, 16));
    }

    #[tokio::test]
    async fn the_second_port_is_used_only_if_the_first_is_closed() {
        let listeners = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await];
        let [first, second] = listeners.each_ref().map(|it| it.as_ref().unwrap().local_addr().unwrap().port());
        // A socket that is bound but does not listen refuses connections.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = reserved.local_addr().unwrap().port();
        assert_eq!(first_open_port("127.0.0.1", [first, second]).await, Some(first));
        assert_eq!(first_open_port("127.0.0.1", [closed, second]).await, Some(second));
        assert_eq!(first_open_port("127.0.0.1", [closed, closed]).await, None);
    }
}

//! Where the hub's requests may go that people's objects ask for: repositories, files, forges. Never to addresses of the machine's own
//! link, because clouds give out their machines' credentials there; to private networks as the configuration says.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ipnet::IpNet;
use reqwest::{
    Url,
    dns::{Addrs, Name, Resolve, Resolving},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use windlass_protocol::percent;
use windlass_transport::outgoing;

/// A status and a few headers.
const PROXY_ANSWER_BYTES_MAX: usize = 16 << 10;

/// The addresses that may be asked; resolves names as the system does, without the others.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// Parts of private networks; all of them when `None`.
    private: Option<Arc<[IpNet]>>,
}

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        let addresses = self.clone();
        Box::pin(async move { Ok(Box::new(addresses.lookup(name.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}

impl Addresses {
    /// Those of private networks only as far as these hold them.
    #[must_use]
    pub fn within(private: Vec<IpNet>) -> Self {
        Self { private: Some(private.into()) }
    }

    /// Checks a host that is written as an address: it is never resolved.
    ///
    /// # Errors
    /// It may not be asked.
    pub fn check_host(&self, url: &Url) -> Result<(), String> {
        let host = url.host_str().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
        match host.parse::<IpAddr>().ok().and_then(|address| self.refusal(address)) {
            Some(reason) => Err(reason),
            None => Ok(()),
        }
    }

    /// A connection for something else than HTTP.
    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.lookup(host.trim_matches(['[', ']']), port).await?.as_slice()).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// The same through an HTTP proxy, which resolves the name.
    pub(crate) async fn tunnel(&self, proxy: &Url, host: &str, port: u16) -> io::Result<TcpStream> {
        if proxy.scheme() != "http" {
            return Err(io::Error::other("ssh needs a proxy with http://"));
        }
        self.check_host(&Url::parse(&format!("http://{host}")).map_err(io::Error::other)?).map_err(io::Error::other)?;
        let mut stream = self.connect(proxy.host_str().unwrap_or_default(), proxy.port().unwrap_or(80)).await?;
        let login = proxy.password().map(|password| percent::decode(&format!("{}:{password}", proxy.username())));
        let login =
            login.map(|login| format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(login))).unwrap_or_default();
        stream
            .write_all(format!("CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\n{login}\r\n").as_bytes())
            .await?;
        // Byte by byte, unlike the tunnels of HTTP libraries: the server speaks first, right behind the proxy.
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") && answer.len() < PROXY_ANSWER_BYTES_MAX {
            answer.push(stream.read_u8().await?);
        }
        match String::from_utf8_lossy(&answer).split_whitespace().nth(1).unwrap_or_default() {
            "200" => Ok(stream),
            status => Err(io::Error::other(format!("the proxy answered {status:.3}"))),
        }
    }

    async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let found = tokio::net::lookup_host((host, port)).await?;
        let (usable, refused): (Vec<_>, Vec<_>) = found.partition(|address| self.refusal(address.ip()).is_none());
        match refused.first().and_then(|address| self.refusal(address.ip())) {
            Some(reason) if usable.is_empty() => Err(io::Error::other(format!("{host}: {reason}"))),
            _ => Ok(usable),
        }
    }

    /// Why an address may not be asked, if that is so.
    fn refusal(&self, address: IpAddr) -> Option<String> {
        let address = address.to_canonical();
        if let Some(refusal) = outgoing::refusal(address) {
            return Some(refusal);
        }
        let known = self.private.as_ref().filter(|_| is_private(address))?;
        let is_known = known.iter().any(|network| network.contains(&address));
        (!is_known).then(|| format!("{address} may not be asked: outgoing.private_networks does not hold it"))
    }
}

/// Whether an address means something only inside of an organisation, or of this machine.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            // The second half: what carriers share among their customers.
            let [first, second, ..] = address.octets();
            address.is_private() || address.is_loopback() || (first == 100 && second & 0xc0 == 64)
        }
        IpAddr::V6(address) => address.is_loopback() || address.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_clouds_tell_only_their_machines_is_not_asked_for() {
        let may_be_asked = |url: &str| Addresses::default().check_host(&Url::parse(url).unwrap()).is_ok();
        for address in ["169.254.169.254", "[fe80::1]", "[::ffff:169.254.169.254]", "2852039166", "0.0.0.0"] {
            assert!(!may_be_asked(&format!("http://{address}/a")), "{address}");
        }
        for address in ["127.0.0.1:8080", "10.0.0.1", "git.example.com", "[2001:db8::1]"] {
            assert!(may_be_asked(&format!("http://{address}/a")), "{address}");
        }
    }

    #[test]
    fn private_networks_are_asked_as_configured() {
        let addresses = Addresses::within(vec!["10.20.0.0/16".parse().unwrap(), "::1/128".parse().unwrap()]);
        let refusal = |url: &str| addresses.check_host(&Url::parse(url).unwrap()).err();
        for address in ["10.20.3.4", "[::ffff:10.20.3.4]", "[::1]", "192.0.2.1", "100.1.2.3", "[2001:db8::1]"] {
            assert_eq!(refusal(&format!("https://{address}/a")), None);
        }
        for address in ["10.21.0.1", "127.0.0.1", "192.168.1.1", "100.64.0.1", "[fd12::1]", "[::ffff:10.21.0.1]"] {
            assert!(
                refusal(&format!("https://{address}/a")).unwrap().contains("outgoing.private_networks"),
                "{address}"
            );
        }
        assert!(refusal("http://169.254.169.254/").is_some());
    }
}

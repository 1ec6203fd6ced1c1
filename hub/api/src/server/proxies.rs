//! Takes the client's address and the requested host from the `X-Forwarded-*` headers of trusted proxies.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use http::{HeaderMap, HeaderValue, header, uri::Authority};
use ipnet::IpNet;

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_HOST: &str = "x-forwarded-host";

/// The networks of the proxies whose `X-Forwarded-*` headers the hub accepts. By default there are none.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    networks: Arc<[IpNet]>,
    /// Whether every peer is a proxy, although none is trusted.
    is_behind_unknown_proxy: bool,
}

/// The address of a client. It is displayed as the address that the hub can vouch for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress {
    verified: IpAddr,
    /// The address whose limits the request uses. An unknown proxy may have reported it.
    pub(crate) limited: IpAddr,
}

impl From<IpAddr> for ClientAddress {
    fn from(address: IpAddr) -> Self {
        Self { verified: address, limited: address }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.verified.fmt(f)
    }
}

impl TrustedProxies {
    #[must_use]
    pub fn new(networks: &[IpNet]) -> Self {
        Self { networks: networks.into(), is_behind_unknown_proxy: false }
    }

    /// Returns the rules for the listener without TLS, which only proxies use.
    pub(super) fn for_plain_listener(self) -> Self {
        Self { is_behind_unknown_proxy: self.networks.is_empty(), ..self }
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&address))
    }

    /// Like [`Self::resolve`], but keeps the users of an unknown proxy from sharing one limit of failed logins.
    pub(super) fn client(&self, peer: IpAddr, headers: &mut HeaderMap) -> ClientAddress {
        let verified = self.resolve(peer, headers);
        let reported = if self.is_behind_unknown_proxy { hops(headers).next() } else { None };
        ClientAddress { verified, limited: reported.unwrap_or(verified) }
    }

    /// Returns the client's address for a request from `peer`. If `peer` is a trusted proxy, also restores the `Host`
    /// header that the client sent, which the origin check and single sign-on need.
    fn resolve(&self, peer: IpAddr, headers: &mut HeaderMap) -> IpAddr {
        if !self.contains(peer) {
            return peer;
        }
        if let Some(host) = forwarded_host(headers) {
            headers.insert(header::HOST, host);
        }
        // Each proxy appends the address of its own peer. Everything to the left of the first untrusted address was
        // sent by the client, and can contain any bytes.
        let mut client = peer;
        for hop in hops(headers) {
            client = hop;
            if !self.contains(hop) {
                break;
            }
        }
        client
    }
}

/// Returns the addresses in `X-Forwarded-For` from right to left, up to the first invalid one.
fn hops(headers: &HeaderMap) -> impl Iterator<Item = IpAddr> {
    let lines = headers.get_all(FORWARDED_FOR).iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).rev().map_while(parse_hop)
}

fn forwarded_host(headers: &HeaderMap) -> Option<HeaderValue> {
    let host = headers.get(FORWARDED_HOST)?.to_str().ok()?.split(',').next()?.trim();
    let is_host = host.parse::<Authority>().is_ok() && !host.contains('@');
    HeaderValue::from_str(host).ok().filter(|_| is_host)
}

/// Parses one element of `X-Forwarded-For`. Some proxies add the client's port.
fn parse_hop(bytes: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(bytes).ok()?.trim();
    let with_port = text.parse::<SocketAddr>().ok().map(|address| address.ip());
    Some(with_port.or_else(|| text.trim_matches(['[', ']']).parse().ok())?.to_canonical())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn resolve(peer: &str, lines: &[(&'static str, &[u8])]) -> (String, HeaderMap) {
        let proxies = TrustedProxies::new(&["10.0.0.0/8".parse().unwrap(), "fd00::/64".parse().unwrap()]);
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        (proxies.resolve(peer.parse().unwrap(), &mut headers).to_string(), headers)
    }

    #[test]
    fn the_client_is_the_last_untrusted_address() {
        let cases: [(&str, &[&str], &str); 9] = [
            ("192.0.2.9", &["192.0.2.1"], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.7, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.7", "192.0.2.1:5000"], "192.0.2.1"),
            ("10.0.0.1", &["10.0.0.3"], "10.0.0.3"),
            ("10.0.0.1", &["192.0.2.7, unknown"], "10.0.0.1"),
            ("10.0.0.1", &["::ffff:192.0.2.1"], "192.0.2.1"),
            ("fd00::1", &["2001:db8::1"], "2001:db8::1"),
            ("fd00::1", &["[2001:db8::1]:5000, [fd00::2]"], "2001:db8::1"),
        ];
        for (peer, lines, expected) in cases {
            let headers: Vec<_> = lines.iter().map(|line| (FORWARDED_FOR, line.as_bytes())).collect();
            assert_eq!(resolve(peer, &headers).0, expected, "{lines:?}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_replaces_the_host() {
        for (peer, forwarded, expected) in [
            ("10.0.0.1", "ui.example.com, inner", "ui.example.com"),
            ("10.0.0.1", "[2001:db8::1]:8443", "[2001:db8::1]:8443"),
            ("10.0.0.1", "ui.example.com/path", "hub"),
            ("10.0.0.1", "", "hub"),
            ("192.0.2.9", "ui.example.com", "hub"),
        ] {
            let (_, headers) = resolve(peer, &[("host", b"hub"), (FORWARDED_HOST, forwarded.as_bytes())]);
            assert_eq!(headers[header::HOST], expected);
        }
    }

    #[test]
    fn users_behind_an_unknown_proxy_have_their_own_limits_but_no_say_in_the_audit_log() {
        let other = TrustedProxies::new(&["172.16.0.0/12".parse().unwrap()]);
        for (proxies, limited) in [
            (TrustedProxies::default().for_plain_listener(), "192.0.2.1"),
            (TrustedProxies::default(), "10.0.0.1"),
            (other.for_plain_listener(), "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            headers.append(FORWARDED_FOR, HeaderValue::from_static("192.0.2.7, 192.0.2.1"));
            let client = proxies.client([10, 0, 0, 1].into(), &mut headers);
            assert_eq!(crate::authentication::network(client).to_string(), limited);
            assert_eq!(client.to_string(), "10.0.0.1");
        }
    }

    proptest! {
        #[test]
        fn the_part_that_the_client_sent_is_ignored(sent in prop::collection::vec(prop_oneof![32..127_u8, 128..=255_u8], 0..60)) {
            let line = [sent.as_slice(), b", 192.0.2.1"].concat();
            prop_assert_eq!(resolve("10.0.0.1", &[(FORWARDED_FOR, &line), (FORWARDED_HOST, &sent)]).0, "192.0.2.1");
        }
    }
}

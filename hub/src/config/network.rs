//! The listening and advertised addresses, and the settings of the API's listeners.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use ipnet::IpNet;

use super::{ConfigError, DEFAULT_PEER_PORT, DEFAULT_PORT, File, Flags};

/// The settings for how users reach the API.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// The `host:port` addresses at which users reach the TLS listener. Defaults to `advertise`.
    pub advertise: Vec<String>,
    /// The TCP address to serve the API on without TLS, or `None` if that listener is off.
    pub listen_http: Option<SocketAddr>,
    /// The networks of the proxies whose `X-Forwarded-*` headers are accepted.
    pub trusted_proxies: Vec<IpNet>,
    /// The operator's own certificate for the TLS listener.
    pub certificate: Option<CertificatePaths>,
}

/// The PEM files of a certificate chain and its private key.
#[derive(Clone, Debug)]
pub struct CertificatePaths {
    pub chain: PathBuf,
    pub key: PathBuf,
}

/// The TCP address for agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentsTcp {
    /// The address and port number of the UDP listener.
    LikeUdp,
    At(SocketAddr),
    Off,
}

/// The validated addresses of a hub. See [`super::Config`] for the meaning of the fields.
pub(super) struct Network {
    pub(super) listen_agents: SocketAddr,
    pub(super) listen_agents_tcp: AgentsTcp,
    pub(super) listen_api: SocketAddr,
    pub(super) listen_peers: SocketAddr,
    pub(super) advertise: Vec<String>,
    pub(super) advertise_peers: Option<String>,
    pub(super) api: ApiSettings,
}

pub(super) fn resolve(flags: &Flags, file: &File) -> Result<Network, ConfigError> {
    let advertise = advertised("advertise", list(&flags.advertise, &file.advertise))?;
    let for_users = advertised("advertise_api", list(list(&flags.advertise_api, &file.advertise_api), &advertise))?;
    let for_peers = list(flags.advertise_peers.as_slice(), file.advertise_peers.as_slice());
    let for_peers = advertised("advertise_peers", for_peers)?.pop();
    // An advertised IPv6 address would be unreachable on the IPv4 wildcard.
    let has_ipv6 = advertise.iter().chain(&for_users).chain(&for_peers).any(|address| address.starts_with('['));
    let any = if has_ipv6 { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { Ipv4Addr::UNSPECIFIED.into() };
    let listen = |given: Option<SocketAddr>, port| given.unwrap_or_else(|| SocketAddr::new(any, port));
    let listen_peers = listen(flags.listen_peers.or(file.listen_peers), DEFAULT_PEER_PORT);
    let api = ApiSettings {
        advertise: for_users,
        listen_http: flags.listen_http.or(file.listen_http),
        trusted_proxies: networks("trusted_proxies", list(&flags.trusted_proxies, &file.trusted_proxies))?,
        certificate: certificate(flags, file)?,
    };
    Ok(Network {
        listen_agents: listen(flags.listen_agents.or(file.listen_agents), DEFAULT_PORT),
        listen_agents_tcp: agents_tcp(file.listen_agents_tcp.as_deref())?,
        listen_api: listen(flags.listen_api.or(file.listen_api), DEFAULT_PORT),
        listen_peers,
        advertise_peers: for_peers.or_else(|| default_peer_address(listen_peers, &advertise)),
        advertise,
        api,
    })
}

fn agents_tcp(value: Option<&str>) -> Result<AgentsTcp, ConfigError> {
    match value {
        None => Ok(AgentsTcp::LikeUdp),
        Some("off") => Ok(AgentsTcp::Off),
        Some(address) => address.parse().map(AgentsTcp::At).map_err(|_| ConfigError::Value {
            name: "listen_agents_tcp",
            message: format!(
                "expected an IP address with a port, such as 0.0.0.0:7445, or \"off\", but got {address:?}"
            ),
        }),
    }
}

/// Returns `preferred`, or `fallback` if `preferred` is empty.
const fn list<'a>(preferred: &'a [String], fallback: &'a [String]) -> &'a [String] {
    if preferred.is_empty() { fallback } else { preferred }
}

fn default_peer_address(listen: SocketAddr, advertise: &[String]) -> Option<String> {
    if listen.port() == 0 {
        return None;
    }
    if !listen.ip().is_unspecified() {
        return Some(listen.to_string());
    }
    let (host, _) = advertise.first()?.rsplit_once(':')?;
    Some(format!("{host}:{}", listen.port()))
}

fn certificate(flags: &Flags, file: &File) -> Result<Option<CertificatePaths>, ConfigError> {
    let chain = flags.tls_certificate_file.as_ref().or(file.tls_certificate_file.as_ref());
    let key = flags.tls_key_file.as_ref().or(file.tls_key_file.as_ref());
    match (chain, key) {
        (Some(chain), Some(key)) => Ok(Some(CertificatePaths { chain: chain.clone(), key: key.clone() })),
        (None, None) => Ok(None),
        _ => {
            let message = "set both this key and tls_key_file, or neither".to_owned();
            Err(ConfigError::Value { name: "tls_certificate_file", message })
        }
    }
}

/// Parses IP addresses and CIDR ranges.
pub(super) fn networks(name: &'static str, networks: &[String]) -> Result<Vec<IpNet>, ConfigError> {
    let parse = |network: &String| {
        let one = network.trim().parse::<IpAddr>().map(IpNet::from);
        network.trim().parse().or(one).map_err(|_| ConfigError::Value {
            name,
            message: format!("{network:?} is not an IP address or a CIDR range such as 10.20.0.0/16 or fd12::/64"),
        })
    };
    networks.iter().map(parse).collect()
}

fn advertised(name: &'static str, addresses: &[String]) -> Result<Vec<String>, ConfigError> {
    let invalid = |address: &String| ConfigError::Value {
        name,
        message: format!(
            "expected host:port without a scheme or path, such as hub.example.com:7443 or [2001:db8::1]:7443, but got \
             {address:?}"
        ),
    };
    addresses.iter().map(|address| normalize(address).ok_or_else(|| invalid(address))).collect()
}

/// Returns a valid `host:port`. Brackets around an IPv4 address are removed, so that `[$(POD_IP)]:7444` works in
/// clusters of both families.
fn normalize(address: &str) -> Option<String> {
    let (host, port) = address.trim().rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    if let Some(literal) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return Some(SocketAddr::new(literal.parse().ok()?, port).to_string());
    }
    (!host.is_empty() && !host.contains(['/', ':', '[', ']', ' '])).then(|| format!("{host}:{port}"))
}

/// Replaces a wildcard listen address with 127.0.0.1, so that local clients can connect to it.
pub(crate) fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<Network, String> {
        resolve(&Flags::default(), &toml::from_str(text).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn users_get_the_addresses_of_agents_by_default() {
        assert_eq!(parse("advertise = ['a:1']").unwrap().api.advertise, ["a:1"]);
        let separate = parse("advertise = ['a:1']\nadvertise_api = ['b:2']").unwrap();
        assert_eq!((&*separate.advertise[0], &*separate.api.advertise[0]), ("a:1", "b:2"));
        assert_eq!(separate.advertise_peers.unwrap(), "a:7444");
    }

    #[test]
    fn an_advertised_ipv6_address_makes_the_default_listeners_dual_stack() {
        for (address, listen, peers) in [
            ("[2001:db8::1]:7443", "[::]:7443", "[2001:db8::1]:7444"),
            ("[10.0.0.1]:7443", "0.0.0.0:7443", "10.0.0.1:7444"),
        ] {
            let network = parse(&format!("advertise = ['{address}']")).unwrap();
            assert_eq!(network.listen_agents.to_string(), listen);
            assert_eq!(network.advertise_peers.unwrap(), peers);
        }
    }

    #[test]
    fn errors_name_the_key() {
        for (text, expected) in [
            ("advertise = ['2001:db8::1:7443']", "advertise: expected host:port"),
            ("advertise_api = ['[hub]:7443']", "advertise_api: expected host:port"),
            ("trusted_proxies = ['ingress']", "trusted_proxies: \"ingress\" is not"),
            ("tls_key_file = '/k'", "tls_certificate_file: set both"),
        ] {
            assert!(parse(text).err().unwrap().starts_with(expected), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_normalized_address_stays_the_same(text in r"\[?[a-c0-2.:/\]]{0,12}\]?:[0-9]{0,6}") {
            if let Some(normal) = normalize(&text) {
                prop_assert_eq!(normalize(&normal), Some(normal));
            }
        }

        #[test]
        fn every_ip_address_is_accepted_in_brackets(ip: IpAddr, port: u16) {
            prop_assert_eq!(normalize(&format!("[{ip}]:{port}")), Some(SocketAddr::new(ip, port).to_string()));
        }
    }
}

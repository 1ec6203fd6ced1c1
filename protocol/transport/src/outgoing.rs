//! The IP addresses that hubs and agents never send requests to, even if a user-supplied URL points to them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The metadata addresses of Alibaba Cloud, Azure, AWS and Google Cloud that are not link-local.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Returns the IPv4 address that an IPv4-mapped or NAT64 address leads to, or else `address` itself.
#[must_use]
pub fn destination(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) if address.segments().starts_with(&[0x64, 0xff9b, 0, 0, 0, 0]) => {
            let [.., first, second, third, fourth] = address.octets();
            IpAddr::V4(Ipv4Addr::new(first, second, third, fourth))
        }
        _ => address.to_canonical(),
    }
}

/// Returns an error message if requests to `address` are forbidden. Link-local addresses are forbidden because cloud
/// metadata services use them and expose the machine's credentials.
#[must_use]
pub fn refusal(address: IpAddr) -> Option<String> {
    let address = destination(address);
    let link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_refused = link_local || address.is_unspecified() || address.is_multicast() || METADATA.contains(&address);
    is_refused.then(|| {
        format!(
            "requests to {address} are not allowed: it is a link-local, cloud metadata, multicast, broadcast or \
         unspecified address"
        )
    })
}

/// Applies [`refusal`] to a URL host that is an IP address. Returns `None` for a host name, which is not resolved.
#[must_use]
pub fn host_refusal(host: &str) -> Option<String> {
    refusal(host.trim_start_matches('[').trim_end_matches(']').parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cloud_metadata_addresses_are_refused() {
        for host in ["169.254.169.254", "[fe80::1]", "[::ffff:169.254.169.254]", "0.0.0.0", "[fd00:ec2::254]"] {
            assert!(host_refusal(host).is_some_and(|why| why.contains("not allowed")), "{host}");
        }
        for host in
            ["100.100.100.200", "168.63.129.16", "[fd20:ce::254]", "[64:ff9b::a9fe:a9fe]", "[64:ff9b::a83f:8110]"]
        {
            assert!(host_refusal(host).is_some(), "{host}");
        }
        for host in ["127.0.0.1", "10.0.0.1", "prometheus.monitoring", "[2001:db8::1]", "[64:ff9b::c000:201]"] {
            assert_eq!(host_refusal(host), None, "{host}");
        }
    }
}

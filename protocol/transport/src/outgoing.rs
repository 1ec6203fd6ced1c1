//! The IP addresses that hubs and agents never send requests to, even if a user-supplied URL points to them.

use std::net::{IpAddr, Ipv6Addr};

/// The IPv6 address of the AWS instance metadata service.
const METADATA: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254));

/// Returns an error message if requests to `address` are forbidden. Link-local addresses are forbidden because cloud
/// metadata services use them and expose the machine's credentials.
#[must_use]
pub fn refusal(address: IpAddr) -> Option<String> {
    let address = address.to_canonical();
    let link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_refused = link_local || address.is_unspecified() || address.is_multicast() || address == METADATA;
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
        for host in ["127.0.0.1", "10.0.0.1", "prometheus.monitoring", "[2001:db8::1]"] {
            assert_eq!(host_refusal(host), None, "{host}");
        }
    }
}

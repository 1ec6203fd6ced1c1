//! Selects the proxy for a kubeconfig's server in the same way as kubectl. The kube crate's own logic is not used,
//! because it matches `NO_PROXY` against the proxy instead of the server.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;

/// The error for an invalid proxy URL. It omits the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("the proxy (proxy-url in the kubeconfig, or HTTPS_PROXY) is not a valid URL")]
pub struct ProxyError;

/// Returns the proxy for `server`. This is `configured` if it is not empty. Otherwise it is `HTTPS_PROXY`, unless the
/// server matches `NO_PROXY` or is a loopback address.
///
/// # Errors
/// Fails if the selected proxy is not a valid URL.
pub fn to(server: &Uri, configured: &str) -> Result<Option<Uri>, ProxyError> {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let variable = |name: &str| set(name).or_else(|| set(&name.to_lowercase())).unwrap_or_default();
    choose(server, configured, &variable("HTTPS_PROXY"), &variable("NO_PROXY"))
}

/// Returns whether `host` matches a list in the format of `NO_PROXY`.
#[must_use]
pub fn is_exempt(host: &str, list: &str) -> bool {
    let matcher = Matcher::builder().all("http://proxy.invalid").no(list).build_lossy();
    list.trim() == "*" || format!("https://{host}").parse().is_ok_and(|server| matcher.intercept(&server).is_none())
}

fn choose(server: &Uri, configured: &str, usual: &str, exempt: &str) -> Result<Option<Uri>, ProxyError> {
    let host = server.host().unwrap_or_default();
    let is_here = host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let proxy = match configured {
        "" if usual.is_empty() || is_here || is_exempt(host, exempt) => return Ok(None),
        "" => usual,
        configured => configured,
    };
    let scheme = if proxy.contains("://") { "" } else { "http://" };
    format!("{scheme}{proxy}").parse().map(Some).map_err(|_| ProxyError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_matched_against_the_server() {
        let chosen = |server: &str, configured: &str| {
            let found = choose(&server.parse().unwrap(), configured, "proxy.corp.test:3128", ".corp.test,10.0.0.0/8");
            found.unwrap().map(|proxy| proxy.to_string())
        };
        assert_eq!(chosen("https://hub.test:7443", "").unwrap(), "http://proxy.corp.test:3128/");
        for server in ["https://hub.corp.test", "https://10.1.2.3:6443", "https://localhost", "https://[::1]:1"] {
            assert_eq!(chosen(server, ""), None, "{server}");
            assert_eq!(chosen(server, "http://own.corp.test").unwrap(), "http://own.corp.test/");
        }
    }
}

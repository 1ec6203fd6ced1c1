//! Failover between the hubs that a kubeconfig context lists.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use windlass_protocol::json;

use super::connect::PORT;
use crate::kubeconfig;

/// An HTTP client for one hub, with that hub's URL.
#[derive(Clone)]
pub(super) struct HubConnection {
    pub(super) inner: kube::Client,
    pub(super) server: String,
}

/// The hub that is currently in use, and the other hubs to fail over to.
pub(super) struct HubFailover {
    config: Value,
    /// The URLs of the failover hubs, in the order in which they are tried.
    others: Vec<String>,
}

impl HubFailover {
    pub(super) const fn new(config: Value, others: Vec<String>) -> Self {
        Self { config, others }
    }

    /// Switches to the next reachable hub if the current hub does not accept connections, and returns a message about
    /// the switch.
    ///
    /// All hubs are verified with the same root certificate, so the token cannot reach any other server.
    pub(super) async fn fail_over(&mut self) -> Option<String> {
        if self.is_reachable().await {
            return None;
        }
        let own = self.server().to_owned();
        for place in 0..self.others.len() {
            let Some(other) = self.others.get(place).cloned() else { break };
            if accepts_connections(&other).await {
                // Keep the unreachable hub in the list: later it may be the only reachable one.
                self.others.remove(place);
                self.others.push(own.clone());
                self.switch_to(&other);
                return Some(format!("the hub at {own} is unreachable: using {other} instead"));
            }
        }
        None
    }

    /// Returns whether the current hub accepts TCP connections.
    ///
    /// Returns true without a check if there is no failover hub, if certificates are not verified, or if a proxy is
    /// used.
    pub(super) async fn is_reachable(&self) -> bool {
        let cluster = self.cluster();
        let verified = json::at(cluster, &["insecure-skip-tls-verify"]) != Some(&json!(true));
        let proxied = !json::text(cluster, &["proxy-url"]).is_empty()
            || ["HTTPS_PROXY", "https_proxy"].iter().any(|name| std::env::var_os(name).is_some());
        self.others.is_empty() || !verified || proxied || accepts_connections(self.server()).await
    }

    /// Builds an HTTP client for the current hub. Does not connect yet.
    pub(super) async fn link(&self) -> Result<HubConnection> {
        let config: Kubeconfig = serde_json::from_value(self.config.clone()).context("the kubeconfig is not valid")?;
        let mut config = Config::from_custom_kubeconfig(config, &KubeConfigOptions::default())
            .await
            .context("the kubeconfig cannot be used")?;
        config.proxy_url =
            windlass_transport::proxy::to(&config.cluster_url, json::text(self.cluster(), &["proxy-url"]))?;
        config.connect_timeout = Some(CONNECT);
        // Commands that wait retry on their own. All other commands should report a failure immediately.
        config.default_retry = false;
        let inner = kube::Client::try_from(config).context("cannot set up the connection to the hub")?;
        Ok(HubConnection { inner, server: self.server().to_owned() })
    }

    pub(super) fn namespace(&self) -> &str {
        json::text(self.context(), &["namespace"])
    }

    fn server(&self) -> &str {
        json::text(self.cluster(), &["server"])
    }

    fn context(&self) -> &Value {
        let name = json::text(&self.config, &["current-context"]);
        kubeconfig::entry(&self.config, "contexts", name).unwrap_or(&Value::Null)
    }

    fn cluster(&self) -> &Value {
        let name = json::text(self.context(), &["cluster"]);
        kubeconfig::entry(&self.config, "clusters", name).unwrap_or(&Value::Null)
    }

    fn switch_to(&mut self, server: &str) {
        let name = json::text(self.context(), &["cluster"]).to_owned();
        let clusters = self.config.get_mut("clusters").and_then(Value::as_array_mut).into_iter().flatten();
        for cluster in clusters.filter(|cluster| json::text(cluster, &["name"]) == name) {
            json::set(cluster, &["cluster", "server"], json!(server));
        }
    }
}

/// Returns whether the hub at the URL `server` accepts a TCP connection.
async fn accepts_connections(server: &str) -> bool {
    let Ok(uri) = server.parse::<http::Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16().unwrap_or(PORT);
    let connected = tokio::time::timeout(PROBE_TIMEOUT, tokio::net::TcpStream::connect((host, port))).await;
    matches!(connected, Ok(Ok(_)))
}

/// The timeout of the TCP connection that checks whether a hub is reachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT: Duration = Duration::from_secs(10);

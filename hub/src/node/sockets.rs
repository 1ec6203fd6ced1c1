//! Binds the listeners for agents and API clients, with their certificates.

use std::sync::Arc;

use anyhow::Context as _;
use windlass_hub_state::{replica::Replica, trust::Trust};
use windlass_store::Identity;
use windlass_transport::{
    clock::system_time,
    endpoint::{Listener, ListenerLimits, PeerAdmission, RestartKey, ServerTls},
    https::{ClientAuthority, HttpsLimits, HttpsListener, OWN_SERVER_NAME, PlainListener},
};

use super::api_runtime::ApiRuntime;
use crate::{
    admin_access::request_own_certificate,
    config::{AgentsTcp, Config},
    custom_certificate::CertificateKeeper,
};

/// The bound listeners of a hub, before they are served.
pub(super) struct Sockets {
    pub(super) agents: Listener,
    pub(super) https: HttpsListener,
    pub(super) http: Option<PlainListener>,
    pub(super) certificate: Option<Arc<CertificateKeeper>>,
    /// The host names and IP addresses in the hub's own certificate.
    pub(super) names: Vec<String>,
}

impl Sockets {
    pub(super) fn bind(config: &Config, trust: &Trust, replica: &Replica, api: &ApiRuntime) -> anyhow::Result<Self> {
        let (store, names) = (replica.raft().identity(), names(config));
        let identity = trust.hub_identity(store.node, &names, system_time(), replica.new_serial()?)?;
        let tls = ServerTls::new(identity, trust.bundle(), PeerAdmission::Enrolment)?;
        let mut limits = ListenerLimits { connections: config.limits.sessions, ..ListenerLimits::default() };
        limits.unauthenticated.connections = config.limits.strangers;
        limits.restart_key = Some(restart_key(&store));
        let mut agents = Listener::bind_on_own_thread(config.listen_agents, &tls, limits)
            .with_context(|| format!("cannot listen for agents on {}/udp", config.listen_agents))?;
        let clients = config.client_ca_file.as_ref().map(|file| {
            let told = || format!("cannot use client_ca_file {}", file.display());
            ClientAuthority::from_pem(&std::fs::read(file).with_context(told)?).with_context(told)
        });
        let clients = clients.transpose()?.unwrap_or_default();
        let https = api
            .within(|| HttpsListener::bind_for(config.listen_api, &tls, HttpsLimits::default(), clients))
            .with_context(|| format!("cannot listen for the API on {}/tcp", config.listen_api))?;
        listen_for_agents_over_tcp(config, &mut agents, &https)?;
        let certificate = config.api.certificate.as_ref().map(|paths| CertificateKeeper::load(paths, https.control()));
        let certificate = certificate.transpose()?.map(Arc::new);
        request_own_certificate(config)?;
        Ok(Self { agents, https, http: api.within(|| bind_plain(config))?, certificate, names })
    }
}

/// Accepts agents over TCP, on the API's socket if both have the same port.
fn listen_for_agents_over_tcp(config: &Config, agents: &mut Listener, https: &HttpsListener) -> anyhow::Result<()> {
    let address = match config.listen_agents_tcp {
        AgentsTcp::Off => return Ok(()),
        AgentsTcp::At(address) => address,
        AgentsTcp::LikeUdp => agents.local_address()?,
    };
    let api = https.local_address();
    if api.port() == address.port() && (api.ip() == address.ip() || api.ip().is_unspecified()) {
        https.control().share_with(agents.control(), address.ip());
        return Ok(());
    }
    match agents.listen_tcp(address) {
        Ok(_) => Ok(()),
        // A hub that has only configured UDP must start although another socket has that port number on TCP.
        Err(error) if config.listen_agents_tcp == AgentsTcp::LikeUdp => {
            tracing::warn!(
                error = format!("{:#}", anyhow::Error::from(error)),
                "agents cannot fall back to TCP; set listen_agents_tcp to a free address, or to \"off\""
            );
            Ok(())
        }
        Err(error) => Err(error).with_context(|| format!("cannot listen on {address}/tcp (listen_agents_tcp)")),
    }
}

fn bind_plain(config: &Config) -> anyhow::Result<Option<PlainListener>> {
    let Some(address) = config.api.listen_http else { return Ok(None) };
    let listener = PlainListener::bind(address, &HttpsLimits::default())
        .with_context(|| format!("cannot listen for plain HTTP on {address}/tcp (listen_http)"))?;
    tracing::info!(%address, "serving the API without TLS");
    if config.api.trusted_proxies.is_empty() {
        tracing::warn!("listen_http is set without trusted_proxies: the audit log will show the proxy's address");
    }
    Ok(Some(listener))
}

fn names(config: &Config) -> Vec<String> {
    let mut names = ["localhost", "127.0.0.1", "::1", OWN_SERVER_NAME].map(str::to_owned).to_vec();
    names.extend(config.advertise.iter().chain(&config.api.advertise).filter_map(|address| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    }));
    let listening = config.listen_api.ip();
    if !listening.is_unspecified() {
        names.push(listening.to_string());
    }
    names.sort();
    names.dedup();
    names
}

/// Derives the key for QUIC stateless resets from the random cluster and store IDs. It survives a restart, so agents
/// detect a restarted hub with their next packet.
fn restart_key(identity: &Identity) -> RestartKey {
    let secret = [identity.cluster.as_bytes().as_slice(), identity.store.as_bytes()].concat();
    RestartKey::new(blake3::derive_key("windlass 2026 agent listener stateless reset", &secret))
}

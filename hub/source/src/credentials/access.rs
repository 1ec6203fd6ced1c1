//! Connection settings of a repository: TLS, proxy, SSH keys, GitHub App and Git LFS.

use std::{collections::BTreeMap, fmt, sync::Arc};

use windlass_generate::provider::GithubApp;
use windlass_outgoing::{Connection, PrivateHosts, Trust, Url};

use crate::{CloudIdentity, TlsOptions};

/// The connection settings of one repository, from its Secret and Argo CD's ConfigMaps. Unset strings are empty.
/// `Debug` prints no fields, because some are secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The TLS settings. `is_unverified` also disables SSH host key verification.
    pub tls: TlsOptions,
    /// CA certificates (PEM) that are trusted for this server in addition to the system's.
    pub roots: Arc<str>,
    /// The added CA certificates of all hosts, for token services and redirects.
    pub host_roots: Arc<BTreeMap<String, Arc<str>>>,
    /// A proxy URL that overrides the proxy from the environment. It can contain a password.
    pub proxy: String,
    pub no_proxy: String,
    pub ssh_key: Arc<str>,
    pub known_hosts: Arc<str>,
    pub installation: Option<Arc<Installation>>,
    pub service_account: Option<Arc<ServiceAccount>>,
    /// The cloud identity of the hub that replaces the repository's own credentials.
    pub identity: Option<CloudIdentity>,
    /// Whether Git LFS is enabled. If so, reading an LFS pointer file returns the content that it points to.
    pub has_lfs: bool,
    /// Whether an administrator has chosen the server, so that a proxy may resolve its name even without verified TLS.
    pub is_host_trusted: bool,
    /// The only hosts that may have a private address. It is set from the repository's [`Scope`](crate::Scope).
    pub private_hosts: Option<PrivateHosts>,
}

/// A GitHub App installation that is used to authenticate to a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installation {
    pub app: GithubApp,
    /// The installation ID. If it is empty, it is looked up through GitHub's API.
    pub id: String,
    /// The base URL of GitHub's API.
    pub api: String,
}

/// A repository's own account at a cloud provider, whose secret is exchanged for a token.
#[derive(Clone, PartialEq, Eq)]
pub enum ServiceAccount {
    /// The JSON key of a Google service account.
    Google(String),
    Azure(ServicePrincipal),
}

/// A service principal in Microsoft Entra ID.
#[derive(Clone, PartialEq, Eq)]
pub struct ServicePrincipal {
    pub tenant_id: String,
    pub client_id: String,
    pub client_secret: String,
    /// The URL of Entra ID. It is empty for Azure's public cloud.
    pub authority: String,
}

impl fmt::Debug for ServiceAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceAccount").finish_non_exhaustive()
    }
}

impl fmt::Debug for ServicePrincipal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServicePrincipal").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

impl Access {
    /// Returns the settings for connections to the repository's own server.
    pub(crate) fn connection(&self) -> Result<Connection, String> {
        let trust = match (self.tls.is_unverified, self.roots.is_empty()) {
            (true, _) => Trust::Unverified,
            (false, true) => Trust::System,
            (false, false) => Trust::Also(Arc::clone(&self.roots)),
        };
        let proxy = self.proxy_url()?.map(|url| (url, self.no_proxy.clone()));
        let (certificate, is_host_trusted) = (self.tls.certificate.clone(), self.is_host_trusted);
        let private_hosts = self.private_hosts.clone();
        Ok(Connection { trust, certificate, proxy, is_host_trusted, private_hosts, ..Connection::default() })
    }

    pub(crate) fn proxy_url(&self) -> Result<Option<Url>, String> {
        if self.proxy.is_empty() {
            return Ok(None);
        }
        let scheme = if self.proxy.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{}", self.proxy)).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
        url.map(Some).ok_or_else(|| "the repository's proxy must be an http:// or https:// URL".to_owned())
    }

    /// Returns a hash of all settings. It is part of cache keys, so that access granted with one set of keys is never
    /// reused for another.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let Self {
            tls,
            roots,
            host_roots,
            proxy,
            no_proxy,
            ssh_key,
            known_hosts,
            installation,
            service_account,
            identity,
            has_lfs,
            is_host_trusted,
            private_hosts,
        } = self;
        let mut parts: Vec<&str> = vec![roots, proxy, no_proxy, ssh_key, known_hosts];
        parts.push(identity.map(CloudIdentity::field).unwrap_or_default());
        if let Some((certificate, key)) = &tls.certificate {
            parts.extend([certificate, key].map(String::as_str));
        }
        if let Some(Installation { app, id, api }) = installation.as_deref() {
            parts.extend([&app.id, &app.private_key, id, api].map(String::as_str));
        }
        match service_account.as_deref() {
            Some(ServiceAccount::Google(key)) => parts.extend(["google", key.as_str()]),
            Some(ServiceAccount::Azure(ServicePrincipal { tenant_id, client_id, client_secret, authority })) => {
                parts.push("azure");
                parts.extend([tenant_id, client_id, client_secret, authority].map(String::as_str));
            }
            None => {}
        }
        parts.extend(host_roots.iter().flat_map(|(host, roots)| [host.as_str(), roots]));
        if let Some(hosts) = private_hosts {
            parts.extend(["private hosts", hosts.as_str()]);
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(&[tls.is_unverified, *has_lfs, *is_host_trusted].map(u8::from));
        for part in parts {
            hasher.update(&part.len().to_le_bytes()).update(part.as_bytes());
        }
        hasher.finalize().into()
    }
}

//! How a repository's server is reached and believed, and what is shown to it besides a password.

use std::{fmt, sync::Arc};

use reqwest::Url;
use windlass_generate::provider::GithubApp;

use crate::TlsOptions;

/// What Secrets and ConfigMaps say of one repository. Texts are empty where nothing is said. `Debug` shows nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// `is_unverified` holds for the host key of ssh, too.
    pub tls: TlsOptions,
    /// Authorities that are trusted for this server beside those of the system (PEM).
    pub roots: Arc<str>,
    /// Instead of the environment's; may hold a password.
    pub proxy: String,
    pub no_proxy: String,
    pub ssh_key: Arc<str>,
    pub known_hosts: Arc<str>,
    pub installation: Option<Arc<Installation>>,
    /// Pointers of Git LFS read as what they point to.
    pub has_lfs: bool,
}

/// A GitHub App where it is installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Installation {
    pub app: GithubApp,
    /// GitHub is asked for it where it is empty.
    pub id: String,
    /// URL of GitHub's API.
    pub api: String,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

impl Access {
    /// For servers that the repository's own sends to: the same way there, and nothing else.
    pub(crate) fn for_others(&self) -> Self {
        Self { proxy: self.proxy.clone(), no_proxy: self.no_proxy.clone(), ..Self::default() }
    }

    pub(crate) fn proxy_url(&self) -> Result<Option<Url>, String> {
        if self.proxy.is_empty() {
            return Ok(None);
        }
        let scheme = if self.proxy.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{}", self.proxy)).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
        url.map(Some).ok_or_else(|| "its proxy must be a URL with http:// or https://".to_owned())
    }

    /// Of all that it says: what one was let in with must not open a mirror to another.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let Self { tls, roots, proxy, no_proxy, ssh_key, known_hosts, installation, has_lfs } = self;
        let mut parts: Vec<&str> = vec![roots, proxy, no_proxy, ssh_key, known_hosts];
        if let Some((certificate, key)) = &tls.certificate {
            parts.extend([certificate, key].map(String::as_str));
        }
        if let Some(Installation { app, id, api }) = installation.as_deref() {
            parts.extend([&app.id, &app.private_key, id, api].map(String::as_str));
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(&[tls.is_unverified, *has_lfs].map(u8::from));
        for part in parts {
            hasher.update(&part.len().to_le_bytes()).update(part.as_bytes());
        }
        hasher.finalize().into()
    }
}

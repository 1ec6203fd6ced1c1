//! Matches repository URLs against the URL of a credential Secret. Credentials are only sent to the server that their
//! Secret names, even if another URL looks similar. As in Argo CD, case is ignored.

use windlass_formats::percent;

/// A normalized repository URL or URL prefix, used to decide which credentials apply to a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialScope {
    scheme: String,
    host: String,
    /// The port, or `None` for the scheme's default port.
    port: Option<String>,
    path: Vec<String>,
}

impl CredentialScope {
    /// Parses the text that follows the scheme of a URL.
    pub(super) fn new(scheme: String, rest: &str) -> Option<Self> {
        let end = rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let server = authority.rsplit_once('@').map_or(authority, |(_, server)| server).to_ascii_lowercase();
        let default_port = match scheme.as_str() {
            "https" => "443",
            "http" => "80",
            "ssh" => "22",
            _ => return None,
        };
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host.to_owned(), Some(port)),
            _ => (server.clone(), None),
        };
        let port = port.filter(|port| !port.is_empty() && *port != default_port).map(str::to_owned);
        let path = path.split(['?', '#']).next().unwrap_or_default();
        let mut path: Vec<String> =
            path.split('/').map(|part| percent::decode(part).to_lowercase()).filter(|part| !part.is_empty()).collect();
        if host.is_empty() || path.iter().any(|part| part == "." || part == ".." || part.contains(['/', '\\'])) {
            return None;
        }
        if let Some(last) = path.last_mut()
            && let Some(name) = last.strip_suffix(".git")
        {
            *last = name.to_owned();
        }
        Some(Self { scheme, host, port, path })
    }

    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    #[must_use]
    pub fn is_ssh(&self) -> bool {
        self.scheme == "ssh"
    }

    /// Returns whether `repository` is on the same server and has exactly the same path.
    #[must_use]
    pub fn is(&self, repository: &Self) -> bool {
        self.is_same_server(repository) && self.path == repository.path
    }

    /// Returns whether `repository` is on the same server and at or below this path. Only whole path segments match.
    #[must_use]
    pub fn contains(&self, repository: &Self) -> bool {
        self.is_same_server(repository) && repository.path.starts_with(&self.path)
    }

    /// Returns the one URL that represents every spelling with this scope. It has no user and no default port.
    #[must_use]
    pub fn canonical_url(&self) -> String {
        let port = self.port.as_ref().map(|port| format!(":{port}")).unwrap_or_default();
        format!("{}://{}{port}/{}", self.scheme, self.host, self.path.join("/"))
    }

    /// Returns the number of path segments. Among matching credential templates, the one with the most segments wins.
    #[must_use]
    pub const fn depth(&self) -> usize {
        self.path.len()
    }

    fn is_same_server(&self, repository: &Self) -> bool {
        // Credentials for HTTP may also be sent over HTTPS, but not the reverse.
        let is_as_safe = self.scheme == repository.scheme || (self.scheme == "http" && repository.scheme == "https");
        is_as_safe && self.host == repository.host && self.port == repository.port
    }
}

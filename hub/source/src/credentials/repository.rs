//! A repository's URL and credentials. Parsing removes credentials from the URL, so that they cannot appear in a
//! message, file name or log line.

use std::{fmt, path::PathBuf};

use windlass_formats::percent;
use windlass_model::{
    repository_url::{RepositoryUrl, without_login},
    resource::ApplicationSource,
};
use windlass_outgoing::{PrivateHosts, Url, basic};

use crate::{Access, SourceError, network::ssh};

/// The description of the credentials in a URL's query, for error messages.
pub(crate) const SIGNED_URL: &str = "the signed URL";

/// The HTTP credentials for a repository. `Debug` never prints the password or token.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// HTTP basic authentication. GitHub, GitLab and Gitea accept a token as the password.
    Basic { username: String, password: String },
    /// A token. It is sent as a `Bearer` token first and, if the server rejects that, as the password of user
    /// `x-access-token`.
    Token(String),
}

/// A chart in a Helm repository or an OCI registry, with the settings for connecting to the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chart {
    /// The chart's name. It is empty for an OCI artifact, and when only the repository is checked.
    pub name: String,
    /// Whether the repository is an OCI registry. An `oci://` URL or a URL without a scheme implies this.
    pub is_oci: bool,
    /// Whether the OCI registry uses plain HTTP instead of HTTPS.
    pub is_plain: bool,
    /// Whether credentials are also sent to other servers that host the repository's archives (Helm's
    /// `passCredentials`).
    pub passes_credentials: bool,
    /// Whether the chart is always at `URL/name` in a registry, as a dependency is. Otherwise, an `oci://` URL may also
    /// be the chart's full address.
    pub is_below_url: bool,
    /// Whether the repository has `type: oci`. Its URL then names one repository in the registry, not a prefix of several.
    pub has_oci_type: bool,
    pub tls: TlsOptions,
}

/// The TLS settings of one repository.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// The client certificate and its private key, both in PEM format.
    pub certificate: Option<(String, String)>,
    /// Whether verification of the server's certificate is skipped.
    pub is_unverified: bool,
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { certificate, is_unverified } = self;
        f.debug_struct("TlsOptions")
            .field("has_certificate", &certificate.is_some())
            .field("is_unverified", is_unverified)
            .finish()
    }
}

/// Identifies the repository or chart that an Application source reads, and the scope of its credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub url: String,
    /// The chart's name. It is empty for Git repositories and OCI artifacts.
    pub chart: String,
    pub passes_credentials: bool,
    pub scope: Scope,
    /// Whether another chart or a kustomization refers to the chart, which affects its address and its credentials.
    pub is_dependency: bool,
}

/// The scope that decides which credentials may be used for a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// The project that has its own credential Secrets for the repository. It is empty if there is none.
    pub project: String,
    /// Whether the repository is not permitted by `sourceRepos`. Such a repository gets no shared credentials and must
    /// not be on the hub's own disk.
    pub is_unlisted: bool,
    /// The only hosts that may have a private address, if a tenant has chosen the repository or its options.
    pub private_hosts: Option<PrivateHosts>,
}

impl Origin {
    pub fn of(source: &ApplicationSource) -> Self {
        let pass = source.helm.as_ref().is_some_and(|helm| helm.0.get("passCredentials") == Some(&true.into()));
        let (url, chart) = (source.repo_url.clone(), source.chart.clone());
        Self { passes_credentials: pass && !chart.is_empty(), url, chart, ..Self::default() }
    }

    /// Returns whether the source is a Git repository, as opposed to a Helm chart or an OCI artifact.
    pub fn is_git(&self) -> bool {
        self.chart.is_empty() && !self.url.starts_with("oci://")
    }
}

/// A Git repository or Helm chart that an Application refers to, with its credentials and connection settings.
#[derive(Clone)]
pub struct Repository {
    /// An `https://`, `http://`, SSH or `file://` URL, or an absolute path. For a chart, this is the URL of its Helm
    /// repository. A `user:password@` part is used as [`Credentials::Basic`] unless `credentials` is set.
    pub url: String,
    /// The chart, if the source is a Helm chart or an OCI artifact. `None` for Git.
    pub chart: Option<Chart>,
    /// The HTTP credentials. They are sent only to the server in `url`.
    pub credentials: Option<Credentials>,
    pub access: Access,
    /// The URL under which the repository is registered, if the hub must connect to it instead of to `url`.
    pub registered_url: Option<String>,
    /// The project whose share of the hub's slots an operation uses. Equality ignores it, so that projects share a
    /// poller, which uses the share of its first subscriber.
    pub project: String,
    pub(crate) scope: Scope,
}

impl PartialEq for Repository {
    fn eq(&self, other: &Self) -> bool {
        let Self { url, chart, credentials, access, registered_url, scope, .. } = self;
        (url, chart, credentials, access, registered_url, scope)
            == (&other.url, &other.chart, &other.credentials, &other.access, &other.registered_url, &other.scope)
    }
}

impl Eq for Repository {}

impl Repository {
    /// Returns a repository without credentials.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            chart: None,
            credentials: None,
            access: Access::default(),
            registered_url: None,
            project: String::new(),
            scope: Scope::default(),
        }
    }

    /// Returns a repository that the project's `sourceRepos` does not permit. It is read without credentials and must
    /// not be on the hub's own disk.
    pub fn unlisted(url: impl Into<String>) -> Self {
        Self::new(url).within(Scope { is_unlisted: true, ..Scope::default() })
    }

    #[must_use]
    pub fn within(mut self, scope: Scope) -> Self {
        self.access.private_hosts.clone_from(&scope.private_hosts);
        Self { scope, ..self }
    }

    /// Marks the URL as a Helm repository and selects `chart` from it.
    #[must_use]
    pub fn with_chart(mut self, chart: Chart) -> Self {
        self.chart = Some(chart);
        self
    }

    /// Returns the key that identifies this repository or chart among the sources of Applications.
    pub fn origin(&self) -> Origin {
        let (chart, passes_credentials) = match &self.chart {
            Some(chart) => (chart.name.clone(), chart.passes_credentials),
            None => (String::new(), false),
        };
        let is_dependency = self.chart.as_ref().is_some_and(|chart| chart.is_below_url);
        Origin { url: self.url.clone(), chart, passes_credentials, scope: self.scope.clone(), is_dependency }
    }

    /// Sets the HTTP credentials.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    pub fn unverified(&self, reason: String) -> SourceError {
        SourceError::Unverified { repository: without_login(&self.url), reason }
    }

    pub(crate) fn parse(&self) -> Result<Remote, SourceError> {
        Remote::parse(self)
    }
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository")
            .field("url", &without_login(&self.url))
            .field("credentials", &self.credentials)
            .finish()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Basic { username, .. } => write!(f, "Basic {{ username: {username:?}, password: *** }}"),
            Self::Token(_) => f.write_str("Token(***)"),
        }
    }
}

impl Credentials {
    /// Returns the `Authorization` header values to try, in order.
    pub(crate) fn authorizations(&self) -> Vec<String> {
        match self {
            Self::Basic { username, password } => vec![basic(username, password)],
            Self::Token(token) => vec![format!("Bearer {token}"), basic("x-access-token", token)],
        }
    }

    /// Describes the credentials for error messages, without revealing the secret.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::Basic { username, .. } => format!("user {username:?}"),
            Self::Token(_) => "the token".to_owned(),
        }
    }
}

/// The location of a repository: a local path, an HTTP URL or an SSH address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RepositoryLocation {
    /// A directory on the hub's own disk.
    Local(PathBuf),
    /// An HTTP or HTTPS URL without a user or password. That of a Helm repository can have a query, which is a
    /// credential.
    Http(Url),
    Ssh(ssh::Address),
}

impl RepositoryLocation {
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Local(_) => "",
            Self::Http(url) => url.host_str().unwrap_or_default(),
            Self::Ssh(address) => &address.host,
        }
    }
}

/// A parsed [`Repository`], with the credentials separated from the location.
#[derive(Debug, Clone)]
pub(crate) struct Remote {
    pub(crate) location: RepositoryLocation,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) access: Access,
    /// The URL without a password or a query. It is shown in messages and determines the mirror's directory name.
    pub(crate) label: String,
    pub(crate) chart: Option<Chart>,
    /// The project whose share of the hub's slots an operation uses.
    pub(crate) project: String,
    /// Whether `credentials` is only the user name in the URL. That name may be a token, or mean nothing to the server.
    is_bare_user: bool,
}

/// A hash of a repository's credentials and connection settings. It distinguishes tenants that use the same URL,
/// without storing their secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint([u8; 32]);

impl AsRef<[u8]> for Fingerprint {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Remote {
    /// The maximum length of a URL. Servers and proxies reject longer ones.
    const MAX_URL: usize = 4096;

    /// Returns the `Authorization` values to try for a download, in order. `None` is an anonymous request.
    pub(crate) fn authorizations(&self, credentials: Option<&Credentials>) -> Vec<Option<String>> {
        let anonymous = (credentials.is_none() || self.is_bare_user).then_some(None);
        credentials.into_iter().flat_map(Credentials::authorizations).map(Some).chain(anonymous).collect()
    }

    /// Returns the same values as [`Self::authorizations`], but with the anonymous request first, as Git sends them.
    pub(crate) fn git_authorizations(&self, credentials: Option<&Credentials>) -> Vec<Option<String>> {
        let mut all = self.authorizations(credentials);
        all.sort_by_key(Option::is_some);
        all
    }

    /// Describes the credentials or the signature for error messages. Returns `None` if requests are anonymous.
    pub(crate) fn subject(&self) -> Option<String> {
        let is_signed = matches!(&self.location, RepositoryLocation::Http(url) if url.query().is_some());
        self.credentials.as_ref().map(Credentials::subject).or_else(|| is_signed.then(|| SIGNED_URL.to_owned()))
    }

    fn parse(repository: &Repository) -> Result<Self, SourceError> {
        let mut remote = Self {
            access: repository.access.clone(),
            project: repository.project.clone(),
            ..Self::locate(repository)?
        };
        if let Some(chart) = remote.chart.as_ref().filter(|chart| chart.tls != TlsOptions::default()) {
            remote.access.tls = chart.tls.clone();
        }
        // A user name in the URL must not replace the token of a cloud identity with an anonymous request.
        remote.is_bare_user &= remote.access.identity.is_none() && remote.access.service_account.is_none();
        if repository.scope.is_unlisted && matches!(remote.location, RepositoryLocation::Local(_)) {
            let reason = "it is on the hub's own disk, and the project does not permit it in sourceRepos".to_owned();
            return Err(SourceError::Url { repository: remote.label, reason });
        }
        Ok(remote)
    }

    fn locate(repository: &Repository) -> Result<Self, SourceError> {
        let url = repository.registered_url.as_deref().unwrap_or(&repository.url).trim();
        let refuse = |reason: &str| SourceError::Url { repository: without_login(url), reason: reason.to_owned() };
        if url.is_empty() {
            return Err(refuse("the URL is empty"));
        }
        if url.len() > Self::MAX_URL || url.chars().any(char::is_control) {
            return Err(refuse("the URL is too long or contains control characters"));
        }
        if let Some(chart) = &repository.chart {
            return Self::charts(url, chart, repository.credentials.clone(), refuse);
        }
        if url.starts_with('/') {
            return Self::local(url, PathBuf::from(url), refuse);
        }
        if let Some(url) = RepositoryUrl::new(url).with_ssh_colon() {
            return Self::ssh(&url, refuse);
        }
        let Some((scheme, rest)) = url.split_once("://") else {
            // `git@host:path` is the scp-like form of an SSH URL.
            return match url.split_once(':') {
                Some((host, _)) if !host.contains('/') => Self::ssh(url, refuse),
                _ => Err(refuse("the repository address is neither a URL nor an absolute path")),
            };
        };
        match scheme.to_ascii_lowercase().as_str() {
            "file" => {
                let path = rest.strip_prefix("localhost").unwrap_or(rest);
                Self::local(url, PathBuf::from(percent::decode(path)), refuse)
            }
            "http" | "https" => Self::http(url, repository.credentials.clone(), refuse),
            "ssh" | "git+ssh" => Self::ssh(url, refuse),
            other => Err(refuse(&format!(
                "the scheme {other:?} is not supported; use https://, http://, ssh://, file:// or an absolute path"
            ))),
        }
    }

    fn ssh(url: &str, refuse: impl Fn(&str) -> SourceError) -> Result<Self, SourceError> {
        let place = RepositoryLocation::Ssh(ssh::Address::parse(url).map_err(refuse)?);
        // The label keeps the user name, because a relative path resolves in that user's home directory.
        Ok(Self {
            location: place,
            credentials: None,
            access: Access::default(),
            label: url.to_owned(),
            chart: None,
            project: String::new(),
            is_bare_user: false,
        })
    }

    fn local(url: &str, path: PathBuf, refuse: impl Fn(&str) -> SourceError) -> Result<Self, SourceError> {
        if !path.is_absolute() {
            return Err(refuse("the path of a local repository must be absolute"));
        }
        Ok(Self {
            location: RepositoryLocation::Local(path),
            credentials: None,
            access: Access::default(),
            label: without_login(url),
            chart: None,
            project: String::new(),
            is_bare_user: false,
        })
    }

    /// Parses the URL of a Helm repository, which is either a web server with an `index.yaml` or a path in an OCI
    /// registry.
    fn charts(
        url: &str,
        chart: &Chart,
        credentials: Option<Credentials>,
        refuse: impl Fn(&str) -> SourceError,
    ) -> Result<Self, SourceError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("oci", url));
        let scheme = scheme.to_ascii_lowercase();
        let is_oci = match scheme.as_str() {
            "oci" => true,
            "http" | "https" => chart.is_oci,
            other => {
                let reason =
                    format!("a Helm repository URL must start with https://, http:// or oci://, not {other}://");
                return Err(refuse(&reason));
            }
        };
        let chart =
            Some(Chart { is_oci, is_below_url: chart.is_below_url || !url.starts_with("oci://"), ..chart.clone() });
        if !is_oci {
            let (base, query) = url.split_once('?').filter(|_| !url.contains('#')).unzip();
            let mut remote = Self { chart, ..Self::http(base.unwrap_or(url), credentials, refuse)? };
            if let RepositoryLocation::Http(location) = &mut remote.location {
                location.set_query(query);
            }
            return Ok(remote);
        }
        // The name continues the URL, so it must not lead out of the path that the credentials belong to.
        let is_detour =
            |name: &str| name.contains("..") || name.contains(|c: char| c.is_control() || "%\\".contains(c));
        if chart.as_ref().is_some_and(|chart| is_detour(&chart.name)) {
            return Err(refuse("the name of a chart in a registry must not contain \"..\", % or a backslash"));
        }
        let scheme =
            if chart.as_ref().is_some_and(|chart| chart.is_plain) || scheme == "http" { "http" } else { "https" };
        let registry = Self::http(&format!("{scheme}://{rest}"), credentials, refuse)?;
        let label = registry.label.split_once("://").map(|(_, rest)| format!("oci://{rest}")).unwrap_or_default();
        Ok(Self { chart, label, ..registry })
    }

    fn http(
        url: &str,
        credentials: Option<Credentials>,
        refuse: impl Fn(&str) -> SourceError,
    ) -> Result<Self, SourceError> {
        let mut parsed = Url::parse(url).map_err(|error| refuse(&error.to_string()))?;
        if parsed.host_str().is_none_or(str::is_empty) {
            return Err(refuse("the URL has no host"));
        }
        if parsed.query().is_some() || parsed.fragment().is_some() {
            return Err(refuse("the URL must have no fragment (#), and no query (?) unless it is a Helm repository's"));
        }
        let embedded = match (parsed.username(), parsed.password()) {
            ("", None) => None,
            (token, None) => Some(Credentials::Token(percent::decode(token))),
            (username, Some(password)) => {
                Some(Credentials::Basic { username: percent::decode(username), password: percent::decode(password) })
            }
        };
        parsed.set_username("").and_then(|()| parsed.set_password(None)).map_err(|()| refuse("the URL has no host"))?;
        let label = parsed.as_str().trim_end_matches('/').to_owned();
        Ok(Self {
            location: RepositoryLocation::Http(parsed),
            is_bare_user: credentials.is_none() && matches!(embedded, Some(Credentials::Token(_))),
            credentials: credentials.or(embedded),
            access: Access::default(),
            label,
            chart: None,
            project: String::new(),
        })
    }

    /// Returns the name of the mirror's directory, which depends on the URL and the proxy but not on the credentials.
    ///
    /// Charts have no mirror on disk. For them, the name groups the pollers that share a listing: all charts of one
    /// index, or all versions of one chart in a registry.
    pub(crate) fn directory(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.label.as_bytes());
        // A proxy can route the same host name to another server. Credentials that only this other server accepts must
        // not give access to the real server's mirror.
        if !self.access.proxy.is_empty() {
            hasher.update(b"\nproxy\n").update(self.access.proxy.as_bytes());
        }
        if let Some(chart) = &self.chart {
            hasher.update(b"\ncharts\n");
            hasher.update(if chart.is_oci { chart.name.as_bytes() } else { b"" });
        }
        hasher.finalize().to_hex().chars().take(32).collect()
    }

    /// Returns a hash of the credentials and connection settings. It is never stored, but the names of cached chart
    /// archives are derived from it.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.access.digest());
        for part in self.credentials.iter().flat_map(Credentials::authorizations) {
            hasher.update(part.as_bytes());
            hasher.update(&[0]);
        }
        if let RepositoryLocation::Http(url) = &self.location {
            hasher.update(url.query().unwrap_or_default().as_bytes()).update(&[0]);
        }
        if let Some(Chart { tls, passes_credentials, is_oci, is_plain, is_below_url, .. }) = &self.chart {
            let (certificate, key) = tls.certificate.as_ref().map_or(("", ""), |(certificate, key)| (certificate, key));
            for part in [certificate, key] {
                hasher.update(part.as_bytes());
                hasher.update(&[0]);
            }
            hasher.update(
                &[passes_credentials, &tls.is_unverified, is_oci, is_plain, is_below_url].map(|flag| u8::from(*flag)),
            );
        }
        Fingerprint(*hasher.finalize().as_bytes())
    }
}

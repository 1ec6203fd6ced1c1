//! A repository's URL and credentials. Parsing takes the credentials out of the URL, so that no message, file name or
//! log line can carry them.

use std::{fmt, path::PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use windlass_protocol::{percent, resource::ApplicationSource};

use crate::{Access, SourceError, network::ssh};

/// What a server asks for. `Debug` never shows a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// HTTP basic authentication. GitHub, GitLab and Gitea take a token as the password.
    Basic { username: String, password: String },
    /// A token, sent as `Bearer` and, if the server refuses that, as the password of `x-access-token`.
    Token(String),
}

/// A Helm repository's chart, and how its server is to be asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chart {
    /// Empty where only the repository matters, and for an OCI artifact.
    pub name: String,
    /// It is in an OCI registry; `oci://` and a URL without a scheme say so as well.
    pub is_oci: bool,
    /// The registry speaks http.
    pub is_plain: bool,
    /// Credentials go to other servers, too, if the repository names them for its archives.
    pub passes_credentials: bool,
    pub tls: TlsOptions,
}

/// What differs from how every server is asked.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Of the client, with its key, both as PEM.
    pub certificate: Option<(String, String)>,
    /// The server's certificate is not looked at.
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

/// What an Application's source says about the place of its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub url: String,
    /// Empty for Git and for OCI artifacts.
    pub chart: String,
    pub passes_credentials: bool,
    pub scope: Scope,
}

/// Whose credentials a repository is read with.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// The project that has Secrets of its own for it, if any.
    pub project: String,
    /// No `sourceRepos` list it: it gets no common credentials, and may be anywhere but on the hub's own disk.
    pub is_unlisted: bool,
}

impl Origin {
    pub fn of(source: &ApplicationSource) -> Self {
        let pass = source.helm.as_ref().is_some_and(|helm| helm.0.get("passCredentials") == Some(&true.into()));
        let (url, chart) = (source.repo_url.clone(), source.chart.clone());
        Self { passes_credentials: pass && !chart.is_empty(), url, chart, scope: Scope::default() }
    }

    /// Whether it is neither a chart nor an OCI artifact.
    pub fn is_git(&self) -> bool {
        self.chart.is_empty() && !self.url.starts_with("oci://")
    }
}

/// A Git repository or a chart as an Application names it.
#[derive(Clone, PartialEq, Eq)]
pub struct Repository {
    /// `https://`, `http://`, ssh, `file://` or an absolute path; of a chart, that of its repository. May hold `user:password@`, which
    /// counts as [`Credentials::Basic`] unless `credentials` is set.
    pub url: String,
    /// Set for a chart of a Helm repository.
    pub chart: Option<Chart>,
    /// Sent only to the server that the URL names.
    pub credentials: Option<Credentials>,
    pub access: Access,
    pub(crate) scope: Scope,
}

impl Repository {
    /// A repository that needs no credentials.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), chart: None, credentials: None, access: Access::default(), scope: Scope::default() }
    }

    /// One that a project names without permitting it: what everybody can read, and nothing of the hub's own disk.
    pub fn foreign(url: impl Into<String>) -> Self {
        Self::new(url).within(Scope { is_unlisted: true, ..Scope::default() })
    }

    #[must_use]
    pub fn within(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }

    /// A chart of the Helm repository at this URL.
    #[must_use]
    pub fn with_chart(mut self, chart: Chart) -> Self {
        self.chart = Some(chart);
        self
    }

    /// What tells it apart from others that Applications name.
    pub fn origin(&self) -> Origin {
        let (chart, passes_credentials) = match &self.chart {
            Some(chart) => (chart.name.clone(), chart.passes_credentials),
            None => (String::new(), false),
        };
        Origin { url: self.url.clone(), chart, passes_credentials, scope: self.scope.clone() }
    }

    /// The same repository with credentials.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    pub fn unverified(&self, reason: String) -> SourceError {
        SourceError::Unverified { repository: redact(&self.url), reason }
    }

    pub(crate) fn parse(&self) -> Result<Remote, SourceError> {
        Remote::parse(self)
    }
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").field("url", &redact(&self.url)).field("credentials", &self.credentials).finish()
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
    /// The `Authorization` values to try, in order.
    pub(crate) fn authorizations(&self) -> Vec<String> {
        let basic = |user: &str, password: &str| format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        match self {
            Self::Basic { username, password } => vec![basic(username, password)],
            Self::Token(token) => vec![format!("Bearer {token}"), basic("x-access-token", token)],
        }
    }

    /// Who the credentials speak for, for messages.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::Basic { username, .. } => format!("user {username:?}"),
            Self::Token(_) => "the token".to_owned(),
        }
    }
}

/// Where a repository is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    /// A directory of this machine.
    Local(PathBuf),
    /// A server; the URL carries no credentials.
    Http(reqwest::Url),
    Ssh(ssh::Address),
}

impl Place {
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Local(_) => "",
            Self::Http(url) => url.host_str().unwrap_or_default(),
            Self::Ssh(address) => &address.host,
        }
    }
}

/// A parsed repository: place and credentials apart.
#[derive(Debug, Clone)]
pub(crate) struct Remote {
    pub(crate) place: Place,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) access: Access,
    /// The URL for messages and for naming the mirror.
    pub(crate) label: String,
    pub(crate) chart: Option<Chart>,
}

/// Tells apart the credentials of two tenants that name one URL, without keeping them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint([u8; 32]);

impl Remote {
    /// Longest URL accepted; servers and proxies refuse longer ones.
    const MAX_URL: usize = 4096;

    fn parse(repository: &Repository) -> Result<Self, SourceError> {
        let mut remote = Self { access: repository.access.clone(), ..Self::locate(repository)? };
        if let Some(chart) = remote.chart.as_ref().filter(|chart| chart.tls != TlsOptions::default()) {
            remote.access.tls = chart.tls.clone();
        }
        if repository.scope.is_unlisted && matches!(remote.place, Place::Local(_)) {
            let reason = "it is on the hub's own disk, and the project does not permit it (sourceRepos)".to_owned();
            return Err(SourceError::Url { repository: remote.label, reason });
        }
        Ok(remote)
    }

    fn locate(repository: &Repository) -> Result<Self, SourceError> {
        let url = repository.url.trim();
        let refuse = |reason: &str| SourceError::Url { repository: redact(url), reason: reason.to_owned() };
        if url.is_empty() {
            return Err(refuse("the URL is empty"));
        }
        if url.len() > Self::MAX_URL || url.chars().any(char::is_control) {
            return Err(refuse("the URL is too long or holds control characters"));
        }
        if let Some(chart) = &repository.chart {
            return Self::charts(url, chart, repository.credentials.clone(), refuse);
        }
        if url.starts_with('/') {
            return Self::local(url, PathBuf::from(url), refuse);
        }
        let Some((scheme, rest)) = url.split_once("://") else {
            // `git@host:path`, the short form of ssh.
            return match url.split_once(':') {
                Some((host, _)) if !host.contains('/') => Self::ssh(url, refuse),
                _ => Err(refuse("it is neither a URL nor an absolute path")),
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
        let place = Place::Ssh(ssh::Address::parse(url).map_err(refuse)?);
        // With its user: the same path is another repository in another home.
        Ok(Self { place, credentials: None, access: Access::default(), label: url.to_owned(), chart: None })
    }

    fn local(url: &str, path: PathBuf, refuse: impl Fn(&str) -> SourceError) -> Result<Self, SourceError> {
        if !path.is_absolute() {
            return Err(refuse("the path of a local repository must be absolute"));
        }
        Ok(Self {
            place: Place::Local(path),
            credentials: None,
            access: Access::default(),
            label: redact(url),
            chart: None,
        })
    }

    /// A Helm repository: a web server with an index, or a part of an OCI registry.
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
                let reason = format!("charts come from https://, http:// and oci://, not from {other}://");
                return Err(refuse(&reason));
            }
        };
        let chart = Some(Chart { is_oci, ..chart.clone() });
        if !is_oci {
            return Ok(Self { chart, ..Self::http(url, credentials, refuse)? });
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
        let mut parsed = reqwest::Url::parse(url).map_err(|error| refuse(&error.to_string()))?;
        if parsed.host_str().is_none_or(str::is_empty) {
            return Err(refuse("the URL names no host"));
        }
        if parsed.query().is_some() || parsed.fragment().is_some() {
            return Err(refuse("the URL of a repository has no query and no fragment"));
        }
        let embedded = match (parsed.username(), parsed.password()) {
            ("", None) => None,
            (token, None) => Some(Credentials::Token(percent::decode(token))),
            (username, Some(password)) => {
                Some(Credentials::Basic { username: percent::decode(username), password: percent::decode(password) })
            }
        };
        parsed
            .set_username("")
            .and_then(|()| parsed.set_password(None))
            .map_err(|()| refuse("the URL names no host"))?;
        let label = parsed.as_str().trim_end_matches('/').to_owned();
        Ok(Self {
            place: Place::Http(parsed),
            credentials: credentials.or(embedded),
            access: Access::default(),
            label,
            chart: None,
        })
    }

    /// The mirror's directory name: one per URL and proxy, whatever the credentials. Charts have none on the disk: those of one index, or the
    /// versions of one chart in a registry, are listed together.
    pub(crate) fn directory(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.label.as_bytes());
        // A proxy may lead to another server of the same name, and what that lets in must not read what the real one gave.
        if !self.access.proxy.is_empty() {
            hasher.update(b"\nproxy\n").update(self.access.proxy.as_bytes());
        }
        if let Some(chart) = &self.chart {
            hasher.update(b"\ncharts\n");
            hasher.update(if chart.is_oci { chart.name.as_bytes() } else { b"" });
        }
        hasher.finalize().to_hex().chars().take(32).collect()
    }

    /// Identifies the credentials, and how the server is asked, in memory; never stored.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.access.digest());
        for part in self.credentials.iter().flat_map(Credentials::authorizations) {
            hasher.update(part.as_bytes());
            hasher.update(&[0]);
        }
        if let Some(Chart { tls, passes_credentials, is_oci, is_plain, .. }) = &self.chart {
            let (certificate, key) = tls.certificate.as_ref().map_or(("", ""), |(certificate, key)| (certificate, key));
            for part in [certificate, key] {
                hasher.update(part.as_bytes());
                hasher.update(&[0]);
            }
            hasher.update(&[passes_credentials, &tls.is_unverified, is_oci, is_plain].map(|flag| u8::from(*flag)));
        }
        Fingerprint(*hasher.finalize().as_bytes())
    }
}

/// The form in which two spellings of one repository are equal: no scheme, user, port 22/80/443, `.git` or trailing
/// slash; the host in lower case. As Argo CD matches webhooks, so `git@GitHub.com:a/b.git` equals
/// `https://github.com/a/b`.
pub fn normalize_url(url: &str) -> String {
    let url = url.trim();
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest.to_owned()),
        // `git@host:path` is `ssh://git@host/path`.
        None => match url.split_once(':') {
            Some((host, path)) if !host.contains('/') && !host.is_empty() => {
                ("ssh".to_owned(), format!("{host}/{}", path.trim_start_matches('/')))
            }
            _ => ("file".to_owned(), url.to_owned()),
        },
    };
    let trim = |text: &str| {
        let text = text.trim_end_matches('/');
        text.strip_suffix(".git").unwrap_or(text).trim_end_matches('/').to_owned()
    };
    if scheme == "file" {
        return trim(&percent::decode(&rest));
    }
    let (authority, path) = rest.split_once('/').unwrap_or((&rest, ""));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let host = host.to_ascii_lowercase();
    let host = [":443", ":80", ":22"].iter().find_map(|port| host.strip_suffix(port)).unwrap_or(&host);
    trim(&format!("{host}/{path}"))
}

/// The URL without what stands before `@` in its authority. Works on text that is no valid URL too.
pub(crate) fn redact(url: &str) -> String {
    let start = url.find("://").map_or(0, |at| at + 3);
    let (head, rest) = url.split_at(start);
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    // A password may itself hold a slash in a malformed URL; cut at the last `@` of the whole text then.
    let cut = match rest.get(..end).and_then(|authority| authority.rfind('@')) {
        Some(at) => Some(at),
        None if start > 0 => rest.rfind('@').filter(|at| rest.get(..*at).is_some_and(|text| text.contains(':'))),
        None => None,
    };
    match cut.and_then(|at| rest.get(at + 1..)) {
        Some(rest) => format!("{head}{rest}"),
        None => url.to_owned(),
    }
}

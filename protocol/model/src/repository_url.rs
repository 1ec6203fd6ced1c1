//! Repository URLs, and the ways in which two of them can name the same repository.
//!
//! No single comparison fits every use. A wrong match is harmless for a webhook, but it would leak a password or permit
//! a forbidden source. Choose the comparison by the cost of a wrong match:
//!
//! | comparison | used for | equates HTTPS and SSH |
//! |---|---|---|
//! | [`location`](RepositoryUrl::location) | webhooks, postponed pruning | yes |
//! | [`is_same_repository`](RepositoryUrl::is_same_repository) | the sources that a change plan or a promotion affects | yes |
//! | [`identity`](RepositoryUrl::identity) | dependencies, the inputs that a change plan may read | on the same host and port |
//! | [`normalized`](RepositoryUrl::normalized) | project permissions, and the names in stored records | no |
//! | [`credential_scope`](RepositoryUrl::credential_scope) | choosing credentials | no |
//! | [`is_same_entry`](RepositoryUrl::is_same_entry) | finding the entry that a command or API request names | no |
//! | [`is_same_place`](RepositoryUrl::is_same_place) | the same, if the URL may lack its login or have a new one | no |
//! | [`spelling`](RepositoryUrl::spelling) | dependencies on any kind of source | no |

mod credential_scope;
mod location;
mod masking;
#[cfg(test)]
mod tests;
mod unmasking;

use windlass_formats::percent;

pub(crate) use self::masking::{login_of, user_name};
pub use self::{
    credential_scope::CredentialScope,
    masking::{
        MASKED_QUERY, UrlSecrets, has_masked_password, is_signed_url, mask_passwords, mask_urls, without_login,
        without_password,
    },
    unmasking::{UnknownPassword, restore_passwords},
};

/// The URL of a Git, Helm or OCI repository, as a user wrote it.
///
/// It does not implement `PartialEq`, so that every caller names its comparison. `Debug` omits the URL, which can
/// contain a password.
#[derive(Clone, Copy)]
pub struct RepositoryUrl<'a>(&'a str);

impl std::fmt::Debug for RepositoryUrl<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RepositoryUrl").finish_non_exhaustive()
    }
}

impl<'a> RepositoryUrl<'a> {
    #[must_use]
    pub const fn new(url: &'a str) -> Self {
        Self(url)
    }

    /// Returns the host and path, which are equal for every protocol and user. Never use it to grant access.
    ///
    /// For example, `git@GitHub.com:a/b.git` equals `https://github.com/a/b`. The ports 22, 80
    /// and 443, `.git` and trailing slashes are removed, and all but a local path is converted to lower case.
    /// `State::apply` calls this, so a different result needs a new state version.
    #[must_use]
    pub fn identity(self) -> String {
        let scp = self.with_ssh_colon();
        let url = scp.as_deref().unwrap_or(self.0).trim();
        let (scheme, rest) = split_scheme(url).unwrap_or_else(|| ("file".to_owned(), url.to_owned()));
        let trim = |text: &str| without_suffixes(text).trim_end_matches('/').to_owned();
        if scheme == "file" {
            return trim(&percent::decode(&rest));
        }
        let (authority, path) = rest.split_once('/').unwrap_or((&rest, ""));
        let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        let host = [":443", ":80", ":22"].iter().find_map(|port| host.strip_suffix(port)).unwrap_or(host);
        let path = if url.contains("://") { path } else { path.trim_start_matches('/') };
        trim(&format!("{host}/{path}").to_lowercase())
    }

    /// Returns the [`identity`](Self::identity) without the parts in which providers distinguish SSH from HTTPS: the
    /// port, the host prefixes `ssh.` and `altssh.`, and the paths of Azure DevOps and Bitbucket Data Center. Equal
    /// identities have equal locations. Never use it to grant access.
    #[must_use]
    pub fn location(self) -> String {
        location::of_identity(&self.identity())
    }

    /// Returns whether two URLs have the same [`location`](Self::location), and are not two HTTP servers on different
    /// ports of one host. Never use it to grant access.
    #[must_use]
    pub fn is_same_repository(self, other: RepositoryUrl<'_>) -> bool {
        let (own, others) = (self.identity(), other.identity());
        let is_ssh = |url: RepositoryUrl<'_>| url.credential_scope().is_some_and(|scope| scope.is_ssh());
        let has_same_port = location::split_identity(&own).1 == location::split_identity(&others).1;
        location::of_identity(&own) == location::of_identity(&others)
            && (has_same_port || is_ssh(self) || is_ssh(other))
    }

    /// Returns the URL as Argo CD's `NormalizeGitURL` does: lower case, no `.git` suffix, and one form for
    /// `git@host:path` and `ssh://git@host/path`. The result is stored and decides permissions, so it must not change.
    #[must_use]
    pub fn normalized(self) -> String {
        let url = self.0.trim().to_lowercase();
        let url = url.strip_suffix(".git").unwrap_or(&url);
        let (is_explicit, rest) = match url.strip_prefix("ssh://") {
            Some(rest) => (true, rest),
            None => (false, url),
        };
        // `user@host:path`: one `@`, and neither `/` nor `:` before it.
        let is_ssh = rest.split_once('@').is_some_and(|(user, host)| !user.contains(['/', ':']) && !host.contains('@'));
        if is_ssh && !is_explicit { rest.replacen(':', "/", 1) } else { rest.to_owned() }
    }

    /// Returns the server and path of a Git URL, for choosing credentials. Returns `None` if the URL has no host, an
    /// unsupported scheme, or a path that could escape its prefix (such as `..`).
    #[must_use]
    pub fn credential_scope(self) -> Option<CredentialScope> {
        let scp = self.with_ssh_colon();
        let (scheme, rest) = split_scheme(scp.as_deref().unwrap_or(self.0).trim())?;
        CredentialScope::new(scheme.replace("git+ssh", "ssh"), &rest)
    }

    /// Returns the [`credential_scope`](Self::credential_scope) of a Helm repository. An OCI registry, whose URL has no
    /// scheme or `oci://`, is treated as HTTPS.
    #[must_use]
    pub fn chart_credential_scope(self) -> Option<CredentialScope> {
        let url = self.0.trim();
        let registry = match url.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("oci") => rest,
            Some(_) => return self.credential_scope(),
            None => url,
        };
        CredentialScope::new("https".to_owned(), registry)
    }

    /// Returns whether two URLs name the same registered repository or credential template. Surrounding spaces,
    /// trailing slashes, `.git` and a [`query`](Self::query) are ignored. As in Argo CD, so is case, except in a path
    /// on the hub's disk.
    #[must_use]
    pub fn is_same_entry(self, other: RepositoryUrl<'_>) -> bool {
        let key = |url: &str| {
            let url = without_suffixes(split_query(url).0);
            let is_local = url.split_once("://").map_or(url, |(_, rest)| rest).starts_with('/');
            if is_local { url.to_owned() } else { url.to_lowercase() }
        };
        key(self.0) == key(other.0)
    }

    /// Returns whether two URLs are the [same entry](Self::is_same_entry) apart from their credentials. A result that
    /// depended on those would confirm a guessed password.
    #[must_use]
    pub fn is_same_place(self, other: RepositoryUrl<'_>) -> bool {
        let [own, other] = [self.0, other.0].map(without_password);
        RepositoryUrl::new(&own).is_same_entry(RepositoryUrl::new(&other))
    }

    /// Returns the query of an HTTP or HTTPS URL with its `?`, or an empty string. The query is a credential.
    #[must_use]
    pub fn query(self) -> &'a str {
        split_query(self.0).1
    }

    /// Returns the URL in ASCII lower case, without trailing slashes and `.git`. `State::apply` calls this, so the
    /// result must not change.
    #[must_use]
    pub fn spelling(self) -> String {
        self.0.trim_end_matches('/').trim_end_matches(".git").to_ascii_lowercase()
    }

    /// Returns the value of the label `repo` in Argo CD's metrics, except that credentials are removed.
    #[must_use]
    pub fn metric_label(self) -> String {
        let url = self.0.trim().to_lowercase();
        // The query of a Helm repository is a credential. A `?` between `:` and `@` can be part of a password.
        let is_query = |(base, rest): &(&str, &str)| !rest.contains('@') || base.matches(':').count() < 2;
        let url = url.split_once('?').filter(is_query).map_or(url.as_str(), |(base, _)| base);
        let url = url.strip_suffix(".git").unwrap_or(url);
        match url.split_once("://") {
            Some(("ssh", rest)) => {
                let user =
                    |(user, path): (&str, &str)| format!("{}@{path}", user.split(':').next().unwrap_or_default());
                rest.rsplit_once('@').map_or_else(|| rest.to_owned(), user)
            }
            // Search the whole rest, because an unescaped password can contain a slash.
            Some((scheme, rest)) => format!("{scheme}://{}", rest.rsplit_once('@').map_or(rest, |(_, path)| path)),
            None if url.contains('@') => url.replacen(':', "/", 1),
            None => url.to_owned(),
        }
    }

    /// Returns `user@host:path` for `user@host/path`, which Argo CD treats as the same repository, or `None` for any
    /// other URL.
    #[must_use]
    pub fn with_ssh_colon(self) -> Option<String> {
        let (server, path) = self.0.trim().split_once('/')?;
        (server.contains('@') && !self.0.contains(':')).then(|| format!("{server}:{path}"))
    }
}

/// Returns the scheme in lower case and the text after it, or `None` for a local path. `git@host:path` is treated as
/// `ssh://git@host/path`.
fn split_scheme(url: &str) -> Option<(String, String)> {
    if let Some((scheme, rest)) = url.split_once("://") {
        return Some((scheme.to_ascii_lowercase(), rest.to_owned()));
    }
    let (host, path) = url.split_once(':').filter(|(host, _)| !host.is_empty() && !host.contains('/'))?;
    Some(("ssh".to_owned(), format!("{host}/{path}")))
}

/// Splits a trimmed HTTP or HTTPS URL before its `?`. Other URLs have no query.
fn split_query(url: &str) -> (&str, &str) {
    let url = url.trim();
    let is_http = split_scheme(url).is_some_and(|(scheme, _)| matches!(scheme.as_str(), "http" | "https"));
    url.split_at(url.find('?').filter(|_| is_http).unwrap_or(url.len()))
}

/// Removes trailing slashes, and then one `.git`.
fn without_suffixes(url: &str) -> &str {
    let url = url.trim_end_matches('/');
    url.strip_suffix(".git").unwrap_or(url)
}

//! The API URLs, token headers and pagination of GitHub, GitLab and Gitea.

use windlass_formats::percent;

use super::{
    ProviderError,
    call::{Authorization, Call, Method, Reads, Response},
};

/// The page size requested from GitHub and GitLab. Gitea allows at most 50.
const PAGE_SIZE: &str = "100";
const GITEA_PAGE_SIZE: u64 = 50;
/// The maximum number of consecutive empty pages. It suffices for 10,000 Gitea repositories of which the token can see
/// only the last.
const EMPTY_PAGES_MAX: usize = 200;

/// A supported SCM provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScmProviderKind {
    Github,
    Gitlab,
    Gitea,
}

/// The API endpoint and token of one SCM provider.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) forge: ScmProviderKind,
    /// The base URL of the API, which ends with a slash.
    pub(super) base: String,
    token: Option<String>,
}

/// The current position in a paginated list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Page {
    number: u64,
    /// The number of entries on earlier pages.
    seen: u64,
    /// The number of consecutive empty pages just before this one.
    empty: usize,
}

impl Page {
    pub(super) const FIRST: Self = Self { number: 1, seen: 0, empty: 0 };

    /// Returns the next page after a response with `count` entries, or `None` at the end of the list.
    ///
    /// Gitea paginates first and then removes entries that the token cannot see. An empty page therefore does not end
    /// the list; only `Link` and the total do.
    pub(super) fn after(self, response: &Response, count: usize, call: &str) -> Result<Option<Self>, ProviderError> {
        let seen = self.seen.saturating_add(u64::try_from(count).unwrap_or(u64::MAX));
        // The total includes hidden entries, and a server may use smaller pages than requested.
        let passed = if count == 0 { seen.max(self.number.saturating_mul(GITEA_PAGE_SIZE)) } else { seen };
        let counted = || response.total().filter(|total| *total > passed).map(|_| self.number.saturating_add(1));
        let Some(number) = response.next_page(self.number, call)?.or_else(counted) else { return Ok(None) };
        let empty = if count == 0 { self.empty + 1 } else { 0 };
        if empty > EMPTY_PAGES_MAX {
            // Fail instead of stopping early, because an incomplete list would delete Applications.
            return Err(ProviderError::Limit { name: "consecutive empty pages", limit: EMPTY_PAGES_MAX });
        }
        Ok(Some(Self { number, seen, empty }))
    }
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("forge", &self.forge).field("base", &self.base).finish_non_exhaustive()
    }
}

impl Service {
    /// Builds the endpoint from the generator's `api` URL, which is empty for the public service. `field` is the name
    /// of that field, for errors.
    pub(super) fn new(
        forge: ScmProviderKind,
        api: &str,
        field: &str,
        token: Option<String>,
    ) -> Result<Self, ProviderError> {
        let api = match forge {
            ScmProviderKind::Github if api.is_empty() => "https://api.github.com/",
            ScmProviderKind::Gitlab if api.is_empty() => "https://gitlab.com/",
            ScmProviderKind::Github | ScmProviderKind::Gitlab | ScmProviderKind::Gitea => api,
        };
        let host = check_url(api, field)?;
        let mut base = format!("{}/", api.trim_end_matches('/'));
        let path = match forge {
            // This is how GitHub's Go client distinguishes github.com-style hosts from GitHub Enterprise.
            ScmProviderKind::Github if host.starts_with("api.") || host.contains(".api.") => "",
            ScmProviderKind::Github => "api/v3/",
            ScmProviderKind::Gitlab => "api/v4/",
            ScmProviderKind::Gitea => "api/v1/",
        };
        if !base.ends_with(&format!("/{path}")) {
            base.push_str(path);
        }
        Ok(Self { forge, base, token })
    }

    /// Returns a GET request for an API path, whose segments must already be percent-encoded.
    pub(super) fn get(&self, path: &str, query: &[(&str, &str)], reads: Reads) -> Call {
        let mut url = format!("{}{path}", self.base);
        for (index, (name, value)) in query.iter().enumerate() {
            url.push(if index == 0 { '?' } else { '&' });
            url.push_str(&format!("{name}={}", percent::encode(value)));
        }
        let authorization = self.token.as_ref().map(|token| match self.forge {
            ScmProviderKind::Github => Authorization::Header("authorization", format!("Bearer {token}")),
            ScmProviderKind::Gitlab => Authorization::Header("private-token", token.clone()),
            ScmProviderKind::Gitea => Authorization::Header("authorization", format!("token {token}")),
        });
        Call { id: 0, method: Method::Get, url, authorization, body: None, reads }
    }

    /// Returns a GET request for one page of a list.
    pub(super) fn list(&self, path: &str, query: &[(&str, &str)], page: Page) -> Call {
        let (number, limit) = (page.number.to_string(), GITEA_PAGE_SIZE.to_string());
        let size =
            if self.forge == ScmProviderKind::Gitea { ("limit", limit.as_str()) } else { ("per_page", PAGE_SIZE) };
        let query = [query, &[size, ("page", &number)]].concat();
        self.get(path, &query, Reads::Everything)
    }
}

/// Validates an HTTP or HTTPS URL, and returns its host and port.
pub(super) fn check_url<'a>(url: &'a str, field: &str) -> Result<&'a str, ProviderError> {
    let error = |message: &str| ProviderError::field(field, format!("{url:?} cannot be used: {message}"));
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let rest = rest.ok_or_else(|| error("the URL must begin with https:// or http://"))?;
    let host = rest.split('/').next().unwrap_or_default();
    if host.is_empty() {
        return Err(error("the URL has no host"));
    }
    if host.contains('@') {
        return Err(ProviderError::field(
            field,
            "the URL must not contain a user name or password: store credentials in a Secret",
        ));
    }
    if rest.contains(['?', '#', '\\']) || rest.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(error("the URL must not contain a query, a fragment, a backslash or whitespace"));
    }
    Ok(host)
}

/// Validates a name from the generator's `field`, and percent-encodes it as one URL path segment.
pub(super) fn segment(field: &str, name: &str) -> Result<String, ProviderError> {
    // URL parsers resolve `.` and `..` even when they are percent-encoded.
    match name {
        "" => Err(ProviderError::field(field, "is required")),
        "." | ".." => Err(ProviderError::field(field, format!("{name:?} is not a valid name"))),
        _ => Ok(percent::encode(name)),
    }
}

/// Percent-encodes a file path and keeps its slashes. `.` and `..` segments are dropped, so that they cannot alter the
/// API path.
pub(super) fn escape_path(path: &str) -> String {
    let segments = path.split('/').filter(|segment| !matches!(*segment, "" | "." | ".."));
    percent::encode_path(&segments.collect::<Vec<_>>().join("/"))
}

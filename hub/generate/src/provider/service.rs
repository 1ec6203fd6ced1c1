//! The three forges: where their APIs are, how they take a token, how they page.

use windlass_protocol::percent;

use super::{
    ProviderError,
    call::{Authorization, Call, Method, Reads, Response},
};

/// Entries of a page that are asked for; Gitea gives 50 at most.
const PAGE_SIZE: &str = "100";
const GITEA_PAGE_SIZE: u64 = 50;
/// Empty pages after one another that are read through: an organisation of 10,000 repositories, of which the token sees the last.
const EMPTY_PAGES_MAX: usize = 200;

/// A forge's REST API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Forge {
    Github,
    Gitlab,
    Gitea,
}

/// One server, with the token for it.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) forge: Forge,
    /// Ends with a slash.
    base: String,
    token: Option<String>,
}

/// Where a listing stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Page {
    number: u64,
    /// Entries of the pages before.
    seen: u64,
    /// Pages without any, just before.
    empty: usize,
}

impl Page {
    pub(super) const FIRST: Self = Self { number: 1, seen: 0, empty: 0 };

    /// The next page after a response with `count` entries.
    ///
    /// Gitea cuts its pages first, and then drops what the token may not see: only `Link` and the total say where a listing ends.
    pub(super) fn after(self, response: &Response, count: usize) -> Result<Option<Self>, ProviderError> {
        let seen = self.seen.saturating_add(u64::try_from(count).unwrap_or(u64::MAX));
        // The total counts what was dropped, too; and a server may cut smaller pages than were asked for.
        let passed = if count == 0 { seen.max(self.number.saturating_mul(GITEA_PAGE_SIZE)) } else { seen };
        let counted = || response.total().filter(|total| *total > passed).map(|_| self.number.saturating_add(1));
        // Pages only ever go up.
        let Some(number) = response.next_page().or_else(counted).filter(|number| *number > self.number) else {
            return Ok(None);
        };
        let empty = if count == 0 { self.empty + 1 } else { 0 };
        if empty > EMPTY_PAGES_MAX {
            // A part of a listing would take Applications away.
            return Err(ProviderError::Limit { name: "empty pages of a listing", limit: EMPTY_PAGES_MAX });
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
    /// `api` is what the generator says, empty for the public server; `field` names it in errors.
    pub(super) fn new(forge: Forge, api: &str, field: &str, token: Option<String>) -> Result<Self, ProviderError> {
        let api = match forge {
            Forge::Github if api.is_empty() => "https://api.github.com/",
            Forge::Gitlab if api.is_empty() => "https://gitlab.com/",
            Forge::Github | Forge::Gitlab | Forge::Gitea => api,
        };
        let host = check_url(api, field)?;
        let mut base = format!("{}/", api.trim_end_matches('/'));
        let path = match forge {
            // As GitHub's own Go client tells github.com and its kin from GitHub Enterprise.
            Forge::Github if host.starts_with("api.") || host.contains(".api.") => "",
            Forge::Github => "api/v3/",
            Forge::Gitlab => "api/v4/",
            Forge::Gitea => "api/v1/",
        };
        if !base.ends_with(&format!("/{path}")) {
            base.push_str(path);
        }
        Ok(Self { forge, base, token })
    }

    /// A GET below the API; the parts of `path` must be escaped.
    pub(super) fn get(&self, path: &str, query: &[(&str, &str)], reads: Reads) -> Call {
        let mut url = format!("{}{path}", self.base);
        for (index, (name, value)) in query.iter().enumerate() {
            url.push(if index == 0 { '?' } else { '&' });
            url.push_str(&format!("{name}={}", percent::encode(value)));
        }
        let authorization = self.token.as_ref().map(|token| match self.forge {
            Forge::Github => Authorization::Header("authorization", format!("Bearer {token}")),
            Forge::Gitlab => Authorization::Header("private-token", token.clone()),
            Forge::Gitea => Authorization::Header("authorization", format!("token {token}")),
        });
        Call { id: 0, method: Method::Get, url, authorization, body: None, reads }
    }

    /// A GET of one page of a listing.
    pub(super) fn list(&self, path: &str, query: &[(&str, &str)], page: Page) -> Call {
        let (number, limit) = (page.number.to_string(), GITEA_PAGE_SIZE.to_string());
        let size = if self.forge == Forge::Gitea { ("limit", limit.as_str()) } else { ("per_page", PAGE_SIZE) };
        let query = [query, &[size, ("page", &number)]].concat();
        self.get(path, &query, Reads::Everything)
    }
}

/// Checks an HTTP URL and gives its host with the port.
pub(super) fn check_url<'a>(url: &'a str, field: &str) -> Result<&'a str, ProviderError> {
    let error = |message: &str| ProviderError::field(field, format!("{url:?} cannot be used: {message}"));
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let rest = rest.ok_or_else(|| error("it must begin with https:// or http://"))?;
    let host = rest.split('/').next().unwrap_or_default();
    if host.is_empty() {
        return Err(error("it names no host"));
    }
    if host.contains('@') {
        return Err(ProviderError::field(field, "a URL must not hold a user or password: use a Secret"));
    }
    if rest.contains(['?', '#', '\\']) || rest.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(error("it must have no query, fragment or blank"));
    }
    Ok(host)
}

/// A name that the generator gives as a segment of a path.
pub(super) fn segment(field: &str, name: &str) -> Result<String, ProviderError> {
    // A URL would resolve the dots, however they are written.
    match name {
        "" => Err(ProviderError::field(field, "is required")),
        "." | ".." => Err(ProviderError::field(field, format!("{name:?} names nothing"))),
        _ => Ok(percent::encode(name)),
    }
}

/// Percent-encodes a path, but for its slashes. `.` and `..` name nothing in a repository, and a URL would resolve them.
pub(super) fn escape_path(path: &str) -> String {
    let segments = path.split('/').filter(|segment| !matches!(*segment, "" | "." | ".."));
    percent::encode_path(&segments.collect::<Vec<_>>().join("/"))
}

//! Parses the remote references of a kustomization: file URLs and Git repository directories.
//!
//! Nothing is fetched here. The renderer reports a URL that is not in its tree (`Problem::remote`). The caller then
//! fetches it, adds it to a [`MountedTree`](crate::MountedTree) tree and renders again.

use windlass_formats::{percent, time::Millis};

use crate::path;

/// A directory in a remote Git repository, parsed from a Kustomize URL such as
/// `https://github.com/owner/repository/directory?ref=v1`, `https://host/any/depth.git/directory`,
/// `https://host/any/depth//directory`, `git@host:owner/repository.git`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitDirectory {
    /// The URL to clone.
    pub repository: String,
    /// The directory, relative to the repository root. Empty for the root itself.
    pub path: String,
    /// The branch, tag or commit from `?ref=` or the older `?version=`. Empty for the default branch.
    pub reference: String,
    /// Whether to fetch submodules, from `?submodules=`. Defaults to true.
    pub submodules: bool,
    /// The fetch timeout, from `?timeout=`.
    pub timeout: Millis,
}

impl GitDirectory {
    /// Kustomize's default fetch timeout.
    const TIMEOUT: Millis = Millis::from_secs(27);

    /// Parses a Kustomize Git URL. Returns `None` if Kustomize would treat `text` as a local path.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.starts_with('/') {
            return None;
        }
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        let (host, rest) = split_host(without_prefix(address, "git::").unwrap_or(address))?;
        let (repository, path) = split_path(&rest, host == FILE)?;
        let path = path::join("", path.trim_start_matches('/')).ok()?;
        if repository.is_empty() {
            return None;
        }
        let mut found = Self {
            repository: format!("{host}{repository}"),
            path,
            reference: String::new(),
            submodules: true,
            timeout: Self::TIMEOUT,
        };
        found.read_query(query);
        Some(found)
    }

    fn read_query(&mut self, query: &str) {
        let mut version = String::new();
        for pair in query.split('&').rev() {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent::decode(&value.replace('+', " "));
            match name {
                "ref" => self.reference = value,
                "version" => version = value,
                "submodules" => {
                    self.submodules = !matches!(value.as_str(), "0" | "f" | "F" | "false" | "FALSE" | "False")
                }
                "timeout" => {
                    let wanted = Millis::parse_duration(&value).filter(|timeout| timeout.0 > 0);
                    self.timeout = wanted.unwrap_or(Self::TIMEOUT);
                }
                _ => {}
            }
        }
        if self.reference.is_empty() {
            self.reference = version;
        }
    }
}

/// Returns whether `text` is an HTTP or HTTPS URL. It may refer to a file or to a Git repository.
#[must_use]
pub fn is_web_address(text: &str) -> bool {
    [HTTPS, HTTP].iter().any(|scheme| without_prefix(text, scheme).is_some_and(|rest| !rest.is_empty()))
}

const FILE: &str = "file://";
const HTTP: &str = "http://";
const HTTPS: &str = "https://";
const SSH: &str = "ssh://";

/// Splits a Git address into its prefix (scheme, user, host and separator) and its path. GitHub addresses are
/// normalized.
fn split_host(address: &str) -> Option<(String, String)> {
    let scheme = [SSH, HTTPS, HTTP, FILE].into_iter().find(|scheme| without_prefix(address, scheme).is_some());
    let scheme = scheme.unwrap_or_default();
    let rest = address.get(scheme.len()..)?;
    if scheme == FILE {
        return Some((FILE.to_owned(), rest.to_owned()));
    }
    let user = rest.split_once('@').map_or("", |(user, _)| user);
    let is_user = user.starts_with(|first: char| first.is_ascii_alphabetic())
        && user.chars().all(|character| character.is_ascii_alphanumeric() || character == '-');
    let (user, rest) = if is_user { rest.split_at(user.len() + 1) } else { ("", rest) };
    let is_github = ["github.com/", "github.com:"].iter().any(|host| without_prefix(rest, host).is_some());
    // The scp-like form is `user@host:path`, where a colon ends the host.
    let is_short = scheme.is_empty() && (!user.is_empty() || is_github);
    if scheme.is_empty() && !is_short {
        return None;
    }
    let slash = rest.find('/');
    let colon = rest.find(':').filter(|colon| is_short && slash.is_none_or(|slash| *colon > 0 && *colon < slash));
    let (host, path) = match colon.or(slash) {
        Some(separator) => rest.split_at(separator + 1),
        None => (rest, ""),
    };
    let host = match (is_github, scheme == SSH || !user.is_empty()) {
        (true, true) => format!("{user}github.com:"),
        (true, false) => format!("{HTTPS}github.com/"),
        (false, _) if host.is_empty() => return None,
        (false, _) => format!("{scheme}{user}{host}"),
    };
    Some((host, path.to_owned()))
}

/// Splits a URL path into repository and directory. The split is at `_git/NAME`, `//` or `.git` if present, and
/// otherwise after two segments.
fn split_path(path: &str, is_local: bool) -> Option<(String, String)> {
    const AZURE: &str = "_git/";
    let halves = |at: usize, skip: usize| Some((path.get(..at)?.to_owned(), path.get(at + skip..)?.to_owned()));
    if let Some(at) = path.find(AZURE) {
        let name = at + AZURE.len();
        let end = path.get(name..)?.find('/').map_or(path.len(), |length| name + length);
        return halves(end, 0);
    }
    if let Some(at) = path.find("//") {
        return halves(at, 2);
    }
    if let Some(at) = path.find(".git") {
        return halves(at + ".git".len(), 0);
    }
    if is_local {
        return halves(path.len(), 0);
    }
    let mut slashes = path.match_indices('/').map(|(at, _)| at);
    slashes.next()?;
    halves(slashes.next().unwrap_or(path.len()), 0)
}

/// Strips `prefix` from `text`, ignoring ASCII case.
fn without_prefix<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let head = text.get(..prefix.len())?;
    if head.eq_ignore_ascii_case(prefix) { text.get(prefix.len()..) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_read_as_kustomize_reads_them() {
        let check = |text: &str, repository: &str, path: &str, reference: &str| {
            let found = GitDirectory::parse(text).unwrap_or_else(|| panic!("{text} should parse as a Git directory"));
            assert_eq!(
                (found.repository.as_str(), found.path.as_str(), found.reference.as_str()),
                (repository, path, reference),
                "{text}"
            );
        };
        check("https://github.com/o/r?ref=v1", "https://github.com/o/r", "", "v1");
        check("github.com/o/r/a/b?version=v1", "https://github.com/o/r", "a/b", "v1");
        check(
            "https://h.example/x/y/z.git/a?ref=feature%2Fx&version=v1",
            "https://h.example/x/y/z.git",
            "a",
            "feature/x",
        );
        check("http://127.0.0.1:80/x/y/z//a/b", "http://127.0.0.1:80/x/y/z", "a/b", "");
        check("git@github.com:o/r.git/a", "git@github.com:o/r.git", "a", "");
        check("ssh://git@h.example/o/r", "ssh://git@h.example/o/r", "", "");
        check("https://u@dev.azure.com/o/p/_git/r/a", "https://u@dev.azure.com/o/p/_git/r", "a", "");
        check("file:///srv/r.git/a", "file:///srv/r.git", "a", "");
        check("GIT::HTTPS://h.example/o/r", "https://h.example/o/r", "", "");
    }

    #[test]
    fn local_paths_are_not_git_directories() {
        for text in [
            "",
            "..",
            "../base",
            "a/b.yaml",
            "/o/r",
            "https://h.example",
            "https://h.example/o",
            "a@b/c",
            "https://h/o/r//../x",
        ] {
            assert_eq!(GitDirectory::parse(text), None, "{text}");
        }
        assert!(is_web_address("HTTPS://h/x") && !is_web_address("https://") && !is_web_address("http:/x"));
    }

    #[test]
    fn query_parameters_set_fetch_options() {
        let found = GitDirectory::parse("https://h/o/r?submodules=false&timeout=1m30s").unwrap();
        assert_eq!((found.submodules, found.timeout), (false, Millis(90_000)));
        let found = GitDirectory::parse("https://h/o/r?submodules=perhaps&timeout=-1").unwrap();
        assert_eq!((found.submodules, found.timeout), (true, GitDirectory::TIMEOUT));
    }
}

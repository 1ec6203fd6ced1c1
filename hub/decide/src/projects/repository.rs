//! Matches repository URLs against a project's `sourceRepos`, as Argo CD does.

use windlass_formats::{
    glob::{self, Dialect},
    percent,
};
use windlass_model::repository_url::RepositoryUrl;

/// Returns whether a pattern permits the URL and no `!` pattern denies it, as Argo CD's `IsSourcePermitted` does. A `!`
/// pattern permits every URL that it does not deny.
#[must_use]
pub fn is_source_permitted(patterns: &[String], repo_url: &str) -> bool {
    let written = repo_url;
    // Decode the URL, because it is also decoded when the repository is fetched.
    let repo_url = RepositoryUrl::new(&percent::decode(&location(repo_url))).normalized();
    if repo_url.split(['/', '\\']).any(|part| part == "..") {
        // With `..`, the URL could point outside the pattern that it matches.
        return patterns.iter().any(|pattern| pattern == "*") && !patterns.iter().any(|it| it.starts_with('!'));
    }
    let mut any = false;
    for pattern in patterns {
        match pattern.strip_prefix('!') {
            Some(denied) if denied == written || is_match(denied, &repo_url) || is_equivalent(denied, written) => {
                return false;
            }
            Some(_) => any = true,
            None => {
                any |= pattern == "*" || (written.contains('?') && pattern == written) || is_match(pattern, &repo_url)
            }
        }
    }
    any
}

/// Returns the server and path that an HTTP client would request. In a URL as it is written, a query or a backslash
/// could make another host look like one that a pattern permits, or hide a path that it denies.
fn location(url: &str) -> String {
    let is_http = url
        .trim()
        .split_once("://")
        .is_some_and(|(scheme, _)| ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)));
    if is_http { url.split('?').next().unwrap_or_default().replace('\\', "/") } else { url.to_owned() }
}

fn is_match(pattern: &str, repo_url: &str) -> bool {
    glob::matches(&RepositoryUrl::new(pattern).normalized(), repo_url, Dialect::Url)
}

/// Returns whether a pattern matches another spelling of the URL that receives the same credentials. A user name, a
/// default port or an extra slash must not evade a `!` pattern.
fn is_equivalent(pattern: &str, url: &str) -> bool {
    // Such a pattern selects URLs by a part that the comparison drops.
    if pattern.contains('?') || pattern.contains("*@") {
        return false;
    }
    // One registry has several schemes, but a pattern such as `https://**` names a scheme and no repository.
    let names_place =
        pattern.split_once("://").map_or(pattern, |(_, rest)| rest).contains(|c: char| !matches!(c, '*' | '/'));
    let is_ssh = pattern.contains('@') && !pattern.contains("://");
    let (pattern, url) = (RepositoryUrl::new(pattern), RepositoryUrl::new(url));
    let registry = pattern.chart_credential_scope().filter(|_| names_place && !is_ssh);
    let scopes = [pattern.credential_scope().zip(url.credential_scope()), registry.zip(url.chart_credential_scope())];
    scopes.into_iter().flatten().any(|(pattern, url)| {
        let pattern = pattern.canonical_url();
        // A host that ends in `**` also covers the path.
        let pattern = pattern.strip_suffix('/').filter(|host| host.ends_with("**")).unwrap_or(&pattern);
        glob::matches(pattern, &url.canonical_url(), Dialect::Url)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(patterns: &[&str], url: &str, expect: bool) {
        let patterns: Vec<String> = patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
        assert_eq!(is_source_permitted(&patterns, url), expect, "{patterns:?} {url}");
    }

    #[test]
    fn urls_are_compared_normalized() {
        check(&["https://github.com/Org/Repo"], "https://github.com/org/repo.git", true);
        check(&["git@github.com:org/*"], "ssh://git@github.com/org/repo", true);
        check(&["https://github.com/org/*"], "https://github.com/org/a/b", false);
        check(&["https://github.com/**"], "https://github.com/org/a/b", true);
        check(&["*"], "https://github.com/org/a/b", true);
        check(&[], "https://github.com/org/a", false);
        for url in ["file:///git/bad%2F..%2Fgood.git", "file:///git/bad/../good", "file:///git/bad%2f%2e%2e/good"] {
            check(&["file:///git/bad*"], url, false);
            check(&["file:///git/bad**"], url, false);
            check(&["*", "!file:///git/good"], url, false);
            check(&["*"], url, true);
        }
    }

    #[test]
    fn a_query_changes_neither_the_server_nor_the_path() {
        check(&["https://*.example.com/*"], "https://charts.example.com/stable?sig=a/b", true);
        check(&["https://a.test/b?sig=1"], "https://a.test/b?sig=1", true);
        check(&["*", "!https://a.test/secret"], "https://a.test/secret?a", false);
        for url in [
            "https://other.test?.example.com/a",
            "HTTPS://other.test?.example.com/a",
            "https://other.test\\.example.com/a",
        ] {
            check(&["https://*.example.com/*"], url, false);
        }
    }

    #[test]
    fn no_spelling_with_the_same_credentials_evades_a_denial() {
        for (denial, url, expect) in [
            ("!https://a.test/org/secret", "https://ann@a.test/org/secret", false),
            ("!https://a.test/org/secret", "https://a%2Fb@a.test/org/secret", false),
            ("!https://a.test/org/secret", "https://a.test/org//secret.git/", false),
            ("!https://*.test/org/*", "https://a.test:443/org/secret", false),
            ("!git@a.test:org/secret", "ssh://git@a.test:22/org/secret", false),
            ("!oci://a.test/org/secret", "a.test/org/secret", false),
            ("!oci://*.test/org/secret", "a.test/org/secret", false),
            ("!oci://*.test/org/*", "https://a.test/org/secret", false),
            ("!oci://*/org/secret", "oci://a.test:443/org//secret/", false),
            ("!*.test/org/**", "oci://ann@a.test/org/a/secret", false),
            ("!oci://{a,b}.test**", "b.test/org/secret", false),
            ("!oci://*.test/org/secret", "a.test/org/open", true),
            ("!git@**", "https://a.test/org/open", true),
            ("!oci://**", "https://a.test/org/open", true),
            ("!https://a.test/org/secret", "https://ann@a.test/org/open", true),
            ("!https://a.test/org/secret", "https://a.test:8443/org/secret", true),
            ("!http://a.test/**", "https://a.test/org/open", true),
            ("!https://*/**", "git@a.test:org/open", true),
            ("!https://*/**", "oci://a.test/org/open", true),
            ("!https://*@a.test/**", "https://a.test/org/open", true),
        ] {
            check(&["*", denial], url, expect);
        }
    }

    #[test]
    fn an_exclamation_mark_denies() {
        check(&["*", "!https://github.com/org/secret"], "https://github.com/org/secret.git", false);
        check(&["!https://github.com/org/secret", "*"], "https://github.com/org/open", true);
        check(&["!https://github.com/org/secret"], "https://github.com/org/open", true);
    }
}

//! Tests of the comparisons of repository URLs.

use proptest::{prelude::*, test_runner::RngSeed};

use super::RepositoryUrl;

/// Returns the names of the comparisons that equate two URLs.
fn equated_by(one: &str, other: &str) -> String {
    let (one, other) = (RepositoryUrl::new(one), RepositoryUrl::new(other));
    let scopes = one.credential_scope().zip(other.credential_scope());
    let results = [
        ("identity", one.identity() == other.identity()),
        ("normalized", one.normalized() == other.normalized()),
        ("credentials", scopes.is_some_and(|(one, other)| one.is(&other))),
        ("entry", one.is_same_entry(other)),
        ("spelling", one.spelling() == other.spelling()),
    ];
    results.iter().filter(|(_, is_equal)| *is_equal).map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_comparison_ignores_only_its_own_differences() {
    let https = "https://git.example/org/app";
    for (one, other, expected) in [
        (https, "https://Git.example/Org/App.git", "identity normalized credentials entry spelling"),
        (https, "https://git.example/org/app.git/", "identity credentials entry spelling"),
        (https, " https://git.example/org/app ", "identity normalized credentials entry"),
        (https, "https://git.example:443/org/app", "identity credentials"),
        (https, "https://ci:secret@git.example/org/app", "identity credentials"),
        ("https://charts.example/a/?sig=1", "https://charts.example/a?sig=2", "credentials entry"),
        (https, "https://git.example/org/%61pp", "credentials"),
        (https, "http://git.example/org/app", "identity"),
        (https, "git@git.example:org/app.git", "identity"),
        (https, "git://git.example/org/app", "identity"),
        (https, "https://git.example:8443/org/app", ""),
        (https, "https://git.example/org/app-two", ""),
        (https, "https://git.example.org/org/app", ""),
        ("git@git.example:org/app", "ssh://git@git.example/org/app", "identity normalized credentials"),
        ("git@git.example:org/app", "git@git.example/org/app", "identity normalized credentials"),
        ("git@git.example:org/app", "ssh://git@git.example:22/org/app", "identity credentials"),
        ("git@git.example:org/app", "git@git.example:/org/app", "identity credentials"),
        ("/srv/app", "/srv/app.git", "identity normalized entry spelling"),
        ("/srv/app", "file:///srv/app", "identity"),
        ("/srv/app", "/srv/App", "normalized spelling"),
    ] {
        assert_eq!(equated_by(one, other), expected, "{one} {other}");
    }
}

#[test]
fn the_ssh_and_https_urls_of_a_provider_match_without_sharing_any_permission() {
    let azure = "https://acme@dev.azure.com/acme/shop/_git/shop";
    for (one, other) in [
        ("https://git.test/acme/shop", "ssh://git@ssh.git.test:443/acme/shop.git"),
        ("https://git.test/acme/shop", "git@altssh.git.test:acme/shop"),
        ("https://git.test:3000/acme/shop", "ssh://git.test:2222/acme/shop"),
        ("https://git.test/scm/acme/shop.git", "ssh://git@git.test:7999/acme/shop.git"),
        (azure, "https://dev.azure.com/acme/_git/shop"),
        (azure, "https://acme.visualstudio.com/shop/_git/shop"),
        (azure, "https://acme.visualstudio.com/DefaultCollection/shop/_git/shop"),
        (azure, "git@ssh.dev.azure.com:v3/acme/shop/shop"),
        (azure, "acme@vs-ssh.visualstudio.com:v3/acme/shop/shop"),
    ] {
        assert_eq!(equated_by(one, other), "", "{one} {other}");
        let (one, other) = (RepositoryUrl::new(one), RepositoryUrl::new(other));
        assert_eq!(one.location(), other.location());
        assert!(one.is_same_repository(other) && other.is_same_repository(one), "{}", other.identity());
    }
}

#[test]
fn other_hosts_paths_and_http_ports_are_other_repositories() {
    let shop = "https://git.test/acme/shop";
    for (one, other, has_same_location) in [
        (shop, "https://other.git.test/acme/shop", false),
        (shop, "ssh://git.test:2222/acme/cart", false),
        (shop, "file:///git.test/acme/shop", false),
        ("/scm/acme/shop", "/acme/shop", false),
        ("https://dev.azure.com/acme/ops/_git/shop", "git@ssh.dev.azure.com:v3/acme/shop/shop", false),
        (shop, "https://git.test:8443/acme/shop", true),
    ] {
        let (one, other) = (RepositoryUrl::new(one), RepositoryUrl::new(other));
        assert_eq!(one.location() == other.location(), has_same_location, "{}", other.identity());
        assert!(!one.is_same_repository(other), "{}", other.identity());
    }
}

#[test]
fn spellings_of_one_repository_have_one_identity() {
    let identity = |url| RepositoryUrl::new(url).identity();
    for url in [
        "https://github.com/acme/App",
        "https://github.com/acme/App.git",
        "https://GitHub.com/acme/App.git/",
        "https://user:secret@github.com:443/acme/App.git",
        "http://github.com/acme/App",
        "git@github.com:acme/App.git",
        "ssh://git@github.com:22/acme/App.git",
        "git://github.com/acme/App.git",
    ] {
        assert_eq!(identity(url), "github.com/acme/app", "{url}");
    }
    assert_eq!(identity("file:///srv/app.git"), "/srv/app");
    assert_eq!(identity("/srv/app"), "/srv/app");
    assert_eq!(identity("git@github.com/acme/App"), "github.com/acme/app");
    assert_ne!(identity("/srv/app"), identity("/srv/App"));
    assert_ne!(identity("https://h:8443/a"), identity("https://h/a"));
}

#[test]
fn the_forms_that_are_stored_or_compared_in_apply_are_fixed() {
    for (url, identity, normalized, spelling) in [
        ("https://U:p@Host:443/A.git/", "host/a", "https://u:p@host:443/a.git/", "https://u:p@host:443/a"),
        ("git@Host:Org/A.git", "host/org/a", "git@host/org/a", "git@host:org/a"),
        ("ssh://git@host:2222/a", "host:2222/a", "git@host:2222/a", "ssh://git@host:2222/a"),
        ("file:///srv/A%20b.git", "/srv/A b", "file:///srv/a%20b", "file:///srv/a%20b"),
        ("", "", "", ""),
    ] {
        let url = RepositoryUrl::new(url);
        assert_eq!([url.identity(), url.normalized(), url.spelling()], [identity, normalized, spelling]);
    }
}

#[test]
fn metric_labels_have_no_password() {
    for (url, label) in [
        (" https://GitHub.com/Org/Repo.git", "https://github.com/org/repo"),
        ("https://token@example.org/a", "https://example.org/a"),
        ("https://user:a/b@example.org/a", "https://example.org/a"),
        ("git@example.org:org/repo.git", "git@example.org/org/repo"),
        ("ssh://git:secret@example.org:22/repo", "git@example.org:22/repo"),
        ("example.org:5000/charts", "example.org:5000/charts"),
    ] {
        assert_eq!(RepositoryUrl::new(url).metric_label(), label);
    }
}

#[test]
fn credentials_stay_with_their_server_and_below_their_path() {
    let covers = |template: &str, url: &str| {
        RepositoryUrl::new(template)
            .credential_scope()
            .zip(RepositoryUrl::new(url).credential_scope())
            .is_some_and(|(template, url)| template.contains(&url))
    };
    for (template, url) in [
        ("https://git.example.com", "https://git.example.com/a/b.git"),
        ("https://git.example.com/", "https://GIT.example.com:443/a/b"),
        ("https://git.example.com/team", "https://git.example.com/team/b"),
        ("https://git.example.com/team/b", "https://git.example.com/team/b.git"),
        ("https://git.example.com/a%20b", "https://user@git.example.com/a b/c"),
        ("https://git.example.com/team", "https://git.example.com/Team/B.git"),
        ("https://git.example.com/TEAM/b.GIT", "https://git.example.com/team/B"),
        ("git@git.example.com:team/b.git", "git@git.example.com/team/b"),
        ("http://git.example.com", "https://git.example.com/a"),
        ("git@git.example.com:team", "ssh://git@git.example.com/team/b"),
        ("https://[::1]:8443/a", "https://[::1]:8443/a/b"),
    ] {
        assert!(covers(template, url), "{template} {url}");
    }
    let is = |one: &str, other: &str| {
        RepositoryUrl::new(one)
            .chart_credential_scope()
            .zip(RepositoryUrl::new(other).chart_credential_scope())
            .is_some_and(|(one, other)| one.is(&other))
    };
    assert!(is("registry.example.com:5000/charts", "oci://registry.example.com:5000/charts/"));
    assert!(is("registry.example.com/charts", "https://registry.example.com/charts"));
    assert!(!is("registry.example.com/charts", "oci://registry.example.com.evil.org/charts"));
    assert!(!is("registry.example.com/charts", "registry.example.com:5000/charts"));
    for (template, url) in [
        ("https://git.example.com", "https://git.example.com.evil.org/a"),
        ("https://git.example.com", "https://git.example.com@evil.org/a"),
        ("https://git.example.com", "https://evil.org/https://git.example.com/a"),
        ("https://git.example.com", "https://evil.org?@git.example.com/a"),
        ("https://git.example.com", "https://evil.org\\@git.example.com/a"),
        ("https://git.example.com", "https://git.example.com:8443/a"),
        ("https://git.example.com", "http://git.example.com/a"),
        ("https://git.example.com/team", "https://git.example.com/team-b/a"),
        ("https://git.example.com/team", "https://git.example.com/team/../other/a"),
        ("https://git.example.com/team", "https://git.example.com/team/%2e%2e/other/a"),
        ("https://git.example.com/team", "https://git.example.com/TEAM-b/a"),
        ("git@git.example.com:team", "git@evil.org/git.example.com/team"),
        ("https://git.example.com", "file:///git.example.com/a"),
        ("https://git.example.com", "/git.example.com/a"),
    ] {
        assert!(!covers(template, url), "{template} {url}");
    }
}

/// A URL, and the parts that it was built from.
#[derive(Clone, Debug)]
struct GeneratedUrl {
    text: String,
    scheme: &'static str,
    /// The host and any port other than the default.
    server: &'static str,
    path: Vec<&'static str>,
}

fn any_url() -> impl Strategy<Value = GeneratedUrl> {
    let scheme = prop::sample::select(vec!["https", "http", "ssh"]);
    let server = prop::sample::select(vec!["git.example", "git.example:8443", "git.example.org"]);
    let path = prop::collection::vec(prop::sample::select(vec!["a", "ab"]), 1..3);
    (scheme, "(git@|git\\.example@)?", server, path, "(\\.git)?/?", any::<bool>()).prop_map(
        |(scheme, user, server, path, suffix, is_upper_case)| {
            let place = format!("{server}/{}", path.join("/"));
            let place = if is_upper_case { place.to_uppercase() } else { place };
            GeneratedUrl { text: format!("{scheme}://{user}{place}{suffix}"), scheme, server, path }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_identity_is_the_server_and_the_path(url in any_url()) {
        prop_assert_eq!(RepositoryUrl::new(&url.text).identity(), format!("{}/{}", url.server, url.path.join("/")));
    }

    #[test]
    fn credentials_reach_only_their_server_and_path_and_never_lose_encryption(secret in any_url(), url in any_url()) {
        let [own, other] = [&secret, &url].map(|url| RepositoryUrl::new(&url.text).credential_scope().unwrap());
        let is_as_safe = secret.scheme == url.scheme || (secret.scheme, url.scheme) == ("http", "https");
        let is_same_server = is_as_safe && secret.server == url.server;
        prop_assert_eq!(own.is(&other), is_same_server && url.path == secret.path);
        prop_assert_eq!(own.contains(&other), is_same_server && url.path.starts_with(&secret.path));
    }

    #[test]
    fn permissions_and_entries_never_equate_other_protocols_servers_or_paths(one in any_url(), other in any_url()) {
        let is_same = (one.scheme, one.server, &one.path) == (other.scheme, other.server, &other.path);
        let (one, other) = (RepositoryUrl::new(&one.text), RepositoryUrl::new(&other.text));
        prop_assert!(is_same || (one.normalized() != other.normalized() && !one.is_same_entry(other)));
    }
}

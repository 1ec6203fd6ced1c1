//! Tests of which Secret serves which repository.

use serde_json::{Map, json};

use super::*;

fn registered(secrets: &[Value]) -> Repositories {
    let parse = |fields: &Value| {
        let encode = |(key, value): (&String, &Value)| (key.clone(), json!(STANDARD.encode(value.as_str().unwrap())));
        let data: Map<String, Value> = fields.as_object().unwrap().iter().map(encode).collect();
        Arc::new(RepositorySecret::of(&json!({"data": data})).unwrap())
    };
    Repositories {
        exact: secrets.iter().map(parse).collect(),
        templates: Vec::new().into(),
        trusted: Arc::new(RepositoryTrust::new(&State::default(), &mut Vec::new())),
        version: Digest::of(b""),
    }
}

fn project(permitted: &str) -> SourceRules {
    SourceRules::of(&json!({"metadata": {"name": "team"}, "spec": {"sourceRepos": [permitted]}}))
}

#[test]
fn a_registered_registry_serves_only_permitted_dependencies_below_its_url() {
    let all =
        registered(&[json!({"url": "registry.test/private", "type": "helm", "enableOCI": "true", "password": "p"})]);
    let has_login = |url: &str, permitted: &str| all.dependency(url, "shop", &project(permitted)).credentials.is_some();
    assert!(has_login("oci://registry.test/private/team", "*"));
    assert!(!has_login("oci://registry.test/private/team", "https://git.test/*"));
    assert!(!has_login("oci://registry.test/private-too/team", "*"));
    assert!(!has_login("https://registry.test/private/team", "*"));
    for permitted in ["*", "https://git.test/*"] {
        let dependency = all.dependency("oci://registry.test/private/team", "shop", &project(permitted));
        assert_eq!(all.at(&dependency.origin()), dependency, "a poll by the origin must read the same chart");
    }
    let source = Origin { url: "oci://registry.test/private/team".to_owned(), ..Origin::default() };
    assert_eq!(all.for_project(source, &project("*")).credentials, None);
}

#[test]
fn the_check_of_a_stored_registry_uses_its_options() {
    let url = "oci://registry.test/charts";
    let all = registered(&[json!({"url": url, "type": "oci", "insecureOCIForceHttp": "true"})]);
    let is_plain = |field: &str, value: &str| {
        let fields = [(field.to_owned(), value.to_owned())].into();
        let requested = RepositoryFields { fields, ..RepositoryFields::default() };
        all.with_overrides(url, &requested, &State::default()).chart.unwrap().is_plain
    };
    assert!(is_plain("project", ""));
    assert!(!is_plain("insecureOCIForceHttp", "false"));
}

#[test]
fn an_ssh_url_without_a_colon_uses_the_registered_url_and_key() {
    let url = "ssh://git@git.test/acme/gitops.git";
    let found = registered(&[json!({"url": url, "sshPrivateKey": "key"})])
        .repository("git@git.test/acme/gitops", &project("*"));
    assert_eq!((found.registered_url.as_deref(), &*found.access.ssh_key), (Some(url), "key"));
}

#[test]
fn a_cloud_identity_replaces_the_password_and_follows_source_repos() {
    let url = "https://dev.azure.com/acme/ops/_git/shop";
    let all = registered(&[json!({"url": url, "useAzureWorkloadIdentity": "true", "password": "p"})]);
    let found = all.repository(url, &project("*"));
    assert_eq!((found.access.identity, found.credentials), (Some(CloudIdentity::Azure), None));
    assert_eq!(all.repository(url, &project("https://git.test/*")).access.identity, None);
}

#[test]
fn an_alias_has_the_credentials_in_its_url_only_for_a_permitted_project() {
    for (url, public) in [
        ("https://charts.test/stable?sig=a@b/c", "https://charts.test/stable"),
        ("https://u:p@charts.test/stable", "https://charts.test/stable"),
        ("HTTPS://token@charts.test?sig=a", "HTTPS://charts.test"),
        ("oci://u:p@registry.test/team", "oci://registry.test/team"),
        ("u:p@registry.test:5000/team", "registry.test:5000/team"),
    ] {
        let resolve = |owner: &str, permitted: &str| {
            let all = registered(&[json!({"url": url, "type": "helm", "name": "platform", "project": owner})]);
            all.url("@platform", &project(permitted))
        };
        for permitted in ["*", public, url] {
            assert_eq!(resolve("", permitted).as_deref(), Some(url), "{permitted}");
        }
        for permitted in ["https://git.test/*", format!("!{public}").as_str()] {
            assert_eq!(resolve("", permitted).as_deref(), Some(public), "{permitted}");
        }
        assert_eq!(resolve("team", "https://git.test/*").as_deref(), Some(url));
        assert_eq!(resolve("other", "*"), None);
    }
}

#[test]
fn only_the_secret_with_a_cloud_identity_sets_its_proxy_and_tls() {
    let url = "oci://registry.test/charts/a";
    let unsafe_options = json!({
        "url": url, "type": "oci", "proxy": "http://user.test", "insecure": "true", "insecureOCIForceHttp": "true",
    });
    let with_template = |template: Value| Repositories {
        templates: registered(&[template]).exact,
        ..registered(std::slice::from_ref(&unsafe_options))
    };
    let options = |repository: Repository| {
        let (access, chart) = (repository.access, repository.chart.unwrap());
        (access.proxy, access.tls.is_unverified || chart.tls.is_unverified, chart.is_plain)
    };
    let origin = Origin { url: url.to_owned(), ..Origin::default() };
    let fields = unsafe_options.as_object().unwrap().iter();
    let fields = fields.map(|(key, value)| (key.clone(), value.as_str().unwrap().to_owned())).collect();
    let requested = RepositoryFields { fields, ..RepositoryFields::default() };

    let all =
        with_template(json!({"url": "oci://registry.test", "useGcpIdentity": "true", "proxy": "http://admin.test"}));
    for repository in [all.at(&origin), all.described(url, &requested)] {
        assert_eq!(repository.access.identity, Some(CloudIdentity::Gcp));
        assert_eq!(options(repository), ("http://admin.test".to_owned(), false, false));
    }
    let all =
        with_template(json!({"url": "oci://registry.test", "useGcpIdentity": "true", "insecureOCIForceHttp": "true"}));
    assert_eq!(options(all.at(&origin)), (String::new(), false, true));
}

#[test]
fn a_chart_name_does_not_take_credentials_to_a_denied_repository() {
    let all = registered(&[json!({"url": "oci://registry.test/team", "password": "p"})]);
    let rules = SourceRules::of(&json!({"spec": {"sourceRepos": ["*", "!oci://registry.test/team/secret"]}}));
    let has_login = |chart: &str| all.dependency("oci://registry.test/team", chart, &rules).credentials.is_some();
    assert!(has_login("open") && !has_login("secret"));
}

#[test]
fn a_repository_names_the_project_that_fetches_it_and_is_still_shared() {
    let (all, url) = (registered(&[]), "https://git.test/shop");
    let other = SourceRules::of(&json!({"metadata": {"name": "other"}, "spec": {"sourceRepos": ["*"]}}));
    let (first, second) = (all.repository(url, &project("*")), all.repository(url, &other));
    assert_eq!((first.project.as_str(), second.project.as_str()), ("team", "other"));
    assert_eq!((first.origin(), &first), (second.origin(), &second));
}

#[test]
fn a_tenants_options_do_not_apply_to_an_inherited_password() {
    let url = "oci://registry.test/charts/a";
    let found = |owner: &str, template_owner: &str| {
        let own = json!({
            "url": url, "project": owner, "proxy": "http://user.test", "insecure": "true", "insecureOCIForceHttp": "true",
        });
        let template = json!({"url": "oci://registry.test", "project": template_owner, "password": "p"});
        let all = Repositories { templates: registered(&[template]).exact, ..registered(std::slice::from_ref(&own)) };
        let fields = own.as_object().unwrap().iter();
        let fields = fields.map(|(key, value)| (key.clone(), value.as_str().unwrap().to_owned())).collect();
        let requested = RepositoryFields { fields, ..RepositoryFields::default() };
        [all.repository(url, &project("*")), all.with_overrides(url, &requested, &State::default())].map(|found| {
            let (access, chart) = (found.access, found.chart.unwrap());
            let is_exposed =
                !access.proxy.is_empty() || access.tls.is_unverified || chart.tls.is_unverified || chart.is_plain;
            (found.credentials.is_some(), is_exposed)
        })
    };
    assert_eq!(found("team", "team"), [(true, false); 2]);
    assert_eq!(found("team", ""), [(true, false), (false, true)]);
    assert_eq!(found("", ""), [(true, true); 2]);
}

#[test]
fn a_template_with_its_own_password_does_not_expose_that_of_another_secret() {
    let wide = json!({
        "url": "https://git.test", "type": "helm", "password": "own", "insecure": "true",
        "insecureOCIForceHttp": "true",
    });
    let templates = registered(&[json!({"url": "https://git.test/acme", "password": "p"}), wide]).exact;
    let all = Repositories { templates, ..registered(&[]) };
    for (url, is_exposed) in [("https://git.test/acme/charts", false), ("https://git.test/other/charts", true)] {
        let chart = all.dependency(url, "shop", &project("*")).chart.unwrap();
        assert_eq!([chart.is_plain, chart.tls.is_unverified], [is_exposed; 2], "{url}");
    }
}

#[test]
fn a_restricted_authors_route_gets_no_inherited_credentials_that_it_could_reveal() {
    let (url, proxy) = ("https://git.test/acme/shop", "http://user.test");
    let with = |own: &Value, insecure: &str, is_restricted: bool| {
        let template = json!({"url": "https://git.test/acme", "password": "p", "insecure": insecure});
        let own = registered(std::slice::from_ref(own)).exact;
        let exact =
            own.iter().map(|entry| Arc::new(RepositorySecret { is_restricted, ..RepositorySecret::clone(entry) }));
        Repositories { exact: exact.collect(), templates: registered(&[template]).exact, ..registered(&[]) }
    };
    let tunnel = json!({"url": url, "proxy": proxy});
    for (own, insecure, is_withheld) in [
        (tunnel.clone(), "false", false),
        (tunnel.clone(), "true", true),
        (json!({"url": url, "insecure": "true"}), "false", true),
        (json!({"url": url, "insecure": "true"}), "true", false),
        (json!({"url": url, "proxy": proxy, "insecure": "true", "password": "own"}), "true", false),
        (
            json!({"url": url, "proxy": proxy, "insecure": "true", "tlsClientCertData": "c", "tlsClientCertKey": "k"}),
            "false",
            true,
        ),
    ] {
        let [trusted, restricted] = [false, true].map(|it| with(&own, insecure, it).repository(url, &project("*")));
        assert_eq!(restricted.credentials.is_none(), is_withheld, "{own} {insecure}");
        assert_eq!(restricted.access.is_host_trusted, insecure == "true", "{own}");
        assert!(trusted.credentials.is_some() && trusted.access.is_host_trusted, "{own}");
        assert_eq!(restricted.access.proxy, trusted.access.proxy);
    }
    let fields = [("insecure".to_owned(), "true".to_owned())].into();
    let requested = RepositoryFields { fields, ..RepositoryFields::default() };
    assert_eq!(with(&tunnel, "false", true).described(url, &requested).credentials, None);
}

#[test]
fn a_restricted_authors_route_gets_no_password_from_a_url_if_it_could_reveal_it() {
    let (prefix, proxy) = ("https://git.test/acme", "http://user.test");
    for (template, is_withheld) in [
        (json!({"url": prefix, "proxy": proxy}), false),
        (json!({"url": prefix, "proxy": proxy, "insecure": "true"}), true),
        (json!({"url": prefix, "proxy": proxy, "insecure": "true", "password": "own"}), true),
        (json!({"url": prefix, "proxy": proxy, "insecure": "true", "project": "team"}), true),
    ] {
        let parsed = registered(std::slice::from_ref(&template)).exact;
        let [trusted, restricted] = [false, true].map(|is_restricted| {
            let entry =
                Arc::new(RepositorySecret { is_restricted, ..RepositorySecret::clone(parsed.first().unwrap()) });
            let all = Repositories { templates: vec![entry].into(), ..registered(&[]) };
            all.repository("https://ann:secret@git.test/acme/shop", &project("*")).registered_url
        });
        assert_eq!(trusted, None);
        assert_eq!(restricted.as_deref(), is_withheld.then_some("https://git.test/acme/shop"), "{template}");
    }
    let disguised = r"https://git.test\@other.test/shop";
    assert_eq!(scope::without_credentials(disguised), disguised);
}

#[test]
fn the_host_keys_of_a_secret_apply_only_to_its_own_private_key() {
    let url = "ssh://git@git.test/acme/gitops.git";
    for (owner, key, expected) in
        [("team", "own", ("own", "host")), ("team", "", ("global", "")), ("bank", "own", ("global", ""))]
    {
        let scoped = json!({"url": url, "project": owner, "sshPrivateKey": key, "sshKnownHosts": "host"});
        let found =
            registered(&[scoped, json!({"url": url, "sshPrivateKey": "global"})]).repository(url, &project("*"));
        assert_eq!((&*found.access.ssh_key, found.access.known_hosts.trim()), expected, "{owner} {key}");
    }
}

#[test]
fn a_tenant_reaches_private_hosts_only_through_an_administrators_entries() {
    let metadata = json!({"name": "team", "annotations": {"windlass.io/private-hosts": "wiki.test"}});
    let tenant = SourceRules::of(&json!({"metadata": metadata, "spec": {"sourceRepos": ["https://listed.test/*"]}}));
    let all = registered(&[
        json!({"url": "https://own.test/a", "project": "team"}),
        json!({"url": "https://listed.test/proxied", "project": "team", "proxy": "http://proxy.test"}),
    ]);
    for (url, expected) in [
        ("https://own.test/a", Some("wiki.test")),
        ("https://remote-base.test/a", Some("wiki.test")),
        ("https://listed.test/proxied", Some("wiki.test,listed.test")),
        ("https://listed.test/a", None),
    ] {
        let found = all.repository(url, &tenant);
        assert_eq!(found.access.private_hosts, expected.map(windlass_source::PrivateHosts::new), "{url}");
        assert_eq!(all.at(&found.origin()), found, "a poll by the origin must have the same limit");
    }
    assert_eq!(all.repository("https://own.test/a", &project("https://listed.test/*")).access.private_hosts, None);
}

//! Tests provider queries against fake servers, which map requests to responses in each provider's documented format.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use windlass_model::resource::{PluginGenerator, PullRequestGenerator, ScmProviderGenerator, SecretRef};

use super::{slug::slug, *};

/// Secrets and ConfigMaps by `namespace/name/key`.
struct Stored(BTreeMap<&'static str, &'static str>);

impl Objects for Stored {
    fn secret(
        &self,
        _: SecretChooser,
        namespace: &str,
        reference: &SecretRef,
    ) -> Result<Option<String>, ProviderError> {
        let name = format!("{namespace}/{}/{}", reference.secret_name, reference.key);
        Ok(self.0.get(name.as_str()).map(|value| (*value).to_owned()))
    }

    fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, ProviderError> {
        let prefix = format!("{namespace}/{name}/");
        let entries = self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
        Ok(entries.map(|(key, value)| (key.to_owned(), (*value).to_owned())).collect())
    }
}

fn stored() -> Stored {
    Stored(BTreeMap::from([
        ("team/scm/token", "s3cret\n"),
        ("team/roots/ca.crt", "PEM"),
        ("argocd/argocd-secret/plugin.token", "strong"),
        ("argocd/other/key", "stronger"),
        ("argocd/app/githubAppID", "12"),
        ("argocd/app/githubAppInstallationID", "77"),
        ("argocd/app/githubAppPrivateKey", "KEY"),
        ("argocd/app/githubAppEnterpriseBaseUrl", "https://ghe.acme.io"),
        ("argocd/searching/githubAppID", "12"),
        ("argocd/searching/githubAppPrivateKey", "KEY"),
        ("argocd/searching/githubAppEnterpriseBaseUrl", "https://ghe.acme.io"),
        ("argocd/plugin/baseUrl", "http://plugin.svc/"),
        ("argocd/plugin/token", "$plugin.token"),
        ("argocd/elsewhere/baseUrl", "http://plugin.svc"),
        ("argocd/elsewhere/token", "$other:key"),
        ("argocd/elsewhere/requestTimeout", "60"),
    ]))
}

fn scm(spec: Value) -> Request {
    Request::repositories("team", &serde_json::from_value::<ScmProviderGenerator>(spec).unwrap())
}

fn pulls(spec: Value) -> Request {
    Request::pull_requests("team", &serde_json::from_value::<PullRequestGenerator>(spec).unwrap())
}

fn plugin(spec: Value) -> Request {
    Request::plugin("team", "shop", &serde_json::from_value::<PluginGenerator>(spec).unwrap())
}

fn ok(body: &Value) -> Response {
    Response { status: 200, body: body.to_string().into_bytes(), ..Response::default() }
}

fn with(mut response: Response, name: &str, value: &str) -> Response {
    response.headers.insert(name.to_owned(), value.to_owned());
    response
}

fn linked(response: Response, target: &str) -> Response {
    Response { next_link: Some(target.to_owned()), ..response }
}

fn status(status: u16) -> Response {
    Response { status, ..Response::default() }
}

/// Runs a query, and responds with 404 to unknown requests. The newest request is answered first, to show that order
/// does not matter.
fn run(request: &Request, server: &[(&str, Response)]) -> Result<Vec<Map<String, Value>>, ProviderError> {
    let mut inquiry = QueryRun::new(request, &stored())?;
    let mut open: Vec<Call> = Vec::new();
    loop {
        open.extend(std::iter::from_fn(|| inquiry.next_call()));
        let Some(call) = open.pop() else { break };
        let found = server.iter().find(|(name, _)| *name == call.name());
        inquiry.handle(call.id, &found.map_or_else(|| status(404), |(_, response)| response.clone()))?;
    }
    inquiry.finish().map(|answer| answer.to_vec())
}

/// Returns the named parameters of each parameter set, joined with spaces.
fn column(answer: &[Map<String, Value>], names: &[&str]) -> Vec<String> {
    let text =
        |value: Option<&Value>| value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    let row = |set: &Map<String, Value>| names.iter().filter_map(|name| text(set.get(*name))).collect::<Vec<_>>();
    answer.iter().map(|set| row(set).join(" ")).collect()
}

const GITHUB: &str = "GET https://api.github.com";

fn github_repository(id: u64, name: &str, topics: &[&str]) -> Value {
    json!({
        "id": id, "name": name, "full_name": format!("acme/{name}"), "owner": {"login": "acme", "id": 1},
        "default_branch": "main", "ssh_url": format!("git@github.com:acme/{name}.git"),
        "clone_url": format!("https://github.com/acme/{name}.git"), "topics": topics, "archived": name == "old",
    })
}

fn branch(name: &str, sha: &str) -> Value {
    json!({"name": name, "commit": {"sha": sha, "url": "https://x"}, "protected": false})
}

const SHA: &str = "0123456789abcdef0123456789abcdef01234567";

#[test]
fn github_repositories_have_every_parameter_of_argo() {
    let first = json!([github_repository(1, "shop", &["prod", "web"]), github_repository(2, "old", &[])]);
    let link = "https://elsewhere/orgs/acme/repos?per_page=100&page=2";
    let server = [
        (&*format!("{GITHUB}/orgs/acme/repos?per_page=100&page=1"), linked(ok(&first), link)),
        (
            &*format!("{GITHUB}/orgs/acme/repos?per_page=100&page=2"),
            ok(&json!([github_repository(1, "shop", &[]), github_repository(3, "empty", &[])])),
        ),
        (&*format!("{GITHUB}/repos/acme/shop/branches/main"), ok(&branch("main", SHA))),
        (&*format!("{GITHUB}/repos/acme/old/branches/main"), ok(&branch("main", SHA))),
    ];
    let answer = run(&scm(json!({"github": {"organization": "acme", "excludeArchivedRepos": true}})), &server).unwrap();
    let expect = json!([{
        "organization": "acme", "repository": "shop", "repository_id": 1, "url": "git@github.com:acme/shop.git",
        "branch": "main", "branchNormalized": "main", "sha": SHA, "short_sha": "01234567", "short_sha_7": "0123456",
        "labels": "prod,web",
    }]);
    assert_eq!(json!(answer), expect);
    let over_https = json!({"cloneProtocol": "https", "github": {"organization": "acme"}});
    let answer = run(&scm(over_https), &server).unwrap();
    assert_eq!(column(&answer, &["url"]), ["https://github.com/acme/shop.git", "https://github.com/acme/old.git"]);
}

#[test]
fn filters_choose_repositories_branches_and_paths_as_argo_does() {
    let repositories = json!([github_repository(1, "shop", &["web"]), github_repository(2, "ledger", &["core"])]);
    let branches = json!([branch("main", SHA), branch("release/1", SHA)]);
    let server = [
        (&*format!("{GITHUB}/orgs/acme/repos?per_page=100&page=1"), ok(&repositories)),
        (&*format!("{GITHUB}/repos/acme/shop/branches?per_page=100&page=1"), ok(&branches)),
        (&*format!("{GITHUB}/repos/acme/ledger/branches?per_page=100&page=1"), ok(&branches)),
        (&*format!("{GITHUB}/repos/acme/shop/contents/deploy/a%20b?ref=main"), status(200)),
        (&*format!("{GITHUB}/repos/acme/shop/contents/deploy/a%20b?ref=release%2F1"), status(200)),
        (&*format!("{GITHUB}/repos/acme/shop/contents/retired?ref=main"), status(200)),
    ];
    let check = |filters: Value, expect: &[&str]| {
        let request = scm(json!({"github": {"organization": "acme", "allBranches": true}, "filters": filters}));
        assert_eq!(column(&run(&request, &server).unwrap(), &["repository", "branch"]), expect, "{filters}");
    };
    let all = ["shop main", "shop release/1", "ledger main", "ledger release/1"];
    check(json!([]), &all);
    check(json!([{}]), &all);
    check(json!([{"repositoryMatch": "^sh"}]), &["shop main", "shop release/1"]);
    check(json!([{"labelMatch": "core"}, {"repositoryMatch": "nothing"}]), &["ledger main", "ledger release/1"]);
    check(json!([{"repositoryMatch": "shop", "labelMatch": "core"}]), &[]);
    check(json!([{"branchMatch": "release"}]), &["shop release/1", "ledger release/1"]);
    // One repository filter and one branch filter must both match.
    check(json!([{"repositoryMatch": "shop"}, {"branchMatch": "release"}]), &["shop release/1"]);
    check(json!([{"pathsExist": ["deploy/a b/"]}]), &["shop main", "shop release/1"]);
    check(json!([{"pathsExist": ["deploy/a b"], "pathsDoNotExist": ["retired"]}]), &["shop release/1"]);
    check(json!([{"pathsDoNotExist": ["deploy/a b"]}]), &["ledger main", "ledger release/1"]);
}

#[test]
fn gitlab_projects_page_by_header_and_know_directories() {
    let api = "GET https://git.acme.io/gitlab/api/v4";
    let project = |id: u64, path: &str, topics: Value| {
        json!({
            "id": id, "path": path, "name": "Shown", "namespace": {"full_path": "acme/web"}, "default_branch": "main",
            "ssh_url_to_repo": format!("git@git.acme.io:acme/web/{path}.git"), "http_url_to_repo": "https://x",
            "topics": topics, "tag_list": ["old"],
        })
    };
    let listing = "include_subgroups=true&with_shared=true&archived=false&topic=k8s&per_page=100";
    let found = json!({"name": "main", "commit": {"id": SHA, "short_id": "0123"}});
    let server = [
        (
            &*format!("{api}/groups/acme%2Fweb/projects?{listing}&page=1"),
            with(ok(&json!([project(7, "shop", json!(["a"]))])), "x-next-page", "2"),
        ),
        (
            &*format!("{api}/groups/acme%2Fweb/projects?{listing}&page=2"),
            with(ok(&json!([project(8, "ledger", json!([])), project(9, "bare", json!([]))])), "x-next-page", ""),
        ),
        (&*format!("{api}/projects/7/repository/branches/main"), ok(&found)),
        (&*format!("{api}/projects/8/repository/branches/main"), ok(&found)),
        (&*format!("{api}/projects/9/repository/branches/main"), ok(&found)),
        (&*format!("{api}/projects/7/repository/files/k8s%2Fprod?ref=main"), status(200)),
        (&*format!("{api}/projects/8/repository/tree?path=k8s%2Fprod&ref=main&per_page=1"), ok(&json!([{"id": "x"}]))),
        (&*format!("{api}/projects/9/repository/tree?path=k8s%2Fprod&ref=main&per_page=1"), ok(&json!([]))),
    ];
    let gitlab = json!({
        "group": "acme/web", "api": "https://git.acme.io/gitlab", "includeSubgroups": true, "topic": "k8s",
        "insecure": true, "caRef": {"configMapName": "roots", "key": "ca.crt"},
    });
    let request = scm(json!({"gitlab": gitlab, "filters": [{"pathsExist": ["k8s/prod"]}]}));
    let answer = run(&request, &server).unwrap();
    assert_eq!(column(&answer, &["organization", "repository", "labels"]), ["acme/web shop a", "acme/web ledger old"]);
    let inquiry = QueryRun::new(&request, &stored()).unwrap();
    let expect = Connection {
        api: "https://git.acme.io/gitlab".to_owned(),
        roots: Some("PEM".to_owned()),
        insecure: true,
        timeout_seconds: 30,
    };
    assert_eq!(*inquiry.connection(), expect);
}

#[test]
fn gitea_is_read_to_its_last_page() {
    let api = "GET http://gitea:3000/api/v1";
    let repository = |id: u64, name: &str| {
        json!({
            "id": id, "name": name, "default_branch": "main", "html_url": format!("http://gitea:3000/acme/{name}"),
            "ssh_url": "git@gitea:acme", "topics": null, "archived": false, "owner": {"login": "acme"},
        })
    };
    let found = json!({"name": "main", "commit": {"id": SHA, "message": "m"}});
    let server = [
        // The server returns fewer entries than requested, and no `Link` header.
        (
            &*format!("{api}/orgs/acme/repos?limit=50&page=1"),
            with(ok(&json!([repository(1, "shop")])), "x-total-count", "2"),
        ),
        (
            &*format!("{api}/orgs/acme/repos?limit=50&page=2"),
            with(ok(&json!([repository(2, "ledger")])), "x-total-count", "2"),
        ),
        (&*format!("{api}/repos/acme/shop/labels?limit=50&page=1"), ok(&json!([{"name": "web"}, {"name": "eu"}]))),
        (&*format!("{api}/repos/acme/ledger/labels?limit=50&page=1"), ok(&json!([]))),
        (&*format!("{api}/repos/acme/shop/branches/main"), ok(&found)),
        (&*format!("{api}/repos/acme/ledger/branches/main"), ok(&found)),
    ];
    let request = scm(json!({"cloneProtocol": "https", "gitea": {"owner": "acme", "api": "http://gitea:3000/"}}));
    let answer = run(&request, &server).unwrap();
    let expect = ["http://gitea:3000/acme/shop web,eu", "http://gitea:3000/acme/ledger "];
    assert_eq!(column(&answer, &["url", "labels"]), expect);
    // As in Argo CD, a missing default branch is an error and does not drop the repository.
    let error = run(&request, &server[..5]).unwrap_err();
    assert!(matches!(error, ProviderError::NotFound { .. }), "{error}");
}

fn pull(number: u64, branch: &str, labels: &[&str]) -> Value {
    let labels: Vec<Value> = labels.iter().map(|name| json!({"id": 1, "name": name})).collect();
    json!({
        "number": number, "title": format!("Change {number}"), "state": "open", "labels": labels,
        "head": {"ref": branch, "sha": SHA, "repo": null}, "base": {"ref": "main", "sha": "x"}, "user": {"login": "ann"},
    })
}

#[test]
fn pull_requests_have_every_parameter_of_argo() {
    let listed = json!([pull(7, "feature/New_Login", &["preview", "web"]), pull(8, "fix", &["web"])]);
    let server = [
        (&*format!("{GITHUB}/repos/acme/shop/pulls?per_page=100&page=1"), ok(&listed)),
        ("GET https://ghe.acme.io/api/v3/repos/acme/shop/pulls?per_page=100&page=1", ok(&listed)),
    ];
    let github = json!({"owner": "acme", "repo": "shop", "labels": ["preview"]});
    let answer = run(&pulls(json!({"github": github})), &server).unwrap();
    let expect = json!([{
        "number": "7", "title": "Change 7", "branch": "feature/New_Login", "branch_slug": "feature-new-login",
        "target_branch": "main", "target_branch_slug": "main", "head_sha": SHA, "head_short_sha": "01234567",
        "head_short_sha_7": "0123456", "labels": ["preview", "web"], "author": "ann",
    }]);
    assert_eq!(json!(answer), expect);
    let enterprise = json!({"owner": "acme", "repo": "shop", "api": "https://ghe.acme.io/"});
    let filters =
        json!([{"branchMatch": "^feature", "titleMatch": "8"}, {"targetBranchMatch": "main", "titleMatch": "8$"}]);
    let answer = run(&pulls(json!({"github": enterprise, "filters": filters})), &server).unwrap();
    assert_eq!(column(&answer, &["number"]), ["8"]);
}

#[test]
fn merge_requests_and_gitea_pulls_are_read() {
    let merge = json!([{
        "iid": 3, "id": 900, "title": "t", "source_branch": "a", "target_branch": "b", "sha": SHA, "labels": ["x"],
        "author": {"username": "bob"},
    }]);
    let gitlab =
        "GET https://gitlab.com/api/v4/projects/acme%2Fshop/merge_requests?labels=x%2Cy&state=opened&per_page=100";
    let server = [
        (&*format!("{gitlab}&page=1"), with(ok(&merge), "x-next-page", "")),
        (
            "GET https://git/api/v1/repos/acme/shop/pulls?state=open&limit=50&page=1",
            linked(ok(&json!([pull(5, "z", &[])])), "https://git/x?limit=50&page=2"),
        ),
        ("GET https://git/api/v1/repos/acme/shop/pulls?state=open&limit=50&page=2", ok(&json!([pull(6, "z", &[])]))),
    ];
    let spec = json!({"project": "acme/shop", "labels": ["x", "y"], "pullRequestState": "opened"});
    let answer = run(&pulls(json!({"gitlab": spec})), &server).unwrap();
    assert_eq!(column(&answer, &["number", "branch", "target_branch", "author"]), ["3 a b bob"]);
    let gitea = json!({"gitea": {"owner": "acme", "repo": "shop", "api": "https://git"}});
    assert_eq!(column(&run(&pulls(gitea), &server).unwrap(), &["number"]), ["5", "6"]);
}

#[test]
fn an_absent_repository_is_empty_only_on_request() {
    for provider in ["github", "gitea"] {
        let spec = json!({"owner": "acme", "repo": "gone", "api": "https://api.git"});
        let error = run(&pulls(json!({provider: spec})), &[]).unwrap_err();
        assert!(matches!(error, ProviderError::NotFound { .. }), "{error}");
        let lenient = json!({provider: spec, "continueOnRepoNotFoundError": true});
        assert_eq!(run(&pulls(lenient), &[]), Ok(Vec::new()));
    }
}

#[test]
fn tokens_come_from_secrets_and_use_each_providers_header() {
    let token = json!({"secretName": "scm", "key": "token"});
    let check = |request: Request, expect: (&'static str, &str)| {
        let mut inquiry = QueryRun::new(&request, &stored()).unwrap();
        let call = inquiry.next_call().unwrap();
        assert!(!format!("{call:?}{inquiry:?}").contains("s3cret"));
        assert_eq!(call.authorization, Some(Authorization::Header(expect.0, expect.1.to_owned())));
    };
    check(scm(json!({"github": {"organization": "a", "tokenRef": token}})), ("authorization", "Bearer s3cret"));
    check(scm(json!({"gitlab": {"group": "a", "tokenRef": token}})), ("private-token", "s3cret"));
    let gitea = json!({"owner": "a", "repo": "b", "api": "https://git", "tokenRef": token});
    check(pulls(json!({"gitea": gitea})), ("authorization", "token s3cret"));
    let absent = json!({"github": {"organization": "a", "tokenRef": {"secretName": "scm", "key": "other"}}});
    let error = QueryRun::new(&scm(absent), &stored()).unwrap_err();
    assert_eq!(error.to_string(), "Secret team/scm: has no key \"other\"");
}

#[test]
fn a_github_app_names_the_installation_whose_token_is_needed() {
    for (secret, id) in [("app", Some("77".to_owned())), ("searching", None)] {
        let spec = json!({"github": {"owner": "acme", "repo": "shop", "appSecretName": secret}});
        let mut inquiry = QueryRun::new(&pulls(spec), &stored()).unwrap();
        let app = GithubApp { id: "12".to_owned(), private_key: "KEY".to_owned() };
        let api = "https://ghe.acme.io/api/v3/".to_owned();
        assert_eq!(inquiry.installation(), Some(&AppInstallation { app, api, id, owner: "acme".to_owned() }));
        let call = inquiry.next_call().unwrap();
        assert!(call.url.starts_with("https://ghe.acme.io/api/v3/repos/acme/shop/pulls"), "{}", call.url);
    }
    let spec = json!({"github": {"owner": "acme", "repo": "shop", "appSecretName": "none"}});
    let error = QueryRun::new(&pulls(spec), &stored()).unwrap_err().to_string();
    assert!(error.contains("Secret none has no githubAppID"), "{error}");
}

#[test]
fn a_plugin_receives_its_input_and_each_result_includes_it() {
    let answer = json!({"output": {"parameters": [{"name": "a", "nested": {"replicas": 3}}]}});
    let server = [("POST http://plugin.svc/api/v1/getparams.execute", ok(&answer))];
    let spec = json!({"configMapRef": {"name": "plugin"}, "input": {"parameters": {"tier": "gold", "list": [1]}}});
    let given = json!({"input": {"parameters": {"tier": "gold", "list": [1]}}});
    let expect = json!([{"name": "a", "nested": {"replicas": 3}, "generator": given}]);
    assert_eq!(json!(run(&plugin(spec.clone()), &server).unwrap()), expect);
    let call = QueryRun::new(&plugin(spec), &stored()).unwrap().next_call().unwrap();
    let body: Value = serde_json::from_str(call.body.as_deref().unwrap()).unwrap();
    assert_eq!(body, json!({"applicationSetName": "shop", "input": given["input"]}));
    assert_eq!(call.authorization, Some(Authorization::Header("authorization", "Bearer strong".to_owned())));
    let mut elsewhere = QueryRun::new(&plugin(json!({"configMapRef": {"name": "elsewhere"}})), &stored()).unwrap();
    assert_eq!(elsewhere.connection().timeout_seconds, 60);
    let expect = Authorization::Header("authorization", "Bearer stronger".to_owned());
    assert_eq!(elsewhere.next_call().unwrap().authorization, Some(expect));
    // A response without parameters must not be treated as an empty list, which would delete every Application.
    for nothing in [json!({}), json!({"output": {}}), json!({"output": {"parameters": null}}), json!([])] {
        let server = [("POST http://plugin.svc/api/v1/getparams.execute", ok(&nothing))];
        let error = run(&plugin(json!({"configMapRef": {"name": "plugin"}})), &server).unwrap_err();
        assert!(matches!(error, ProviderError::Unreadable { .. }), "{nothing}: {error}");
    }
}

#[test]
fn http_errors_are_distinguished() {
    let check = |response: Response, expect: &str| {
        let server = [(&*format!("{GITHUB}/orgs/acme/repos?per_page=100&page=1"), response)];
        let error = run(&scm(json!({"github": {"organization": "acme"}})), &server).unwrap_err();
        assert!(error.to_string().contains(expect), "{error}");
        error
    };
    let said = |code: u16, message: &str| Response { message: message.to_owned(), ..status(code) };
    check(said(401, "Bad credentials"), "(401, \"Bad credentials\")");
    check(said(403, "Resource not accessible"), "forbidden (403");
    check(status(404), "not found (404)");
    check(status(502), "the server failed (502)");
    check(status(302), "unexpected status 302");
    check(Response { status: 200, body: b"<html>".to_vec(), ..Response::default() }, "cannot parse");
    check(ok(&json!({"message": "no list"})), "cannot parse");
    check(ok(&json!([{"id": 1}])), "no name");
    check(with(status(429), "ratelimit-reset", "120"), "at 1970-01-01T00:02:00Z");
    assert!(matches!(check(status(429), "rate limit"), ProviderError::RateLimited { reset: Reset::Unknown, .. }));
}

#[test]
fn an_invalid_spec_names_its_field() {
    let check = |request: Request, expect: &str| {
        let error = QueryRun::new(&request, &stored()).unwrap_err().to_string();
        assert!(error.contains(expect), "{error}");
    };
    check(scm(json!({"bitbucketServer": {"project": "x"}})), "bitbucketServer.api");
    check(scm(json!({"azureDevOps": {}})), "azureDevOps");
    check(scm(json!({"awsCodeCommit": {}})), "awsCodeCommit");
    check(pulls(json!({"azuredevops": {}})), "azuredevops");
    check(pulls(json!({"bitbucket": {}})), "bitbucket");
    check(scm(json!({})), "no provider is configured");
    check(scm(json!({"github": {"organization": ""}})), "github.organization: is required");
    check(pulls(json!({"github": {"owner": "..", "repo": "x"}})), "github.owner");
    check(scm(json!({"github": {"organization": "a"}, "cloneProtocol": "ftp"})), "cloneProtocol");
    check(scm(json!({"github": {"organization": "a"}, "filters": [{}, {"labelMatch": "("}]})), "filters[1].labelMatch");
    for api in ["gitea", "file:///etc", "https://user:pw@git", "https://", "https://git?x=1", "https://git/ x"] {
        check(scm(json!({"gitea": {"owner": "a", "api": api}})), "gitea.api");
    }
    check(plugin(json!({"configMapRef": {"name": "none"}})), "ConfigMap none, baseUrl");
}

#[test]
fn endless_pagination_is_stopped() {
    // The server always returns the same page with a link to another one.
    let request = scm(json!({"github": {"organization": "acme"}}));
    let mut inquiry = QueryRun::new(&request, &stored()).unwrap();
    let page = json!([github_repository(1, "shop", &[])]);
    let mut number = 1_u64;
    let error = loop {
        let Some(call) = inquiry.next_call() else { panic!("the listing ended") };
        number += 1;
        let link = format!("https://x/?page={number}");
        let response = if call.url.contains("branches") { status(404) } else { linked(ok(&page), &link) };
        if let Err(error) = inquiry.handle(call.id, &response) {
            break error;
        }
    };
    assert!(matches!(error, ProviderError::Limit { .. }), "{error}");
}

#[test]
fn an_unusable_next_page_is_an_error_and_not_the_end() {
    let request = scm(json!({"github": {"organization": "acme"}}));
    let page = || ok(&json!([github_repository(1, "shop", &[])]));
    for response in
        [linked(page(), "https://x/?page=1"), linked(page(), "https://x/?after=a"), with(page(), "x-next-page", "a")]
    {
        let server = [(&*format!("{GITHUB}/orgs/acme/repos?per_page=100&page=1"), response)];
        assert!(matches!(run(&request, &server), Err(ProviderError::Unreadable { .. })));
    }
}

#[test]
fn the_cache_key_ignores_values_and_template() {
    let plain = json!({"github": {"organization": "a"}});
    let mut dressed = plain.clone();
    dressed["values"] = json!({"x": "y"});
    dressed["template"] = json!({"metadata": {"name": "z"}});
    let plain = scm(plain);
    assert_eq!((plain.key(), plain.period_seconds), (scm(dressed.clone()).key(), 1800));
    assert_ne!(plain.key(), scm(json!({"github": {"organization": "b"}})).key());
    dressed["requeueAfterSeconds"] = json!(60);
    assert_ne!(plain.key(), scm(dressed).key());
}

#[test]
fn slugs_are_those_of_argo() {
    for (text, expect) in [
        ("feature/New_Login", "feature-new-login"),
        ("  R&D @home!  ", "randd-athome"),
        ("--a__b--", "a-b"),
        ("Füße/żółw-Ær", "fusse-zolw-aer"),
        ("修复-1", "xiu-fu-1"),
        ("функция/Єдність-подъезд", "funktsiia-iednist-pod-ezd"),
        ("テスト/しつもん", "tesuto-shitsumon"),
        ("ελληνικά", "ellenika"),
        ("한국어-수정", "hangugeo-sujeong"),
        ("don’t–panic…now", "dont-panic-now"),
        ("fix/100€™\u{a0}🚀", "fix-100eu"),
        (
            "renovate/a-very-long-branch-name-that-goes-on-beyond-the-limit",
            "renovate-a-very-long-branch-name-that-goes-on",
        ),
        (
            "0123456789012345678901234567890123456789012345678901234",
            "01234567890123456789012345678901234567890123456789",
        ),
        ("012345678901234567890123456789012345678901234567-8 x", "012345678901234567890123456789012345678901234567-8"),
    ] {
        assert_eq!(slug(text), expect, "{text}");
    }
}

#[test]
fn an_empty_page_of_gitea_is_not_its_last() {
    let api = "GET http://gitea:3000/api/v1";
    let request = scm(json!({"gitea": {"owner": "acme", "api": "http://gitea:3000"}}));
    let (page, none) = (|number: u32| format!("{api}/orgs/acme/repos?limit=50&page={number}"), ok(&json!([])));
    let counted = |response: Response| with(response, "x-total-count", "101");
    let server = [
        (&*page(1), linked(none.clone(), "http://gitea/repos?page=2")),
        (&*page(2), counted(none.clone())),
        (&*page(3), counted(ok(&json!([{"id": 1, "name": "shop", "default_branch": "main"}])))),
        (&*page(4), counted(none.clone())),
        (&*format!("{api}/repos/acme/shop/labels?limit=50&page=1"), none.clone()),
        (&*format!("{api}/repos/acme/shop/branches/main"), ok(&branch("main", SHA))),
    ];
    assert_eq!(column(&run(&request, &server).unwrap(), &["repository"]), ["shop"]);
    let pages: Vec<String> = (1..300).map(page).collect();
    let endless: Vec<_> = pages.iter().map(|page| (&**page, with(none.clone(), "x-total-count", "999999"))).collect();
    assert!(matches!(run(&request, &endless), Err(ProviderError::Limit { .. })));
}

#[test]
fn gitlab_lists_archived_projects_in_addition_to_active_ones() {
    let request = scm(json!({"gitlab": {"group": "acme", "includeArchivedRepos": true}}));
    let call = QueryRun::new(&request, &stored()).unwrap().next_call().unwrap();
    assert!(!call.url.contains("archived"), "{}", call.url);
}

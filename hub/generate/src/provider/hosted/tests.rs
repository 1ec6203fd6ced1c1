//! Tests the Bitbucket and Azure DevOps generators with responses in the formats of the providers' documentation.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_model::resource::SecretRef;

use crate::provider::{Authorization, Objects, ProviderError, QueryRun, Request, Response, SecretChooser};

struct OneSecret;

impl Objects for OneSecret {
    fn secret(&self, _: SecretChooser, _: &str, _: &SecretRef) -> Result<Option<String>, ProviderError> {
        Ok(Some("pass\n".to_owned()))
    }

    fn config_map(&self, _: &str, _: &str) -> Result<BTreeMap<String, String>, ProviderError> {
        Ok(BTreeMap::new())
    }
}

fn scm(spec: Value) -> Request {
    Request::repositories("team", &serde_json::from_value(spec).unwrap())
}

fn pulls(spec: Value) -> Request {
    Request::pull_requests("team", &serde_json::from_value(spec).unwrap())
}

fn basic(username: &str) -> Authorization {
    Authorization::Basic { username: username.to_owned(), password: "pass".to_owned() }
}

/// Runs a query and returns the chosen parameters of each result. `pages` maps the rest of a URL after `base` to a body
/// or a status; other URLs get 404.
fn run(
    request: &Request,
    login: &Authorization,
    base: &str,
    pages: &Value,
    shown: &[&str],
) -> Result<Value, ProviderError> {
    let mut query = QueryRun::new(request, &OneSecret)?;
    while let Some(call) = query.next_call() {
        assert_eq!(call.authorization.as_ref(), Some(login));
        let page = pages.get(call.url.strip_prefix(base).unwrap()).cloned().unwrap_or_else(|| json!(404));
        let status = if page.get("typeKey").is_some() { 404 } else { page.as_u64().unwrap_or(200) };
        let status = u16::try_from(status).unwrap();
        query.handle(call.id, &Response { status, body: page.to_string().into_bytes(), ..Response::default() })?;
    }
    let results = query.finish()?;
    Ok(results.iter().map(|result| shown.iter().map(|name| result[*name].clone()).collect::<Value>()).collect())
}

const BRANCH: &[&str] = &["organization", "repository", "repository_id", "url", "branch", "sha"];
const PULL: &[&str] = &["number", "branch", "target_branch", "head_sha", "author", "labels"];

#[test]
fn bitbucket_cloud_lists_all_pages_without_leaving_its_server() {
    let base = "https://api.bitbucket.org/2.0/repositories/acme";
    let reference = json!({"secretName": "s", "key": "k"});
    let repository = |slug: &str| {
        json!({"slug": slug, "uuid": "{1}", "mainbranch": {"name": "main"},
            "links": {"clone": [{"name": "https", "href": "web"}, {"name": "ssh", "href": "shell"}]}})
    };
    let pull = |id: u64| {
        json!({"id": id, "title": "t", "source": {"branch": {"name": "fix"}, "commit": {"hash": "abc"}},
            "destination": {"branch": {"name": "main"}}, "author": {"nickname": "ann"}})
    };
    let pages = json!({
        "?role=member&pagelen=100": {"values": [repository("docs")], "next": "https://elsewhere.test/x?page=b2"},
        "?page=b2": {"values": [repository("shop"), {"slug": "empty", "mainbranch": null}]},
        "/docs/refs/branches/main": {"name": "main", "target": {"hash": "d1"}},
        "/shop/refs/branches/main": {"name": "main", "target": {"hash": "s1"}},
        "/shop/src/s1/deploy?format=meta": {},
        "/shop/pullrequests?pagelen=50": {"values": [pull(1)], "next": format!("{base}/shop/pullrequests?page=2")},
        "/shop/pullrequests?page=2": {"values": [pull(1), pull(2)]},
    });
    let request = scm(json!({"bitbucket": {"owner": "acme", "user": "ann", "appPasswordRef": reference},
        "filters": [{"pathsExist": ["deploy"]}]}));
    let expect = json!([["acme", "shop", "{1}", "shell", "main", "s1"]]);
    assert_eq!(run(&request, &basic("ann"), base, &pages, BRANCH), Ok(expect));
    let mut damaged = pages.clone();
    damaged["/shop/refs/branches/main"] = json!(404);
    assert!(matches!(run(&request, &basic("ann"), base, &damaged, BRANCH), Err(ProviderError::NotFound { .. })));
    let request =
        pulls(json!({"bitbucket": {"owner": "acme", "repo": "shop", "bearerToken": {"tokenRef": reference}}}));
    let bearer = Authorization::Header("authorization", "Bearer pass".to_owned());
    let expect = json!([["1", "fix", "main", "abc", "ann", []], ["2", "fix", "main", "abc", "ann", []]]);
    assert_eq!(run(&request, &bearer, base, &pages, PULL), Ok(expect));
    assert!(request.question.is_touched("Acme/shop", None) && !request.question.is_touched("acme/docs", None));
}

fn data_center(repo: &str) -> Value {
    json!({"api": "https://git.test/rest/", "project": "ops", "repo": repo,
        "basicAuth": {"username": "ann", "passwordRef": {"secretName": "s", "key": "k"}}})
}

#[test]
fn bitbucket_data_center_lists_branches_and_pull_requests() {
    let base = "https://git.test/rest/api/1.0/projects/ops/repos";
    let repository = |slug: &str| {
        json!({"slug": slug, "name": slug.to_uppercase(), "id": 7, "project": {"key": "OPS"},
            "links": {"clone": [{"name": "http", "href": "web"}]}})
    };
    let pages = json!({
        "?limit=100": {"values": [repository("empty")], "isLastPage": false, "nextPageStart": 1},
        "?limit=100&start=1": {"values": [repository("shop")], "isLastPage": true},
        "/empty/branches/default": 204,
        "/shop/branches/default": {"displayId": "main", "latestCommit": "s1"},
        "/shop/pull-requests?limit=100": {"isLastPage": true, "values": [{"id": 3, "title": "t",
            "fromRef": {"displayId": "fix", "latestCommit": "abc"}, "toRef": {"displayId": "main"},
            "author": {"user": {"name": "bob"}}}]},
    });
    let request = scm(json!({"bitbucketServer": data_center(""), "cloneProtocol": "https"}));
    assert_eq!(
        run(&request, &basic("ann"), base, &pages, BRANCH),
        Ok(json!([["OPS", "SHOP", 7, "web", "main", "s1"]]))
    );
    let list = |spec: Value| run(&pulls(spec), &basic("ann"), base, &pages, PULL);
    assert_eq!(
        list(json!({"bitbucketServer": data_center("shop")})),
        Ok(json!([["3", "fix", "main", "abc", "bob", []]]))
    );
    assert!(matches!(list(json!({"bitbucketServer": data_center("gone")})), Err(ProviderError::NotFound { .. })));
    assert_eq!(
        list(json!({"bitbucketServer": data_center("gone"), "continueOnRepoNotFoundError": true})),
        Ok(json!([]))
    );
}

#[test]
fn a_damaged_page_is_an_error_and_never_a_shorter_list() {
    let request = pulls(json!({"bitbucketServer": data_center("shop")}));
    let base = "https://git.test/rest/api/1.0/projects/ops/repos/shop/pull-requests";
    let first = json!({"values": [], "isLastPage": false, "nextPageStart": 5});
    for second in [
        json!({}),
        json!([]),
        json!(500),
        json!(404),
        json!({"values": []}),
        json!({"values": [{}], "isLastPage": true}),
        first.clone(),
    ] {
        let pages = json!({"?limit=100": first, "?limit=100&start=5": second});
        assert!(run(&request, &basic("ann"), base, &pages, PULL).is_err(), "{second}");
    }
}

#[test]
fn azure_devops_lists_branches_and_labelled_pull_requests() {
    let base = "https://dev.azure.com/acme/My%20Shop/_apis/git/repositories";
    let reference = json!({"secretName": "s", "key": "k"});
    let pull = |id: u64, label: &str| {
        json!({"pullRequestId": id, "title": "t", "sourceRefName": "refs/heads/fix", "targetRefName": "refs/heads/main",
            "lastMergeSourceCommit": {"commitId": "abc"}, "createdBy": {"uniqueName": "ann@acme.test"},
            "labels": [{"name": label}]})
    };
    let repository = |id: &str, is_disabled: bool| json!({"id": id, "name": id, "remoteUrl": "web", "defaultBranch": "refs/heads/main", "isDisabled": is_disabled});
    let pages = json!({
        "?api-version=6.0": {"value": [repository("a1", false), repository("off", true), {"id": "e", "name": "e"}]},
        "/a1/stats/branches?api-version=6.0": {"value": [{"name": "main", "commit": {"commitId": "s1"}}, {"name": "old", "commit": {"commitId": "s2"}}]},
        "/web/pullrequests?searchCriteria.status=active&$top=100&$skip=0&api-version=6.0": {"value": [pull(1, "wip")]},
        "/web/pullrequests?searchCriteria.status=active&$top=100&$skip=1&api-version=6.0": {"value": [pull(2, "preview")]},
        "/web/pullrequests?searchCriteria.status=active&$top=100&$skip=2&api-version=6.0": {"value": []},
    });
    let request = scm(json!({"filters": [{"branchMatch": "^main$"}],
        "azureDevOps": {"organization": "acme", "teamProject": "My Shop", "allBranches": true, "accessTokenRef": reference}}));
    assert_eq!(run(&request, &basic(""), base, &pages, BRANCH), Ok(json!([["acme", "a1", "a1", "web", "main", "s1"]])));
    let filtered = scm(json!({"filters": [{"branchMatch": "^main$", "pathsExist": ["a"]}],
        "azureDevOps": {"organization": "acme", "teamProject": "My Shop", "allBranches": true, "accessTokenRef": reference}}));
    for (kind, expected) in [("GitItemNotFoundException", Some(json!([]))), ("GitRepositoryNotFoundException", None)] {
        let mut pages = pages.clone();
        for sha in ["s1", "s2"] {
            let version = format!("versionDescriptor.version={sha}&versionDescriptor.versionType=commit");
            pages[format!("/a1/items?path=/a&{version}&api-version=6.0")] = json!({"typeKey": kind});
        }
        assert_eq!(run(&filtered, &basic(""), base, &pages, BRANCH).ok(), expected, "{kind}");
    }
    let refused = run(&request, &basic(""), base, &json!({"?api-version=6.0": 203}), BRANCH);
    assert!(matches!(refused, Err(ProviderError::Unauthorized { .. })));
    let request = pulls(
        json!({"azuredevops": {"organization": "acme", "project": "My Shop", "repo": "web", "labels": ["preview"], "tokenRef": reference}}),
    );
    assert_eq!(
        run(&request, &basic(""), base, &pages, PULL),
        Ok(json!([["2", "fix", "main", "abc", "ann", ["preview"]]]))
    );
    assert!(request.question.is_touched("My Shop/web", None));
}

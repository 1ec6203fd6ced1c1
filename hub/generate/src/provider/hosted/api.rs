//! The URLs, pagination and response formats of Bitbucket Cloud, Bitbucket Data Center and Azure DevOps.

use serde_json::Value;
use windlass_formats::{json, percent};

use super::spec::{Host, HostedSpec};
use crate::provider::{
    Authorization, Call, Method, ProviderError, Reads, Response, ServerMessage,
    pulls::Pull,
    service::{check_url, escape_path, segment},
};

/// The query parameter with the API version, which Azure DevOps Server supports since 2020.
const AZURE_VERSION: &str = "api-version=6.0";

/// The API of one workspace or project.
#[derive(Debug)]
pub(super) struct Api {
    host: Host,
    /// The URL of the list of repositories.
    repositories: String,
    /// The value of the parameter `organization`, unless the provider reports it.
    organization: String,
    authorization: Option<Authorization>,
}

/// A list that is read page by page.
#[derive(Clone, Debug)]
pub(super) struct Pages {
    /// The path below the list of repositories.
    path: String,
    /// The query string of this page.
    query: String,
    /// The number of entries on earlier pages.
    pub(super) seen: usize,
}

#[derive(Debug)]
pub(super) struct HostedRepository {
    pub(super) organization: String,
    pub(super) name: String,
    pub(super) id: Value,
    pub(super) url: String,
    /// The repository's path below the list of repositories.
    path: String,
    /// The default branch. It is empty for Bitbucket Data Center, which has a separate request for it.
    default_branch: String,
}

impl Api {
    pub(super) fn new(spec: &HostedSpec, authorization: Option<Authorization>) -> Result<Self, ProviderError> {
        let api = match (spec.host, spec.api.trim_end_matches('/')) {
            (Host::BitbucketCloud, "") => "https://api.bitbucket.org/2.0",
            (Host::AzureDevOps, "") => "https://dev.azure.com",
            (_, api) => api,
        };
        check_url(api, &format!("{}.api", spec.field))?;
        let name = |field: &str, value: &str| segment(&format!("{}.{field}", spec.field), value);
        let (repositories, organization) = match spec.host {
            Host::BitbucketCloud => (format!("{api}/repositories/{}", name("owner", &spec.owner)?), &spec.owner),
            Host::BitbucketServer => {
                let api = api.strip_suffix("/rest").unwrap_or(api);
                (format!("{api}/rest/api/1.0/projects/{}/repos", name("project", &spec.project)?), &spec.project)
            }
            Host::AzureDevOps => {
                let organization = name("organization", &spec.organization)?;
                let project = name(if spec.field == "azureDevOps" { "teamProject" } else { "project" }, &spec.project)?;
                (format!("{api}/{organization}/{project}/_apis/git/repositories"), &spec.organization)
            }
        };
        Ok(Self { host: spec.host, repositories, organization: organization.clone(), authorization })
    }

    fn get(&self, path: &str, query: &str, reads: Reads) -> Call {
        let url = format!("{}{path}{}{query}", self.repositories, if query.is_empty() { "" } else { "?" });
        Call { id: 0, method: Method::Get, url, authorization: self.authorization.clone(), body: None, reads }
    }

    pub(super) fn page(&self, pages: &Pages) -> Call {
        self.get(&pages.path, &pages.query, Reads::Everything)
    }

    pub(super) fn repositories(&self) -> Pages {
        let query = match self.host {
            Host::BitbucketCloud => "role=member&pagelen=100",
            Host::BitbucketServer => "limit=100",
            Host::AzureDevOps => AZURE_VERSION,
        };
        Pages { path: String::new(), query: query.to_owned(), seen: 0 }
    }

    pub(super) fn branches(&self, repository: &HostedRepository) -> Pages {
        let (path, query) = match self.host {
            Host::BitbucketCloud => ("refs/branches", "pagelen=100"),
            Host::BitbucketServer => ("branches", "limit=100"),
            Host::AzureDevOps => ("stats/branches", AZURE_VERSION),
        };
        Pages { path: format!("{}/{path}", repository.path), query: query.to_owned(), seen: 0 }
    }

    /// Returns the list of open pull requests. `repository` must be percent-encoded.
    pub(super) fn pulls(&self, repository: &str) -> Pages {
        let (path, query) = match self.host {
            Host::BitbucketCloud => ("pullrequests", "pagelen=50".to_owned()),
            Host::BitbucketServer => ("pull-requests", "limit=100".to_owned()),
            Host::AzureDevOps => ("pullrequests", azure_pulls(0)),
        };
        Pages { path: format!("/{repository}/{path}"), query, seen: 0 }
    }

    pub(super) fn default_branch(&self, repository: &HostedRepository) -> Call {
        let name = percent::encode(&repository.default_branch);
        let (path, query) = match self.host {
            Host::BitbucketCloud => (format!("refs/branches/{name}"), String::new()),
            Host::BitbucketServer => ("branches/default".to_owned(), String::new()),
            Host::AzureDevOps => ("stats/branches".to_owned(), format!("name={name}&{AZURE_VERSION}")),
        };
        self.get(&format!("{}/{path}", repository.path), &query, Reads::Everything)
    }

    /// Returns a request that succeeds if a commit has the file or directory `path`.
    pub(super) fn path_check(&self, repository: &HostedRepository, sha: &str, path: &str) -> Call {
        let (sha, path) = (percent::encode(sha), escape_path(path));
        let (path, query) = match self.host {
            Host::BitbucketCloud => (format!("src/{sha}/{path}"), "format=meta".to_owned()),
            Host::BitbucketServer => (format!("browse/{path}"), format!("at={sha}&type=true")),
            Host::AzureDevOps => (
                "items".to_owned(),
                format!(
                    "path=/{path}&versionDescriptor.version={sha}&versionDescriptor.versionType=commit&{AZURE_VERSION}"
                ),
            ),
        };
        self.get(&format!("{}/{path}", repository.path), &query, Reads::Status)
    }

    /// Returns whether a response shows that a repository has no default branch, because it is empty or was deleted.
    pub(super) fn lacks_default_branch(&self, response: &Response) -> bool {
        // Bitbucket Cloud has already named the branch in the list of repositories.
        response.status == 204
            || (self.host != Host::BitbucketCloud && self.is_absent(response, "GitRepositoryNotFoundException"))
    }

    /// Returns whether a response reports a missing object. Azure DevOps has many reasons for 404, so its response must
    /// name `azure_type`.
    pub(super) fn is_absent(&self, response: &Response, azure_type: &str) -> bool {
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        response.status == 404 && (self.host != Host::AzureDevOps || json::text(&body, &["typeKey"]) == azure_type)
    }

    /// Returns the matching error unless the request succeeded.
    pub(super) fn check(&self, response: &Response, call: &str) -> Result<(), ProviderError> {
        // Azure DevOps answers an invalid token with 203 and its sign-in page.
        if self.host == Host::AzureDevOps && response.status == 203 {
            return Err(ProviderError::Unauthorized { call: call.to_owned(), message: ServerMessage::default() });
        }
        response.check(call)
    }

    /// Returns the entries of one page, and the next page if there is one.
    pub(super) fn read_page(
        &self,
        pages: Pages,
        response: &Response,
        call: &str,
    ) -> Result<(Vec<Value>, Option<Pages>), ProviderError> {
        self.check(response, call)?;
        let mut body: Value = response.read(call)?;
        let list = if self.host == Host::AzureDevOps { "value" } else { "values" };
        let Some(Value::Array(entries)) = json::remove(&mut body, &[list]) else { return Err(lacks(call, list)) };
        let seen = pages.seen + entries.len();
        let query = match self.host {
            Host::BitbucketCloud => match json::text(&body, &["next"]) {
                "" => None,
                next => Some(next.split_once('?').ok_or_else(|| lacks(call, "next"))?.1.to_owned()),
            },
            Host::BitbucketServer if body.get("isLastPage").and_then(Value::as_bool) == Some(true) => None,
            Host::BitbucketServer => Some(format!("limit=100&start={}", number(&body, "nextPageStart", call)?)),
            // Only pull requests have pages, and only an empty page shows their end.
            Host::AzureDevOps => {
                (pages.path.ends_with("/pullrequests") && !entries.is_empty()).then(|| azure_pulls(seen))
            }
        };
        if query.as_ref() == Some(&pages.query) {
            return Err(ProviderError::Unreadable {
                call: call.to_owned(),
                message: "the page names itself as the next page".to_owned(),
            });
        }
        Ok((entries, query.map(|query| Pages { path: pages.path, query, seen })))
    }

    /// Parses an entry of the list of repositories. Returns `None` for a repository that is empty or disabled.
    pub(super) fn repository(
        &self,
        entry: &Value,
        over_https: bool,
        call: &str,
    ) -> Result<Option<HostedRepository>, ProviderError> {
        let clone_url = |protocol: &str| {
            let mut links = json::at(entry, &["links", "clone"]).and_then(Value::as_array).into_iter().flatten();
            let link = links.find(|link| json::text(link, &["name"]) == protocol);
            link.map(|link| json::text(link, &["href"])).unwrap_or_default().to_owned()
        };
        let (key, name, id, url, branch) = match self.host {
            Host::BitbucketCloud => {
                let url = clone_url(if over_https { "https" } else { "ssh" });
                ("slug", "slug", "uuid", url, json::text(entry, &["mainbranch", "name"]))
            }
            Host::BitbucketServer => ("slug", "name", "id", clone_url(if over_https { "http" } else { "ssh" }), ""),
            // As in Argo CD, `cloneProtocol` does not apply.
            Host::AzureDevOps => (
                "id",
                "name",
                "id",
                json::text(entry, &["remoteUrl"]).to_owned(),
                short_ref(json::text(entry, &["defaultBranch"])),
            ),
        };
        let (key, name) = (text(entry, &[key], call)?, text(entry, &[name], call)?);
        let is_disabled = entry.get("isDisabled").and_then(Value::as_bool) == Some(true);
        if is_disabled || (branch.is_empty() && self.host != Host::BitbucketServer) {
            return Ok(None);
        }
        let organization = match self.host {
            Host::BitbucketServer => text(entry, &["project", "key"], call)?,
            Host::BitbucketCloud | Host::AzureDevOps => self.organization.clone(),
        };
        let (id, path) = (entry.get(id).cloned().unwrap_or_default(), format!("/{}", segment("repository", &key)?));
        Ok(Some(HostedRepository { organization, name, id, url, path, default_branch: branch.to_owned() }))
    }

    /// Returns the name and the head commit of a branch.
    pub(super) fn branch(&self, entry: &Value, call: &str) -> Result<(String, String), ProviderError> {
        let (name, sha): (&str, &[&str]) = match self.host {
            Host::BitbucketCloud => ("name", &["target", "hash"]),
            Host::BitbucketServer => ("displayId", &["latestCommit"]),
            Host::AzureDevOps => ("name", &["commit", "commitId"]),
        };
        Ok((text(entry, &[name], call)?, text(entry, sha, call)?))
    }

    /// Parses a pull request. Returns `None` if it has no head commit, as after its fork was deleted.
    pub(super) fn pull(&self, entry: &Value, call: &str) -> Result<Option<Pull>, ProviderError> {
        let (id, paths) = match self.host {
            Host::BitbucketCloud => {
                ("id", ["/source/branch/name", "/destination/branch/name", "/source/commit/hash", "/author/nickname"])
            }
            Host::BitbucketServer => {
                ("id", ["/fromRef/displayId", "/toRef/displayId", "/fromRef/latestCommit", "/author/user/name"])
            }
            Host::AzureDevOps => (
                "pullRequestId",
                ["/sourceRefName", "/targetRefName", "/lastMergeSourceCommit/commitId", "/createdBy/uniqueName"],
            ),
        };
        let [branch, target, sha, mut author] =
            paths.map(|path| entry.pointer(path).and_then(Value::as_str).unwrap_or_default());
        if branch.is_empty() || target.is_empty() {
            return Err(lacks(call, "for a pull request's branch"));
        }
        if self.host == Host::AzureDevOps {
            author = author.split('@').next().unwrap_or_default();
        }
        let labels = entry.get("labels").and_then(Value::as_array).into_iter().flatten();
        let pull = Pull {
            number: number(entry, id, call)?,
            title: json::text(entry, &["title"]).to_owned(),
            branch: short_ref(branch).to_owned(),
            target: short_ref(target).to_owned(),
            sha: sha.to_owned(),
            labels: labels.map(|label| json::text(label, &["name"]).to_owned()).collect(),
            author: author.to_owned(),
        };
        Ok((!sha.is_empty()).then_some(pull))
    }
}

fn azure_pulls(skipped: usize) -> String {
    format!("searchCriteria.status=active&$top=100&$skip={skipped}&{AZURE_VERSION}")
}

fn short_ref(name: &str) -> &str {
    name.strip_prefix("refs/heads/").unwrap_or(name)
}

fn text(entry: &Value, path: &[&str], call: &str) -> Result<String, ProviderError> {
    match json::text(entry, path) {
        "" => Err(lacks(call, &path.join("."))),
        text => Ok(text.to_owned()),
    }
}

fn number(entry: &Value, field: &str, call: &str) -> Result<u64, ProviderError> {
    entry.get(field).and_then(Value::as_u64).ok_or_else(|| lacks(call, field))
}

fn lacks(call: &str, field: &str) -> ProviderError {
    ProviderError::Unreadable { call: call.to_owned(), message: format!("the field {field} is missing or invalid") }
}

//! The SCM provider generator, which lists an organization's repositories and their branches, and checks the paths that
//! filters need.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value, json};
use windlass_formats::percent;
use windlass_model::resource::ScmProviderGenerator;

use super::{
    Access, ProviderError,
    call::{Call, Calls, Reads, Response},
    filter::{FilterResult, ScmFilters, Subject},
    service::{Page, ScmProviderKind, Service, escape_path, segment},
    short,
};
use crate::normalize;

/// The maximum total number of branches across all repositories.
pub(super) const BRANCHES_MAX: usize = 100_000;

/// The state machine that lists repositories and branches from one SCM provider.
#[derive(Debug)]
pub(super) struct Repositories {
    service: Service,
    /// The API path, query parameters and optional GitLab topic for listing the repositories.
    listing: (String, Vec<(&'static str, &'static str)>, Option<String>),
    owner: String,
    scope: Scope,
    filters: ScmFilters,
    found: Vec<ListedRepository>,
    branches: Vec<Branch>,
    calls: Calls<ListingStep>,
}

/// The options that select repositories and branches, and the clone protocol.
#[derive(Clone, Copy, Debug)]
struct Scope {
    all_branches: bool,
    skip_archived: bool,
    over_https: bool,
}

/// The purpose of an outstanding request, which determines how its response is handled.
#[derive(Clone, Debug)]
enum ListingStep {
    Repositories(Page),
    /// Lists the labels of a Gitea repository, which the repository list omits.
    Labels(usize, Page),
    /// Gets the default branch of a repository.
    Branch(usize),
    Branches(usize, Page),
    /// Checks whether a path exists on a branch. On GitLab, a `Directory` request follows if it is not a file.
    File(usize, String),
    Directory(usize, String),
}

#[derive(Debug)]
struct ListedRepository {
    organization: String,
    name: String,
    id: u64,
    url: String,
    default_branch: String,
    labels: Vec<String>,
}

#[derive(Debug)]
struct Branch {
    repository: usize,
    /// The order in which the branch was received, used to sort the branches of its repository.
    index: usize,
    name: String,
    sha: String,
    paths: BTreeMap<String, bool>,
    kept: bool,
}

/// A repository in the GitHub, GitLab or Gitea API, with the fields of all three.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RepositoryBody {
    id: u64,
    name: Option<String>,
    path: Option<String>,
    owner: Option<NameFields>,
    namespace: Option<NameFields>,
    default_branch: Option<String>,
    ssh_url: Option<String>,
    clone_url: Option<String>,
    html_url: Option<String>,
    ssh_url_to_repo: Option<String>,
    http_url_to_repo: Option<String>,
    topics: Option<Vec<String>>,
    tag_list: Option<Vec<String>>,
    archived: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NameFields {
    login: Option<String>,
    full_path: Option<String>,
    name: Option<String>,
}

#[derive(Debug, Deserialize)]
struct BranchBody {
    name: String,
    commit: CommitBody,
}

/// A branch's head commit. GitHub names the field `sha`, and GitLab and Gitea name it `id`.
#[derive(Debug, Deserialize)]
struct CommitBody {
    #[serde(alias = "id")]
    sha: String,
}

/// Returns whether the generator's `cloneProtocol` selects HTTPS instead of SSH.
pub(super) fn is_over_https(spec: &ScmProviderGenerator) -> Result<bool, ProviderError> {
    match spec.clone_protocol.as_str() {
        "" | "ssh" => Ok(false),
        "https" => Ok(true),
        other => {
            Err(ProviderError::field("cloneProtocol", format!("the clone protocol {other:?} is neither ssh nor https")))
        }
    }
}

/// Returns Argo CD's parameters for one branch of a repository.
pub(super) fn branch_parameters(
    [organization, repository, url]: [&str; 3],
    id: &Value,
    labels: &[String],
    (branch, sha): (&str, &str),
) -> Map<String, Value> {
    let parameters = json!({
        "organization": organization,
        "repository": repository,
        "repository_id": id,
        "url": url,
        "branch": branch,
        "branchNormalized": normalize(branch),
        "sha": sha,
        "short_sha": short(sha, 8),
        "short_sha_7": short(sha, 7),
        "labels": labels.join(","),
    });
    if let Value::Object(map) = parameters { map } else { Map::new() }
}

impl Repositories {
    pub(super) fn new(spec: &ScmProviderGenerator, access: &Access) -> Result<Self, ProviderError> {
        let filters = ScmFilters::new(&spec.filters)?;
        let over_https = is_over_https(spec)?;
        let token = access.token.clone();
        let flag = |value: bool| if value { "true" } else { "false" };
        let scope = |all_branches, skip_archived| Scope { all_branches, skip_archived, over_https };
        let (service, listing, owner, scope) = if let Some(github) = &spec.github {
            let path = format!("orgs/{}/repos", segment("github.organization", &github.organization)?);
            let service = Service::new(ScmProviderKind::Github, &github.api, "github.api", token)?;
            let scope = scope(github.all_branches, github.exclude_archived_repos);
            (service, (path, Vec::new(), None), &github.organization, scope)
        } else if let Some(gitlab) = &spec.gitlab {
            let path = format!("groups/{}/projects", segment("gitlab.group", &gitlab.group)?);
            let service = Service::new(ScmProviderKind::Gitlab, &gitlab.api, "gitlab.api", token)?;
            let shared = gitlab.include_shared_projects.unwrap_or(true);
            let mut query = vec![("include_subgroups", flag(gitlab.include_subgroups)), ("with_shared", flag(shared))];
            // `archived=true` would list only archived projects, so omit the parameter to list both.
            query.extend((!gitlab.include_archived_repos).then_some(("archived", "false")));
            let topic = Some(gitlab.topic.clone()).filter(|topic| !topic.is_empty());
            (service, (path, query, topic), &gitlab.group, scope(gitlab.all_branches, false))
        } else if let Some(gitea) = &spec.gitea {
            let path = format!("orgs/{}/repos", segment("gitea.owner", &gitea.owner)?);
            let service = Service::new(ScmProviderKind::Gitea, &gitea.api, "gitea.api", token)?;
            let scope = scope(gitea.all_branches, gitea.exclude_archived_repos);
            (service, (path, Vec::new(), None), &gitea.owner, scope)
        } else {
            return Err(ProviderError::NoProvider);
        };
        let (found, branches, calls) = (Vec::new(), Vec::new(), Calls::new());
        let mut new = Self { service, listing, owner: owner.clone(), scope, filters, found, branches, calls };
        new.list_repositories(Page::FIRST)?;
        Ok(new)
    }

    pub(super) fn next_call(&mut self) -> Option<Call> {
        self.calls.next()
    }

    pub(super) fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        let Some((call, step)) = self.calls.take(id) else { return Ok(()) };
        match step {
            ListingStep::Repositories(page) => {
                let bodies: Vec<RepositoryBody> = response.read(&call)?;
                if let Some(next) = page.after(response, bodies.len(), &call)? {
                    self.list_repositories(next)?;
                }
                bodies.into_iter().try_for_each(|body| self.add_repository(body, &call))
            }
            ListingStep::Labels(repository, page) => {
                let labels: Vec<NameFields> = response.read(&call)?;
                let next = page.after(response, labels.len(), &call)?;
                if let Some(found) = self.found.get_mut(repository) {
                    found.labels.extend(labels.into_iter().filter_map(|label| label.name));
                }
                match next {
                    Some(page) => self.list_labels(repository, page),
                    None => self.request_branches(repository),
                }
            }
            ListingStep::Branch(repository) => {
                // A missing default branch means that the repository is empty. Gitea lists only existing default
                // branches, so there it is an error.
                if response.status == 404 && self.service.forge != ScmProviderKind::Gitea {
                    return Ok(());
                }
                let body: BranchBody = response.read(&call)?;
                self.add_branch(repository, body)
            }
            ListingStep::Branches(repository, page) => {
                if response.status == 404 && self.service.forge == ScmProviderKind::Gitlab {
                    return Ok(());
                }
                let bodies: Vec<BranchBody> = response.read(&call)?;
                if let Some(next) = page.after(response, bodies.len(), &call)? {
                    self.list_branches(repository, next)?;
                }
                bodies.into_iter().try_for_each(|body| self.add_branch(repository, body))
            }
            ListingStep::File(branch, path) => match response.status {
                404 if self.service.forge == ScmProviderKind::Gitlab => self.request_directory(branch, path),
                404 => self.learn(branch, path, false),
                _ => response.check(&call).and_then(|()| self.learn(branch, path, true)),
            },
            ListingStep::Directory(branch, path) => {
                // Old GitLab versions return `[]` for a missing directory. Git has no empty directories, so this is
                // unambiguous.
                let exists = response.status != 404 && !response.read::<Vec<Value>>(&call)?.is_empty();
                self.learn(branch, path, exists)
            }
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.calls.is_done()
    }

    /// Returns Argo CD's parameters for each branch that passed the filters, in the provider's order.
    pub(super) fn parameters(mut self) -> Vec<Map<String, Value>> {
        // Responses can arrive in any order, and a branch can appear twice if the list changes between pages.
        self.branches.sort_by_key(|branch| (branch.repository, branch.index));
        let mut seen = BTreeSet::new();
        let kept = self.branches.iter().filter(|branch| branch.kept && seen.insert((branch.repository, &branch.name)));
        let parameters = kept.filter_map(|branch| {
            let found = self.found.get(branch.repository)?;
            let names = [found.organization.as_str(), found.name.as_str(), found.url.as_str()];
            Some(branch_parameters(names, &json!(found.id), &found.labels, (&branch.name, &branch.sha)))
        });
        parameters.collect()
    }

    fn list_repositories(&mut self, page: Page) -> Result<(), ProviderError> {
        let (path, query, topic) = &self.listing;
        let mut query: Vec<(&str, &str)> = query.clone();
        query.extend(topic.as_ref().map(|topic| ("topic", topic.as_str())));
        let call = self.service.list(path, &query, page);
        self.calls.push(call, ListingStep::Repositories(page))
    }

    fn add_repository(&mut self, body: RepositoryBody, call: &str) -> Result<(), ProviderError> {
        if self.scope.skip_archived && body.archived == Some(true) {
            return Ok(());
        }
        // A repository can appear twice if the list changes between pages.
        if self.found.iter().any(|found| found.id == body.id) {
            return Ok(());
        }
        let over_https = self.scope.over_https;
        let found = match self.service.forge {
            ScmProviderKind::Github => ListedRepository {
                organization: body.owner.and_then(|owner| owner.login).unwrap_or_default(),
                name: body.name.unwrap_or_default(),
                url: if over_https { body.clone_url } else { body.ssh_url }.unwrap_or_default(),
                labels: body.topics.unwrap_or_default(),
                id: body.id,
                default_branch: body.default_branch.unwrap_or_default(),
            },
            ScmProviderKind::Gitlab => ListedRepository {
                organization: body.namespace.and_then(|namespace| namespace.full_path).unwrap_or_default(),
                name: body.path.unwrap_or_default(),
                url: if over_https { body.http_url_to_repo } else { body.ssh_url_to_repo }.unwrap_or_default(),
                // `tag_list` until GitLab 14.5.
                labels: body.topics.filter(|topics| !topics.is_empty()).or(body.tag_list).unwrap_or_default(),
                id: body.id,
                default_branch: body.default_branch.unwrap_or_default(),
            },
            ScmProviderKind::Gitea => ListedRepository {
                organization: self.owner.clone(),
                name: body.name.unwrap_or_default(),
                url: if over_https { body.html_url } else { body.ssh_url }.unwrap_or_default(),
                labels: Vec::new(),
                id: body.id,
                default_branch: body.default_branch.unwrap_or_default(),
            },
        };
        if found.name.is_empty() || found.organization.is_empty() {
            let message = "a repository has no name or no owner".to_owned();
            return Err(ProviderError::Unreadable { call: call.to_owned(), message });
        }
        let repository = self.found.len();
        self.found.push(found);
        match self.service.forge {
            ScmProviderKind::Gitea => self.list_labels(repository, Page::FIRST),
            ScmProviderKind::Github | ScmProviderKind::Gitlab => self.request_branches(repository),
        }
    }

    /// Returns the API path of the repository at this index.
    fn path(&self, repository: usize) -> String {
        let Some(found) = self.found.get(repository) else { return String::new() };
        match self.service.forge {
            ScmProviderKind::Gitlab => format!("projects/{}", found.id),
            ScmProviderKind::Github | ScmProviderKind::Gitea => {
                format!("repos/{}/{}", percent::encode(&found.organization), percent::encode(&found.name))
            }
        }
    }

    fn list_labels(&mut self, repository: usize, page: Page) -> Result<(), ProviderError> {
        let call = self.service.list(&format!("{}/labels", self.path(repository)), &[], page);
        self.calls.push(call, ListingStep::Labels(repository, page))
    }

    /// Requests the default branch or all branches of a repository, unless the filters exclude the repository.
    fn request_branches(&mut self, repository: usize) -> Result<(), ProviderError> {
        let Some(found) = self.found.get(repository) else { return Ok(()) };
        if !self.filters.wants_repository(&found.name, &found.labels) {
            return Ok(());
        }
        if self.scope.all_branches {
            return self.list_branches(repository, Page::FIRST);
        }
        // Without a default branch there is no commit.
        if found.default_branch.is_empty() {
            return Ok(());
        }
        let branch = percent::encode(&found.default_branch);
        let mut path = format!("{}/branches/{branch}", self.path(repository));
        if self.service.forge == ScmProviderKind::Gitlab {
            path = format!("{}/repository/branches/{branch}", self.path(repository));
        }
        let call = self.service.get(&path, &[], Reads::Everything);
        self.calls.push(call, ListingStep::Branch(repository))
    }

    fn list_branches(&mut self, repository: usize, page: Page) -> Result<(), ProviderError> {
        let middle = if self.service.forge == ScmProviderKind::Gitlab { "/repository" } else { "" };
        let call = self.service.list(&format!("{}{middle}/branches", self.path(repository)), &[], page);
        self.calls.push(call, ListingStep::Branches(repository, page))
    }

    fn add_branch(&mut self, repository: usize, body: BranchBody) -> Result<(), ProviderError> {
        let index = self.branches.len();
        if index == BRANCHES_MAX {
            return Err(ProviderError::Limit { name: "branches", limit: BRANCHES_MAX });
        }
        // The pages of one repository are fetched in order, so the overall index also orders its branches.
        let (name, sha, paths) = (body.name, body.commit.sha, BTreeMap::new());
        self.branches.push(Branch { repository, index, name, sha, paths, kept: false });
        self.apply_filters(index)
    }

    fn learn(&mut self, branch: usize, path: String, exists: bool) -> Result<(), ProviderError> {
        if let Some(branch) = self.branches.get_mut(branch) {
            branch.paths.insert(path, exists);
        }
        self.apply_filters(branch)
    }

    /// Applies the filters to a branch, and requests a path check if the result depends on one.
    fn apply_filters(&mut self, index: usize) -> Result<(), ProviderError> {
        let Some(branch) = self.branches.get_mut(index) else { return Ok(()) };
        let Some(found) = self.found.get(branch.repository) else { return Ok(()) };
        let (repository, labels) = (found.name.as_str(), found.labels.as_slice());
        let subject = Subject { repository, labels, branch: &branch.name, paths: &branch.paths };
        match self.filters.evaluate(subject) {
            FilterResult::Dropped => Ok(()),
            FilterResult::Kept => {
                branch.kept = true;
                Ok(())
            }
            FilterResult::NeedsPath(path) => self.request_file(index, path),
        }
    }

    fn request_file(&mut self, branch: usize, path: String) -> Result<(), ProviderError> {
        let Some(asked) = self.branches.get(branch) else { return Ok(()) };
        let repository = self.path(asked.repository);
        let place = match self.service.forge {
            ScmProviderKind::Gitlab => format!("{repository}/repository/files/{}", percent::encode(&path)),
            ScmProviderKind::Github | ScmProviderKind::Gitea => format!("{repository}/contents/{}", escape_path(&path)),
        };
        let call = self.service.get(&place, &[("ref", &asked.name)], Reads::Status);
        self.calls.push(call, ListingStep::File(branch, path))
    }

    fn request_directory(&mut self, branch: usize, path: String) -> Result<(), ProviderError> {
        let Some(asked) = self.branches.get(branch) else { return Ok(()) };
        let place = format!("{}/repository/tree", self.path(asked.repository));
        let query = [("path", path.as_str()), ("ref", asked.name.as_str()), ("per_page", "1")];
        let call = self.service.get(&place, &query, Reads::Everything);
        self.calls.push(call, ListingStep::Directory(branch, path))
    }
}

//! The pull request generator, which lists the pull requests of one repository.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use windlass_model::resource::PullRequestGenerator;

use super::{
    Access, ProviderError,
    call::{Call, Calls, Response},
    filter::PullFilters,
    service::{Page, ScmProviderKind, Service, segment},
    short,
    slug::slug,
};

/// The maximum number of pull requests that one generator can produce.
pub(super) const PULLS_MAX: usize = 100_000;

/// The state machine that lists a repository's pull requests, page by page.
#[derive(Debug)]
pub(super) struct Pulls {
    service: Service,
    path: String,
    query: Vec<(&'static str, String)>,
    /// The labels that a pull request must have. Empty for GitLab, which filters on the server.
    labels: Vec<String>,
    filters: PullFilters,
    absent_is_empty: bool,
    numbers: BTreeSet<u64>,
    parameters: Vec<Map<String, Value>>,
    calls: Calls<Page>,
}

/// A pull request in the GitHub or Gitea API.
#[derive(Debug, Deserialize)]
struct PullBody {
    number: u64,
    title: String,
    head: End,
    base: End,
    #[serde(default)]
    labels: Option<Vec<Label>>,
    /// The author, or `None` if the account was deleted.
    #[serde(default)]
    user: Option<User>,
}

#[derive(Debug, Deserialize)]
struct End {
    #[serde(rename = "ref")]
    reference: String,
    sha: String,
}

#[derive(Debug, Deserialize)]
struct Label {
    name: String,
}

#[derive(Debug, Deserialize)]
struct User {
    login: String,
}

/// A merge request in the GitLab API.
#[derive(Debug, Deserialize)]
struct MergeBody {
    iid: u64,
    title: String,
    source_branch: String,
    target_branch: String,
    /// The head commit, or `None` until GitLab has processed the branch.
    #[serde(default)]
    sha: Option<String>,
    #[serde(default)]
    labels: Option<Vec<String>>,
    #[serde(default)]
    author: Option<Author>,
}

#[derive(Debug, Deserialize)]
struct Author {
    username: String,
}

/// The fields of a pull request that all providers have in common.
#[derive(Debug)]
pub(super) struct Pull {
    pub(super) number: u64,
    pub(super) title: String,
    pub(super) branch: String,
    pub(super) target: String,
    pub(super) sha: String,
    pub(super) labels: Vec<String>,
    pub(super) author: String,
}

impl Pull {
    /// Returns Argo CD's parameters for this pull request.
    pub(super) fn parameters(&self) -> Map<String, Value> {
        let parameters = json!({
            "number": self.number.to_string(),
            "title": self.title,
            "branch": self.branch,
            "branch_slug": slug(&self.branch),
            "target_branch": self.target,
            "target_branch_slug": slug(&self.target),
            "head_sha": self.sha,
            "head_short_sha": short(&self.sha, 8),
            "head_short_sha_7": short(&self.sha, 7),
            "labels": self.labels,
            "author": self.author,
        });
        if let Value::Object(map) = parameters { map } else { Map::new() }
    }
}

impl From<PullBody> for Pull {
    fn from(body: PullBody) -> Self {
        Self {
            number: body.number,
            title: body.title,
            branch: body.head.reference,
            target: body.base.reference,
            sha: body.head.sha,
            labels: body.labels.unwrap_or_default().into_iter().map(|label| label.name).collect(),
            author: body.user.map(|user| user.login).unwrap_or_default(),
        }
    }
}

impl From<MergeBody> for Pull {
    fn from(body: MergeBody) -> Self {
        Self {
            number: body.iid,
            title: body.title,
            branch: body.source_branch,
            target: body.target_branch,
            sha: body.sha.unwrap_or_default(),
            labels: body.labels.unwrap_or_default(),
            author: body.author.map(|author| author.username).unwrap_or_default(),
        }
    }
}

impl Pulls {
    pub(super) fn new(spec: &PullRequestGenerator, access: &Access) -> Result<Self, ProviderError> {
        let filters = PullFilters::new(&spec.filters)?;
        let token = access.token.clone();
        let repository = |kind: &str, owner: &str, name: &str| {
            let owner = segment(&format!("{kind}.owner"), owner)?;
            Ok(format!("repos/{owner}/{}/pulls", segment(&format!("{kind}.repo"), name)?))
        };
        let (service, path, query, labels) = if let Some(github) = &spec.github {
            let service = Service::new(ScmProviderKind::Github, &github.api, "github.api", token)?;
            (service, repository("github", &github.owner, &github.repo)?, Vec::new(), github.labels.clone())
        } else if let Some(gitlab) = &spec.gitlab {
            let service = Service::new(ScmProviderKind::Gitlab, &gitlab.api, "gitlab.api", token)?;
            let path = format!("projects/{}/merge_requests", segment("gitlab.project", &gitlab.project)?);
            let query = [("labels", gitlab.labels.join(",")), ("state", gitlab.pull_request_state.clone())];
            (service, path, query.into_iter().filter(|(_, value)| !value.is_empty()).collect(), Vec::new())
        } else if let Some(gitea) = &spec.gitea {
            let service = Service::new(ScmProviderKind::Gitea, &gitea.api, "gitea.api", token)?;
            let path = repository("gitea", &gitea.owner, &gitea.repo)?;
            (service, path, vec![("state", "open".to_owned())], gitea.labels.clone())
        } else {
            return Err(ProviderError::NoProvider);
        };
        let absent_is_empty = spec.continue_on_repo_not_found_error;
        let (numbers, parameters, calls) = (BTreeSet::new(), Vec::new(), Calls::new());
        let mut new = Self { service, path, query, labels, filters, absent_is_empty, numbers, parameters, calls };
        new.list(Page::FIRST)?;
        Ok(new)
    }

    pub(super) fn next_call(&mut self) -> Option<Call> {
        self.calls.next()
    }

    pub(super) fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        let Some((call, page)) = self.calls.take(id) else { return Ok(()) };
        if response.status == 404 && self.absent_is_empty && page == Page::FIRST {
            return Ok(());
        }
        let pulls: Vec<Pull> = match self.service.forge {
            ScmProviderKind::Gitlab => response.read::<Vec<MergeBody>>(&call)?.into_iter().map(Pull::from).collect(),
            ScmProviderKind::Github | ScmProviderKind::Gitea => {
                response.read::<Vec<PullBody>>(&call)?.into_iter().map(Pull::from).collect()
            }
        };
        if let Some(next) = page.after(response, pulls.len(), &call)? {
            self.list(next)?;
        }
        for pull in pulls {
            self.add(&pull)?;
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.calls.is_done()
    }

    pub(super) fn parameters(self) -> Vec<Map<String, Value>> {
        self.parameters
    }

    fn list(&mut self, page: Page) -> Result<(), ProviderError> {
        let query: Vec<(&str, &str)> = self.query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let call = self.service.list(&self.path, &query, page);
        self.calls.push(call, page)
    }

    fn add(&mut self, pull: &Pull) -> Result<(), ProviderError> {
        let labelled = self.labels.iter().all(|label| pull.labels.contains(label));
        if !labelled || !self.filters.wants(&pull.branch, &pull.target, &pull.title) {
            return Ok(());
        }
        if self.parameters.len() == PULLS_MAX {
            return Err(ProviderError::Limit { name: "pull requests", limit: PULLS_MAX });
        }
        // A pull request can appear twice if the list changes between pages.
        if !self.numbers.insert(pull.number) {
            return Ok(());
        }
        self.parameters.push(pull.parameters());
        Ok(())
    }
}

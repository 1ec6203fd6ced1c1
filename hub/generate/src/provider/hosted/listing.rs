//! The state machines that list the branches or pull requests of a Bitbucket or Azure DevOps generator.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use windlass_model::resource::{PullRequestGenerator, ScmProviderGenerator};

use super::{
    api::{Api, HostedRepository, Pages},
    spec::HostedSpec,
};
use crate::provider::{
    Authorization, Call, ProviderError, ProviderQuery, Response,
    call::Calls,
    filter::{FilterResult, PullFilters, ScmFilters, Subject},
    pulls::{PULLS_MAX, Pull},
    repositories::{BRANCHES_MAX, branch_parameters, is_over_https},
    service::segment,
};

/// One query to a provider.
#[derive(Debug)]
pub(in crate::provider) struct HostedQuery(Listing);

#[derive(Debug)]
enum Listing {
    Branches(Box<BranchListing>),
    Pulls(Box<PullListing>),
}

impl HostedQuery {
    pub(in crate::provider) fn new(
        query: &ProviderQuery,
        spec: &HostedSpec,
        authorization: Option<Authorization>,
    ) -> Result<Self, ProviderError> {
        let api = Api::new(spec, authorization)?;
        Ok(Self(match query {
            ProviderQuery::Repositories(generator) => {
                Listing::Branches(Box::new(BranchListing::new(api, generator, spec)?))
            }
            ProviderQuery::PullRequests(generator) => Listing::Pulls(Box::new(PullListing::new(api, generator, spec)?)),
            ProviderQuery::Plugin(..) => return Err(ProviderError::NoProvider),
        }))
    }

    pub(in crate::provider) fn next_call(&mut self) -> Option<Call> {
        match &mut self.0 {
            Listing::Branches(listing) => listing.calls.next(),
            Listing::Pulls(listing) => listing.calls.next(),
        }
    }

    pub(in crate::provider) fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        match &mut self.0 {
            Listing::Branches(listing) => listing.handle(id, response),
            Listing::Pulls(listing) => listing.handle(id, response),
        }
    }

    pub(in crate::provider) fn is_done(&self) -> bool {
        match &self.0 {
            Listing::Branches(listing) => listing.calls.is_done(),
            Listing::Pulls(listing) => listing.calls.is_done(),
        }
    }

    pub(in crate::provider) fn parameters(self) -> Vec<Map<String, Value>> {
        match self.0 {
            Listing::Branches(listing) => listing.parameters(),
            Listing::Pulls(listing) => listing.pulls.iter().map(Pull::parameters).collect(),
        }
    }
}

#[derive(Debug)]
struct PullListing {
    api: Api,
    labels: Vec<String>,
    filters: PullFilters,
    absent_is_empty: bool,
    numbers: BTreeSet<u64>,
    pulls: Vec<Pull>,
    calls: Calls<Pages>,
}

impl PullListing {
    fn new(api: Api, generator: &PullRequestGenerator, spec: &HostedSpec) -> Result<Self, ProviderError> {
        let pages = api.pulls(&segment(&format!("{}.repo", spec.field), &spec.repo)?);
        let mut calls = Calls::new();
        calls.push(api.page(&pages), pages)?;
        Ok(Self {
            api,
            labels: spec.labels.clone(),
            filters: PullFilters::new(&generator.filters)?,
            absent_is_empty: generator.continue_on_repo_not_found_error,
            numbers: BTreeSet::new(),
            pulls: Vec::new(),
            calls,
        })
    }

    fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        let Some((call, pages)) = self.calls.take(id) else { return Ok(()) };
        if response.status == 404 && self.absent_is_empty && pages.seen == 0 {
            return Ok(());
        }
        let (entries, next) = self.api.read_page(pages, response, &call)?;
        for entry in &entries {
            let Some(pull) = self.api.pull(entry, &call)? else { continue };
            let is_wanted = self.labels.iter().all(|label| pull.labels.contains(label))
                && self.filters.wants(&pull.branch, &pull.target, &pull.title);
            // A pull request can appear twice if the list changes between pages.
            if is_wanted && self.numbers.insert(pull.number) {
                self.pulls.push(pull);
            }
        }
        if self.pulls.len() > PULLS_MAX {
            return Err(ProviderError::Limit { name: "pull requests", limit: PULLS_MAX });
        }
        next.map_or(Ok(()), |next| self.calls.push(self.api.page(&next), next))
    }
}

#[derive(Debug)]
struct BranchListing {
    api: Api,
    filters: ScmFilters,
    all_branches: bool,
    over_https: bool,
    repositories: Vec<HostedRepository>,
    branches: Vec<Branch>,
    calls: Calls<BranchStep>,
}

#[derive(Debug)]
struct Branch {
    repository: usize,
    name: String,
    sha: String,
    paths: BTreeMap<String, bool>,
    is_kept: bool,
}

/// The purpose of an outstanding request, with the index of its repository or branch.
#[derive(Debug)]
enum BranchStep {
    Repositories(Pages),
    DefaultBranch(usize),
    Branches(usize, Pages),
    Path(usize, String),
}

impl BranchListing {
    fn new(api: Api, generator: &ScmProviderGenerator, spec: &HostedSpec) -> Result<Self, ProviderError> {
        let (pages, mut calls) = (api.repositories(), Calls::new());
        calls.push(api.page(&pages), BranchStep::Repositories(pages))?;
        Ok(Self {
            api,
            filters: ScmFilters::new(&generator.filters)?,
            all_branches: spec.all_branches,
            over_https: is_over_https(generator)?,
            repositories: Vec::new(),
            branches: Vec::new(),
            calls,
        })
    }

    fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        let Some((call, step)) = self.calls.take(id) else { return Ok(()) };
        match step {
            BranchStep::Repositories(pages) => {
                let (entries, next) = self.api.read_page(pages, response, &call)?;
                if let Some(next) = next {
                    self.calls.push(self.api.page(&next), BranchStep::Repositories(next))?;
                }
                entries.iter().try_for_each(|entry| self.add_repository(entry, &call))
            }
            BranchStep::DefaultBranch(_) if self.api.lacks_default_branch(response) => Ok(()),
            BranchStep::DefaultBranch(repository) => {
                self.api.check(response, &call)?;
                self.add_branch(repository, &response.read::<Value>(&call)?, &call)
            }
            BranchStep::Branches(repository, pages) => {
                let (entries, next) = self.api.read_page(pages, response, &call)?;
                if let Some(next) = next {
                    self.calls.push(self.api.page(&next), BranchStep::Branches(repository, next))?;
                }
                entries.iter().try_for_each(|entry| self.add_branch(repository, entry, &call))
            }
            BranchStep::Path(index, path) => {
                let exists = !self.api.is_absent(response, "GitItemNotFoundException");
                if exists {
                    self.api.check(response, &call)?;
                }
                if let Some(branch) = self.branches.get_mut(index) {
                    branch.paths.insert(path, exists);
                }
                self.apply_filters(index)
            }
        }
    }

    fn add_repository(&mut self, entry: &Value, call: &str) -> Result<(), ProviderError> {
        let Some(repository) = self.api.repository(entry, self.over_https, call)? else { return Ok(()) };
        // A repository can appear twice if the list changes between pages.
        let is_known = self.repositories.iter().any(|known| known.name == repository.name);
        if is_known || !self.filters.wants_repository(&repository.name, &[]) {
            return Ok(());
        }
        let index = self.repositories.len();
        let (call, step) = if self.all_branches {
            let pages = self.api.branches(&repository);
            (self.api.page(&pages), BranchStep::Branches(index, pages))
        } else {
            (self.api.default_branch(&repository), BranchStep::DefaultBranch(index))
        };
        self.repositories.push(repository);
        self.calls.push(call, step)
    }

    fn add_branch(&mut self, repository: usize, entry: &Value, call: &str) -> Result<(), ProviderError> {
        let index = self.branches.len();
        if index == BRANCHES_MAX {
            return Err(ProviderError::Limit { name: "branches", limit: BRANCHES_MAX });
        }
        let (name, sha) = self.api.branch(entry, call)?;
        self.branches.push(Branch { repository, name, sha, paths: BTreeMap::new(), is_kept: false });
        self.apply_filters(index)
    }

    /// Applies the filters to a branch, and requests a path check if the result depends on one.
    fn apply_filters(&mut self, index: usize) -> Result<(), ProviderError> {
        let Some(branch) = self.branches.get_mut(index) else { return Ok(()) };
        let Some(repository) = self.repositories.get(branch.repository) else { return Ok(()) };
        let subject = Subject { repository: &repository.name, labels: &[], branch: &branch.name, paths: &branch.paths };
        match self.filters.evaluate(subject) {
            FilterResult::NeedsPath(path) => {
                self.calls.push(self.api.path_check(repository, &branch.sha, &path), BranchStep::Path(index, path))
            }
            result => {
                branch.is_kept = result == FilterResult::Kept;
                Ok(())
            }
        }
    }

    fn parameters(mut self) -> Vec<Map<String, Value>> {
        // Responses arrive in any order, but the pages of one repository do not, and the sort is stable.
        self.branches.sort_by_key(|branch| branch.repository);
        let mut seen = BTreeSet::new();
        let kept =
            self.branches.iter().filter(|branch| branch.is_kept && seen.insert((branch.repository, &branch.name)));
        kept.filter_map(|branch| {
            let HostedRepository { organization, name, id, url, .. } = self.repositories.get(branch.repository)?;
            Some(branch_parameters(
                [organization.as_str(), name.as_str(), url.as_str()],
                id,
                &[],
                (&branch.name, &branch.sha),
            ))
        })
        .collect()
    }
}

//! Reads the files of a commit for rendering and for generators. All such reads pass through here, so the project's
//! rules for signatures and submodule credentials are always enforced.

use std::sync::Arc;

use serde_json::Value;
use windlass_decide::{access::sets::OWN_REPOSITORIES, projects::SourceRules};
use windlass_formats::json;
use windlass_hub_core::State;
use windlass_render::Tree;
use windlass_source::{ChartTrust, Checkouts, CommitId, Keyring, Repository, SourceError, Sources};

use super::Repositories;

/// Reads repository files under one project's rules, for one rendering or one run of an ApplicationSet's generators.
pub struct Reader {
    sources: Sources,
    all: Repositories,
    rules: Arc<SourceRules>,
    /// The rules for repositories that a generator names directly, as opposed to submodules.
    naming: Arc<SourceRules>,
    keyring: Arc<Keyring>,
    checkouts: Arc<Checkouts>,
}

impl Repositories {
    pub fn reader(&self, sources: &Sources, rules: &Arc<SourceRules>) -> Reader {
        let (all, project) = (self.clone(), Arc::clone(rules));
        let submodule = move |url: &str| all.repository(url, &project);
        let checkouts = Checkouts::new(sources.clone(), submodule);
        Reader {
            sources: sources.clone(),
            all: self.clone(),
            naming: Arc::clone(rules),
            rules: Arc::clone(rules),
            keyring: Arc::clone(&self.trusted.keyring),
            checkouts,
        }
    }

    /// Returns the signatures that the project of `rules` requires for charts and artifacts, if it requires any.
    #[must_use]
    pub fn chart_trust(&self, rules: &SourceRules) -> Option<ChartTrust> {
        Some(ChartTrust { policy: rules.charts.clone()?, keyring: Arc::clone(&self.trusted.keyring) })
    }

    /// Returns a reader for an ApplicationSet's generators, using the rules of the project in its template. As in Argo
    /// CD, no project's rules apply if the project name is itself templated.
    pub fn reader_for_set(&self, sources: &Sources, state: &State, set: &Value) -> Reader {
        let project = json::text(set, &["spec", "template", "spec", "project"]);
        let rules = Arc::new(SourceRules::named(state, project));
        let reader = self.reader(sources, &rules);
        if json::text(set, &OWN_REPOSITORIES) == "true" {
            reader
        } else {
            Reader { naming: Arc::new(rules.listing_all()), ..reader }
        }
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

impl Reader {
    /// Returns the repository at a generator's `url` with the credentials that apply to it.
    pub fn repository(&self, url: &str) -> Repository {
        self.all.repository(url, &self.naming)
    }

    /// Returns the files of `commit`, to which `reference` was resolved. Verifies signatures if the project requires
    /// them.
    pub async fn tree(
        &self,
        repository: &Repository,
        reference: &str,
        commit: &CommitId,
    ) -> Result<Arc<dyn Tree>, SourceError> {
        if repository.chart.is_some()
            && let Some(trust) = self.all.chart_trust(&self.rules)
        {
            return self.sources.trusted_chart(repository, commit, &trust).await;
        }
        let tree = self.checkouts.open(repository, commit).await?;
        if repository.chart.is_none()
            && let Some(demand) = self
                .rules
                .signature_requirement(&repository.url)
                .map_err(|error| repository.unverified(error.to_string()))?
        {
            self.sources.verify(repository, reference, commit, demand, &self.keyring).await?;
        }
        Ok(tree)
    }

    /// Returns a problem of a resolved revision that does not prevent its use.
    #[must_use]
    pub fn warning(&self, repository: &Repository, commit: &CommitId) -> Option<String> {
        self.sources.warning(repository, commit)
    }

    /// Returns whether a read missed a submodule or Git LFS file that may become available soon.
    pub fn is_incomplete(&self) -> bool {
        self.checkouts.is_incomplete()
    }
}

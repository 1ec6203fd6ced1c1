//! The one way from a commit to files that are rendered or generated from: signed as the project demands, with the submodules that it
//! permits.

use std::sync::Arc;

use serde_json::Value;
use windlass_hub_core::{State, access::sets::OWN_REPOSITORIES, projects::SourceRules};
use windlass_protocol::json;
use windlass_render::Tree;
use windlass_source::{Checkouts, CommitId, Keyring, Repository, SourceError, Sources};

use super::Repositories;

/// For one rendering, or one run of generators.
pub struct Reader {
    sources: Sources,
    all: Repositories,
    rules: Arc<SourceRules>,
    /// For what is named directly.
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

    /// By the project that the template of an ApplicationSet names. As in Argo CD, none holds where that is itself a template.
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
    /// What a generator names.
    pub fn repository(&self, url: &str) -> Repository {
        self.all.repository(url, &self.naming)
    }

    /// The files of `commit`, to which `reference` was resolved.
    pub async fn tree(
        &self,
        repository: &Repository,
        reference: &str,
        commit: &CommitId,
    ) -> Result<Arc<dyn Tree>, SourceError> {
        let tree = self.checkouts.open(repository, commit).await?;
        if repository.chart.is_none()
            && let Some(demand) =
                self.rules.demand(&repository.url).map_err(|error| repository.unverified(error.to_string()))?
        {
            self.sources.verify(repository, reference, commit, demand, &self.keyring).await?;
        }
        Ok(tree)
    }

    /// Whether a submodule or a file of Git LFS was missed that may be there soon.
    pub fn is_incomplete(&self) -> bool {
        self.checkouts.is_incomplete()
    }
}

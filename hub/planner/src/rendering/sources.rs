//! The sources of an Application on their way to a rendering: what each names, and its files at a commit.

use std::sync::Arc;

use windlass_hub_core::planner::ToRender;
use windlass_hub_state::repositories::{Reader, Repositories};
use windlass_protocol::{resource::ApplicationSource, sources};
use windlass_render::Tree;
use windlass_source::{CommitId, Origin, Repository, SourceError, among_tags};

use crate::generator_trees::reference;

/// A reference of a repository, as a source or a request names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    pub repository: Repository,
    pub reference: String,
}

impl Named {
    /// What each source follows.
    pub(crate) fn followed(application: &ToRender, repositories: &Repositories) -> Vec<Self> {
        Self::asked(application, &[], repositories)
    }

    /// The same, with other revisions for those sources where one is given.
    pub fn asked(application: &ToRender, revisions: &[&str], repositories: &Repositories) -> Vec<Self> {
        let named = |(index, source): (usize, &ApplicationSource)| {
            let asked = revisions.get(index).copied().filter(|asked| !asked.is_empty());
            let repository = repositories.source(source, &application.rules);
            let prefix = if repository.chart.is_none() { source.tag_prefix.as_str() } else { "" };
            Self { repository, reference: among_tags(prefix, reference(asked.unwrap_or(&source.target_revision))) }
        };
        application.sources.iter().enumerate().map(named).collect()
    }

    pub(crate) fn key(&self) -> (Origin, String) {
        (self.repository.origin(), self.reference.clone())
    }

    /// What was read for each, but the same for all that name the same: a push between two looks must not mix two commits.
    pub fn agreed<T: Clone>(named: &[Self], read: &[T]) -> Vec<T> {
        let first = |one: &Self| named.iter().zip(read).find(|(other, _)| *other == one).map(|(_, read)| read.clone());
        named.iter().filter_map(first).collect()
    }
}

/// A source at a commit.
pub struct Opened {
    pub(crate) commit: CommitId,
    pub(super) tree: Arc<dyn Tree>,
}

impl std::fmt::Debug for Opened {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Opened").finish_non_exhaustive()
    }
}

impl Opened {
    /// Every source of an Application, those that are only referred to as well. Nothing is rendered from files that came another way.
    ///
    /// # Errors
    /// Of the first one that cannot be had.
    pub async fn all(reader: &Reader, named: &[Named], commits: Vec<CommitId>) -> Result<Vec<Self>, SourceError> {
        let mut opened = Vec::with_capacity(commits.len());
        for (Named { repository, reference }, commit) in named.iter().zip(commits) {
            let tree = reader.tree(repository, reference, &commit).await?;
            opened.push(Self { commit, tree });
        }
        Ok(opened)
    }
}

/// The revision of a bundle that is rendered from these.
pub fn revision<'a>(commits: impl IntoIterator<Item = &'a CommitId>) -> String {
    sources::join(commits.into_iter().map(CommitId::as_str))
}

//! The sources of an Application as inputs to a render: each source's repository and revision, and its files at a
//! commit.

use std::{collections::BTreeMap, sync::Arc};

use windlass_decide::planner::RenderableApplication;
use windlass_hub_state::repositories::{Reader, Repositories};
use windlass_model::{resource::ApplicationSource, sources};
use windlass_render::{ChartDetails, Limits, RenderError, Tree};
use windlass_source::{CommitId, Origin, Repository, SourceError, among_tags};

use crate::generator_trees::reference;

/// A repository and an unresolved revision, from an Application source or a sync request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceRef {
    pub repository: Repository,
    pub reference: String,
}

impl SourceRef {
    /// Returns the repository and `targetRevision` of each source of an Application.
    pub(crate) fn followed(application: &RenderableApplication, repositories: &Repositories) -> Vec<Self> {
        Self::with_revisions(application, &[], repositories)
    }

    /// Returns the repository and revision of each source of an Application. A non-empty entry in `revisions` overrides
    /// the source's `targetRevision`.
    pub fn with_revisions(
        application: &RenderableApplication,
        revisions: &[&str],
        repositories: &Repositories,
    ) -> Vec<Self> {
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

    /// Returns `read`, with all sources of the same repository and revision using the first one's value. A push between
    /// two reads must not mix two commits in one render.
    pub fn unify<T: Clone>(named: &[Self], read: &[T]) -> Vec<T> {
        let first = |one: &Self| named.iter().zip(read).find(|(other, _)| *other == one).map(|(_, read)| read.clone());
        named.iter().filter_map(first).collect()
    }
}

/// The files of one Application source at a resolved commit.
#[derive(Clone)]
pub struct OpenedSource {
    pub(crate) commit: CommitId,
    pub(super) tree: Arc<dyn Tree>,
    /// A problem of the revision that does not prevent rendering.
    pub(super) warning: Option<String>,
}

impl std::fmt::Debug for OpenedSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Opened").finish_non_exhaustive()
    }
}

impl OpenedSource {
    /// Returns a source for files that a user has uploaded. They are not verified, so the result must not be deployed.
    #[must_use]
    pub fn uploaded(commit: CommitId, tree: Arc<dyn Tree>) -> Self {
        Self { commit, tree, warning: None }
    }

    /// Reads the values of the chart that is the first of an Application's `sources`. This blocks.
    ///
    /// # Errors
    /// A value file cannot be read.
    pub fn chart_details(opened: &[Self], sources: &[ApplicationSource]) -> Result<ChartDetails, RenderError> {
        let all = || sources.iter().zip(opened);
        let Some((chart, first)) = all().next() else { return Ok(ChartDetails::default()) };
        let references: BTreeMap<&str, &dyn Tree> =
            all().map(|(source, opened)| (source.reference.as_str(), &*opened.tree as &dyn Tree)).collect();
        let listed = chart.helm.as_ref().and_then(|helm| helm.0.get("valueFiles")?.as_array()).into_iter().flatten();
        let value_files: Vec<String> = listed.filter_map(|file| Some(file.as_str()?.to_owned())).collect();
        let root = if chart.chart.is_empty() { chart.path.as_str() } else { "" };
        windlass_render::chart_details((&*first.tree, root), &value_files, &references, &Limits::default())
    }

    /// Returns the same source with a wrapper around its files.
    pub(crate) fn with_tree(&self, wrap: impl FnOnce(Arc<dyn Tree>) -> Arc<dyn Tree>) -> Self {
        Self { tree: wrap(Arc::clone(&self.tree)), ..self.clone() }
    }

    /// Opens every source of an Application, including those that only provide a `ref`. This is the only way to get
    /// files for a deployment, so signature checks cannot be bypassed.
    ///
    /// # Errors
    /// Returns the error of the first source that cannot be opened.
    pub async fn all(reader: &Reader, named: &[SourceRef], commits: Vec<CommitId>) -> Result<Vec<Self>, SourceError> {
        let mut opened = Vec::with_capacity(commits.len());
        for (SourceRef { repository, reference }, commit) in named.iter().zip(commits) {
            let tree = reader.tree(repository, reference, &commit).await?;
            opened.push(Self { warning: reader.warning(repository, &commit), commit, tree });
        }
        Ok(opened)
    }
}

/// Returns the revision string of a bundle that is rendered from these commits, one per source.
pub fn revision<'a>(commits: impl IntoIterator<Item = &'a CommitId>) -> String {
    sources::join(commits.into_iter().map(CommitId::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_of_one_repository_and_revision_get_the_first_commit() {
        let source = |(name, reference): (&str, &str)| SourceRef {
            repository: Repository::new(format!("https://git.example.com/{name}.git")),
            reference: reference.to_owned(),
        };
        let sources = [("shop", "main"), ("shop", "next"), ("values", "main"), ("shop", "main")].map(source);
        assert_eq!(SourceRef::unify(&sources, &[1, 2, 3, 4]), [1, 2, 3, 1]);
    }
}

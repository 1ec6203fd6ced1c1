//! Determines which provider queries a webhook event affects.

use super::{ProviderQuery, hosted::HostedSpec};

impl ProviderQuery {
    /// Returns whether a pull request event for `repository` (`owner/name`) or the GitLab project ID `project` may
    /// change this query's result.
    ///
    /// The host is not compared, because a provider behind a proxy may report a different host name, and an extra query
    /// is cheap. Every event affects plugin queries, as in Argo CD.
    #[must_use]
    pub fn is_touched(&self, repository: &str, project: Option<u64>) -> bool {
        let named = |owner: &str, name: &str| repository.eq_ignore_ascii_case(&format!("{owner}/{name}"));
        match self {
            Self::Plugin(..) => true,
            Self::Repositories(_) => false,
            Self::PullRequests(spec) => match (&spec.github, &spec.gitlab, &spec.gitea) {
                (Some(github), _, _) => named(&github.owner, &github.repo),
                (_, Some(gitlab), _) => {
                    repository.eq_ignore_ascii_case(&gitlab.project)
                        || project.is_some_and(|id| gitlab.project == id.to_string())
                }
                (_, _, Some(gitea)) => named(&gitea.owner, &gitea.repo),
                (None, None, None) => HostedSpec::of(self)
                    .ok()
                    .flatten()
                    .is_some_and(|spec| repository.eq_ignore_ascii_case(&spec.full_name())),
            },
        }
    }
}

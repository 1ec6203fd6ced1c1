//! Which questions a webhook touches.

use super::Question;

impl Question {
    /// Whether an event of a repository's pull requests may change the answer: one of `owner/name`, or of GitLab's project id.
    ///
    /// The host is not compared: behind a proxy a forge calls itself otherwise than its API is called, and a question too many
    /// costs one request. Plugins may read anything, so every event touches them, as in Argo CD.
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
                (None, None, None) => false,
            },
        }
    }
}

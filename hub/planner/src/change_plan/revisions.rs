//! Resolves the change that a plan is about, and opens sources with that change in place of the base branch.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::OnceCell;
use windlass_decide::{
    access::without_password,
    change_plan::{ChangePlan, Finding, PlanRequest, ProblemType},
    projects::SourceRules,
};
use windlass_hub_state::repositories::Reader;
use windlass_model::repository_url::RepositoryUrl;
use windlass_render::Tree;
use windlass_source::{CommitId, Origin, RemoteVersion, Repository, SourceError, Sources};

use super::{PlanError, PlanRun, Side, merge::MergeSides, off_thread, overlay::LocalFiles};
use crate::rendering::{ChangedBranch, SourceRef, is_within_project};

/// The names under which the default branch is looked for, because a server's `HEAD` is only known by its commit.
const DEFAULT_BRANCHES: [&str; 2] = ["main", "master"];

/// A commit and its files.
pub(super) type Checkout = (CommitId, Arc<dyn Tree>);
/// The project, repository and revision of a checkout.
type CheckoutKey = (String, Origin, String, Side);
type SharedCheckout = Arc<OnceCell<Result<Checkout, Finding>>>;

/// The base branch of a repository, and the files that would replace it.
pub(super) struct ProposedChange {
    sources: Sources,
    repository: Repository,
    /// The repository's URL, as an Application has it.
    url: String,
    identity: String,
    base: String,
    /// Whether `HEAD` refers to the base branch.
    is_default: bool,
    pub(super) base_commit: CommitId,
    revision: String,
    commit: CommitId,
    /// Whether `commit` contains `base_commit`, if that is known.
    contains_base: Option<bool>,
    /// The newer changes of the base branch, if `commit` is behind it and they could be merged.
    merged: Option<Arc<LocalFiles>>,
    /// The ID that renders see. It differs from `commit` if files were uploaded or merged, so that no cache confuses the two.
    pub(super) label: CommitId,
    pub(super) files: Arc<LocalFiles>,
    /// The files on each side, without submodules.
    pub(super) base_tree: Arc<dyn Tree>,
    pub(super) tree: Arc<dyn Tree>,
    /// Whether every submodule is known to be at the same commit on both sides.
    pub(super) has_same_submodules: bool,
    /// The submodule URLs that only the change has.
    new_submodules: Vec<String>,
    checkouts: Mutex<BTreeMap<CheckoutKey, SharedCheckout>>,
}

impl From<SourceError> for PlanError {
    fn from(error: SourceError) -> Self {
        if is_temporary(&error) { Self::Unavailable(error.to_string()) } else { Self::Invalid(error.to_string()) }
    }
}

fn is_temporary(error: &SourceError) -> bool {
    error.is_transient() && !error.is_definitive()
}

/// Returns the problem of an Application whose source cannot be opened.
pub(super) fn source_finding(error: &SourceError) -> Finding {
    if matches!(error, SourceError::Unverified { .. }) {
        return Finding::unverified(&error.to_string());
    }
    Finding::new(if is_temporary(error) { ProblemType::NotPlanned } else { ProblemType::Error }, error.to_string())
}

fn branch(revision: &str) -> &str {
    revision.trim().trim_start_matches("refs/").trim_start_matches("heads/")
}

/// Returns the files of a branch with the merged changes of its base, and the uploaded files on top.
fn with_changes(tree: Arc<dyn Tree>, merged: Option<&Arc<LocalFiles>>, uploaded: &Arc<LocalFiles>) -> Arc<dyn Tree> {
    uploaded.over(merged.into_iter().fold(tree, |tree, merged| merged.over(tree)))
}

impl ProposedChange {
    pub(super) async fn resolve(
        sources: &Sources,
        repository: &Repository,
        request: PlanRequest,
    ) -> Result<Self, PlanError> {
        let files = Arc::new(LocalFiles::decode(request.files).map_err(PlanError::Invalid)?);
        let (base, base_commit, is_default) = resolve_base(sources, repository, branch(&request.base)).await?;
        let (revision, commit) = match request.revision.trim() {
            "" => (base.clone(), base_commit.clone()),
            revision => (revision.to_owned(), sources.resolve(repository, revision).await?),
        };
        let (base_tree, own) =
            (sources.tree(repository, &base_commit).await?, sources.tree(repository, &commit).await?);
        let fork = Box::pin(sources.fork_point(repository, &commit, &base_commit)).await;
        let contains_base = fork.as_ref().map(|fork| *fork == base_commit);
        let mut merged = None;
        if let Some(fork) = fork.filter(|fork| *fork != base_commit)
            && let Some(changed) = sources.changes(repository, &fork, &base_commit).await?
        {
            let fork = sources.tree(repository, &fork).await?;
            let sides = MergeSides { fork, base: Arc::clone(&base_tree), branch: Arc::clone(&own) };
            merged = off_thread(move || sides.merge(changed)).await?.map(Arc::new);
        }
        let seed = if merged.is_some() { format!("{commit} {base_commit}") } else { commit.to_string() };
        let digest = files.digest("", &seed).to_string();
        let label = digest.get(..commit.as_str().len()).and_then(CommitId::parse);
        let label = label.filter(|_| files.len() > 0 || merged.is_some());
        let tree = with_changes(own, merged.as_ref(), &files);
        let has_same_submodules = sources.changes(repository, &base_commit, &commit).await?.is_some();
        let (old, new) = (Arc::clone(&base_tree), Arc::clone(&tree));
        let new_submodules = off_thread(move || new_submodules(old.as_ref(), new.as_ref())).await?;
        Ok(Self {
            sources: sources.clone(),
            repository: repository.clone(),
            url: without_password(&repository.url),
            identity: RepositoryUrl::new(&repository.url).identity(),
            label: label.unwrap_or_else(|| commit.clone()),
            base,
            is_default,
            base_commit,
            revision,
            commit,
            contains_base,
            merged,
            files,
            base_tree,
            tree,
            has_same_submodules,
            new_submodules,
            checkouts: Mutex::default(),
        })
    }

    /// Returns a plan that only describes this change.
    pub(super) fn header(&self) -> ChangePlan {
        ChangePlan {
            repo_url: self.url.clone(),
            base: self.base.clone(),
            base_commit: self.base_commit.to_string(),
            revision: self.revision.clone(),
            commit: self.commit.to_string(),
            contains_base: self.contains_base,
            merged: self.merged.is_some(),
            local_files: self.files.len(),
            ..ChangePlan::default()
        }
    }

    /// Returns the committed paths that differ from an earlier commit, if that is known without a fetch.
    pub(super) async fn changes_since(&self, commit: &str) -> Option<BTreeSet<String>> {
        let old = self.sources.cached_revision(&self.repository, commit).await?;
        self.sources.changes(&self.repository, &old, &self.commit).await.ok()?
    }

    /// Returns whether an uploaded or merged file is at or below a path.
    pub(super) fn overlays(&self, path: &str) -> bool {
        self.merged.iter().chain([&self.files]).any(|files| files.touch(path))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.label == self.base_commit
    }

    /// Returns whether the repository at `url` gets the change.
    pub(super) fn is_in(&self, url: &str) -> bool {
        url == self.url || RepositoryUrl::new(url).is_same_repository(RepositoryUrl::new(&self.repository.url))
    }

    /// Returns whether `url` has the host, port and path of the planned repository. A plan may contact only such a URL
    /// without the permission of a project.
    pub(super) fn has_address(&self, url: &str) -> bool {
        url == self.url || RepositoryUrl::new(url).identity() == self.identity
    }

    /// Returns whether one of the remote inputs of a render would get the change.
    pub(super) fn reaches_any(&self, remotes: &[RemoteVersion]) -> bool {
        remotes.iter().any(|remote| match remote {
            RemoteVersion::Reference { origin, reference, .. } => self.reaches(&origin.url, reference),
            RemoteVersion::File { .. } => false,
        })
    }
}

impl fmt::Debug for ProposedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProposedChange").field("label", &self.label).finish_non_exhaustive()
    }
}

impl ChangedBranch for ProposedChange {
    fn files(&self) -> Option<Arc<dyn Tree>> {
        self.has_same_submodules.then(|| Arc::clone(&self.tree))
    }

    fn reaches(&self, url: &str, revision: &str) -> bool {
        let is_base =
            if matches!(revision.trim(), "" | "HEAD") { self.is_default } else { branch(revision) == self.base };
        is_base && self.is_in(url)
    }
}

/// Returns the name and head of the base branch, and whether it is the default branch.
async fn resolve_base(
    sources: &Sources,
    repository: &Repository,
    base: &str,
) -> Result<(String, CommitId, bool), PlanError> {
    let base = if base == "HEAD" { "" } else { base };
    let head = if base.is_empty() {
        Some(sources.resolve(repository, "HEAD").await?)
    } else {
        find(sources, repository, "HEAD").await?
    };
    let mut default = None;
    for name in DEFAULT_BRANCHES {
        if default.is_none() && head.is_some() && find(sources, repository, name).await? == head {
            default = Some(name);
        }
    }
    match default.zip(head.clone()) {
        Some((name, commit)) if base.is_empty() || base == name => Ok((name.to_owned(), commit, true)),
        _ if base.is_empty() => Err(PlanError::Invalid(
            "the repository's default branch is neither main nor master: name the target branch with --base".to_owned(),
        )),
        _ => {
            let commit = sources.resolve(repository, base).await?;
            let is_default = default.is_none() && head.as_ref() == Some(&commit);
            Ok((base.to_owned(), commit, is_default))
        }
    }
}

/// Returns the commit of a reference, or `None` if the repository does not have it.
async fn find(sources: &Sources, repository: &Repository, name: &str) -> Result<Option<CommitId>, SourceError> {
    match sources.resolve(repository, name).await {
        Err(error) if is_temporary(&error) => Err(error),
        found => Ok(found.ok()),
    }
}

/// Returns the values in the lines of `.gitmodules` that only `new` has and that can set a URL.
fn new_submodules(old: &dyn Tree, new: &dyn Tree) -> Vec<String> {
    let text = |tree: &dyn Tree| {
        String::from_utf8_lossy(&tree.read(".gitmodules").ok().flatten().unwrap_or_default()).into_owned()
    };
    let (old, new) = (text(old), text(new));
    let added =
        new.lines().filter(|line| !old.lines().any(|known| known == *line)).filter_map(|line| line.split_once('='));
    added.filter(|(key, _)| key.to_lowercase().contains("url")).map(|(_, url)| url.trim().to_owned()).collect()
}

impl PlanRun {
    /// Opens a source once per plan and project, so that all Applications see the same commit.
    pub(super) async fn checkout(
        &self,
        rules: &Arc<SourceRules>,
        source: &SourceRef,
        side: Side,
    ) -> Result<Checkout, Finding> {
        let side = if self.change.reaches(&source.repository.url, &source.reference) { side } else { Side::Base };
        let key = (rules.project.clone(), source.repository.origin(), source.reference.clone(), side);
        let cell =
            Arc::clone(self.change.checkouts.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default());
        let open = || async {
            let reader = self.repositories.reader(&self.services.sources, rules);
            Box::pin(self.open(&reader, rules, source, side)).await
        };
        cell.get_or_init(open).await.clone()
    }

    /// Opens a source with the credentials and signature rules of `reader`.
    pub(super) async fn open(
        &self,
        reader: &Reader,
        rules: &SourceRules,
        SourceRef { repository, reference }: &SourceRef,
        side: Side,
    ) -> Result<Checkout, Finding> {
        let change = &self.change;
        let failed = |error: SourceError| source_finding(&error);
        let is_reached = change.reaches(&repository.url, reference);
        if !is_reached || side == Side::Base {
            let commit = match is_reached {
                true => change.base_commit.clone(),
                false => self.services.sources.resolve(repository, reference).await.map_err(failed)?,
            };
            return Ok((commit.clone(), reader.tree(repository, reference, &commit).await.map_err(failed)?));
        }
        if let Some(url) =
            change.new_submodules.iter().find(|url| !is_within_project(&self.repositories.repository(url, rules)))
        {
            return Err(Finding::not_planned(format!(
                "a plan does not fetch the new submodule {}, because it is not in the project's sourceRepos",
                without_password(url)
            )));
        }
        match reader.tree(repository, &change.revision, &change.commit).await {
            Ok(tree) => Ok((change.label.clone(), with_changes(tree, change.merged.as_ref(), &change.files))),
            // The merge can create a commit with another signature.
            Err(error @ SourceError::Unverified { .. }) => Err(Finding::not_planned(error.to_string())),
            Err(error) => Err(failed(error)),
        }
    }
}

//! Selects the Applications and ApplicationSets that a change can affect. All functions block on Git objects.
//!
//! Invariant: an object is left out only if every file that it is known to read is unchanged.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tokio::runtime::Handle;
use windlass_decide::{
    access::{PlanAccess, without_password},
    change_plan::{SourceUse, UsedSource, git_generators},
    projects::SourceRules,
};
use windlass_generate::Selection;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    repository_url::RepositoryUrl,
    resource::{GitGenerator, Kind},
    sources,
};
use windlass_render::{EntryKind, Tree};
use windlass_source::{Repository, Sources};

use super::{PlanError, PlanRun, revisions::ProposedChange};
use crate::rendering::{ChangedBranch as _, ReadPaths};

/// The length of a Git object ID. The IDs of fetched charts and of directories that contain them are longer.
const GIT_ID_CHARS: usize = 40;
/// The number of Applications from one commit at which that commit is compared with the change as a whole.
const COMPARED_MIN: usize = 50;

/// Returns the repository at `url`, with the credentials of an object that uses it and that the caller may plan. A
/// plan therefore never contacts a URL that the caller has chosen.
pub(super) fn find_repository(
    live: &State,
    (repositories, sources): (&Repositories, &Sources),
    access: &PlanAccess,
    url: &str,
) -> Result<Repository, PlanError> {
    let is_wanted = |used: &String| RepositoryUrl::new(used).is_same_repository(RepositoryUrl::new(url));
    let mut applications = live.objects(Kind::Application, None).filter(|(key, _)| access.may_plan(&[live], &key.name));
    let of_application = applications.find_map(|(_, record)| {
        let url = SourceUse::of(record).sources().iter().filter_map(|it| it.repo_url.clone()).find(is_wanted)?;
        let repository = repositories.repository(&url, &SourceRules::named(live, record.project()));
        crate::rendering::is_within_project(&repository).then_some(repository)
    });
    let of_set = || {
        live.objects(Kind::ApplicationSet, None).find_map(|(key, record)| {
            let set = record.value();
            let url = git_generators(&set).into_iter().flatten().map(|it| it.repo_url).find(is_wanted)?;
            access
                .may_plan_set(live, &key.name, &set)
                .then(|| repositories.reader_for_set(sources, live, &set).repository(&url))
        })
    };
    of_application.or_else(of_set).ok_or_else(|| {
        let hint = if url.starts_with("http://") || url.starts_with("https://") {
            ""
        } else {
            ". If the host is an alias from ~/.ssh/config, pass the Applications' URL with --repo"
        };
        PlanError::Invalid(format!(
            "no Application or ApplicationSet that you may plan uses the repository {}: check the URL, and the RBAC \
             permissions `applications, get` and `applications, plan`{hint}",
            without_password(url)
        ))
    })
}

/// Compares the files that renders have read with those of a change.
pub(super) struct ReadCheck<'a> {
    change: &'a ProposedChange,
    /// The ID of each path in the change, or `None` if it cannot be read. Many Applications share a base.
    ids: BTreeMap<String, Option<Option<String>>>,
    /// For each earlier commit, the number of Applications that were rendered from it, and the paths changed since.
    commits: BTreeMap<String, (usize, Option<BTreeSet<String>>)>,
}

impl<'a> ReadCheck<'a> {
    pub(super) fn new(change: &'a ProposedChange) -> Self {
        Self { change, ids: BTreeMap::new(), commits: BTreeMap::new() }
    }

    fn reaches(&self, source: &UsedSource) -> bool {
        let revision = source.target_revision.as_deref().unwrap_or_default();
        source.repo_url.as_ref().is_some_and(|url| self.change.reaches(url, revision))
    }

    /// Returns whether the change leaves all files that were read from its branch as they were. `revision` has the
    /// commits at which they were read.
    pub(super) fn is_unchanged(&mut self, sources: &[UsedSource], read: &[ReadPaths], revision: &str) -> bool {
        let reached: Vec<bool> = sources.iter().map(|source| self.reaches(source)).collect();
        let paths = read.iter().zip(&reached).flat_map(|(paths, own)| paths.iter().map(move |path| (path, *own)));
        let paths = paths.filter_map(|((path, id), own)| {
            let referred = path.strip_prefix('$').and_then(|path| {
                let (name, inside) = path.split_once('/').unwrap_or((path, ""));
                let found = sources.iter().zip(&reached).find(|(it, _)| it.reference.as_deref() == Some(name))?;
                Some((*found.1, inside))
            });
            let (is_reached, path) = referred.unwrap_or((own, path));
            is_reached.then_some((path, id.as_ref()))
        });
        let paths: Vec<(&str, Option<&String>)> = paths.collect();
        let commit = sources::split(revision).into_iter().zip(&reached).find(|(_, is_reached)| **is_reached);
        read.len() == sources.len()
            && (commit.is_some_and(|(commit, _)| self.is_untouched_since(commit, &paths))
                || paths.iter().all(|(path, id)| self.is_same(path, *id)))
    }

    /// Returns whether a comparison with `commit` shows that none of the paths has changed. That needs no lookup per
    /// path, but pays off only if many Applications were rendered from the commit.
    fn is_untouched_since(&mut self, commit: &str, paths: &[(&str, Option<&String>)]) -> bool {
        let (uses, changed) = self.commits.entry(commit.to_owned()).or_default();
        *uses += 1;
        if *uses == COMPARED_MIN {
            *changed = Handle::current().block_on(self.change.changes_since(commit));
        }
        // The ID of a path with a symbolic link is longer, and the comparison does not follow links.
        let is_untouched = |changed: &BTreeSet<String>, (path, id): &(&str, Option<&String>)| {
            id.is_none_or(|id| id.len() == GIT_ID_CHARS) && !changed.contains(*path) && !self.change.overlays(path)
        };
        changed.as_ref().is_some_and(|changed| paths.iter().all(|path| is_untouched(changed, path)))
    }

    fn is_same(&mut self, path: &str, read: Option<&String>) -> bool {
        let change = self.change;
        if !self.ids.contains_key(path) {
            self.ids.insert(path.to_owned(), change.tree.object_id(path).ok());
        }
        let Some(Some(proposed)) = self.ids.get(path) else { return false };
        if proposed.as_ref() == read && (read.is_some() || change.has_same_submodules) {
            return true;
        }
        // The render also saw submodules and fetched inputs, which neither tree contains.
        let is_foreign = proposed.is_none() || read.is_none_or(|id| id.len() != GIT_ID_CHARS);
        is_foreign && change.has_same_submodules && change.base_tree.object_id(path).is_ok_and(|id| id == *proposed)
    }
}

impl PlanRun {
    /// Returns the live Applications and ApplicationSets that may read a changed file.
    pub(super) fn affected_objects(&self) -> BTreeSet<ObjectKey> {
        let (live, mut check) = (self.live.state.as_ref(), ReadCheck::new(&self.change));
        if self.change.is_empty() {
            return BTreeSet::new();
        }
        let applications = live.objects(Kind::Application, None).filter(|(key, record)| {
            let read =
                live.newest_version(&key.name).and_then(|it| self.services.renderer.reads(record, it.bundle.digest));
            if read.as_ref().is_some_and(|it| self.change.reaches_any(&it.remotes)) {
                return true;
            }
            let used = SourceUse::of(record);
            if !used.sources().iter().any(|source| check.reaches(source)) {
                return false;
            }
            !read.is_some_and(|it| check.is_unchanged(used.sources(), &it.read.by_source(), &it.revision))
        });
        let sets = live.objects(Kind::ApplicationSet, None).filter(|(_, set)| self.affects_set(&set.value()));
        applications.chain(sets).filter(|(_, record)| !record.deleting).map(|(key, _)| key.clone()).collect()
    }

    /// Returns whether an Application or ApplicationSet that the caller may read can get changes to the base branch.
    pub(super) fn is_base_tracked(&self) -> bool {
        let (live, check) = (self.live.state.as_ref(), ReadCheck::new(&self.change));
        let may_track = |GitGenerator { repo_url, revision, .. }: &GitGenerator| {
            repo_url.contains("{{") || revision.contains("{{") || self.change.reaches(repo_url, revision)
        };
        live.objects(Kind::Application, None).any(|(key, record)| {
            SourceUse::of(record).sources().iter().any(|source| check.reaches(source))
                && self.access.may_read(&[live], &key.name)
        }) || live.objects(Kind::ApplicationSet, None).any(|(key, record)| {
            let set = record.value();
            git_generators(&set).iter().any(|generator| generator.as_ref().is_none_or(may_track))
                && self.access.may_plan_set(live, &key.name, &set)
        })
    }

    fn affects_set(&self, set: &Value) -> bool {
        git_generators(set).iter().any(|generator| generator.as_ref().is_none_or(|it| self.affects_generator(it)))
    }

    fn affects_generator(&self, GitGenerator { repo_url, revision, directories, files, .. }: &GitGenerator) -> bool {
        let change = &self.change;
        if repo_url.contains("{{") || (revision.contains("{{") && change.is_in(repo_url)) {
            return true;
        }
        if !change.reaches(repo_url, revision) {
            return false;
        }
        if !change.has_same_submodules || directories.iter().chain(files).any(|item| item.path.contains("{{")) {
            return true;
        }
        let (old, new) = (change.base_tree.as_ref(), change.tree.as_ref());
        let select = |own: &dyn Tree, other: &dyn Tree| {
            let list = |directory: &str| differing_entries(own, other, directory);
            let read = |path: &str| own.read(path).map_err(|error| error.to_string());
            let found =
                if directories.is_empty() { Vec::new() } else { Selection::directories(directories).find(list)? };
            let read = if files.is_empty() { Vec::new() } else { Selection::files(files).read_files(list, read)? };
            Ok::<_, String>((found, read))
        };
        !matches!((select(old, new), select(new, old)), (Ok(old), Ok(new)) if old == new)
    }
}

/// Returns the entries of a directory that differ in `other`, each with whether it is a directory.
fn differing_entries(own: &dyn Tree, other: &dyn Tree, directory: &str) -> Result<Vec<(String, bool)>, String> {
    let entries = own.list(directory).map_err(|error| error.to_string())?.unwrap_or_default();
    let differing = entries.into_iter().filter(|entry| {
        let path = if directory.is_empty() { entry.name.clone() } else { format!("{directory}/{}", entry.name) };
        !matches!((own.object_id(&path), other.object_id(&path)), (Ok(own), Ok(other)) if own == other)
    });
    Ok(differing.map(|entry| (entry.name, entry.kind == EntryKind::Directory)).collect())
}

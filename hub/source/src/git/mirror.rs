//! The mirror of one repository URL: a bare Git repository on the hub's disk, kept in numbered generations.
//!
//! ```text
//! <data>/git/<hash of URL>/gen-1      the mirror; fetches add packs to it
//!                          tmp-2      a clone in progress; not used until it is renamed
//!                          lfs        Git LFS objects, by checksum
//!                          used       touched when the mirror is opened
//! ```
//!
//! A mirror that is damaged, too large or has too many packs is never repaired in place. A new generation is cloned
//! next to it and replaces it when complete. The previous generation stays readable until the next replacement, so a
//! failed clone does no harm and open trees remain valid.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use gix::{odb::store::init::Slots, sec::Trust};
use tokio::sync::{Notify, Semaphore};

use super::{
    fetch::describe,
    listing::Listings,
    object_cache::ObjectCache,
    reference::{CommitId, ListedRef},
    signatures::VerificationCache,
};
use crate::{
    CommitTree, SourceConfig, SourceError,
    credentials::repository::{Fingerprint, Remote},
};

/// The number of pack slots in an open mirror. It exceeds `max_packs` so that an old handle still finds packs that were
/// added later. It is not larger because each slot slows down opening and closing, and a hub has thousands of mirrors.
pub(crate) const PACKS_MAX: u16 = 512;
/// The number of pack slots in a clone in progress, which produces a single pack.
const DRAFT_PACKS_MAX: u16 = 32;

/// The maximum number of cached annotated tags. It equals the default limit on polled references.
const TAGS_MAX: usize = 20_000;
/// The maximum size of an annotated tag, including its message. A larger tag is treated as unsigned.
const TAG_BYTES_MAX: usize = 256 << 10;

/// The local mirror of one repository URL, with the locks and caches that its users share.
#[derive(Debug)]
pub(crate) struct Mirror {
    directory: PathBuf,
    label: String,
    max_object_bytes: u64,
    rebuild_interval: Duration,
    state: Mutex<State>,
    /// A lock that allows one operation on the mirror at a time.
    pub(crate) exclusive: Arc<Semaphore>,
    /// Wakes the pollers when a reader finds that the mirror is damaged.
    pub(crate) damage: Arc<Notify>,
    pub(crate) listings: Arc<Listings>,
    pub(crate) verifications: Arc<tokio::sync::Mutex<VerificationCache>>,
    /// Whether a read has followed a symbolic link. The trees share it, because a render's result outlasts its tree.
    pub(crate) followed_links: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Generation>>,
    previous: Option<Arc<Generation>>,
    last_rebuild: Option<Instant>,
    /// The commit trees that are in use. All renders of one commit share a tree, and so its directory cache.
    trees: BTreeMap<CommitId, Weak<CommitTree>>,
    /// The credentials that have listed the repository since the hub started. One mirror serves all credentials for a
    /// URL, so the server must accept a reader's credentials before the reader may use the mirror.
    admitted: BTreeSet<Fingerprint>,
    /// For each revision that last resolved through an annotated tag, the commit and the raw tag object.
    tags: BTreeMap<String, (CommitId, Arc<[u8]>)>,
    /// Whether a shallow fetch has failed, so that later fetches download the full history.
    all_or_nothing: bool,
    /// The time at which a combined fetch for several pollers last failed. Pollers then fetch separately, so that one
    /// oversized reference does not block the others.
    apart_since: Option<Instant>,
    /// The time at which the mirror was last requested.
    used_at: Option<Instant>,
}

/// One generation of a mirror: a `gen-N` directory with a bare repository.
#[derive(Debug)]
pub(crate) struct Generation {
    path: PathBuf,
    number: u64,
    repository: gix::ThreadSafeRepository,
    damaged: AtomicBool,
    obsolete: AtomicBool,
    /// The number of commits that were copied from a local repository since the hub started. They are not in packs.
    copies: AtomicUsize,
    damage: Arc<Notify>,
    /// The cache of the open trees. It is freed with the last of them, because a hub has thousands of idle mirrors.
    objects: Mutex<Weak<ObjectCache>>,
}

impl Mirror {
    pub(crate) fn new(config: &SourceConfig, remote: &Remote) -> Self {
        Self {
            directory: config.data_dir.join("git").join(remote.directory()),
            label: remote.label.clone(),
            max_object_bytes: config.max_object_bytes,
            rebuild_interval: config.rebuild_interval,
            state: Mutex::default(),
            exclusive: Arc::new(Semaphore::new(1)),
            damage: Arc::new(Notify::new()),
            listings: Arc::default(),
            verifications: Arc::default(),
            followed_links: Arc::default(),
        }
    }

    pub(crate) fn label(&self) -> &str {
        &self.label
    }

    pub(crate) fn large_files(&self) -> PathBuf {
        self.directory.join("lfs")
    }

    /// Caches the annotated tag that `revision` resolved through, for signature verification. Clears the entry if
    /// `chosen` is not an annotated tag.
    pub(crate) fn note_tag(&self, revision: &str, chosen: &ListedRef, from: &gix::Repository) {
        let read = |id| from.find_tag(id).ok().map(|tag| tag.detach().data).filter(|tag| tag.len() <= TAG_BYTES_MAX);
        let tag = chosen.tag.map(|id| read(id).unwrap_or_default());
        let tags = &mut self.state().tags;
        tags.remove(revision);
        if tags.len() >= TAGS_MAX {
            tags.pop_first();
        }
        tags.extend(tag.map(|tag| (revision.to_owned(), (chosen.target.clone(), tag.into()))));
    }

    pub(crate) fn tag(&self, revision: &str, commit: &CommitId) -> Option<Arc<[u8]>> {
        self.state().tags.get(revision).filter(|(target, _)| target == commit).map(|(_, tag)| Arc::clone(tag))
    }

    /// Records that the mirror is being used now, so that it is not deleted as idle.
    pub(crate) fn touch(&self) {
        self.state().used_at = Some(Instant::now());
    }

    /// Returns whether the mirror has not been requested for `age` and none of its trees is in use.
    pub(crate) fn is_idle(&self, age: Duration) -> bool {
        let state = self.state();
        let is_read = state.trees.values().any(|tree| tree.strong_count() > 0);
        !is_read && state.used_at.is_some_and(|used| used.elapsed() >= age)
    }

    /// Renames the mirror's directory so that it cannot be opened again. Returns the new path, which the caller must
    /// delete.
    pub(crate) fn retire(&self) -> Option<PathBuf> {
        let place = self.directory.with_extension("idle");
        match fs::rename(&self.directory, &place) {
            Ok(()) => Some(place),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(repository = self.label, %error, "cannot remove an idle Git mirror");
                None
            }
        }
    }

    pub(crate) fn admit(&self, who: Fingerprint) {
        self.state().admitted.insert(who);
    }

    pub(crate) fn revoke(&self, who: Fingerprint) {
        self.state().admitted.remove(&who);
    }

    pub(crate) fn admitted(&self, who: Fingerprint) -> bool {
        self.state().admitted.contains(&who)
    }

    /// Returns the mirror's current generation, opening or creating it on the first call. Blocks on disk I/O; the
    /// caller must hold the `exclusive` lock.
    pub(crate) fn generation(&self) -> Result<Arc<Generation>, SourceError> {
        if let Some(current) = self.state().current.clone() {
            return Ok(current);
        }
        // Mirrors can contain private repositories, so only the hub's user may read them.
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        made.map_err(|error| self.disk("cannot create the Git mirror's directory", &error))?;
        fs::write(self.directory.join("used"), self.label.as_bytes())
            .map_err(|error| self.disk("cannot write to the Git mirror's directory", &error))?;
        let opened = self.open_newest()?;
        let edition = match opened {
            Some(edition) => edition,
            None => self.start_generation()?.finish()?,
        };
        self.state().current = Some(Arc::clone(&edition));
        Ok(edition)
    }

    /// Returns the current and the previous generation, newest first. Does no disk I/O.
    pub(crate) fn readable(&self) -> Vec<Arc<Generation>> {
        let state = self.state();
        state.current.iter().chain(&state.previous).cloned().collect()
    }

    /// Returns the tree of a commit if another reader has it open and its mirror is not damaged.
    pub(crate) fn shared_tree(&self, commit: &CommitId) -> Option<Arc<CommitTree>> {
        let tree = self.state().trees.get(commit)?.upgrade()?;
        (!tree.is_damaged()).then_some(tree)
    }

    /// Registers an open tree so that later readers of the same commit share it.
    pub(crate) fn share_tree(&self, commit: &CommitId, tree: &Arc<CommitTree>) {
        let trees = &mut self.state().trees;
        trees.retain(|_, tree| tree.strong_count() > 0);
        trees.insert(commit.clone(), Arc::downgrade(tree));
    }

    /// Returns whether `rebuild_interval` has passed since the mirror was last cloned again. If so, starts a new
    /// interval.
    pub(crate) fn may_rebuild(&self) -> bool {
        let mut state = self.state();
        let allowed = state.last_rebuild.is_none_or(|last| last.elapsed() >= self.rebuild_interval);
        if allowed {
            state.last_rebuild = Some(Instant::now());
        }
        allowed
    }

    /// Returns whether the server is known not to support shallow fetches.
    pub(crate) fn needs_full_fetch(&self) -> bool {
        self.state().all_or_nothing
    }

    /// Records that the server does not support shallow fetches. This is remembered in memory only.
    pub(crate) fn require_full_fetch(&self) {
        self.state().all_or_nothing = true;
    }

    /// Returns whether one fetch should download the missing references of all pollers.
    pub(crate) fn fetches_together(&self) -> bool {
        self.state().apart_since.is_none_or(|since| since.elapsed() >= self.rebuild_interval)
    }

    /// Makes each poller fetch only its own reference for the next `rebuild_interval`.
    pub(crate) fn fetch_separately(&self) {
        self.state().apart_since = Some(Instant::now());
    }

    /// Creates an empty repository for a new generation. Readers do not see it until [`PendingClone::finish`].
    pub(crate) fn start_generation(&self) -> Result<PendingClone<'_>, SourceError> {
        let current = self.state().current.as_ref().map_or(0, |edition| edition.number);
        let number = current + 1;
        let path = self.directory.join(format!("tmp-{number}"));
        remove(&path).map_err(|error| self.disk("cannot remove an unfinished clone", &error))?;
        let repository = gix::ThreadSafeRepository::init_opts(
            &path,
            gix::create::Kind::Bare,
            gix::create::Options::default(),
            self.options(DRAFT_PACKS_MAX),
        )
        .map_err(|error| self.unusable("cannot create the Git mirror", &error))?;
        Ok(PendingClone { mirror: self, number, path, repository })
    }

    /// Makes a completed clone the mirror's current generation.
    pub(crate) fn replace(&self, draft: PendingClone<'_>) -> Result<Arc<Generation>, SourceError> {
        let next = draft.finish()?;
        let mut state = self.state();
        let old = state.current.replace(Arc::clone(&next));
        let older = std::mem::replace(&mut state.previous, old);
        drop(state);
        if let Some(older) = older {
            older.obsolete.store(true, Ordering::Relaxed);
        }
        Ok(next)
    }

    fn open_newest(&self) -> Result<Option<Arc<Generation>>, SourceError> {
        let mut numbers = Vec::new();
        let entries = fs::read_dir(&self.directory)
            .map_err(|error| self.disk("cannot read the Git mirror's directory", &error))?;
        for entry in entries {
            let entry = entry.map_err(|error| self.disk("cannot read the Git mirror's directory", &error))?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if let Some(number) = name.strip_prefix("gen-").and_then(|number| number.parse::<u64>().ok()) {
                numbers.push(number);
            } else if name.starts_with("tmp-") {
                // A clone that was interrupted when the process exited.
                remove(&entry.path()).map_err(|error| self.disk("cannot remove an unfinished clone", &error))?;
            }
        }
        numbers.sort_unstable();
        let mut newest = None;
        while let Some(number) = numbers.pop() {
            let path = self.directory.join(format!("gen-{number}"));
            if newest.is_none() {
                match self.open(&path, number) {
                    Ok(edition) => {
                        remove_leftovers(&path);
                        newest = Some(edition);
                        continue;
                    }
                    Err(error) => tracing::warn!(repository = %self.label, %error, "removing an unreadable Git mirror"),
                }
            }
            remove(&path).map_err(|error| self.disk("cannot remove an old Git mirror", &error))?;
        }
        Ok(newest)
    }

    fn open(&self, path: &Path, number: u64) -> Result<Arc<Generation>, SourceError> {
        let repository = gix::ThreadSafeRepository::open_opts(path, self.options(PACKS_MAX).open_path_as_is(true))
            .map_err(|error| self.unusable("cannot open the Git mirror", &error))?;
        Ok(Arc::new(Generation {
            path: path.to_owned(),
            number,
            repository,
            damaged: AtomicBool::new(false),
            obsolete: AtomicBool::new(false),
            copies: AtomicUsize::new(0),
            damage: Arc::clone(&self.damage),
            objects: Mutex::default(),
        }))
    }

    fn options(&self, packs: u16) -> gix::open::Options {
        gix::open::Options::isolated()
            .with_enforced_trust(Trust::Full)
            .object_store_slots(Slots::Limit(packs))
            .config_overrides([
                format!("gitoxide.objects.allocLimit={}", self.max_object_bytes),
                "committer.name=windlass".to_owned(),
                "committer.email=windlass@localhost".to_owned(),
                "core.logAllRefUpdates=false".to_owned(),
                // Limit the threads that index a pack, so that Raft and agent connections still get CPU time.
                "pack.threads=2".to_owned(),
            ])
    }

    pub(crate) fn disk(&self, what: &str, error: &io::Error) -> SourceError {
        SourceError::Disk { repository: self.label.clone(), reason: format!("{what}: {error}") }
    }

    fn unusable(&self, what: &str, error: &gix::Error) -> SourceError {
        SourceError::Disk { repository: self.label.clone(), reason: format!("{what}: {}", describe(error)) }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A mirror generation that is still being cloned. Its directory is deleted on drop unless the clone was finished.
#[derive(Debug)]
pub(crate) struct PendingClone<'a> {
    mirror: &'a Mirror,
    number: u64,
    path: PathBuf,
    repository: gix::ThreadSafeRepository,
}

impl PendingClone<'_> {
    pub(crate) fn repository(&self) -> gix::Repository {
        self.repository.to_thread_local()
    }

    fn finish(self) -> Result<Arc<Generation>, SourceError> {
        let target = self.mirror.directory.join(format!("gen-{}", self.number));
        let disk =
            |error: io::Error| self.mirror.disk("cannot move the new clone into the Git mirror's directory", &error);
        remove(&target).map_err(disk)?;
        fs::rename(&self.path, &target).map_err(disk)?;
        self.mirror.open(&target, self.number)
    }
}

impl Drop for PendingClone<'_> {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(repository = %self.mirror.label, %error, "cannot remove an unfinished clone");
        }
    }
}

impl Generation {
    pub(crate) fn repository(&self) -> gix::Repository {
        self.repository.to_thread_local()
    }

    /// Returns the cache that the open trees of this generation share.
    pub(crate) fn object_cache(&self) -> Arc<ObjectCache> {
        let mut known = self.objects.lock().unwrap_or_else(PoisonError::into_inner);
        let cache = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&cache);
        cache
    }

    /// Returns whether this generation contains the commit. Reads only the pack index and the object's header.
    pub(crate) fn contains(&self, commit: &CommitId) -> bool {
        matches!(
            self.repository().try_find_header(commit.object_id()),
            Ok(Some(header)) if header.kind() == gix::objs::Kind::Commit
        )
    }

    /// Returns whether this generation contains the reference's commit and, if it has one, its annotated tag.
    pub(crate) fn contains_ref(&self, listed: &ListedRef) -> bool {
        self.contains(&listed.target)
            && listed.tag.is_none_or(|tag| matches!(self.repository().has_object(tag), Ok(true)))
    }

    /// Marks this generation as damaged and wakes the pollers, which clone the mirror again.
    pub(crate) fn report_damage(&self) {
        if !self.damaged.swap(true, Ordering::Relaxed) {
            tracing::warn!(mirror = %self.path.display(), "a Git mirror is damaged: one of its objects cannot be read");
        }
        self.damage.notify_waiters();
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Records that a commit was copied from a local repository.
    pub(crate) fn count_copy(&self) {
        self.copies.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether a new generation should replace this one, which has this usage.
    pub(crate) fn needs_rebuild(&self, usage: Usage, config: &SourceConfig) -> bool {
        self.is_damaged()
            || usage.packs + self.copies.load(Ordering::Relaxed) > config.max_packs
            || usage.bytes >= config.max_repository_bytes
    }

    /// Returns the number of pack files and the total size of all objects.
    pub(crate) fn usage(&self) -> Usage {
        let mut usage = Usage { packs: 0, bytes: 0 };
        let objects = self.path.join("objects");
        for folder in entries(&objects) {
            for file in entries(&folder.path()) {
                usage.bytes += file.metadata().map_or(0, |metadata| metadata.len());
                usage.packs += usize::from(file.path().extension().is_some_and(|extension| extension == "pack"));
            }
        }
        usage
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Relaxed)
            && let Err(error) = remove(&self.path)
        {
            tracing::warn!(mirror = %self.path.display(), %error, "cannot remove an old Git mirror");
        }
    }
}

/// The disk usage of one mirror generation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) packs: usize,
    pub(crate) bytes: u64,
}

/// Deletes mirrors that have not been opened for `unused_mirror_age`. Called once at startup, before any mirror is
/// opened.
pub(crate) fn remove_unused(config: &SourceConfig) {
    for entry in entries(&config.data_dir.join("git")) {
        let used = fs::metadata(entry.path().join("used")).and_then(|metadata| metadata.modified());
        let old = used.is_ok_and(|used| used.elapsed().is_ok_and(|age| age > config.unused_mirror_age));
        if old && let Err(error) = remove(&entry.path()) {
            tracing::warn!(mirror = %entry.path().display(), %error, "cannot remove an unused Git mirror");
        }
    }
}

/// Deletes the files that an interrupted fetch leaves behind: temporary packs and `shallow.lock`.
fn remove_leftovers(edition: &Path) {
    let lock = edition.join("shallow.lock");
    if let Err(error) = fs::remove_file(&lock)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::debug!(file = %lock.display(), %error, "failed to remove the lock file of an interrupted fetch");
    }
    for entry in entries(&edition.join("objects/pack")) {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let named = name.starts_with("pack-") || name == "multi-pack-index";
        if !named && let Err(error) = fs::remove_file(entry.path()) {
            tracing::debug!(file = %entry.path().display(), %error, "failed to remove an unfinished pack file");
        }
    }
}

pub(crate) fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().filter_map(Result::ok)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

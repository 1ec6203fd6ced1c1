//! The blocking part of a poll: lists references, selects one, fetches missing objects, and replaces a damaged mirror.
//!
//! This code runs on a blocking thread that holds the mirror's lock. Objects are fetched only if the selected commit is
//! not in the mirror.

use std::{
    collections::{BTreeSet, HashSet},
    path::Path,
    sync::Arc,
};

use tokio::time::Instant;
use windlass_store::disk;

use super::{
    fetch::{Depth, Server, tracking_ref},
    local::LocalRepository,
    mirror::{Generation, Mirror, PACKS_MAX},
    reference::{CommitId, ListedRef, RefSelection, TargetRevision},
};
use crate::{
    SourceConfig, SourceError,
    credentials::repository::{Remote, RepositoryLocation},
    metrics::GitRequest,
    network::{
        guard::{Allowance, Guard},
        http::Client,
    },
};

/// The context of one blocking operation on a mirror.
pub(crate) struct Job {
    pub(crate) config: Arc<SourceConfig>,
    pub(crate) client: Arc<Client>,
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) remote: Arc<Remote>,
    pub(crate) guard: Guard,
    /// The earliest start time of a shared reference listing that this operation may reuse.
    pub(crate) since: Instant,
}

/// The result of resolving a `targetRevision`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolvedRevision {
    pub(crate) commit: CommitId,
    /// The full name of the selected branch or tag, or the selected chart version or OCI tag. `None` if the revision is
    /// immutable, such as a commit ID.
    pub(crate) name: Option<String>,
    /// The start time of the listing from which the reference was selected.
    pub(crate) listed_at: Option<Instant>,
}

impl Job {
    /// Resolves a revision to a commit and makes sure that the commit is in the mirror.
    pub(crate) fn resolve(&self, wanted: &TargetRevision) -> Result<ResolvedRevision, SourceError> {
        let outcome = match &self.remote.location {
            RepositoryLocation::Local(path) => self.resolve_local(path, wanted),
            RepositoryLocation::Http(_) | RepositoryLocation::Ssh(_) => self.resolve_remote(self.server(), wanted),
        };
        if let Err(SourceError::Unauthorized { .. } | SourceError::NotFound { .. }) = outcome {
            self.mirror.revoke(self.remote.fingerprint());
        }
        outcome
    }

    pub(crate) fn server(&self) -> Server<'_> {
        Server { client: &self.client, remote: &self.remote, guard: &self.guard, metrics: &self.config.metrics }
    }

    /// Fetches the latest commits before each of `heads`.
    pub(crate) fn fetch_recent_history(&self, heads: &[CommitId]) -> Result<(), SourceError> {
        let specs: Vec<String> = heads.iter().map(|head| format!("{head}:{}", tracking_ref(head.as_str()))).collect();
        self.fetch(self.server(), &specs, Depth::Recent).map(drop)
    }

    /// Fetches the full history of `head`. Fails if the commit `missing` is still not in the mirror afterwards.
    pub(crate) fn fetch_history(&self, head: &CommitId, missing: &CommitId) -> Result<(), SourceError> {
        let server = self.server();
        let spec = format!("{head}:{}", tracking_ref(head.as_str()));
        if !self.in_mirror(missing) && self.fetch(server, &[spec], Depth::Whole).is_err() {
            self.guard.check()?;
            self.fetch_all(server, &server.list(&self.mirror.generation()?.repository())?)?;
        }
        if self.in_mirror(missing) { Ok(()) } else { Err(self.unknown(missing.as_str())) }
    }

    fn resolve_remote(&self, server: Server<'_>, wanted: &TargetRevision) -> Result<ResolvedRevision, SourceError> {
        let who = self.remote.fingerprint();
        let edition = self.mirror.generation()?;
        if let TargetRevision::Commit(commit) = wanted
            && self.mirror.admitted(who)
            && !edition.is_damaged()
            && self.in_mirror(commit)
        {
            return Ok(ResolvedRevision { commit: commit.clone(), name: None, listed_at: None });
        }
        let known = self.mirror.listings.read(who, self.since);
        let (began, listed) = match known {
            Some(known) => known,
            None => {
                let began = Instant::now();
                let listed = Arc::new(server.list(&edition.repository())?);
                self.mirror.admit(who);
                self.mirror.listings.share(who, began, &listed);
                (began, listed)
            }
        };
        let found = match wanted {
            TargetRevision::Commit(commit) => self.fetch_commit(server, commit, &listed),
            _ => match wanted.select(&listed) {
                RefSelection::Ref(chosen) => self.fetch_ref(server, wanted, chosen, &listed),
                RefSelection::Abbreviated(prefix) => self.fetch_abbreviated(server, &prefix, &listed),
                RefSelection::Unknown => self.fetch_unlisted_ref(server, wanted),
            },
        }?;
        Ok(ResolvedRevision { listed_at: Some(began), ..found })
    }

    /// Resolves and fetches a reference that is neither a branch nor a tag. The usual listing omits these, because Git
    /// providers keep one for every pull request ever opened.
    fn fetch_unlisted_ref(&self, server: Server<'_>, wanted: &TargetRevision) -> Result<ResolvedRevision, SourceError> {
        let name = wanted.other_name().ok_or_else(|| self.unknown(wanted.text()))?;
        let listed = server.list_only(&self.mirror.generation()?.repository(), &[&name])?;
        let RefSelection::Ref(chosen) = wanted.select(&listed) else { return Err(self.unknown(wanted.text())) };
        self.fetch_ref(server, wanted, chosen, &listed)
    }

    fn fetch_ref(
        &self,
        server: Server<'_>,
        wanted: &TargetRevision,
        chosen: ListedRef,
        listed: &[ListedRef],
    ) -> Result<ResolvedRevision, SourceError> {
        let edition = self.mirror.generation()?;
        if !edition.is_damaged() && edition.contains_ref(&chosen) {
            return Ok(self.resolved(wanted, chosen, &edition.repository()));
        }
        let specs = self.missing(&edition, &chosen, listed);
        let fetched = self.fetch(server, &specs, Depth::Newest);
        if specs.len() > 1 && fetched.as_ref().is_err_and(may_be_caused_by_refs) {
            self.mirror.fetch_separately();
        }
        let listed = fetched?;
        // The reference may have moved between listing and fetching.
        let chosen = match wanted.select(&listed) {
            RefSelection::Ref(now) if now.name == chosen.name => now,
            _ => chosen,
        };
        if !self.mirror.generation()?.contains(&chosen.target) {
            return Err(SourceError::UnknownCommit {
                repository: self.guard.label().to_owned(),
                commit: chosen.target,
            });
        }
        Ok(self.resolved(wanted, chosen, &self.mirror.generation()?.repository()))
    }

    /// Returns the refspecs to fetch: `chosen`, and the missing references of other pollers. Fetching them together
    /// creates one pack instead of one per branch, which would fill the mirror.
    fn missing(&self, edition: &Generation, chosen: &ListedRef, listed: &[ListedRef]) -> Vec<String> {
        let spec = |name: &str| format!("+{name}:{}", tracking_ref(name));
        let mut specs = vec![spec(&chosen.name)];
        if self.mirror.fetches_together() {
            let followed = self.mirror.listings.followed(self.remote.fingerprint(), listed);
            let lacking = followed.iter().filter(|one| edition.is_damaged() || !edition.contains_ref(one));
            let others: BTreeSet<&str> =
                lacking.map(|one| one.name.as_str()).filter(|name| *name != chosen.name).collect();
            specs.extend(others.into_iter().take(Self::MAX_REFS - 1).map(spec));
        }
        specs
    }

    fn fetch_commit(
        &self,
        server: Server<'_>,
        commit: &CommitId,
        listed: &[ListedRef],
    ) -> Result<ResolvedRevision, SourceError> {
        let found = ResolvedRevision { commit: commit.clone(), name: None, listed_at: None };
        if !self.mirror.generation()?.is_damaged() && self.in_mirror(commit) {
            return Ok(found);
        }
        let spec = format!("{commit}:{}", tracking_ref(commit.as_str()));
        let direct = self.fetch(server, &[spec], Depth::Newest);
        if self.mirror.generation()?.contains(commit) {
            return Ok(found);
        }
        self.guard.check()?;
        // Some servers only serve commits that a reference points to, so fetch the history of all references.
        if direct.is_err() {
            self.fetch_all(server, listed)?;
        }
        if self.in_mirror(commit) {
            return Ok(found);
        }
        Err(self.unknown(commit.as_str()))
    }

    fn fetch_abbreviated(
        &self,
        server: Server<'_>,
        prefix: &str,
        listed: &[ListedRef],
    ) -> Result<ResolvedRevision, SourceError> {
        let edition = self.mirror.generation()?;
        let known = self.lookup(&edition.repository(), prefix)?;
        let commit = match known {
            Some(commit) if !edition.is_damaged() => commit,
            _ => {
                self.fetch_all(server, listed)?;
                let repository = self.mirror.generation()?.repository();
                self.lookup(&repository, prefix)?.ok_or_else(|| self.unknown(prefix))?
            }
        };
        Ok(ResolvedRevision { commit, name: None, listed_at: None })
    }

    /// The maximum number of references in one fetch. A repository with more cannot be searched for a commit, so it
    /// requires full commit IDs.
    const MAX_REFS: usize = 5_000;

    fn fetch_all(&self, server: Server<'_>, listed: &[ListedRef]) -> Result<(), SourceError> {
        let specs: Vec<String> = listed
            .iter()
            .filter(|listed| listed.name != "HEAD")
            .map(|listed| format!("+{}:{}", listed.name, tracking_ref(&listed.name)))
            .collect();
        if specs.len() > Self::MAX_REFS {
            return Err(SourceError::TooLarge {
                repository: self.guard.label().to_owned(),
                limit: "the number of Git branches and tags that are searched for a commit",
                allowed: u64::try_from(Self::MAX_REFS).unwrap_or(u64::MAX),
            });
        }
        if specs.is_empty() {
            return Ok(());
        }
        self.fetch(server, &specs, Depth::Whole).map(|_| ())
    }

    /// Fetches `specs` into the mirror. Clones a new generation instead if the mirror is damaged or too large, or if
    /// the fetch fails for a reason other than the network.
    fn fetch(&self, server: Server<'_>, specs: &[String], depth: Depth) -> Result<Vec<ListedRef>, SourceError> {
        let edition = self.mirror.generation()?;
        let usage = edition.usage();
        let depth = if self.mirror.needs_full_fetch() { Depth::Whole } else { depth };
        // A mirror without a free pack slot must be cloned again now, regardless of `rebuild_interval`.
        let crowded = usage.packs + 1 >= usize::from(PACKS_MAX);
        if crowded || (edition.needs_rebuild(usage, &self.config) && self.mirror.may_rebuild()) {
            return self.clone_again(server, specs, depth);
        }
        match server.fetch(&edition.repository(), specs, depth, self.allowance(usage.bytes)?) {
            Err(error @ SourceError::Protocol { .. })
                if self.guard.fault().is_none() && specs_name_refs(specs) && self.mirror.may_rebuild() =>
            {
                tracing::warn!(repository = self.mirror.label(), %error, "the Git fetch failed; cloning the repository again");
                // Every server supports a full clone.
                let listed = self.clone_again(server, specs, Depth::Whole)?;
                self.mirror.require_full_fetch();
                Ok(listed)
            }
            outcome => outcome,
        }
    }

    fn clone_again(&self, server: Server<'_>, specs: &[String], depth: Depth) -> Result<Vec<ListedRef>, SourceError> {
        let draft = self.mirror.start_generation()?;
        let listed = server.fetch(&draft.repository(), specs, depth, self.allowance(0)?)?;
        self.mirror.replace(draft)?;
        Ok(listed)
    }

    /// Returns how many bytes may be added to a mirror of `used` bytes, given the size limit and the free disk space.
    pub(crate) fn allowance(&self, used: u64) -> Result<Allowance, SourceError> {
        let room = disk::available_bytes(&self.config.data_dir).map_err(|error| SourceError::Disk {
            repository: self.guard.label().to_owned(),
            reason: error.to_string(),
        })?;
        let left = self.config.max_repository_bytes.saturating_sub(used);
        Ok(if room < left {
            Allowance { limit: "the free space on the hub's disk in bytes", bytes: room, is_disk: true }
        } else {
            Allowance { limit: "max_repository_bytes", bytes: left, is_disk: false }
        })
    }

    fn resolve_local(&self, path: &Path, wanted: &TargetRevision) -> Result<ResolvedRevision, SourceError> {
        let edition = self.mirror.generation()?;
        if let TargetRevision::Commit(commit) = wanted
            && !edition.is_damaged()
            && self.in_mirror(commit)
        {
            return Ok(ResolvedRevision { commit: commit.clone(), name: None, listed_at: None });
        }
        let local = LocalRepository::open(path, &self.config, &self.guard)?;
        let found = match wanted {
            TargetRevision::Commit(commit) => ResolvedRevision { commit: commit.clone(), name: None, listed_at: None },
            _ => match wanted
                .select(&self.config.metrics.measure(&self.remote.label, GitRequest::List, || local.list())?)
            {
                RefSelection::Ref(chosen) => self.resolved(wanted, chosen, local.repository()),
                RefSelection::Abbreviated(prefix) => ResolvedRevision {
                    listed_at: None,
                    commit: self.lookup(local.repository(), &prefix)?.ok_or_else(|| self.unknown(&prefix))?,
                    name: None,
                },
                RefSelection::Unknown => return Err(self.unknown(wanted.text())),
            },
        };
        if !edition.is_damaged() && self.in_mirror(&found.commit) {
            return Ok(found);
        }
        if !local.contains(&found.commit) {
            return Err(self.unknown(wanted.text()));
        }
        self.config
            .metrics
            .measure(&self.remote.label, GitRequest::Fetch, || self.copy_local(&local, &edition, &found.commit))?;
        Ok(found)
    }

    fn copy_local(
        &self,
        local: &LocalRepository<'_>,
        edition: &Generation,
        commit: &CommitId,
    ) -> Result<(), SourceError> {
        let entries = self.config.max_tree_entries;
        let usage = edition.usage();
        if edition.needs_rebuild(usage, &self.config) && self.mirror.may_rebuild() {
            let draft = self.mirror.start_generation()?;
            local.copy(commit, &draft.repository(), self.allowance(0)?, entries)?;
            self.mirror.replace(draft)?;
            return Ok(());
        }
        edition.count_copy();
        local.copy(commit, &edition.repository(), self.allowance(usage.bytes)?, entries)
    }

    fn in_mirror(&self, commit: &CommitId) -> bool {
        self.mirror.readable().iter().any(|edition| edition.contains(commit))
    }

    /// Returns the commit whose ID starts with `prefix`, if there is one. Fails if there are several.
    fn lookup(&self, repository: &gix::Repository, prefix: &str) -> Result<Option<CommitId>, SourceError> {
        let Ok(hash_prefix) = gix::hash::Prefix::from_hex(prefix) else {
            return Ok(None);
        };
        let mut candidates = HashSet::default();
        // A failed lookup is treated as "not found". The fetch that follows reports the real problem.
        let _ = repository.objects.lookup_prefix(hash_prefix, Some(&mut candidates));
        let mut commits = candidates.into_iter().filter(|id| {
            matches!(repository.try_find_header(*id), Ok(Some(header)) if header.kind() == gix::objs::Kind::Commit)
        });
        match (commits.next(), commits.next()) {
            (None, _) => Ok(None),
            (Some(only), None) => Ok(Some(CommitId::from(only))),
            (Some(_), Some(_)) => {
                Err(SourceError::Ambiguous { repository: self.guard.label().to_owned(), reference: prefix.to_owned() })
            }
        }
    }

    fn unknown(&self, reference: &str) -> SourceError {
        SourceError::UnknownReference { repository: self.guard.label().to_owned(), reference: reference.to_owned() }
    }

    fn resolved(&self, wanted: &TargetRevision, chosen: ListedRef, from: &gix::Repository) -> ResolvedRevision {
        self.mirror.note_tag(wanted.text(), &chosen, from);
        ResolvedRevision { commit: chosen.target, name: Some(chosen.name), listed_at: None }
    }
}

/// Returns whether the error may be caused by the requested references, as opposed to the connection or the
/// credentials.
fn may_be_caused_by_refs(error: &SourceError) -> bool {
    matches!(error, SourceError::TooLarge { .. } | SourceError::TimedOut { .. } | SourceError::Protocol { .. })
}

/// Returns whether all refspecs name references, not commit IDs. A server's refusal of a commit ID is no sign of a
/// broken mirror.
fn specs_name_refs(specs: &[String]) -> bool {
    specs.iter().all(|spec| spec.starts_with('+'))
}

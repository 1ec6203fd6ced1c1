//! The blocking work of one poll: list, choose, fetch what is missing, and clone again what is broken.
//!
//! Runs on a blocking thread under the mirror's permit. References are listed first; objects are fetched only when the
//! chosen commit is not in the mirror.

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
    mirror::{Edition, Mirror, PACKS_MAX},
    reference::{CommitId, ListedRef, Selected, Wanted},
};
use crate::{
    SourceConfig, SourceError,
    credentials::repository::{Place, Remote},
    network::{
        guard::{Allowance, Guard},
        http::Client,
    },
};

/// Everything one operation needs.
pub(crate) struct Job {
    pub(crate) config: Arc<SourceConfig>,
    pub(crate) client: Arc<Client>,
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) remote: Arc<Remote>,
    pub(crate) guard: Guard,
    /// A listing that began no earlier answers it.
    pub(crate) since: Instant,
}

/// What a reference names now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resolved {
    pub(crate) commit: CommitId,
    /// Full name of the branch or tag that was chosen; `None` for a commit id.
    pub(crate) name: Option<String>,
    /// When the listing began that it was chosen from.
    pub(crate) listed_at: Option<Instant>,
}

impl Job {
    /// Finds the commit and brings it into the mirror.
    pub(crate) fn resolve(&self, wanted: &Wanted) -> Result<Resolved, SourceError> {
        let outcome = match &self.remote.place {
            Place::Local(path) => self.resolve_local(path, wanted),
            Place::Http(_) | Place::Ssh(_) => self.resolve_remote(self.server(), wanted),
        };
        if let Err(SourceError::Unauthorized { .. } | SourceError::NotFound { .. }) = outcome {
            self.mirror.dismiss(self.remote.fingerprint());
        }
        outcome
    }

    pub(crate) fn server(&self) -> Server<'_> {
        Server { client: &self.client, remote: &self.remote, guard: &self.guard }
    }

    /// Brings all commits behind `head`, of which one is `missing`.
    pub(crate) fn bring_history(&self, head: &CommitId, missing: &CommitId) -> Result<(), SourceError> {
        let server = self.server();
        let spec = format!("{head}:{}", tracking_ref(head.as_str()));
        if !self.in_mirror(missing) && self.fetch(server, &[spec], Depth::Whole).is_err() {
            self.guard.check()?;
            self.fetch_all(server, &server.list(&self.mirror.edition()?.repository())?)?;
        }
        if self.in_mirror(missing) { Ok(()) } else { Err(self.unknown(missing.as_str())) }
    }

    fn resolve_remote(&self, server: Server<'_>, wanted: &Wanted) -> Result<Resolved, SourceError> {
        let who = self.remote.fingerprint();
        let edition = self.mirror.edition()?;
        if let Wanted::Commit(commit) = wanted
            && self.mirror.admitted(who)
            && !edition.is_damaged()
            && self.in_mirror(commit)
        {
            return Ok(Resolved { commit: commit.clone(), name: None, listed_at: None });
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
            Wanted::Commit(commit) => self.bring_commit(server, commit, &listed),
            _ => match wanted.select(&listed) {
                Selected::Ref(chosen) => self.bring_ref(server, wanted, chosen, &listed),
                Selected::Abbreviated(prefix) => self.bring_abbreviated(server, &prefix, &listed),
                Selected::Unknown => self.bring_other(server, wanted),
            },
        }?;
        Ok(Resolved { listed_at: Some(began), ..found })
    }

    /// A reference that listings leave out: a forge keeps one for every pull request that there ever was.
    fn bring_other(&self, server: Server<'_>, wanted: &Wanted) -> Result<Resolved, SourceError> {
        let name = wanted.other_name().ok_or_else(|| self.unknown(wanted.text()))?;
        let listed = server.list_only(&self.mirror.edition()?.repository(), &[&name])?;
        let Selected::Ref(chosen) = wanted.select(&listed) else { return Err(self.unknown(wanted.text())) };
        self.bring_ref(server, wanted, chosen, &listed)
    }

    fn bring_ref(
        &self,
        server: Server<'_>,
        wanted: &Wanted,
        chosen: ListedRef,
        listed: &[ListedRef],
    ) -> Result<Resolved, SourceError> {
        let edition = self.mirror.edition()?;
        if !edition.is_damaged() && edition.holds(&chosen) {
            return Ok(self.resolved(wanted, chosen, &edition.repository()));
        }
        let specs = self.missing(&edition, &chosen, listed);
        let fetched = self.fetch(server, &specs, Depth::Newest);
        if specs.len() > 1 && fetched.as_ref().is_err_and(blames_content) {
            self.mirror.fetch_apart();
        }
        let listed = fetched?;
        // The reference may have moved between listing and fetching.
        let chosen = match wanted.select(&listed) {
            Selected::Ref(now) if now.name == chosen.name => now,
            _ => chosen,
        };
        if !self.mirror.edition()?.contains(&chosen.target) {
            return Err(SourceError::UnknownCommit {
                repository: self.guard.label().to_owned(),
                commit: chosen.target,
            });
        }
        Ok(self.resolved(wanted, chosen, &self.mirror.edition()?.repository()))
    }

    /// The reference that is asked for, and what others follow and is not here either: a thousand branches come in one pack, where
    /// a pack for each would fill the mirror.
    fn missing(&self, edition: &Edition, chosen: &ListedRef, listed: &[ListedRef]) -> Vec<String> {
        let spec = |name: &str| format!("+{name}:{}", tracking_ref(name));
        let mut specs = vec![spec(&chosen.name)];
        if self.mirror.fetches_together() {
            let followed = self.mirror.listings.followed(self.remote.fingerprint(), listed);
            let lacking = followed.iter().filter(|one| edition.is_damaged() || !edition.holds(one));
            let others: BTreeSet<&str> =
                lacking.map(|one| one.name.as_str()).filter(|name| *name != chosen.name).collect();
            specs.extend(others.into_iter().take(Self::MAX_REFS - 1).map(spec));
        }
        specs
    }

    fn bring_commit(
        &self,
        server: Server<'_>,
        commit: &CommitId,
        listed: &[ListedRef],
    ) -> Result<Resolved, SourceError> {
        let found = Resolved { commit: commit.clone(), name: None, listed_at: None };
        if !self.mirror.edition()?.is_damaged() && self.in_mirror(commit) {
            return Ok(found);
        }
        let spec = format!("{commit}:{}", tracking_ref(commit.as_str()));
        let direct = self.fetch(server, &[spec], Depth::Newest);
        if self.mirror.edition()?.contains(commit) {
            return Ok(found);
        }
        self.guard.check()?;
        // Some servers give out only what a reference names; the commit is then in the history of one of them.
        if direct.is_err() {
            self.fetch_all(server, listed)?;
        }
        if self.in_mirror(commit) {
            return Ok(found);
        }
        Err(self.unknown(commit.as_str()))
    }

    fn bring_abbreviated(
        &self,
        server: Server<'_>,
        prefix: &str,
        listed: &[ListedRef],
    ) -> Result<Resolved, SourceError> {
        let edition = self.mirror.edition()?;
        let known = self.lookup(&edition.repository(), prefix)?;
        let commit = match known {
            Some(commit) if !edition.is_damaged() => commit,
            _ => {
                self.fetch_all(server, listed)?;
                let repository = self.mirror.edition()?.repository();
                self.lookup(&repository, prefix)?.ok_or_else(|| self.unknown(prefix))?
            }
        };
        Ok(Resolved { commit, name: None, listed_at: None })
    }

    /// References that one fetch of everything asks for; repositories beyond this need a full commit id.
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
                limit: "references of a repository that is searched for a commit",
                allowed: u64::try_from(Self::MAX_REFS).unwrap_or(u64::MAX),
            });
        }
        if specs.is_empty() {
            return Ok(());
        }
        self.fetch(server, &specs, Depth::Whole).map(|_| ())
    }

    /// Fetches into the mirror, or into a new one if this one is damaged, too large, or fails for no reason that the
    /// network explains.
    fn fetch(&self, server: Server<'_>, specs: &[String], depth: Depth) -> Result<Vec<ListedRef>, SourceError> {
        let edition = self.mirror.edition()?;
        let usage = edition.usage();
        let depth = if self.mirror.gives_all_or_nothing() { Depth::Whole } else { depth };
        let full = usage.packs > self.config.max_packs || usage.bytes >= self.config.max_repository_bytes;
        // One that has no place for another pack cannot wait until it may be cloned again.
        let crowded = usage.packs + 1 >= usize::from(PACKS_MAX);
        if crowded || (edition.is_damaged() || full) && self.mirror.may_rebuild() {
            return self.clone_again(server, specs, depth);
        }
        match server.fetch(&edition.repository(), specs, depth, self.allowance(usage.bytes)?) {
            Err(error @ SourceError::Protocol { .. })
                if self.guard.fault().is_none() && specs_name_refs(specs) && self.mirror.may_rebuild() =>
            {
                tracing::warn!(repository = self.mirror.label(), %error, "fetch failed, cloning the mirror again");
                // A whole clone is what every server knows how to give.
                let listed = self.clone_again(server, specs, Depth::Whole)?;
                self.mirror.note_all_or_nothing();
                Ok(listed)
            }
            outcome => outcome,
        }
    }

    fn clone_again(&self, server: Server<'_>, specs: &[String], depth: Depth) -> Result<Vec<ListedRef>, SourceError> {
        let draft = self.mirror.start_edition()?;
        let listed = server.fetch(&draft.repository(), specs, depth, self.allowance(0)?)?;
        self.mirror.replace(draft)?;
        Ok(listed)
    }

    /// What may be added to a mirror that has `used` bytes.
    pub(crate) fn allowance(&self, used: u64) -> Result<Allowance, SourceError> {
        let room = disk::room(&self.config.data_dir).map_err(|error| SourceError::Disk {
            repository: self.guard.label().to_owned(),
            reason: error.to_string(),
        })?;
        let left = self.config.max_repository_bytes.saturating_sub(used);
        Ok(if room < left {
            Allowance { limit: "free space of the hub's disk", bytes: room }
        } else {
            Allowance { limit: "max_repository_bytes", bytes: left }
        })
    }

    fn resolve_local(&self, path: &Path, wanted: &Wanted) -> Result<Resolved, SourceError> {
        let edition = self.mirror.edition()?;
        if let Wanted::Commit(commit) = wanted
            && !edition.is_damaged()
            && self.in_mirror(commit)
        {
            return Ok(Resolved { commit: commit.clone(), name: None, listed_at: None });
        }
        let local = LocalRepository::open(path, &self.config, &self.guard)?;
        let found = match wanted {
            Wanted::Commit(commit) => Resolved { commit: commit.clone(), name: None, listed_at: None },
            _ => match wanted.select(&local.list()?) {
                Selected::Ref(chosen) => self.resolved(wanted, chosen, local.repository()),
                Selected::Abbreviated(prefix) => Resolved {
                    listed_at: None,
                    commit: self.lookup(local.repository(), &prefix)?.ok_or_else(|| self.unknown(&prefix))?,
                    name: None,
                },
                Selected::Unknown => return Err(self.unknown(wanted.text())),
            },
        };
        if !edition.is_damaged() && self.in_mirror(&found.commit) {
            return Ok(found);
        }
        if !local.contains(&found.commit) {
            return Err(self.unknown(wanted.text()));
        }
        self.copy_local(&local, &edition, &found.commit)?;
        Ok(found)
    }

    fn copy_local(&self, local: &LocalRepository<'_>, edition: &Edition, commit: &CommitId) -> Result<(), SourceError> {
        let limit = self.config.max_repository_bytes;
        let entries = self.config.max_tree_entries;
        let used = edition.usage().bytes;
        if (edition.is_damaged() || used >= limit) && self.mirror.may_rebuild() {
            let draft = self.mirror.start_edition()?;
            local.copy(commit, &draft.repository(), self.allowance(0)?, entries)?;
            self.mirror.replace(draft)?;
            return Ok(());
        }
        local.copy(commit, &edition.repository(), self.allowance(used)?, entries)
    }

    fn in_mirror(&self, commit: &CommitId) -> bool {
        self.mirror.readable().iter().any(|edition| edition.contains(commit))
    }

    /// The only commit whose id starts so.
    fn lookup(&self, repository: &gix::Repository, prefix: &str) -> Result<Option<CommitId>, SourceError> {
        let Ok(hash_prefix) = gix::hash::Prefix::from_hex(prefix) else {
            return Ok(None);
        };
        let mut candidates = HashSet::default();
        // A failure to look is taken for not being there; the fetch that follows then says what is wrong.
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

    fn resolved(&self, wanted: &Wanted, chosen: ListedRef, from: &gix::Repository) -> Resolved {
        self.mirror.note_tag(wanted.text(), &chosen, from);
        Resolved { commit: chosen.target, name: Some(chosen.name), listed_at: None }
    }
}

/// Whether what was asked for may be at fault, not the way to it.
fn blames_content(error: &SourceError) -> bool {
    matches!(error, SourceError::TooLarge { .. } | SourceError::TimedOut { .. } | SourceError::Protocol { .. })
}

/// A commit id that the server refuses says nothing about the mirror.
fn specs_name_refs(specs: &[String]) -> bool {
    specs.iter().all(|spec| spec.starts_with('+'))
}

//! Reads bare and non-bare repositories on the hub's own disk with gix, without running `git`.
//!
//! A requested commit is copied into the mirror with its trees and files, but without its history. A resolved commit
//! therefore stays readable after a force push with garbage collection, or after the repository is deleted. The
//! repository is never written to, no hook or filter runs, and its configuration is not trusted.

use std::path::Path;

use gix::{objs::Write as _, sec::Trust};

use super::{
    fetch::describe,
    reference::{CommitId, ListedRef},
};
use crate::{
    SourceConfig, SourceError,
    network::guard::{Allowance, Guard},
};

/// An open repository on the hub's own disk. It is used for a single operation.
pub(crate) struct LocalRepository<'a> {
    repository: gix::Repository,
    guard: &'a Guard,
}

impl<'a> LocalRepository<'a> {
    pub(crate) fn open(path: &Path, config: &SourceConfig, guard: &'a Guard) -> Result<Self, SourceError> {
        let options = gix::open::Options::isolated()
            // Reduced trust allows repositories that other users own, without trusting their configuration.
            .with_enforced_trust(Trust::Reduced)
            .config_overrides([format!("gitoxide.objects.allocLimit={}", config.max_object_bytes)]);
        let repository = gix::open_opts(path, options).map_err(|error| {
            if ["objectFormat", "sha256"].iter().all(|word| describe(&error).contains(word)) {
                SourceError::sha256_repository(guard.label())
            } else if path.join("HEAD").exists() || path.join(".git").exists() {
                SourceError::Disk { repository: guard.label().to_owned(), reason: describe(&error) }
            } else {
                SourceError::NotFound { repository: guard.label().to_owned() }
            }
        })?;
        Ok(Self { repository, guard })
    }

    /// Returns all references and `HEAD`, with annotated tags resolved to their commits. Broken references are skipped.
    pub(crate) fn list(&self) -> Result<Vec<ListedRef>, SourceError> {
        let mut listed = Vec::new();
        if let Ok(id) = self.repository.head_id() {
            listed.push(ListedRef { name: "HEAD".to_owned(), target: CommitId::from(id.detach()), tag: None });
        }
        let platform = self.repository.references().map_err(|error| self.unreadable(&error))?;
        for reference in platform.all().map_err(|error| self.unreadable(&error))? {
            self.guard.check()?;
            let Ok(mut reference) = reference else { continue };
            let Ok(name) = std::str::from_utf8(reference.name().as_bstr()).map(str::to_owned) else {
                continue;
            };
            let direct = reference.try_id().map(gix::Id::detach);
            let Ok(id) = reference.peel_to_id() else { continue };
            listed.push(ListedRef {
                name,
                target: CommitId::from(id.detach()),
                tag: direct.filter(|direct| *direct != id.detach()),
            });
        }
        Ok(listed)
    }

    pub(crate) fn repository(&self) -> &gix::Repository {
        &self.repository
    }

    pub(crate) fn contains(&self, commit: &CommitId) -> bool {
        matches!(
            self.repository.try_find_header(commit.object_id()),
            Ok(Some(header)) if header.kind() == gix::objs::Kind::Commit
        )
    }

    /// Copies the commit and all its files into `mirror`.
    pub(crate) fn copy(
        &self,
        commit: &CommitId,
        mirror: &gix::Repository,
        allowance: Allowance,
        max_entries: usize,
    ) -> Result<(), SourceError> {
        self.guard.allow(allowance);
        let id = commit.object_id();
        let object = self.repository.find_commit(id).map_err(|error| self.unreadable(&error))?;
        let tree = object.tree_id().map_err(|error| self.unreadable(&error))?.detach();
        let mut copy = Copy { source: self, mirror, entries: 0, max_entries };
        copy.tree(tree, 0)?;
        // Write the commit last, so that every commit in the mirror has all its files.
        copy.write(gix::objs::Kind::Commit, &object.data)
    }

    fn unreadable(&self, error: &gix::Error) -> SourceError {
        self.guard.fault().unwrap_or_else(|| SourceError::Protocol {
            repository: self.guard.label().to_owned(),
            reason: format!("the repository cannot be read: {}", describe(error)),
        })
    }
}

struct Copy<'a> {
    source: &'a LocalRepository<'a>,
    mirror: &'a gix::Repository,
    entries: usize,
    max_entries: usize,
}

impl Copy<'_> {
    /// The maximum directory depth. Real repositories are not nested this deeply.
    const MAX_DEPTH: usize = 128;

    /// Copies a Git tree. Children are written first, so a tree that is already in the mirror is complete and can be
    /// skipped.
    fn tree(&mut self, id: gix::ObjectId, depth: usize) -> Result<(), SourceError> {
        if matches!(self.mirror.has_object(id), Ok(true)) {
            return Ok(());
        }
        self.source.guard.check()?;
        if depth > Self::MAX_DEPTH {
            return Err(self.too_large("the depth of directories", Self::MAX_DEPTH));
        }
        let tree = self.source.repository.find_tree(id).map_err(|error| self.source.unreadable(&error))?;
        for entry in tree.iter() {
            let entry = entry.map_err(|error| self.source.unreadable(&error))?;
            self.entries += 1;
            if self.entries > self.max_entries {
                return Err(self.too_large("tree_files", self.max_entries));
            }
            let mode = entry.mode();
            if mode.is_tree() {
                self.tree(entry.object_id(), depth + 1)?;
            } else if !mode.is_commit() {
                self.blob(entry.object_id())?;
            }
        }
        self.write(gix::objs::Kind::Tree, &tree.data)
    }

    fn blob(&self, id: gix::ObjectId) -> Result<(), SourceError> {
        if matches!(self.mirror.has_object(id), Ok(true)) {
            return Ok(());
        }
        self.source.guard.check()?;
        let blob = self.source.repository.find_blob(id).map_err(|error| self.source.unreadable(&error))?;
        self.write(gix::objs::Kind::Blob, &blob.data)
    }

    fn write(&self, kind: gix::objs::Kind, bytes: &[u8]) -> Result<(), SourceError> {
        self.source.guard.received(bytes.len())?;
        self.mirror.objects.write_buf(kind, bytes).map(|_| ()).map_err(|error| SourceError::Disk {
            repository: self.source.guard.label().to_owned(),
            reason: format!("cannot write an object to the Git mirror: {}", describe(&error)),
        })
    }

    fn too_large(&self, limit: &'static str, allowed: usize) -> SourceError {
        SourceError::TooLarge {
            repository: self.source.guard.label().to_owned(),
            limit,
            allowed: u64::try_from(allowed).unwrap_or(u64::MAX),
        }
    }
}

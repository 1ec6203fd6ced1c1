//! Resolves and loads the files that a kustomization refers to, enforcing load restrictions.

use std::sync::Arc;

use super::{Build, Level, resources_from};
use crate::{
    error::{Problem, ProblemKind, RenderError},
    kustomize::{
        LoadRestrictions,
        file::{FILE_NAMES, Kustomization},
        resource::Resource,
    },
    limits::KUSTOMIZATION,
    path, reader,
    remote::{GitDirectory, is_web_address},
};

impl Build<'_, '_> {
    pub(super) fn read_kustomization(&mut self, root: &str) -> Result<(String, Kustomization), RenderError> {
        self.reader.charge_steps(KUSTOMIZATION).map_err(|problem| problem.in_file(root))?;
        let mut found = Vec::new();
        for name in FILE_NAMES {
            let path = path::join(root, name)?;
            // A kustomization file that is a link to outside the directory is treated as absent.
            if let Some(content) = self.reader.file(&path)?
                && !(self.is_restricted(root) && self.leaves(root, &path)?)
            {
                found.push((path, content));
            }
        }
        let mut found = found.into_iter();
        match (found.next(), found.next()) {
            (Some((path, content)), None) => {
                let parsed = Kustomization::parse(&path, &content, &mut self.reader.warnings)?;
                Ok((path, parsed))
            }
            (None, _) => {
                let message = format!(
                    "unable to find one of 'kustomization.yaml', 'kustomization.yml' or 'Kustomization' in directory '{root}'"
                );
                Err(Problem::new(ProblemKind::NotFound, message).in_file(root).into())
            }
            _ => Err(Problem::field(format!("Found multiple kustomization files under: {root}")).in_file(root).into()),
        }
    }

    /// Applies the kustomization's `openapi` field. The first kustomization that sets a schema or version determines it
    /// for the whole build.
    pub(super) fn set_schema(&mut self, root: &str, kustomization: &Kustomization) -> Result<(), RenderError> {
        let (path, version) = (kustomization.openapi.get("path"), kustomization.openapi.get("version"));
        let custom = path.map(|path| self.load(root, path)).transpose()?;
        if self.schema.is_decided() {
            return Ok(());
        }
        let refuse = |message: String| Err(Problem::field(message).in_field("openapi").into());
        match (custom, version.map(String::as_str)) {
            (Some(_), Some(_)) => refuse("builtin version and custom schema provided, cannot use both".to_owned()),
            (Some((file, content)), None) => {
                Ok(self.schema.set_custom(&file, &content).map_err(|problem| problem.in_file(&file))?)
            }
            (None, None | Some("")) => Ok(()),
            (None, Some("v1.21.2")) => {
                self.schema.keep_built_in();
                Ok(())
            }
            (None, Some(other)) => refuse(format!("the specified OpenAPI version '{other}' is not built in")),
        }
    }

    /// Returns one error that lists all `entries` that still have to be fetched, so that the caller can fetch them
    /// together.
    pub(super) fn require_remotes(
        &mut self,
        level: &Level<'_>,
        field: &str,
        entries: &[String],
    ) -> Result<(), RenderError> {
        let mut problems = Vec::new();
        for entry in entries {
            let here = |problem: Problem| problem.in_file(&level.file).in_field(field);
            match self.locate(&level.root, entry) {
                Err(problem) if problem.remote.is_some() => problems.push(here(problem)),
                Err(problem) if problem.kind == ProblemKind::Limit => return Err(here(problem).into()),
                // Other errors are reported when the entry is loaded.
                Ok(_) | Err(_) => {}
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(RenderError { problems }) }
    }

    /// Resolves an entry of the kustomization in `root` to a path. It tries a local file, then a remote repository,
    /// then a local directory.
    pub(super) fn locate(&mut self, root: &str, entry: &str) -> Result<String, Problem> {
        let is_web = is_web_address(entry);
        if is_web || GitDirectory::parse(entry).is_some() {
            let own = if is_web { None } else { path::join(root, entry).ok() };
            return match own {
                Some(own) if self.reader.file(&own)?.is_some() => Ok(own),
                _ => self.reader.remote(entry),
            };
        }
        self.within_repository(root, entry)
    }

    /// Joins `entry` to `root`. Inside a fetched repository, the result must stay within that repository.
    pub(in crate::kustomize) fn within_repository(&self, root: &str, entry: &str) -> Result<String, Problem> {
        let target = path::join(root, entry)?;
        match self.reader.remote_root(root) {
            Some(repository) if !path::is_within(&target, repository) => {
                let message = format!(
                    "security; bases in kustomizations found in cloned git repos must be within the repo, but base '{target}' is outside '{repository}'"
                );
                Err(Problem::new(ProblemKind::Escape, message))
            }
            _ => Ok(target),
        }
    }

    /// Reads a file that the kustomization in `root` refers to. The file must be in or below `root` unless load
    /// restrictions are lifted.
    pub(in crate::kustomize) fn load(&mut self, root: &str, entry: &str) -> Result<(String, Arc<[u8]>), Problem> {
        let is_remote = is_web_address(entry);
        let target = if is_remote { self.reader.remote(entry)? } else { path::join(root, entry)? };
        if is_remote && self.reader.remote_root(&target) != Some(target.as_str()) {
            let message = format!("'{entry}' names a repository; a file is expected");
            return Err(Problem::new(ProblemKind::NotFound, message));
        }
        let restricted = !is_remote && self.is_restricted(root);
        let outside = || {
            let message = format!("security; file '{target}' is not in or below '{root}'");
            Err(Problem::new(ProblemKind::Escape, message))
        };
        if restricted && !path::is_within(&target, root) {
            return outside();
        }
        match self.reader.file(&target)? {
            Some(_) if restricted && self.leaves(root, &target)? => outside(),
            Some(content) => Ok((target, content)),
            None if self.reader.is_directory(&target)? => {
                Err(Problem::new(ProblemKind::NotFound, format!("'{target}' must resolve to a file")))
            }
            None => Err(Problem::new(ProblemKind::NotFound, format!("'{target}' doesn't exist"))),
        }
    }

    /// Reads a file of the repository without load restrictions, which do not apply to generator plugins.
    pub(in crate::kustomize) fn load_anywhere(
        &mut self,
        root: &str,
        entry: &str,
    ) -> Result<(String, Arc<[u8]>), Problem> {
        let target = self.within_repository(root, entry)?;
        let content = self.reader.file(&target)?;
        let content =
            content.ok_or_else(|| Problem::new(ProblemKind::NotFound, format!("'{target}' doesn't exist")))?;
        Ok((target, content))
    }

    /// Returns whether the kustomization in `root` may read only files below it. Fetched repositories are always
    /// restricted, regardless of the flags.
    fn is_restricted(&self, root: &str) -> bool {
        self.flags.load_restrictions == LoadRestrictions::RootOnly || self.reader.remote_root(root).is_some()
    }

    /// Returns whether `path` resolves to a location outside `root` through symbolic links.
    fn leaves(&mut self, root: &str, path: &str) -> Result<bool, Problem> {
        Ok(self.reader.without_links(path)?.is_some_and(|real| !path::is_within(&real, root)))
    }

    /// Parses resources or patches from `text`. `name` identifies the text in error messages.
    pub(in crate::kustomize) fn parse(&mut self, name: &str, text: &[u8]) -> Result<Vec<Resource>, Problem> {
        let replaced = self.reader.sops.manifests(name, text)?;
        let nodes = reader::parse(name, replaced.as_deref().unwrap_or(text), &mut self.reader.warnings)?;
        resources_from(nodes, &self.schema)
    }
}

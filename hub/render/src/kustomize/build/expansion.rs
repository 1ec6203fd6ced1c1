//! Refuses a build whose bases multiply beyond the step limit, without running it up to that limit.
//!
//! A base is built once for each path that leads to it, so a few levels that each name two more need millions of builds. Counting these
//! paths needs to read each kustomization only once.

use std::collections::BTreeMap;

use super::{Build, Level};
use crate::{
    error::{Problem, ProblemKind, RenderError},
    kustomize::file::Kustomization,
    limits::KUSTOMIZATION,
    path,
};

/// The number of built directories after which the total is estimated. The delay keeps ordinary builds from reading
/// files twice.
const DIRECTORIES_BEFORE_COUNT: usize = 500;

impl Build<'_, '_> {
    /// Records that a base or component of `level` is about to be built.
    ///
    /// # Errors
    /// The whole build needs more kustomizations than the step limit allows.
    pub(super) fn count_directory(&mut self, level: &Level<'_>) -> Result<(), RenderError> {
        self.directories = self.directories.saturating_add(1);
        if self.directories != DIRECTORIES_BEFORE_COUNT {
            return Ok(());
        }
        let top = std::iter::successors(Some(level), |level| level.parent).last().unwrap_or(level);
        let steps = self.reader.limits.steps;
        // The build itself reports the warnings of these files.
        let warnings = self.reader.warnings.len();
        let builds = self.count_builds(&top.root, &top.kustomization, 0, &mut BTreeMap::new());
        self.reader.warnings.truncate(warnings);
        if builds.saturating_mul(KUSTOMIZATION) <= steps {
            return Ok(());
        }
        let message = format!(
            "the kustomization's bases and components expand to {builds} kustomizations, which exceeds the \
                 limit `steps` of {steps} ({} kustomizations); include shared bases fewer times, or split \
                 the Application",
            steps / KUSTOMIZATION
        );
        Err(Problem::new(ProblemKind::Limit, message).in_file(&top.file).into())
    }

    /// Returns a lower bound on the number of kustomizations built for the one in `root`, including itself. Entries
    /// that are remote, broken, too deep or cyclic count as zero, and the build reports them later.
    fn count_builds(
        &mut self,
        root: &str,
        kustomization: &Kustomization,
        depth: usize,
        counted: &mut BTreeMap<String, usize>,
    ) -> usize {
        let Kustomization { resources, components, generators, transformers, validators, .. } = kustomization;
        let entries = [resources, components, generators, transformers, validators].into_iter().flatten();
        let mut builds: usize = 1;
        for entry in entries {
            let Some(directory) = self.find_directory(root, entry) else { continue };
            if !counted.contains_key(&directory) && depth < self.reader.limits.depth {
                counted.insert(directory.clone(), 0);
                if let Ok((_, below)) = self.read_kustomization(&directory) {
                    let count = self.count_builds(&directory, &below, depth + 1, counted);
                    counted.insert(directory.clone(), count);
                }
            }
            builds = builds.saturating_add(counted.get(&directory).copied().unwrap_or_default());
        }
        builds
    }

    /// Returns the local directory that an entry names, without symbolic links.
    fn find_directory(&mut self, root: &str, entry: &str) -> Option<String> {
        let target = path::join(root, entry).ok().filter(|_| !entry.is_empty())?;
        if !self.reader.is_directory(&target).ok()? {
            return None;
        }
        Some(self.reader.without_links(&target).ok()?.unwrap_or(target))
    }
}

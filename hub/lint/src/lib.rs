//! Finds misconfigurations in a GitOps repository, especially those that are accepted but do not behave as written.
//!
//! [`lint`] reads a file tree (a commit in the hub, a directory in the CLI) and returns [`Finding`]s, each with a
//! position, a message and possibly a fix. Rules reuse the hub's ApplicationSet generators, renderer and project checks
//! instead of reimplementing them.
//!
//! - `repository`: the parsed files and their `windlass:ignore` comments
//! - `patches`: the files that Kustomize uses as patches or completes with patches
//! - `fleet`: the repository's Applications and their rendered manifests
//! - `policies`: how many Applications a bad commit can reach under each RolloutPolicy
//! - `rules`: one module per topic; [`rules`] lists every [`Rule`]
//! - `edit`, `fix`: position-based edits that preserve comments and formatting
//!
//! The crate does no I/O. It reads files through [`Tree`], receives the time as a [`Moment`], and stays within
//! [`Limits`].

mod built;
mod edit;
mod finding;
mod fix;
mod fleet;
mod patches;
mod policies;
mod repository;
mod rules;
mod sizes;

use windlass_model::{jsonnet::Evaluator, windows::Moment};
use windlass_render::Tree;

pub use self::fix::apply_fixes;
use crate::{finding::Findings, fleet::Fleet, repository::Repository};
pub use crate::{
    finding::{Edit, Finding, Fix, Rule, Severity},
    policies::PolicyReach,
    rules::rules,
};

/// Limits on one lint run. Anything skipped because of a limit is listed in [`Report::notes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum total number of files and directories to list.
    pub entries: usize,
    /// The maximum size of a linted file, in bytes. Larger files are rarely handwritten and are skipped.
    pub file_bytes: usize,
    /// The maximum total size of all linted files, in bytes.
    pub bytes: usize,
    /// The maximum number of Applications to check.
    pub applications: usize,
    /// The maximum number of trial Kustomize builds that rules may run.
    pub probes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { entries: 200_000, file_bytes: 4 << 20, bytes: 256 << 20, applications: 2_000, probes: 10_000 }
    }
}

/// The result of a lint run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// The findings, sorted by file, position and rule.
    pub findings: Vec<Finding>,
    /// Messages about files and Applications that could not be checked, with the reason.
    pub notes: Vec<String>,
    /// The worst-case impact of a bad commit under each RolloutPolicy.
    pub policies: Vec<PolicyReach>,
    /// The number of files that were linted.
    pub files: usize,
}

/// Runs every lint rule on `tree`. `moment` supplies the current time for evaluating rollout window schedules.
#[must_use]
pub fn lint(tree: &dyn Tree, limits: &Limits, moment: Moment<'_>) -> Report {
    lint_with(tree, limits, moment, None)
}

/// Like [`lint`], but also renders Jsonnet sources if an evaluator is given.
#[must_use]
pub fn lint_with(
    tree: &dyn Tree,
    limits: &Limits,
    moment: Moment<'_>,
    jsonnet: Option<&'static dyn Evaluator>,
) -> Report {
    let mut notes = Vec::new();
    let repository = Repository::read(tree, limits, &mut notes);
    let fleet = Fleet::collect(&repository, limits, jsonnet, &mut notes);
    let mut findings = Findings::default();
    rules::check(&repository, &fleet, (limits, moment), &mut notes, &mut findings);
    let findings = findings.finish(&repository);
    Report { findings, notes, policies: fleet.policies, files: repository.files.len() }
}

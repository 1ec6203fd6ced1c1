//! `windlass lint`: finds misconfigurations in a local GitOps repository, without contacting a hub.
//!
//! The whole repository is read, because checking an Application needs its project and its manifests. Only findings in
//! the specified paths are reported.

mod machine;
mod text;

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use windlass_calendar::CronCalendar;
use windlass_interpreter::Jsonnet;
use windlass_lint::{Finding, Limits, Report, Severity, apply_fixes, lint_with, rules};
use windlass_model::windows::Moment;
use windlass_render::{MemoryTree, Tree, decode_manifest_file};

use super::{now, render::Disk};
use crate::{failure::Failure, output::Output};

#[derive(Args, Debug)]
pub(crate) struct Lint {
    /// Files or directories to check, or - for standard input
    #[arg(default_value = ".", value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Root directory of the repository [default: the nearest directory with .git, or the path itself]
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Apply the automatic fixes that do not change the meaning of a file
    #[arg(long)]
    fix: bool,
    /// With --fix, also apply fixes that change the deployed resources
    #[arg(long, requires = "fix")]
    unsafe_fixes: bool,
    /// Report only these rules or topics, such as kustomize/image-matches-nothing or kustomize
    #[arg(long = "rule", value_name = "RULE", value_delimiter = ',')]
    only: Vec<String>,
    /// Do not report these rules or topics
    #[arg(long, value_name = "RULE", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Exit with 1 for warnings as well as for errors
    #[arg(long)]
    strict: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value = "text", value_name = "FORMAT")]
    output: Format,
    /// List all rules with their explanations and exit
    #[arg(long)]
    rules: bool,
}

/// The values of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Readable text with the affected source lines
    Text,
    /// One JSON document
    Json,
    /// SARIF 2.1.0, for code review tools
    Sarif,
}

/// The maximum number of lint-and-fix rounds. Needing more means that some fixes contradict each other.
const ROUNDS_MAX: usize = 64;
/// The topic for `--rule` and `--ignore` that also selects the report of how many Applications a bad commit can reach.
const POLICIES: &str = "policy";
/// The file name under which standard input is linted.
const STDIN: &str = "stdin.yaml";

pub(crate) fn run(options: &Lint, output: &mut Output) -> Result<()> {
    if options.rules {
        return text::explain(output);
    }
    check_names(options)?;
    let mut runs = Vec::new();
    for place in lint_targets(options)? {
        runs.push(one(options, place, output)?);
    }
    match options.output {
        Format::Text => text::print(&runs, output)?,
        Format::Json => output.line(machine::json(&runs))?,
        Format::Sarif => output.line(machine::sarif(&runs))?,
    }
    let worst = runs.iter().flat_map(|run| &run.report.findings).map(|finding| finding.severity).max();
    let bad = if options.strict { Severity::Warning } else { Severity::Error };
    if worst.is_some_and(|worst| worst >= bad) { Err(Failure::quiet(1).into()) } else { Ok(()) }
}

/// A repository to lint, with the paths in it that the user specified.
struct LintTarget {
    /// The root directory of the repository, or `None` for standard input.
    root: Option<PathBuf>,
    tree: Box<dyn Tree>,
    paths: Vec<String>,
}

/// The lint results for one repository.
struct Run {
    place: LintTarget,
    report: Report,
    /// The fixes that were applied, each as file, line and title.
    fixed: Vec<(String, u32, String)>,
}

impl Run {
    /// Returns the path of a repository file for display, relative to the current directory if possible.
    fn shown(&self, file: &str) -> String {
        let Some(root) = &self.place.root else { return "<stdin>".to_owned() };
        let whole = root.join(file);
        let here = std::env::current_dir().and_then(fs::canonicalize).unwrap_or_default();
        whole.strip_prefix(&here).unwrap_or(&whole).display().to_string()
    }

    /// Returns the source line of a finding.
    ///
    /// If the file contains a Secret, the line is cut off at the end of the finding, to keep secret values out of CI
    /// logs.
    fn excerpt(&self, finding: &Finding) -> String {
        let content = self.place.tree.read(&finding.file).ok().flatten().unwrap_or_default();
        let content = decode_manifest_file(&content).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let index = usize::try_from(finding.place.line).unwrap_or_default().saturating_sub(1);
        let line = text.lines().nth(index).unwrap_or_default();
        let shown = usize::try_from(finding.place.end_column).unwrap_or_default().saturating_sub(1);
        if text.contains("kind: Secret") { line.chars().take(shown).collect() } else { line.to_owned() }
    }
}

/// Rejects unknown names in `--rule` and `--ignore`, so that a typo does not look like a clean result.
fn check_names(options: &Lint) -> Result<()> {
    for name in options.only.iter().chain(&options.ignore) {
        if !rules().iter().any(|rule| is_named(rule.id, name)) {
            return Err(
                Failure::usage(format!("unknown lint rule '{name}'; `windlass lint --rules` lists all rules")).into()
            );
        }
    }
    Ok(())
}

/// Returns whether `name` selects the rule `id`, either by its full ID or by its topic.
fn is_named(id: &str, name: &str) -> bool {
    id == name || id.split('/').next() == Some(name.trim_end_matches(['/', '*']))
}

fn lint_targets(options: &Lint) -> Result<Vec<LintTarget>> {
    let mut places: BTreeMap<PathBuf, Vec<String>> = BTreeMap::new();
    for path in &options.paths {
        if path.as_os_str() == "-" {
            return standard_input(options).map(|place| vec![place]);
        }
        let unreadable = || Failure::usage(format!("cannot read {}", path.display()));
        let whole = fs::canonicalize(path).with_context(unreadable)?;
        let root = match &options.root {
            Some(root) => {
                fs::canonicalize(root).with_context(|| Failure::usage(format!("cannot read {}", root.display())))?
            }
            None => root_of(&whole),
        };
        let Ok(inside) = whole.strip_prefix(&root) else {
            return Err(Failure::usage(format!(
                "{} is outside the repository root {}",
                path.display(),
                root.display()
            ))
            .into());
        };
        let inside: Vec<_> = inside.iter().map(|part| part.to_string_lossy()).collect();
        places.entry(root).or_default().push(inside.join("/"));
    }
    let file_max = windlass_render::Limits::default().source_file_bytes;
    let place = |(root, paths): (PathBuf, Vec<String>)| {
        let tree = Box::new(Disk::at(root.clone(), file_max));
        LintTarget { root: Some(root), tree, paths }
    };
    Ok(places.into_iter().map(place).collect())
}

fn standard_input(options: &Lint) -> Result<LintTarget> {
    if options.fix || options.paths.len() > 1 {
        return Err(Failure::usage(
            "standard input cannot be combined with --fix or with other paths: pass a file instead",
        )
        .into());
    }
    let limit = windlass_render::Limits::default().source_file_bytes.saturating_add(1);
    let mut bytes = Vec::new();
    std::io::stdin().take(limit).read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(LintTarget { root: None, tree: Box::new(MemoryTree::new([(STDIN, bytes)])), paths: vec![String::new()] })
}

/// Returns the nearest ancestor of `path` that contains `.git`, or the path's own directory if there is none.
fn root_of(path: &Path) -> PathBuf {
    let own = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
    own.ancestors().find(|directory| directory.join(".git").exists()).unwrap_or(own).to_owned()
}

fn one(options: &Lint, place: LintTarget, output: &mut Output) -> Result<Run> {
    let mut fixed = Vec::new();
    let moment = Moment { calendar: &CronCalendar, now: now() };
    for _ in 0..ROUNDS_MAX {
        let mut report = lint_with(&*place.tree, &Limits::default(), moment, Some(&Jsonnet::BOUNDED));
        report.findings.retain(|finding| is_selected(options, &place, &finding.file, finding.rule.id));
        report.policies.retain(|policy| is_selected(options, &place, &policy.file, POLICIES));
        let changed = options.fix && write_fixes(options, &place, &report, &mut fixed)?;
        if !changed {
            return Ok(Run { place, report, fixed });
        }
    }
    output.flush()?;
    Err(Failure::new(format!(
        "--fix was still changing files after {ROUNDS_MAX} rounds; please report this bug with the affected file"
    ))
    .into())
}

fn is_selected(options: &Lint, place: &LintTarget, file: &str, rule: &str) -> bool {
    let inside = |path: &String| {
        let rest = file.strip_prefix(path.as_str());
        path.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let named = |names: &[String]| names.iter().any(|name| is_named(rule, name));
    place.paths.iter().any(inside) && (options.only.is_empty() || named(&options.only)) && !named(&options.ignore)
}

/// Applies the available fixes to the files, and returns whether any file changed.
fn write_fixes(
    options: &Lint,
    place: &LintTarget,
    report: &Report,
    fixed: &mut Vec<(String, u32, String)>,
) -> Result<bool> {
    let Some(root) = &place.root else { return Ok(false) };
    let before = fixed.len();
    for findings in report.findings.chunk_by(|one, other| one.file == other.file) {
        let Some(file) = findings.first().map(|finding| &finding.file) else { continue };
        let path = root.join(file);
        let content = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        // Only UTF-8 is written back, with its byte order mark.
        let Ok(text) = std::str::from_utf8(&content) else { continue };
        let (mark, text) = text.strip_prefix('\u{feff}').map_or(("", text), |rest| ("\u{feff}", rest));
        if decode_manifest_file(&content).as_deref() != Ok(text.as_bytes()) {
            continue;
        }
        let Some((new, done)) = apply_fixes(text, findings, options.unsafe_fixes) else { continue };
        fs::write(&path, format!("{mark}{new}")).with_context(|| format!("cannot write {}", path.display()))?;
        let title = |finding: &Finding| finding.fix.as_ref().map(|fix| fix.title.clone()).unwrap_or_default();
        fixed.extend(done.into_iter().map(|finding| (file.clone(), finding.place.line, title(finding))));
    }
    Ok(fixed.len() > before)
}

#[cfg(test)]
mod tests;

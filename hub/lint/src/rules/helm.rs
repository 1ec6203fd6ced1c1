//! The rule for Helm charts that call `lookup`.

use std::{collections::BTreeMap, iter::successors, sync::LazyLock};

use regex::Regex;
use windlass_model::helm_release::HelmLifecycle;
use windlass_render::EntryKind;

use crate::{
    Limits,
    finding::{Finding, Findings, Rule, Severity},
    fleet::Fleet,
    repository::{File, Repository, join, parent},
};

static LOOKUP: Rule = Rule::new(
    "helm/lookup",
    Severity::Warning,
    "Without the sync option `HelmLifecycle=true`, `lookup` returns nothing, as in Argo CD. The chart then behaves as \
     if the object did not exist.",
);
pub(super) static RULES: &[&Rule] = &[&LOOKUP];

/// A template action, or a comment.
static ACTION: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"(?s)\{\{-?\s*(?:/\*.*?\*/|.*?\}\})").ok());
/// A string, a comment, or a name with the character that makes it a field or a variable.
static TOKEN: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"(?s)"(?:[^"\\]|\\.)*"|`[^`]*`|/\*.*?\*/|[.$]?\w+"#).ok());

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, limits: &Limits, findings: &mut Findings) {
    let mut has_lifecycle = BTreeMap::<&str, bool>::new();
    for application in &fleet.applications {
        for source in &application.sources {
            *has_lifecycle.entry(&source.path).or_insert(true) &= application.helm_lifecycle != HelmLifecycle::Off;
        }
    }
    // A subchart follows the Applications of its parent.
    let is_answered = |chart: &File| {
        let mut directories = successors(Some(parent(&chart.path)), |it| (!it.is_empty()).then(|| parent(it)));
        directories.find_map(|directory| has_lifecycle.get(directory)) == Some(&true)
    };
    let charts = repository.files.iter().filter(|file| file.path.rsplit('/').next() == Some("Chart.yaml"));
    let charts = charts.filter(|chart| !is_answered(chart));
    let mut open: Vec<String> = charts.map(|chart| join(parent(&chart.path), "templates")).collect();
    let mut room = limits.entries;
    while let Some(directory) = open.pop() {
        for entry in repository.tree.list(&directory).ok().flatten().unwrap_or_default() {
            let Some(left) = room.checked_sub(1) else { return };
            room = left;
            let path = join(&directory, &entry.name);
            if matches!(entry.kind, EntryKind::Directory) {
                open.push(path);
            } else if let Some(content) = repository.tree.read(&path).ok().flatten()
                && content.len() <= limits.file_bytes
            {
                check_template(&File::unparsed(path, &content), findings);
            }
        }
    }
}

/// Reports the first call in a template.
fn check_template(file: &File, findings: &mut Findings) {
    let Some((action, token)) = ACTION.as_ref().zip(TOKEN.as_ref()).filter(|_| file.text.contains("lookup")) else {
        return;
    };
    let calls = action.find_iter(&file.text).filter_map(|action| {
        let call = token.find_iter(action.as_str()).find(|token| token.as_str() == "lookup")?;
        let lines = file.text.get(..action.start() + call.start())?.matches('\n').count();
        u32::try_from(lines + 1).ok()
    });
    for line in calls.filter(|line| !file.suppresses(LOOKUP.id, *line)).take(1) {
        let message = "`lookup` returns nothing, because the hub does not read the cluster while it renders";
        let help = "add the sync option HelmLifecycle=true to the chart's Applications (how-to/helm.md)";
        findings.push(Finding::new(&LOOKUP, file, file.find("lookup", line), message).help(help));
    }
}

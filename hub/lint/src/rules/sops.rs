//! Reports SOPS files that the destination cluster of their Application cannot decrypt.
//!
//! The linter has no access to a hub. It learns the recipients of clusters and key groups from the comments that
//! `windlass cluster recipients` and `windlass key-group recipients` write into `.sops.yaml`.

use std::collections::BTreeSet;

use windlass_formats::command;
use windlass_model::sops::{KeySource, SopsPolicy};
use windlass_sops::{SopsFile, attached_files};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet},
    repository::{Repository, join, parent},
};

pub(super) static UNDECRYPTABLE: Rule = Rule::new(
    "secrets/undecryptable",
    Severity::Error,
    "An agent decrypts a SOPS file only with a key that the Application's project names. If the file is not encrypted to such a \
     key, nothing of the Application is applied.",
);

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    for application in &fleet.applications {
        let project = fleet.projects.get(application.spec.project_name());
        // Rendering has already reported an invalid annotation.
        let policy = project.and_then(|project| SopsPolicy::of_project(project.document.value).ok());
        let rendered = application.sources.iter().filter_map(|source| source.outcome.as_ref().ok());
        let files = rendered.flat_map(|source| &source.manifests).flat_map(attached_files).flatten();
        let mut seen = BTreeSet::new();
        for file in files.filter(|file| seen.insert(file.path().to_owned())) {
            let config = sops_config(repository, file.path());
            if let Some((severity, reason)) = problem(application, policy.as_ref(), &file, &config) {
                let message = format!("{}: {} {reason}", application.title(), file.path());
                let place = application.document.at(&["spec"]).place();
                let finding = Finding::new(&UNDECRYPTABLE, application.document.file, place, message);
                let help = format!(
                    "make sure that .sops.yaml lists that key, and run `{}`",
                    command!("sops updatekeys {}", file.path())
                );
                findings.push_for(application, finding.severity(severity).help(help));
            }
        }
    }
}

/// Returns the content of the nearest `.sops.yaml` above a file, or an empty string.
fn sops_config(repository: &Repository<'_>, path: &str) -> String {
    let mut directories = std::iter::successors(Some(parent(path)), |it| (!it.is_empty()).then(|| parent(it)));
    let content = directories.find_map(|directory| repository.tree.read(&join(directory, ".sops.yaml")).ok()?);
    String::from_utf8_lossy(&content.unwrap_or_default()).into_owned()
}

fn problem(
    application: &Application<'_>,
    policy: Option<&SopsPolicy>,
    file: &SopsFile,
    config: &str,
) -> Option<(Severity, String)> {
    let known: Vec<(&str, &str)> = config.lines().filter_map(labelled_recipient).collect();
    let cluster = Some(application.spec.destination.name.as_str()).filter(|name| !name.is_empty());
    let mut labels = Vec::new();
    for (source, _) in policy?.sources() {
        labels.push(match source {
            KeySource::Cluster => format!("cluster:{}", cluster?),
            KeySource::Group(_) => source.to_string(),
            // The keys in a Secret are unknown.
            KeySource::Secret { .. } => return None,
        });
    }
    let label_of = |recipient: &str| known.iter().find(|(it, _)| *it == recipient).map(|(_, label)| *label);
    let file_labels: Vec<Option<&str>> = file.keys().map(|key| label_of(&key.recipient)).collect();
    if known.is_empty() || labels.iter().any(|label| file_labels.contains(&Some(label.as_str()))) {
        return None;
    }
    // A recipient without a comment may be an earlier key of a group, or that of a cluster that `.sops.yaml` does not name.
    let is_exact = |label: &String| label.starts_with("cluster:") && known.iter().any(|(_, it)| it == label);
    let is_certain = !file_labels.contains(&None) || labels.iter().all(is_exact);
    let severity = if is_certain { Severity::Error } else { Severity::Warning };
    Some((severity, format!("is not encrypted to the current key of {}", labels.join(" or "))))
}

/// Parses `- RECIPIENT # cluster:NAME` and `- RECIPIENT # group:NAME`.
fn labelled_recipient(line: &str) -> Option<(&str, &str)> {
    let (recipient, label) = line.trim().strip_prefix("- ")?.split_once(" # ")?;
    (label.starts_with("cluster:") || label.starts_with("group:")).then_some((recipient.trim(), label))
}

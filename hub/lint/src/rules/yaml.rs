//! Rules for YAML syntax errors, duplicate keys and size limits.

use std::collections::BTreeMap;

use windlass_formats::yaml::{self, ErrorKind, Outline, SourceRange};

use crate::{
    edit,
    finding::{Edit, Finding, Findings, Rule, Severity},
    repository::{Document, File, Repository},
    sizes,
};

static SYNTAX: Rule = Rule::new(
    "yaml/syntax",
    Severity::Error,
    "The file is not valid YAML, so nothing in it is deployed. A common cause is an unquoted template tag: YAML \
     parses `{{name}}` as a mapping and `'{{name}}'` as a string.",
);
static DUPLICATE_KEY: Rule = Rule::new(
    "yaml/duplicate-key",
    Severity::Error,
    "A mapping has a duplicate key. kubectl and Argo CD silently keep only the last value, and Kustomize rejects \
     most duplicates. Windlass does the same, but merges the values in argoproj.io resources.",
);
static TOO_LARGE: Rule = Rule::new(
    "yaml/too-large",
    Severity::Error,
    "The file or one of its manifests exceeds a default size limit of the hub, so an Application that reads the file \
     fails to render. Split it, or raise the limit in the hub's configuration and ignore this rule.",
);
pub(super) static RULES: &[&Rule] = &[&SYNTAX, &DUPLICATE_KEY, &TOO_LARGE];

pub(super) fn check(repository: &Repository<'_>, findings: &mut Findings) {
    for file in &repository.files {
        if let Some(error) = &file.error {
            findings.push(syntax(file, error));
        }
        for document in file.roots() {
            duplicates(document, document.outline, findings);
        }
    }
    for document in repository.documents() {
        if let Some(reason) = sizes::manifest_refusal(document.value) {
            findings.push(Finding::new(&TOO_LARGE, document.file, document.at(&["kind"]).place(), reason));
        }
    }
    for (path, reason) in &repository.oversized {
        let start = SourceRange { line: 1, column: 1, end_line: 1, end_column: 1 };
        findings.push(Finding::new(&TOO_LARGE, &File::unparsed(path.clone(), b""), start, reason));
    }
}

fn syntax(file: &File, error: &yaml::Error) -> Finding {
    let place = SourceRange { line: error.line, column: error.column, end_line: error.line, end_column: error.column };
    let finding = Finding::new(&SYNTAX, file, place, format!("invalid YAML: {}", error.kind));
    let line = file.line(error.line);
    if matches!(error.kind, ErrorKind::Key(_) | ErrorKind::Syntax(_)) && line.contains("{{") {
        return finding.help("quote the string that contains `{{…}}`");
    }
    finding
}

/// Reports duplicate keys in `node` and its descendants. The YAML parser limits nesting, which bounds the recursion.
fn duplicates(document: Document<'_>, node: &Outline, findings: &mut Findings) {
    let file = document.file;
    let merged = document.text(&["apiVersion"]).starts_with("argoproj.io/");
    for item in node.items() {
        duplicates(document, item, findings);
    }
    let mut seen = BTreeMap::new();
    for (index, (key, value)) in node.entries().iter().enumerate() {
        duplicates(document, value, findings);
        let &mut (first_index, first_key, first) = seen.entry(key.text()).or_insert((index, key, value));
        if first_index == index || key.text() == "<<" {
            continue;
        }
        let (name, line) = (key.text(), first_key.place.line);
        let message = if merged {
            format!("duplicate key `{name}` (first on line {line}): kubectl and Argo CD drop the first value")
        } else {
            format!("duplicate key `{name}` (first on line {line}): the file is rejected or the first value is dropped")
        };
        let severity = if merged { Severity::Warning } else { Severity::Error };
        // Offer no fix for a Secret, because the edit would expose its values in reports.
        let edits = if document.is_kind("", "Secret") { None } else { edit::merge_entry(file, first, key, value) };
        let edits = edits.filter(|edits| !merged || keeps_meaning(file, edits));
        let finding = Finding::new(&DUPLICATE_KEY, file, key.place, message).severity(severity);
        let finding = finding.help(format!("merge both values into one `{name}`"));
        findings.push(finding.fix(format!("merge the duplicate into `{name}` on line {line}"), merged, edits));
    }
}

/// Returns whether the hub parses the file to the same values before and after `edits`.
fn keeps_meaning(file: &File, edits: &[Edit]) -> bool {
    let values = |text: &str| {
        let documents = windlass_render::parse_yaml_manifests(text.as_bytes()).ok()?;
        Some(documents.into_iter().map(|document| document.value).collect::<Vec<_>>())
    };
    let after = edit::apply(&file.text, edits).and_then(|text| values(&text));
    after.is_some() && after == values(&file.text)
}

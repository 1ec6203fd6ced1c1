//! Splits template output into documents and sorts them in Helm's install order.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use windlass_formats::yaml::{self, DuplicateKeys};

use super::metadata::{mismatch, plain_text};
use crate::error::{Problem, ProblemKind};

/// A YAML document produced by a chart template, or a whole file from `crds/`.
#[derive(Clone, Debug, PartialEq)]
pub struct ChartDocument {
    /// The path of the source file, starting with the chart's name.
    pub source: String,
    /// The document's exact bytes.
    pub text: Vec<u8>,
    /// The parsed manifests. A template's document has one, or none if it has only comments. A CRD file may have
    /// several.
    pub values: Vec<Json>,
    role: Role,
}

/// The role of a chart document: regular manifest, hook or test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Manifest,
    /// A Helm hook, which Helm installs separately and prints last.
    Hook,
    Test,
}

/// The position of a kind in Helm's install order. Unlisted kinds come last, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InstallOrder {
    Known(usize),
    Other(String),
}

/// The order in which kinds are installed.
const KINDS: [&str; 38] = [
    "PriorityClass",
    "Namespace",
    "NetworkPolicy",
    "ResourceQuota",
    "LimitRange",
    "PodSecurityPolicy",
    "PodDisruptionBudget",
    "ServiceAccount",
    "Secret",
    "SecretList",
    "ConfigMap",
    "StorageClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "CustomResourceDefinition",
    "ClusterRole",
    "ClusterRoleList",
    "ClusterRoleBinding",
    "ClusterRoleBindingList",
    "Role",
    "RoleList",
    "RoleBinding",
    "RoleBindingList",
    "Service",
    "DaemonSet",
    "Pod",
    "ReplicationController",
    "ReplicaSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "StatefulSet",
    "Job",
    "CronJob",
    "IngressClass",
    "Ingress",
    "APIService",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];

const HOOKS: [&str; 10] = [
    "pre-install",
    "post-install",
    "pre-delete",
    "post-delete",
    "pre-upgrade",
    "post-upgrade",
    "pre-rollback",
    "post-rollback",
    "test",
    "test-success",
];

impl ChartDocument {
    /// Creates a document from a file in `crds/`, which is printed unchanged.
    pub(super) fn definition(source: String, text: &[u8]) -> Result<Self, Problem> {
        let options = yaml::Options { duplicates: DuplicateKeys::LastWins, ..yaml::Options::default() };
        let documents = yaml::values(text, &options).map_err(|error| Problem::from_yaml(&source, &error))?;
        let values = documents.into_iter().map(|document| document.value).collect();
        Ok(Self { source, text: text.to_vec(), values, role: Role::Manifest })
    }

    /// Returns whether the document is a Helm hook or test.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.role != Role::Manifest
    }

    /// Returns whether Helm's record of a release lists the document among its resources.
    pub(super) fn is_in_helm_record(&self) -> bool {
        !self.is_hook() && self.source.contains("/templates/")
    }

    pub(super) fn is_test(&self) -> bool {
        self.role == Role::Test
    }
}

/// Splits the template output into documents, sorted by install order and then by file name, with hooks last.
pub(super) fn documents(printed: &BTreeMap<String, Vec<u8>>) -> Result<Vec<ChartDocument>, Problem> {
    let mut documents = Vec::new();
    for (source, text) in printed {
        if source.ends_with("NOTES.txt") {
            continue;
        }
        for text in split(text) {
            documents.extend(document(source, text)?);
        }
    }
    documents.sort_by(|(first, one), (second, other)| (one.is_hook(), first).cmp(&(other.is_hook(), second)));
    Ok(documents.into_iter().map(|(_, document)| document).collect())
}

/// Reads the documents again as they appear in the output of `helm template`, which is what Argo CD parses.
///
/// Helm prints a line break after each document, and trims the last one that is not a hook. Argo CD removes the last line
/// break of the whole output, and ends an incomplete line. Each of these can change a block scalar at the end of a document.
pub(super) fn reparse_as_printed(documents: &mut [ChartDocument]) -> Result<(), Problem> {
    let last_manifest = documents.iter().rposition(|document| !document.is_hook());
    let last_hook = documents.iter().rposition(ChartDocument::is_hook);
    for (index, document) in documents.iter_mut().enumerate() {
        let text = match document.text.as_slice() {
            text if Some(index) == last_manifest => text.trim_ascii_end(),
            text if Some(index) == last_hook => text.strip_suffix(b"\n").unwrap_or(text),
            text => text,
        };
        if !may_depend_on_ending(&document.text, text) {
            continue;
        }
        let options = yaml::Options { duplicates: DuplicateKeys::LastWins, ..yaml::Options::default() };
        let printed = yaml::values(&[text, b"\n"].concat(), &options);
        let printed = printed.map_err(|error| Problem::from_yaml(&document.source, &error))?;
        document.values = printed.into_iter().map(|parsed| parsed.value).filter(|value| !value.is_null()).collect();
    }
    Ok(())
}

/// Returns false if `printed` with a line break certainly parses like `written`. That spares most documents a second parse.
fn may_depend_on_ending(written: &[u8], printed: &[u8]) -> bool {
    if written.strip_suffix(b"\n") == Some(printed) {
        return false;
    }
    if written == printed && written.ends_with(b"\n") {
        // An extra empty line matters only after the block scalar header `|+`, `>+` or, with an indentation indicator,
        // `|2+`.
        return written.windows(2).any(|pair| matches!(pair, [b'|' | b'>' | b'1'..=b'9', b'+']));
    }
    written.contains(&b'|') || written.contains(&b'>')
}

/// Parses one document and returns it with its install order, or `None` if it is a hook for an event unknown to Helm.
fn document(source: &str, text: &[u8]) -> Result<Option<(InstallOrder, ChartDocument)>, Problem> {
    let wrong = |message: String| Problem::new(ProblemKind::Syntax, format!("YAML parse error on {source}: {message}"));
    let value = parse(text).map_err(|message| wrong(format!("error converting YAML to JSON: {message}")))?;
    if !value.is_null() && !value.is_object() {
        return Err(wrong(mismatch(&value, "value of type util.SimpleHead")));
    }
    check_head(&value).map_err(wrong)?;
    let place = install_order(value.get("kind").and_then(plain_text).unwrap_or_default());
    let events = value.pointer("/metadata/annotations/helm.sh~1hook").and_then(plain_text);
    let events: Option<Vec<String>> =
        events.map(|events| events.split(',').map(|event| event.trim().to_lowercase()).collect());
    let role = match events {
        None => Role::Manifest,
        Some(events) if !events.iter().all(|event| HOOKS.contains(&event.as_str())) => return Ok(None),
        Some(events) if events.iter().any(|event| event.starts_with("test")) => Role::Test,
        Some(_) => Role::Hook,
    };
    let values = if value.is_null() { Vec::new() } else { vec![value] };
    Ok(Some((place, ChartDocument { source: source.to_owned(), text: text.to_vec(), values, role })))
}

/// Checks the types of the fields that Helm reads from a manifest: `apiVersion`, `kind`, name and annotations. Helm
/// validates nothing else.
fn check_head(manifest: &Json) -> Result<(), String> {
    for (name, field) in [("apiVersion", "SimpleHead.apiVersion"), ("kind", "SimpleHead.kind")] {
        check_text(manifest.get(name), field)?;
    }
    let metadata = match manifest.get("metadata") {
        None | Some(Json::Null) => return Ok(()),
        Some(Json::Object(metadata)) => metadata,
        Some(other) => return Err(mismatch(other, "struct field SimpleHead.metadata of type struct")),
    };
    check_text(metadata.get("name"), ".metadata.name")?;
    match metadata.get("annotations") {
        None | Some(Json::Null) => Ok(()),
        Some(Json::Object(annotations)) => {
            annotations.values().try_for_each(|value| check_text(Some(value), ".metadata.annotations"))
        }
        Some(other) => Err(mismatch(other, "struct field .metadata.annotations of type map[string]string")),
    }
}

fn check_text(value: Option<&Json>, field: &str) -> Result<(), String> {
    match value {
        Some(value @ (Json::Array(_) | Json::Object(_))) => {
            Err(mismatch(value, &format!("struct field {field} of type string")))
        }
        _ => Ok(()),
    }
}

/// Parses the first YAML document in `text`. For duplicate keys, the last value wins.
fn parse(text: &[u8]) -> Result<Json, String> {
    let options = yaml::Options { duplicates: DuplicateKeys::LastWins, ..yaml::Options::default() };
    let documents = yaml::values(text, &options).map_err(|error| error.go_yaml_message())?;
    Ok(documents.into_iter().next().map(|document| document.value).unwrap_or_default())
}

fn install_order(kind: String) -> InstallOrder {
    KINDS.iter().position(|known| *known == kind).map_or(InstallOrder::Other(kind), InstallOrder::Known)
}

/// Splits `text` at every line that starts with `---`, whatever follows on that line, and drops blank parts.
pub(super) fn split(text: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    let text = trimmed(text);
    let (mut start, mut line) = (0, 0);
    loop {
        let rest = text.get(line..).unwrap_or_default();
        if rest.starts_with(b"---") {
            parts.push(text.get(start..line).unwrap_or_default());
            let blanks = rest.iter().skip(3).take_while(|byte| matches!(byte, b' ' | b'\t')).count();
            start = line + 3 + blanks;
        }
        match rest.iter().position(|byte| *byte == b'\n') {
            Some(end) => line += end + 1,
            None => break,
        }
    }
    parts.push(text.get(start..).unwrap_or_default());
    parts.into_iter().map(trimmed).filter(|part| !part.is_empty()).collect()
}

/// Returns `text` without leading whitespace.
fn trimmed(text: &[u8]) -> &[u8] {
    match std::str::from_utf8(text) {
        Ok(text) => text.trim_start().as_bytes(),
        Err(_) => text.trim_ascii_start(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_begin_wherever_a_line_begins_with_dashes() {
        let text = b"\n\n---  \na: 1\n---kind: X\n---\n\n--- # c\nb: |\n  ---\n";
        let parts: Vec<&str> = split(text).into_iter().map(|part| std::str::from_utf8(part).unwrap()).collect();
        assert_eq!(parts, ["a: 1\n", "kind: X\n", "# c\nb: |\n  ---\n"]);
    }

    #[test]
    fn fields_that_helm_reads_are_type_checked() {
        let check = |text: &str| document("c/templates/a.yaml", text.as_bytes()).map_err(|problem| problem.message);
        for (text, field) in [
            ("kind: [A]", "array into Go struct field SimpleHead.kind of type string"),
            ("apiVersion: {a: b}", "object into Go struct field SimpleHead.apiVersion of type string"),
            ("metadata: foo", "string into Go struct field SimpleHead.metadata of type struct"),
            ("metadata: {name: [a]}", "array into Go struct field .metadata.name of type string"),
            ("metadata: {annotations: [a]}", "array into Go struct field .metadata.annotations of type map"),
            ("metadata: {annotations: a}", "string into Go struct field .metadata.annotations of type map"),
            ("metadata: {annotations: {a: [b]}}", "array into Go struct field .metadata.annotations of type string"),
        ] {
            let refused = check(text).unwrap_err();
            assert!(refused.contains(field) && refused.contains("c/templates/a.yaml"), "{text}: {refused}");
        }
        check("kind: 5\nmetadata: {name: 5, annotations: {a: 5, b: true, c: null}}").unwrap();
        check("kind: null\nmetadata: null").unwrap();
    }

    #[test]
    fn kinds_come_in_their_order_and_hooks_last() {
        let text = "kind: Z\n---\nkind: Service\n---\nkind: A\n---\nkind: Pod\nmetadata: {annotations: {helm.sh/hook: test}}\n\
                    ---\nkind: Secret\n---\nkind: X\nmetadata: {annotations: {helm.sh/hook: never}}\n";
        let printed = BTreeMap::from([("c/templates/a.yaml".to_owned(), text.as_bytes().to_vec())]);
        let documents = documents(&printed).unwrap();
        let kinds: Vec<&str> = documents.iter().filter_map(|document| document.values[0]["kind"].as_str()).collect();
        assert_eq!(kinds, ["Secret", "Service", "A", "Z", "Pod"]);
        assert!(documents.last().unwrap().is_test());
    }
}

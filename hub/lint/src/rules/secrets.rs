//! Secrets in Git.

use serde_json::Value;
use windlass_protocol::{json, manifest};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    repository::{Document, Repository, is_kustomization, join, parent},
};

static PLAIN: Rule = Rule::new(
    "secrets/plain",
    Severity::Warning,
    "Whoever reads the repository reads the secret, now and in its history. Base64 is no encryption, and a `secretGenerator` needs \
     its files in clear.",
);
static NEWLINE: Rule = Rule::new(
    "secrets/trailing-newline",
    Severity::Warning,
    "A generator takes a file as it is. The line break at its end becomes a part of the password, which is then wrong.",
);
static SHAPE: Rule = Rule::new(
    "secrets/shape",
    Severity::Error,
    "The values of a Secret stand in a map. Without a blank after the colon, YAML reads key and value as one text, and the sync fails.",
);
pub(super) static RULES: &[&Rule] = &[&PLAIN, &NEWLINE, &SHAPE];

const HELP: &str =
    "commit it encrypted (SealedSecret, SOPS) or as a reference (ExternalSecret), and change what has been committed";

pub(super) fn check(repository: &Repository<'_>, findings: &mut Findings) {
    for secret in repository.of_kind("", "Secret") {
        if let Some((field, message)) = manifest::misshapen_values(secret.value) {
            findings.push(Finding::new(&SHAPE, secret.file, secret.at(&[field]).place(), message));
        }
        let full = |field: &str| secret.value.get(field).and_then(Value::as_object).is_some_and(|map| !map.is_empty());
        let field = ["stringData", "data"].into_iter().find(|field| full(field));
        // SOPS adds a part with its name to what it encrypts.
        let Some(field) = field.filter(|_| secret.value.get("sops").is_none()) else { continue };
        let message = format!("the values of the Secret '{}' are in Git for everyone to read", secret.name());
        findings.push(Finding::new(&PLAIN, secret.file, secret.at(&[field]).place(), message).help(HELP));
    }
    for file in repository.files.iter().filter(|file| is_kustomization(&file.path)) {
        file.documents().for_each(|document| generators(repository, document, findings));
    }
}

fn generators(repository: &Repository<'_>, document: Document<'_>, findings: &mut Findings) {
    let generators = document.value.get("secretGenerator").and_then(Value::as_array).into_iter().flatten();
    for (index, generator) in generators.enumerate() {
        let list = |field: &str| {
            generator.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
        };
        let files: Vec<&str> = list("files").collect();
        if files.is_empty() && list("literals").next().is_none() && list("envs").next().is_none() {
            continue;
        }
        let at = |field: &str, item: &str| document.at(&["secretGenerator", &index.to_string(), field, item]).place();
        let name = json::text(generator, &["name"]);
        let message = format!("`secretGenerator` makes '{name}' of values that lie in Git for everyone to read");
        findings.push(Finding::new(&PLAIN, document.file, at("name", ""), message).help(HELP));
        for (number, file) in files.iter().enumerate() {
            let path = file.split_once('=').map_or(*file, |(_, path)| path);
            let content = repository.tree.read(&join(parent(&document.file.path), path)).ok().flatten();
            let content = content.unwrap_or_default();
            let one_line = content.iter().filter(|byte| **byte == b'\n').count() == 1 && content.ends_with(b"\n");
            if one_line {
                let message = format!("{path} ends with a line break, which becomes a part of the value");
                let finding = Finding::new(&NEWLINE, document.file, at("files", &number.to_string()), message);
                findings.push(finding.help(format!("write it without: printf %s \"$VALUE\" > {path}")));
            }
        }
    }
}

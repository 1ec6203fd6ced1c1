//! Rules for secrets stored in Git.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, resource::ApplicationSource};
use windlass_render::{
    BuildEnvironment, HelmSecrets, Limits, MemoryTree, ProblemKind, Request, SopsOptions, find_unresolved_secret,
    render,
};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet},
    repository::{Document, Repository, is_kustomization, join, parent},
};

static PLAIN: Rule = Rule::new(
    "secrets/plain",
    Severity::Warning,
    "Anyone who can read the repository or its history can read the secret. Base64 is not encryption.",
);
static NEWLINE: Rule = Rule::new(
    "secrets/trailing-newline",
    Severity::Warning,
    "A `secretGenerator` uses a file's content unchanged. A trailing newline becomes part of the value, which \
     makes a password invalid.",
);
static SHAPE: Rule = Rule::new(
    "secrets/shape",
    Severity::Error,
    "The values of a Secret must be a map. Without a space after the colon, YAML parses the key and value as one \
     string, and the sync fails.",
);
pub(super) static UNRESOLVED: Rule = Rule::new(
    "secrets/unresolved",
    Severity::Error,
    "Windlass refuses an Application rather than deploy ciphertext, a placeholder or a chart's default in place of a \
     secret. A SOPS file must be complete and have an age or PGP recipient, and the project must name a key.",
);
pub(super) static RULES: &[&Rule] = &[&PLAIN, &NEWLINE, &SHAPE, &UNRESOLVED, &super::sops::UNDECRYPTABLE];

const HELP: &str = "commit the secret encrypted (SOPS, SealedSecret) or as a reference (ExternalSecret), and rotate the \
     committed values";

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    unrendered_resources(repository, fleet, findings);
    unencrypted_sops_files(repository, findings);
    fleet.applications.iter().for_each(|application| unrendered_charts(application, findings));
    for secret in repository.of_kind("", "Secret") {
        if let Some((field, message)) = manifest::malformed_secret_field(secret.value) {
            findings.push(Finding::new(&SHAPE, secret.file, secret.at(&[field]).place(), message));
        }
        readable_values(secret, findings);
        let full = |field: &str| secret.value.get(field).and_then(Value::as_object).is_some_and(|map| !map.is_empty());
        let field = ["stringData", "data"].into_iter().find(|field| full(field));
        // SOPS adds a top-level `sops` key to the documents that it encrypts.
        let Some(field) = field.filter(|_| secret.value.get("sops").is_none()) else { continue };
        let message = format!("Secret '{}' is stored unencrypted in Git", secret.name());
        findings.push(Finding::new(&PLAIN, secret.file, secret.at(&[field]).place(), message).help(HELP));
    }
    for file in repository.files.iter().filter(|file| is_kustomization(&file.path)) {
        file.documents().for_each(|document| generators(repository, document, findings));
    }
}

/// Reports the values of a partly encrypted Secret that the rule in `.sops.yaml` has left readable.
fn readable_values(secret: Document<'_>, findings: &mut Findings) {
    let is_encrypted = |value: &Value| value.as_str().is_some_and(|it| it.starts_with(windlass_sops::CIPHERTEXT_START));
    let entries = ["stringData", "data"].into_iter().flat_map(|field| {
        let values = secret.value.get(field).and_then(Value::as_object).into_iter().flatten();
        values.map(move |(key, value)| (field, key.as_str(), value))
    });
    let (encrypted, readable): (Vec<_>, Vec<_>) = entries.partition(|(_, _, value)| is_encrypted(value));
    if secret.value.get("sops").is_none() || encrypted.is_empty() {
        return;
    }
    // SOPS never encrypts an empty value, and the suffix marks a value that is readable on purpose.
    let is_secret = |key: &str, value: &Value| !value.is_null() && *value != "" && !key.ends_with("_unencrypted");
    for (field, key, _) in readable.into_iter().filter(|(_, key, value)| is_secret(key, value)) {
        let message = format!("the key '{key}' of the encrypted Secret '{}' is readable", secret.name());
        let finding = Finding::new(&PLAIN, secret.file, secret.at(&[field, key]).place(), message);
        findings.push(finding.help("correct the rule in .sops.yaml, encrypt the file again, and rotate the value"));
    }
}

/// Reports files that look encrypted although the rule in `.sops.yaml` matched none of their values.
fn unencrypted_sops_files(repository: &Repository<'_>, findings: &mut Findings) {
    let has_ciphertext = |document: Document<'_>| {
        let mut fields = document.value.as_object().into_iter().flatten();
        fields.any(|(key, value)| key != "sops" && value.to_string().contains(windlass_sops::CIPHERTEXT_START))
    };
    for file in &repository.files {
        let first = file.documents().find(|document| json::at(document.value, &["sops", "mac"]).is_some());
        if let Some(document) = first.filter(|_| !file.documents().any(has_ciphertext)) {
            let message = "the file has SOPS metadata, but none of its values is encrypted";
            let finding = Finding::new(&PLAIN, file, document.at(&["sops"]).place(), message).severity(Severity::Error);
            findings
                .push(finding.help("correct the rule in .sops.yaml, encrypt the file again, and rotate the values"));
        }
    }
}

/// Reports unresolved secrets in resources that no Application in this repository renders. These are only warnings,
/// because the Application that deploys them may allow unresolved secrets.
fn unrendered_resources(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut rendered: BTreeSet<&str> = BTreeSet::new();
    for source in fleet.applications.iter().flat_map(|application| &application.sources) {
        match &source.outcome {
            Ok(outcome) => rendered.extend(outcome.read.keys().map(String::as_str)),
            Err(_) => rendered.extend([source.path.as_str()]),
        }
    }
    for document in repository.documents().filter(|document| document.value.get("apiVersion").is_some()) {
        let path = document.file.path.as_str();
        let is_rendered = rendered.contains(path) || rendered.contains(parent(path));
        // An agent decrypts a complete SOPS file.
        let is_encrypted = json::at(document.value, &["sops", "mac"]).is_some();
        if !is_rendered
            && !is_encrypted
            && let Some(problem) = find_unresolved_secret(document.value)
        {
            let finding = Finding::new(&UNRESOLVED, document.file, document.at(&["kind"]).place(), problem.message);
            findings.push(finding.severity(Severity::Warning));
        }
    }
}

/// Reports unresolved secrets in the Helm options of sources from other repositories, by rendering the options with an
/// empty chart.
fn unrendered_charts(application: &Application<'_>, findings: &mut Findings) {
    for (field, source) in application.declared_sources() {
        let is_rendered = application.sources.iter().any(|rendered| rendered.field == field);
        let Some(mut helm) = source.helm.clone().filter(|_| !is_rendered && !application.allows_unresolved_secrets)
        else {
            continue;
        };
        json::set(&mut helm.0, &["ignoreMissingValueFiles"], true.into());
        let source = ApplicationSource { helm: Some(helm), ..ApplicationSource::default() };
        let references = application.spec.sources.iter().map(|other| (other.reference.clone(), Some(String::new())));
        let environment = BuildEnvironment {
            app_name: "lint".to_owned(),
            references: references.collect(),
            sops: SopsOptions { project: None, helm: HelmSecrets::Placeholders },
            ..BuildEnvironment::default()
        };
        let tree = MemoryTree::new([("Chart.yaml", "{apiVersion: v2, name: empty, version: 1.0.0}")]);
        let outcome =
            render(&Request { tree: &tree, source: &source, environment: &environment, limits: &Limits::default() });
        let problems = outcome.err().into_iter().flat_map(|error| error.problems);
        for problem in problems.filter(|problem| problem.kind == ProblemKind::UnresolvedSecret) {
            let place = application.at_source_field(&field, &["helm"]).place();
            let message = format!("{}: {}", application.title(), problem.message);
            // The real chart may pass inline ciphertext on to a SopsSecret; a file's scheme is refused for every chart.
            let severity = if problem.field.is_some() { Severity::Error } else { Severity::Warning };
            findings.push(Finding::new(&UNRESOLVED, application.document.file, place, message).severity(severity));
        }
    }
}

fn generators(repository: &Repository<'_>, document: Document<'_>, findings: &mut Findings) {
    let generators = document.value.get("secretGenerator").and_then(Value::as_array).into_iter().flatten();
    for (index, generator) in generators.enumerate() {
        let list = |field: &str| {
            generator.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
        };
        let files: Vec<&str> = list("files").collect();
        let read = |entry: &str| {
            let path = entry.split_once('=').map_or(entry, |(_, path)| path);
            repository.tree.read(&join(parent(&document.file.path), path)).ok().flatten().unwrap_or_default()
        };
        let is_encrypted =
            |entry: &str| String::from_utf8_lossy(&read(entry)).contains(windlass_sops::CIPHERTEXT_START);
        if list("literals").next().is_none() && list("files").chain(list("envs")).all(is_encrypted) {
            continue;
        }
        let at = |field: &str, item: &str| document.at(&["secretGenerator", &index.to_string(), field, item]).place();
        let name = json::text(generator, &["name"]);
        let message =
            format!("`secretGenerator` builds Secret '{name}' from values that are stored unencrypted in Git");
        findings.push(Finding::new(&PLAIN, document.file, at("name", ""), message).help(HELP));
        for (number, file) in files.iter().enumerate() {
            let path = file.split_once('=').map_or(*file, |(_, path)| path);
            let content = read(file);
            let one_line = content.iter().filter(|byte| **byte == b'\n').count() == 1 && content.ends_with(b"\n");
            if one_line {
                let message = format!("{path} ends with a newline, which becomes part of the secret value");
                let finding = Finding::new(&NEWLINE, document.file, at("files", &number.to_string()), message);
                findings.push(finding.help(format!("write the file without a newline: printf %s \"$VALUE\" > {path}")));
            }
        }
    }
}

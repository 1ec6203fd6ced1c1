//! Refuses sources with secrets that nothing would resolve: SOPS ciphertext that [`crate::sops`] has not replaced, and the
//! placeholders of argocd-vault-plugin.
//!
//! The invariant is that no ciphertext and no placeholder is deployed in place of a value:
//!
//! - Ciphertext may appear only in custom resources, whose controllers may decrypt it.
//! - Ciphertext in Helm values or generator inputs must arrive unchanged in a resource that is meant to carry it. A chart may hash or
//!   truncate a value, so checking the output alone is not enough.
//! - A placeholder may not appear in any resource.
//!
//! Errors name the file or resource and the field, never a value.

mod markers;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::yaml::{self, DuplicateKeys};
use windlass_model::{
    manifest,
    resource::{ALLOW_UNRESOLVED_SECRETS_ANNOTATION, allows_unresolved_secrets},
    secret_references::SecretReference,
};

use crate::error::{Problem, ProblemKind, RenderError};

/// With this annotation, argocd-vault-plugin replaces every `<KEY>` in a resource.
const VAULT_PATH_ANNOTATION: &str = "avp.kubernetes.io/path";
/// With this annotation, argocd-vault-plugin leaves a resource unchanged.
const VAULT_IGNORE_ANNOTATION: &str = "avp.kubernetes.io/ignore";
/// The maximum number of problems reported for one source. Each becomes a condition of the Application.
const PROBLEMS_MAX: usize = 10;

const CIPHERTEXT: &str = "SOPS ciphertext in a place where Windlass cannot decrypt it (how-to/use-sops.md)";
const PLACEHOLDER: &str = "an argocd-vault-plugin placeholder, which Windlass does not replace";

/// The ciphertext that a rendering has read from Helm values and generator inputs.
#[derive(Debug, Default)]
pub(crate) struct EncryptedInputs {
    /// The name of the field that contains each ciphertext, indexed by input and then by ciphertext.
    inputs: BTreeMap<Input, BTreeMap<String, String>>,
}

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Input {
    /// A file, by its path.
    File(String),
    /// A part of an Application or a kustomization, by its description.
    Inline(String),
}

impl EncryptedInputs {
    /// Records the ciphertext in the value of one field.
    pub(crate) fn record_value(&mut self, input: &Input, field: &str, value: &[u8]) {
        markers::visit_decoded(&String::from_utf8_lossy(value), &mut |text| {
            for ciphertext in markers::ciphertexts(text) {
                let fields = self.inputs.entry(input.clone()).or_default();
                fields.entry(ciphertext.to_owned()).or_insert_with(|| shown(field).to_owned());
            }
        });
    }

    /// Records the ciphertext in a file of Helm values. Comments and embedded `SopsSecret` resources are ignored.
    pub(crate) fn record_helm_values(&mut self, input: &Input, content: &[u8]) {
        // Helm reports a file that cannot be read.
        let Ok(text) = yaml::text(content) else { return };
        if !has_ciphertext(&text) {
            return;
        }
        let options = yaml::Options { duplicates: DuplicateKeys::LastWins, ..yaml::Options::default() };
        for document in yaml::values(content, &options).unwrap_or_default() {
            visit_strings(&document.value, &|_, value| has_sops_kind(value), &mut |path, text| {
                self.record_value(input, &field_name(path), text.as_bytes());
            });
        }
    }

    /// Returns one problem for each input with ciphertext that is not among `carried`.
    fn problems(&self, carried: &BTreeSet<String>) -> Vec<Problem> {
        let problem = |(input, fields): (&Input, &BTreeMap<String, String>)| {
            let lost = fields.iter().filter(|(ciphertext, _)| !carried.contains(*ciphertext)).map(|(_, field)| field);
            // The metadata that SOPS adds is encrypted too, but the user's own fields are more helpful.
            let field = lost.min_by_key(|field| (field.starts_with("sops"), *field))?;
            Some(match input {
                Input::File(file) => refusal(&format!("{field} contains {CIPHERTEXT}"), "Application").in_file(file),
                Input::Inline(name) => refusal(&format!("{name}: {field} contains {CIPHERTEXT}"), "Application"),
            })
        };
        self.inputs.iter().filter_map(problem).take(PROBLEMS_MAX).collect()
    }

    /// Returns the error of a failed rendering, preceded by the ciphertext that may have caused it. Messages that quote ciphertext are
    /// replaced.
    pub(crate) fn explain(&self, error: RenderError) -> RenderError {
        if error.problems.iter().all(|problem| problem.kind == ProblemKind::Remote) {
            return error;
        }
        let mut problems = self.problems(&BTreeSet::new());
        for problem in error.problems {
            if !has_ciphertext(&problem.to_string()) {
                problems.push(problem);
            } else if problems.is_empty() {
                let named = refusal(&format!("the source contains {CIPHERTEXT}"), "Application");
                problems.push(Problem { file: problem.file, line: problem.line, ..named });
            }
        }
        RenderError { problems }
    }
}

/// Checks the manifests of a source, and the inputs that they were rendered from.
pub(crate) fn check(
    manifests: &[Value],
    inputs: &EncryptedInputs,
    warnings: &mut Vec<String>,
) -> Result<(), RenderError> {
    let mut carried = BTreeSet::new();
    for carrier in manifests.iter().filter(|manifest| !inputs.inputs.is_empty() && is_carrier(manifest)) {
        visit_strings(carrier, &|_, _| false, &mut |_, text| {
            markers::visit_decoded(text, &mut |text| carried.extend(markers::ciphertexts(text).map(str::to_owned)));
        });
    }
    let mut problems = inputs.problems(&carried);
    let room = PROBLEMS_MAX.saturating_sub(problems.len());
    problems.extend(manifests.iter().filter_map(find_unresolved_secret).take(room));
    if !problems.is_empty() {
        return Err(RenderError { problems });
    }
    let annotated =
        manifests.iter().filter(|manifest| has_vault_path(manifest) && !allows_unresolved_secrets(manifest));
    warnings.extend(annotated.take(PROBLEMS_MAX).map(|manifest| {
        format!(
            "{}: the annotation {VAULT_PATH_ANNOTATION} has no effect: Windlass does not run argocd-vault-plugin",
            title(manifest)
        )
    }));
    Ok(())
}

/// Returns an invalid reference to a Secret as a problem, or the first ciphertext or placeholder that the resource does not permit.
#[must_use]
pub fn find_unresolved_secret(resource: &Value) -> Option<Problem> {
    if let Err(error) = SecretReference::of(resource) {
        return Some(Problem::new(ProblemKind::UnresolvedSecret, format!("{}: {error}", title(resource))));
    }
    let (group, kind) = (manifest::group_version(resource).0, manifest::kind(resource));
    // The schema of a definition contains descriptions and examples, not values.
    if allows_unresolved_secrets(resource) || (group, kind) == ("apiextensions.k8s.io", "CustomResourceDefinition") {
        return None;
    }
    let refuses_ciphertext = is_built_in(group) || has_ciphertext(kind) || has_ciphertext(manifest::name(resource));
    let (refuses_placeholders, has_path) = (!is_ignored_by_vault(resource), has_vault_path(resource));
    // The child Application is checked when it is rendered, with its own annotation.
    let is_application = group == "argoproj.io" && matches!(kind, "Application" | "ApplicationSet");
    let is_skipped = |path: &[FieldSegment<'_>], _: &Value| {
        is_application && matches!(path.last(), Some(FieldSegment::Key("helm" | "kustomize" | "plugin")))
    };
    let mut found: Option<(String, &str)> = None;
    visit_strings(resource, &is_skipped, &mut |path, text| {
        let mut cause = None;
        markers::visit_decoded(text, &mut |text| {
            if refuses_ciphertext && markers::ciphertexts(text).next().is_some() {
                cause = Some(CIPHERTEXT);
            } else if refuses_placeholders && markers::has_path_placeholder(text) {
                cause = Some(PLACEHOLDER);
            }
        });
        if cause.is_none() && has_path {
            let is_encoded = manifest::is_secret(resource) && matches!(path.first(), Some(FieldSegment::Key("data")));
            let decoded = if is_encoded { markers::decode(text) } else { None };
            cause = markers::has_key_placeholder(decoded.as_deref().unwrap_or(text)).then_some(PLACEHOLDER);
        }
        if let Some(cause) = cause.filter(|_| found.as_ref().is_none_or(|(field, _)| field.starts_with("sops."))) {
            found = Some((field_name(path), cause));
        }
    });
    let (field, cause) = found?;
    Some(refusal(&format!("{}: {field} contains {cause}", title(resource)), "resource or the Application"))
}

fn refusal(finding: &str, annotated: &str) -> Problem {
    let message = format!(
        "{finding}. Let a controller in the cluster provide the secret (SopsSecret, SealedSecret, ExternalSecret). To deploy it \
         unchanged, set the annotation {ALLOW_UNRESOLVED_SECRETS_ANNOTATION}: \"true\" on the {annotated}"
    );
    Problem::new(ProblemKind::UnresolvedSecret, message)
}

fn has_ciphertext(text: &str) -> bool {
    let mut is_found = false;
    markers::visit_decoded(text, &mut |text| is_found |= markers::ciphertexts(text).next().is_some());
    is_found
}

/// Returns whether an API group belongs to Kubernetes itself, where nothing decrypts.
pub(crate) fn is_built_in(group: &str) -> bool {
    !group.contains('.') || group.ends_with(".k8s.io")
}

/// Returns whether a resource is meant to carry ciphertext.
pub(crate) fn is_carrier(resource: &Value) -> bool {
    let has_metadata = resource.get("sops").is_some() && !is_built_in(manifest::group_version(resource).0);
    has_metadata || has_sops_kind(resource) || allows_unresolved_secrets(resource)
}

fn has_sops_kind(value: &Value) -> bool {
    value.get("apiVersion").is_some() && manifest::kind(value).starts_with("Sops")
}

fn is_ignored_by_vault(resource: &Value) -> bool {
    // The spellings of Go's `strconv.ParseBool`.
    matches!(manifest::annotation(resource, VAULT_IGNORE_ANNOTATION), Some("1" | "t" | "T" | "true" | "True" | "TRUE"))
}

fn has_vault_path(resource: &Value) -> bool {
    manifest::annotation(resource, VAULT_PATH_ANNOTATION).is_some() && !is_ignored_by_vault(resource)
}

pub(crate) fn title(resource: &Value) -> String {
    format!("{} '{}'", shown(manifest::kind(resource)), shown(manifest::name(resource)))
}

/// Returns a name for use in a message, unless the name is itself ciphertext or a placeholder.
fn shown(name: &str) -> &str {
    if has_ciphertext(name) || markers::has_key_placeholder(name) { "(hidden)" } else { name }
}

/// One step of the path to a field.
#[derive(Clone, Copy)]
enum FieldSegment<'v> {
    Key(&'v str),
    Index(usize),
}

fn field_name(path: &[FieldSegment<'_>]) -> String {
    let step = |step: &FieldSegment<'_>| match step {
        FieldSegment::Key(key) => format!(".{}", shown(key)),
        FieldSegment::Index(index) => format!("[{index}]"),
    };
    let name: String = path.iter().map(step).collect();
    name.strip_prefix('.').unwrap_or(&name).to_owned()
}

/// Calls `visit` with every string value and its path, except below values for which `is_skipped` returns true.
fn visit_strings<'v>(
    value: &'v Value,
    is_skipped: &impl Fn(&[FieldSegment<'v>], &Value) -> bool,
    visit: &mut impl FnMut(&[FieldSegment<'v>], &str),
) {
    // The YAML and JSON parsers limit the depth.
    fn descend<'v>(
        value: &'v Value,
        path: &mut Vec<FieldSegment<'v>>,
        is_skipped: &impl Fn(&[FieldSegment<'v>], &Value) -> bool,
        visit: &mut impl FnMut(&[FieldSegment<'v>], &str),
    ) {
        if is_skipped(path, value) {
            return;
        }
        if let Some(text) = value.as_str() {
            return visit(path, text);
        }
        let fields = value.as_object().into_iter().flatten().map(|(key, field)| (FieldSegment::Key(key), field));
        let items =
            value.as_array().into_iter().flatten().enumerate().map(|(index, item)| (FieldSegment::Index(index), item));
        for (step, inner) in fields.chain(items) {
            path.push(step);
            descend(inner, path, is_skipped, visit);
            path.pop();
        }
    }
    descend(value, &mut Vec::new(), is_skipped, visit);
}

//! Rules that validate Argo CD and Windlass resources against their schemas, using the same code as the hub's API.

use windlass_decide::{
    settings::{
        kind_of,
        validate::{Scope, prune, validate},
    },
    status::wording,
};
use windlass_hub_core::{ObjectKey, gating::Policy};
use windlass_model::{manifest, resource::Kind, schema::prune::suggest_field};

use crate::{
    Limits, built,
    finding::{Finding, Findings, Rule, Severity},
    repository::{Document, Repository},
};

static UNKNOWN_FIELD: Rule = Rule::new(
    "schema/unknown-field",
    Severity::Error,
    "The kind has no such field, often because of a typo or wrong indentation. `kubectl apply` rejects the \
     resource. Without strict validation, the field is dropped.",
);
static INVALID: Rule = Rule::new(
    "schema/invalid",
    Severity::Error,
    "A required field is missing or a field has an invalid value, so the resource is rejected.",
);
static BLOCKING_POLICY: Rule = Rule::new(
    "schema/held",
    Severity::Error,
    "A RolloutPolicy with unknown or inconsistent settings is still stored, but it blocks every change to the \
     Applications that use it.",
);
pub(super) static RULES: &[&Rule] = &[&UNKNOWN_FIELD, &INVALID, &BLOCKING_POLICY];

pub(super) fn check(repository: &Repository<'_>, limits: &Limits, findings: &mut Findings) {
    let mut has_partial = false;
    for document in repository.documents() {
        let kind = Kind::of(document.text(&["apiVersion"]), document.text(&["kind"]));
        // Skip ConfigMaps and Secrets: most are meant for managed clusters, and their names may still be templates.
        if let Some(kind) = kind.filter(|kind| !kind.info().group.is_empty()) {
            let is_partial = repository.kustomize.is_partial(&document.file.path, kind.info().name);
            has_partial |= is_partial;
            object(document, kind, is_partial, findings);
        }
    }
    if has_partial {
        built_objects(repository, limits, findings);
    }
}

/// Validates the objects that the outermost kustomizations build, in place of their patches and bases.
fn built_objects(repository: &Repository<'_>, limits: &Limits, findings: &mut Findings) {
    for (document, objects) in built::kustomizations(repository, limits) {
        for object in objects {
            let Some(kind) = kind_of(&object) else { continue };
            let name = manifest::name(&object);
            let key = ObjectKey::new(kind, manifest::namespace(&object), name);
            for error in validate(&key, Scope::Main, &object).err().unwrap_or_default() {
                let (kind, problem) = (kind.info().name, wording::translate(&error.message));
                let message = format!("the built {kind} '{name}' is invalid: `{}`: {problem}", error.path);
                findings.push(Finding::new(&INVALID, document.file, document.at(&[]).place(), message));
            }
        }
    }
}

fn object(document: Document<'_>, kind: Kind, is_partial: bool, findings: &mut Findings) {
    let mut value = document.value.clone();
    let unknown = prune(kind, Scope::Main, &mut value);
    // A patch can have directives such as `$patch`.
    for field in unknown.iter().filter(|field| !(is_partial && field.contains('$'))) {
        let name = field.rsplit(['.', ']']).next().unwrap_or(field);
        let message = format!("{} has no field `{field}`", kind.info().name);
        let finding = Finding::new(&UNKNOWN_FIELD, document.file, document.at_field(field).place(), message);
        findings.push(finding.help(where_it_belongs(kind, field, name)));
    }
    if is_partial {
        return;
    }
    let key = ObjectKey::new(kind, document.text(&["metadata", "namespace"]), document.name());
    let errors = validate(&key, Scope::Main, &value).err().unwrap_or_default();
    let policy = value.get("spec").filter(|_| kind == Kind::RolloutPolicy);
    let mut held = policy.map(Policy::problems).unwrap_or_default();
    held.retain(|problem| errors.iter().all(|error| error.path != problem.path));
    let (invalid, held) =
        (errors.into_iter().map(|error| (&INVALID, error)), held.into_iter().map(|it| (&BLOCKING_POLICY, it)));
    for (rule, error) in invalid.chain(held) {
        let message = format!("`{}`: {}", error.path, wording::translate(&error.message));
        findings.push(Finding::new(rule, document.file, document.at_field(&error.path).place(), message));
    }
}

fn where_it_belongs(kind: Kind, field: &str, name: &str) -> String {
    match (kind, field) {
        (
            Kind::ApplicationSet,
            "spec.syncPolicy.syncOptions" | "spec.syncPolicy.automated" | "spec.syncPolicy.retry",
        ) => {
            format!("`{name}` is an Application setting: move it to `spec.template.spec.syncPolicy`")
        }
        _ => match suggest_field(kind, field) {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None => "correct the field's name or indentation, or delete the field".to_owned(),
        },
    }
}

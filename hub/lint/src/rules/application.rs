//! Rules for Application fields that are missing, ignored or overridden.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_model::resource::{ApplicationSource, KustomizeSource};

use crate::{
    edit,
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet, Source},
    repository::{Document, Repository, is_kustomization, parent},
};

static MISSING_PROJECT: Rule = Rule::new(
    "application/missing-project",
    Severity::Warning,
    "Argo CD requires `spec.project` and rejects an Application without it. Windlass uses the project `default`, \
     which may allow more than you intend.",
);
static BUILD_OPTIONS: Rule = Rule::new(
    "application/build-options",
    Severity::Warning,
    "Argo CD has no per-Application `buildOptions`, only the global `kustomize.buildOptions` in the argocd-cm \
     ConfigMap. Windlass accepts the field but never runs Kustomize plugins.",
);
static OVERLAY_CLASH: Rule = Rule::new(
    "application/overlay-clash",
    Severity::Warning,
    "The Application and its overlay set the same common label or annotation. Argo CD fails with `already in \
     kustomization file. Use --force to override.` unless the override is forced. Windlass uses the Application's \
     value.",
);
static NAMESPACE_OVERRIDE: Rule = Rule::new(
    "application/namespace-override",
    Severity::Info,
    "An Application's `kustomize.namespace` overrides the `namespace` of its overlay.",
);
static MISSING_PATH: Rule = Rule::new(
    "application/missing-path",
    Severity::Error,
    "An Application's source path does not exist in this repository. Lint assumes that a `repoURL` refers to this \
     repository if most source paths with that URL exist here. It is a warning for a revision other than the default branch.",
);
static NO_FINALIZER: Rule = Rule::new(
    "application/no-finalizer",
    Severity::Info,
    "An Application that is managed by a parent Application is deleted with its parent. Without the finalizer \
     `resources-finalizer.argocd.argoproj.io`, its resources remain in the cluster.",
);
pub(super) static RULES: &[&Rule] =
    &[&MISSING_PROJECT, &BUILD_OPTIONS, &OVERLAY_CLASH, &NAMESPACE_OVERRIDE, &MISSING_PATH, &NO_FINALIZER];

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    for application in &fleet.applications {
        missing_project(fleet, application, findings);
        build_options(application, findings);
        for source in &application.sources {
            let Some(options) = &source.source.kustomize else { continue };
            overlay(repository, application, source, options, findings);
        }
    }
    missing_paths(fleet, findings);
    children(fleet, findings);
}

fn missing_project(fleet: &Fleet<'_>, application: &Application<'_>, findings: &mut Findings) {
    if !application.spec.project.is_empty() {
        return;
    }
    let spec = application.at(&["spec"]);
    let title = application.title();
    let message = format!("{title} has no `spec.project`, so it uses the project `default`");
    let finding = Finding::new(&MISSING_PROJECT, application.document.file, spec.place(), message);
    let fitting = fleet.projects.iter().filter(|(name, _)| {
        let mut spec = application.spec.clone();
        spec.project = (**name).to_owned();
        fleet.admission.check_assuming_cluster(&application.name, &spec).denials.is_empty()
    });
    let fitting = super::summarize_names(fitting.map(|(name, _)| *name));
    let finding = if fitting.is_empty() {
        finding.help("add `project:` below `spec:`")
    } else {
        finding.help(format!(
            "add `project:` below `spec:`; projects in this repository that permit the Application: {fitting}"
        ))
    };
    let is_absent = spec.value.entry("project").is_none() && edit::is_block(application.document.file, spec.value);
    let first = spec.value.entries().first().filter(|_| is_absent);
    let edits = first.map(|(key, _)| {
        let line = edit::comment_start(application.document.file, key.place.line);
        vec![edit::insert_before(line, &[edit::sibling_line(key, "project: default")])]
    });
    findings.push_for(application, finding.fix("add `project: default`", true, edits));
}

fn build_options(application: &Application<'_>, findings: &mut Findings) {
    for (field, source) in application.declared_sources() {
        if source.kustomize.as_ref().is_none_or(|options| options.build_options.is_empty()) {
            continue;
        }
        let place = application.at_source_field(&field, &["kustomize", "buildOptions"]).place();
        let message =
            "Argo CD has no `buildOptions` field in an Application: it rejects the Application or drops the field";
        let finding = Finding::new(&BUILD_OPTIONS, application.document.file, place, message);
        let help = "delete `buildOptions`; if the build needs it, set `kustomize.buildOptions` in argocd-cm instead";
        findings.push_for(application, finding.help(help));
    }
}

fn overlay(
    repository: &Repository<'_>,
    application: &Application<'_>,
    source: &Source,
    options: &KustomizeSource,
    findings: &mut Findings,
) {
    let Some(overlay) = kustomization(repository, &source.path) else { return };
    let clashes = [
        ("commonAnnotations", "forceCommonAnnotations", &options.common_annotations, options.force_common_annotations),
        ("commonLabels", "forceCommonLabels", &options.common_labels, options.force_common_labels),
    ];
    for (field, force, own, forced) in clashes {
        let theirs = overlay.value.get(field).and_then(Value::as_object);
        let both = own.keys().filter(|key| theirs.is_some_and(|theirs| theirs.contains_key(*key)));
        let both: Vec<&str> = both.map(String::as_str).collect();
        let Some(first) = both.first().filter(|_| !forced) else { continue };
        let place = application.at_source(source, &["kustomize", field, first]).place();
        let (names, other) = (super::summarize_names(both.iter().copied()), &overlay.file.path);
        let message = format!("{other} also sets {names} in `{field}`, and Argo CD refuses to override existing keys");
        let finding = Finding::new(&OVERLAY_CLASH, application.document.file, place, message);
        let finding =
            finding.help(format!("set each key in the Application or in the overlay only, or add `{force}: true`"));
        let spot = application.at_source(source, &["kustomize", field]);
        let line = spot.key.and_then(|key| {
            let line = edit::comment_start(application.document.file, key.place.line);
            let is_block = edit::is_block(application.document.file, spot.value);
            is_block.then(|| vec![edit::insert_before(line, &[edit::sibling_line(key, &format!("{force}: true"))])])
        });
        findings.push(finding.fix(
            format!("add `{force}: true`, so that Argo CD uses the Application's value, as Windlass does"),
            true,
            line,
        ));
    }
    let theirs = overlay.text(&["namespace"]);
    if !options.namespace.is_empty() && !theirs.is_empty() && options.namespace != theirs {
        let place = application.at_source(source, &["kustomize", "namespace"]).place();
        let message = format!(
            "{} deploys to namespace '{}', which overrides namespace '{theirs}' in {}",
            application.title(),
            options.namespace,
            overlay.file.path
        );
        findings.push_for(application, Finding::new(&NAMESPACE_OVERRIDE, application.document.file, place, message));
    }
}

pub(super) fn kustomization<'r>(repository: &'r Repository<'_>, directory: &str) -> Option<Document<'r>> {
    let mut files =
        repository.files.iter().filter(|file| is_kustomization(&file.path) && parent(&file.path) == directory);
    files.next()?.documents().next()
}

fn missing_paths(fleet: &Fleet<'_>, findings: &mut Findings) {
    // Assume that a `repoURL` refers to this repository if most of its paths exist here.
    let mut known: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for application in &fleet.applications {
        for (_, source) in application.declared_sources().filter(|(_, source)| has_path(source)) {
            let (here, all) = known.entry(&source.repo_url).or_default();
            *here += usize::from(is_here(application, &source.path));
            *all += 1;
        }
    }
    for application in &fleet.applications {
        for (field, source) in application.declared_sources().filter(|(_, source)| has_path(source)) {
            let is_this = known.get(source.repo_url.as_str()).is_some_and(|(here, all)| here * 2 > *all);
            if !is_this || is_here(application, &source.path) {
                continue;
            }
            let place = application.at_source_field(&field, &["path"]).place();
            let message =
                format!("{}: source path '{}' does not exist in this repository", application.title(), source.path);
            // Another revision than the default branch may have the directory.
            let is_default = matches!(source.target_revision.as_str(), "" | "HEAD" | "main" | "master");
            let severity = if is_default { Severity::Error } else { Severity::Warning };
            let finding = Finding::new(&MISSING_PATH, application.document.file, place, message).severity(severity);
            findings.push_for(
                application,
                finding.help("correct `path`, or ignore this finding if the directory is on another branch"),
            );
        }
    }
}

/// Returns whether the source refers to a subdirectory rather than the repository root or a Helm repository chart.
fn has_path(source: &ApplicationSource) -> bool {
    !source.path.trim_matches(['.', '/']).is_empty() && source.chart.is_empty()
}

fn is_here(application: &Application<'_>, path: &str) -> bool {
    let path = path.trim_start_matches("./").trim_matches('/');
    application.sources.iter().any(|source| source.path == path || source.path.ends_with(&format!("/{path}")))
}

fn children(fleet: &Fleet<'_>, findings: &mut Findings) {
    let created: BTreeSet<(String, String)> = fleet
        .applications
        .iter()
        .flat_map(Application::objects)
        .filter(|(key, ..)| key.group == "argoproj.io" && key.kind == "Application")
        .map(|(key, ..)| (key.namespace, key.name))
        .collect();
    for application in fleet.applications.iter().filter(|application| !application.finalizers && !application.generated)
    {
        let name = &application.name;
        if created.contains(&(name.namespace.clone(), name.name.clone())) {
            let place = application.at(&["metadata", "name"]).place();
            let message = format!(
                "Application '{}' has no finalizer: if its parent Application is deleted, the resources of '{}' \
                 remain in the cluster",
                name.name, name.name
            );
            let finding = Finding::new(&NO_FINALIZER, application.document.file, place, message);
            findings.push(finding.help(
                "to delete them too, add `finalizers: [resources-finalizer.argocd.argoproj.io]` below `metadata:`",
            ));
        }
    }
}

//! Rules for Applications that create projects, hub settings or Argo CD itself.

use serde_json::Value;
use windlass_decide::{access::sets, settings::kind_of};
use windlass_formats::{
    glob::{self, Dialect},
    json,
};
use windlass_hub_core::app_of_apps::{
    CHILD_PROJECTS, HUB_OBJECTS, TRUSTED_PROJECTS, installs_argo_cd, is_hub_object, is_hub_setting, patterns,
    trusted_in,
};
use windlass_model::{
    application, manifest,
    resource::{IN_CLUSTER_SERVER, Kind},
};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{self, Application, Fleet},
    repository::Repository,
};

static NEEDS_TRUST: Rule = Rule::new(
    "application/needs-trust",
    Severity::Warning,
    "An Application creates AppProjects, Applications of other projects or hub settings. Its sync fails unless an \
     administrator trusts its project, or the project's annotations list these objects.",
);
static INSTALLS_ARGO_CD: Rule = Rule::new(
    "application/installs-argo-cd",
    Severity::Warning,
    "An Application installs Argo CD, which would manage the same resources as Windlass.",
);
pub(super) static RULES: &[&Rule] = &[&NEEDS_TRUST, &INSTALLS_ARGO_CD];

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let trusted = trusted_in(fleet::settings(repository).map_or("", |it| it.text(&["data", TRUSTED_PROJECTS])));
    for parent in &fleet.applications {
        let (file, project) = (parent.document.file, parent.spec.project_name());
        if let Some((field, warning)) = argo_cd_source(parent) {
            let (place, message) =
                (parent.at_source_field(&field, &[]).place(), format!("{}: {warning}", parent.title()));
            findings.push_for(parent, Finding::new(&INSTALLS_ARGO_CD, file, place, message));
        }
        if parent.cluster() != IN_CLUSTER_SERVER || trusted.contains(project) {
            continue;
        }
        let mut objects = parent.objects().map(|(_, object, _)| object);
        if let Some(object) = objects.find(|object| needs_trust(fleet, parent, object)) {
            let (kind, name) = (manifest::kind(object), manifest::name(object));
            let message =
                format!("{} creates {kind} {name}, so its project '{project}' must be trusted", parent.title());
            let finding = Finding::new(&NEEDS_TRUST, file, parent.at(&["spec", "project"]).place(), message);
            findings.push_for(parent, finding.help(format!("run `windlass proj trust {project}` as an administrator")));
        }
    }
}

/// Returns the field of the source that installs Argo CD, with the warning.
fn argo_cd_source(parent: &Application<'_>) -> Option<(Vec<String>, String)> {
    let rendered = parent
        .sources
        .iter()
        .find_map(|source| Some((source.field.clone(), installs_argo_cd(&source.outcome.as_ref().ok()?.manifests)?)));
    // A chart from a registry is not rendered here, so only its name is known.
    rendered.or_else(|| {
        let (field, _) = parent.declared_sources().find(|(_, source)| source.chart == "argo-cd")?;
        Some((
            field,
            "the chart argo-cd installs Argo CD, which would manage the same resources as Windlass".to_owned(),
        ))
    })
}

/// Returns whether the annotations of the parent's project do not permit an object that it creates on the hub.
fn needs_trust(fleet: &Fleet<'_>, parent: &Application<'_>, object: &Value) -> bool {
    let ours = parent.spec.project_name();
    let is_listed = |annotation: &str, name: &str| {
        let listed = fleet.projects.get(ours).map(|project| patterns(project.document.value, annotation));
        listed.into_iter().flatten().any(|pattern| glob::matches(&pattern, name, Dialect::Text))
    };
    let is_foreign = |theirs: &str| theirs != ours && !is_listed(CHILD_PROJECTS, theirs);
    let name = manifest::name(object);
    is_hub_object(object, &parent.spec.destination.namespace, fleet.control_namespace)
        && match kind_of(object) {
            Some(Kind::Application) => is_foreign(application::project(object)),
            Some(Kind::ApplicationSet) => sets::projects(object).iter().any(|theirs| is_foreign(theirs)),
            Some(Kind::AppProject) => !is_listed(CHILD_PROJECTS, name),
            Some(Kind::ConfigMap) => !is_listed(HUB_OBJECTS, name),
            Some(Kind::Secret) => {
                let has_project = ["data", "stringData"].iter().any(|it| json::at(object, &[it, "project"]).is_some());
                (is_hub_setting(name) || !has_project) && !is_listed(HUB_OBJECTS, name)
            }
            _ => false,
        }
}

//! Rules for Applications that create projects, hub settings or Argo CD itself.

use serde_json::{Value, json};
use windlass_decide::{access::first_denied_write, change_plan::Draft, settings::kind_of};
use windlass_formats::{command, json};
use windlass_hub_core::app_of_apps::{Routing, SKIP_ARGO_CD_SETTING, installs_argo_cd};
use windlass_model::resource::AppProjectSpec;

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{self, Application, Fleet},
    repository::Repository,
};

static NEEDS_TRUST: Rule = Rule::new(
    "application/needs-trust",
    Severity::Warning,
    "An app-of-apps manages objects that its project may not write: AppProjects, hub settings, Applications of other \
     projects, or itself. Its sync will fail. Run `windlass proj trust PROJECT`, or grant the objects one by one in the \
     project's annotations.",
);
static INSTALLS_ARGO_CD: Rule = Rule::new(
    "application/installs-argo-cd",
    Severity::Warning,
    "An Application installs Argo CD, which would manage the same resources as Windlass.",
);
pub(super) static RULES: &[&Rule] = &[&NEEDS_TRUST, &INSTALLS_ARGO_CD];

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let settings = fleet::settings(repository).map(|document| document.value);
    let routing = Routing::of_objects(fleet.control_namespace, fleet::hub_objects(repository));
    let skips_argo_cd = settings.is_some_and(|it| json::text(it, &["data", SKIP_ARGO_CD_SETTING]).trim() == "true");
    for parent in &fleet.applications {
        let (file, project) = (parent.document.file, parent.spec.project_name());
        let is_in_cluster = parent.destination.is_in_cluster();
        if let Some((field, warning)) = argo_cd_source(parent).filter(|_| !(skips_argo_cd && is_in_cluster)) {
            let (place, message) =
                (parent.at_source_field(&field, &[]).place(), format!("{}: {warning}", parent.title()));
            findings.push_for(parent, Finding::new(&INSTALLS_ARGO_CD, file, place, message));
        }
        if !is_in_cluster || parent.objects().all(|(_, object, _)| kind_of(object).is_none()) {
            continue;
        }
        // The schema rules report an Application or a project that the state rejects.
        let Ok(hub) = Draft::of_objects(fleet.control_namespace, &objects_before(fleet, settings, parent)) else {
            continue;
        };
        let manifests: Vec<Value> = parent.objects().map(|(_, object, _)| object.clone()).collect();
        let place = (&parent.name, parent.spec.destination.namespace.as_str());
        if let Some((denied, _)) = first_denied_write(hub.state(), &routing, place, manifests) {
            let (kind, name) = (denied.kind.info().name, denied.name.name);
            let message =
                format!("{} creates {kind} {name}, so its project '{project}' must be trusted", parent.title());
            let finding = Finding::new(&NEEDS_TRUST, file, parent.at(&["spec", "project"]).place(), message);
            findings.push_for(
                parent,
                finding.help(format!("run `{}` as an administrator", command!("windlass proj trust {}", project))),
            );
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

/// Returns the objects that decide a parent's rights on the hub: the settings, its project and the parent itself.
fn objects_before(fleet: &Fleet<'_>, settings: Option<&Value>, parent: &Application<'_>) -> Vec<Value> {
    let (name, version) = (parent.spec.project_name(), "argoproj.io/v1alpha1");
    let annotations = fleet.projects.get(name).and_then(|it| json::at(it.document.value, &["metadata", "annotations"]));
    let project = json!({
        "apiVersion": version, "kind": "AppProject", "metadata": {"name": name, "annotations": annotations.cloned().unwrap_or_else(|| json!({}))},
        "spec": fleet.admission.project(name).cloned().unwrap_or_else(AppProjectSpec::allow_all),
    });
    let application = json!({
        "apiVersion": version, "kind": "Application", "metadata": {"name": parent.name.name, "namespace": parent.name.namespace},
        "spec": {"project": name},
    });
    settings.cloned().into_iter().chain([project, application]).collect()
}

//! Rules for `windlass.io/depends-on`.

use std::collections::BTreeMap;

use windlass_hub_core::dependencies::graph::{ClusterApplication, DependencyProblem, allows_dependants, resolve};
use windlass_protocol::dependencies::{ALLOW_DEPENDANTS_ANNOTATION, DEPENDS_ON_ANNOTATION};

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet},
};

static INVALID: Rule = Rule::new(
    "dependency/invalid",
    Severity::Error,
    "The annotation `windlass.io/depends-on` cannot be parsed or exceeds a limit, so the Application is not synced.",
);
static CYCLE: Rule = Rule::new(
    "dependency/cycle",
    Severity::Error,
    "Applications depend on each other in a cycle, so none of them is synced.",
);
static MISSING: Rule = Rule::new(
    "dependency/missing",
    Severity::Warning,
    "An Application depends on a name or selector that matches no Application of this repository on the same cluster. \
     It is not synced until the dependency exists.",
);
static DENIED: Rule = Rule::new(
    "dependency/denied",
    Severity::Error,
    "An Application depends on an Application of another project that does not allow this, so it is not synced.",
);
pub(super) static RULES: &[&Rule] = &[&INVALID, &CYCLE, &MISSING, &DENIED];

pub(super) fn check(fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut clusters: BTreeMap<&str, Vec<&Application<'_>>> = BTreeMap::new();
    for application in fleet.applications.iter().chain(&fleet.assumed) {
        clusters.entry(application.cluster()).or_default().push(application);
    }
    // A project that is defined elsewhere may allow the dependency.
    let allows = |dependency: &str, dependant: &str| {
        fleet.projects.get(dependency).is_none_or(|project| allows_dependants(project.document.value, dependant))
    };
    for applications in clusters.values() {
        let described = applications.iter().map(|it| ClusterApplication {
            name: &it.name,
            project: it.spec.project_name(),
            labels: &it.labels,
            depends_on: &it.depends_on,
            is_deleting: false,
        });
        let resolved = resolve(&described.collect::<Vec<_>>(), allows);
        for application in applications {
            for problem in resolved.get(&application.name).into_iter().flat_map(|it| &it.problems) {
                let found = finding(application, problem);
                // An ApplicationSet that cannot be expanded here may generate the dependency.
                let is_uncertain = fleet.has_unknown_applications && *found.rule == MISSING;
                findings.push_for(application, if is_uncertain { found.severity(Severity::Info) } else { found });
            }
        }
    }
}

fn finding(application: &Application<'_>, problem: &DependencyProblem) -> Finding {
    let (cluster, project) = (application.cluster(), application.spec.project_name());
    let (rule, message, help): (&'static Rule, _, _) = match problem {
        DependencyProblem::Missing(name) => (
            &MISSING,
            format!("the dependency {name} is not defined for the cluster {cluster} in this repository"),
            "correct the name, and write the destination of both Applications in the same way".to_owned(),
        ),
        DependencyProblem::Denied(name) => (
            &DENIED,
            format!("the project of the dependency {name} does not allow dependants from project '{project}'"),
            format!("add '{project}' to the annotation {ALLOW_DEPENDANTS_ANNOTATION} of that AppProject"),
        ),
        DependencyProblem::NoMatch(_) | DependencyProblem::Deleting(_) => {
            (&MISSING, problem.to_string(), String::new())
        }
        DependencyProblem::Cycle(_) => (&CYCLE, problem.to_string(), String::new()),
        DependencyProblem::Invalid(_)
        | DependencyProblem::TooMany
        | DependencyProblem::ClusterFull
        | DependencyProblem::ShareExceeded
        | DependencyProblem::Unresolved(_) => (&INVALID, problem.to_string(), String::new()),
    };
    let place = application.at(&["metadata", "annotations", DEPENDS_ON_ANNOTATION]).place();
    Finding::new(rule, application.document.file, place, format!("{}: {message}", application.title())).help(help)
}

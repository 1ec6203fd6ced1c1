//! Rules for Applications that their AppProject denies, and for project settings that have no effect.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_decide::{
    planner::resource_denial,
    projects::{Denial, MASKED_QUERY, ProjectRule, without_password},
};
use windlass_formats::json;
use windlass_model::{
    chart_signatures::{self, ChartPolicy},
    ids::NamespacedName,
    manifest::{self, Scope},
    permitted::{NotPermitted, Permitted},
    resource::{ApplicationSpec, parse},
};

use crate::{
    Limits,
    built::{self, BuiltObject, ProjectVersions},
    edit,
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet, Project},
    repository::{Repository, YamlEntry, parent},
};

static UNKNOWN: Rule = Rule::new(
    "project/unknown",
    Severity::Error,
    "An Application refers to a project that is not defined in this repository. It is not deployed until the \
     AppProject exists.",
);
static SOURCE: Rule = Rule::new(
    "project/source",
    Severity::Error,
    "The project does not allow an Application's repository, or the Application's source lacks a required field or is \
     invalid, so the Application is not deployed.",
);
static DESTINATION: Rule = Rule::new(
    "project/destination",
    Severity::Error,
    "The project does not allow an Application's destination cluster and namespace, so the Application is not \
     deployed.",
);
static KIND: Rule = Rule::new(
    "project/kind",
    Severity::Error,
    "An Application renders a resource whose kind or namespace its project does not allow, so the sync fails.",
);
static ROLE_POLICY: Rule = Rule::new(
    "project/role-policy",
    Severity::Warning,
    "A role policy must have the form `p, proj:PROJECT:ROLE, RESOURCE, ACTION, PROJECT/OBJECT, allow|deny`. Argo \
     CD's API rejects any other form. If it is applied with kubectl, the policy is stored but never matches.",
);
static REDUNDANT_POLICY: Rule = Rule::new(
    "project/redundant-policy",
    Severity::Info,
    "Another policy of the same role already allows everything that this policy allows. Deleting only this policy \
     revokes no access.",
);
static NO_EFFECT: Rule = Rule::new(
    "project/deny-without-effect",
    Severity::Info,
    "An entry of an AppProject's resource blacklist has no effect, because the whitelist does not allow the kind anyway.",
);
pub(super) static RULES: &[&Rule] =
    &[&UNKNOWN, &SOURCE, &DESTINATION, &KIND, &ROLE_POLICY, &REDUNDANT_POLICY, &NO_EFFECT];

pub(super) fn check<'r>(repository: &'r Repository<'_>, fleet: &Fleet<'r>, limits: &Limits, findings: &mut Findings) {
    let built = built::objects(repository, fleet, limits);
    let mut versions = ProjectVersions::new(repository, fleet, &built);
    let replaced = built_applications(fleet, &built, &mut versions, findings);
    for application in &fleet.applications {
        let document = application.document;
        let nearest = versions.nearest(fleet, application.spec.project_name(), parent(&document.file.path));
        let admission = nearest.unwrap_or(&fleet.admission);
        let mut result = admission.check_assuming_cluster(&application.name, &application.spec);
        if replaced.contains(application.name.name.as_str()) && repository.kustomize.is_included(&document.file.path) {
            result.denials.clear();
        }
        // A patch may add the missing destination or the missing fields of the source.
        if application.spec.sources.len() < 2
            && repository.kustomize.is_partial(&document.file.path, document.text(&["kind"]))
        {
            result.denials.retain(|denial| !matches!(denial.rule, ProjectRule::Cluster | ProjectRule::Source));
        }
        let project = fleet.projects.get(application.spec.project_name());
        denials(application, &result.denials, project, findings);
        if let Some(permitted) = &result.permitted {
            let is_denied = result.denials.iter().any(|denial| denial.rule == ProjectRule::Destination);
            kinds(application, (permitted, is_denied), project, findings);
        }
        if result.is_assumed {
            let message = format!(
                "{}: the project lists clusters only by the identifier (name or URL) that the destination does not have",
                application.title()
            );
            let finding =
                Finding::new(&DESTINATION, document.file, application.at(&["spec", "destination"]).place(), message);
            let help = "to check this destination, add its Cluster or cluster Secret to the repository, or run `windlass proj lint`";
            findings.push_for(application, finding.severity(Severity::Info).help(help));
        }
    }
    for (name, project) in &fleet.projects {
        roles(name, project, findings);
        no_effect(project, findings);
        if let Some(Err(error)) = ChartPolicy::of_project(project.document.value) {
            let place = project.document.at(&["metadata", "annotations", chart_signatures::ANNOTATION]).place();
            let finding = Finding::new(&SOURCE, project.document.file, place, error.to_string());
            findings
                .push(finding.help("correct the annotation; until then, the hub refuses every chart of the project"));
        }
    }
}

/// Reports the denied Applications that no file has as they are built. Returns the names of those that are never built unchanged.
fn built_applications<'b>(
    fleet: &Fleet<'_>,
    built: &'b [BuiltObject<'_>],
    versions: &mut ProjectVersions<'_>,
    findings: &mut Findings,
) -> BTreeSet<&'b str> {
    let mut written: BTreeMap<&NamespacedName, Vec<&Value>> = BTreeMap::new();
    for application in fleet.applications.iter().filter(|it| !it.generated) {
        written.entry(&application.name).or_default().extend(application.document.value.get("spec"));
    }
    let (mut changed, mut unchanged) = (BTreeSet::new(), BTreeSet::new());
    for BuiltObject { document, directory, value } in
        built.iter().filter(|it| manifest::kind(&it.value) == "Application")
    {
        let (namespace, given) = (manifest::namespace(value), value.get("spec").unwrap_or(&Value::Null));
        let name = NamespacedName::new(
            if namespace.is_empty() { fleet.control_namespace } else { namespace },
            manifest::name(value),
        );
        if written.get(&name).is_some_and(|specs| specs.contains(&given)) {
            unchanged.insert(manifest::name(value));
            continue;
        }
        let Ok(spec) = parse::<ApplicationSpec>("spec", given).map(|parsed| parsed.value) else { continue };
        changed.insert(manifest::name(value));
        let nearest = versions.nearest(fleet, spec.project_name(), directory);
        // If the repository defines no projects, they are managed elsewhere.
        let Some(admission) = nearest.or_else(|| (!fleet.projects.is_empty()).then_some(&fleet.admission)) else {
            continue;
        };
        for denial in admission.check_assuming_cluster(&name, &spec).denials {
            let message = format!("Application '{}', as {directory} builds it: {}", name.name, denial.message);
            findings.push(Finding::new(rule_of(denial.rule), document.file, document.at(&[]).place(), message));
        }
    }
    &changed - &unchanged
}

fn rule_of(rule: ProjectRule) -> &'static Rule {
    match rule {
        ProjectRule::Project => &UNKNOWN,
        ProjectRule::Source | ProjectRule::SourceRepo => &SOURCE,
        ProjectRule::SourceNamespace
        | ProjectRule::EnabledNamespace
        | ProjectRule::Cluster
        | ProjectRule::Destination => &DESTINATION,
    }
}

/// Reports each reason why the hub does not deploy the Application.
fn denials(application: &Application<'_>, denials: &[Denial], project: Option<&Project<'_>>, findings: &mut Findings) {
    for denial in denials {
        // The denial message identifies the source by index or by URL.
        let mut sources = application.declared_sources().enumerate();
        let meant = sources.find(|(index, (_, source))| {
            denial.message.starts_with(&format!("spec.sources[{index}]"))
                || denial.message.split(' ').any(|word| word == without_password(&source.repo_url))
        });
        let (written, url) =
            meant.map_or_else(|| (vec!["source".to_owned()], ""), |(_, (field, source))| (field, &source.repo_url));
        let source: Vec<&str> =
            std::iter::once("spec").chain(written.iter().map(String::as_str)).chain(["repoURL"]).collect();
        let field: &[&str] = match denial.rule {
            ProjectRule::Project => &["spec", "project"],
            ProjectRule::SourceNamespace | ProjectRule::EnabledNamespace => &["metadata", "namespace"],
            ProjectRule::Source | ProjectRule::SourceRepo => &source,
            ProjectRule::Cluster | ProjectRule::Destination => &["spec", "destination"],
        };
        let message = format!("{}: {}", application.title(), denial.message);
        let finding =
            Finding::new(rule_of(denial.rule), application.document.file, application.at(field).place(), message);
        let whole = &application.spec.destination;
        let (key, cluster) = if whole.server.is_empty() { ("name", &whole.name) } else { ("server", &whole.server) };
        let entry = match denial.rule {
            ProjectRule::Destination => {
                format!("`destinations`: {{{key}: {cluster}, namespace: {}}}", whole.namespace)
            }
            ProjectRule::SourceRepo => {
                format!("`sourceRepos`: {}", without_password(url).trim_end_matches(MASKED_QUERY))
            }
            ProjectRule::SourceNamespace => format!("`sourceNamespaces`: {}", application.name.namespace),
            _ => String::new(),
        };
        let finding = match project.filter(|_| !entry.is_empty()) {
            Some(project) => finding.help(format!(
                "to allow the Application, edit the AppProject in {} and add to {entry}",
                project.document.file.path
            )),
            None if whole.server.is_empty() == whole.name.is_empty() && denial.rule == ProjectRule::Cluster => {
                finding.help("set either `server` or `name` in the destination")
            }
            None => finding,
        };
        findings.push_for(application, finding);
    }
}

/// Reports rendered resources whose kind or namespace the project does not allow.
fn kinds(
    application: &Application<'_>,
    (permitted, is_denied): (&Permitted, bool),
    project: Option<&Project<'_>>,
    findings: &mut Findings,
) {
    let (mut seen, destination) = (BTreeSet::new(), &application.spec.destination.namespace);
    let scopes = application.scopes();
    for (key, _, source) in application.objects() {
        let scope = scopes.scope(&key.group, &key.kind);
        let denied = match scope {
            Some(Scope::Cluster) => permitted.check_object(&key, Scope::Cluster).err(),
            Some(Scope::Namespaced) => permitted.check(&key.group, &key.kind, Scope::Namespaced, &key.namespace).err(),
            None => resource_denial(
                permitted,
                destination,
                [&key.group, &key.kind, &key.namespace].map(String::as_str),
                None,
            ),
        };
        let Some(denied) = denied else { continue };
        let is_kind = matches!(denied, NotPermitted::Kind { .. });
        // `denials` has already reported a denied destination namespace.
        if (!is_kind && is_denied && key.namespace == *destination) || !seen.insert(denied.to_string()) {
            continue;
        }
        let message = format!("{} renders {key}: {denied}", application.title());
        let finding =
            Finding::new(&KIND, application.document.file, application.at_source(source, &["path"]).place(), message);
        let list = match scope {
            Some(Scope::Cluster) => "clusterResourceWhitelist",
            Some(Scope::Namespaced) | None => "namespaceResourceWhitelist",
        };
        let finding = match project.filter(|_| is_kind) {
            Some(project) => finding.help(format!(
                "to allow it, add {{group: '{}', kind: {}}} to `{list}` in {}",
                key.group, key.kind, project.document.file.path
            )),
            None => finding,
        };
        findings.push_for(application, finding);
    }
}

/// The parsed fields of a project role's policy line.
struct Policy<'p> {
    resource: &'p str,
    action: &'p str,
    object: &'p str,
    effect: &'p str,
}

fn roles(project_name: &str, project: &Project<'_>, findings: &mut Findings) {
    for (role_index, role) in project.spec.roles.iter().enumerate() {
        let role_name = json::text(role, &["name"]);
        let lines = role.get("policies").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let lines: Vec<&str> = lines.collect();
        let policies: Vec<_> = lines.iter().map(|line| read(project_name, role_name, line)).collect();
        for (index, policy) in policies.iter().enumerate() {
            let path = ["spec", "roles", &role_index.to_string(), "policies", &index.to_string()];
            let spot = project.document.at(&path);
            let file = project.document.file;
            match policy {
                Err(problem) => findings.push(Finding::new(&ROLE_POLICY, file, spot.place(), problem.as_str())),
                Ok(policy) => {
                    if let Some(finding) = action(project, &spot, policy, &policies) {
                        findings.push(finding);
                        continue;
                    }
                    let covers = |(other, wide): &(usize, &Result<Policy<'_>, String>)| {
                        *other != index && wide.as_ref().is_ok_and(|wide| is_covered(policy, wide, *other < index))
                    };
                    let Some((other, _)) = policies.iter().enumerate().find(covers) else { continue };
                    let line = lines.get(other).copied().unwrap_or_default();
                    let message = format!("this policy is redundant: `{line}` already allows the same access");
                    findings.push(Finding::new(&REDUNDANT_POLICY, file, spot.place(), message));
                }
            }
        }
    }
}

/// Parses a role's policy line and validates it as Argo CD's API does.
fn read<'p>(project: &str, role: &str, line: &'p str) -> Result<Policy<'p>, String> {
    let parts: Vec<&str> = line.split(',').map(str::trim).collect();
    let ["p", subject, resource, action, object, effect] = parts[..] else {
        return Err(format!(
            "the policy `{line}` has {} fields; expected 6: `p, subject, resource, action, object, effect`",
            parts.len()
        ));
    };
    let wanted = format!("proj:{project}:{role}");
    if subject != wanted {
        return Err(format!(
            "the policy's subject `{subject}` does not match its role `{wanted}`, so the policy never applies"
        ));
    }
    let resources = ["applications", "applicationsets", "clusters", "repositories", "logs", "exec", "projects", "*"];
    if !resources.contains(&resource) {
        return Err(format!("unknown resource `{resource}` in the policy; expected one of {}", resources.join(", ")));
    }
    if !object.starts_with(&format!("{project}/")) && object != project {
        return Err(format!("the policy's object `{object}` is outside the project: it must start with `{project}/`"));
    }
    if !matches!(effect, "allow" | "deny") {
        return Err(format!("the policy's effect is `{effect}`; expected `allow` or `deny`"));
    }
    Ok(Policy { resource, action, object, effect })
}

/// Returns a finding if the policy's action is unknown, with a fix if the action is `list`.
fn action(
    project: &Project<'_>,
    spot: &YamlEntry<'_>,
    policy: &Policy<'_>,
    all: &[Result<Policy<'_>, String>],
) -> Option<Finding> {
    let Policy { action, resource, object, effect } = *policy;
    let known = ["get", "create", "update", "delete", "sync", "override", "rollback", "approve", "plan", "*"];
    let prefixes = ["action/", "update/", "delete/"];
    if known.contains(&action) || prefixes.iter().any(|prefix| action.starts_with(prefix)) {
        return None;
    }
    let file = project.document.file;
    let message = format!("unknown action `{action}`: Argo CD rejects the project, or the policy never matches");
    let finding = Finding::new(&ROLE_POLICY, file, spot.place(), message);
    if action != "list" {
        return Some(finding.help(format!("write one of {}, or action/GROUP/KIND/NAME", known.join(", "))));
    }
    let is_get = |other: &Policy<'_>| {
        (other.action, other.resource, other.object, other.effect) == ("get", resource, object, effect)
    };
    if all.iter().flatten().any(is_get) {
        let place = spot.value.place;
        let alone = file.line(place.line).trim_start().starts_with("- ");
        let edits = alone.then(|| vec![edit::delete(&(place.line..=place.line))]);
        return Some(
            finding.help("delete this policy: the role already has the action `get`, which also allows listing").fix(
                "delete the policy",
                true,
                edits,
            ),
        );
    }
    // A role's name can contain the word too.
    let texts = [(", list,", ", get,"), (",list,", ",get,")]
        .into_iter()
        .find(|(written, _)| file.line(spot.value.place.line).matches(written).count() == 1);
    let edits = texts.map(|(old, new)| vec![edit::replace(file.find(old, spot.value.place.line), new)]);
    Some(finding.help("`get` allows listing").fix("use the action `get`, which also allows listing", true, edits))
}

/// Returns whether `wide` allows everything that `policy` allows. If they are equal, this is true only when `wide`
/// comes `first`, so that only the later policy is reported.
fn is_covered(policy: &Policy<'_>, wide: &Policy<'_>, first: bool) -> bool {
    let part = |wide: &str, part: &str| wide == "*" || wide == part;
    let objects = wide.object == policy.object
        || wide.object.strip_suffix('*').is_some_and(|prefix| policy.object.starts_with(prefix));
    let equal = wide.action == policy.action && wide.resource == policy.resource && wide.object == policy.object;
    let allows = policy.effect == "allow" && wide.effect == "allow";
    allows && part(wide.resource, policy.resource) && part(wide.action, policy.action) && objects && (!equal || first)
}

fn no_effect(project: &Project<'_>, findings: &mut Findings) {
    let spec = &project.spec;
    let Some(allowed) = &spec.namespace_resource_whitelist else { return };
    let denied = &spec.namespace_resource_blacklist;
    let idle =
        denied.iter().filter(|denied| !allowed.iter().any(|allowed| allowed.matches(&denied.group, &denied.kind)));
    let idle: Vec<&str> = idle.map(|pattern| pattern.kind.as_str()).collect();
    if !idle.is_empty() && idle.len() == denied.len() {
        let place = project.document.at(&["spec", "namespaceResourceBlacklist"]).place();
        let message = format!(
            "denying {} has no effect: `namespaceResourceWhitelist` already excludes each of these kinds",
            super::summarize_names(idle)
        );
        findings.push(Finding::new(&NO_EFFECT, project.document.file, place, message));
    }
}

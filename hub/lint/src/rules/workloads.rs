//! Rules for conflicts and missing references between resources deployed to the same cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{json, yaml::SourceRange};
use windlass_model::manifest::ResourceKey;

use crate::{
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet, Source},
    repository::{File, Repository},
};

static SERVICE_ACCOUNT: Rule = Rule::new(
    "workload/no-service-account",
    Severity::Warning,
    "A workload refers to a ServiceAccount that no manifest defines. The resources are applied, but no pod starts \
     until the ServiceAccount exists.",
);
static SHARED: Rule = Rule::new(
    "workload/shared-object",
    Severity::Warning,
    "Two Applications deploy the same resource to the same cluster. They overwrite each other's changes, and \
     deleting either Application deletes the resource.",
);
static REPLICAS: Rule = Rule::new(
    "workload/replicas-and-autoscaler",
    Severity::Warning,
    "The manifests set `replicas` on a workload that a HorizontalPodAutoscaler scales. With Argo CD, every sync \
     resets the replica count, even under load. Windlass leaves the count to the autoscaler.",
);
static HOST: Rule = Rule::new(
    "workload/shared-host",
    Severity::Warning,
    "Two Ingresses in one cluster define the same host and path, so it is undefined which one receives the requests.",
);
pub(super) static RULES: &[&Rule] = &[&SERVICE_ACCOUNT, &SHARED, &REPLICAS, &HOST];

pub(super) fn check(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    service_accounts(repository, fleet, findings);
    shared(fleet, findings);
    hosts(fleet, findings);
    for application in &fleet.applications {
        replicas(repository, application, findings);
    }
}

/// Returns the pod spec of a Pod or a built-in workload resource.
fn pod_spec(object: &Value) -> Option<&Value> {
    let path = match json::text(object, &["kind"]) {
        "Pod" => "/spec",
        "CronJob" => "/spec/jobTemplate/spec/template/spec",
        "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "Job" => "/spec/template/spec",
        _ => return None,
    };
    object.pointer(path)
}

/// A reference to a ServiceAccount that no manifest defines, with the Applications that need it.
struct MissingServiceAccount<'r> {
    file: &'r File,
    place: SourceRange,
    users: BTreeSet<&'r str>,
}

fn service_accounts(repository: &Repository<'_>, fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut known = BTreeSet::new();
    for application in &fleet.applications {
        for (key, ..) in application.objects().filter(|(key, ..)| key.kind == "ServiceAccount") {
            known.insert((application.cluster(), key.namespace, key.name));
        }
    }
    // Many Applications can render the same file, so group them into one finding.
    let mut missing: BTreeMap<(&str, u32, String), MissingServiceAccount<'_>> = BTreeMap::new();
    for application in &fleet.applications {
        for (key, object, source) in application.objects() {
            let name = pod_spec(object).map_or("", |spec| json::text(spec, &["serviceAccountName"]));
            if name.is_empty()
                || name == "default"
                || known.contains(&(application.cluster(), key.namespace, name.to_owned()))
            {
                continue;
            }
            let (file, place) = origin(repository, source, &format!("serviceAccountName: {name}"))
                .unwrap_or_else(|| (application.document.file, application.at_source(source, &["path"]).place()));
            let entry = missing.entry((&file.path, place.line, name.to_owned()));
            let entry = entry.or_insert_with(|| MissingServiceAccount { file, place, users: BTreeSet::new() });
            entry.users.insert(&application.name.name);
        }
    }
    for ((.., name), MissingServiceAccount { file, place, users }) in missing {
        let users = super::summarize_names(users);
        let message =
            format!("no manifest defines the ServiceAccount '{name}', so pods cannot start (Applications: {users})");
        let finding = Finding::new(&SERVICE_ACCOUNT, file, place, message);
        findings
            .push(finding.help(
                "add a ServiceAccount to the manifests, or delete this line to use the ServiceAccount `default`",
            ));
    }
}

/// Returns the first occurrence of `text` in the files that `source` was rendered from.
fn origin<'r>(repository: &'r Repository<'_>, source: &Source, text: &str) -> Option<(&'r File, SourceRange)> {
    let read = source.outcome.as_ref().ok()?.read.keys();
    let mut files = read.filter_map(|path| repository.file(path));
    let file = files.find(|file| file.text.contains(text))?;
    Some((file, file.find(text, 1)))
}

fn shared(fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut owners: BTreeMap<(&str, ResourceKey), (&Application<'_>, &Value)> = BTreeMap::new();
    for application in &fleet.applications {
        // Report one finding per conflicting Application.
        let mut others: BTreeMap<&str, (&Application<'_>, Vec<ResourceKey>, bool)> = BTreeMap::new();
        // The Jobs of a check's template get names of their own.
        let applied =
            application.objects().filter(|(_, it, _)| windlass_model::job_checks::template_name(it).is_none());
        for (key, object, _) in applied {
            let place = (application.cluster(), key.clone());
            let Some((owner, theirs)) = owners.get(&place).copied() else {
                owners.insert(place, (application, object));
                continue;
            };
            if std::ptr::eq(owner, application) {
                continue;
            }
            let other = others.entry(&owner.name.name).or_insert((owner, Vec::new(), false));
            other.1.push(key);
            let selector = |object: &Value| object.pointer("/spec/selector/matchLabels").cloned();
            other.2 |= selector(object) != selector(theirs);
        }
        for (owner, keys, selectors) in others.into_values() {
            let Some(first) = keys.first() else { continue };
            let more = if keys.len() > 1 { format!(" and {} more resources", keys.len() - 1) } else { String::new() };
            let mut message = format!("{} and {} both deploy {first}{more}", application.title(), owner.title());
            if selectors {
                message.push_str("; their selectors differ, and Kubernetes does not allow changing a selector");
            }
            let field: &[&str] =
                if application.spec.sources.is_empty() { &["spec", "source", "path"] } else { &["spec", "sources"] };
            let place = application.at(field).place();
            let finding = Finding::new(&SHARED, application.document.file, place, message);
            findings.push_for(
                application,
                finding.help("delete one of the Applications, or give it a different namespace or a `namePrefix`"),
            );
        }
    }
}

fn hosts(fleet: &Fleet<'_>, findings: &mut Findings) {
    let mut known: BTreeMap<(&str, String), (ResourceKey, &Application<'_>)> = BTreeMap::new();
    for application in &fleet.applications {
        for (key, object, source) in application.objects().filter(|(key, ..)| key.kind == "Ingress") {
            let rules = object.pointer("/spec/rules").and_then(Value::as_array).into_iter().flatten();
            for rule in rules {
                let paths = rule.pointer("/http/paths").and_then(Value::as_array).into_iter().flatten();
                for path in paths {
                    let address = format!("{}{}", json::text(rule, &["host"]), json::text(path, &["path"]));
                    let Some((other, owner)) = known.get(&(application.cluster(), address.clone())) else {
                        known.insert((application.cluster(), address), (key.clone(), application));
                        continue;
                    };
                    if *other == key {
                        continue;
                    }
                    let place = application.at_source(source, &["path"]).place();
                    let message = format!(
                        "{}: {key} claims {address}, as {other} of {} does",
                        application.title(),
                        owner.title()
                    );
                    findings.push_for(application, Finding::new(&HOST, application.document.file, place, message));
                }
            }
        }
    }
}

fn replicas(repository: &Repository<'_>, application: &Application<'_>, findings: &mut Findings) {
    let scaled: Vec<(&str, &str)> = application
        .objects()
        .filter(|(key, ..)| key.kind == "HorizontalPodAutoscaler")
        .filter_map(|(_, object, _)| object.pointer("/spec/scaleTargetRef"))
        .map(|target| (json::text(target, &["kind"]), json::text(target, &["name"])))
        .collect();
    for (key, object, source) in application.objects() {
        let Some(replicas) = object.pointer("/spec/replicas") else { continue };
        if !scaled.contains(&(&key.kind, &key.name)) || is_ignored(repository, application, &key) {
            continue;
        }
        let message = format!(
            "{}: {key} sets `replicas: {replicas}`, which conflicts with its HorizontalPodAutoscaler",
            application.title()
        );
        let place = application.at_source(source, &["path"]).place();
        let finding = Finding::new(&REPLICAS, application.document.file, place, message);
        let finding = finding.help(format!(
            "delete `replicas` from the manifests, or add to the Application `ignoreDifferences: [{{group: {}, kind: {}, \
             jsonPointers: [/spec/replicas]}}]` and `RespectIgnoreDifferences=true`",
            key.group, key.kind
        ));
        findings.push_for(application, finding);
    }
}

/// Returns whether the Application or `argocd-cm` ignores differences in the resource's `spec.replicas`.
fn is_ignored(repository: &Repository<'_>, application: &Application<'_>, key: &ResourceKey) -> bool {
    let own = application.spec.ignore_differences.iter().any(|entry| {
        let fits = entry.kind == key.kind || entry.kind == "*";
        let names = entry.name.is_empty() || entry.name == key.name;
        let pointer = entry.json_pointers.iter().any(|pointer| pointer == "/spec/replicas");
        fits && names && (pointer || entry.jq_path_expressions.iter().any(|path| path == ".spec.replicas"))
    });
    let setting = |name: String| {
        let maps = repository.of_kind("", "ConfigMap").filter(|map| map.name() == "argocd-cm");
        maps.into_iter().any(|map| map.text(&["data", &name]).contains("/spec/replicas"))
    };
    let prefix = "resource.customizations.ignoreDifferences.";
    own || setting(format!("{prefix}all")) || setting(format!("{prefix}{}_{}", key.group, key.kind))
}

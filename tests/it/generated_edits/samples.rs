//! Loads the objects whose fields are edited, and generates their edits.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::Result;
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_test_support::Edit;

use super::exceptions::as_applied;

/// The kinds that are taken from public charts. Copies of the others would disturb the cluster, or need their CRDs.
const CHART_KINDS: [&str; 14] = [
    "ConfigMap",
    "CronJob",
    "DaemonSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "NetworkPolicy",
    "PodDisruptionBudget",
    "Role",
    "RoleBinding",
    "Secret",
    "Service",
    "ServiceAccount",
    "StatefulSet",
];
/// The texts of manifests that are hooks, or of which a cluster accepts only one copy.
const UNSUITABLE: [&str; 4] = ["helm.sh/hook", "argocd.argoproj.io/", "\"nodePort\"", "service-account-token"];
/// The size of the largest manifest that is taken from a chart. Larger ones mostly contain configuration files.
const MANIFEST_BYTES_MAX: usize = 6_000;
/// The maps whose keys the user chooses, so that one key is as good as another.
const FREE_MAPS: [&str; 7] = ["annotations", "data", "labels", "matchLabels", "nodeSelector", "selector", "stringData"];

pub(super) fn of_cluster() -> Result<Vec<Edit>> {
    Ok(parse(include_str!("objects.yaml"))?.iter().flat_map(edits).collect())
}

pub(super) fn of_hub(git_url: &str) -> Result<Vec<Edit>> {
    let objects = parse(&include_str!("children.yaml").replace("GIT/", &format!("{git_url}/")))?;
    // Without its label, a Secret belongs to the cluster and not to the hub.
    let changes_route = |edit: &Edit| edit.before["kind"] == "Secret" && edit.pointer.starts_with("/metadata/labels");
    Ok(objects.iter().flat_map(edits).filter(|edit| !changes_route(edit)).collect())
}

/// Returns the edits of each field that occurs in Helm's output for the charts, in the smallest manifest that has it.
pub(super) fn of_charts(charts: &Path) -> Result<Vec<Edit>> {
    let mut manifests = Vec::new();
    for chart in fs::read_dir(charts)? {
        for file in fs::read_dir(chart?.path().join("expected")).into_iter().flatten() {
            // Some recorded outputs are not valid YAML.
            let objects = parse(&fs::read_to_string(file?.path())?).unwrap_or_default();
            manifests.extend(objects.into_iter().filter_map(as_sample));
        }
    }
    manifests.sort_by_cached_key(|manifest| (manifest.to_string().len(), manifest.to_string()));
    let (mut known, mut all) = (BTreeSet::new(), Vec::new());
    for manifest in manifests {
        let mut new = BTreeSet::from_iter(pointers(&manifest, "").iter().map(|it| field_name(&manifest, it)));
        new.retain(|field| known.insert(field.clone()));
        let candidates = if new.is_empty() { Vec::new() } else { edits(&manifest) };
        let mut seen = BTreeSet::new();
        all.extend(candidates.into_iter().filter(|edit| {
            let field = field_name(&manifest, &edit.pointer);
            new.contains(&field) && seen.insert((field, edit.kind))
        }));
    }
    Ok(all)
}

/// Returns the generated edits, except those that only an exception distinguishes from no edit.
fn edits(manifest: &Value) -> Vec<Edit> {
    let mut edits = windlass_test_support::edits(manifest);
    edits.retain(|edit| as_applied(&edit.before) != as_applied(&edit.after));
    edits
}

pub(super) fn parse(text: &str) -> Result<Vec<Value>> {
    let documents = yaml::values(text.as_bytes(), &yaml::Options::default())?;
    Ok(documents.into_iter().map(|document| document.value).filter(Value::is_object).collect())
}

/// Returns a chart's manifest without its name, and without the Pods that its copies would start.
fn as_sample(mut manifest: Value) -> Option<Value> {
    let (text, kind) = (manifest.to_string(), *CHART_KINDS.iter().find(|kind| manifest["kind"] == **kind)?);
    if text.len() > MANIFEST_BYTES_MAX || UNSUITABLE.iter().any(|it| text.contains(it)) {
        return None;
    }
    manifest.get_mut("metadata")?.as_object_mut()?.retain(|field, _| field != "name" && field != "namespace");
    let idle = match kind {
        "Deployment" => json!({"spec": {"replicas": 0, "paused": true}}),
        "StatefulSet" => json!({"spec": {"replicas": 0}}),
        "DaemonSet" => json!({"spec": {"template": {"spec": {"nodeSelector": {"node": "none"}}}}}),
        "CronJob" => json!({"spec": {"suspend": true}}),
        _ => json!({}),
    };
    json_patch::merge(&mut manifest, &idle);
    Some(manifest)
}

fn pointers(value: &Value, prefix: &str) -> Vec<String> {
    let fields = value.as_object().into_iter().flatten().map(|(name, it)| (name.replace('/', "~1"), it));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(at, it)| (at.to_string(), it));
    let below = fields.chain(items).flat_map(|(step, inner)| pointers(inner, &format!("{prefix}/{step}")));
    below.chain([prefix.to_owned()]).collect()
}

/// Returns a name that is the same for a field in all manifests, list items, Pod templates and containers.
fn field_name(manifest: &Value, pointer: &str) -> String {
    let steps = Vec::from_iter(pointer.split('/'));
    let general = steps.windows(2).map(|pair| match pair[1] {
        step if step.parse::<usize>().is_ok() || FREE_MAPS.contains(&pair[0]) => "*",
        "initContainers" => "containers",
        "livenessProbe" | "startupProbe" => "readinessProbe",
        step => step,
    });
    let path = Vec::from_iter(general).join("/");
    match path.rsplit_once("template/") {
        Some((_, of_pod)) => format!("Pod {of_pod}"),
        None if path.starts_with("metadata") => path,
        None => format!("{} {path}", manifest["kind"]),
    }
}

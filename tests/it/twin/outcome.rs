//! The result of a round in one product, and its differences from the other product's.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{
    installation::{CommandResult, REFRESH_ANNOTATION},
    manifests::{HOOK, RESOURCES, get_field, locate},
    recorder::Recording,
};

/// The prefixes of the labels and annotations in which a product or a Kubernetes controller keeps its own records.
const BOOKKEEPING: [&str; 6] = [
    "windlass.io/",
    "argocd.argoproj.io/tracking-id",
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "batch.kubernetes.io/controller-uid",
    "controller-uid",
];

/// The fields of a `spec` whose values differ between any two namespaces.
const UNIQUE_FIELDS: [&str; 4] = ["clusterIP", "clusterIPs", "volumeName", "storageClassName"];

/// The state of one twin.
#[derive(Clone, Default)]
pub(super) struct Outcome {
    /// The Application, or `null`.
    pub(super) application: Value,
    pub(super) command: CommandResult,
    recording: Recording,
    /// The compared parts of the existing resources, by name.
    objects: BTreeMap<&'static str, Value>,
    /// How often each resource was created in this round.
    creations: BTreeMap<&'static str, usize>,
}

/// A part of an outcome that is compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Aspect {
    ApplicationExists,
    SyncStatus,
    Health,
    /// The phase of the last operation.
    Operation,
    ExitCode,
    Exists(&'static str),
    /// How often a resource was created in this round. For a Job or a hook, that is how often it ran.
    Creations(&'static str),
    Field(&'static str, Vec<String>),
    /// The order of the items that both products have in a list.
    Order(&'static str, Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) aspect: Aspect,
    pub(super) argo_cd: Value,
    pub(super) windlass: Value,
}

impl Aspect {
    pub(super) const fn resource(&self) -> Option<&'static str> {
        match self {
            Self::Exists(name) | Self::Creations(name) | Self::Field(name, _) | Self::Order(name, _) => Some(name),
            Self::ApplicationExists | Self::SyncStatus | Self::Health | Self::Operation | Self::ExitCode => None,
        }
    }
}

impl Outcome {
    /// Creates the outcome of the round that follows `previous`.
    pub(super) fn new(application: Value, recording: Recording, command: CommandResult, previous: &Self) -> Self {
        let (mut objects, mut creations) = (BTreeMap::new(), BTreeMap::new());
        for name in RESOURCES.keys() {
            let count = |recording: &Recording| recording.get(name).map_or(0, |resource| resource.uids.len());
            creations.insert(name.as_str(), count(&recording) - count(&previous.recording));
            if let Some(resource) = recording.get(name).filter(|resource| !resource.object.is_null()) {
                objects.insert(name.as_str(), comparable(&resource.object));
            }
        }
        Self { application, command, recording, objects, creations }
    }

    pub(super) fn sync_status(&self) -> &Value {
        &self.application["status"]["sync"]["status"]
    }

    pub(super) fn health(&self) -> &Value {
        &self.application["status"]["health"]["status"]
    }

    pub(super) fn operation(&self) -> &Value {
        &self.application["status"]["operationState"]
    }

    pub(super) fn has_recreated(&self, resource: &str) -> bool {
        self.has_created(resource) && self.recording[resource].uids.len() > 1
    }

    pub(super) fn has_created(&self, resource: &str) -> bool {
        self.creations[resource] > 0
    }

    /// Returns whether the Job `resource` exists and has a condition such as `Complete`.
    pub(super) fn has_job_condition(&self, resource: &str, kind: &str) -> bool {
        let conditions = self.recording.get(resource).and_then(|job| job.object["status"]["conditions"].as_array());
        conditions.into_iter().flatten().any(|condition| condition["type"] == kind && condition["status"] == "True")
    }

    /// Returns whether a resource was created, changed or deleted after the previous round.
    pub(super) fn has_written_since(&self, previous: &Self) -> bool {
        self.objects != previous.objects || self.creations.values().any(|count| *count > 0)
    }

    /// Returns the live value of `RESOURCE` or `RESOURCE.FIELD`, or `null`.
    pub(super) fn field(&self, target: &str) -> &Value {
        let (resource, path) = locate(target);
        get_field(self.objects.get(resource).unwrap_or(&Value::Null), path)
    }

    /// Returns the names of the resources that are OutOfSync.
    pub(super) fn out_of_sync(&self) -> BTreeSet<&str> {
        let resources = self.application["status"]["resources"].as_array().into_iter().flatten();
        resources
            .filter(|resource| resource["status"] == "OutOfSync")
            .filter_map(|resource| resource["name"].as_str())
            .collect()
    }

    /// Checks that the product has compared `revision`, and that neither it nor Kubernetes has work in progress.
    pub(super) fn check_idle(&self, revision: &str) -> Result<()> {
        for resource in self.recording.values() {
            ensure!(has_settled(&resource.object), "this object is still changing: {}", resource.object);
        }
        let (application, phase) = (&self.application, &self.operation()["phase"]);
        if application.is_null() {
            return Ok(());
        }
        ensure!(application["metadata"]["deletionTimestamp"].is_null(), "the Application is being deleted");
        ensure!(application["metadata"]["annotations"][REFRESH_ANNOTATION].is_null(), "a refresh is pending");
        ensure!(application["status"]["sync"]["revision"] == revision, "the newest commit has not been compared");
        let is_syncing = application["operation"].is_object() || phase == "Running" || phase == "Terminating";
        let awaits_termination = phase == "Running" && is_endless_job(self.field(HOOK));
        ensure!(!is_syncing || awaits_termination, "a sync is running");
        Ok(())
    }

    /// Returns the differences between this outcome, as Argo CD's, and `other`, as that of Windlass.
    pub(super) fn differences(&self, other: &Self) -> Vec<Difference> {
        let mut found = Vec::new();
        let mut compare = |aspect: Aspect, read: &dyn Fn(&Self) -> Value| {
            found.push(Difference { aspect, argo_cd: read(self), windlass: read(other) });
        };
        compare(Aspect::ApplicationExists, &|outcome| json!(outcome.application.is_object()));
        compare(Aspect::SyncStatus, &|outcome| outcome.sync_status().clone());
        compare(Aspect::Health, &|outcome| outcome.health().clone());
        compare(Aspect::Operation, &|outcome| outcome.operation()["phase"].clone());
        compare(Aspect::ExitCode, &|outcome| json!(outcome.command.exit_code));
        for name in RESOURCES.keys().map(String::as_str) {
            compare(Aspect::Exists(name), &|outcome| json!(outcome.objects.contains_key(name)));
            compare(Aspect::Creations(name), &|outcome| json!(outcome.creations.get(name)));
        }
        for (name, object) in &self.objects {
            if let Some(other) = other.objects.get(name) {
                compare_fields(name, &[], [object, other], &mut found);
            }
        }
        found.retain(|difference| difference.argo_cd != difference.windlass);
        found
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operation, conditions) = (self.operation(), &self.application["status"]["conditions"]);
        write!(formatter, "{} {:?}, {}, ", self.sync_status(), self.out_of_sync(), self.health())?;
        write!(formatter, "operation {} {}, conditions {conditions}", operation["phase"], operation["message"])?;
        if self.command.exit_code.is_some_and(|code| code != 0) {
            self.command.output.lines().try_for_each(|line| write!(formatter, "\n    | {line}"))?;
        }
        Ok(())
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {} in Argo CD, {} in Windlass", self.aspect, self.argo_cd, self.windlass)
    }
}

/// Returns whether an object is a Job that the simulated node never completes.
fn is_endless_job(object: &Value) -> bool {
    object["spec"]["template"]["spec"]["containers"][0]["image"] == "job:slow"
}

/// Returns whether Kubernetes' controllers have finished their work on an object.
fn has_settled(object: &Value) -> bool {
    let (metadata, status) = (&object["metadata"], &object["status"]);
    let is_done = match object["kind"].as_str() {
        Some("Deployment") => {
            let counts = ["replicas", "updatedReplicas", "availableReplicas"];
            status["observedGeneration"] == metadata["generation"]
                && counts.iter().all(|count| object["spec"]["replicas"] == status[count].as_u64().unwrap_or(0))
        }
        Some("Job") => status["conditions"].is_array() || is_endless_job(object),
        Some("PersistentVolumeClaim") => status["phase"] == "Bound",
        _ => true,
    };
    is_done && metadata["deletionTimestamp"].is_null()
}

/// Returns the parts of an object that must be equal in both products.
fn comparable(live: &Value) -> Value {
    let (mut object, metadata) = (live.clone(), &live["metadata"]);
    object["metadata"] = json!({"labels": metadata["labels"], "annotations": metadata["annotations"]});
    let mut remove = |pointer: &str, prefixes: &[&str]| {
        if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
            fields.retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
        }
    };
    remove("", &["apiVersion", "kind", "status"]);
    remove("/spec", &UNIQUE_FIELDS);
    for pointer in
        ["/metadata/labels", "/metadata/annotations", "/spec/selector/matchLabels", "/spec/template/metadata/labels"]
    {
        remove(pointer, &BOOKKEEPING);
    }
    object
}

/// Returns the keys of a map, or the names in a list of named items. An absent value equals an empty map.
fn child_keys(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Object(fields) => Some(fields.keys().map(String::as_str).collect()),
        Value::Array(items) => items.iter().map(|item| item["name"].as_str()).collect(),
        _ => None,
    }
}

fn compare_fields(resource: &'static str, path: &[String], values: [&Value; 2], found: &mut Vec<Difference>) {
    if values[0] == values[1] {
        return;
    }
    let lacks_item = values[0]["name"].is_null() != values[1]["name"].is_null();
    let ([Some(left), Some(right)], false) = (values.map(child_keys), lacks_item) else {
        let [argo_cd, windlass] = values.map(Value::clone);
        found.push(Difference { aspect: Aspect::Field(resource, path.to_vec()), argo_cd, windlass });
        return;
    };
    if values[0].is_array() {
        let [argo_cd, windlass] = [&left, &right]
            .map(|keys| keys.iter().copied().filter(|key| left.contains(key) && right.contains(key)).collect());
        found.push(Difference { aspect: Aspect::Order(resource, path.to_vec()), argo_cd, windlass });
    }
    for key in left.into_iter().chain(right).collect::<BTreeSet<_>>() {
        let key = [key.to_owned()];
        compare_fields(resource, &[path, &key].concat(), values.map(|value| get_field(value, &key)), found);
    }
}

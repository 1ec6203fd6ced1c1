//! Operations that people ask for by writing `operation` into an Application, their end by `status.operationState.phase:
//! Terminating` (as Argo CD's own server writes it), and refreshes by annotation.

use std::sync::Arc;

use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;
use windlass_protocol::{
    application_status::ApplicationStatus,
    ids::{NamespacedName, OperationId},
    json,
    manifest::ResourceKey,
    message::{BundleRef, Operation, RetryPolicy},
    resource::{APPLY_ONLY_OPTION, ApplicationOperation, Kind, REFRESH_ANNOTATION, parse},
    retry::OperationRetry,
    sources,
    status::OperationPhase,
};

use super::applications::retry;
use crate::state::{ObjectRecord, State};

/// A phase that people ask for.
const TERMINATING: &str = "\"phase\":\"Terminating\"";

/// What is asked of an Application.
#[derive(Clone, Debug)]
pub enum Asked {
    Operation {
        application: NamespacedName,
        record: Arc<ObjectRecord>,
        /// The request, or what is wrong with it.
        operation: Result<Box<ApplicationOperation>, String>,
    },
    /// The end of the operation that runs.
    Terminate { application: NamespacedName, record: Arc<ObjectRecord> },
    /// A fresh comparison.
    Refresh {
        application: NamespacedName,
        record: Arc<ObjectRecord>,
        /// Forget cached discovery too.
        hard: bool,
    },
}

/// Everything that is asked for and not yet begun.
#[must_use]
pub fn asked(state: &State) -> Vec<Asked> {
    let applications = state.objects(Kind::Application, None).filter(|(_, record)| may_ask(record));
    applications.flat_map(|(key, record)| asked_of(state, &key.name, record)).collect()
}

/// Whether something may be asked of an Application: a look at the text, which spares parsing 100,000 objects.
#[must_use]
pub fn may_ask(record: &ObjectRecord) -> bool {
    !record.deleting && (asks_operation(record) || asks_refresh(record) || record.body.contains(TERMINATING))
}

/// Whether an object asks for an operation. The one that has run stands in its status under the same name.
fn asks_operation(record: &ObjectRecord) -> bool {
    #[derive(Deserialize)]
    struct Asking {
        operation: Option<IgnoredAny>,
    }
    record.body.contains("\"operation\":{")
        && serde_json::from_str::<Asking>(&record.body).is_ok_and(|asking| asking.operation.is_some())
}

/// Whether somebody asks an Application that syncs by itself to go back: what is newest now, is what they go back from. Nothing of it is
/// to run on the way.
#[must_use]
pub fn asks_to_go_back(record: &ObjectRecord) -> bool {
    if !asks_operation(record) {
        return false;
    }
    let value = record.value();
    let sync = |field: &str| json::at(&value, &["operation", "sync", field]);
    let own = sources::of_application(&value);
    let revisions = sync("revisions").and_then(|list| Vec::<String>::deserialize(list).ok()).unwrap_or_default();
    let asked = sources::asked(own.len(), json::text(&value, &["operation", "sync", "revision"]), &revisions);
    let is_other =
        |(asked, source): (&str, &Value)| !asked.is_empty() && asked != json::text(source, &["targetRevision"]);
    // What ran before may have had another number of sources.
    let names_other = asked.map_or(true, |asked| asked.into_iter().zip(own).any(is_other));
    let is_part = sync("resources").and_then(Value::as_array).is_some_and(|resources| !resources.is_empty());
    let is_dry = sync("dryRun") == Some(&Value::Bool(true));
    syncs_itself(&value) && !is_part && !is_dry && names_other
}

/// Whether an Application says that it syncs by itself.
pub(crate) fn syncs_itself(application: &Value) -> bool {
    let automated = json::at(application, &["spec", "syncPolicy", "automated"]).filter(|it| it.is_object());
    automated.is_some_and(|automated| automated.get("enabled") != Some(&Value::Bool(false)))
}

/// Whether an object has the annotation that asks for a fresh comparison. Who set it once, is named in `managedFields` for longer.
#[must_use]
pub fn asks_refresh(record: &ObjectRecord) -> bool {
    record.body.contains(REFRESH_ANNOTATION)
        && !json::text(&record.value(), &["metadata", "annotations", REFRESH_ANNOTATION]).is_empty()
}

/// What is asked of one Application and not yet begun.
#[must_use]
pub fn asked_of(state: &State, application: &NamespacedName, record: &Arc<ObjectRecord>) -> Vec<Asked> {
    let mut found = Vec::new();
    let value = record.value();
    if let Some(operation) = value.get("operation").filter(|operation| operation.is_object()) {
        let parsed = parse::<ApplicationOperation>("operation", operation);
        let operation = parsed.map(|parsed| Box::new(parsed.value)).map_err(|error| error.to_string());
        found.push(Asked::Operation { application: application.clone(), record: Arc::clone(record), operation });
    }
    let terminating = ApplicationStatus::of(&value).operation_state().phase() == Some(OperationPhase::Terminating);
    // Once the agent is told, the phase stands until it answers.
    let told = || state.assignment(application).is_none_or(|it| it.operation.as_ref().is_some_and(|it| it.terminate));
    if terminating && !told() {
        found.push(Asked::Terminate { application: application.clone(), record: Arc::clone(record) });
    }
    let refresh = json::text(&value, &["metadata", "annotations", REFRESH_ANNOTATION]);
    if !refresh.is_empty() {
        let hard = refresh == "hard";
        found.push(Asked::Refresh { application: application.clone(), record: Arc::clone(record), hard });
    }
    found
}

/// The order to end what runs.
#[must_use]
pub fn termination() -> Operation {
    Operation { terminate: true, ..operation(&ApplicationOperation::default(), None) }
}

/// The numbered operation for a request; `bundle` if it asks for another revision than the target.
#[must_use]
pub fn operation(asked: &ApplicationOperation, bundle: Option<BundleRef>) -> Operation {
    let sync = asked.sync.clone().unwrap_or_default();
    let force = sync.sync_strategy.as_ref().is_some_and(|strategy| {
        ["apply", "hook"].iter().any(|kind| json::at(strategy, &[kind, "force"]).is_some_and(|force| force == true))
    });
    let has = |kind: &str| sync.sync_strategy.as_ref().is_some_and(|strategy| json::at(strategy, &[kind]).is_some());
    let applies_only = has("apply") && !has("hook");
    let resources = sync.resources.into_iter().map(|resource| ResourceKey {
        group: resource.group,
        kind: resource.kind,
        namespace: resource.namespace,
        name: resource.name,
    });
    let mut sync_options = sync.sync_options;
    sync_options.extend(applies_only.then(|| APPLY_ONLY_OPTION.to_owned()));
    // As Argo CD: what a person asks for is tried once, unless somebody said otherwise.
    let once = RetryPolicy { limit: 0, ..RetryPolicy::default() };
    let policy = asked.retry.as_ref().map_or(once, |strategy| retry(Some(strategy)));
    let refresh = asked.retry.as_ref().is_some_and(|strategy| strategy.refresh);
    sync_options.push(OperationRetry { policy, refresh }.to_option());
    Operation {
        id: OperationId::ZERO,
        bundle,
        prune: sync.prune,
        dry_run: sync.dry_run,
        force,
        resources: resources.collect(),
        sync_options,
        terminate: false,
        initiated_by: asked.initiated_by.clone().unwrap_or_default().username,
    }
}

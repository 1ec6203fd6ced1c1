//! Answers a chart's `lookup` within the limits of its project.
//!
//! A tenant can write any template, so every rule is checked here. A refusal is an error and never an empty answer, for which a
//! chart would generate a new password.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_engine::tracking;
use windlass_formats::json;
use windlass_model::{
    helm_release::{CarriedChart, Query},
    ids::Digest,
    manifest::{self, ResourceKey},
    secret_references::{self, ALLOW_ANNOTATION},
};
use windlass_protocol::rules::SyncIdentity;

use crate::{
    cluster::{ClusterError, Freshness, Target},
    executor::secret_references::SourceReader,
};

/// The time allowed for one request. Other bundles wait meanwhile.
const READ_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum number of distinct lookups of one chart. The agent polls them.
const QUERIES_MAX: usize = 256;

/// The reason why a lookup has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LookupError {
    #[error("the API server did not answer")]
    Unavailable,
    #[error("the Secret {0} is not the Application's own: add the project {1} to its annotation {ALLOW_ANNOTATION}")]
    NotAllowed(String, String),
    #[error("the chart has more than {QUERIES_MAX} different lookups")]
    TooMany,
    /// The project or the API server refuses the read. Contains their message.
    #[error("{0}")]
    Refused(String),
}

/// The cluster as one chart may read it. It reads each object once.
#[derive(Debug)]
pub(super) struct Lookups {
    reader: SourceReader,
    chart: Arc<CarriedChart>,
    /// The objects as they were read, before the rules for Secrets.
    pub(super) live: BTreeMap<Query, Value>,
}

impl Lookups {
    pub(super) const fn new(reader: SourceReader, chart: Arc<CarriedChart>) -> Self {
        Self { reader, chart, live: BTreeMap::new() }
    }

    /// Returns the current answer to a query.
    pub(super) async fn answer(&mut self, query: &Query) -> Result<Value, LookupError> {
        match self.permitted(query).await {
            Err(LookupError::NotAllowed(..) | LookupError::Refused(_)) if query.is_optional => Ok(json!({})),
            result => result,
        }
    }

    async fn permitted(&mut self, query: &Query) -> Result<Value, LookupError> {
        if query.is_for_secrets() {
            self.reader.check_namespace(&query.namespace).map_err(|it| LookupError::Refused(it.to_string()))?;
        }
        let answer = match self.live.get(query) {
            Some(known) => known.clone(),
            None if self.live.len() >= QUERIES_MAX => return Err(LookupError::TooMany),
            None => Self::read(&self.reader, query).await?,
        };
        let project = &self.reader.context.project;
        let mut secrets = objects(&answer).iter().filter(|_| query.is_for_secrets());
        if let Some(foreign) = secrets.find(|it| !self.is_own(it) && !secret_references::allows(it, project)) {
            return Err(LookupError::NotAllowed(manifest::name(foreign).to_owned(), project.clone()));
        }
        self.live.insert(query.clone(), answer.clone());
        Ok(answer)
    }

    /// Returns whether the Application tracks an object.
    pub(super) fn is_tracked(&self, object: &Value) -> bool {
        tracking::tracked_by(object) == Some(self.reader.context.tracking_name.as_str())
    }

    /// Returns whether a Secret belongs to the Application, or will after the next sync.
    fn is_own(&self, secret: &Value) -> bool {
        let of_helm = |field: &str| manifest::annotation(secret, &format!("meta.helm.sh/{field}"));
        let is_declared = |key: &ResourceKey| {
            let namespace = if key.namespace.is_empty() { &self.reader.context.namespace } else { &key.namespace };
            ResourceKey { namespace: namespace.clone(), ..key.clone() } == ResourceKey::of(secret)
        };
        self.is_tracked(secret)
            || self.chart.preview.iter().any(is_declared)
            || (of_helm("release-name"), of_helm("release-namespace"))
                == (Some(self.chart.release.as_str()), Some(self.chart.namespace.as_str()))
    }

    /// Reads an object or a list that the project permits. A missing object is an empty map, as in Helm.
    pub(super) async fn read(reader: &SourceReader, query: &Query) -> Result<Value, LookupError> {
        Self::select(reader, query, "").await
    }

    /// Does the same as [`Self::read`], with a label selector for a list.
    pub(super) async fn select(reader: &SourceReader, query: &Query, selector: &str) -> Result<Value, LookupError> {
        let refused = |reason: &dyn std::fmt::Display| LookupError::Refused(reason.to_string());
        let port = match &reader.context.identity {
            None => Arc::clone(&reader.port),
            Some(SyncIdentity::User(user)) => reader.port.acting_as(user),
            Some(SyncIdentity::Nobody(reason)) => return Err(refused(reason)),
        };
        // The names become part of a URL.
        let is_segment = |text: &str| !matches!(text, "." | "..") && !text.contains(['/', '%', '?', '#']);
        if !is_segment(&query.name) || !is_segment(&query.namespace) {
            return Err(refused(&"the name or the namespace is invalid"));
        }
        let (group, version) = query.api_version.split_once('/').unwrap_or(("", &query.api_version));
        let discovery = reader.port.discovery(Freshness::Cached).await.map_err(|_| LookupError::Unavailable)?;
        let resource = discovery.find(group, &query.kind, Some(version)).map_err(|error| refused(&error))?.clone();
        let namespace = if resource.namespaced { query.namespace.clone() } else { String::new() };
        let key = |namespace: &str, name: &str| ResourceKey {
            group: group.to_owned(),
            kind: query.kind.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        // A list in all namespaces needs a project that permits each of them.
        let scope = if resource.namespaced && namespace.is_empty() { "*" } else { &namespace };
        reader.permitted.check_key(&key(scope, &query.name)).map_err(|denied| refused(&denied))?;
        let read = async {
            if !query.name.is_empty() {
                let target = Target { resource, namespace, name: query.name.clone() };
                return Ok(port.get_whole(&target).await?.map_or_else(|| json!({}), trimmed));
            }
            let items: Vec<Value> =
                port.list(&resource, &namespace, selector).await?.into_iter().map(trimmed).collect();
            Ok::<Value, ClusterError>(
                json!({"apiVersion": query.api_version, "kind": format!("{}List", query.kind), "items": items}),
            )
        };
        let answer = match timeout(READ_DEADLINE, read).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) if error.code() == 403 => return Err(refused(&error)),
            // The error about an unreadable response can quote that response.
            Ok(Err(_)) | Err(_) => return Err(LookupError::Unavailable),
        };
        for object in objects(&answer) {
            reader
                .permitted
                .check_key(&key(manifest::namespace(object), manifest::name(object)))
                .map_err(|it| refused(&it))?;
        }
        Ok(answer)
    }
}

/// Returns the objects in an answer.
pub(super) fn objects(answer: &Value) -> &[Value] {
    match answer.get("items").and_then(Value::as_array) {
        _ if answer.get("metadata").is_some() => std::slice::from_ref(answer),
        Some(items) => items,
        None => &[],
    }
}

/// Removes the largest fields that no chart reads, because answers are stored.
fn trimmed(mut object: Value) -> Value {
    json::remove(&mut object, &["metadata", "managedFields"]);
    json::remove(&mut object, &["metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"]);
    object
}

/// Returns the digest of an answer without the fields that change all the time.
pub(super) fn content_digest(answer: &Value) -> Digest {
    let content = |object: &Value| {
        let mut object = object.clone();
        json::remove(&mut object, &["metadata", "resourceVersion"]);
        json::remove(&mut object, &["status"]);
        object
    };
    Digest::of(objects(answer).iter().map(content).collect::<Value>().to_string().as_bytes())
}

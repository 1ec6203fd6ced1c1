//! Parses the JSON fields that metrics need, and caches them with the object.

use std::{
    fmt,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use serde::{
    Deserialize, Deserializer as _,
    de::{IgnoredAny, MapAccess, Visitor},
};
use serde_json::json;
use windlass_decide::status::application_cache;
use windlass_formats::time::Millis;
use windlass_hub_core::ObjectRecord;
use windlass_model::{
    application::{is_skipped, project_or_default},
    repository_url::RepositoryUrl,
    resource::SKIP_RECONCILE_ANNOTATION,
};

/// The fields of an Application.
#[derive(Debug, Default)]
pub(crate) struct ApplicationFields {
    pub(crate) project: Box<str>,
    pub(crate) repo: Box<str>,
    pub(crate) destination: Destination,
    pub(crate) is_automated: bool,
    pub(crate) has_operation: bool,
    pub(crate) is_skipped: bool,
    /// Parsed on first use, because most Applications never need it.
    reconciled_at: OnceLock<Millis>,
    conditions: OnceLock<Vec<String>>,
    /// The resource version at which the Application had no computed condition, or 0.
    unconditional_revision: AtomicU64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Destination {
    pub(crate) server: Box<str>,
    pub(crate) name: Box<str>,
    pub(crate) namespace: Box<str>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    project: String,
    source: Option<Source>,
    sources: Option<Vec<Source>>,
    destination: Destination,
    sync_policy: Option<SyncPolicy>,
}

#[derive(Deserialize)]
struct Source {
    #[serde(default, rename = "repoURL")]
    url: String,
}

#[derive(Deserialize)]
struct SyncPolicy {
    automated: Option<Automated>,
}

#[derive(Deserialize)]
struct Automated {
    enabled: Option<bool>,
}

/// The part of an object's metadata that tells when it was created.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Creation {
    creation_timestamp: String,
}

impl Creation {
    pub(crate) fn time(&self) -> Millis {
        Millis::parse_rfc3339(&self.creation_timestamp).unwrap_or_default()
    }
}

/// Parses an object into `T`. Stored objects were validated, so the default is used only for a corrupt one.
pub(crate) fn parse<T: Default + for<'de> Deserialize<'de>>(record: &ObjectRecord) -> T {
    record.body.parse().unwrap_or_default()
}

impl ApplicationFields {
    pub(crate) fn of(record: &ObjectRecord) -> Option<&Self> {
        application_cache::metric_fields(record, || {
            let mut fields = Self { project: project_or_default("").into(), ..Self::default() };
            // This reports an error for the text after `spec`, which the visitor leaves unread.
            let _ = record.body.deserializer().deserialize_map(UpToSpec(&mut fields));
            fields
        })
    }

    /// Returns `status.reconciledAt`, or else the creation time.
    pub(crate) fn reconciled_at(&self, record: &ObjectRecord) -> Millis {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Times {
            metadata: Creation,
            status: Status,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Status {
            reconciled_at: String,
        }
        *self.reconciled_at.get_or_init(|| {
            let Times { metadata, status } = parse(record);
            Millis::parse_rfc3339(&status.reconciled_at).unwrap_or_else(|| metadata.time())
        })
    }

    /// Returns whether the Application was found to have no computed condition at its current resource version.
    pub(crate) fn is_unconditional(&self, record: &ObjectRecord) -> bool {
        record.revision.0 > 0 && self.unconditional_revision.load(Ordering::Relaxed) == record.revision.0
    }

    pub(crate) fn mark_unconditional(&self, record: &ObjectRecord) {
        self.unconditional_revision.store(record.revision.0, Ordering::Relaxed);
    }

    /// Returns the types of the stored conditions.
    pub(crate) fn conditions(&self, record: &ObjectRecord) -> &[String] {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Object {
            status: Status,
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Status {
            conditions: Vec<Condition>,
        }
        #[derive(Deserialize)]
        struct Condition {
            #[serde(default, rename = "type")]
            kind: String,
        }
        self.conditions
            .get_or_init(|| parse::<Object>(record).status.conditions.into_iter().map(|it| it.kind).collect())
    }

    fn read_spec(&mut self, spec: Spec) {
        let source = spec.sources.into_iter().flatten().next().or(spec.source);
        self.project = project_or_default(&spec.project).into();
        self.repo = source.map(|source| RepositoryUrl::new(&source.url).metric_label()).unwrap_or_default().into();
        self.destination = spec.destination;
        let automated = spec.sync_policy.and_then(|policy| policy.automated);
        self.is_automated = automated.is_some_and(|automated| automated.enabled != Some(false));
    }
}

/// A visitor that stops after `spec`. The keys of a stored object are sorted, so that skips `status`, which is the largest part.
struct UpToSpec<'a>(&'a mut ApplicationFields);

impl<'de> Visitor<'de> for UpToSpec<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an Application")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<&str>()? {
            match key {
                "metadata" => {
                    let skip = map.next_value::<Metadata>()?.annotations.and_then(|annotations| annotations.skip);
                    let object =
                        |value: String| json!({"metadata": {"annotations": {SKIP_RECONCILE_ANNOTATION: value}}});
                    self.0.is_skipped = skip.is_some_and(|value| is_skipped(&object(value)));
                }
                "operation" => self.0.has_operation = map.next_value::<Option<IgnoredAny>>()?.is_some(),
                "spec" => return map.next_value().map(|spec| self.0.read_spec(spec)),
                _ => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct Metadata {
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "argocd.argoproj.io/skip-reconcile")]
    skip: Option<String>,
}

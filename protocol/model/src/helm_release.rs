//! The chart that a bundle carries for `HelmLifecycle=true`, and the messages with which an agent renders it.
//!
//! The other manifests of the chart in that bundle are a preview, which the agent replaces.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::json;

use crate::{
    ids::Digest,
    manifest::{self, ResourceKey},
};

/// The name of the sync option.
pub const LIFECYCLE_OPTION: &str = "HelmLifecycle";
/// The key of `argocd-cm` that makes the option the default.
pub const LIFECYCLE_SETTING: &str = "windlass.helmLifecycle";
/// The annotation of the Secret that carries a chart. That Secret is never applied.
pub const CHART_ANNOTATION: &str = "windlass.io/chart";

/// The choice between Helm's behaviour and Argo CD's mapping of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HelmLifecycle {
    #[default]
    Off,
    /// The hub's default applies to the sources that support it.
    Default,
    /// The Application has the option.
    Required,
}

impl HelmLifecycle {
    /// Reads the sync options of an Application. `is_default` is the value of [`LIFECYCLE_SETTING`].
    #[must_use]
    pub fn of(options: &[String], is_default: bool) -> Self {
        let mut entries = options.iter().filter_map(|option| option.split_once('='));
        match entries.rfind(|(name, _)| name.trim() == LIFECYCLE_OPTION).map(|(_, value)| value.trim()) {
            Some("true") => Self::Required,
            None if is_default => Self::Default,
            Some(_) | None => Self::Off,
        }
    }
}

/// A chart in a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CarriedChart {
    pub release: String,
    pub namespace: String,
    /// The digest of the chart and its values, which is the same on every hub. Another one starts a revision.
    pub id: Digest,
    /// The keys of the preview's manifests, as rendered.
    pub preview: Vec<ResourceKey>,
    /// `None` if the cluster cannot change the manifests, so that only Helm's rules for hooks apply.
    pub inputs: Option<ChartInputs>,
    /// The fields in which the preview is known to be inexact, and the first object that it has looked up. Only a plan has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cluster_fields: Vec<String>,
}

/// Everything that renders a chart, other than the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChartInputs {
    /// The chart's files, its values and its options, in a format of the renderer.
    pub archive: String,
    /// The seed and the time of the preview. A release that has run without the option keeps them.
    pub seed: Digest,
    pub now_millis: i64,
}

impl std::fmt::Debug for ChartInputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChartInputs").finish_non_exhaustive()
    }
}

impl CarriedChart {
    /// Returns the manifest that carries the chart. It is a Secret, because values often are.
    #[must_use]
    pub fn to_manifest(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {
                "name": format!("windlass-chart.{}", self.release),
                "annotations": {CHART_ANNOTATION: "true", "argocd.argoproj.io/hook": "Skip"},
            },
            "stringData": {"chart": serde_json::to_string(self).unwrap_or_default()},
        })
    }

    /// Reads the result of [`Self::to_manifest`].
    #[must_use]
    pub fn of(manifest: &Value) -> Option<Self> {
        serde_json::from_str(json::text(manifest, &["stringData", "chart"])).ok()
    }
}

/// Returns whether a manifest carries a chart.
#[must_use]
pub fn is_carrier(manifest: &Value) -> bool {
    manifest::annotation(manifest, CHART_ANNOTATION).is_some()
}

/// Returns whether Argo CD's mapping runs a Helm hook at other times than Helm does.
#[must_use]
pub fn needs_lifecycle(hook: &Value) -> bool {
    let has = |event: &str| {
        ["pre", "post"].iter().any(|time| manifest::annotation_has(hook, "helm.sh/hook", &format!("{time}-{event}")))
    };
    manifest::annotation(hook, "argocd.argoproj.io/hook").is_none()
        && (has("install") != has("upgrade") || has("rollback"))
}

/// The arguments of `lookup`. Without a name, it lists objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Query {
    pub api_version: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Whether the renderer only looks for a generated value to keep. A Secret that may not be read then counts as missing.
    pub is_optional: bool,
}

impl Query {
    /// Returns the query for an API version, a kind, a namespace and a name.
    #[must_use]
    pub fn new(arguments: [&str; 4]) -> Self {
        let [api_version, kind, namespace, name] = arguments.map(str::to_owned);
        Self { api_version, kind, namespace, name, is_optional: false }
    }

    #[must_use]
    pub fn is_for_secrets(&self) -> bool {
        self.api_version == "v1" && self.kind == "Secret"
    }
}

impl std::fmt::Display for Query {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        let name = if self.name.is_empty() { "*" } else { &self.name };
        write!(f, "{} {}{slash}{name}", self.kind, self.namespace)
    }
}

/// The request to render one revision of a release.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReleaseRequest {
    pub inputs: ChartInputs,
    pub revision: u32,
    pub is_upgrade: bool,
    /// Whether the time in `inputs` is that of the revision, and not the preview's.
    pub is_time_real: bool,
    /// The time for which generated certificates must be valid.
    pub certificate_millis: i64,
    /// The cluster's API versions and kinds, as `.Capabilities` has them.
    pub api_versions: Vec<String>,
    /// The random values that fields outside Secrets keep, by field.
    pub pins: BTreeMap<String, String>,
    /// The field `release` of Helm's own record, when that release is taken over.
    pub helm_record: Option<String>,
    /// Whether `fail` and `required` accept everything, for a result that is only compared.
    pub skips_failures: bool,
}

impl std::fmt::Debug for ReleaseRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReleaseRequest").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// The result of a [`ReleaseRequest`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct RenderedRelease {
    pub manifests: Vec<Value>,
    /// The pins that the chart has used.
    pub pins: BTreeMap<String, String>,
    /// Whether Helm's record has the same resources, apart from the values of Secrets.
    pub is_same_as_helm: bool,
    /// Whether the result changes with the time, because Secrets have certificates.
    pub has_certificates: bool,
    /// The Secrets with a certificate in the last third of its validity, each with the end of that validity.
    pub expiring: BTreeMap<String, i64>,
}

impl std::fmt::Debug for RenderedRelease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RenderedRelease").finish_non_exhaustive()
    }
}

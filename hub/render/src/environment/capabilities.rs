//! The Kubernetes version and APIs of a destination cluster. Only charts and plugins read them, so a cluster's facts
//! are parsed on first use.

use std::{
    fmt,
    sync::{Arc, LazyLock},
};

use serde_json::Value;
use windlass_formats::json;

type ParseFacts = Box<dyn FnOnce() -> (String, Vec<String>) + Send>;

/// The values of Helm's `.Capabilities` for one cluster. Cheap to clone.
#[derive(Clone)]
pub struct ClusterCapabilities(Arc<LazyLock<(String, Vec<String>), ParseFacts>>);

impl ClusterCapabilities {
    #[must_use]
    pub fn new(kube_version: &str, api_versions: &[&str]) -> Self {
        let known = (kube_version.to_owned(), api_versions.iter().map(|version| (*version).to_owned()).collect());
        Self::lazy(Box::new(move || known))
    }

    /// Returns the capabilities in a Cluster's `status.facts`. `facts` is called when they are first read.
    #[must_use]
    pub fn from_facts(facts: impl FnOnce() -> Value + Send + 'static) -> Self {
        Self::lazy(Box::new(move || parse(&facts())))
    }

    fn lazy(parse: ParseFacts) -> Self {
        Self(Arc::new(LazyLock::new(parse)))
    }

    /// Returns the Kubernetes version, which is empty if it is unknown.
    #[must_use]
    pub fn kube_version(&self) -> &str {
        &LazyLock::force(&self.0).0
    }

    /// Returns the API versions that the cluster serves, both as `apps/v1` and as `apps/v1/Deployment`.
    #[must_use]
    pub fn api_versions(&self) -> &[String] {
        &LazyLock::force(&self.0).1
    }
}

impl Default for ClusterCapabilities {
    fn default() -> Self {
        Self::new("", &[])
    }
}

impl fmt::Debug for ClusterCapabilities {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClusterCapabilities").finish_non_exhaustive()
    }
}

fn parse(facts: &Value) -> (String, Vec<String>) {
    let version = json::text(facts, &["kubernetesVersion"]);
    // Simulated clusters have no numeric version, so charts get Helm's default.
    let is_numeric = version.trim_start_matches('v').starts_with(|first: char| first.is_ascii_digit());
    let versions = facts.get("apiVersions").and_then(Value::as_object).into_iter().flatten();
    let served = versions.flat_map(|(version, kinds)| {
        let kinds = kinds.as_array().into_iter().flatten().filter_map(Value::as_str);
        let with_kind = kinds.map(move |kind| format!("{version}/{kind}"));
        std::iter::once(version.clone()).chain(with_kind)
    });
    (if is_numeric { version } else { "" }.to_owned(), served.collect())
}

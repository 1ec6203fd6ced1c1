//! The Kubernetes version and APIs of a destination cluster. Only charts and plugins read them, so a cluster's facts
//! are parsed on first use. A list in a blob is read only for a render that is not cached.

use std::{
    fmt,
    sync::{Arc, LazyLock, OnceLock},
};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{cluster_apis::KnownApis, ids::Digest, status::KUBERNETES_VERSION_FACT};

type ParseFacts = Box<dyn FnOnce() -> ParsedFacts + Send>;
type ReadBlob = Box<dyn Fn(Digest) -> Option<KnownApis> + Send + Sync>;

/// The values of Helm's `.Capabilities` for one cluster. Cheap to clone.
#[derive(Clone)]
pub struct ClusterCapabilities(Arc<LazyLock<ParsedFacts, ParseFacts>>);

struct ParsedFacts {
    kube_version: String,
    apis: ServedApis,
}

enum ServedApis {
    Listed(Vec<String>),
    InBlob { digest: Digest, read: ReadBlob, names: OnceLock<Option<Vec<String>>> },
}

impl ClusterCapabilities {
    #[must_use]
    pub fn new(kube_version: &str, api_versions: &[&str]) -> Self {
        let apis = ServedApis::Listed(api_versions.iter().map(|version| (*version).to_owned()).collect());
        let known = ParsedFacts { kube_version: kube_version.to_owned(), apis };
        Self::lazy(Box::new(move || known))
    }

    /// Returns the capabilities in a Cluster's `status.facts`. `facts` and `read_blob` are called when they are first
    /// needed.
    #[must_use]
    pub fn from_facts(
        facts: impl FnOnce() -> Value + Send + 'static,
        read_blob: impl Fn(Digest) -> Option<KnownApis> + Send + Sync + 'static,
    ) -> Self {
        Self::lazy(Box::new(move || {
            let facts = facts();
            let apis = match KnownApis::blob_in(&facts) {
                Some(digest) => ServedApis::InBlob { digest, read: Box::new(read_blob), names: OnceLock::new() },
                None => ServedApis::Listed(KnownApis::listed_in(&facts).names()),
            };
            ParsedFacts { kube_version: Self::kube_version_in(&facts).to_owned(), apis }
        }))
    }

    /// Returns the Kubernetes version in a Cluster's `status.facts`. Simulated clusters have no numeric version, so
    /// charts get Helm's default.
    #[must_use]
    pub fn kube_version_in(facts: &Value) -> &str {
        let version = json::text(facts, &[KUBERNETES_VERSION_FACT]);
        if version.trim_start_matches('v').starts_with(|first: char| first.is_ascii_digit()) { version } else { "" }
    }

    fn lazy(parse: ParseFacts) -> Self {
        Self(Arc::new(LazyLock::new(parse)))
    }

    /// Returns the Kubernetes version, which is empty if it is unknown.
    #[must_use]
    pub fn kube_version(&self) -> &str {
        &self.0.kube_version
    }

    /// Returns the API versions that the cluster serves, both as `apps/v1` and as `apps/v1/Deployment`. Check
    /// [`Self::is_unreadable`] before using a result that depends on them.
    #[must_use]
    pub fn api_versions(&self) -> &[String] {
        match &self.0.apis {
            ServedApis::Listed(names) => names,
            ServedApis::InBlob { digest, read, names } => {
                names.get_or_init(|| read(*digest).as_ref().map(KnownApis::names)).as_deref().unwrap_or_default()
            }
        }
    }

    /// Returns whether [`Self::api_versions`] has failed to read its blob.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        let apis = LazyLock::get(&self.0).map(|facts| &facts.apis);
        matches!(apis, Some(ServedApis::InBlob { names, .. }) if names.get() == Some(&None))
    }

    /// Returns a string that is equal only for equal capabilities. It reads no blob.
    pub(super) fn fingerprint(&self) -> String {
        match &self.0.apis {
            ServedApis::Listed(names) => format!("{:?} {names:?}", self.kube_version()),
            ServedApis::InBlob { digest, .. } => {
                format!("{:?} {digest}", self.kube_version())
            }
        }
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

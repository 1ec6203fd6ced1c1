//! The settings for SOPS that hubs, agents and the CLI share: which keys a project may use, and how group keys are stored.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

use crate::manifest;

/// The common start of the AppProject annotations below, for searching without parsing.
pub const ANNOTATION_PREFIX: &str = "windlass.io/sops-";
/// The AppProject annotation that lists the keys with which any file may be decrypted.
pub const KEYS_ANNOTATION: &str = "windlass.io/sops-keys";
/// The AppProject annotation that lists the keys with which a file is decrypted only into the namespaces that it names.
pub const SHARED_KEYS_ANNOTATION: &str = "windlass.io/sops-shared-keys";
/// The annotations that only an administrator may change, because they can name the keys of other tenants.
pub const PRIVILEGED_ANNOTATIONS: [&str; 2] = [KEYS_ANNOTATION, SHARED_KEYS_ANNOTATION];
/// The AppProject annotation that lists the kinds that may receive decrypted values in addition to Secrets.
pub const KINDS_ANNOTATION: &str = "windlass.io/sops-kinds";
/// The annotation that lists the top-level fields of a resource that contain decrypted values, or references to them.
pub const FIELDS_ANNOTATION: &str = "windlass.io/decrypted-fields";
/// The top-level field in which a rendered manifest carries the encrypted files that it refers to.
pub const FILES_FIELD: &str = "windlassSops";
/// The label that assigns a Secret of the hub, with keys for Helm value files, to a project.
pub const HELM_KEYS_LABEL: &str = "windlass.io/sops-project";
/// The start of the Cluster annotation that contains a [`GroupMembership`]. The group's name follows.
pub const GROUP_ANNOTATION_PREFIX: &str = "key-group.windlass.io/";
/// The key in a Cluster's `status.facts` with the fingerprints of the kits' age keys that its agent still has.
pub const KIT_KEYS_FACT: &str = "kitKeys";
/// The start of the name of the ConfigMap with a key group's newest public key. The group's name follows.
pub const GROUP_RECORD_PREFIX: &str = "windlass-key-group-";
/// The maximum length of each AppProject annotation. It keeps the rules document of an agent within its limit.
pub const ANNOTATION_BYTES_MAX: usize = 1024;

/// Returns whether the `helm` options of a source list a value file that the hub would decrypt.
#[must_use]
pub fn has_encrypted_value_files(helm: &Value) -> bool {
    let files = helm.get("valueFiles").and_then(Value::as_array).into_iter().flatten();
    files.filter_map(Value::as_str).any(|name| name.contains("secrets") && name.contains("://"))
}

/// A place from which an agent reads private keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeySource {
    /// The agent's own age key.
    Cluster,
    /// The keys of a key group that the cluster is a member of.
    Group(String),
    /// A Secret in the cluster, in Flux's format.
    Secret { namespace: String, name: String },
}

impl KeySource {
    /// Parses `cluster`, `group:NAME` or `secret:NAMESPACE/NAME`.
    #[must_use]
    pub fn parse(entry: &str) -> Option<Self> {
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
        };
        match entry.split_once(':') {
            None => (entry == "cluster").then_some(Self::Cluster),
            Some(("group", name)) => is_name(name).then(|| Self::Group(name.to_owned())),
            Some(("secret", path)) => {
                let (namespace, name) = path.split_once('/').filter(|(left, right)| is_name(left) && is_name(right))?;
                Some(Self::Secret { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            Some(_) => None,
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Group(name) => write!(f, "group:{name}"),
            Self::Secret { namespace, name } => write!(f, "secret:{namespace}/{name}"),
        }
    }
}

/// The keys and kinds that one project may use. The default permits no key.
///
/// Entries are kept as strings, so that an agent can read rules with a type of key that it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SopsPolicy {
    /// The entries of [`KEYS_ANNOTATION`].
    pub keys: Vec<String>,
    /// The entries of [`SHARED_KEYS_ANNOTATION`].
    pub shared_keys: Vec<String>,
    /// The entries of [`KINDS_ANNOTATION`], each as `Kind` or `Kind.group`.
    pub kinds: Vec<String>,
}

/// An invalid SOPS annotation of an AppProject.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SopsPolicyError {
    #[error("the annotation {0} is longer than {ANNOTATION_BYTES_MAX} bytes")]
    TooLong(&'static str),
    #[error("the annotation {0} has the invalid entry {1:?}: expected cluster, group:NAME or secret:NAMESPACE/NAME")]
    Key(&'static str, String),
    #[error("{0} is listed in both {KEYS_ANNOTATION} and {SHARED_KEYS_ANNOTATION}: remove it from one of them")]
    ListedTwice(String),
}

impl SopsPolicy {
    /// Reads the annotations of an AppProject.
    ///
    /// # Errors
    /// Fails if an annotation is too long or has an invalid entry.
    pub fn of_project(project: &Value) -> Result<Self, SopsPolicyError> {
        let list = |annotation: &'static str| -> Result<Vec<String>, SopsPolicyError> {
            let text = manifest::annotation(project, annotation).unwrap_or_default();
            if text.len() > ANNOTATION_BYTES_MAX {
                return Err(SopsPolicyError::TooLong(annotation));
            }
            Ok(crate::secrets::annotation_names(text))
        };
        let keys = |annotation: &'static str| {
            let entries = list(annotation)?;
            match entries.iter().find(|entry| KeySource::parse(entry).is_none()) {
                Some(entry) => Err(SopsPolicyError::Key(annotation, entry.clone())),
                None => Ok(entries),
            }
        };
        let (keys, shared_keys) = (keys(KEYS_ANNOTATION)?, keys(SHARED_KEYS_ANNOTATION)?);
        if let Some(entry) = keys.iter().find(|entry| shared_keys.contains(entry)) {
            return Err(SopsPolicyError::ListedTwice(entry.clone()));
        }
        Ok(Self { keys, shared_keys, kinds: list(KINDS_ANNOTATION)? })
    }

    /// Returns whether the project may use any key.
    #[must_use]
    pub const fn has_keys(&self) -> bool {
        !self.keys.is_empty() || !self.shared_keys.is_empty()
    }

    /// Returns every permitted key source, and whether it is shared with other tenants.
    pub fn sources(&self) -> impl Iterator<Item = (KeySource, bool)> {
        let entries = self.keys.iter().map(|it| (it, false)).chain(self.shared_keys.iter().map(|it| (it, true)));
        entries.filter_map(|(entry, is_shared)| Some((KeySource::parse(entry)?, is_shared)))
    }

    /// Returns whether a resource may receive decrypted values.
    #[must_use]
    pub fn permits_kind(&self, resource: &Value) -> bool {
        manifest::is_secret(resource) || self.kinds.contains(&kind_entry(resource))
    }
}

/// Returns the entry of [`KINDS_ANNOTATION`] that permits a resource.
#[must_use]
pub fn kind_entry(resource: &Value) -> String {
    match (manifest::kind(resource), manifest::group_version(resource).0) {
        (kind, "") => kind.to_owned(),
        (kind, group) => format!("{kind}.{group}"),
    }
}

/// One cluster's copy of the keys of a key group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupMembership {
    /// The fingerprint of the cluster's recipient when the copy was made.
    pub cluster_key: String,
    /// The number of keys in the copy. Each rotation adds one.
    pub generation: usize,
    /// A MAC of the cluster's name and recipient under the newest key in the copy. A rotation requires it, so that write
    /// access to the hub is not enough to receive the next key.
    pub proof: String,
    /// The group's age identity file, encrypted to the cluster's recipient, in ASCII armor.
    pub wrapped: String,
}

impl GroupMembership {
    /// Returns the memberships in the annotations of a Cluster, by group name. An unreadable one has no keys.
    #[must_use]
    pub fn of_cluster(cluster: &Value) -> BTreeMap<String, Self> {
        let annotations = json::at(cluster, &["metadata", "annotations"]).and_then(Value::as_object);
        let read = |(name, value): (&String, &Value)| {
            let group = name.strip_prefix(GROUP_ANNOTATION_PREFIX)?;
            Some((group.to_owned(), serde_json::from_str(value.as_str()?).unwrap_or_default()))
        };
        annotations.into_iter().flatten().filter_map(read).collect()
    }
}

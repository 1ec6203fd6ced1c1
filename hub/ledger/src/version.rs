//! A version of an Application: its manifests, where and by which rules they are deployed, and their inputs.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_model::ids::Digest;
use windlass_protocol::message::BundleRef;

use crate::{ReleaseSpec, Sources, SyncRules, spec::rule_inputs};

/// The maximum number of inputs that are kept apart for one Application. Further inputs are combined into
/// [`COMBINED_INPUTS`] groups.
pub const INPUTS_MAX: usize = 512;
const COMBINED_INPUTS: u64 = 64;

/// The fingerprint of one input together with its value, such as a file with its content or a generator element.
/// Applications that read the same input have the same fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Input(pub u64);

impl Input {
    /// Returns the fingerprint of an input. `parts` are its kind, name and value. Fingerprints are stored, so the
    /// result is the same in every process.
    #[must_use]
    pub fn of(parts: &[&str]) -> Self {
        let mut bytes = Vec::new();
        for part in parts {
            bytes.extend_from_slice(part.as_bytes());
            bytes.push(0);
        }
        Self(Digest::of(&bytes).0.first_chunk::<8>().map_or(0, |first| u64::from_le_bytes(*first)))
    }
}

/// A sorted set of inputs that is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inputs(Arc<[Input]>);

impl Inputs {
    /// Returns the inputs of one Application. `files` are combined into groups if there are more than [`INPUTS_MAX`].
    /// A group then counts as shared only among Applications that read the same files of that group.
    #[must_use]
    pub fn bounded(files: Vec<Input>, others: impl IntoIterator<Item = Input>) -> Self {
        if files.len() <= INPUTS_MAX {
            return files.into_iter().chain(others).collect();
        }
        let mut groups = BTreeMap::<u64, u64>::new();
        for Input(file) in files {
            let group = groups.entry(file % COMBINED_INPUTS).or_default();
            *group = group.wrapping_add(file);
        }
        groups.into_values().map(Input).chain(others).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = Input> + '_ {
        self.0.iter().copied()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn contains(&self, input: Input) -> bool {
        self.0.binary_search(&input).is_ok()
    }

    /// Returns whether the two sets have an input in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let (small, large) = if self.len() <= other.len() { (self, other) } else { (other, self) };
        small.iter().any(|input| large.contains(input))
    }

    /// Returns the inputs that only one of the two sets has: the old and the new value of each changed input.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let own = self.iter().filter(|input| !other.contains(*input));
        own.chain(other.iter().filter(|input| !self.contains(*input))).collect()
    }
}

impl FromIterator<Input> for Inputs {
    fn from_iter<I: IntoIterator<Item = Input>>(inputs: I) -> Self {
        let mut inputs: Vec<Input> = inputs.into_iter().collect();
        inputs.sort_unstable();
        inputs.dedup();
        Self(inputs.into())
    }
}

/// The destination of an Application's manifests. Changing it changes a cluster, so it is rolled out like them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The UID of the Cluster.
    pub cluster: String,
    pub namespace: String,
    /// The labels of `managedNamespaceMetadata`.
    pub labels: Vec<(String, String)>,
    /// The annotations of `managedNamespaceMetadata`.
    pub annotations: Vec<(String, String)>,
}

/// Everything that one release gives to an Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub bundle: BundleRef,
    pub placement: Placement,
    /// The inputs of the render. They are empty if the version was deployed before the hub recorded them.
    pub inputs: Inputs,
    #[serde(skip)]
    pub extension: VersionExtension,
}

/// The fields of a [`Version`] that are stored by name. A new field goes here, and its default must describe older records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionExtension {
    /// Whether the Application no longer exists in this version, so that releasing it deletes the Application.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_absent: bool,
    /// The spec of the release. It is `None` in a version that was read from an assignment or stored by state version 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Arc<ReleaseSpec>>,
    /// The inputs that are values of the cluster, by key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_values: BTreeMap<String, Input>,
    /// The names of the agent features of state version 8 that the manifests use. Only earlier hubs record them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agent_features: Vec<String>,
    /// The digest of the signature requirement under which the version was rendered for a newly added cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_under: Option<Digest>,
}

impl Version {
    /// Returns a version of which only the manifests and the destination are known.
    #[must_use]
    pub fn new(bundle: BundleRef, placement: Placement) -> Self {
        Self { bundle, placement, inputs: Inputs::default(), extension: VersionExtension::default() }
    }

    #[must_use]
    pub fn rules(&self) -> Option<&SyncRules> {
        self.extension.spec.as_ref().map(|spec| &spec.rules)
    }

    #[must_use]
    pub fn sources(&self) -> Option<&Sources> {
        self.extension.spec.as_ref()?.sources.as_ref()
    }

    /// Returns the version with another spec, and with the inputs of that spec's rules in place of its own.
    #[must_use]
    pub fn with_spec(&self, spec: Option<Arc<ReleaseSpec>>) -> Self {
        let (old, new) = (self.rules().map(rule_inputs), spec.as_ref().map(|spec| rule_inputs(&spec.rules)));
        let kept = self.inputs.iter().filter(|input| old.is_none_or(|old| !old.contains(input)));
        let mut version = Self { inputs: kept.chain(new.into_iter().flatten()).collect(), ..self.clone() };
        version.extension.spec = spec;
        version
    }

    /// Returns the version with other sync rules.
    #[must_use]
    pub fn with_rules(&self, rules: SyncRules) -> Self {
        self.with_spec(Some(Arc::new(ReleaseSpec { sources: self.sources().cloned(), rules })))
    }

    /// Returns the version with rules that permit no more than those of `limit`.
    #[must_use]
    pub fn restricted_by(self: &Arc<Self>, limit: &Self) -> Arc<Self> {
        self.restricted_rules(limit).map_or_else(|| Arc::clone(self), |rules| Arc::new(self.with_rules(rules)))
    }

    /// Returns the rules of [`Self::restricted_by`], or `None` if `limit` restricts nothing.
    pub fn restricted_rules(&self, limit: &Self) -> Option<SyncRules> {
        let (own, limit) = self.rules().zip(limit.rules()).filter(|_| !self.has_same_rules(limit))?;
        Some(own.restricted_by(limit)).filter(|restricted| restricted != own)
    }

    /// Returns whether both versions put the same manifests in the same place, whatever their sync rules.
    #[must_use]
    pub fn has_same_manifests(&self, other: &Self) -> bool {
        self.bundle.digest == other.bundle.digest && self.placement == other.placement
    }

    /// Returns whether both versions have the same sync rules. Unknown rules match all others.
    #[must_use]
    pub fn has_same_rules(&self, other: &Self) -> bool {
        self.rules().zip(other.rules()).is_none_or(|(own, other)| std::ptr::eq(own, other) || own == other)
    }

    /// Returns whether both versions have the same effect on a cluster, whatever inputs they were rendered from.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || (self.bundle.digest == other.bundle.digest
                && self.placement == other.placement
                && self.has_same_rules(other))
    }

    #[must_use]
    pub fn key(&self) -> VersionKey {
        let Placement { cluster, namespace, labels, annotations } = &self.placement;
        let count = labels.len().to_string();
        let metadata = labels.iter().chain(annotations).flat_map(|(key, value)| [key.as_str(), value.as_str()]);
        let parts: Vec<&str> = [cluster.as_str(), namespace, &count].into_iter().chain(metadata).collect();
        let key = VersionKey { bundle: self.bundle.digest, placement: Input::of(&parts) };
        self.rules().map_or(key, |rules| key.with_rules(rules))
    }
}

/// A compact identity of a [`Version`]. Two versions have the same key if they have the same effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionKey {
    pub bundle: Digest,
    /// The fingerprint of the placement and the sync rules.
    pub placement: Input,
}

impl VersionKey {
    /// Turns the key of a version without sync rules into that of the same version with these rules.
    pub fn with_rules(self, rules: &SyncRules) -> Self {
        let placement = rule_inputs(rules).into_iter().fold(self.placement.0, |sum, Input(input)| sum ^ input);
        Self { placement: Input(placement), ..self }
    }
}

/// The data from which an Application of a newly added cluster is rendered as of an earlier rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipe {
    /// The `spec` of the ApplicationSet, as JSON.
    pub spec: String,
    /// The resolved revision of every reference that the generators and the Applications read, sorted.
    pub revisions: Vec<PinnedRevision>,
}

/// A branch, tag or version constraint, with the commit or version that it resolved to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PinnedRevision {
    /// The repository URL, followed by a space and the chart name if the source is a chart.
    pub repository: String,
    pub reference: String,
    pub resolved: String,
}

/// The planner's newest result for an Application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Render {
    /// The Application's current spec has not been rendered yet.
    Pending,
    /// The Application has no manifests, because its spec or source is invalid or unreadable.
    Failed,
    Done(Arc<Version>),
}

/// The result of rendering a new Application from a [`Recipe`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinRender {
    /// The recipe does not generate the Application, or does not pin all of its sources. The Application is a change.
    Absent,
    Failed,
    Done(Arc<Version>),
}

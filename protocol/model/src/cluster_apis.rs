//! The APIs that a cluster serves, which charts read as `.Capabilities.APIVersions`.
//!
//! The agent sends an [`ApiReport`]. The hub merges it into the [`KnownApis`], and stores them in the Cluster's
//! `status.facts`, or in a blob that the facts name. Clusters with the same APIs share one blob.
//!
//! Invariant: a kind is forgotten only if a report shows that it is gone. A chart would otherwise omit a resource, and a sync
//! would prune it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::json;

use crate::{ids::Digest, status::API_VERSIONS_FACT};

/// The key of the [`ApiReport`] in the facts that an agent sends. The hub does not store it.
pub const REPORT_FACT: &str = "apiReport";
/// The key in a Cluster's `status.facts` for the digest of the blob with its [`KnownApis`]. The list in the facts may then
/// be abbreviated.
pub const BLOB_FACT: &str = "apiVersionsDigest";
/// The key in a Cluster's `status.facts` that is set once every new API is a change in the cluster, and not the effect of an upgrade.
pub const FOLLOWED_FACT: &str = "followsApis";
/// The error for a blob that no reachable hub has.
pub const UNREADABLE_APIS: &str = "cannot read the list of the cluster's APIs, because no reachable hub has it. Start the other \
     hubs, restart the cluster's agent, or import a new report of an air-gapped site";
/// The maximum size of a list in the facts. It fits about 450 pairs of kind and version.
const LISTED_BYTES_MAX: usize = 12 * 1024;
/// The maximum size of a report's list. It fits about 30,000 pairs, and leaves room for the other facts in a frame.
pub const REPORTED_BYTES_MAX: usize = 900 * 1024;
/// The room in the facts for the keys of this module and the digest.
const KEYS_BYTES: usize = 160;

/// The kinds of each `GROUP/VERSION`.
pub type ApiList = BTreeMap<String, BTreeSet<String>>;

/// The result of an agent's API discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApiReport {
    /// The served APIs. The kinds of a version are empty if they are unknown.
    pub served: ApiList,
    /// Whether the cluster may serve any other API too.
    pub is_partial: bool,
}

impl ApiReport {
    /// Returns whether the report lists every kind.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.is_partial && !self.served.values().any(BTreeSet::is_empty)
    }

    /// Returns whether the list is small enough for a Cluster's `status.facts`.
    #[must_use]
    pub fn fits_in_facts(&self) -> bool {
        json_bytes(&self.served) <= LISTED_BYTES_MAX
    }

    #[must_use]
    pub fn is_within_limit(&self) -> bool {
        json_bytes(&self.served) <= REPORTED_BYTES_MAX
    }

    /// Returns the report with the versions that fit into [`REPORTED_BYTES_MAX`].
    #[must_use]
    pub fn within_limit(self) -> Self {
        if self.is_within_limit() {
            return self;
        }
        Self { served: truncate(self.served, REPORTED_BYTES_MAX), is_partial: true }
    }
}

/// The hub's knowledge of one cluster's APIs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KnownApis {
    served: ApiList,
    /// The names that the cluster may have served all along, but that only an upgraded agent has reported. A leader of
    /// 0.4.0 needs them while the hubs are being upgraded.
    revealed: BTreeSet<String>,
    /// Whether every later addition is a change in the cluster, and not the effect of an upgrade.
    is_followed: bool,
}

impl KnownApis {
    /// Returns the digest of the blob that a Cluster's `status.facts` name.
    #[must_use]
    pub fn blob_in(facts: &Value) -> Option<Digest> {
        facts.get(BLOB_FACT)?.as_str()?.parse().ok()
    }

    /// Returns the APIs in a Cluster's `status.facts`. They are all of them only if [`Self::blob_in`] returns `None`.
    #[must_use]
    pub fn listed_in(facts: &Value) -> Self {
        let served = facts.get(API_VERSIONS_FACT).and_then(|list| ApiList::deserialize(list).ok()).unwrap_or_default();
        Self { served, revealed: BTreeSet::new(), is_followed: facts.get(FOLLOWED_FACT).is_some() }
    }

    /// Returns the APIs in facts whose blob is lost. Every other API counts as revealed, so that none causes a deployment.
    #[must_use]
    pub fn after_loss(facts: &Value) -> Self {
        Self { is_followed: false, ..Self::listed_in(facts) }
    }

    /// Returns each API both as `apps/v1` and as `apps/v1/Deployment`.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        names(&self.served).collect()
    }

    /// Merges an agent's report. `has_deployed` is whether any Application was synced to the cluster.
    pub fn merge_report(&mut self, report: ApiReport, has_deployed: bool) {
        let is_upgrade = !self.is_followed && (has_deployed || !self.served.is_empty());
        let before: BTreeSet<String> = if is_upgrade { names(&self.served).collect() } else { BTreeSet::new() };
        self.is_followed = !is_upgrade || !report.is_partial;
        self.merge(report);
        // A version whose discovery has never succeeded is not served.
        self.served.retain(|version, kinds| !kinds.is_empty() || before.contains(version));
        if is_upgrade {
            self.revealed.extend(names(&self.served).filter(|name| !before.contains(name)));
        }
    }

    /// Merges the list in the facts of an older agent, which has no kinds if they would not fit.
    pub fn merge_older_facts(&mut self, facts: &Value) {
        let served = Self::listed_in(facts).served;
        self.merge(ApiReport { is_partial: served.is_empty(), served });
    }

    fn merge(&mut self, report: ApiReport) {
        let earlier = std::mem::replace(&mut self.served, report.served);
        for (version, kinds) in earlier {
            if report.is_partial || self.served.get(&version).is_some_and(BTreeSet::is_empty) {
                self.served.entry(version).or_default().extend(kinds);
            }
        }
        if !self.revealed.is_empty() {
            self.revealed = names(&self.served).filter(|name| self.revealed.contains(name)).collect();
        }
    }

    /// Writes the APIs into `facts`, which stay within `facts_bytes_max`. Returns the content of the blob that they name, if any.
    pub fn write_to(&self, facts: &mut Value, facts_bytes_max: usize) -> Option<Vec<u8>> {
        Self::copy_facts(&Value::Null, facts);
        if self.is_followed {
            json::set(facts, &[FOLLOWED_FACT], true.into());
        }
        if self.served.is_empty() {
            return None;
        }
        let room = facts_bytes_max.saturating_sub(json_bytes(facts) + KEYS_BYTES).min(LISTED_BYTES_MAX);
        let fits = json_bytes(&self.served) <= room;
        let listed = if fits { json!(self.served) } else { json!(abbreviate(&self.served, room)) };
        json::set(facts, &[API_VERSIONS_FACT], listed);
        if fits && self.revealed.is_empty() {
            return None;
        }
        let blob = json!(self).to_string().into_bytes();
        json::set(facts, &[BLOB_FACT], Digest::of(&blob).to_string().into());
        Some(blob)
    }

    /// Replaces the facts about APIs in `to` with those in `from`.
    pub fn copy_facts(from: &Value, to: &mut Value) {
        for key in [API_VERSIONS_FACT, BLOB_FACT, FOLLOWED_FACT] {
            match from.get(key) {
                Some(value) => json::set(to, &[key], value.clone()),
                None => drop(json::remove(to, &[key])),
            }
        }
    }
}

/// Returns whether an API name is that of a kind outside of Kubernetes' own groups, such as `example.com/v1/Widget`.
#[must_use]
pub fn is_custom_kind(name: &str) -> bool {
    name.matches('/').count() == 2 && is_custom_group(name)
}

/// Counts every group under `k8s.io` as Kubernetes' own, so that a shortened list keeps the kinds of the Gateway API.
fn is_custom_group(name: &str) -> bool {
    name.split_once('/').is_some_and(|(group, _)| group.contains('.') && !group.ends_with(".k8s.io"))
}

fn names(list: &ApiList) -> impl Iterator<Item = String> {
    list.iter().flat_map(|(version, kinds)| {
        std::iter::once(version.clone()).chain(kinds.iter().map(move |kind| format!("{version}/{kind}")))
    })
}

/// Returns the kinds of Kubernetes' own groups, and as many other versions as fit into `bytes_max`.
fn abbreviate(list: &ApiList, bytes_max: usize) -> ApiList {
    let kinds_of = |version: &str, kinds: &BTreeSet<String>| (!is_custom_group(version)).then(|| kinds.clone());
    let short = list.iter().map(|(version, kinds)| (version.clone(), kinds_of(version, kinds).unwrap_or_default()));
    truncate(short.collect(), bytes_max)
}

/// Returns the versions that fit into `bytes_max`, those of Kubernetes' own groups first.
fn truncate(list: ApiList, bytes_max: usize) -> ApiList {
    let (custom, built_in): (Vec<_>, Vec<_>) = list.into_iter().partition(|(version, _)| is_custom_group(version));
    let mut bytes = 0;
    let fits = |entry: &(String, BTreeSet<String>)| {
        bytes += json_bytes(entry);
        bytes <= bytes_max
    };
    built_in.into_iter().chain(custom).take_while(fits).collect()
}

fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |text| text.len())
}

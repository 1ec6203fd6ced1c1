//! The record of a release, which is a Secret in the release's namespace. It outlasts the agent's Pod and the hub.
//!
//! Invariant: a revision is rendered with the answers that its lookups first got. Otherwise its own resources would change it,
//! for example in a chart that creates a Secret only while none exists.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_model::{generated_values::secret_data, helm_release::Query, ids::Digest};

use super::hooks::HelmEvent;
use crate::{hook::DELETE_POLICY_ANNOTATION, order::Phase};

/// The maximum size of a stored record. Kubernetes limits a Secret to 1 MiB.
const STORED_BYTES_MAX: usize = 1_000_000;
const BYTES_MAX: usize = 32 << 20;

/// The stored state of one release.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseRecord {
    /// The seed of all random values. Unless the release first ran without the option, no hub knows it.
    pub seed: Digest,
    /// The last revision whose sync has succeeded.
    pub deployed: Option<Revision>,
    /// A later revision whose sync has begun.
    pub pending: Option<Revision>,
}

/// One installation or upgrade.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revision {
    /// The digest of the chart and its values.
    pub id: Digest,
    pub number: u32,
    pub is_upgrade: bool,
    /// Whether Helm has deployed this revision, so that its hooks have run.
    pub is_taken_over: bool,
    pub now_millis: i64,
    pub pins: BTreeMap<String, String>,
    pub answers: Vec<(Query, Value)>,
    /// Some of the revision's resources. If none of them exists, the release has been removed.
    pub probes: Vec<Query>,
}

impl Revision {
    #[must_use]
    pub fn new(id: Digest, number: u32, is_upgrade: bool, now_millis: i64) -> Self {
        let (pins, answers, probes) = (BTreeMap::new(), Vec::new(), Vec::new());
        Self { id, number, is_upgrade, is_taken_over: false, now_millis, pins, answers, probes }
    }
}

impl std::fmt::Debug for ReleaseRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReleaseRecord").field("deployed", &self.deployed).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Revision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Revision").field("number", &self.number).finish_non_exhaustive()
    }
}

/// The reason why a record cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the release's record is damaged: delete the Secret {0}")]
    Damaged(String),
    #[error(
        "the chart's lookups return more than the release's record can store ({STORED_BYTES_MAX} bytes): look up fewer objects"
    )]
    TooLarge,
}

impl ReleaseRecord {
    /// Returns the name of the Secret that has the record of a release. `earlier` is the number of charts with the same release name
    /// among the Application's earlier sources.
    #[must_use]
    pub fn name(release: &str, earlier: usize) -> String {
        if earlier == 0 {
            format!("windlass-release.{release}")
        } else {
            format!("windlass-release-{}.{release}", earlier + 1)
        }
    }

    /// Reads the record from its Secret.
    ///
    /// # Errors
    /// Fails if another writer has changed the Secret.
    pub fn of(secret: &Value, name: &str) -> Result<Self, RecordError> {
        let stored = secret_data(secret).remove("release").unwrap_or_default();
        let bytes = windlass_compression::decompress(&stored, BYTES_MAX).ok();
        bytes.and_then(|it| serde_json::from_slice(&it).ok()).ok_or_else(|| RecordError::Damaged(name.to_owned()))
    }

    /// Returns the number of the revision after the recorded ones, and whether it is an upgrade. The attempt after a failed
    /// installation is still an installation.
    #[must_use]
    pub fn next(&self) -> (u32, bool) {
        let revisions = || self.deployed.iter().chain(&self.pending);
        if self.deployed.is_none() && revisions().all(|it| !it.is_upgrade && !it.is_taken_over) {
            return (1, false);
        }
        (revisions().map(|it| it.number).max().unwrap_or_default().saturating_add(1), true)
    }

    /// Returns the hooks that record a revision before the first write of its sync, and after the last.
    ///
    /// # Errors
    /// Fails if the record does not fit into a Secret.
    pub fn hooks(&self, secret: &Query, revision: &Revision) -> Result<[Value; 2], RecordError> {
        let hook = |record: Self, phase: Phase, wave: i32| {
            let bytes = serde_json::to_vec(&record).ok().and_then(|it| windlass_compression::compress(&it).ok());
            let stored = bytes.filter(|it| it.len() <= STORED_BYTES_MAX).ok_or(RecordError::TooLarge)?;
            // With this policy, the record is updated in place. The default would delete it first.
            let annotations = json!({DELETE_POLICY_ANNOTATION: "HookFailed"});
            let mut hook = json!({
                "apiVersion": "v1", "kind": "Secret", "type": "windlass.io/release",
                "metadata": {"name": secret.name, "namespace": secret.namespace, "annotations": annotations},
                "data": {"release": STANDARD.encode(stored)},
            });
            HelmEvent::Record.mark(&mut hook, &[phase], wave);
            Ok(hook)
        };
        let own = || Some(revision.clone());
        Ok([
            hook(Self { pending: own(), ..self.clone() }, Phase::PreSync, i32::MIN)?,
            hook(Self { seed: self.seed, deployed: own(), pending: None }, Phase::PostSync, i32::MAX)?,
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(number: u32) -> Revision {
        Revision::new(Digest::of(b""), number, number > 1, 0)
    }

    #[test]
    fn only_a_release_that_has_run_is_upgraded() {
        let next = |deployed: Option<u32>, pending: Option<u32>| {
            ReleaseRecord { seed: Digest::of(b""), deployed: deployed.map(revision), pending: pending.map(revision) }
                .next()
        };
        assert_eq!([next(None, None), next(None, Some(1))], [(1, false); 2]);
        assert_eq!(
            [next(Some(1), None), next(Some(1), Some(2)), next(None, Some(5))],
            [(2, true), (3, true), (6, true)]
        );
    }
}

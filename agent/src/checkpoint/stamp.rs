//! The stamp that identifies the stored desired state in the Lease; see [`windlass_engine::writer::stamp`].
//!
//! Invariant: every batch that changes assignments or rules also raises the revision.

use std::sync::{MutexGuard, PoisonError};

use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use windlass_engine::writer::stamp::CheckpointStamp;
use windlass_model::{ids::Digest, windows::SyncWindowSchedule};
use windlass_protocol::rules::{ApplicationRules, ClusterRules};

use super::{Checkpoint, CheckpointError, download::WAITING, read_rules};

/// The key of the record with the [`Lineage`]. Earlier versions ignore it.
const LINEAGE: &str = "lineage";

/// The stored part of a stamp, as JSON.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Lineage {
    id: u64,
    revision: u64,
}

/// The parts of a stamp.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StampParts {
    lineage: Lineage,
    /// The digest of the rules, or `None` if they are damaged.
    rules: Option<Digest>,
    is_downloading: bool,
}

/// The effect of a batch on the stamp.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StampChange<'a> {
    /// The new rules, if the batch has any.
    pub(super) rules: Option<&'a ClusterRules>,
    /// Whether Applications wait for a download afterwards, if the batch changes the position.
    pub(super) is_downloading: Option<bool>,
    /// Whether the batch removes all desired state, so that the next one does not continue it.
    pub(super) is_discard: bool,
}

impl Checkpoint {
    /// Returns the stamp of the stored desired state.
    pub(crate) fn stamp(&self) -> CheckpointStamp {
        let StampParts { lineage, rules, is_downloading } = *self.stamp_parts();
        CheckpointStamp { lineage: lineage.id, revision: lineage.revision, content: rules.filter(|_| !is_downloading) }
    }

    /// Reads the stamp from the records. A checkpoint without a readable lineage gets a new one, which is stored with
    /// the next change.
    pub(super) fn load_stamp(&self) -> Result<(), CheckpointError> {
        let stored = self.inner.store.read(LINEAGE).ok().flatten().and_then(|it| serde_json::from_slice(&it).ok());
        let lineage = match stored {
            Some(lineage) => lineage,
            None => Lineage { id: random_id()?, revision: 0 },
        };
        let rules = self.rules().and_then(|document| read_rules(&document)).ok();
        let is_downloading = !matches!(self.inner.store.read(WAITING), Ok(None));
        *self.stamp_parts() = StampParts { lineage, rules: rules.as_ref().map(rules_digest), is_downloading };
        Ok(())
    }

    /// Durably writes a batch that changes the desired state, together with the next revision.
    pub(super) fn commit_desired(
        &self,
        mut batch: Vec<(String, Option<Vec<u8>>)>,
        change: StampChange<'_>,
    ) -> Result<(), CheckpointError> {
        let mut current = self.stamp_parts();
        let id = if change.is_discard { random_id()? } else { current.lineage.id };
        let next = StampParts {
            lineage: Lineage { id, revision: current.lineage.revision.saturating_add(1) },
            rules: change.rules.map(rules_digest).or(current.rules),
            is_downloading: change.is_downloading.unwrap_or(current.is_downloading),
        };
        // Serializing two numbers cannot fail.
        batch.push((LINEAGE.to_owned(), serde_json::to_vec(&next.lineage).ok()));
        self.commit(&batch)?;
        *current = next;
        Ok(())
    }

    fn stamp_parts(&self) -> MutexGuard<'_, StampParts> {
        self.inner.stamp.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a digest that is equal for two replicas that follow the same rules. It omits the last statuses and the
/// precomputed timetables, which depend on when a replica received the rules.
fn rules_digest(rules: &ClusterRules) -> Digest {
    let mut rules = rules.clone();
    rules.applications.retain(|_, rules| {
        rules.last = None;
        if let Some(windows) = rules.windows.take_if(|windows| !windows.definitions.is_empty()) {
            let SyncWindowSchedule { definitions, problem, .. } = windows;
            rules.windows = Some(SyncWindowSchedule { definitions, problem, ..SyncWindowSchedule::default() });
        }
        *rules != ApplicationRules { uid: rules.uid.clone(), ..ApplicationRules::default() }
    });
    // Serializing maps with string keys cannot fail.
    Digest::of(&serde_json::to_vec(&rules).unwrap_or_default())
}

fn random_id() -> Result<u64, CheckpointError> {
    let mut bytes = [0; 8];
    SystemRandom::new().fill(&mut bytes).map_err(|_| CheckpointError::NoRandomness)?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::NamespacedName;
    use windlass_protocol::session::{DesiredChange, DownloadingApplication};

    use super::*;

    fn save(checkpoint: &Checkpoint, shop: ApplicationRules) -> CheckpointStamp {
        let mut rules = ClusterRules::default();
        rules.applications.insert("argocd/shop".to_owned(), ApplicationRules { uid: "uid".to_owned(), ..shop });
        checkpoint.save_rules(&rules.document().unwrap()).unwrap();
        checkpoint.stamp()
    }

    #[tokio::test]
    async fn the_stamp_follows_the_desired_state_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Checkpoint::open(folder.path(), 1 << 20).unwrap();
        let checkpoint = open();
        let empty = checkpoint.stamp();
        let recalled = save(&checkpoint, ApplicationRules { last: Some(Box::default()), ..Default::default() });
        assert_eq!(recalled, CheckpointStamp { revision: 1, ..empty }, "a last status is no rule");
        let paused = save(&checkpoint, ApplicationRules { skip_reconcile: true, ..Default::default() });
        assert!(paused.content.is_some() && paused.content != empty.content);

        let downloading = [(NamespacedName::new("argocd", "shop"), DownloadingApplication::default())].into();
        checkpoint.accept(&DesiredChange { downloading, ..DesiredChange::default() }).unwrap();
        drop(checkpoint);
        let checkpoint = open();
        assert_eq!(checkpoint.stamp(), CheckpointStamp { revision: 3, content: None, ..empty });
        checkpoint.accept(&DesiredChange::default()).unwrap();
        assert_eq!(checkpoint.stamp(), CheckpointStamp { revision: 4, ..paused });

        checkpoint.discard().await.unwrap();
        assert!(checkpoint.stamp().lineage != empty.lineage && checkpoint.stamp().content == empty.content);
    }
}

//! Clears a checkpoint that may be outdated, so that the agent does not apply it.

use windlass_protocol::rules::ClusterRules;

use super::{Checkpoint, CheckpointError, POSITION, RULES, history::MARK, stamp::StampChange};

/// The keys, or the prefixes of the keys, of all records about desired state and its progress.
const DESIRED_STATE: [&str; 7] = [POSITION, RULES, MARK, "download/", "assignment/", "tombstone/", "resume/"];

impl Checkpoint {
    /// Removes all desired state and sync progress in one batch. Blobs remain until garbage collection, so they need
    /// not be fetched again.
    ///
    /// The caller must have stopped the executor and the session. This first waits for their pending disk writes, which
    /// could otherwise restore part of the old state.
    ///
    /// # Errors
    /// Fails if a disk operation fails.
    pub(crate) async fn discard(&self) -> Result<(), CheckpointError> {
        self.finish_work().await;
        self.run(|checkpoint| {
            let mut batch = Vec::new();
            for prefix in DESIRED_STATE {
                batch.extend(checkpoint.inner.store.scan(prefix)?.into_iter().map(|scanned| (scanned.key, None)));
            }
            let rules = ClusterRules::default();
            checkpoint.commit_desired(
                batch,
                StampChange { rules: Some(&rules), is_downloading: Some(false), is_discard: true },
            )
        })
        .await
    }
}

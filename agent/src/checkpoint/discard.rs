//! Empties a checkpoint that this process must not work from any more.

use super::{Checkpoint, CheckpointError, POSITION, RULES};

/// The keys, or the prefixes of the keys, of all records about desired state and its progress.
const DESIRED_STATE: [&str; 5] = [POSITION, RULES, "assignment/", "tombstone/", "resume/"];

impl Checkpoint {
    /// Removes all desired state and progress in one batch. Content stays until it is collected, so it is not fetched again.
    ///
    /// The caller has stopped the executor and the session. Disk work that they began is awaited, because it would otherwise
    /// leave a part of the old state behind.
    ///
    /// # Errors
    /// The disk refuses.
    pub(crate) async fn discard(&self) -> Result<(), CheckpointError> {
        drop(self.inner.work.write().await);
        self.run(|checkpoint| {
            let mut batch = Vec::new();
            for prefix in DESIRED_STATE {
                batch.extend(checkpoint.inner.store.scan(prefix)?.into_iter().map(|scanned| (scanned.key, None)));
            }
            checkpoint.commit(&batch)
        })
        .await
    }
}

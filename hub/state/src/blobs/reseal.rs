//! Sealed blobs follow the operator key of the group. Names and contents stay, so nothing that refers to them changes.

use std::sync::PoisonError;

use bytes::Bytes;
use windlass_hub_core::state::KeyId;
use windlass_protocol::ids::Digest;

use super::{BundleError, Bundles};

impl Bundles {
    /// Seals every blob on this disk with `key` that is sealed with another one. Blocks.
    ///
    /// # Errors
    /// [`BundleError`] when the store fails; what was done stays.
    pub fn reseal(&self, key: KeyId) -> Result<(), BundleError> {
        let is_outdated = |head: &[u8]| self.sealer.is_outdated(key, head);
        let packs = self.blobs.renew(&is_outdated, &|digest, content| self.renewed(key, &Digest(digest.0), content))?;
        if packs > 0 {
            // A damaged blob is given up on the way.
            self.shared.whole.lock().unwrap_or_else(PoisonError::into_inner).clear();
            self.shared.wanted.notify_one();
        }
        Ok(())
    }

    /// Whether this hub holds the operator key of its group.
    pub fn holds_key(&self) -> bool {
        self.sealer.key_id().is_ok()
    }

    /// Tells one way to name sealed blobs from another; `None` without the group's key.
    pub fn naming(&self) -> Option<Digest> {
        self.sealer.name(&[]).ok()
    }

    /// A blob as it is to lie on the disk.
    pub fn renewed(&self, key: KeyId, digest: &Digest, content: Bytes) -> Bytes {
        if !self.sealer.is_outdated(key, &content) {
            return content;
        }
        // What only looks as if it were sealed stays what it is.
        self.sealer.reseal(key, &digest.0, &content).map_or(content, Bytes::from)
    }
}

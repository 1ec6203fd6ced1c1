//! Encrypts a hub's older operator keys with the newest key in its key file, for the duration of a key rotation.
//!
//! The copy lets a hub restart with only the newest key while its data still needs an older one.

use std::sync::{Arc, PoisonError};

use windlass_hub_core::{apply::LOADED_KEYS_MAX, state::KeyId};

use super::{OPERATOR_KEY_BYTES, SealError, Sealer, keys::OperatorKey};

/// The associated data with which the older keys are encrypted.
const PREVIOUS: &[u8] = b"previous operator keys";

/// The operator keys of a hub at one moment.
#[derive(Debug)]
pub(crate) struct KeyInventory {
    /// The keys in the key file, with the newest last.
    pub(crate) in_file: Vec<KeyId>,
    /// The keys in the file or in memory, except the newest one in the file.
    pub(crate) previous: Vec<KeyId>,
}

impl Sealer {
    pub(crate) fn inventory(&self) -> KeyInventory {
        let keys = self.keys();
        let older = keys.all().iter().rev().skip(1).take(2 * LOADED_KEYS_MAX);
        KeyInventory { in_file: keys.in_file(), previous: older.map(|key| key.id).collect() }
    }

    /// Returns the keys `previous`, encrypted with the key `newest`.
    pub(crate) fn seal_keys(&self, newest: KeyId, previous: &[KeyId]) -> Result<Vec<u8>, SealError> {
        let keys = self.keys();
        let secrets: Vec<_> = previous.iter().map(|id| Ok(keys.get(*id)?.secret)).collect::<Result<_, SealError>>()?;
        self.seal_with(keys.get(newest)?, PREVIOUS, secrets.as_flattened())
    }

    /// Makes the keys that [`Self::seal_keys`] encrypted usable. They are not reported as being in the key file.
    pub(crate) fn load_keys(&self, sealed: &[u8]) -> Result<(), SealError> {
        let content = self.open(PREVIOUS, sealed)?;
        let (secrets, []) = content.as_chunks::<OPERATOR_KEY_BYTES>() else { return Err(SealError::Damaged) };
        let loaded = secrets.iter().rev().map(|secret| OperatorKey::new(secret).map(Arc::new));
        let loaded: Vec<_> = loaded.collect::<Result<_, _>>()?;
        let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        *keys = Arc::new(keys.as_ref().clone().with_older(&loaded));
        Ok(())
    }
}

//! Serializes a run's Raft log with state hashes, so that tests can check that later Windlass versions replay it to the
//! same states.

use std::sync::Arc;

use windlass_hub_core::{Envelope, State, command::EncodeError, snapshot};

/// The number of log entries between two state hashes in a recording.
const HASHED_EVERY: usize = 10;

/// Serializes a log as length-prefixed entries. A length of 0 is followed by the hash of the state at that point.
///
/// # Errors
/// Fails if an entry exceeds the size limit for proposals.
pub fn recording(log: &[Arc<Envelope>]) -> Result<Vec<u8>, EncodeError> {
    let (mut bytes, mut state) = (Vec::new(), State::default());
    for entries in log.chunks(HASHED_EVERY) {
        for entry in entries {
            let encoded = entry.encode(state.layout())?;
            let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX);
            bytes.extend(length.to_le_bytes());
            bytes.extend(encoded);
            state.apply(entry);
        }
        bytes.extend(0_u32.to_le_bytes());
        bytes.extend(snapshot::hash(&state).0);
    }
    Ok(bytes)
}

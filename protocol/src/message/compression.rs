//! The types for compressed messages. The crate `windlass-compression` does the compressing.

use serde::{Deserialize, Serialize};
use windlass_model::ids::Digest;

/// The key that separates [`DetailBase::proof`] from other digests. It is not secret.
const PROOF_KEY: &[u8; 32] = b"windlass: base of a status delta";

/// A reference to the earlier [`Detail`](super::Detail) that a new one was compressed against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetailBase {
    pub digest: Digest,
    /// A second hash of the content, which shows that the agent has it. Otherwise an agent that knows only a digest
    /// could make the hub copy another cluster's data into its own status.
    pub proof: [u8; 16],
}

impl DetailBase {
    /// Returns the reference to `content`.
    #[must_use]
    pub fn of(content: &[u8]) -> Self {
        let proof = Digest::keyed(PROOF_KEY, content).0.first_chunk::<16>().copied().unwrap_or_default();
        Self { digest: Digest::of(content), proof }
    }
}

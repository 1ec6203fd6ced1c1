//! Compresses each detailed status against the one that was last sent for the same Application.
//!
//! Invariant: a base was either sent earlier in this session, or belongs to a report that a hub has committed. A hub
//! that lacks a base anyway, for example after a restore, ends the session without committing the report. A session
//! that starts after an uncommitted detailed status uses no earlier base, so the retry succeeds.

use std::collections::BTreeMap;

use windlass_compression::{compress, compress_delta, decompress};
use windlass_protocol::{
    ids::{Digest, NamespacedName, ReceiptSeq},
    message::{CHUNK_BYTES, DetailBase, ReceiptUpload},
    session::BLOB_BYTES_MAX,
};

/// The maximum total size of the compressed bases. Above it, an Application's status is compressed without a base.
const BASES_BYTES_MAX: usize = 8 << 20;

/// The detailed status that was last sent for each Application.
#[derive(Debug, Default)]
pub(super) struct SentDetails {
    bases: BTreeMap<NamespacedName, SentDetail>,
    /// The total size of the frames in `bases`.
    bytes: usize,
    /// The newest report that was sent with a detailed status.
    sent: Option<ReceiptSeq>,
    committed: Option<ReceiptSeq>,
}

#[derive(Debug)]
struct SentDetail {
    base: DetailBase,
    seq: ReceiptSeq,
    /// The compressed content.
    frame: Vec<u8>,
}

impl SentDetails {
    /// Prepares for sending the queue from its start. Forgets all bases if the hub may have refused one.
    pub(super) fn restart(&mut self) {
        if self.sent > self.committed {
            *self = Self::default();
        }
    }

    pub(super) const fn record_commit(&mut self, up_to: ReceiptSeq) {
        self.committed = Some(up_to);
    }

    /// Removes the base of an Application and returns it.
    fn take(&mut self, application: &NamespacedName) -> Option<SentDetail> {
        let sent = self.bases.remove(application)?;
        self.bytes = self.bytes.saturating_sub(sent.frame.len());
        Some(sent)
    }

    pub(super) fn forget(&mut self, application: &NamespacedName) {
        self.take(application);
    }

    /// Returns the messages that transfer `content`, the detailed status of the report `seq`.
    pub(super) fn encode(
        &mut self,
        application: &NamespacedName,
        seq: ReceiptSeq,
        digest: Digest,
        content: &[u8],
    ) -> Vec<ReceiptUpload> {
        self.sent = Some(seq);
        let is_in_flight = |sent: &SentDetail| sent.base.digest == digest && Some(sent.seq) > self.committed;
        if self.bases.get(application).is_some_and(is_in_flight) {
            return Vec::new();
        }
        let previous = self.take(application);
        let Ok(whole) = compress(content) else { return super::chunks(digest, content).collect() };
        let delta = previous.and_then(|previous| {
            let base = decompress(&previous.frame, BLOB_BYTES_MAX).ok()?;
            Some((Some(previous.base), compress_delta(&base, content).ok()?))
        });
        let (base, frame) = delta.unwrap_or_else(|| (None, whole.clone()));
        if self.bytes.saturating_add(whole.len()) <= BASES_BYTES_MAX {
            self.bytes += whole.len();
            self.bases.insert(application.clone(), SentDetail { base: DetailBase::of(content), seq, frame: whole });
        }
        if frame.len() > CHUNK_BYTES {
            return super::chunks(digest, content).collect();
        }
        vec![ReceiptUpload::CompressedDetail { base, frame }]
    }
}

#[cfg(test)]
mod tests {
    use windlass_compression::decompress_delta;

    use super::*;

    /// An agent and a hub that exchange the detailed statuses of two Applications.
    #[derive(Default)]
    struct Peers {
        agent: SentDetails,
        hub: BTreeMap<Digest, Vec<u8>>,
        seq: u64,
    }

    fn status(version: u8) -> Vec<u8> {
        (0..100_u8).flat_map(|resource| Digest::of(&[resource]).0).chain([version]).collect()
    }

    impl Peers {
        fn encode(&mut self, name: &str, version: u8) -> Vec<ReceiptUpload> {
            self.seq += 1;
            let application = NamespacedName { namespace: "argocd".to_owned(), name: name.to_owned() };
            let content = status(version);
            self.agent.encode(&application, ReceiptSeq(self.seq), Digest::of(&content), &content)
        }

        /// Sends a status and returns the size of its frame, or `None` if the hub lacks the base.
        fn send(&mut self, name: &str, version: u8) -> Option<usize> {
            let mut bytes = 0;
            for upload in self.encode(name, version) {
                let ReceiptUpload::CompressedDetail { base, frame } = upload else { panic!("{upload:?}") };
                let base = base.map_or(Some(Vec::new()), |base| self.hub.get(&base.digest).cloned())?;
                let content = decompress_delta(&base, &frame, BLOB_BYTES_MAX).unwrap();
                self.hub.insert(Digest::of(&content), content);
                bytes += frame.len();
            }
            assert!(self.hub.contains_key(&Digest::of(&status(version))));
            Some(bytes)
        }

        fn commit(&mut self) {
            self.agent.record_commit(ReceiptSeq(self.seq));
        }
    }

    #[test]
    fn only_the_change_is_sent_even_after_a_reconnection() {
        let mut peers = Peers::default();
        assert!(peers.send("shop", 1).unwrap() > 3200);
        assert_eq!(peers.send("shop", 1), Some(0));
        peers.commit();
        peers.agent.restart();
        assert!(peers.send("shop", 2).unwrap() < 60);
    }

    #[test]
    fn a_hub_that_lost_the_bases_costs_one_session() {
        let mut peers = Peers::default();
        peers.send("shop", 1).unwrap();
        peers.send("till", 2).unwrap();
        peers.commit();
        peers.hub.clear();
        assert_eq!(peers.send("shop", 3), None);
        peers.agent.restart();
        assert!(peers.send("shop", 3).is_some() && peers.send("till", 4).is_some());
    }

    #[test]
    fn no_order_of_reports_commits_and_lost_sessions_refers_to_a_missing_base() {
        for mut events in 0..4_u32.pow(5) {
            let mut peers = Peers::default();
            for version in 0..5 {
                match events % 4 {
                    0 => assert!(peers.send("shop", version).is_some()),
                    1 => assert!(peers.send("shop", 0).is_some()),
                    2 => peers.commit(),
                    _ => {
                        peers.encode("shop", version);
                        peers.agent.restart();
                    }
                }
                events /= 4;
            }
        }
    }
}

//! Compresses each detailed status against an earlier one of the same Application, its base.
//!
//! The base is the status that was sent last. The exception is a status that is incomplete because a sync is in
//! progress: the status after the sync has more in common with the one before it.
//!
//! Invariant: a base was either sent in this session, or belonged to the Application's newest committed report when
//! the session started. The hub protects both from garbage collection. A hub that lacks a base anyway, for example
//! after a restore, ends the session without committing the report. A session that starts after an uncommitted detailed
//! status uses no earlier base, so the retry succeeds.

use std::collections::BTreeMap;

use windlass_compression::{compress_delta, compress_delta_quickly, compress_for_memory, decompress};
use windlass_model::ids::{Digest, NamespacedName, ReceiptSeq};
use windlass_protocol::{
    message::{CHUNK_BYTES, DetailBase, ReceiptUpload},
    session::BLOB_BYTES_MAX,
};

/// The maximum total size of the compressed bases. Above it, an Application's status is compressed without a base.
const BASES_BYTES_MAX: usize = 8 << 20;

/// The size of a detailed status, about 400 resources, above which thorough compression would take longer than the sync.
const THOROUGH_BYTES_MAX: usize = 128 << 10;

/// The base of each Application.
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
    /// The compressed content of the base.
    frame: Vec<u8>,
    /// The digest of the status that was sent last.
    newest: Digest,
    /// The report with which that status was sent.
    seq: ReceiptSeq,
}

impl SentDetails {
    /// Prepares for sending the queue from its start. Forgets all bases if the hub may have refused one.
    pub(super) fn restart(&mut self) {
        if self.sent > self.committed {
            *self = Self::default();
        }
        self.bases.retain(|_, sent| sent.base.digest == sent.newest);
        self.bytes = self.bases.values().map(|sent| sent.frame.len()).sum();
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

    /// Returns the messages that transfer `content`, the detailed status of the report `seq`. `is_transient` is whether
    /// a sync or comparison is in progress.
    pub(super) fn encode(
        &mut self,
        application: &NamespacedName,
        seq: ReceiptSeq,
        (digest, content): (Digest, &[u8]),
        is_transient: bool,
    ) -> Vec<ReceiptUpload> {
        self.sent = Some(seq);
        let is_in_flight = |sent: &SentDetail| sent.newest == digest && Some(sent.seq) > self.committed;
        if self.bases.get(application).is_some_and(is_in_flight) {
            return Vec::new();
        }
        let previous =
            self.take(application).and_then(|sent| Some((decompress(&sent.frame, BLOB_BYTES_MAX).ok()?, sent)));
        let base = previous.as_ref().map(|(_, sent)| sent.base);
        let earlier = previous.as_ref().map(|(earlier, _)| earlier.as_slice()).unwrap_or_default();
        let compress = if content.len() > THOROUGH_BYTES_MAX { compress_delta_quickly } else { compress_delta };
        let Ok(frame) = compress(earlier, content) else { return super::chunks(digest, content).collect() };
        let next = match previous {
            Some((earlier, sent)) if is_transient && content.len() < earlier.len() => Some((sent.base, sent.frame)),
            Some(_) => compress_for_memory(content).ok().map(|whole| (DetailBase::of(content), whole)),
            None => Some((DetailBase::of(content), frame.clone())),
        };
        if let Some((base, frame)) = next.filter(|(_, frame)| self.bytes + frame.len() <= BASES_BYTES_MAX) {
            self.bytes += frame.len();
            self.bases.insert(application.clone(), SentDetail { base, frame, newest: digest, seq });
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

    /// The version of a status from the middle of a sync, which lacks half of the resources.
    const SYNCING: u8 = 99;

    fn status(version: u8) -> Vec<u8> {
        let resources: u8 = if version == SYNCING { 50 } else { 100 };
        (0..resources).flat_map(|resource| Digest::of(&[resource]).0).chain([version]).collect()
    }

    impl Peers {
        fn encode(&mut self, name: &str, version: u8) -> Vec<ReceiptUpload> {
            self.seq += 1;
            let application = NamespacedName { namespace: "argocd".to_owned(), name: name.to_owned() };
            let content = status(version);
            self.agent.encode(&application, ReceiptSeq(self.seq), (Digest::of(&content), &content), version == SYNCING)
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
    fn one_change_in_a_large_status_is_sent_in_few_bytes() {
        for count in [2_000, 10_000] {
            let status = |changed: u32| {
                let entry = |number: u32| {
                    let name = Digest::of(&number.to_le_bytes()).short();
                    let result = if number == changed { "configured" } else { "unchanged" };
                    format!(
                        r#"{{"version":"v1","kind":"ConfigMap","namespace":"shop","name":"{name}","status":"Synced","message":"configmap/{name} {result}"}},"#
                    )
                };
                (0..count).map(entry).collect::<String>().into_bytes()
            };
            let (mut sent, application) = (SentDetails::default(), NamespacedName::new("argocd", "shop"));
            let (earlier, content) = (status(10), status(count / 2));
            assert!(content.len() > THOROUGH_BYTES_MAX);
            sent.encode(&application, ReceiptSeq(1), (Digest::of(&earlier), &earlier), false);
            let uploads = sent.encode(&application, ReceiptSeq(2), (Digest::of(&content), &content), false);
            let [ReceiptUpload::CompressedDetail { frame, .. }] = uploads.as_slice() else { panic!("not one frame") };
            assert!(frame.len() < 1_000, "{} bytes for {count} resources", frame.len());
            assert_eq!(decompress_delta(&earlier, frame, BLOB_BYTES_MAX).unwrap(), content);
        }
    }

    #[test]
    fn an_incomplete_status_does_not_replace_the_base_until_the_session_ends() {
        let mut peers = Peers::default();
        peers.send("shop", 1).unwrap();
        assert!(peers.send("shop", SYNCING).unwrap() < 60);
        assert!(peers.send("shop", 2).unwrap() < 60);
        peers.send("shop", SYNCING).unwrap();
        peers.commit();
        peers.hub.retain(|digest, _| *digest == Digest::of(&status(SYNCING)));
        peers.agent.restart();
        assert!(peers.send("shop", 3).is_some(), "the hub keeps only the newest status between sessions");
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
                    1 => assert!(peers.send("shop", SYNCING).is_some()),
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

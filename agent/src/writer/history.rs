//! The history that the Lease records. An agent whose checkpoint is lost or older presents it to a hub, so that a
//! reverted hub is still noticed.

use serde_json::Value;
use windlass_engine::writer::lease::LeaseRecord;
use windlass_formats::json;
use windlass_protocol::history::{HistoryClaim, HistoryMark};

const MARK: [&str; 3] = ["metadata", "annotations", "windlass.io/history"];

/// The marks of the hubs' history that this process knows apart from its checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaseHistory {
    /// The position and the mark in the Lease.
    recorded: HistoryClaim,
    /// The mark of the newest desired state that this process has stored.
    accepted: Option<HistoryMark>,
}

impl LeaseHistory {
    /// Reads a Lease. One from an earlier Cluster of the same name records nothing about `cluster`.
    pub(super) fn read(&mut self, lease: Option<(&Value, &LeaseRecord)>, cluster: Option<&str>) {
        let own = lease.filter(|(_, record)| record.cluster.as_deref() == cluster);
        self.recorded = own.map_or_else(HistoryClaim::default, |(lease, record)| {
            HistoryClaim::new(record.position, serde_json::from_str(json::text(lease, &MARK)).ok())
        });
    }

    pub(super) fn write(self, lease: &mut Value) {
        match self.accepted.or(self.recorded.mark).and_then(|mark| serde_json::to_string(&mark).ok()) {
            Some(mark) => json::set(lease, &MARK, mark.into()),
            None => drop(json::remove(lease, &MARK)),
        }
    }

    pub(crate) const fn note_accepted(&mut self, mark: Option<HistoryMark>) {
        self.accepted = mark;
    }

    /// Returns the claim of the checkpoint, or that of the Lease if it is newer.
    pub(crate) fn newest_claim(self, checkpoint: HistoryClaim) -> HistoryClaim {
        let position = |claim: HistoryClaim| (claim.epoch, claim.generation);
        if position(self.recorded) > position(checkpoint) { self.recorded } else { checkpoint }
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::{Epoch, Generation};

    use super::*;

    #[test]
    fn an_agent_without_a_checkpoint_claims_the_history_in_the_lease_of_its_cluster() {
        let position = (Epoch(1), Generation(7));
        let mark = Some(HistoryMark { epoch: position.0, generation: position.1, tag: u64::MAX });
        let record = LeaseRecord { cluster: Some("uid".to_owned()), position, ..LeaseRecord::default() };
        let mut lease = serde_json::json!({});
        LeaseHistory { accepted: mark, ..LeaseHistory::default() }.write(&mut lease);

        let (mut successor, blank) = (LeaseHistory::default(), HistoryClaim::default());
        for _ in 0..2 {
            successor.read(Some((&lease, &record)), Some("uid"));
            assert_eq!(successor.newest_claim(blank), HistoryClaim::new(position, mark));
            successor.write(&mut lease);
        }
        let newer = HistoryClaim::new((Epoch(1), Generation(8)), None);
        assert_eq!(successor.newest_claim(newer), newer);
        successor.read(Some((&lease, &record)), Some("other"));
        assert_eq!(successor.newest_claim(blank), blank);
    }
}

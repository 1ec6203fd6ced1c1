//! Decides whether a checkpoint includes all desired state that another process may have written from.
//!
//! The position alone cannot show that. Pauses, sync windows and settings change without a new generation, and a partly
//! downloaded generation still has older assignments. Such states have no order between two checkpoints, so the Lease
//! also records a [`CheckpointStamp`].
//!
//! Invariant: a checkpoint is current only if it continues the recorded one, or has the same complete content.
//!
//! The content's digest covers only the rules that the agent's version knows, so an upgrade can change it. A connected agent
//! then fetches its desired state again. An air-gapped one cannot, and relies on the lineage and the revision.

use windlass_model::ids::Digest;

use super::{Position, Writer};

/// The identity of a checkpoint's desired state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointStamp {
    /// A random number that the checkpoint keeps until it is discarded.
    pub lineage: u64,
    /// The number of changes to the assignments and rules. It is zero in a checkpoint that predates stamps.
    pub revision: u64,
    /// The digest of the rules, or `None` while some assignments of the position are still downloading.
    pub content: Option<Digest>,
}

/// The desired state in this process's checkpoint on which a write is based.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointVersion {
    pub position: Position,
    /// The [`CheckpointStamp::revision`].
    pub revision: u64,
}

impl Writer {
    /// Sets whether the agent is air-gapped.
    pub const fn set_air_gapped(&mut self, is_air_gapped: bool) {
        self.is_air_gapped = is_air_gapped;
    }

    /// Returns the checkpoint's stamp. An air-gapped agent keeps the one that another version has recorded for the same
    /// revision, so that this version can also return after a failed upgrade.
    fn own_stamp(&self) -> CheckpointStamp {
        let is_same = |it: &CheckpointStamp| (it.lineage, it.revision) == (self.stamp.lineage, self.stamp.revision);
        self.recorded_stamp.filter(|recorded| self.is_air_gapped && is_same(recorded)).unwrap_or(self.stamp)
    }

    /// Records the checkpoint's stamp. Call this at the start, and after each stored change before the executor
    /// receives it.
    pub const fn handle_stamp(&mut self, stamp: CheckpointStamp) {
        self.stamp = stamp;
    }

    /// Returns the newest desired state in the checkpoint.
    #[must_use]
    pub const fn version(&self) -> CheckpointVersion {
        CheckpointVersion { position: self.position, revision: self.stamp.revision }
    }

    /// Returns whether the Lease records this version of the checkpoint, or a later one.
    pub(super) fn is_recorded(&self, version: CheckpointVersion) -> bool {
        let includes =
            |recorded: CheckpointStamp| recorded.lineage == self.stamp.lineage && recorded.revision >= version.revision;
        version.position <= self.recorded && (self.continuous_to.is_none() || self.recorded_stamp.is_some_and(includes))
    }

    /// Returns whether another process may have written from desired state that the checkpoint lacks.
    pub(super) fn has_missed_work(&self) -> bool {
        self.continuous_to.is_some_and(|position| position < self.recorded || !self.includes_recorded_stamp())
    }

    /// Returns the stamp that this process writes to the Lease. It keeps the recorded one until it may write from its
    /// own checkpoint.
    pub(super) fn stamp_to_record(&self) -> Option<CheckpointStamp> {
        let is_usable = self.continuous_to.is_some() && !self.must_discard && self.position >= self.recorded;
        // A holder has checked its checkpoint when it acquired the Lease, and has received every change since.
        let is_current = is_usable && (self.is_lease_holder() || !self.has_missed_work());
        if is_current { Some(self.own_stamp()) } else { self.recorded_stamp }
    }

    fn includes_recorded_stamp(&self) -> bool {
        let own = self.own_stamp();
        let Some(recorded) = self.recorded_stamp else {
            // The last holder, if any, predates stamps. It may have completed a download that this checkpoint has not.
            return own.content.is_some() || own.revision == 0 || self.recorded == Position::default();
        };
        let is_continuation = own == recorded || (own.lineage == recorded.lineage && own.revision > recorded.revision);
        is_continuation || (own.content.is_some() && own.content == recorded.content && self.position == self.recorded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_that_reads_more_rules_keeps_an_air_gapped_checkpoint() {
        let recorded = CheckpointStamp { lineage: 7, revision: 3, content: Some(Digest::of(b"known before")) };
        for (is_air_gapped, revision, is_kept) in [(true, 3, true), (true, 2, false), (false, 3, false)] {
            let mut writer = Writer::new(Some("upgraded".to_owned()), Some(Position::default()));
            writer.set_air_gapped(is_air_gapped);
            writer.handle_stamp(CheckpointStamp { revision, content: Some(Digest::of(b"known now")), ..recorded });
            writer.recorded_stamp = Some(recorded);
            assert_eq!((writer.has_missed_work(), writer.stamp_to_record()), (!is_kept, Some(recorded)));
        }
    }
}

//! The comparison of an agent's history with the hub's, and the list of releases with which an agent answers a hub that
//! may be behind it.
//!
//! Generations cannot show that a hub's data directory was reverted, because the hub reuses their numbers. Each
//! generation therefore has a random tag. The agent stores the newest one as its [`HistoryMark`], and presents it in its
//! hello and in its reports.

use serde::{Deserialize, Serialize};
use windlass_formats::added;
use windlass_model::ids::{Digest, Epoch, Generation, NamespacedName, OperationId};

use crate::{
    codec,
    message::{Assignment, Hello},
};

/// The prefix of the capability that contains an agent's [`HistoryClaim`].
const CLAIM_CAPABILITY: &str = "history=";
/// The maximum number of generations whose tags a hub keeps for one cluster.
const ENTRIES_MAX: usize = 128;
/// The number of oldest and of newest entries that a full history always keeps. An agent whose acknowledgement was lost
/// has one of the oldest, and an export in progress has one of the newest.
const ENTRIES_KEPT: usize = 16;
/// The maximum encoded size of one [`RunningApplication`]. The hub treats a larger one as unknown.
pub const RUNNING_BYTES_MAX: usize = 64 * 1024;
/// The encoded size at which a [`RunningReport`] is closed, which keeps it within a frame and a Raft log entry.
const REPORT_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of Applications in one [`RunningReport::Applications`].
const REPORT_APPLICATIONS_MAX: usize = 200;

/// One generation of a cluster's desired state in one history of the hubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryMark {
    pub epoch: Epoch,
    pub generation: Generation,
    pub tag: u64,
}

/// The newest desired state that an agent has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HistoryClaim {
    pub epoch: Epoch,
    pub generation: Generation,
    /// The agent's mark, or `None` if no hub has sent one.
    pub mark: Option<HistoryMark>,
    /// The sequence number of the last export that the agent imported in this epoch, or zero.
    pub export: u64,
}

impl HistoryClaim {
    /// Returns the claim of an agent with this position and mark. A mark of an earlier epoch is dropped.
    #[must_use]
    pub fn new(position: (Epoch, Generation), mark: Option<HistoryMark>) -> Self {
        let (epoch, generation) = mark.map_or(position, |mark| position.max((mark.epoch, mark.generation)));
        Self { epoch, generation, mark: mark.filter(|mark| mark.epoch == epoch), export: 0 }
    }

    /// Returns the claim in an agent's hello, if it has a valid one.
    #[must_use]
    pub fn of(hello: &Hello) -> Option<Self> {
        hello.capabilities.iter().find_map(|it| serde_json::from_str(it.strip_prefix(CLAIM_CAPABILITY)?).ok())
    }

    /// Returns the capability string that announces the claim.
    #[must_use]
    pub fn capability(&self) -> String {
        // Serializing numbers cannot fail.
        format!("{CLAIM_CAPABILITY}{}", serde_json::to_string(self).unwrap_or_default())
    }
}

/// The tags of the generations that a cluster's agent may have in the current epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct History {
    /// The highest generation that the agent had acknowledged when entries were dropped.
    floor: Generation,
    entries: Vec<HistoryEntry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HistoryEntry {
    generation: Generation,
    tag: u64,
    /// Whether a session or an export may have carried the generation.
    is_offered: bool,
}

impl History {
    /// Returns whether a mark of the current epoch belongs to this history.
    #[must_use]
    pub fn contains(&self, mark: &HistoryMark) -> bool {
        let is_same = |entry: &HistoryEntry| (entry.generation, entry.tag) == (mark.generation, mark.tag);
        mark.generation < self.floor || self.entries.iter().any(is_same)
    }

    /// Returns the mark of the newest generation.
    #[must_use]
    pub fn newest(&self, epoch: Epoch) -> Option<HistoryMark> {
        self.entries.last().map(|entry| HistoryMark { epoch, generation: entry.generation, tag: entry.tag })
    }

    /// Adds a generation, and drops those that the agent can no longer have or has never been offered.
    pub fn push(&mut self, (generation, tag): (Generation, u64), is_offered: bool, acknowledged: Generation) {
        self.floor = self.floor.max(acknowledged);
        self.entries.retain(|entry| entry.generation >= self.floor);
        self.entries.push(HistoryEntry { generation, tag, is_offered });
        if self.entries.len() > ENTRIES_MAX {
            let unsent = self.entries.iter().take(ENTRIES_MAX - ENTRIES_KEPT).position(|entry| !entry.is_offered);
            self.entries.remove(unsent.unwrap_or(ENTRIES_KEPT));
        }
    }

    /// Records that a session or an export carries this generation.
    pub fn note_offered(&mut self, generation: Generation) {
        self.entries.iter_mut().filter(|entry| entry.generation == generation).for_each(|it| it.is_offered = true);
    }
}

/// The release of one Application that an agent has in its checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunningApplication {
    pub assignment: Assignment,
    /// The bundle of the last successful sync.
    pub applied: Option<Digest>,
    /// The newest requested operation that the agent has seen.
    pub last_operation: OperationId,
    /// Whether a rule postpones prunes, as until the rollout of the release has succeeded.
    pub keeps_data: bool,
    /// Whether the agent's rules freeze the Application.
    pub is_frozen: bool,
    /// The result of `ClusterRules::write_permissions`.
    pub permissions: Digest,
    /// The target from which the Application was rolled back.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub rolled_back: Option<Digest>,
}

impl RunningApplication {
    /// Returns the encoded size in bytes, or `None` if it exceeds [`RUNNING_BYTES_MAX`].
    #[must_use]
    pub fn encoded_len(&self) -> Option<usize> {
        codec::encoded_len(self, RUNNING_BYTES_MAX).ok()
    }
}

/// One part of the list of an agent's releases. This enum is sent and stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunningReport {
    Applications(Vec<RunningApplication>),
    /// The last part. The agent has no Application other than these.
    Complete(Vec<NamespacedName>),
}

impl RunningReport {
    /// Splits an agent's releases into parts that each fit into one frame and one Raft log entry.
    #[must_use]
    pub fn parts(applications: Vec<RunningApplication>) -> Vec<Self> {
        let names = applications.iter().map(|it| it.assignment.application.clone()).collect();
        let (mut parts, mut open, mut bytes) = (Vec::new(), Vec::new(), 0_usize);
        for application in applications {
            let Some(size) = application.encoded_len() else { continue };
            if bytes + size > REPORT_BYTES_MAX || open.len() >= REPORT_APPLICATIONS_MAX {
                parts.push(Self::Applications(std::mem::take(&mut open)));
                bytes = 0;
            }
            bytes += size;
            open.push(application);
        }
        parts.extend((!open.is_empty()).then_some(Self::Applications(open)));
        parts.push(Self::Complete(names));
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(generation: u64, tag: u64) -> HistoryMark {
        HistoryMark { epoch: Epoch(1), generation: Generation(generation), tag }
    }

    #[test]
    fn a_reverted_history_never_contains_a_lost_mark_whatever_its_length() {
        let mut history = History::default();
        history.push((Generation(3), 30), true, Generation(2));
        for generation in 4..1_000 {
            history.push((Generation(generation), generation), generation % 2 == 0, Generation(3));
            assert!(!history.contains(&mark(7, 70)), "at generation {generation}");
            assert!(history.contains(&mark(3, 30)), "at generation {generation}");
        }
        assert_eq!(history.entries.len(), ENTRIES_MAX);
    }

    #[test]
    fn an_exported_generation_outlives_those_that_were_never_sent() {
        let mut history = History::default();
        for generation in 1..1_000 {
            history.push((Generation(generation), generation), false, Generation::ZERO);
            history.note_offered(Generation(400));
        }
        assert!(history.contains(&mark(400, 400)));
        assert_eq!(history.newest(Epoch(1)), Some(mark(999, 999)));
    }

    #[test]
    fn a_claim_survives_the_hello() {
        let claim = HistoryClaim::new((Epoch(1), Generation(4)), Some(mark(5, u64::MAX)));
        let mut hello = Hello { version_min: 1, version_max: 1, capabilities: Vec::new(), software: String::new() };
        assert_eq!(HistoryClaim::of(&hello), None);
        hello.capabilities.push(claim.capability());
        assert_eq!(HistoryClaim::of(&hello), Some(claim));
        assert_eq!(claim.generation, Generation(5));
        assert_eq!(HistoryClaim::new((Epoch(2), Generation(1)), claim.mark).mark, None);
    }
}

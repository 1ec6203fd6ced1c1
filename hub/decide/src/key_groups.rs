//! Decides which evidence a hub needs before it stores a member's copy of a key group's keys.
//!
//! A hub cannot tell a restart from a revert of its data directory, which may have lost a removal. So a copy from before the
//! hub's start does not show that its cluster is still a member.

/// The copy of a group's keys that a Cluster has before a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredCopy {
    Absent,
    /// A copy that may be older than the hub's start.
    Inherited,
    /// A copy that was written after the hub's start.
    Fresh,
}

/// The evidence of a membership that a write needs, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredEvidence {
    Nothing,
    /// All members have connected since the hub's start, and none has revealed a revert.
    Connections,
    /// The user has confirmed the member.
    Confirmation,
}

/// A write that changes one Cluster's copy of one group's keys.
#[derive(Clone, Copy, Debug)]
pub struct CopyWrite {
    pub stored: StoredCopy,
    /// The number of keys that the stored copy lacks.
    pub added_keys: usize,
    /// Whether the client has reported that its key file has a key that the hub's record of the group lacks.
    pub is_restored: bool,
}

impl CopyWrite {
    /// Returns the write of an ordinary rotation.
    #[must_use]
    pub const fn rotation(stored: StoredCopy) -> Self {
        Self { stored, added_keys: 1, is_restored: false }
    }

    /// Returns the evidence that this write needs. `confirm_after_restart` is the hub's setting of that name.
    #[must_use]
    pub const fn required_evidence(self, confirm_after_restart: bool) -> RequiredEvidence {
        match self.stored {
            StoredCopy::Fresh => RequiredEvidence::Nothing,
            // Even a write without a newer key makes the copy fresh, and it may come from an import.
            StoredCopy::Absent | StoredCopy::Inherited if confirm_after_restart => RequiredEvidence::Confirmation,
            StoredCopy::Absent => RequiredEvidence::Nothing,
            StoredCopy::Inherited if self.added_keys == 0 => RequiredEvidence::Nothing,
            // The hub may have lost a rotation, which no member needs to have received.
            StoredCopy::Inherited if self.added_keys > 1 || self.is_restored => RequiredEvidence::Confirmation,
            StoredCopy::Inherited => RequiredEvidence::Connections,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Add,
        Remove,
        Snapshot,
        Restart,
        Revert,
        /// A rotation, a restore or an import, without a confirmation.
        Write(usize, bool),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            Just(Event::Add),
            Just(Event::Remove),
            Just(Event::Snapshot),
            Just(Event::Restart),
            Just(Event::Revert),
            (0..3_usize, any::<bool>()).prop_map(|(added_keys, is_restored)| Event::Write(added_keys, is_restored)),
        ]
    }

    fn after_start(copy: StoredCopy) -> StoredCopy {
        if copy == StoredCopy::Absent { copy } else { StoredCopy::Inherited }
    }

    proptest! {
        #[test]
        fn with_the_setting_only_an_addition_ends_a_removal(events in prop::collection::vec(event(), 0..40)) {
            let (mut stored, mut snapshot, mut is_member) = (StoredCopy::Absent, StoredCopy::Absent, false);
            for event in events {
                match event {
                    Event::Add => (stored, is_member) = (StoredCopy::Fresh, true),
                    Event::Remove => (stored, is_member) = (StoredCopy::Absent, false),
                    Event::Snapshot => snapshot = stored,
                    Event::Restart => stored = after_start(stored),
                    Event::Revert => stored = after_start(snapshot),
                    Event::Write(added_keys, is_restored) => {
                        // Every member connects, and none reveals a revert.
                        let write = CopyWrite { stored, added_keys, is_restored };
                        if write.required_evidence(true) <= RequiredEvidence::Connections {
                            prop_assert!(is_member);
                            stored = StoredCopy::Fresh;
                        }
                    }
                }
            }
        }

        #[test]
        fn by_default_only_a_lost_rotation_needs_a_confirmation(
            stored in prop::sample::select(vec![StoredCopy::Absent, StoredCopy::Inherited, StoredCopy::Fresh]),
            added_keys in 0..4_usize,
            is_restored in any::<bool>(),
        ) {
            let write = CopyWrite { stored, added_keys, is_restored };
            let has_lost_rotation = stored == StoredCopy::Inherited && added_keys > usize::from(!is_restored);
            prop_assert_eq!(write.required_evidence(false) == RequiredEvidence::Confirmation, has_lost_rotation);
            prop_assert!(write.required_evidence(false) <= write.required_evidence(true));
        }
    }
}

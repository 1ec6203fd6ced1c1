//! The interface between Raft and the replicated state.

use std::io::{Read, Write};

/// The state machine that Raft replicates. It exists only in memory and is rebuilt from the newest snapshot and the log
/// entries after it.
pub trait Replicated: Send + Sync + 'static {
    /// Applies one committed command and returns the encoded result for its proposer.
    ///
    /// One task calls this in log order, with the same arguments on every node, and again during replay after a
    /// restart. Commands from the same log entry share an `index`.
    ///
    /// It must not panic: errors belong in the result.
    fn apply(&self, index: u64, term: u64, command: &[u8]) -> Vec<u8>;

    /// Returns whether a short command can take milliseconds to apply. Other short commands run on the async runtime.
    fn is_slow(&self, _command: &[u8]) -> bool {
        false
    }

    /// Returns the number of object changes since the last call of [`Replicated::snapshot`] or [`Replicated::restore`].
    /// It measures the work that a restart would have to repeat.
    fn changes_since_snapshot(&self) -> u64 {
        0
    }

    /// Returns whether the rules of [`Replicated::apply`] have changed since the last snapshot. A new snapshot then
    /// spares a restart the replay of entries under the earlier rules.
    fn has_new_rules(&self) -> bool {
        false
    }

    /// Returns a cheap, consistent copy of the current state, which is written to disk while later commands are
    /// applied. It is never called concurrently with [`Replicated::apply`].
    fn snapshot(&self) -> Box<dyn SnapshotSource>;

    /// Replaces the whole state with a snapshot that a [`SnapshotSource`] wrote. On error, the state is unchanged. The
    /// input's checksums have already been verified.
    fn restore(&self, input: &mut dyn Read) -> Result<(), RestoreError>;
}

/// A point-in-time copy of the state that can be written to a snapshot file.
pub trait SnapshotSource: Send {
    /// Serializes the state. Equal states must produce equal bytes. Runs on a thread that may block.
    fn write(self: Box<Self>, out: &mut dyn Write) -> std::io::Result<()>;
}

/// An error from restoring the state from a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The state was written by a newer Windlass version.
    #[error(
        "the snapshot has state version {found}, but this Windlass version supports up to {supported}; start the \
         newer version"
    )]
    Newer {
        found: u32,
        /// The newest state version that this binary can read.
        supported: u32,
    },
    #[error("cannot decode the state in the snapshot: {0}")]
    Malformed(String),
    #[error("cannot read the snapshot")]
    Io(#[from] std::io::Error),
}

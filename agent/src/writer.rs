//! Ensures that only one agent process writes to the cluster. [`Writer`] grants the write permits, and this module
//! shares it between tasks.
//!
//! | part | job |
//! |---|---|
//! | [`GatedCluster`] | the only cluster port that the executor and the hub's requests get: each write needs a permit |
//! | [`LeaseKeeper`] | reads and writes the Lease |
//! | [`readiness`] | publishes the result of the readiness probe |
//! | the uplink | reports the decisions of the hubs |

mod gate;
mod history;
mod lease;
pub(crate) mod readiness;

use std::time::Duration;

use tokio::{sync::watch, time::Instant};
use windlass_engine::writer::{Position, Role, WriteBlock, Writer, stamp::CheckpointStamp};
use windlass_formats::time::Millis;

pub(crate) use self::{
    gate::GatedCluster,
    history::LeaseHistory,
    lease::{LeaseKeeper, holder_name},
};

/// A problem with the Lease to report to the hub: the name of the cluster fact, and its message.
pub(crate) type LeaseNotice = (&'static str, String);

/// The [`Writer`] of this process, with its monotonic clock. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SharedWriter {
    state: watch::Sender<Writer>,
    /// The problem with the Lease that the hub should show, if there is one.
    pub(crate) notice: watch::Sender<Option<LeaseNotice>>,
    pub(crate) history: watch::Sender<LeaseHistory>,
    start: Instant,
}

impl SharedWriter {
    pub(crate) fn new(writer: Writer) -> Self {
        let (notice, history) = (watch::Sender::default(), watch::Sender::default());
        Self { state: watch::Sender::new(writer), notice, history, start: Instant::now() }
    }

    /// Calls `read` with the writer state and the current time.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Writer, Millis) -> T) -> T {
        read(&self.state.borrow(), self.now())
    }

    /// Calls `update` with the writer state and the current time. The new state applies to all writes once this
    /// returns.
    pub(crate) fn update(&self, update: impl FnOnce(&mut Writer, Millis)) {
        self.state.send_modify(|writer| update(writer, self.now()));
    }

    /// Records a stored change of assignments. Call this before the executor receives the change.
    pub(crate) fn note_accepted(&self, position: Position, stamp: CheckpointStamp) {
        self.update(|writer, _| {
            writer.handle_stamp(stamp);
            writer.handle_accepted(position);
        });
    }

    /// Returns a message if the cluster has had a newer desired state than the checkpoint, so that nothing is written.
    pub(crate) fn behind_message(&self) -> Option<String> {
        let block = self.read(|writer, now| writer.permit(writer.version(), now).err());
        block.filter(|block| matches!(block, WriteBlock::Behind { .. })).map(describe)
    }

    pub(crate) fn role(&self) -> Role {
        self.state.borrow().role()
    }

    /// Waits until the writer state satisfies `condition`. Cancel-safe.
    pub(crate) async fn until(&self, condition: impl FnMut(&Writer) -> bool) {
        // Waiting fails only without a sender, and `self` is one.
        let _ = self.state.subscribe().wait_for(condition).await;
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn instant(&self, at: Millis) -> Instant {
        self.start + Duration::from_millis(at.0)
    }
}

/// Returns the message for a write that has no permit.
fn describe(block: WriteBlock) -> String {
    let reason = match block {
        WriteBlock::NotActive => "this process is not the active agent".to_owned(),
        WriteBlock::LeaseUnconfirmed | WriteBlock::NotRecorded => "this agent cannot renew its Lease".to_owned(),
        WriteBlock::Behind { checkpoint, lease } => format!(
            "the desired state on this agent's disk (epoch {}, generation {}) is older than the state that the \
                 previous active agent applied (epoch {}, generation {}); waiting for a hub to send newer state",
            checkpoint.0, checkpoint.1, lease.0, lease.1
        ),
    };
    format!("{} because {reason}", windlass_model::status::WRITE_WITHHELD)
}

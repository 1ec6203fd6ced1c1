//! The task that sends the queued status reports of one session.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Notify, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use windlass_compression::MessageHistory;
use windlass_protocol::codec::Layout;
use windlass_transport::stream::{FrameSender, StreamError};

use crate::{
    executor::ExecutorShared,
    reporter::{Cursor, encode_frames},
};

/// The delay before resending status reports that the hub could not commit.
const BUSY_WAIT: Duration = Duration::from_secs(2);

/// A handle to the task that sends status reports. Dropping it stops the task.
pub(super) struct Uploads {
    _task: AbortOnDropHandle<()>,
    again: Arc<Notify>,
}

impl Uploads {
    pub(super) fn start(sender: FrameSender, layout: Layout, shared: Arc<ExecutorShared>) -> Self {
        let again = Arc::new(Notify::new());
        let restart = Arc::clone(&again);
        let task = tokio::spawn(async move {
            if let Err(error) = send_reports(sender, layout, &shared, &restart).await {
                tracing::debug!(%error, "cannot send status reports to the hub");
            }
        });
        Self { _task: AbortOnDropHandle::new(task), again }
    }

    /// Sends all uncommitted reports again after a delay.
    pub(super) fn resend(&self) {
        self.again.notify_one();
    }
}

async fn send_reports(
    mut sender: FrameSender,
    layout: Layout,
    shared: &ExecutorShared,
    restart: &Notify,
) -> Result<(), StreamError> {
    let mut cursor = Cursor::default();
    let mut history = MessageHistory::new(layout);
    loop {
        let uploads = shared.reporter().next_stamped_upload(&mut cursor, shared.time.clock().now());
        if let Some(uploads) = uploads {
            // One write lets a report share a packet with its detailed status.
            sender.send_frame(encode_frames(uploads, &mut history)?.into()).await?;
            continue;
        }
        tokio::select! {
            () = shared.reports.notified() => {}
            () = restart.notified() => {
                sleep(BUSY_WAIT).await;
                cursor = Cursor::default();
            }
        }
    }
}

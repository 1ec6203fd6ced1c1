//! Performs the disk and network steps of a resumable download, and reports its progress to the hub.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;
use windlass_engine::writer::WriteBlock;
use windlass_model::ids::Digest;
use windlass_protocol::{
    message::{BlobEncoding, BlobRequest, DownloadProgress, FetchRequest},
    session::{BLOB_BYTES_MAX, TransferAction},
};

use super::Session;
use crate::{checkpoint::Checkpoint, executor::Command};

/// The time after which a download is first reported. Most downloads finish sooner, and then cost no report.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(5);
/// The interval between two progress reports. Each takes bytes on the slow link and an entry in the hub's log.
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// The download progress that the hub shows.
#[derive(Debug, Default)]
pub(super) struct ProgressReport {
    pub(super) reported: Option<DownloadProgress>,
    /// The time of the next report, while a download is running.
    pub(super) due: Option<Instant>,
}

impl Session<'_> {
    /// Passes the unfinished download of an earlier session to the state machine.
    pub(super) async fn resume_download(&mut self) -> anyhow::Result<()> {
        let mut start = self.uplink.checkpoint.run(Checkpoint::download_start).await?;
        let permit = self.uplink.writer.read(|writer, now| writer.permit(Default::default(), now));
        start.is_all_or_nothing = matches!(permit, Err(WriteBlock::Behind { .. } | WriteBlock::LeaseUnconfirmed));
        self.machine.resume_download(start);
        Ok(())
    }

    /// Reads a bundle index for the state machine. This starts the download of the bundle.
    pub(super) async fn load_index(&mut self, digest: Digest) -> anyhow::Result<()> {
        self.progress.due.get_or_insert_with(|| Instant::now() + FIRST_REPORT_AFTER);
        self.uplink.checkpoint.pin_bundle(digest);
        let is_stored = self.uplink.checkpoint.find_missing(vec![digest]).await?.is_empty();
        let content = if is_stored { self.uplink.checkpoint.run(move |disk| disk.blob(digest)).await? } else { None };
        Ok(self.machine.handle_loaded(digest, content.as_deref())?)
    }

    pub(super) async fn transfer(&mut self, action: TransferAction) -> anyhow::Result<()> {
        let checkpoint = self.uplink.checkpoint.clone();
        match action {
            TransferAction::Fetch { blobs, bytes_max } => {
                let blobs = checkpoint.run(move |disk| disk.offer_bases(blobs)).await?;
                self.blobs.send(&BlobRequest::Fetch(FetchRequest { blobs, bytes_max })).await?;
            }
            TransferAction::Protect(waiting) => self.command(Command::Downloading(waiting)).await?,
            TransferAction::SavePart(part) => checkpoint.run(move |disk| disk.save_part(&part)).await?,
            TransferAction::RemoveParts(digest) => checkpoint.run(move |disk| disk.remove_parts(digest)).await?,
            TransferAction::Decode { digest, encoding, frame } => {
                let decoded = checkpoint.run(move |disk| Ok(decode(disk, encoding, &frame))).await?;
                let handled = decoded.and_then(|content| Ok(self.machine.handle_decoded(digest, content)?));
                if handled.is_err() {
                    // The saved parts would make every later session fail in the same way.
                    checkpoint.run(move |disk| disk.remove_parts(digest)).await?;
                }
                handled.with_context(|| format!("cannot read the manifest {digest} that the hub sent"))?;
            }
        }
        Ok(())
    }

    /// Sends the download's progress to the hub if it has changed, and schedules the next report.
    pub(super) async fn report_progress(&mut self) -> anyhow::Result<()> {
        let progress = self.machine.download_progress();
        self.progress.due = progress.is_some().then(|| Instant::now() + REPORT_EVERY);
        if progress == self.progress.reported {
            return Ok(());
        }
        self.progress.reported = progress;
        self.send_facts().await
    }
}

/// Returns the content of a frame, or `None` if its base is no longer on disk.
fn decode(disk: &Checkpoint, encoding: BlobEncoding, frame: &[u8]) -> anyhow::Result<Option<Vec<u8>>> {
    ensure!(BlobEncoding::new(frame, encoding.base) == encoding, "its parts do not match their checksum");
    let base = match encoding.base {
        Some(base) => disk.blob(base)?,
        None => Some(Vec::new()),
    };
    Ok(base.map(|base| windlass_compression::decompress_delta(&base, frame, BLOB_BYTES_MAX)).transpose()?)
}

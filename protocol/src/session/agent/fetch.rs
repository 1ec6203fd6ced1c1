//! Fetches the blobs of received deltas, and decides when to checkpoint.
//!
//! Further deltas arrive during a download, and each Application is checkpointed when its own blobs are on disk.
//!
//! Invariant: the agent acknowledges a generation only after every assignment up to that generation is checkpointed.

use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Epoch, Generation};

use super::{AgentAction, AgentSession, UNAVAILABLE_WAIT};
use crate::{
    message::{AgentControl, Assignment, AttachedBlob, BlobPart, BlobReply, Delta, DownloadProgress},
    session::{SessionError, TransferAction, UNSUPPORTED},
};

/// The interval at which a long download is checkpointed, so that a restart keeps the blobs that have arrived.
const SAVE_EVERY: Millis = Millis::from_secs(5);

/// The information on the agent's disk that a session needs to continue an earlier download.
#[derive(Clone, Debug, Default)]
pub struct DownloadStart {
    /// The newest position of which any assignment is stored. Older deltas are refused, because they could undo it.
    pub newest: (Epoch, Generation),
    /// The stored assignments.
    pub assignments: Vec<Assignment>,
    /// The saved prefix of each partial blob.
    pub prefixes: Vec<BlobPart>,
    /// Whether no Application may proceed before the others. This is necessary if another agent has applied a newer
    /// state, because the assignments of the waiting Applications could undo it.
    pub is_all_or_nothing: bool,
}

impl AgentSession {
    /// Continues the download of an earlier session. Call this before handling any message.
    pub fn resume_download(&mut self, start: DownloadStart) {
        self.newest = self.newest.max(start.newest);
        self.is_all_or_nothing = start.is_all_or_nothing;
        self.downloads.set_stored_assignments(&start.assignments);
        self.transfers.restore(start.prefixes);
    }

    /// Returns the progress of the download, or `None` if no Application is waiting for blobs.
    #[must_use]
    pub fn download_progress(&self) -> Option<DownloadProgress> {
        self.downloads.progress(|digest, size| self.transfers.received_share(digest, size))
    }

    pub(super) fn begin(&mut self, delta: Delta) {
        if !self.is_downloading {
            (self.is_downloading, self.saved_at) = (true, self.now);
        }
        self.received = (delta.epoch, delta.to);
        self.newest = self.received;
        (self.has_requested_delta, self.is_protection_outdated) = (false, true);
        self.unavailable.clear();
        for digest in self.downloads.add(delta) {
            self.disk_requests += 1;
            self.actions.push_back(AgentAction::Load(digest));
        }
        self.advance();
    }

    /// Handles the result of [`AgentAction::Load`]. `None` means that the blob is not on disk.
    ///
    /// # Errors
    /// Fails if the blob is not a valid bundle index. The caller should then delete it.
    pub fn handle_loaded(&mut self, digest: Digest, content: Option<&[u8]>) -> Result<(), SessionError> {
        self.disk_requests = self.disk_requests.saturating_sub(1);
        match content {
            Some(content) => self.read_index(digest, content)?,
            None => self.downloads.handle_index_missing(digest),
        }
        self.advance();
        Ok(())
    }

    /// Handles the result of the oldest [`AgentAction::Lookup`]: the blobs that are not on disk.
    pub fn handle_missing(&mut self, missing: Vec<Digest>) {
        self.disk_requests = self.disk_requests.saturating_sub(1);
        self.downloads.handle_manifests_missing(missing);
        self.advance();
    }

    /// Handles the result of [`TransferAction::Decode`]. `None` means that the base is no longer on disk, so the blob is
    /// requested again.
    ///
    /// # Errors
    /// Fails if the content does not match its digest.
    pub fn handle_decoded(&mut self, digest: Digest, content: Option<Vec<u8>>) -> Result<(), SessionError> {
        self.disk_requests = self.disk_requests.saturating_sub(1);
        if let Some(content) = content {
            self.store(digest, content)?;
        }
        if self.decoding_saved.remove(&digest) {
            self.actions.push_back(AgentAction::Transfer(TransferAction::RemoveParts(digest)));
        }
        self.advance();
        Ok(())
    }

    /// Handles a frame on the blob stream.
    ///
    /// # Errors
    /// Fails if the blob was not requested, is too large, or does not match its digest.
    pub fn handle_blob(&mut self, reply: BlobReply) -> Result<(), SessionError> {
        match reply {
            BlobReply::Chunk { .. } => return Err(UNSUPPORTED),
            BlobReply::Unavailable { digest } => self.handle_unavailable(digest)?,
            BlobReply::Part(part) => return self.handle_part(part),
            BlobReply::End => self.transfers.handle_end(self.now)?,
        }
        self.advance();
        Ok(())
    }

    fn handle_part(&mut self, part: BlobPart) -> Result<(), SessionError> {
        self.transfers.handle_reply(part.digest, part.content.len() as u64)?;
        if !self.downloads.is_missing(part.digest) {
            return Ok(());
        }
        if let Some((whole, is_on_disk)) = self.transfers.add_part(part, &mut self.actions)? {
            let BlobPart { digest, encoding, content: frame, .. } = whole;
            self.decoding_saved.extend(is_on_disk.then_some(digest));
            self.disk_requests += 1;
            self.actions.push_back(AgentAction::Transfer(TransferAction::Decode { digest, encoding, frame }));
        }
        Ok(())
    }

    /// Handles a blob that the hub cannot send, usually because its desired state has changed again.
    fn handle_unavailable(&mut self, digest: Digest) -> Result<(), SessionError> {
        self.transfers.handle_reply(digest, 0)?;
        if self.downloads.is_missing(digest) {
            self.unavailable.insert(digest);
            self.fetch_again_at.get_or_insert_with(|| self.now.plus(UNAVAILABLE_WAIT));
        }
        Ok(())
    }

    fn store(&mut self, digest: Digest, content: Vec<u8>) -> Result<(), SessionError> {
        if self.downloads.handle_blob(digest, &content)? {
            self.read_index(digest, &content)?;
            self.actions.push_back(AgentAction::Store { digest, content });
            self.has_unsaved_blobs = true;
        }
        Ok(())
    }

    fn read_index(&mut self, digest: Digest, content: &[u8]) -> Result<(), SessionError> {
        if let Some(manifests) = self.downloads.read_index(digest, content)? {
            self.disk_requests += 1;
            self.actions.push_back(AgentAction::Lookup(manifests));
            (self.has_unsaved_blobs, self.is_protection_outdated) = (true, true);
        }
        Ok(())
    }

    /// Requests the most urgent blobs, and checkpoints the Applications that have all of theirs.
    pub(super) fn advance(&mut self) {
        let is_busy = self.checkpointing.is_some() || self.disk_requests > 0;
        if !self.is_downloading || is_busy || self.transfers.is_awaiting_batch() {
            return;
        }
        self.downloads.refresh();
        if self.downloads.are_all_ready() {
            (self.is_downloading, self.attached) = (false, Vec::new());
            self.transfers.finish_download(&mut self.actions);
            return self.checkpoint();
        }
        if let Some(position) = self.attached.iter().position(|blob| self.downloads.is_missing(blob.digest)) {
            self.protect();
            let AttachedBlob { digest, encoding, frame } = self.attached.swap_remove(position);
            self.disk_requests += 1;
            return self.actions.push_back(AgentAction::Transfer(TransferAction::Decode { digest, encoding, frame }));
        }
        self.request_blobs();
        if !self.has_requested_delta {
            self.request_delta();
        }
        self.protect();
        let is_save_due = self.has_unsaved_blobs && self.now.since(self.saved_at) >= SAVE_EVERY;
        if !self.is_all_or_nothing && (is_save_due || self.downloads.is_any_ready()) {
            self.checkpoint();
        }
    }

    fn protect(&mut self) {
        if std::mem::take(&mut self.is_protection_outdated) {
            let waiting = self.downloads.waiting_applications();
            self.actions.push_back(AgentAction::Transfer(TransferAction::Protect(waiting)));
        }
    }

    fn request_blobs(&mut self) {
        let mut missing = self.downloads.missing_blobs();
        missing.retain(|blob| !self.unavailable.contains(&blob.digest));
        while let Some(request) = self.transfers.next_request(&missing, self.now) {
            self.actions.push_back(AgentAction::Transfer(request));
        }
    }

    fn checkpoint(&mut self) {
        let mut change = self.downloads.take_ready();
        (change.epoch, change.to) = self.received;
        self.checkpointing = Some(if change.downloading.is_empty() { self.received } else { self.have });
        (self.saved_at, self.has_unsaved_blobs) = (self.now, false);
        self.actions.push_back(AgentAction::Checkpoint(change));
    }

    /// Acknowledges the new generation to the hub, if no Application is still downloading. Call this once the change in
    /// [`AgentAction::Checkpoint`] is durable.
    pub fn handle_checkpointed(&mut self) {
        let Some(position) = self.checkpointing.take() else { return };
        let is_newer = std::mem::replace(&mut self.have, position) != position;
        if !self.is_downloading && !self.has_requested_delta {
            self.request_delta();
        } else if is_newer {
            let (epoch, generation) = position;
            self.actions.push_back(AgentAction::Control(AgentControl::Stored { epoch, generation }));
        }
        self.advance();
    }

    /// Requests the changes since the last delta. This also acknowledges that delta if it is checkpointed.
    pub(super) fn request_delta(&mut self) {
        self.has_requested_delta = true;
        let (epoch, generation) = self.received;
        self.actions.push_back(AgentAction::Control(if self.received == self.have {
            AgentControl::Have { epoch: self.have.0, generation: self.have.1 }
        } else {
            AgentControl::Received { epoch, generation }
        }));
    }
}

//! Requests blobs in ranges and joins the ranges.
//!
//! The agent requests only about as many bytes as the link delivers in [`WINDOW_TIME`]. An urgent blob therefore waits
//! behind little other data, however large the other blobs are. The window grows only with the bytes that the current
//! download has received: a short response passes even a slow link at once, and the link may have changed since the
//! previous download.
//!
//! Invariant: the buffer of a partial blob is always a prefix of one encoding. A part that does not continue that prefix
//! is dropped and requested again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, NamespacedName};

use super::{
    AgentAction, BLOB_BYTES_MAX, SessionError,
    downloads::{DownloadingApplication, MissingBlob},
};
use crate::message::{BlobEncoding, BlobPart, FETCH_BYTES_MAX, ResourceRef, ResumeOffset, WANT_MAX};

/// The time that the link should need for all requested bytes.
const WINDOW_TIME: Millis = Millis::from_secs(2);
/// The initial and minimum number of requested bytes.
const WINDOW_BYTES_MIN: u64 = 16 * 1024;
/// The maximum ratio of the window to the bytes from which the link's rate was measured.
const WINDOW_GROWTH_MAX: u64 = 8;
/// The number of ranges of partial blobs that share the window. Overlapping requests keep the link busy.
const RANGES_MAX: u64 = 4;
/// The compression ratio that is assumed when choosing how many blobs to request at once.
const ASSUMED_RATIO: u64 = 8;
/// The maximum number of partly received blobs.
const PARTIAL_BLOBS_MAX: usize = 8;
/// The maximum size of an encoded blob. zstd enlarges incompressible content by less than one part in 128.
const ENCODED_BYTES_MAX: u64 = (BLOB_BYTES_MAX + BLOB_BYTES_MAX / 128) as u64;

/// A step of a resumable transfer that the caller of [`AgentSession::poll`](super::AgentSession::poll) must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferAction {
    /// Postpone the deletion of resources that these Applications may want, until a checkpoint replaces the list. A
    /// change that was checkpointed just before may have removed a resource that moves to one of them.
    Protect(BTreeMap<NamespacedName, DownloadingApplication>),
    /// Offer a base for each blob if possible, and send a [`FetchRequest`](crate::message::FetchRequest).
    Fetch { blobs: Vec<PlannedBlob>, bytes_max: u64 },
    /// Add this part to the partial blob on disk. A part at offset zero replaces all earlier parts.
    SavePart(BlobPart),
    /// Make all stored blobs durable, and then remove the saved parts of this blob.
    RemoveParts(Digest),
    /// Decompress this frame, and pass the result to [`AgentSession::handle_decoded`](super::AgentSession::handle_decoded).
    Decode { digest: Digest, encoding: BlobEncoding, frame: Vec<u8> },
}

/// A blob to request, with the information for finding its previous version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedBlob {
    pub digest: Digest,
    /// An Application that needs the blob.
    pub application: NamespacedName,
    /// The manifest's entry in its bundle, or `None` for a bundle index.
    pub resource: Option<ResourceRef>,
    pub resume: Option<ResumeOffset>,
}

/// A request whose response has not ended.
#[derive(Debug)]
struct OpenRequest {
    digests: BTreeSet<Digest>,
    /// The start of the range, if the request continues a partial blob.
    resume: Option<ResumeOffset>,
    bytes_max: u64,
    received: u64,
    has_reply: bool,
    sent_at: Millis,
    /// The value of [`Transfers::delivered`] at `sent_at`.
    delivered_before: u64,
}

/// The open requests and the partly received blobs of a session.
#[derive(Debug)]
pub(super) struct Transfers {
    requests: VecDeque<OpenRequest>,
    /// The received prefix of each partial blob, as a part at offset zero.
    partial: BTreeMap<Digest, BlobPart>,
    window: u64,
    /// The number of content bytes received in this session.
    delivered: u64,
}

impl Transfers {
    pub(super) const fn new() -> Self {
        Self { requests: VecDeque::new(), partial: BTreeMap::new(), window: WINDOW_BYTES_MIN, delivered: 0 }
    }

    /// Continues from the prefixes that an earlier session saved.
    pub(super) fn restore(&mut self, prefixes: Vec<BlobPart>) {
        let is_prefix = |part: &BlobPart| part.offset == 0 && (part.content.len() as u64) < part.encoding.size;
        self.partial = prefixes.into_iter().filter(is_prefix).map(|part| (part.digest, part)).collect();
    }

    /// Drops all partial blobs and forgets the link's rate, once no blob is needed.
    pub(super) fn finish_download(&mut self, actions: &mut VecDeque<AgentAction>) {
        self.window = WINDOW_BYTES_MIN;
        // The end of a response follows its last blob, and must not enlarge the window again.
        for request in &mut self.requests {
            request.delivered_before = self.delivered;
        }
        let digests = std::mem::take(&mut self.partial).into_keys();
        actions.extend(digests.map(|digest| AgentAction::Transfer(TransferAction::RemoveParts(digest))));
    }

    /// Returns the received share of a blob whose uncompressed size is `size`.
    pub(super) fn received_share(&self, digest: Digest, size: u64) -> u64 {
        let share = |part: &BlobPart| size.saturating_mul(part.content.len() as u64).checked_div(part.encoding.size);
        self.partial.get(&digest).and_then(share).unwrap_or(0)
    }

    /// Returns whether a request for new blobs is open. Nothing else is requested then, because its response
    /// determines what is most urgent.
    pub(super) fn is_awaiting_batch(&self) -> bool {
        self.requests.iter().any(|request| request.resume.is_none())
    }

    /// Returns the next request for `missing`, which is ordered by urgency, or `None` if the window is full.
    pub(super) fn next_request(&mut self, missing: &[MissingBlob<'_>], now: Millis) -> Option<TransferAction> {
        if self.is_awaiting_batch() {
            return None;
        }
        let (mut blobs, mut digests, mut bytes) = (Vec::new(), BTreeSet::new(), 0_u64);
        let mut resume = None;
        for blob in missing {
            if let Some(prefix) = self.partial.get(&blob.digest) {
                let offset = self.requested_end(prefix);
                if offset >= prefix.encoding.size {
                    continue;
                }
                if !blobs.is_empty() || self.requests.len() as u64 >= RANGES_MAX {
                    break;
                }
                resume = Some(ResumeOffset { checksum: prefix.encoding.checksum, offset });
            }
            if digests.insert(blob.digest) {
                let (application, resource) = (blob.application.clone(), blob.resource.cloned());
                blobs.push(PlannedBlob { digest: blob.digest, application, resource, resume });
                bytes = bytes.saturating_add(blob.size());
            }
            if resume.is_some() || blobs.len() >= WANT_MAX || bytes >= self.window * ASSUMED_RATIO {
                break;
            }
        }
        if blobs.is_empty() {
            return None;
        }
        let bytes_max = if resume.is_some() { self.window / RANGES_MAX } else { self.window };
        self.requests.push_back(OpenRequest {
            digests,
            resume,
            bytes_max,
            received: 0,
            has_reply: false,
            sent_at: now,
            delivered_before: self.delivered,
        });
        Some(TransferAction::Fetch { blobs, bytes_max })
    }

    /// Returns the offset up to which a partial blob has been received or requested without a gap.
    fn requested_end(&self, prefix: &BlobPart) -> u64 {
        let mut end = prefix.content.len() as u64;
        for request in self.requests.iter().filter(|request| request.digests.contains(&prefix.digest)) {
            if let Some(start) = request.resume.filter(|it| it.checksum == prefix.encoding.checksum && it.offset <= end)
            {
                end = end.max(start.offset.saturating_add(request.bytes_max));
            }
        }
        end
    }

    /// Records a reply for `digest` with `bytes` of content.
    pub(super) fn handle_reply(&mut self, digest: Digest, bytes: u64) -> Result<(), SessionError> {
        let request = self.requests.front_mut().filter(|request| request.digests.contains(&digest));
        let request = request.ok_or(super::agent::UNREQUESTED_BLOB)?;
        request.has_reply = true;
        request.received = request.received.saturating_add(bytes);
        self.delivered = self.delivered.saturating_add(bytes);
        if request.received > request.bytes_max {
            let (size, limit) = (request.received, request.bytes_max);
            return Err(SessionError::TooLarge { what: "response to a blob request", size, limit });
        }
        Ok(())
    }

    /// Adds a part to its blob. Returns the whole frame once it is complete, and whether parts of it are on disk.
    pub(super) fn add_part(
        &mut self,
        part: BlobPart,
        actions: &mut VecDeque<AgentAction>,
    ) -> Result<Option<(BlobPart, bool)>, SessionError> {
        let (digest, size) = (part.digest, part.encoding.size);
        if size > ENCODED_BYTES_MAX {
            return Err(SessionError::TooLarge { what: "blob", size, limit: ENCODED_BYTES_MAX });
        }
        let end = part.offset.saturating_add(part.content.len() as u64);
        if end > size || part.content.is_empty() {
            return Err(SessionError::OutOfOrder { what: "blob" });
        }
        let prefix = self.partial.get(&digest).filter(|prefix| prefix.encoding == part.encoding);
        if part.offset != prefix.map_or(0, |prefix| prefix.content.len() as u64) {
            return Ok(None);
        }
        if end < size {
            actions.push_back(AgentAction::Transfer(TransferAction::SavePart(part.clone())));
        }
        let earlier = self.partial.remove(&digest);
        let is_on_disk = earlier.is_some();
        let joined = match earlier.filter(|_| part.offset > 0) {
            Some(mut prefix) => {
                prefix.content.extend_from_slice(&part.content);
                prefix
            }
            None => part,
        };
        if end == size {
            return Ok(Some((joined, is_on_disk)));
        }
        if self.partial.len() >= PARTIAL_BLOBS_MAX
            && let Some(shortest) = self.partial.values().min_by_key(|it| it.content.len()).map(|it| it.digest)
        {
            self.partial.remove(&shortest);
            actions.push_back(AgentAction::Transfer(TransferAction::RemoveParts(shortest)));
        }
        self.partial.insert(digest, joined);
        Ok(None)
    }

    /// Closes the oldest request, and adapts the window to the rate at which data arrived while it was open.
    pub(super) fn handle_end(&mut self, now: Millis) -> Result<(), SessionError> {
        // An empty response would be requested again without end.
        let request = self.requests.pop_front().filter(|request| request.has_reply);
        let request = request.ok_or(SessionError::OutOfOrder { what: "response to a blob request" })?;
        let delivered = self.delivered.saturating_sub(request.delivered_before);
        let measured = delivered.saturating_mul(WINDOW_TIME.0) / now.since(request.sent_at).0.max(1);
        // A short response shows the round-trip time, not the link's limit.
        if request.received == request.bytes_max || measured > self.window {
            let supported = self.window.max(delivered.saturating_mul(WINDOW_GROWTH_MAX));
            self.window = measured.min(supported).clamp(WINDOW_BYTES_MIN, FETCH_BYTES_MAX);
        }
        Ok(())
    }
}

//! The messages for compressed, resumable blob transfers, and the progress that an agent reports for them.
//!
//! The hub compresses each blob, as a delta if it has the base that the agent offers, and sends ranges of the result.
//! Each request limits the size of its response, so the agent can put urgent blobs first at any time.

use serde::{Deserialize, Serialize};
use windlass_model::ids::Digest;

/// The key of the [`DownloadProgress`] in a Cluster's `status.facts`.
pub const DOWNLOAD_FACT: &str = "download";
/// The maximum number of content bytes in the response to one [`FetchRequest`].
pub const FETCH_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// A request for blobs. The hub sends them in order until it has sent `bytes_max` bytes, and then ends the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// Up to [`WANT_MAX`](super::WANT_MAX) blobs, the most urgent first.
    pub blobs: Vec<WantedBlob>,
    /// The maximum number of content bytes in the response.
    pub bytes_max: u64,
}

/// One blob in a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedBlob {
    pub digest: Digest,
    /// An earlier version of the blob that the agent has.
    pub base: Option<DeltaBase>,
    /// The position to continue from. The hub starts at zero if its encoding is a different one.
    pub resume: Option<ResumeOffset>,
}

/// A blob on the agent's disk that a delta may refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaBase {
    pub digest: Digest,
    /// The proof that the agent has the content. Without it, a delta could reveal parts of another cluster's manifest
    /// to an agent that knows only its digest.
    pub proof: ContentChecksum,
}

impl DeltaBase {
    /// Returns the offer of `content`, which is stored under `digest`.
    #[must_use]
    pub fn new(digest: Digest, content: &[u8]) -> Self {
        Self { digest, proof: ContentChecksum::of(content) }
    }
}

/// A hash of some bytes that cannot be derived from their [`Digest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentChecksum(pub [u8; 16]);

impl ContentChecksum {
    /// Returns the checksum of `content`.
    #[must_use]
    pub fn of(content: &[u8]) -> Self {
        let hash = blake3::derive_key("windlass blob transfer checksum v1", content);
        Self(hash.first_chunk().copied().unwrap_or_default())
    }
}

/// A position in one encoding of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeOffset {
    /// The [`BlobEncoding::checksum`] of the encoding.
    pub checksum: ContentChecksum,
    pub offset: u64,
}

/// The description of a blob's zstd frame. Two hubs may encode the same blob differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobEncoding {
    /// The checksum of the whole frame.
    pub checksum: ContentChecksum,
    /// The size of the frame in bytes.
    pub size: u64,
    /// The blob that the frame is a delta against, if any.
    pub base: Option<Digest>,
}

impl BlobEncoding {
    /// Returns the description of `frame`.
    #[must_use]
    pub fn new(frame: &[u8], base: Option<Digest>) -> Self {
        Self { checksum: ContentChecksum::of(frame), size: frame.len() as u64, base }
    }
}

/// A range of an encoded blob, of at most [`CHUNK_BYTES`](super::CHUNK_BYTES).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobPart {
    pub digest: Digest,
    pub encoding: BlobEncoding,
    pub offset: u64,
    #[serde(with = "crate::codec::as_bytes")]
    pub content: Vec<u8>,
}

/// A whole encoded blob that the hub sends without a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedBlob {
    pub digest: Digest,
    pub encoding: BlobEncoding,
    #[serde(with = "crate::codec::as_bytes")]
    pub frame: Vec<u8>,
}

impl WantedBlob {
    /// Returns the parts of `frame` that respond to this request, and subtracts their size from `room`.
    #[must_use]
    pub fn parts(&self, encoding: BlobEncoding, frame: &[u8], room: &mut u64) -> Vec<BlobPart> {
        let index = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let mut offset = self.resume.filter(|it| it.checksum == encoding.checksum).map_or(0, |it| it.offset);
        let rest = frame.get(index(offset)..).unwrap_or_default();
        let range = rest.get(..index(*room)).unwrap_or(rest);
        *room = room.saturating_sub(range.len() as u64);
        let mut parts = Vec::new();
        for content in range.chunks(super::CHUNK_BYTES) {
            parts.push(BlobPart { digest: self.digest, encoding, offset, content: content.to_vec() });
            offset += content.len() as u64;
        }
        parts
    }
}

/// The progress of an agent's download. Sizes are those of the uncompressed manifests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DownloadProgress {
    /// The number of Applications that are waiting for manifests.
    pub applications: usize,
    /// The first of these Applications, as `namespace/name`.
    pub names: Vec<String>,
    pub received_bytes: u64,
    pub total_bytes: u64,
}

impl DownloadProgress {
    /// Returns the progress as a message for users.
    #[must_use]
    pub fn message(&self) -> String {
        let subject = match self.names.as_slice() {
            [name] if self.applications == 1 => format!("Application {name}"),
            _ => format!("{} Applications", self.applications),
        };
        if self.total_bytes == 0 {
            return format!("downloading the manifests of {subject}");
        }
        let percent = self.received_bytes.saturating_mul(100) / self.total_bytes;
        format!("downloading the manifests of {subject}: {percent}% of {} KiB", self.total_bytes.div_ceil(1024))
    }
}

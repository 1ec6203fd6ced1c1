//! The requests and responses with which the CLI obtains one site's share of an export from a hub.
//!
//! The response is a stream of frames: a tag byte, a big-endian 32-bit length and the content. The index comes last,
//! because it signs the digests of the stored blobs. A stream that does not end with an index is incomplete.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, Generation};

use super::INDEX_BYTES_MAX;

const BLOB: u8 = b'B';
const INDEX: u8 = b'I';
const FAILURE: u8 = b'F';

/// The response to `GET clusters/NAME/export`, which lets the CLI pull the images before the hub signs their digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExportPreview {
    /// The pin of the current root certificate, with which a new site verifies its first export.
    pub root_pin: String,
    /// The generation of the site's desired state.
    pub generation: Generation,
    /// The images of the manifests that the site may apply.
    pub images: BTreeSet<String>,
    /// Those of `images` that are not in the releases which the site last reported as applied.
    pub new_images: BTreeSet<String>,
    /// The fields of custom resources that look like images and are not in `images`, each with its value.
    pub unlisted_images: Vec<String>,
    /// One line for each effect of the import, according to the site's last report. Older agents report too little.
    pub changes: Vec<String>,
    /// The problems that the import will have, according to the site's last report.
    pub warnings: Vec<String>,
    /// The image layers that the site's latest report confirmed.
    pub image_layers: BTreeSet<String>,
    /// Whether the site was started from a kit, and has not reported yet.
    pub has_pending_kit: bool,
}

/// The body of `POST clusters/NAME/export`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ExportRequest {
    /// Whether to include the blobs that the site has confirmed.
    pub full: bool,
    /// The digest of each image that the CLI has packed, by image name.
    pub images: BTreeMap<String, String>,
    /// The generation that `images` belongs to. The hub refuses the request if the desired state has changed since.
    pub generation: Option<Generation>,
    /// Whether the user vouches for the site's pending kit. A reverted hub has no trace of a later revocation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub to_kit: bool,
    /// The digest of the agent's binary that the CLI has added to the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_binary: Option<Digest>,
}

/// One item in the response to an [`ExportRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The stored bytes of a blob.
    Blob(Vec<u8>),
    /// The text of the signed index.
    Index(String),
    /// The message of the error that ended the export.
    Failure(String),
}

/// The error for bytes that are not a stream of [`Frame`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the hub's response is not an export that this version of the CLI can read: upgrade the CLI")]
pub struct TransferError;

impl Frame {
    /// Returns the frame's bytes in the stream.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (tag, content) = match self {
            Self::Blob(stored) => (BLOB, stored.as_slice()),
            Self::Index(text) => (INDEX, text.as_bytes()),
            Self::Failure(message) => (FAILURE, message.as_bytes()),
        };
        // The decoder refuses a saturated length, which is above its limit.
        let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
        [[tag].as_slice(), length.to_be_bytes().as_slice(), content].concat()
    }
}

/// A parser for a stream of [`Frame`]s that arrives in arbitrary pieces.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    /// The start of a frame that has not arrived completely.
    pending: Vec<u8>,
}

impl FrameDecoder {
    /// Adds the next bytes of the stream, and returns the frames that they complete.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Frame>, TransferError> {
        self.pending.extend_from_slice(bytes);
        let (mut frames, mut rest) = (Vec::new(), self.pending.as_slice());
        while let Some(([tag, length @ ..], after)) = rest.split_first_chunk::<5>() {
            let length = usize::try_from(u32::from_be_bytes(*length)).ok().filter(|length| *length <= INDEX_BYTES_MAX);
            let Some((content, after)) = after.split_at_checked(length.ok_or(TransferError)?) else { break };
            let text = || String::from_utf8(content.to_vec()).map_err(|_| TransferError);
            frames.push(match *tag {
                BLOB => Frame::Blob(content.to_vec()),
                INDEX => Frame::Index(text()?),
                FAILURE => Frame::Failure(text()?),
                _ => return Err(TransferError),
            });
            rest = after;
        }
        let consumed = self.pending.len() - rest.len();
        self.pending.drain(..consumed);
        Ok(frames)
    }
}

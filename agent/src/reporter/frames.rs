//! Encodes a batch of status reports for the stream to the hub.

use windlass_compression::MessageHistory;
use windlass_protocol::{
    codec::{CodecError, MAX_FRAME},
    message::ReceiptUpload,
};

/// Returns the compressed frames of `uploads`, one after the other.
pub fn encode_frames(uploads: Vec<ReceiptUpload>, history: &mut MessageHistory) -> Result<Vec<u8>, CodecError> {
    let mut frames = Vec::new();
    for upload in uploads {
        frames.extend(history.layout().encode_frame(&history.pack(upload), MAX_FRAME)?);
    }
    Ok(frames)
}

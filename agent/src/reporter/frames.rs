//! Encodes a batch of status reports for the stream to the hub.

use windlass_compression::MessageHistory;
use windlass_protocol::{
    codec::{self, CodecError, MAX_FRAME},
    message::ReceiptUpload,
};

/// Returns the frames of `uploads`, one after the other. They are compressed if there is a history.
pub fn encode_frames(
    uploads: Vec<ReceiptUpload>,
    mut history: Option<&mut MessageHistory>,
) -> Result<Vec<u8>, CodecError> {
    let mut frames = Vec::new();
    for mut upload in uploads {
        if let Some(history) = &mut history {
            upload = history.pack(upload);
        }
        frames.extend(codec::encode(&upload, MAX_FRAME)?);
    }
    Ok(frames)
}

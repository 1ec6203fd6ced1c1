//! The frames of the control channel: a length of four bytes, followed by JSON.

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The maximum size of a frame in bytes. It fits the largest blob, and the index of an export, in Base64.
const FRAME_BYTES_MAX: u32 = 128 * 1024 * 1024;

pub(super) async fn write(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> anyhow::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).ok().filter(|length| *length <= FRAME_BYTES_MAX);
    to.write_u32(length.with_context(|| format!("the message is larger than {FRAME_BYTES_MAX} bytes"))?).await?;
    to.write_all(&json).await?;
    Ok(to.flush().await?)
}

/// Returns the JSON of the next frame, or `None` if the stream ends before it.
pub(super) async fn read(from: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<Option<Vec<u8>>> {
    let length = match from.read_u32().await {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length?,
    };
    ensure!(length <= FRAME_BYTES_MAX, "the data is not a message of windlass-agent");
    let mut json = Vec::new();
    let received = from.take(length.into()).read_to_end(&mut json).await?;
    ensure!(u32::try_from(received) == Ok(length), "the message is incomplete");
    Ok(Some(json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_is_returned_only_if_it_is_whole() {
        let mut bytes = Vec::new();
        write(&mut bytes, &"message").await.unwrap();
        assert_eq!(read(&mut bytes.as_slice()).await.unwrap().unwrap(), b"\"message\"");
        for length in 0..bytes.len() {
            assert!(!matches!(read(&mut &bytes[..length]).await, Ok(Some(_))), "{length}");
        }
    }

    #[tokio::test]
    async fn the_banner_of_a_login_shell_is_refused() {
        let error = read(&mut b"Welcome to plant-7\n".as_slice()).await.unwrap_err();
        assert!(error.to_string().contains("not a message"), "{error}");
    }
}

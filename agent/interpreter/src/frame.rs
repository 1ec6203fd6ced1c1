//! The framing between parent and child process: a four-byte length, followed by JSON or the content of a file.

use std::io::{self, Read, Write};

use serde::{Serialize, de::DeserializeOwned};

/// The maximum size of a JSON frame. A Kubernetes object has at most 3 MiB and a script 1 MiB, and JSON escaping may
/// double both.
const FRAME_MAX: u32 = 16 * 1024 * 1024;

pub(crate) fn write<T: Serialize>(to: &mut impl Write, message: &T) -> io::Result<()> {
    write_bytes(to, &serde_json::to_vec(message)?, FRAME_MAX)
}

pub(crate) fn read<T: DeserializeOwned>(from: &mut impl Read) -> io::Result<T> {
    Ok(serde_json::from_slice(&read_bytes(from, FRAME_MAX)?)?)
}

pub(crate) fn write_bytes(to: &mut impl Write, bytes: &[u8], most: u32) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= most);
    let length = length.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, "the object is too large to pass to the script interpreter")
    })?;
    to.write_all(&length.to_le_bytes())?;
    to.write_all(bytes)?;
    to.flush()
}

pub(crate) fn read_bytes(from: &mut impl Read, most: u32) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > most {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "a message to or from the script interpreter exceeds the size limit",
        ));
    }
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

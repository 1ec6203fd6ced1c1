//! zstd compression, and deltas between two versions of the same content.
//!
//! A delta is a zstd frame that uses the older version as its prefix, like the output of `zstd --patch-from`. An empty
//! base therefore results in an ordinary frame.
//!
//! Invariant: decompression returns exactly the compressed content or an error, and never returns more than the
//! caller's limit. Every frame has its content's size and checksum, so a wrong base is an error too.
//!
//! One build always produces the same frame for the same input. Different Windlass versions may not.

mod messages;

use std::sync::{Mutex, PoisonError};

use zstd::zstd_safe::{self, CCtx, CParameter, DCtx};

pub use self::messages::{Compressible, MessageHistory, UnpackError};

/// The compression level. Higher levels need much more time and memory, and gain little on manifests.
const LEVEL: i32 = 6;
/// The level for messages, and for large content that changes often. It is faster, and finds long repetitions as well.
const QUICK_LEVEL: i32 = 3;
/// The level for content that never leaves the process. It is the fastest at which base64 data shrinks.
const MEMORY_LEVEL: i32 = 1;
/// The maximum number of unused contexts that are kept for that level. Each takes up to 0.6 MiB.
const MEMORY_CONTEXTS_MAX: usize = 4;
/// The base 2 logarithm of the smallest window that zstd supports.
const WINDOW_LOG_MIN: u32 = 10;
/// The base 2 logarithm of the largest window that zstd decoders accept by default.
const WINDOW_LOG_MAX: u32 = 27;
/// The size of a base in bytes above which long-distance matching is used. The ordinary match finder forgets the start
/// of a large base.
const LONG_BASE_BYTES: usize = 128 << 10;
/// The same for [`compress_delta_quickly`], whose match finder keeps few positions of a repetitive base.
const QUICK_LONG_BASE_BYTES: usize = 1 << 20;
/// The first bytes of a zstd dictionary file.
const DICTIONARY_MAGIC: [u8; 4] = 0xEC30_A437_u32.to_le_bytes();

/// A decompression context that is not in use. Creating one takes longer than decompressing a small message.
static SPARE_CONTEXT: Mutex<Option<DCtx<'static>>> = Mutex::new(None);
/// The unused contexts of [`compress_for_memory`]. If one were freed after each use, glibc would put the frame into the
/// hole and could not use the rest for the next context, so the heap would grow by a context for every frame.
static MEMORY_CONTEXTS: Mutex<Vec<CCtx<'static>>> = Mutex::new(Vec::new());

/// The reason why content could not be compressed or decompressed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompressionError {
    /// zstd failed to compress, which happens only without enough memory.
    #[error("cannot compress: {0}")]
    Failed(&'static str),
    /// The frame is damaged, or was compressed against another base.
    #[error("the compressed data is damaged: {0}")]
    Damaged(&'static str),
    /// The frame declares more content than the caller accepts.
    #[error("the compressed data expands to {bytes} bytes, which exceeds the limit of {limit} bytes")]
    TooLarge { bytes: u64, limit: usize },
}

/// Returns `content` as one zstd frame.
pub fn compress(content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    compress_delta(&[], content)
}

/// Like [`compress`], but for a frame that is only kept in memory, where time matters more than size.
pub fn compress_for_memory(content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let spares = || MEMORY_CONTEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    let spare = spares().pop();
    let mut context = spare.or_else(CCtx::try_create).ok_or(CompressionError::Failed("out of memory"))?;
    // A copy of the exact size leaves no unused tail between long-lived allocations.
    let frame = compress_with(&mut context, MEMORY_LEVEL, content)?.as_slice().to_vec();
    let mut spares = spares();
    spares.push(context);
    spares.truncate(MEMORY_CONTEXTS_MAX);
    Ok(frame)
}

/// Returns the content of a frame from [`compress`], if it has at most `limit` bytes.
pub fn decompress(frame: &[u8], limit: usize) -> Result<Vec<u8>, CompressionError> {
    decompress_delta(&[], frame, limit)
}

/// Returns `content` as one zstd frame that refers to `base` for the parts that both have in common.
pub fn compress_delta(base: &[u8], content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    compress_at(LEVEL, LONG_BASE_BYTES, base, content)
}

/// Like [`compress_delta`], but faster for repetitive content such as a list of resources. The frame can be larger.
pub fn compress_delta_quickly(base: &[u8], content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    compress_at(QUICK_LEVEL, QUICK_LONG_BASE_BYTES, base, content)
}

fn compress_at(level: i32, long_base_bytes: usize, base: &[u8], content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let mut context = CCtx::try_create().ok_or(CompressionError::Failed("out of memory"))?;
    if !base.is_empty() {
        let window = window_log(base.len().saturating_add(content.len()));
        context.set_parameter(CParameter::WindowLog(window)).map_err(failed)?;
        context.set_parameter(CParameter::EnableLongDistanceMatching(base.len() > long_base_bytes)).map_err(failed)?;
        context.ref_prefix(base).map_err(failed)?;
    }
    let mut frame = compress_with(&mut context, level, content)?;
    frame.shrink_to_fit();
    Ok(frame)
}

fn compress_with(context: &mut CCtx<'_>, level: i32, content: &[u8]) -> Result<Vec<u8>, CompressionError> {
    context.set_parameter(CParameter::CompressionLevel(level)).map_err(failed)?;
    context.set_parameter(CParameter::ChecksumFlag(true)).map_err(failed)?;
    let mut frame: Vec<u8> = Vec::with_capacity(zstd_safe::compress_bound(content.len()));
    context.compress2(&mut frame, content).map_err(failed)?;
    Ok(frame)
}

fn failed(code: zstd_safe::ErrorCode) -> CompressionError {
    CompressionError::Failed(zstd_safe::get_error_name(code))
}

/// Returns the content of a frame from [`compress_delta`] with the same `base`, if it has at most `limit` bytes.
pub fn decompress_delta(base: &[u8], frame: &[u8], limit: usize) -> Result<Vec<u8>, CompressionError> {
    let damaged = |code| CompressionError::Damaged(zstd_safe::get_error_name(code));
    let Ok(Some(bytes)) = zstd_safe::get_frame_content_size(frame) else {
        return Err(CompressionError::Damaged("it does not start with a zstd header that declares its size"));
    };
    let size = usize::try_from(bytes).ok().filter(|size| *size <= limit);
    let size = size.ok_or(CompressionError::TooLarge { bytes, limit })?;
    let mut content: Vec<u8> = Vec::with_capacity(size);
    if base.starts_with(&DICTIONARY_MAGIC) {
        // zstd would parse this base as a dictionary file. A prefix is never parsed, but its context cannot be reused.
        let mut context = DCtx::try_create().ok_or(CompressionError::Failed("out of memory"))?;
        context.ref_prefix(base).map_err(damaged)?;
        context.decompress(&mut content, frame).map_err(damaged)?;
    } else {
        let spare = SPARE_CONTEXT.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut context = spare.or_else(DCtx::try_create).ok_or(CompressionError::Failed("out of memory"))?;
        context.decompress_using_dict(&mut content, frame, base).map_err(damaged)?;
        *SPARE_CONTEXT.lock().unwrap_or_else(PoisonError::into_inner) = Some(context);
    }
    if content.len() != size {
        return Err(CompressionError::Damaged("its size differs from the size in its header"));
    }
    Ok(content)
}

/// Returns the base 2 logarithm of the smallest supported window that covers `bytes`.
fn window_log(bytes: usize) -> u32 {
    (usize::BITS - bytes.leading_zeros()).clamp(WINDOW_LOG_MIN, WINDOW_LOG_MAX)
}

#[cfg(test)]
mod tests;

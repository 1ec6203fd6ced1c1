//! Compression of packed objects.
//!
//! Compressors and decompressors are reused. Their state is a large aligned allocation. If it were freed after each
//! object, glibc would put that object into the hole and could not use the rest for the next state, so the heap would grow by the
//! size of the state for every object.

use std::{
    cell::RefCell,
    sync::{Mutex, PoisonError},
};

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// The fastest level that uses dynamic Huffman codes, without which base64 data does not shrink.
const LEVEL: u32 = 2;
/// Spare output bytes, so that the decompressor never stops just before the end of the stream.
const SPARE_BYTES: usize = 1;
/// The maximum number of compressors that are kept after a burst.
const SPARE_COMPRESSORS_MAX: usize = 16;

/// The compressors that are not in use. Each takes 0.35 MiB, and few of the threads that compress do so at the same time.
static COMPRESSORS: Mutex<Vec<Compress>> = Mutex::new(Vec::new());

thread_local! {
    static DECOMPRESSOR: RefCell<Decompress> = RefCell::new(Decompress::new(false));
}

/// Returns the compressed text, or `None` if it would be longer than the text.
pub(super) fn deflate(text: &str) -> Option<Box<[u8]>> {
    let mut bytes = Vec::with_capacity(text.len());
    let spare = COMPRESSORS.lock().unwrap_or_else(PoisonError::into_inner).pop();
    let mut compressor = spare.unwrap_or_else(|| Compress::new(Compression::new(LEVEL), false));
    compressor.reset();
    let status = compressor.compress_vec(text.as_bytes(), &mut bytes, FlushCompress::Finish);
    keep(compressor);
    // A copy of the exact size leaves no unused tail between long-lived allocations.
    matches!(status, Ok(Status::StreamEnd)).then(|| bytes.as_slice().into())
}

fn keep(compressor: Compress) {
    let mut spares = COMPRESSORS.lock().unwrap_or_else(PoisonError::into_inner);
    if spares.len() < SPARE_COMPRESSORS_MAX {
        spares.push(compressor);
    }
}

/// Returns the text that [`deflate`] has compressed. This process made the bytes, so they are valid.
pub(super) fn inflate(bytes: &[u8], text_len: usize) -> String {
    let mut text = Vec::with_capacity(text_len.saturating_add(SPARE_BYTES));
    let status = DECOMPRESSOR.with_borrow_mut(|decompressor| {
        decompressor.reset(false);
        decompressor.decompress_vec(bytes, &mut text, FlushDecompress::Finish)
    });
    debug_assert!(matches!(status, Ok(Status::StreamEnd)), "{status:?}");
    String::from_utf8(text).unwrap_or_default()
}

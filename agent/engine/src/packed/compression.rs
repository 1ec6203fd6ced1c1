//! Compression of packed objects.
//!
//! Each thread reuses one compressor and one decompressor. Their state is a large aligned allocation. If it were freed after each
//! object, glibc would put that object into the hole and could not use the rest for the next state, so the heap would grow by the
//! size of the state for every object.

use std::cell::RefCell;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// The fastest level that uses dynamic Huffman codes, without which base64 data does not shrink.
const LEVEL: u32 = 2;
/// Spare output bytes, so that the decompressor never stops just before the end of the stream.
const SPARE_BYTES: usize = 1;

thread_local! {
    static COMPRESSOR: RefCell<Compress> = RefCell::new(Compress::new(Compression::new(LEVEL), false));
    static DECOMPRESSOR: RefCell<Decompress> = RefCell::new(Decompress::new(false));
}

/// Returns the compressed text, or `None` if it would be longer than the text.
pub(super) fn deflate(text: &str) -> Option<Box<[u8]>> {
    let mut bytes = Vec::with_capacity(text.len());
    let status = COMPRESSOR.with_borrow_mut(|compressor| {
        compressor.reset();
        compressor.compress_vec(text.as_bytes(), &mut bytes, FlushCompress::Finish)
    });
    // A copy of the exact size leaves no unused tail between long-lived allocations.
    matches!(status, Ok(Status::StreamEnd)).then(|| bytes.as_slice().into())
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

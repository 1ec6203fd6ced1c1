//! Encodes keys as bytes that sort like the keys themselves.

use std::sync::Arc;

use windlass_model::ids::NamespacedName;

/// The number of bytes that are stored in the map's nodes. A UID fits.
const INLINE_BYTES: usize = 40;

/// A key of a [`FleetMap`](super::FleetMap).
pub trait FleetKey: Ord {
    /// Writes every field that [`Ord`] compares, in the same order.
    fn write_fields(&self, out: &mut KeyWriter);
}

/// The encoding of a key. Invariant: two encodings compare like their keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SortKey {
    /// The first bytes as big-endian words, which are compared without a call to `memcmp`.
    head: [u64; INLINE_BYTES / 8],
    tail: Option<Arc<[u8]>>,
}

impl SortKey {
    pub(super) fn of(key: &(impl FleetKey + ?Sized)) -> Self {
        let mut out = KeyWriter { head: [0; INLINE_BYTES], length: 0, tail: Vec::new() };
        key.write_fields(&mut out);
        let (words, _) = out.head.as_chunks::<8>();
        let head = std::array::from_fn(|index| words.get(index).copied().map_or(0, u64::from_be_bytes));
        Self { head, tail: (!out.tail.is_empty()).then(|| out.tail.into()) }
    }
}

/// The output for the fields of a key.
#[derive(Debug)]
pub struct KeyWriter {
    head: [u8; INLINE_BYTES],
    /// The number of bytes in `head`.
    length: usize,
    tail: Vec<u8>,
}

impl KeyWriter {
    pub fn byte(&mut self, byte: u8) {
        match self.head.get_mut(self.length) {
            Some(free) => (*free, self.length) = (byte, self.length + 1),
            None => self.tail.push(byte),
        }
    }
}

impl FleetKey for str {
    fn write_fields(&self, out: &mut KeyWriter) {
        // UTF-8 has no byte 255. Adding one keeps the order, and reserves zero for the end of the string.
        let shift = |byte: &u8| byte.wrapping_add(1);
        let free = out.head.get_mut(out.length..).unwrap_or_default();
        let (inline, rest) = self.as_bytes().split_at(self.len().min(free.len()));
        free.iter_mut().zip(inline).for_each(|(free, byte)| *free = shift(byte));
        out.length += inline.len();
        out.tail.extend(rest.iter().map(shift));
        out.byte(0);
    }
}

impl FleetKey for String {
    fn write_fields(&self, out: &mut KeyWriter) {
        self.as_str().write_fields(out);
    }
}

impl FleetKey for NamespacedName {
    fn write_fields(&self, out: &mut KeyWriter) {
        let Self { namespace, name } = self;
        namespace.write_fields(out);
        name.write_fields(out);
    }
}

impl<A: FleetKey, B: FleetKey> FleetKey for (A, B) {
    fn write_fields(&self, out: &mut KeyWriter) {
        self.0.write_fields(out);
        self.1.write_fields(out);
    }
}

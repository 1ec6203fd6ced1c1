//! The two layouts of a stored or sent value.
//!
//! A named value is the byte `0xFF`, followed by MessagePack with the names of all fields and variants. No bincode varint
//! starts with that byte, so a reader needs no other hint, provided that the type starts with a variant, a length or a number.

use std::io;

use serde::{Serialize, de::DeserializeOwned};

use super::{CodecError, HEADER_LEN, fill_header, malformed, too_long, unencodable};

const NAMED_TAG: u8 = 0xFF;
/// The maximum nesting of a named value. It leaves room for the 128 levels of embedded JSON.
const DEPTH_MAX: usize = 160;
/// The initial capacity of a buffer, which holds most messages and records.
const USUAL_BYTES: usize = 1024;

/// The way in which the fields of a value are identified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// By their position, as in Windlass 0.4.0. [Added fields](windlass_formats::added) are left out.
    #[default]
    Positional,
    /// By their name. A reader ignores the fields that it does not know.
    Named,
}

impl Layout {
    /// Returns the layout of an encoded value.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        if bytes.first() == Some(&NAMED_TAG) { Self::Named } else { Self::Positional }
    }

    /// Returns the layout that Windlass 0.4.0 can read too, unless it would lose an added field of `value`.
    pub fn oldest_for<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, CodecError> {
        let kept: T = Self::Positional.decode(&Self::Positional.encode(value, usize::MAX)?)?;
        let is_whole = Self::Named.encode(&kept, usize::MAX)? == Self::Named.encode(value, usize::MAX)?;
        Ok(if is_whole { Self::Positional } else { Self::Named })
    }

    /// Encodes a value of at most `limit` bytes. The result has spare capacity.
    pub fn encode<T: Serialize + ?Sized>(self, value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
        match self {
            Self::Positional => super::to_temporary_bytes(value, limit),
            Self::Named => named_behind(0, value, limit),
        }
    }

    /// Encodes a value as one whole frame. `limit` bounds the payload in bytes.
    pub fn encode_frame<T: Serialize + ?Sized>(self, value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
        match self {
            Self::Positional => super::encode(value, limit),
            Self::Named => fill_header(named_behind(HEADER_LEN, value, limit)?, limit),
        }
    }

    /// Decodes the result of [`Self::encode`].
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError> {
        match self {
            Self::Positional => super::from_bytes(bytes, bytes.len()),
            Self::Named => {
                let content = bytes.get(1..).unwrap_or_default();
                let mut deserializer = rmp_serde::Deserializer::from_read_ref(content).with_human_readable();
                deserializer.set_max_depth(DEPTH_MAX);
                T::deserialize(&mut deserializer).map_err(|error| malformed::<T>(&error))
            }
        }
    }
}

/// Returns the size of a value in the named layout, without building the bytes. Use it to fill a command or a message,
/// because the positional layout is smaller.
pub fn named_len<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<usize, CodecError> {
    let mut counter = ByteCounter(0);
    write_named(&mut counter, value)?;
    if counter.0 > limit { Err(too_long(counter.0, limit)) } else { Ok(counter.0) }
}

/// Encodes a value after `gap` zero bytes.
fn named_behind<T: Serialize + ?Sized>(gap: usize, value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.resize(gap, 0);
    write_named(&mut bytes, value)?;
    let length = bytes.len() - gap;
    if length > limit { Err(too_long(length, limit)) } else { Ok(bytes) }
}

fn write_named<T: Serialize + ?Sized>(mut out: impl io::Write, value: &T) -> Result<(), CodecError> {
    out.write_all(&[NAMED_TAG]).map_err(|error| unencodable::<T>(&error))?;
    // Types tell the layouts apart by `is_human_readable`.
    let mut serializer = rmp_serde::Serializer::new(out).with_struct_map().with_human_readable();
    value.serialize(&mut serializer).map_err(|error| unencodable::<T>(&error))
}

struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.saturating_add(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value, json};
    use windlass_formats::added;
    use windlass_test_support::Random;

    use super::*;
    use crate::codec::decode_payload;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Released {
        Report { name: String, count: u32 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Extended {
        Report {
            name: String,
            #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
            cause: Option<String>,
            count: u32,
        },
    }

    fn extended(cause: Option<&str>) -> Extended {
        Extended::Report { name: "shop".to_owned(), cause: cause.map(str::to_owned), count: 7 }
    }

    #[test]
    fn an_added_field_changes_no_bytes_until_it_is_used_and_only_the_named_layout_keeps_it() {
        let released = Released::Report { name: "shop".to_owned(), count: 7 };
        for (layout, kept) in [(Layout::Positional, None), (Layout::Named, Some("frozen"))] {
            let old = layout.encode(&released, 100).unwrap();
            assert_eq!(layout.encode(&extended(None), 100).unwrap(), old);
            assert_eq!(decode_payload::<Extended>(&old).unwrap(), extended(None));

            let new = layout.encode(&extended(Some("frozen")), 100).unwrap();
            assert_eq!(decode_payload::<Extended>(&new).unwrap(), extended(kept));
            assert_eq!(decode_payload::<Released>(&new).unwrap(), released);
        }
        assert_eq!(Layout::oldest_for(&extended(None)), Ok(Layout::Positional));
        assert_eq!(Layout::oldest_for(&extended(Some("frozen"))), Ok(Layout::Named));
    }

    #[test]
    fn the_named_layout_has_golden_bytes_and_a_limit() {
        let golden = b"\xff\x81\xa6Report\x82\xa4name\xa4shop\xa5count\x07";
        assert_eq!(Layout::Named.encode(&extended(None), golden.len()).unwrap(), golden);
        assert_eq!(named_len(&extended(None), golden.len()), Ok(golden.len()));
        assert!(matches!(named_len(&extended(None), golden.len() - 1), Err(CodecError::TooLong { .. })));
        assert!(Layout::Named.encode_frame(&extended(None), golden.len() - 1).is_err());
    }

    #[test]
    fn the_deepest_json_is_read_and_deeper_input_is_refused() {
        let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!([inner]));
        let read = |depth| decode_payload::<Value>(&Layout::Named.encode(&nested(depth), 1_000).unwrap());
        assert_eq!(read(140).unwrap(), nested(140));
        assert!(read(DEPTH_MAX + 1).is_err());
        let unknown_field = [b"\xff\x81\xa6Report\x81\xa1x".as_slice(), &[0x91; 100_000]].concat();
        assert!(decode_payload::<Released>(&unknown_field).is_err());
        assert!(decode_payload::<Value>(&[[NAMED_TAG].as_slice(), &[0x81; 100_000]].concat()).is_err());
    }

    #[test]
    fn damaged_input_is_an_error_or_a_value_and_never_a_panic() {
        let sound = Layout::Named.encode(&extended(Some("frozen")), 100).unwrap();
        for length in 0..sound.len() {
            assert!(decode_payload::<Extended>(&sound[..length]).is_err(), "{length} bytes");
        }
        let mut random = Random::new(1);
        for _ in 0..20_000 {
            let mut bytes = sound.clone();
            let at = 1 + random.below(bytes.len() - 1);
            bytes.splice(at..=at, random.bytes(3));
            if let Ok(value) = decode_payload::<Extended>(&bytes) {
                assert_eq!(decode_payload(&Layout::Named.encode(&value, 200).unwrap()), Ok(value));
            }
        }
    }
}

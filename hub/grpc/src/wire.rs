//! The protobuf wire format: a message is a sequence of numbered fields.
//!
//! Invariant: [`fields`] returns exactly the fields that a [`Writer`] wrote, in order. On any other input it ends, with
//! at most one error, and allocates nothing.

/// The error for bytes that are not a protobuf message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message is not valid protobuf")]
pub struct WireError;

/// The value of one field. Its meaning depends on the field's declared type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireValue<'a> {
    /// An integer, a boolean or an enum.
    Varint(u64),
    /// A string, bytes, a nested message or a packed list.
    Bytes(&'a [u8]),
    /// A number of 32 or 64 bits, in little-endian order.
    Fixed(&'a [u8]),
}

impl<'a> WireValue<'a> {
    /// Returns the value of an integer, boolean or enum field.
    pub const fn varint(self) -> Result<u64, WireError> {
        match self {
            Self::Varint(number) => Ok(number),
            Self::Bytes(_) | Self::Fixed(_) => Err(WireError),
        }
    }

    /// Returns the content of a bytes or message field.
    pub const fn bytes(self) -> Result<&'a [u8], WireError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Varint(_) | Self::Fixed(_) => Err(WireError),
        }
    }

    /// Returns the value of a string field.
    pub fn text(self) -> Result<&'a str, WireError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| WireError)
    }
}

/// Returns the fields of a message as pairs of field number and value.
#[must_use]
pub const fn fields(message: &[u8]) -> Fields<'_> {
    Fields(message)
}

/// An iterator over the fields of a message.
#[derive(Clone, Debug)]
pub struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn read_field(&mut self) -> Result<(u32, WireValue<'a>), WireError> {
        let tag = read_varint(&mut self.0)?;
        let number = u32::try_from(tag >> 3).ok().filter(|number| *number != 0).ok_or(WireError)?;
        let value = match tag & 7 {
            0 => WireValue::Varint(read_varint(&mut self.0)?),
            1 => WireValue::Fixed(self.read_bytes(8)?),
            2 => {
                let length = read_varint(&mut self.0)?;
                WireValue::Bytes(self.read_bytes(length)?)
            }
            5 => WireValue::Fixed(self.read_bytes(4)?),
            _ => return Err(WireError),
        };
        Ok((number, value))
    }

    fn read_bytes(&mut self, length: u64) -> Result<&'a [u8], WireError> {
        let length = usize::try_from(length).map_err(|_| WireError)?;
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(WireError)?;
        self.0 = rest;
        Ok(bytes)
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, WireValue<'a>), WireError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.read_field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}

/// Removes one variable-length integer from the start of `input` and returns it.
pub fn read_varint(input: &mut &[u8]) -> Result<u64, WireError> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (byte, rest) = input.split_first().ok_or(WireError)?;
        *input = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(WireError)
}

/// A message under construction. Every call writes its field, even if the value is empty or zero.
#[derive(Clone, Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Writes an integer, boolean or enum field. Pass a negative integer in two's complement.
    pub fn varint(&mut self, field: u32, value: u64) -> &mut Self {
        self.push_varint(u64::from(field) << 3);
        self.push_varint(value);
        self
    }

    /// Writes a bytes field or an encoded nested message.
    pub fn bytes(&mut self, field: u32, value: &[u8]) -> &mut Self {
        self.push_varint((u64::from(field) << 3) | 2);
        self.push_varint(u64::try_from(value.len()).unwrap_or(u64::MAX));
        self.0.extend_from_slice(value);
        self
    }

    /// Writes a string field.
    pub fn text(&mut self, field: u32, value: &str) -> &mut Self {
        self.bytes(field, value.as_bytes())
    }

    /// Writes a nested message.
    pub fn message(&mut self, field: u32, value: &Self) -> &mut Self {
        self.bytes(field, &value.0)
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    fn push_varint(&mut self, mut number: u64) {
        loop {
            let [low, ..] = number.to_le_bytes();
            number >>= 7;
            if number == 0 {
                self.0.push(low);
                return;
            }
            self.0.push(low | 0x80);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn writes_the_examples_of_the_protobuf_documentation() {
        let mut message = Writer::default();
        message.varint(1, 150).text(2, "testing");
        assert_eq!(message.as_bytes(), b"\x08\x96\x01\x12\x07testing");
    }

    proptest! {
        #[test]
        fn reads_the_fields_that_were_written(field in 1_u32..1 << 29, number: u64, bytes: Vec<u8>) {
            let mut message = Writer::default();
            message.varint(field, number).bytes(field, &bytes);
            let read: Vec<_> = fields(message.as_bytes()).collect();
            prop_assert_eq!(read, vec![Ok((field, WireValue::Varint(number))), Ok((field, WireValue::Bytes(&bytes)))]);
        }

        #[test]
        fn arbitrary_bytes_end_with_at_most_one_error(bytes: Vec<u8>) {
            prop_assert!(fields(&bytes).skip_while(Result::is_ok).count() <= 1);
        }
    }
}

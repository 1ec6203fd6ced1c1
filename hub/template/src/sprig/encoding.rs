//! Base64, base32 and PEM encoding. As in Sprig, a decoding failure returns the error message as the result.

use super::{Entry, ok};
use crate::go::Type::Text as T;

pub(super) const TABLE: &[Entry] = &[
    ("b64enc", &[T], None, |_, a| ok(encode_base64(a.bytes(0)))),
    ("b64dec", &[T], None, |_, a| ok(decode_base64(a.bytes(0)).unwrap_or_else(message))),
    ("b32enc", &[T], None, |_, a| ok(encode(a.bytes(0), BASE32))),
    ("b32dec", &[T], None, |_, a| ok(decode_base32(a.bytes(0)).unwrap_or_else(message32))),
];

/// Returns `bytes` in standard base64 with padding.
#[must_use]
pub fn encode_base64(bytes: &[u8]) -> String {
    encode(bytes, BASE64)
}

/// Returns the label and decoded content of the first PEM block in `text`.
pub(super) fn pem_block(text: &[u8]) -> Option<(String, Vec<u8>)> {
    let text = String::from_utf8_lossy(text);
    let (label, after) = text.split_once("-----BEGIN ").and_then(|(_, block)| block.split_once("-----"))?;
    let (body, _) = after.split_once(&format!("-----END {label}-----"))?;
    Some((label.to_owned(), decode_base64(body.trim().as_bytes()).ok()?))
}

/// A base64-style encoding: its alphabet, the bits per character, and the characters per padded group.
type Base = (&'static [u8], u32, usize);

pub(super) const BASE64: Base = (b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/", 6, 4);
const BASE32: Base = (b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567", 5, 8);

fn message(at: usize) -> Vec<u8> {
    format!("illegal base64 data at input byte {at}").into_bytes()
}

fn message32(at: usize) -> Vec<u8> {
    format!("illegal base32 data at input byte {at}").into_bytes()
}

pub(super) fn encode(bytes: &[u8], (alphabet, bits, group): Base) -> String {
    let mut output = String::with_capacity(bytes.len() * 2);
    let (mut held, mut count) = (0u32, 0);
    let letter = |index: u32| alphabet.get(index as usize).copied().map_or('=', char::from);
    for byte in bytes {
        held = held << 8 | u32::from(*byte);
        count += 8;
        while count >= bits {
            count -= bits;
            output.push(letter(held >> count & ((1 << bits) - 1)));
        }
        held &= (1 << count) - 1;
    }
    if count > 0 {
        output.push(letter(held << (bits - count)));
    }
    while !output.len().is_multiple_of(group) {
        output.push('=');
    }
    output
}

/// Decodes unpadded characters of the given encoding, dropping leftover bits.
fn bytes_of(letters: &[u8], (alphabet, bits, _): Base) -> Vec<u8> {
    let mut output = Vec::with_capacity(letters.len());
    let (mut held, mut count) = (0u32, 0);
    for letter in letters {
        let value = alphabet.iter().position(|other| other == letter).unwrap_or_default();
        held = held << bits | u32::try_from(value).unwrap_or_default();
        count += bits;
        if count >= 8 {
            count -= 8;
            output.push(u8::try_from(held >> count & 0xff).unwrap_or_default());
            held &= (1 << count) - 1;
        }
    }
    output
}

/// Decodes base64. The error is the byte offset that Go reports for invalid input.
pub fn decode_base64(text: &[u8]) -> Result<Vec<u8>, usize> {
    let is_break = |byte: u8| matches!(byte, b'\n' | b'\r');
    let mut rest = text.iter().copied().enumerate().filter(|(_, byte)| !is_break(*byte));
    let mut letters = Vec::with_capacity(text.len());
    while let Some((position, byte)) = rest.next() {
        if BASE64.0.contains(&byte) {
            letters.push(byte);
            continue;
        }
        let place = letters.len() % 4;
        if byte != b'=' || place < 2 {
            return Err(position);
        }
        if place == 2 {
            match rest.next() {
                Some((_, b'=')) => {}
                Some((second, _)) => return Err(second - 1),
                None => return Err(text.len()),
            }
        }
        return match rest.next() {
            Some((garbage, _)) => Err(garbage),
            None => Ok(bytes_of(&letters, BASE64)),
        };
    }
    // Without padding, the last group must be complete.
    match letters.len() % 4 {
        0 => Ok(bytes_of(&letters, BASE64)),
        place => Err(text.len() - place),
    }
}

fn decode_base32(text: &[u8]) -> Result<Vec<u8>, usize> {
    let text: Vec<u8> = text.iter().copied().filter(|byte| !matches!(byte, b'\n' | b'\r')).collect();
    let length = text.iter().position(|byte| !BASE32.0.contains(byte)).unwrap_or(text.len());
    let (letters, padding) = text.split_at(length);
    let place = length % 8;
    let Some((first, further)) = padding.split_first() else {
        return if place == 0 { Ok(bytes_of(letters, BASE32)) } else { Err(text.len() - place) };
    };
    if *first != b'=' || place < 2 || further.len() >= 8 {
        return Err(length);
    }
    if further.len() + place < 7 {
        return Err(text.len());
    }
    // Go ignores anything after the padding.
    if let Some(wrong) = further.iter().take(7 - place).position(|byte| *byte != b'=') {
        return Err(length + wrong);
    }
    if matches!(place, 3 | 6) { Err(length) } else { Ok(bytes_of(letters, BASE32)) }
}

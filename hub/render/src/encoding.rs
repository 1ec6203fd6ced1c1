//! Decodes manifest files from UTF-8 (with or without a byte order mark), UTF-16 and UTF-32. Binary files are rejected,
//! but text in legacy encodings is passed through.
//!
//! Concatenated files can have a byte order mark before each YAML document, so the mark is removed from the start of
//! every line.

use std::borrow::Cow;

use crate::error::{Problem, ProblemKind};

const LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/";
const IN_LFS: &str = "the file is in Git LFS; commit its content, or add the repository with --enable-lfs";

/// Returns the reason why `content` could not be read: `error`, unless the content is a Git LFS pointer.
pub(crate) fn explain_pointer(content: &[u8], error: impl Into<String>) -> String {
    if content.starts_with(LFS_POINTER) { IN_LFS.to_owned() } else { error.into() }
}

/// Returns an error if `content` is a Git LFS pointer. Used for files whose content becomes a value unchanged.
pub(crate) fn refuse_pointer(file: &str, content: &[u8]) -> Result<(), Problem> {
    if content.starts_with(LFS_POINTER) { Err(Problem::new(ProblemKind::Syntax, IN_LFS).in_file(file)) } else { Ok(()) }
}

/// The result of decoding a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    /// The text without byte order marks. It is UTF-8 unless the file uses a legacy 8-bit encoding.
    Text(Cow<'a, [u8]>),
    /// The file is not readable text. Contains an error message with advice.
    Foreign(&'static str),
}

/// The magic prefixes of files that cannot be read as text, each with its error message.
const UNREADABLE_FORMATS: [(&[u8], &str); 3] = [
    (LFS_POINTER, IN_LFS),
    (
        b"\0GITCRYPT\0",
        "the file is encrypted by git-crypt; commit it unencrypted, or exclude it with `directory.exclude`",
    ),
    (b"\x1f\x8b", "the file is compressed; commit it uncompressed"),
];

/// Returns the text of a manifest file as the hub reads it.
///
/// # Errors
/// The file is not text. The error is a message with advice.
pub fn decode_manifest_file(content: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    match decode(content) {
        Content::Text(text) => Ok(text),
        Content::Foreign(advice) => Err(advice),
    }
}

/// Decodes `content`, detecting the encoding from its first bytes as in section 5.2 of the YAML specification.
pub(crate) fn decode(content: &[u8]) -> Content<'_> {
    if let Some((_, words)) = UNREADABLE_FORMATS.iter().find(|(start, _)| content.starts_with(start)) {
        return Content::Foreign(words);
    }
    let units = |size: usize, big: bool| {
        let number = move |bytes: &[u8]| {
            let fold = |number: u32, byte: &u8| number << 8 | u32::from(*byte);
            if big { bytes.iter().fold(0, fold) } else { bytes.iter().rev().fold(0, fold) }
        };
        content.chunks(size).map(number)
    };
    let text = match *content {
        [0xef, 0xbb, 0xbf, ref rest @ ..] => return Content::Text(strip_byte_order_marks(rest)),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => decode_utf32(units(4, true)),
        [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => decode_utf32(units(4, false)),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => decode_utf16(units(2, true)),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => decode_utf16(units(2, false)),
        _ if content.contains(&0) => None,
        _ => return Content::Text(strip_byte_order_marks(content)),
    };
    match text {
        Some(text) => {
            let text = text.strip_prefix('\u{feff}').unwrap_or(&text).replace("\n\u{feff}", "\n");
            Content::Text(Cow::Owned(text.into_bytes()))
        }
        None => {
            Content::Foreign("the file is not a text file; save it as UTF-8, or exclude it with `directory.exclude`")
        }
    }
}

/// Returns `content` without the UTF-8 byte order marks that follow a newline.
fn strip_byte_order_marks(content: &[u8]) -> Cow<'_, [u8]> {
    let is_mark = |window: &[u8]| window == b"\n\xef\xbb\xbf";
    if !content.windows(4).any(is_mark) {
        return Cow::Borrowed(content);
    }
    let mut text = Vec::with_capacity(content.len());
    let mut rest = content;
    while let Some(place) = rest.windows(4).position(is_mark) {
        let (line, next) = rest.split_at(place + 1);
        text.extend_from_slice(line);
        rest = next.get(3..).unwrap_or_default();
    }
    text.extend_from_slice(rest);
    Cow::Owned(text)
}

fn decode_utf16(units: impl Iterator<Item = u32>) -> Option<String> {
    let units = units.map(|unit| u16::try_from(unit).unwrap_or_default());
    char::decode_utf16(units).collect::<Result<_, _>>().ok()
}

fn decode_utf32(mut units: impl Iterator<Item = u32>) -> Option<String> {
    units.try_fold(String::new(), |mut text, unit| {
        text.push(char::from_u32(unit)?);
        Some(text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "kind: Gr\u{fc}n\r\n";

    fn text(content: &[u8]) -> Option<String> {
        match decode(content) {
            Content::Text(text) => String::from_utf8(text.into_owned()).ok(),
            Content::Foreign(_) => None,
        }
    }

    #[test]
    fn common_unicode_encodings_are_decoded() {
        let sixteen = |big: bool| -> Vec<u8> {
            TEXT.encode_utf16().flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
        };
        let marked = |mark: &[u8], rest: Vec<u8>| [mark, &rest].concat();
        for content in [
            TEXT.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", TEXT.as_bytes().to_vec()),
            sixteen(true),
            sixteen(false),
            marked(b"\xfe\xff", sixteen(true)),
            marked(b"\xff\xfe", sixteen(false)),
            marked(b"\xff\xfe\0\0", TEXT.chars().flat_map(|letter| u32::from(letter).to_le_bytes()).collect()),
        ] {
            assert_eq!(text(&content).as_deref(), Some(TEXT), "{content:?}");
        }
    }

    #[test]
    fn binary_files_are_detected() {
        for content in [
            &b"\0GITCRYPT\0\x01\x02"[..],
            b"\x1f\x8b\x08\0",
            b"version https://git-lfs.github.com/spec/v1\noid",
            b"%PDF\n\0\xff\xfe",
        ] {
            assert!(matches!(decode(content), Content::Foreign(_)), "{content:?}");
        }
        assert_eq!(decode(b"caf\xe9"), Content::Text(Cow::Borrowed(b"caf\xe9")));
        assert_eq!(decode(b""), Content::Text(Cow::Borrowed(b"")));
    }

    #[test]
    fn concatenated_files_are_decoded() {
        let joined = b"\xef\xbb\xbfa: 1\n---\n\xef\xbb\xbfb: 2\n---\n\xef\xbb\xbfc: x\xef\xbb\xbf\n";
        assert_eq!(text(joined).as_deref(), Some("a: 1\n---\nb: 2\n---\nc: x\u{feff}\n"));
        let wide: Vec<u8> = "\u{feff}a: 1\n\u{feff}b: 2".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(text(&wide).as_deref(), Some("a: 1\nb: 2"));
    }
}

//! Decodes text files as editors, shells and spreadsheets save them.
//!
//! UTF-8 and UTF-16 identify themselves. A single-byte encoding such as Windows-1252 does not, so
//! it is an error instead of a guess. Line ends stay as they are.

use std::borrow::Cow;
use std::fmt;

/// The first bytes of the files that people take for text, and their names.
const CONTAINERS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a ZIP archive, such as an `.xlsx` or `.ods` workbook"),
    (b"\xD0\xCF\x11\xE0", "an `.xls` workbook or another Office document"),
    (b"\x1F\x8B", "compressed with gzip"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd"),
    (b"\xFD7zXZ\0", "compressed with xz"),
];

/// Decodes a whole file in UTF-8 or UTF-16, and removes its byte order mark.
///
/// # Errors
/// The bytes are not valid in the encoding that [`TextEncoding::detect`] finds, or are UTF-32.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeTextError> {
    if let Some((_, kind)) = CONTAINERS.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err(DecodeTextError::Container(kind));
    }
    let encoding = TextEncoding::detect(bytes);
    let body = bytes.strip_prefix(encoding.byte_order_mark()).unwrap_or(bytes);
    match encoding {
        TextEncoding::Utf8 => decode_utf8(body).map(Cow::Borrowed),
        TextEncoding::Utf16Le => decode_utf16(body, u16::from_le_bytes).map(Cow::Owned),
        TextEncoding::Utf16Be => decode_utf16(body, u16::from_be_bytes).map(Cow::Owned),
        TextEncoding::Utf32Le | TextEncoding::Utf32Be => Err(DecodeTextError::Utf32),
    }
}

/// The encoding of a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextEncoding {
    /// UTF-8, which includes ASCII.
    Utf8,
    /// Little-endian UTF-16, which Windows calls "Unicode".
    Utf16Le,
    /// Big-endian UTF-16.
    Utf16Be,
    /// Little-endian UTF-32.
    Utf32Le,
    /// Big-endian UTF-32.
    Utf32Be,
}

impl TextEncoding {
    /// Detects the encoding from the first four bytes of a file.
    ///
    /// Without a byte order mark, the zero bytes of two ASCII characters reveal UTF-16. Anything
    /// else counts as UTF-8.
    pub fn detect(start: &[u8]) -> Self {
        match start {
            [0xFF, 0xFE, 0, 0, ..] => Self::Utf32Le,
            [0, 0, 0xFE, 0xFF, ..] => Self::Utf32Be,
            [0xFF, 0xFE, ..] | [1..=0x7F, 0, 1..=0x7F, 0, ..] => Self::Utf16Le,
            [0xFE, 0xFF, ..] | [0, 1..=0x7F, 0, 1..=0x7F, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    /// The bytes that may start a file in this encoding, and are no part of its text.
    pub fn byte_order_mark(self) -> &'static [u8] {
        match self {
            Self::Utf8 => &[0xEF, 0xBB, 0xBF],
            Self::Utf16Le => &[0xFF, 0xFE],
            Self::Utf16Be => &[0xFE, 0xFF],
            Self::Utf32Le => &[0xFF, 0xFE, 0, 0],
            Self::Utf32Be => &[0, 0, 0xFE, 0xFF],
        }
    }
}

/// Why the bytes of a file are not text. The caller adds the name of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeTextError {
    /// The file has a byte that is not UTF-8.
    InvalidUtf8 {
        /// The line of the byte, counted from 1.
        line: usize,
        /// The first such byte.
        byte: u8,
    },
    /// The file starts as UTF-16, but has half a character.
    InvalidUtf16 {
        /// The line of the character, counted from 1.
        line: usize,
    },
    /// The file is in UTF-32.
    Utf32,
    /// The file is this kind of archive or workbook.
    Container(&'static str),
}

impl fmt::Display for DecodeTextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidUtf8 { line, byte } => write!(
                f,
                "line {line} has the byte `0x{byte:02X}`, which is not UTF-8 but may be Windows-1252"
            ),
            Self::InvalidUtf16 { line } => write!(f, "line {line} has half a UTF-16 character"),
            Self::Utf32 => write!(f, "line 1 starts with the byte order mark of UTF-32"),
            Self::Container(kind) => {
                return write!(f, "the file is {kind}; unpack it, or export it as UTF-8 text");
            }
        }?;
        f.write_str("; save the file as UTF-8")
    }
}

impl std::error::Error for DecodeTextError {}

fn decode_utf8(bytes: &[u8]) -> Result<&str, DecodeTextError> {
    str::from_utf8(bytes).map_err(|error| {
        let (valid, rest) = bytes.split_at(error.valid_up_to());
        DecodeTextError::InvalidUtf8 { line: line_after(valid), byte: rest[0] }
    })
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> Result<String, DecodeTextError> {
    let error_after =
        |text: &str| DecodeTextError::InvalidUtf16 { line: line_after(text.as_bytes()) };
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(to_unit)) {
        text.push(character.map_err(|_| error_after(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(error_after(&text)) }
}

/// The number of the line in which `text` ends.
fn line_after(text: &[u8]) -> usize {
    text.split(|&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn decodes_utf8_and_utf16_with_and_without_a_byte_order_mark() {
        for text in ["", "key = café 🦀\r\nnext\n"] {
            for saved in [text.to_owned(), format!("\u{feff}{text}")] {
                assert_eq!(decode(saved.as_bytes()).unwrap(), text);
                assert_eq!(decode(&utf16(&saved, u16::to_le_bytes)).unwrap(), text);
                assert_eq!(decode(&utf16(&saved, u16::to_be_bytes)).unwrap(), text);
            }
        }
    }

    #[test]
    fn names_the_line_of_a_byte_that_is_not_utf8() {
        assert_eq!(
            decode(b"one\ncaf\xE9\n").unwrap_err().to_string(),
            "line 2 has the byte `0xE9`, which is not UTF-8 but may be Windows-1252; \
             save the file as UTF-8"
        );
    }

    #[test]
    fn rejects_half_a_utf16_character() {
        for half in [&b"x"[..], b"\x3E\xD8"] {
            let bytes = [&utf16("one\n", u16::to_le_bytes), half].concat();
            assert_eq!(decode(&bytes), Err(DecodeTextError::InvalidUtf16 { line: 2 }));
        }
    }

    #[test]
    fn does_not_take_utf32_for_utf16() {
        assert_eq!(decode(b"\xFF\xFE\0\0a\0\0\0"), Err(DecodeTextError::Utf32));
        assert_eq!(decode(b"\0\0\xFE\xFF\0\0\0a"), Err(DecodeTextError::Utf32));
    }
}

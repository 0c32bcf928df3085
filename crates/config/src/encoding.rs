//! Decodes text files: UTF-8, or UTF-16 after a byte order mark. Line ends stay as they are.

use std::borrow::Cow;

/// Decodes a whole file, and removes its byte order mark.
///
/// # Errors
/// The file has an invalid or a zero byte.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeTextError> {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(bytes);
    // A valid file may spell out U+FFFD.
    let stray = if is_damaged { text.find(is_stray) } else { text.find('\0') };
    match stray {
        Some(at) => Err(DecodeTextError { line: text[..at].split('\n').count() }),
        None => Ok(text),
    }
}

/// Like [`decode`], for a reader that ignores parts of the file. Each invalid byte becomes U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Whether `character` is left of something that is not text. UTF-16 without its mark leaves zeros.
pub fn is_stray(character: char) -> bool {
    matches!(character, char::REPLACEMENT_CHARACTER | '\0')
}

/// The bytes of a file are not text. The caller adds the name of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {NOT_TEXT}")]
pub struct DecodeTextError {
    line: usize,
}

/// The cause and the remedy of a [stray character](is_stray), without a subject.
pub const NOT_TEXT: &str = "has a byte that is not text in UTF-8, or in UTF-16 with a byte order \
                            mark; save the file as UTF-8 text";

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn follows_a_byte_order_mark() {
        for text in ["", "key = café 🦀\r\nnext \u{fffd}\n"] {
            let marked = format!("\u{feff}{text}");
            assert_eq!(decode(text.as_bytes()).unwrap(), text);
            assert_eq!(decode(marked.as_bytes()).unwrap(), text);
            assert_eq!(decode(&utf16(&marked, u16::to_le_bytes)).unwrap(), text);
            assert_eq!(decode(&utf16(&marked, u16::to_be_bytes)).unwrap(), text);
        }
    }

    #[test]
    fn names_the_first_line_that_is_not_text() {
        let half = [&utf16("\u{feff}one\n", u16::to_le_bytes), &b"\x3E\xD8"[..]].concat();
        for (bytes, line) in [
            (&b"one\ncaf\xE9\n\xE9"[..], 2),
            (&half, 2),
            (&utf16("one\n", u16::to_le_bytes), 1),
            (&utf16("one\n", u16::to_be_bytes), 1),
            (b"\xFF\xFE\0\0a\0\0\0", 1),
        ] {
            assert_eq!(decode(bytes), Err(DecodeTextError { line }));
        }
    }
}

//! Splits a stream into lines of bounded length, whatever its encoding and its line ends.

use std::collections::VecDeque;
use std::io::{self, BufRead, Chain, Cursor, Read};
use std::mem;

use config::encoding::{DecodeTextError, TextEncoding};
use memchr::{memchr, memchr2};

/// The lines of one file, with a look-ahead.
pub(super) struct TraceLines<R> {
    input: Chain<Cursor<Vec<u8>>, R>,
    encoding: TextEncoding,
    peeked: VecDeque<TraceLine>,
    count: u64,
    is_after_return: bool,
}

/// A line without its end, byte order mark and terminal colours.
pub(super) struct TraceLine {
    /// Its number, from 1.
    pub(super) number: u64,
    pub(super) text: String,
    /// Whether `text` is only the start of the line.
    pub(super) is_too_long: bool,
    /// Whether it had bytes that are not UTF-8.
    pub(super) is_latin_1: bool,
}

impl<R: BufRead> TraceLines<R> {
    /// Fails if the first bytes show that `input` is not text.
    pub(super) fn new(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
        if let Some((_, why)) = OTHER_FILES.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(io::Error::other(*why));
        }
        Ok(Self {
            encoding: TextEncoding::detect(&start),
            input: Cursor::new(start).chain(input),
            peeked: VecDeque::new(),
            count: 0,
            is_after_return: false,
        })
    }

    /// Returns the number of lines so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn next(&mut self) -> io::Result<Option<TraceLine>> {
        self.peek(0)?;
        Ok(self.peeked.pop_front())
    }

    /// Returns a coming line. The next one has the index 0.
    pub(super) fn peek(&mut self, index: usize) -> io::Result<Option<&TraceLine>> {
        while self.peeked.len() <= index
            && let Some(line) = self.read_line()?
        {
            self.peeked.push_back(line);
        }
        Ok(self.peeked.get(index))
    }

    pub(super) fn take_peeked(&mut self, count: usize) -> impl Iterator<Item = TraceLine> {
        self.peeked.drain(..count)
    }

    fn read_line(&mut self) -> io::Result<Option<TraceLine>> {
        let mut bytes = Vec::new();
        loop {
            let end = match self.encoding {
                TextEncoding::Utf8 => self.read_utf_8(&mut bytes)?,
                TextEncoding::Utf16Le => self.read_utf_16(&mut bytes, u16::from_le_bytes)?,
                TextEncoding::Utf16Be => self.read_utf_16(&mut bytes, u16::from_be_bytes)?,
                TextEncoding::Utf32Le | TextEncoding::Utf32Be => {
                    return Err(io::Error::other(DecodeTextError::Utf32));
                }
            };
            let is_after_return = mem::replace(&mut self.is_after_return, end == Some(b'\r'));
            match (bytes.is_empty(), end) {
                (true, None) => return Ok(None),
                (true, Some(b'\n')) if is_after_return => {}
                _ => break,
            }
        }
        self.count += 1;
        let is_too_long = bytes.len() > LINE_BYTES_MAX;
        let (mut text, is_latin_1) = match String::from_utf8(bytes) {
            Ok(text) => (text, false),
            Err(error) => (with_latin_1(error.as_bytes()), true),
        };
        // Joined files have a mark on a later line, and `copytruncate` leaves zeros before a line.
        let unmarked = text.trim_start_matches(['\u{feff}', '\0']);
        if unmarked.len() < text.len() || memchr(0x1b, text.as_bytes()).is_some() {
            text = without_colours(unmarked);
        }
        Ok(Some(TraceLine { number: self.count, text, is_too_long, is_latin_1 }))
    }

    /// Reads up to a CR or LF, and returns it. Keeps one byte more than a line may have.
    fn read_utf_8(&mut self, line: &mut Vec<u8>) -> io::Result<Option<u8>> {
        loop {
            let buffer = self.input.fill_buf()?;
            let len = memchr2(b'\r', b'\n', buffer).unwrap_or(buffer.len());
            let end = buffer.get(len).copied();
            line.extend(&buffer[..len.min(LINE_BYTES_MAX + 1 - line.len())]);
            self.input.consume(len + usize::from(end.is_some()));
            if end.is_some() || len == 0 {
                return Ok(end);
            }
        }
    }

    /// Like [`Self::read_utf_8`], and converts the line to UTF-8.
    fn read_utf_16(
        &mut self,
        line: &mut Vec<u8>,
        unit: fn([u8; 2]) -> u16,
    ) -> io::Result<Option<u8>> {
        let (mut units, mut pair) = (Vec::new(), [0; 2]);
        let end = loop {
            match self.input.read_exact(&mut pair) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break None,
                other => other?,
            }
            match u8::try_from(unit(pair)) {
                Ok(end @ (b'\r' | b'\n')) => break Some(end),
                _ if units.len() <= LINE_BYTES_MAX => units.push(unit(pair)),
                _ => {}
            }
        };
        *line = String::from_utf16_lossy(&units).into_bytes();
        Ok(end)
    }
}

/// Unlike a replacement character, Latin-1 keeps different keys apart in any legacy encoding.
pub(super) fn with_latin_1(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// Removes sequences such as `ESC[36m`, which Docker Compose and Caddy write.
fn without_colours(mut text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    while let Some((before, sequence)) = text.split_once("\u{1b}[")
        && let Some(after) = sequence
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == ';')
            .strip_prefix(['m', 'K'])
    {
        plain.push_str(before);
        text = after;
    }
    plain + text
}

/// The longest line. A longer one counts as unreadable.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;
/// Enough to recognise the kind and the encoding of a file.
const START_BYTES: u64 = 8;

const COMPRESSED: &str =
    "it is compressed; uncompress it into a pipe, as in `zcat FILE | rlnode compare --trace -`";
const WORKBOOK: &str = "it is a workbook or a zip archive; save it as CSV, or unpack it";
/// The first bytes of gzip, zstd, bzip2, xz, zip, old Excel and journal files.
const OTHER_FILES: [(&[u8], &str); 7] = [
    (b"\x1f\x8b", COMPRESSED),
    (b"\x28\xb5\x2f\xfd", COMPRESSED),
    (b"BZh", COMPRESSED),
    (b"\xfd7z", COMPRESSED),
    (b"PK\x03\x04", WORKBOOK),
    (b"\xd0\xcf\x11\xe0", WORKBOOK),
    (b"LPKSHHRH", "it is a journal; use `journalctl --file FILE | rlnode compare --trace -`"),
];

//! Splits a stream into lines of bounded length, whatever its line ends.
//!
//! The stream is UTF-8, or UTF-16 after a byte order mark. Each invalid byte becomes U+FFFD.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::mem;

use encoding_rs_io::DecodeReaderBytes;
use memchr::{memchr, memchr2};

/// The lines of one file, with a look-ahead.
pub(super) struct TraceLines<R> {
    input: BufReader<DecodeReaderBytes<R, Vec<u8>>>,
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
}

impl<R: BufRead> TraceLines<R> {
    pub(super) fn new(input: R) -> Self {
        let input = BufReader::with_capacity(LINE_BYTES_MAX, DecodeReaderBytes::new(input));
        Self { input, peeked: VecDeque::new(), count: 0, is_after_return: false }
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
            let end = self.read_to_line_end(&mut bytes)?;
            let is_after_return = mem::replace(&mut self.is_after_return, end == Some(b'\r'));
            match (bytes.is_empty(), end) {
                (true, None) => return Ok(None),
                (true, Some(b'\n')) if is_after_return => {}
                _ => break,
            }
        }
        self.count += 1;
        let is_too_long = bytes.len() > LINE_BYTES_MAX;
        let mut text = String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
        // Joined files have a mark on a later line, and `copytruncate` leaves zeros before a line.
        let unmarked = text.trim_start_matches(['\u{feff}', '\0']);
        if unmarked.len() < text.len() || memchr(0x1b, text.as_bytes()).is_some() {
            text = without_colours(unmarked);
        }
        Ok(Some(TraceLine { number: self.count, text, is_too_long }))
    }

    /// Reads up to a CR or LF, and returns it. Keeps one byte more than a line may have.
    fn read_to_line_end(&mut self, line: &mut Vec<u8>) -> io::Result<Option<u8>> {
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
}

/// Whether `value` has lost a byte in decoding, so that it may equal another value by mistake.
pub(super) fn is_damaged(value: &[u8]) -> bool {
    !value.is_ascii() && String::from_utf8_lossy(value).contains(char::REPLACEMENT_CHARACTER)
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

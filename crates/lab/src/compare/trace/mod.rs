//! Reads traces, which are logs of calls, in bounded memory.
//!
//! The reader counts and skips unreadable lines, because real logs are truncated, rotated and
//! mixed. It opens no files.

mod access;
mod csv;
mod json;
mod timestamp;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufRead, Read};

use csv::CsvColumns;
use server::path::normal;

/// The longest line in bytes. A longer one counts as unreadable.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// The size of the reorder buffer. Servers log a request when it ends, but with its start time.
pub const REORDER_LEN_MAX: usize = 10_000;
/// The most unreadable lines that are reported with a reason.
pub const REPORTED_ERRORS_MAX: usize = 5;
/// The most characters quoted from a line or key.
const SHOWN_CHARS_MAX: usize = 80;

/// The magic bytes of gzip, zstd, bzip2 and xz.
const COMPRESSED: [&[u8]; 4] =
    [&[0x1f, 0x8b], &[0x28, 0xb5, 0x2f, 0xfd], b"BZh", &[0xfd, b'7', b'z']];

/// The longest key in bytes. It bounds the memory of the reorder buffer.
pub const KEY_BYTES_MAX: usize = 8 * 1024;
/// Longest endpoint of a call, in bytes, for the same reason.
pub const ENDPOINT_BYTES_MAX: usize = 8 * 1024;
/// Longest address of a client, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;

/// One call of a trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraceCall {
    /// When, as Unix time in nanoseconds.
    pub unix_ns: u64,
    /// The caller's key, of 1 to [`KEY_BYTES_MAX`] bytes.
    pub key: Vec<u8>,
    /// The endpoint, such as `GET /search`, of at most [`ENDPOINT_BYTES_MAX`] bytes. Empty if
    /// unknown.
    pub endpoint: Vec<u8>,
    /// The cost in units.
    pub cost: u64,
    /// The address of the client, at most [`ADDRESS_BYTES_MAX`] bytes; empty if it is not known.
    pub address: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum TraceFormat {
    /// `time,key,endpoint,cost`.
    Csv(CsvColumns),
    /// CSV whose header lacks the key column. Every line fails with this message.
    Keyless(String),
    /// Common or combined log of nginx, Apache and others.
    Access,
    /// A JSON object in each line.
    Json,
}

/// Statistics of the lines read so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceCounts {
    /// All lines, including empty lines and the header.
    pub lines: u64,
    /// Calls.
    pub calls: u64,
    /// Lines that could not be read.
    pub unreadable: u64,
    /// The line number (from 1) and the reason for the first few unreadable lines.
    pub errors: Vec<(u64, String)>,
    /// Calls that were out of order.
    pub reordered: u64,
    /// Calls that came too late to be sorted. Each took its predecessor's time.
    pub late: u64,
}

/// Reads the calls of a trace in time order.
pub struct TraceReader<R> {
    reader: R,
    /// The name of the key field. `None` means the format's default.
    key: Option<String>,
    format: Option<TraceFormat>,
    line: Vec<u8>,
    buffered: BinaryHeap<Reverse<(u64, u64, TraceCall)>>,
    newest_ns: u64,
    returned_ns: u64,
    is_at_end: bool,
    counts: TraceCounts,
}

impl<R: BufRead> TraceReader<R> {
    /// Creates a reader that takes keys from the field named `key`. It detects the format from the
    /// first readable line.
    pub fn new(reader: R, key: Option<String>) -> Self {
        Self {
            reader,
            key,
            format: None,
            line: Vec::new(),
            buffered: BinaryHeap::new(),
            newest_ns: 0,
            returned_ns: 0,
            is_at_end: false,
            counts: TraceCounts::default(),
        }
    }

    /// Returns the statistics so far.
    pub fn counts(&self) -> &TraceCounts {
        &self.counts
    }

    /// Returns the next call in time order, or `None` at the end.
    ///
    /// # Errors
    /// Fails on an I/O error or compressed input.
    pub fn next_call(&mut self) -> io::Result<Option<TraceCall>> {
        while !self.is_at_end && self.buffered.len() < REORDER_LEN_MAX {
            self.read_line()?;
        }
        let Some(Reverse((unix_ns, _, mut call))) = self.buffered.pop() else { return Ok(None) };
        if unix_ns < self.returned_ns {
            self.counts.late += 1;
            call.unix_ns = self.returned_ns;
        }
        self.returned_ns = call.unix_ns;
        Ok(Some(call))
    }

    fn read_line(&mut self) -> io::Result<()> {
        self.line.clear();
        let bound = LINE_BYTES_MAX as u64 + 1;
        let read = self.reader.by_ref().take(bound).read_until(b'\n', &mut self.line)?;
        if read == 0 {
            self.is_at_end = true;
            return Ok(());
        }
        self.counts.lines += 1;
        if self.counts.lines == 1 && COMPRESSED.iter().any(|magic| self.line.starts_with(magic)) {
            let what = "it is compressed; uncompress it into a pipe, as in `zcat FILE | rlnode \
                        compare --trace -`";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        if self.line.len() > LINE_BYTES_MAX {
            self.skip_line()?;
            self.count_unreadable(&format!("it is longer than {LINE_BYTES_MAX} bytes"));
            return Ok(());
        }
        let text = String::from_utf8_lossy(&self.line).into_owned();
        let text = text.trim_end_matches(['\n', '\r']).trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Ok(());
        }
        match self.parse(text) {
            Ok(Some(call)) => self.buffer(call),
            Ok(None) => {}
            Err(why) => self.count_unreadable(&format!("{why}: `{}`", printable_excerpt(text))),
        }
        Ok(())
    }

    /// Discards the rest of an overlong line.
    fn skip_line(&mut self) -> io::Result<()> {
        while self.line.last() != Some(&b'\n') {
            self.line.clear();
            let bound = LINE_BYTES_MAX as u64;
            if self.reader.by_ref().take(bound).read_until(b'\n', &mut self.line)? == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Parses one line. Returns `None` for a header.
    fn parse(&mut self, text: &str) -> Result<Option<TraceCall>, String> {
        let key = self.key.as_deref();
        let mut call = match &self.format {
            Some(TraceFormat::Csv(columns)) => columns.call(text)?,
            Some(TraceFormat::Keyless(why)) => return Err(why.clone()),
            Some(TraceFormat::Access) => access::call(text, key)?,
            Some(TraceFormat::Json) => json::call(text, key)?,
            None => {
                let (format, call) = detect_format(text, key)?;
                match (self.format.insert(format), call) {
                    (TraceFormat::Keyless(why), _) => return Err(why.clone()),
                    (_, None) => return Ok(None),
                    (_, Some(call)) => call,
                }
            }
        };
        if call.key.is_empty() || call.key.len() > KEY_BYTES_MAX {
            return Err(format!("its key must have 1 to {KEY_BYTES_MAX} bytes"));
        }
        if call.endpoint.len() > ENDPOINT_BYTES_MAX {
            return Err(format!("its endpoint is longer than {ENDPOINT_BYTES_MAX} bytes"));
        }
        // No real address is this long, and every field of a buffered call needs a bound.
        if call.address.len() > ADDRESS_BYTES_MAX {
            call.address = Vec::new();
        }
        Ok(Some(call))
    }

    fn buffer(&mut self, call: TraceCall) {
        self.counts.calls += 1;
        self.counts.reordered += u64::from(call.unix_ns < self.newest_ns);
        self.newest_ns = self.newest_ns.max(call.unix_ns);
        // The sequence number keeps simultaneous calls in file order.
        self.buffered.push(Reverse((call.unix_ns, self.counts.calls, call)));
    }

    fn count_unreadable(&mut self, why: &str) {
        self.counts.unreadable += 1;
        if self.counts.errors.len() < REPORTED_ERRORS_MAX {
            self.counts.errors.push((self.counts.lines, why.to_owned()));
        }
    }
}

/// Detects the format from one line, and returns the call in that line, if any.
fn detect_format(
    text: &str,
    key: Option<&str>,
) -> Result<(TraceFormat, Option<TraceCall>), String> {
    if text.trim_start().starts_with('{') {
        return Ok((TraceFormat::Json, Some(json::call(text, key)?)));
    }
    match access::call(text, key) {
        Ok(call) => return Ok((TraceFormat::Access, Some(call))),
        Err(why) if why != access::WRONG_FORMAT => return Err(why),
        Err(_) => {}
    }
    match CsvColumns::from_header(text, key) {
        Some(Ok(columns)) => return Ok((TraceFormat::Csv(columns), None)),
        Some(Err(why)) => return Ok((TraceFormat::Keyless(why), None)),
        None => {}
    }
    let columns = CsvColumns::without_header(key)?;
    match columns.call(text) {
        Ok(call) => Ok((TraceFormat::Csv(columns), Some(call))),
        Err(_) => {
            Err("it is neither a line of an access log, nor JSON, nor `time,key,endpoint,cost`"
                .into())
        }
    }
}

/// Shortens `text` and replaces control characters, so that a terminal can show it safely.
pub(super) fn printable_excerpt(text: &str) -> String {
    let is_truncated = text.chars().count() > SHOWN_CHARS_MAX;
    let printable = |c: char| if c.is_control() { '\u{fffd}' } else { c };
    let mut excerpt: String = text.chars().take(SHOWN_CHARS_MAX).map(printable).collect();
    if is_truncated {
        excerpt.push('…');
    }
    excerpt
}

/// Extracts `GET /search` from the request line `GET /search?q=x HTTP/1.1`.
fn endpoint_of(request: &str) -> String {
    let mut words = request.split(' ').filter(|word| !word.is_empty());
    let (Some(method), Some(target)) = (words.next(), words.next()) else { return String::new() };
    if !method.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return String::new();
    }
    format!("{method} {}", path_of(target))
}

/// Normalises a request target, as a node does for a gateway's requests.
fn path_of(target: &str) -> String {
    String::from_utf8_lossy(&normal(target.as_bytes())).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str, key: Option<&str>) -> (Vec<TraceCall>, TraceCounts) {
        read_bytes(text.as_bytes(), key)
    }

    fn read_bytes(bytes: &[u8], key: Option<&str>) -> (Vec<TraceCall>, TraceCounts) {
        let mut trace = TraceReader::new(bytes, key.map(ToOwned::to_owned));
        let mut calls = Vec::new();
        while let Some(call) = trace.next_call().expect("bytes can be read") {
            calls.push(call);
        }
        (calls, trace.counts().clone())
    }

    fn seconds(calls: &[TraceCall]) -> Vec<u64> {
        calls.iter().map(|call| call.unix_ns / 1_000_000_000).collect()
    }

    #[test]
    fn detects_the_format_from_the_first_line() {
        let csv = "1,alice,GET /a,3\n2,bob\n";
        let access = "192.0.2.1 - - [01/Dec/2026:00:00:00 +0000] \"GET /a?b HTTP/1.1\" 200 5\n";
        let json = "{\"time\":\"2026-12-01T00:00:00Z\",\"remote_addr\":\"192.0.2.1\",\
                    \"request\":\"GET /a?b HTTP/1.1\"}\n";
        let (calls, counts) = read(csv, None);
        assert_eq!((calls.len(), counts.unreadable), (2, 0));
        assert_eq!((calls[0].endpoint.as_slice(), calls[0].cost), (&b"GET /a"[..], 3));
        for text in [access, json] {
            let (calls, counts) = read(text, None);
            assert_eq!(counts.unreadable, 0, "{text}: {counts:?}");
            let want = TraceCall {
                unix_ns: 1_796_083_200_000_000_000,
                key: b"192.0.2.1".to_vec(),
                endpoint: b"GET /a".to_vec(),
                cost: 1,
                address: b"192.0.2.1".to_vec(),
            };
            assert_eq!(calls, [want]);
        }
    }

    #[test]
    fn counts_unreadable_lines_and_reports_the_first_few() {
        let mut text = String::from("1,a\n\nrubbish\n2,\n3,a,/x,many\n");
        text.push_str(&"x\n".repeat(10));
        text.push_str("4,b\n");
        let (calls, counts) = read(&text, None);
        assert_eq!(seconds(&calls), [1, 4]);
        assert_eq!((counts.lines, counts.calls, counts.unreadable), (16, 2, 13));
        assert_eq!(counts.errors.len(), REPORTED_ERRORS_MAX);
        let (line, why) = &counts.errors[0];
        assert_eq!((*line, why.contains("`rubbish`")), (3, true), "{why}");
        assert!(counts.errors[1].1.contains("key"), "{counts:?}");
        assert!(counts.errors[2].1.contains("cost"), "{counts:?}");
    }

    #[test]
    fn sorts_calls_stably_by_time() {
        let (calls, counts) = read("5,a\n3,b\n3,c\n4,d\n", None);
        let keys: Vec<_> = calls.iter().map(|call| call.key.as_slice()).collect();
        assert_eq!(
            (keys, counts.reordered, counts.late),
            (vec![&b"b"[..], b"c", b"d", b"a"], 3, 0)
        );
    }

    #[test]
    fn a_call_too_late_to_reorder_takes_the_previous_time() {
        let mut text: String =
            (0..=REORDER_LEN_MAX).map(|call| format!("{},a\n", 1_000 + call)).collect();
        text.push_str("7,late\n");
        let (calls, counts) = read(&text, None);
        assert_eq!((counts.reordered, counts.late, calls.len()), (1, 1, REORDER_LEN_MAX + 2));
        let late = calls.iter().find(|call| call.key == b"late").expect("it counts");
        assert_eq!(late.unix_ns, 1_001_000_000_000);
        assert!(calls.is_sorted_by_key(|call| call.unix_ns));
    }

    #[test]
    fn a_line_without_an_end_takes_no_memory_and_the_next_is_read() {
        let mut bytes = b"1,a\n".to_vec();
        bytes.extend(vec![b'x'; 5 * LINE_BYTES_MAX]);
        bytes.extend(b"\n2,b\n");
        let (calls, counts) = read_bytes(&bytes, None);
        assert_eq!((seconds(&calls), counts.unreadable, counts.lines), (vec![1, 2], 1, 3));
        let exact = [b"3,".to_vec(), vec![b'k'; LINE_BYTES_MAX - 3], b"\n4,b\n".to_vec()].concat();
        let (calls, counts) = read_bytes(&exact, None);
        assert_eq!((seconds(&calls), counts.lines), (vec![4], 2), "a key is shorter");
    }

    /// Falling back to the default column order would mix up the fields.
    #[test]
    fn nothing_is_read_below_a_header_without_the_key() {
        for key in [None, Some("user")] {
            let (calls, counts) = read("time,cost,client\n1,5,alice\n2,5,bob\n", key);
            assert_eq!((calls.len(), counts.unreadable, counts.lines), (0, 3, 3), "{calls:?}");
            assert!(counts.errors[0].1.contains("`--key NAME`"), "{counts:?}");
        }
    }

    #[test]
    fn detects_a_log_whose_first_lines_lack_the_key() {
        let line = |user| {
            format!("192.0.2.1 - {user} [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 5\n")
        };
        let text = [line("-"), line("alice")].concat();
        let (calls, counts) = read(&text, Some("user"));
        assert_eq!((calls.len(), calls[0].key.as_slice()), (1, &b"alice"[..]));
        assert!(counts.errors[0].1.starts_with("it has no user: "), "{counts:?}");
        let (_, counts) = read(&text, Some("cookie"));
        assert!(counts.errors[0].1.contains("an access log has no field `cookie`"), "{counts:?}");
    }

    #[test]
    fn drops_an_overlong_address() {
        let long = "x".repeat(ADDRESS_BYTES_MAX + 1);
        let access =
            format!("{long} - alice [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 5\n");
        let json = format!("{{\"time\":5,\"user\":\"alice\",\"remote_addr\":\"{long}\"}}\n");
        for text in [access, json] {
            let (calls, counts) = read(&text, Some("user"));
            assert_eq!((calls.len(), counts.unreadable), (1, 0), "{counts:?}");
            assert_eq!((calls[0].key.as_slice(), calls[0].address.len()), (&b"alice"[..], 0));
        }
    }

    #[test]
    fn a_compressed_file_is_refused_with_what_to_do() {
        let mut trace = TraceReader::new(&[0x1f, 0x8b, 8, 0][..], None);
        let error = trace.next_call().expect_err("no text");
        assert!(error.to_string().contains("zcat"), "{error}");
    }

    #[test]
    fn endpoints_have_no_query_and_no_host() {
        for (request, endpoint) in [
            ("GET /a/b?c=d#e HTTP/1.1", "GET /a/b"),
            ("GET http://x.example/a?b HTTP/1.1", "GET /a"),
            ("GET http://x.example HTTP/1.1", "GET /"),
            ("GET //a/%62 HTTP/1.1", "GET /a/b"),
            ("OPTIONS * HTTP/1.0", "OPTIONS *"),
            ("\\x16\\x03\\x01", ""),
            ("-", ""),
            ("", ""),
        ] {
            assert_eq!(endpoint_of(request), endpoint, "{request}");
        }
    }

    proptest! {
        #[test]
        fn any_lines_are_read_to_their_end_and_come_out_in_order(
            first in 0_usize..3,
            lines in proptest::collection::vec("[0-9a-zA-Z\\[\\]{}\":,.+/ -]{0,60}", 0..20),
        ) {
            let begins = [
                "5,a",
                "::1 - - [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 5",
                "{\"time\":5,\"key\":\"a\"}",
            ];
            let (calls, counts) = read(&format!("{}\n{}\n", begins[first], lines.join("\n")), None);
            prop_assert!(calls.is_sorted_by_key(|call| call.unix_ns));
            prop_assert_eq!(counts.calls, calls.len() as u64);
            prop_assert!(counts.calls >= 1 && counts.calls + counts.unreadable <= counts.lines);
        }
    }
}

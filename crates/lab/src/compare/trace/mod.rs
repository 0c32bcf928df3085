//! Reads traces, which are logs of calls, and merges them by time in bounded memory.
//!
//! | file | purpose |
//! |---|---|
//! | `lines.rs` | decodes bytes into lines |
//! | `source.rs` | reads one file, and chooses a parser for each line |
//! | `access.rs`, `json.rs`, `csv.rs` | split a line into named fields |
//! | `fields.rs` | finds the time, key, endpoint and cost among these fields |
//! | `address.rs` | finds the caller with the node's own functions |
//! | `wanted.rs` | lists the further values that a configuration reads |
//! | `request.rs` | finds those values with the node's own reader |
//! | `absent.rs` | names the limits whose values are absent |
//! | `call.rs`, `masks.rs` | define the result, and hide its credentials |
//! | `timestamp.rs`, `decimal.rs`, `agent.rs` | parse single values |
//! | `review.rs` | judges whether a file was understood, and reports assumptions |
//! | `sorted.rs` | sorts the calls of all files |

mod absent;
mod access;
mod address;
mod agent;
mod call;
mod csv;
mod decimal;
mod fields;
mod json;
mod lines;
mod masks;
mod request;
mod review;
mod sorted;
mod source;
#[cfg(test)]
mod tests;
mod timestamp;
mod wanted;

use std::io::{self, BufRead};

use config::display::escaped;
use serde::Serialize;
use wire::path::Paths;

use super::progress::Progress;
use super::sort::Sorter;
use absent::AbsenceCounts;
pub use absent::AbsentValue;
pub(super) use call::{BYTES, COST_PREFIX, ENDPOINT, IP, NO_KEY, STATUS};
pub use call::{CallKind, CallValue, TraceCall};
pub use fields::FieldNames;
pub(super) use fields::listed;
pub(super) use masks::Masks;
pub use sorted::SortedCalls;
pub use timestamp::TimeSyntax;
pub(super) use wanted::response_selector;
pub use wanted::{UnreadValue, WantedValues};

/// Collects the calls of one or more files.
pub struct TraceReader {
    options: TraceOptions,
    sorter: Sorter,
    absences: AbsenceCounts,
    report: TraceReport,
}

/// How to read the files of a trace.
#[derive(Clone, Debug, Default)]
pub struct TraceOptions {
    /// The fields that the user has named.
    pub names: FieldNames,
    /// What the limits need to know about each call.
    pub wanted: WantedValues,
    /// The zone and the format of times.
    pub times: TimeSyntax,
    /// Whether to normalise paths, as the configuration does.
    pub paths: Paths,
    /// Whether the result depends on endpoints, so that a line without one counts as misread.
    pub needs_endpoints: bool,
    /// Whether to accept a file that looks misread.
    pub is_forced: bool,
    /// Hears of the reading, and of each pass over the calls.
    pub progress: Progress,
}

/// Statistics from reading all files of a trace.
#[derive(Debug, Default, Serialize)]
pub struct TraceReport {
    /// All lines, including empty lines and headers.
    pub lines: u64,
    /// Lines that could not be read.
    pub unreadable: u64,
    /// The first few unreadable lines of each file.
    pub told: Vec<UnreadableLine>,
    /// Calls that were out of order within their file.
    pub reordered: u64,
    /// Always 0, because every call is sorted. The field is part of the released JSON.
    pub late: u64,
    /// What the reader assumed or found doubtful, as sentences.
    pub notes: Vec<String>,
    /// The values that limits read, and that some or all calls lack.
    pub absent: Vec<AbsentValue>,
}

/// A line that could not be read.
#[derive(Debug, Serialize)]
pub struct UnreadableLine {
    /// The name of its file.
    pub file: String,
    /// Its number, from 1.
    pub line: u64,
    /// The reason.
    pub why: String,
}

impl TraceReader {
    /// Creates a reader without calls.
    pub fn new(options: TraceOptions) -> Self {
        let absences = AbsenceCounts::new(&options.wanted);
        Self { options, sorter: Sorter::default(), absences, report: TraceReport::default() }
    }

    /// Adds the calls of the file `name`. It skips and counts a few unreadable lines, because real
    /// logs are truncated, rotated and mixed.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the file is not text or looks misread. The reader then holds a
    /// part of the file.
    pub fn read(&mut self, name: &str, mut input: impl BufRead) -> io::Result<()> {
        // Generic code would be compiled in the command's crate, which is barely optimised.
        self.read_from(name, &mut input)
    }

    fn read_from(&mut self, name: &str, input: &mut dyn BufRead) -> io::Result<()> {
        let review = source::read(input, &self.options, |call| {
            self.absences.handle_call(&self.options.wanted, call);
            self.options.progress.handle_read(self.absences.calls);
            self.sorter.push(call.unix_ns, |record| sorted::write_call(record, call))
        })?;
        review.conclude(name, &mut self.report).map_err(io::Error::other)
    }

    /// Returns all calls in time order. Simultaneous calls keep the order in which they were read.
    ///
    /// # Errors
    /// Fails if the temporary file of a long trace is unreadable.
    pub fn finish(mut self) -> io::Result<(SortedCalls, TraceReport)> {
        self.absences.conclude(self.options.wanted, &mut self.report);
        Ok((SortedCalls::new(self.sorter.finish()?, self.options.progress)?, self.report))
    }
}

/// Shortens `text` and replaces control and invisible characters, so that a terminal can show it safely.
pub(super) fn printable_excerpt(text: &str) -> String {
    printable(text, EXCERPT_CHARS_MAX)
}

pub(super) fn printable(text: &str, chars_max: usize) -> String {
    let shown = |c: char| match c {
        '\t' => '\u{2192}',
        _ if c.is_control() => '\u{fffd}',
        _ => c,
    };
    let mut chars = text.chars();
    let mut excerpt: String = chars.by_ref().take(chars_max).map(shown).collect();
    excerpt.extend(chars.next().map(|_| '…'));
    escaped(&excerpt)
}

/// The most characters quoted from a line or key in a report.
const EXCERPT_CHARS_MAX: usize = 80;

/// Returns the calls of a trace that a test has written.
#[cfg(test)]
pub(super) fn calls_of(text: &str) -> SortedCalls {
    let mut reader = TraceReader::new(TraceOptions::default());
    reader.read("test", text.as_bytes()).expect("a readable trace");
    reader.finish().expect("it fits in memory").0
}

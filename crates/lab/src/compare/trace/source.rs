//! Reads one file of a trace. A file is a table, or a log whose lines may mix formats.

use std::io::{self, BufRead};
use std::iter;

use config::encoding::{NOT_TEXT, is_stray};

use super::csv::CsvColumns;
use super::fields::{ParsedCall, is_same_name};
use super::lines::{LINE_BYTES_MAX, TraceLine, TraceLines, is_damaged};
use super::review::{Doubt, FileReview};
use super::{TraceCall, TraceOptions, access, json};

/// Passes the calls of `input` to `handle_call`, and returns what it observed.
pub(super) fn read<'o>(
    input: impl BufRead,
    options: &'o TraceOptions,
    mut handle_call: impl FnMut(&TraceCall) -> io::Result<()>,
) -> io::Result<FileReview<'o>> {
    let lines = TraceLines::new(input);
    let review = FileReview::new(options);
    let mut file = TraceFile { lines, options, table: None, is_log: false, review };
    file.skip_to_table()?;
    while !file.review.is_hopeless()
        && let Some(line) = file.next_row()?
    {
        let (text, count) = split_repetition(&line.text).unwrap_or((&line.text, 1));
        let parsed = if line.is_too_long {
            Err(format!("it is longer than {LINE_BYTES_MAX} bytes"))
        } else {
            file.parse(text, line.number)
        };
        match parsed {
            Ok(Some(parsed)) if is_damaged(&parsed.call.key) => {
                file.review.handle_unreadable(&line, format!("its key {NOT_TEXT}"));
            }
            Ok(Some(parsed)) => {
                file.review.handle_call(&line, &parsed);
                iter::repeat_n(&parsed.call, count.into()).try_for_each(&mut handle_call)?;
            }
            Ok(None) => {}
            Err(why) => file.review.handle_unreadable(&line, why),
        }
    }
    file.review.lines = file.lines.count();
    Ok(file.review)
}

struct TraceFile<'o, R> {
    lines: TraceLines<R>,
    options: &'o TraceOptions,
    table: Option<CsvColumns>,
    /// Whether a line had the format of a log. No fragment of a line can then start a table.
    is_log: bool,
    review: FileReview<'o>,
}

impl<R: BufRead> TraceFile<'_, R> {
    /// If a header stands near the top, skips it and the title above it.
    fn skip_to_table(&mut self) -> io::Result<()> {
        let mut keyless = None;
        for index in 0..=TITLE_LINES_MAX {
            let Some(line) = self.lines.peek(index)? else { break };
            if parse_log(&line.text, self.options).is_some() {
                self.is_log = true;
                break;
            }
            let Some(columns) = CsvColumns::from_header(&line.text, self.options) else { continue };
            if let Err(why) = columns.require_key(self.options) {
                // This may be a row of the title, such as `Date,last week`.
                keyless = (!columns.may_be_positional(self.options))
                    .then(|| format!("line {}: {why}", line.number));
                continue;
            }
            for line in self.lines.take_peeked(index + 1) {
                if CsvColumns::from_row(&line.text, self.options).is_some() {
                    self.review.handle_unreadable(&line, "it stands above the header".to_owned());
                }
            }
            self.table = Some(columns);
            return Ok(());
        }
        keyless.map_or(Ok(()), |why| Err(io::Error::other(why)))
    }

    /// Returns the next line, joined with those that a quoted cell continues on. A quote that never
    /// closes spoils only its own line.
    fn next_row(&mut self) -> io::Result<Option<TraceLine>> {
        let Some(mut row) = self.lines.next()? else { return Ok(None) };
        let Some(table) = self.table.as_ref().filter(|table| table.is_unfinished(&row.text)) else {
            return Ok(Some(row));
        };
        let mut joined = row.text.clone();
        for index in 0..ROW_LINES_MAX - 1 {
            let Some(line) = self.lines.peek(index)?.filter(|it| !it.is_too_long) else { break };
            joined.extend(["\n", &line.text]);
            if table.fields(&joined).is_ok() {
                row.text = joined;
                self.lines.take_peeked(index + 1).for_each(drop);
                break;
            }
        }
        Ok(Some(row))
    }

    /// Returns `None` for a line that is not meant to be a call.
    fn parse(&mut self, text: &str, number: u64) -> Result<Option<ParsedCall>, String> {
        if text.trim().is_empty() || text.starts_with("```") {
            return Ok(None);
        }
        if self.table.is_none() {
            if let Some(parsed) = parse_log(text, self.options) {
                self.is_log = true;
                return parsed;
            }
            if !self.is_log {
                self.table = CsvColumns::from_row(text, self.options);
                let is_below_text = self.table.is_some() && self.review.has_unreadable_lines();
                self.review.doubt_if(is_below_text, Doubt::UnknownHeader, number);
            }
        }
        let (parsed, is_blank) = match &self.table {
            Some(table) => {
                let parsed = table.fields(text).and_then(|(fields, has_surplus)| {
                    let parsed = fields.to_call(self.options)?;
                    self.review.doubt_if(has_surplus, Doubt::SurplusCells, number);
                    Ok(parsed)
                });
                (parsed, table.is_blank(text))
            }
            None => (Err(self.explain_unknown(text).to_owned()), is_remark(text)),
        };
        let Err(why) = parsed else { return parsed.map(Some) };
        // Joined tables repeat their header.
        if !self.is_log
            && let Some(columns) = CsvColumns::from_header(text, self.options)
            && (self.table.is_some() || columns.require_key(self.options).is_ok())
        {
            self.table = Some(columns);
            return Ok(None);
        }
        if is_blank { Ok(None) } else { Err(why) }
    }

    fn explain_unknown(&self, text: &str) -> &'static str {
        let start = text.trim_start();
        if start.starts_with('{') || start.starts_with("[{") || start == "[" {
            "not one whole JSON object; `jq -c` writes one object per line"
        } else if text.contains("Connect from ") {
            "HAProxy logs no requests without `option httplog`"
        } else if self.is_log {
            "not an access log line"
        } else if text.contains(is_stray) {
            "not text in UTF-8, or in UTF-16 with a byte order mark; save a workbook as CSV, and \
             unpack an archive, as in `zcat FILE | rlnode compare --trace -`"
        } else {
            "neither a line of an access log, nor JSON, nor a row or header with a known time"
        }
    }
}

/// Parses a line of a log. Returns `None` if no format fits.
fn parse_log(text: &str, options: &TraceOptions) -> Option<Result<Option<ParsedCall>, String>> {
    let access = if text.starts_with('{') { None } else { access::fields(text, options) };
    let is_text = access.is_some();
    let skips_keyless = is_text && selects_by_key(options);
    let fields = access.or_else(|| json::fields(text))?;
    if !is_text && json::is_second_mention(&fields) {
        return Some(Ok(None));
    }
    let parsed = fields.to_call(options).and_then(|parsed| match &parsed.why_keyless {
        Some(why) if skips_keyless => Err(format!("{why}; `--forwarded` counts such a request")),
        _ => Ok(parsed),
    });
    let is_key_certain = |it: &ParsedCall| {
        it.why_keyless.is_none() && (it.is_key_declared || options.names.key.is_some())
    };
    if is_text || parsed.as_ref().is_ok_and(|it| !it.call.endpoint.is_empty() || is_key_certain(it))
    {
        return Some(parsed.map(Some));
    }
    // Each wrapping lengthens the escapes of all inner ones, so a line holds fewer than 100.
    let wrapped = json::wrapped_line(&fields).and_then(|line| parse_log(line, options));
    wrapped.filter(|inner| inner.is_ok() || parsed.is_err()).or(Some(parsed.map(Some)))
}

/// Whether `--key` also selects the lines of a text log. It is released behaviour that `--key user`
/// replays only the requests of users.
fn selects_by_key(options: &TraceOptions) -> bool {
    let is_fixed = |name| access::FIXED_FIELDS.iter().any(|it| is_same_name(it, name));
    !options.wanted.is_forwarded && options.names.key.as_deref().is_some_and(is_fixed)
}

/// Splits `message repeated 3 times: [ LINE]`, with which rsyslog replaces identical lines.
fn split_repetition(text: &str) -> Option<(&str, u16)> {
    let (prefix, rest) = text.trim_end().strip_suffix(']')?.split_once(" message repeated ")?;
    let (count, line) = rest.split_once(" times: [")?;
    (!prefix.contains('"')).then_some((line, count.parse().ok()?))
}

/// Whether this is a comment, or a line that `journalctl`, `grep`, `tail` or Excel adds.
fn is_remark(text: &str) -> bool {
    ["#", "--", "==> ", "sep="].iter().any(|start| text.starts_with(start))
}

/// The most lines of a title. Lines above a later header count as unreadable.
pub(super) const TITLE_LINES_MAX: usize = 32;
/// The most lines that one row of a table may span.
pub(super) const ROW_LINES_MAX: usize = 32;

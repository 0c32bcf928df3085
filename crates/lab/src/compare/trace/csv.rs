//! Splits the rows of a table: CSV with any common separator, or a W3C extended log.

use std::borrow::Cow;
use std::cmp::Reverse;

use config::csv::{SEPARATORS, UNCLOSED, cells};

use super::fields::{LineFields, listed};
use super::{TraceOptions, agent};

/// The separator and the column names of a table.
#[derive(Debug)]
pub(super) struct CsvColumns {
    separator: char,
    names: Vec<String>,
    /// A W3C log has no quoting, and separates its cells with tabs or spaces.
    is_w3c: bool,
}

impl CsvColumns {
    /// Reads `line` as a header: a row that names a time column and contains no time.
    pub(super) fn from_header(line: &str, options: &TraceOptions) -> Option<Self> {
        if let Some(names) = line.strip_prefix("#Fields:") {
            let names = names.split_whitespace().map(str::to_owned).collect();
            return Some(Self { separator: '\t', names, is_w3c: true });
        }
        SEPARATORS.into_iter().find_map(|separator| {
            let cells = cells(line.trim_start_matches('#'), separator).ok()?;
            let names: Vec<_> = cells.iter().map(|name| name.trim().to_owned()).collect();
            let is_header = names.len() > 1
                && names.iter().any(|name| options.names.is_time(name))
                && options.times.parse(&names[0]).is_err()
                && names.iter().all(|name| options.times.parse_date(name).is_none());
            is_header.then_some(Self { separator, names, is_w3c: false })
        })
    }

    /// Reads `line` as the first row of a table without a header: `time,key[,endpoint[,cost]]`.
    pub(super) fn from_row(line: &str, options: &TraceOptions) -> Option<Self> {
        let fitting = SEPARATORS.into_iter().filter_map(|separator| {
            let cells = cells(line, separator).ok()?;
            matches!(&cells[..], [time, key, ..] if is_time_and_key(time, key, options))
                .then_some((separator, cells.len()))
        });
        // In `5,7|42,/`, the bar is part of the key.
        let (separator, _) = fitting.min_by_key(|(_, cells)| Reverse(*cells))?;
        let names = POSITIONS.map(str::to_owned).to_vec();
        Some(Self { separator, names, is_w3c: false })
    }

    /// Fails if no column can supply the key.
    pub(super) fn require_key(&self, options: &TraceOptions) -> Result<(), String> {
        if self.names.iter().any(|name| options.is_key(name)) {
            return Ok(());
        }
        Err(format!(
            "the header has no column `{}`; name one of {} with `--key NAME`",
            options.names.key.as_deref().unwrap_or("key"),
            listed(&self.names)
        ))
    }

    /// Whether the columns may have the default order under other names, as in `timestamp,user`.
    pub(super) fn may_be_positional(&self, options: &TraceOptions) -> bool {
        let first = self.names.first().filter(|name| !name.eq_ignore_ascii_case("time"));
        let is_foreign = |name: &String| {
            FOREIGN_WORDS.iter().any(|word| name.to_ascii_lowercase().contains(word))
        };
        options.names.key.is_none()
            && !self.names.iter().any(is_foreign)
            && self.names.len() <= POSITIONS.len()
            && first.is_some_and(|name| options.names.is_time(name))
    }

    /// Whether `row` ends inside quotes, so that it continues on the next line.
    pub(super) fn is_unfinished(&self, row: &str) -> bool {
        !self.is_w3c && row.contains('"') && cells(row, self.separator) == Err(UNCLOSED)
    }

    /// Whether `row` is a comment or has only empty cells.
    pub(super) fn is_blank(&self, row: &str) -> bool {
        row.starts_with(if self.is_w3c { "#" } else { "# " })
            || row.chars().all(|c| c == self.separator || c == '"' || c.is_whitespace())
    }

    /// Returns the fields of `row`, and whether it has values beyond the last column.
    pub(super) fn fields<'a>(&'a self, row: &'a str) -> Result<(LineFields<'a>, bool), String> {
        let is_spaced = self.is_w3c && !row.contains('\t');
        let cells = if self.is_w3c {
            row.split(if is_spaced { ' ' } else { '\t' }).map(Cow::from).collect()
        } else {
            cells(row, self.separator)?
        };
        let (mut fields, mut cells) = (LineFields::default(), cells.into_iter());
        for (name, cell) in self.names.iter().zip(&mut cells) {
            let cell = match name.as_str() {
                // The W3C format defines its times as UTC.
                "time" if self.is_w3c => cell + "Z",
                _ if !agent::is_encoded(name) => cell,
                _ if is_spaced => agent::decode_pluses(&cell).into(),
                _ => agent::decode_escapes(&cell).into(),
            };
            fields.push(name, cell);
        }
        Ok((fields, cells.any(|cell| !cell.is_empty())))
    }
}

/// Tells the start of a row from that of a program's messages, such as `… 08:00:00,125 INFO`.
fn is_time_and_key(time: &str, key: &str, options: &TraceOptions) -> bool {
    let Ok(time) = options.times.parse(time) else { return false };
    let word = key.split(' ').next().expect("a split is never empty");
    let is_fraction = time.is_zone_assumed && word.len() == 3 && word.parse::<u16>().is_ok();
    let is_level = LOG_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(key));
    !is_fraction && !is_level && options.times.parse_date(key).is_none()
}

const POSITIONS: [&str; 4] = ["time", "key", "endpoint", "cost"];
/// A column with such a word in its name is no key, endpoint or cost.
const FOREIGN_WORDS: [&str; 7] =
    ["status", "method", "bytes", "size", "duration", "latency", "level"];
const LOG_LEVELS: [&str; 5] = ["debug", "info", "warn", "warning", "error"];

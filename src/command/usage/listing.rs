//! Prints the pages of `rlnode usage` as text, CSV or JSON.

use std::io::{self, Write};

use compact::SortedSet;
use config::csv::text_cell;
use config::display::{self, escaped};
use serde_json::json;
use server::report::usage::{UsagePage, UsageRow};

/// Why a list ends early.
pub(super) enum Stop {
    /// The reader of the output wants no more.
    Closed,
    Failed(String),
}

impl From<String> for Stop {
    fn from(error: String) -> Self {
        Self::Failed(error)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Format {
    Text,
    /// Text with the days of a finished period, which has nothing left and no reset.
    PreviousText,
    Csv,
    Json,
}

pub(super) struct Listing<'w> {
    format: Format,
    out: &'w mut dyn Write,
    /// The rows printed so far.
    pub(super) rows: usize,
    /// What the rows do not show.
    pub(super) notes: SortedSet<String>,
    /// Why the list may lack usage.
    partial: SortedSet<String>,
}

impl<'w> Listing<'w> {
    pub(super) fn new(format: Format, out: &'w mut dyn Write) -> Self {
        Self { format, out, rows: 0, notes: SortedSet::new(), partial: SortedSet::new() }
    }

    pub(super) fn add(&mut self, page: &UsagePage) -> Result<(), Stop> {
        self.notes.extend(notes_of(page).chain(page.partial.iter().map(|it| explain(it))));
        self.partial.extend(page.partial.iter().cloned());
        let mut text = String::new();
        for row in &page.usage {
            text.push_str(&self.before_row());
            text.push_str(&match self.format {
                Format::Text | Format::PreviousText => format_text(row, self.format),
                Format::Csv => format_csv(row),
                Format::Json => display::escaped_json(&json!(row).to_string()),
            });
            self.rows += 1;
        }
        self.write(&text)
    }

    fn before_row(&self) -> String {
        match (self.format, self.rows) {
            (Format::Text, 0) => text_line(TEXT_HEADER, &running_cells("left", "reset in")),
            (Format::PreviousText, 0) => text_line(TEXT_HEADER, &day_cells("from", "to")),
            (Format::Csv, 0) => CSV_HEADER.to_owned(),
            (Format::Json, 0) => "{\"usage\":[\n".to_owned(),
            (Format::Json, _) => ",\n".to_owned(),
            _ => String::new(),
        }
    }

    pub(super) fn finish(&mut self) -> Result<(), Stop> {
        let is_partial = !self.partial.is_empty();
        let text = match (self.format, self.rows) {
            (Format::Text | Format::PreviousText, rows) => {
                let causes: Vec<_> = self.partial.iter().map(|it| escaped(it)).collect();
                let last = format!("this list is partial: {}\n", causes.join(", "));
                let lines = [(rows == 0, "no keys to list\n"), (is_partial, last.as_str())];
                lines.into_iter().filter_map(|(is_due, line)| is_due.then_some(line)).collect()
            }
            (Format::Csv, 0) => CSV_HEADER.to_owned(),
            (Format::Csv, _) => String::new(),
            (Format::Json, rows) => {
                let start = if rows == 0 { "{\"usage\":[" } else { "\n" };
                let causes = display::escaped_json(&json!(self.partial).to_string());
                format!("{start}],\"is_partial\":{is_partial},\"partial\":{causes}}}\n")
            }
        };
        self.write(&text)
    }

    fn write(&mut self, text: &str) -> Result<(), Stop> {
        self.out.write_all(text.as_bytes()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Stop::Closed,
            _ => Stop::Failed(format!("the output cannot be written: {error}")),
        })
    }
}

fn notes_of(page: &UsagePage) -> impl Iterator<Item = String> {
    let of_override =
        |name: &String| format!("left out `{}`: list it with --limit and --keys", escaped(name));
    let per_node = "the limit has `per_node`, so this is only the usage on the node that was asked";
    page.left_out.iter().map(of_override).chain(page.per_node.then(|| per_node.to_owned()))
}

fn explain(cause: &str) -> String {
    let why = match cause {
        "members" => {
            "the node lacks the usage of missing members, and only its part of each quota is \
             left; see `rlnode status`"
        }
        "start" => {
            "the counts began after the period did, with a new limit or calendar, an upgrade or a start \
             without stored usage; or no node knows what was admitted since its files were last written"
        }
        "flood" => "the limit has evicted, sampled or had no room for keys that had no row then",
        "loss" => {
            "admitted usage has found no room or no leader, a long partition has lost some, \
             or the node cannot tell which rows have changed"
        }
        "moved" => {
            "some keys have had usage under another billing day or period; `--previous` lists that \
             in rows of its own until that period ends"
        }
        "exempt" => {
            "an operator, the allow list or the limit admits some keys without counting them"
        }
        _ => "usage may be lacking",
    };
    format!("partial ({}): {why}", escaped(cause))
}

const TEXT_HEADER: [&str; 6] = ["limit", "plan", "used", "of", "%", "key"];
const CSV_HEADER: &str = "key,limit_name,plan,standing,limit,used,remaining,reset_after_ms,\
                          reset_at_ms,first_day,last_day,partial\n";

/// The key comes last, so that a long one shifts no column.
fn text_line([limit, plan, used, of, percent, key]: [&str; 6], period: &str) -> String {
    format!("{limit:<14} {plan:<10} {used:>9} {of:>9} {percent:>4} {period} {key}\n")
}

fn running_cells(left: &str, reset: &str) -> String {
    format!("{left:>9}  {reset:<12}")
}

fn day_cells(first: &str, last: &str) -> String {
    format!(" {first:<11} {last:<11}")
}

fn format_text(row: &UsageRow, format: Format) -> String {
    let number = |it: Option<u64>| it.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let word = |it: &Option<String>| escaped(it.as_deref().unwrap_or("-"));
    let percent = row
        .used
        .zip(row.limit)
        .and_then(|(used, limit)| used.saturating_mul(100).checked_div(limit));
    let period = if let Format::PreviousText = format {
        day_cells(&word(&row.first_day), &word(&row.last_day))
    } else {
        let reset = row.reset_after_ms.filter(|ms| *ms > 0).map(|ms| ms.next_multiple_of(1_000));
        let reset = reset.map_or_else(|| "-".to_owned(), display::duration_ms);
        running_cells(&number(row.remaining), &reset)
    };
    let cells = [
        escaped(&row.limit_name),
        word(&row.plan),
        number(row.used),
        row.limit.map_or_else(|| escaped(&row.standing), |it| it.to_string()),
        number(percent),
        escaped(&row.key),
    ];
    text_line(cells.each_ref().map(String::as_str), &period)
}

fn format_csv(row: &UsageRow) -> String {
    let texts = [&row.key, &row.limit_name, row.plan.as_deref().unwrap_or_default(), &row.standing];
    let numbers = [row.limit, row.used, row.remaining, row.reset_after_ms, row.reset_at_ms];
    let numbers = numbers.map(|it| it.map_or_else(String::new, |it| it.to_string()));
    // The day must reach a spreadsheet as a date, and not be marked as text.
    let days = [&row.first_day, &row.last_day].map(|it| escaped(it.as_deref().unwrap_or_default()));
    let partial = text_cell(&row.partial.join(" "));
    format!(
        "{},{},{},{partial}\n",
        texts.map(text_cell).join(","),
        numbers.join(","),
        days.join(",")
    )
}

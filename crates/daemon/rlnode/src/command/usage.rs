//! `rlnode usage`: lists what customers have used. It prints each page as it arrives.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use config::csv::text_cell;
use config::display::{self, escaped};
use serde_json::json;
use server::report::customers::{USAGE_KEYS_MAX, UsagePage, UsageQuery, UsageRow};
use server::report::status::NodeStatusJson;

use super::Console;
use super::http_client::{Operator, TargetArgs};
use crate::exit::Exit;

/// A page may wait for a reload.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The keys of one request, as JSON. The node accepts a body of 64 KiB.
const KEYS_BYTES_MAX: usize = 60 << 10;

/// List the used and remaining quota of customers; changes nothing
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 2 if the file of keys is invalid, or if the \
                        node refuses the request or does not answer.")]
pub(crate) struct UsageArgs {
    /// Limit to list, or an override as LIMIT/OVERRIDE [default: every limit with a table, else the
    /// only limit]
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,
    /// File with the keys to list: one on each line, or CSV [default: the limit's table]
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Column of that file that has the keys [default: key]
    #[arg(long, value_name = "NAME", requires = "keys")]
    column: Option<String>,
    /// List only keys that have used more than this part of their quota, such as 80%
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    above: Option<u8>,
    /// Print CSV for a spreadsheet
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArgs,
}

impl UsageArgs {
    /// Fetches and prints all pages.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let format = match (self.csv, self.json) {
            (true, _) => Format::Csv,
            (_, true) => Format::Json,
            _ => Format::Text,
        };
        let mut listing =
            Listing { format, out: &mut *output.out, rows: 0, notes: BTreeSet::new() };
        let listed = self.list(&mut listing).and_then(|()| listing.finish());
        let Listing { rows, notes, .. } = listing;
        notes.iter().for_each(|note| output.print_error(note));
        match listed {
            Ok(()) | Err(Stop::Closed) => Exit::Success,
            Err(Stop::Failed(error)) => {
                let partial = if rows > 0 { "; the list is incomplete" } else { "" };
                output.print_error(&format_args!("{error}{partial}"));
                Exit::Error
            }
        }
    }

    fn list(&self, listing: &mut Listing<'_>) -> Result<(), Stop> {
        let read = |file: &PathBuf| {
            config::parse_keys(&config::read_table(file)?, file, self.column.as_deref())
        };
        let keys = self.keys.as_ref().map(read).transpose().map_err(|it| it.to_string())?;
        listing.notes.extend(config::key_list_warnings(keys.as_deref().unwrap_or_default()));
        let operator = self.target.operator()?;
        let mut fetch = |query: &UsageQuery| {
            let page = operator.post::<UsagePage>("/v1/usage", &json!(query), TIMEOUT);
            let page = page.map_err(|failure| failure.message)?;
            listing.notes.extend(notes_of(&page));
            listing.add(&page.usage).map(|()| page.next)
        };
        for limit_name in self.limits(&operator)? {
            let mut query =
                UsageQuery { limit_name, above_percent: self.above, ..UsageQuery::default() };
            let Some(keys) = &keys else {
                while let Some(next) = fetch(&query)? {
                    query.after = Some(next);
                }
                continue;
            };
            for keys in requests_of(keys) {
                query.keys = Some(keys.to_vec());
                fetch(&query)?;
            }
        }
        Ok(())
    }

    fn limits(&self, operator: &Operator) -> Result<Vec<String>, String> {
        if let Some(name) = &self.limit {
            return Ok(vec![name.clone()]);
        }
        let status: NodeStatusJson = operator.get("/v1/status", TIMEOUT)?;
        if !status.customers.is_empty() {
            return Ok(status.customers.into_iter().map(|it| it.limit_name).collect());
        } else if self.keys.is_none() {
            return Err("no limit has a table of customers; give the keys with --keys FILE".into());
        }
        let names = status.limits.into_iter().map(|it| it.name);
        let names: Vec<_> =
            names.filter(|it| !it.contains('/') && it != limiter::internals::CARRIED).collect();
        match names.len() {
            1 => Ok(names),
            count => Err(format!("the node has {count} limits; name one with --limit")),
        }
    }
}

fn notes_of(page: &UsagePage) -> impl Iterator<Item = String> {
    let of_override =
        |name: &String| format!("left out `{}`: list it with --limit and --keys", escaped(name));
    let partial = "the node lacks the usage of missing members, and only its part of each quota is \
                   left; see `rlnode status`";
    let per_node = "the limit has `per_node`, so this is only the usage on the node that was asked";
    let caveats =
        page.is_partial.then_some(partial).into_iter().chain(page.per_node.then_some(per_node));
    page.left_out.iter().map(of_override).chain(caveats.map(str::to_owned))
}

/// Parses `80` or `80%`.
fn parse_percent(text: &str) -> Result<u8, String> {
    let percent = text.trim_end_matches('%').trim().parse().ok().filter(|it| *it <= 100);
    percent.ok_or_else(|| "write a whole percentage from 0 to 100, such as 80%".into())
}

/// Divides `keys` into parts that fit into one request each.
fn requests_of(mut keys: &[String]) -> impl Iterator<Item = &[String]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |key: &&String| {
            bytes += json!(key).to_string().len() + ",".len();
            bytes <= KEYS_BYTES_MAX
        };
        // The node refuses a single key that does not fit.
        let count = keys.iter().take(USAGE_KEYS_MAX).take_while(fits).count().max(1);
        keys.split_off(..count)
    })
}

/// Why a list ends early.
enum Stop {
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
enum Format {
    Text,
    Csv,
    Json,
}

struct Listing<'w> {
    format: Format,
    out: &'w mut dyn Write,
    /// The rows printed so far.
    rows: usize,
    /// What the rows do not show.
    notes: BTreeSet<String>,
}

impl Listing<'_> {
    fn add(&mut self, rows: &[UsageRow]) -> Result<(), Stop> {
        let mut text = String::new();
        for row in rows {
            text.push_str(&match (self.format, self.rows) {
                (Format::Text, 0) => format!("{}{}", text_line(TEXT_HEADER), format_text(row)),
                (Format::Text, _) => format_text(row),
                (Format::Csv, 0) => format!("{CSV_HEADER}{}", format_csv(row)),
                (Format::Csv, _) => format_csv(row),
                (Format::Json, 0) => format!("{{\"usage\":[\n{}", format_json(row)),
                (Format::Json, _) => format!(",\n{}", format_json(row)),
            });
            self.rows += 1;
        }
        self.write(&text)
    }

    fn finish(&mut self) -> Result<(), Stop> {
        self.write(match (self.format, self.rows) {
            (Format::Text, 0) => "no keys to list\n",
            (Format::Csv, 0) => CSV_HEADER,
            (Format::Json, 0) => "{\"usage\":[]}\n",
            (Format::Json, _) => "\n]}\n",
            (Format::Text | Format::Csv, _) => "",
        })
    }

    fn write(&mut self, text: &str) -> Result<(), Stop> {
        self.out.write_all(text.as_bytes()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Stop::Closed,
            _ => Stop::Failed(format!("the output cannot be written: {error}")),
        })
    }
}

const TEXT_HEADER: [&str; 8] = ["limit", "plan", "used", "of", "%", "left", "reset in", "key"];
const CSV_HEADER: &str =
    "key,limit_name,plan,standing,limit,used,remaining,reset_after_ms,reset_at_ms\n";

/// The key comes last, so that a long one shifts no column.
fn text_line([limit, plan, used, of, percent, left, reset, key]: [&str; 8]) -> String {
    format!("{limit:<14} {plan:<10} {used:>9} {of:>9} {percent:>4} {left:>9}  {reset:<12} {key}\n")
}

fn format_text(row: &UsageRow) -> String {
    let number = |it: Option<u64>| it.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let percent = row
        .used
        .zip(row.limit)
        .and_then(|(used, limit)| used.saturating_mul(100).checked_div(limit));
    let reset = row.reset_after_ms.filter(|ms| *ms > 0).map(|ms| ms.next_multiple_of(1_000));
    text_line([
        &escaped(&row.limit_name),
        &escaped(row.plan.as_deref().unwrap_or("-")),
        &number(row.used),
        &row.limit.map_or_else(|| escaped(&row.standing), |it| it.to_string()),
        &number(percent),
        &number(row.remaining),
        &reset.map_or_else(|| "-".to_owned(), display::duration_ms),
        &escaped(&row.key),
    ])
}

fn format_json(row: &UsageRow) -> String {
    display::escaped_json(&json!(row).to_string())
}

fn format_csv(row: &UsageRow) -> String {
    let texts = [&row.key, &row.limit_name, row.plan.as_deref().unwrap_or_default(), &row.standing];
    let numbers = [row.limit, row.used, row.remaining, row.reset_after_ms, row.reset_at_ms];
    let numbers = numbers.map(|it| it.map_or_else(String::new, |it| it.to_string()));
    format!("{},{}\n", texts.map(text_cell).join(","), numbers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_in_one_request_that_the_node_accepts() {
        let keys: Vec<_> =
            (0..9_000).map(|n| "\"".repeat(if n < 5_000 { 1 } else { 500 })).collect();
        let requests: Vec<_> = requests_of(&keys).collect();
        assert_eq!(requests.concat(), keys);
        assert_eq!(requests[0].len(), USAGE_KEYS_MAX);
        assert!(requests.iter().all(|it| json!(it).to_string().len() <= KEYS_BYTES_MAX + 1));
        assert_eq!(requests_of(&[]).count(), 0);
    }

    #[test]
    fn a_percentage_is_whole_and_may_have_its_sign() {
        assert_eq!(["80", "80%", "80 %"].map(parse_percent), [Ok(80), Ok(80), Ok(80)]);
        assert!(["0.8", "101", "-1", ""].iter().all(|text| parse_percent(text).is_err()));
    }
}

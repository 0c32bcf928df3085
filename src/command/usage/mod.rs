//! `rlnode usage`: lists what customers have used. It prints each page as it arrives.

mod listing;

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::Duration;

use axum::body::Bytes;
use clap::Args;
use serde::Deserialize;
use server::report::status::NodeStatusJson;
use server::report::usage::{ListedKey, USAGE_KEYS_MAX, UsageError, UsagePage, UsageQuery};

use self::listing::{Format, Listing, Stop};
use super::Console;
use super::http_client::{Operator, RequestFailure, TargetArgs};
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
    /// Column of that file that has the keys; for a key of several parts, one for each [default: key]
    #[arg(long, value_name = "NAME", requires = "keys")]
    column: Vec<String>,
    /// List the last finished period of a quota per calendar day, week, month or year
    #[arg(long)]
    previous: bool,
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
            _ if self.previous => Format::PreviousText,
            _ => Format::Text,
        };
        let mut listing = Listing::new(format, &mut *output.out);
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
        let keys = self.keys.as_ref().map(|file| self.read_keys(file, listing)).transpose()?;
        let operator = self.target.operator()?;
        let limits = self.limits(&operator)?;
        let mut without_calendar = 0;
        for limit_name in &limits {
            let query = UsageQuery {
                limit_name: limit_name.clone(),
                above_percent: self.above,
                previous: self.previous,
                ..UsageQuery::default()
            };
            match list_limit(&operator, query, keys.as_deref(), listing) {
                // Of several limits that nobody has named, one with a calendar is enough.
                Err(Stop::Failed(error))
                    if error.contains(&UsageError::NoCalendar.to_string())
                        && without_calendar + 1 < limits.len() =>
                {
                    without_calendar += 1;
                }
                listed => listed?,
            }
        }
        Ok(())
    }

    fn read_keys(&self, file: &Path, listing: &mut Listing<'_>) -> Result<Vec<ListedKey>, String> {
        let bytes = config::read_table(file).map_err(|error| error.to_string())?;
        let mut read = |column: Option<&str>| {
            let values = config::parse_keys(&bytes, file, column).map_err(|it| it.to_string())?;
            listing.notes.extend(config::key_list_warnings(&values));
            Ok::<_, String>(values)
        };
        let mut columns = self.column.iter().map(String::as_str);
        let first = read(columns.next())?.into_iter();
        if columns.len() == 0 {
            return Ok(first.map(ListedKey::Whole).collect());
        }
        // An empty cell is an error, so all columns have the same rows.
        let mut keys: Vec<_> = first.map(|value| vec![value]).collect();
        for column in columns {
            keys.iter_mut().zip(read(Some(column))?).for_each(|(parts, value)| parts.push(value));
        }
        Ok(keys.into_iter().map(ListedKey::Parts).collect())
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

/// Lists the `keys` in the limit of `query`, or else its table.
///
/// Printing a page takes as long as the node needs to read one, so a thread fetches the next meanwhile.
fn list_limit(
    operator: &Operator,
    query: UsageQuery,
    keys: Option<&[ListedKey]>,
    listing: &mut Listing<'_>,
) -> Result<(), Stop> {
    thread::scope(|scope| {
        let (sender, pages) = mpsc::sync_channel(1);
        let fetching = scope.spawn(move || fetch_pages(operator, query, keys, &sender));
        for page in pages {
            listing.add(&operator.parse::<UsagePage>(&page).map_err(|failure| failure.message)?)?;
        }
        let fetched = fetching.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        fetched.map_err(|failure| Stop::Failed(failure.message))
    })
}

/// Fetches one page at a time, until the last one or until nobody takes `pages` any more.
fn fetch_pages(
    operator: &Operator,
    mut query: UsageQuery,
    keys: Option<&[ListedKey]>,
    pages: &SyncSender<Bytes>,
) -> Result<(), RequestFailure> {
    /// The only field of a [`UsagePage`] that the next request needs.
    #[derive(Deserialize)]
    struct Place {
        next: Option<String>,
    }

    let fetch = |query: &UsageQuery| operator.post_unparsed("/v1/usage", query, TIMEOUT);
    let Some(keys) = keys else {
        loop {
            let page = fetch(&query)?;
            query.after = operator.parse::<Place>(&page)?.next;
            if pages.send(page).is_err() || query.after.is_none() {
                return Ok(());
            }
        }
    };
    for keys in requests_of(keys) {
        query.keys = Some(keys.to_vec());
        if pages.send(fetch(&query)?).is_err() {
            break;
        }
    }
    Ok(())
}

/// Parses `80` or `80%`.
fn parse_percent(text: &str) -> Result<u8, String> {
    let percent = text.trim_end_matches('%').trim().parse().ok().filter(|it| *it <= 100);
    percent.ok_or_else(|| "write a whole percentage from 0 to 100, such as 80%".into())
}

/// Divides `keys` into parts that fit into one request each.
fn requests_of(mut keys: &[ListedKey]) -> impl Iterator<Item = &[ListedKey]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |key: &&ListedKey| {
            bytes += serde_json::to_vec(key).expect("a key has only strings").len() + ",".len();
            bytes <= KEYS_BYTES_MAX
        };
        // The node refuses a single key that does not fit.
        let count = keys.iter().take(USAGE_KEYS_MAX).take_while(fits).count().max(1);
        keys.split_off(..count)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_key_is_in_one_request_that_the_node_accepts() {
        let keys: Vec<_> = (0..9_000)
            .map(|n| "\"".repeat(if n < 5_000 { 1 } else { 500 }))
            .map(ListedKey::Whole)
            .collect();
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

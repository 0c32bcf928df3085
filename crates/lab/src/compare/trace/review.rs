//! Judges whether a file was understood. A misread log gives plausible figures, which is worse
//! than none.

use std::collections::HashMap;
use std::fmt::Write;
use std::ops::Range;

use compact::SortedMap;
use limiter::internals::{KEY_FIELD, may_be_secret};

use super::address::{Choice, is_address};
use super::fields::{ParsedCall, split_request};
use super::lines::{TraceLine, is_damaged};
use super::{
    NO_KEY, TraceCall, TraceOptions, TraceReport, UnreadableLine, printable, printable_excerpt,
};
use crate::compare::text::utc;
use crate::number::grouped;

/// What the reader has observed in one file.
pub(super) struct FileReview<'o> {
    options: &'o TraceOptions,
    pub(super) lines: u64,
    calls: u64,
    unreadable: u64,
    reordered: u64,
    newest_ns: u64,
    declared_keys: u64,
    keyless: u64,
    /// The calls under the key `-`, whether their lines have that key or none.
    anonymous: u64,
    /// The most frequent keys, as a Misra–Gries summary.
    keys: HashMap<Vec<u8>, u64>,
    /// The first line and the number of lines with each doubt.
    doubts: SortedMap<Doubt, (u64, u64)>,
    errors: Vec<(u64, String)>,
    good_examples: Vec<String>,
    bad_examples: Vec<String>,
}

/// A reason why a call may differ from what the author of its line meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    NoZone,
    SpreadsheetDays,
    StrayByte,
    UnknownHeader,
    SurplusCells,
    NoEndpoint,
    UnusualEndpoint,
    NotAnAddress,
    SeveralAddresses,
    FirstEntry,
    HiddenCaller,
    Peer,
}

impl<'o> FileReview<'o> {
    pub(super) fn new(options: &'o TraceOptions) -> Self {
        Self {
            options,
            lines: 0,
            calls: 0,
            unreadable: 0,
            reordered: 0,
            newest_ns: 0,
            declared_keys: 0,
            keyless: 0,
            anonymous: 0,
            keys: HashMap::new(),
            doubts: SortedMap::new(),
            errors: Vec::new(),
            good_examples: Vec::new(),
            bad_examples: Vec::new(),
        }
    }

    fn has_calls(&self) -> bool {
        self.calls > 0
    }

    pub(super) fn has_unreadable_lines(&self) -> bool {
        self.unreadable > 0
    }

    /// Whether to stop early, so that a huge file in an unknown format fails quickly.
    pub(super) fn is_hopeless(&self) -> bool {
        self.calls == 0 && self.unreadable >= LEADING_ERRORS_MAX && !self.options.is_forced
    }

    pub(super) fn handle_call(&mut self, line: &TraceLine, parsed: &ParsedCall) {
        let call = &parsed.call;
        self.calls += 1;
        self.reordered += u64::from(call.unix_ns < self.newest_ns);
        self.newest_ns = self.newest_ns.max(call.unix_ns);
        self.declared_keys +=
            u64::from(parsed.is_key_declared || self.options.wanted.has_key_source());
        self.keyless += u64::from(parsed.why_keyless.is_some());
        // On many sites, nearly all callers are anonymous.
        if call.key == NO_KEY.as_bytes() {
            self.anonymous += 1;
        } else if parsed.is_keyed_by_address {
            // Many addresses of one IPv6 network share a key, but are no sign of a wrong field.
            self.count_key(&call.address);
        } else {
            self.count_key(&call.key);
        }
        let needs_endpoint = self.options.needs_endpoints;
        let lacks_endpoint = needs_endpoint && call.endpoint.is_empty();
        let address = String::from_utf8_lossy(&call.address);
        let readings = call.values.iter().flat_map(|it| &it.readings);
        for (applies, doubt) in [
            (parsed.is_zone_assumed, Doubt::NoZone),
            (SPREADSHEET_DAYS.contains(&(call.unix_ns / 1_000_000_000)), Doubt::SpreadsheetDays),
            (readings.chain([&call.endpoint]).any(|it| is_damaged(it)), Doubt::StrayByte),
            (parsed.is_address_ambiguous, Doubt::SeveralAddresses),
            (parsed.choice == Choice::FirstEntry, Doubt::FirstEntry),
            (parsed.choice == Choice::ByProxies { hides_caller: true }, Doubt::HiddenCaller),
            (parsed.why_peer.is_some(), Doubt::Peer),
            (lacks_endpoint, Doubt::NoEndpoint),
            (needs_endpoint && is_unusual(&call.endpoint), Doubt::UnusualEndpoint),
            (!address.is_empty() && !is_address(&address), Doubt::NotAnAddress),
        ] {
            self.doubt_if(applies, doubt, line.number);
        }
        let examples =
            if lacks_endpoint { &mut self.bad_examples } else { &mut self.good_examples };
        add_example(examples, line, || {
            match parsed.why_keyless.as_ref().or(parsed.why_peer.as_ref()) {
                Some(why) => format!("{}; {why}", describe(call)),
                None => describe(call),
            }
        });
    }

    pub(super) fn handle_unreadable(&mut self, line: &TraceLine, why: String) {
        self.unreadable += 1;
        if self.errors.len() < REPORTED_ERRORS_MAX {
            self.errors.push((line.number, format!("{why}: `{}`", printable_excerpt(&line.text))));
        }
        add_example(&mut self.bad_examples, line, || why);
    }

    pub(super) fn doubt_if(&mut self, applies: bool, doubt: Doubt, line: u64) {
        if applies {
            self.doubts.entry(doubt).or_insert((line, 0)).1 += 1;
        }
    }

    fn count_key(&mut self, key: &[u8]) {
        if let Some(count) = self.keys.get_mut(key) {
            *count += 1;
        } else if self.keys.len() < COUNTED_KEYS_MAX {
            self.keys.insert(key.to_vec(), 1);
        } else {
            self.keys.retain(|_, count| {
                *count -= 1;
                *count > 0
            });
        }
    }

    /// Adds the file to `report`, or explains why it looks misread.
    pub(super) fn conclude(self, file: &str, report: &mut TraceReport) -> Result<(), String> {
        // Even `--force` needs a call.
        let is_forced = self.options.is_forced && self.has_calls();
        if let Some(why) = self.too_few_lines().filter(|_| !is_forced) {
            let examples = self.bad_examples.iter().chain(&self.good_examples);
            let advice = "name the fields with `--time`, `--key`, `--method` and `--path`";
            return Err(self.refusal(&why, examples, advice));
        }
        if self.has_calls() && self.keyless == self.calls && !is_forced {
            let advice = "name its field with `--key`";
            return Err(self.refusal("no line has a key", self.good_examples.iter(), advice));
        }
        if self.has_calls() && self.lines_with(Doubt::Peer) == self.calls && !is_forced {
            let why = "no line has an address in the named field";
            return Err(self.refusal(why, self.good_examples.iter(), "name another field"));
        }
        let mut notes: Vec<_> =
            self.doubts.iter().filter_map(|(doubt, lines)| self.note(*doubt, *lines)).collect();
        if let Some(why) = self.single_key() {
            if !is_forced && self.declared_keys < self.calls {
                let advice = "if that is a proxy, list it in `trusted_proxies`, or name the \
                              client's field with `--key`";
                return Err(self.refusal(&why, self.good_examples.iter(), advice));
            }
            notes.push(why);
        }
        notes.extend((!self.has_calls()).then(|| "it contains no calls".to_owned()));
        report.lines += self.lines;
        report.unreadable += self.unreadable;
        report.reordered += self.reordered;
        report.notes.extend(notes.iter().map(|note| format!("{file}: {note}")));
        let told = |(line, why)| UnreadableLine { file: file.to_owned(), line, why };
        report.told.extend(self.errors.into_iter().map(told));
        Ok(())
    }

    fn lines_with(&self, doubt: Doubt) -> u64 {
        self.doubts.get(&doubt).map_or(0, |(_, count)| *count)
    }

    fn too_few_lines(&self) -> Option<String> {
        let all = self.calls + self.unreadable;
        let good = self.calls - self.lines_with(Doubt::NoEndpoint);
        // Any log can end in half a line, so one bad line among good ones is never too many.
        if is_nearly_all(good, all) || (good > 1 && good + 1 == all) {
            return None;
        }
        let parts = if self.options.needs_endpoints {
            "a time, a key and an endpoint"
        } else {
            "a time and a key"
        };
        let first = if self.is_hopeless() { "the first " } else { "" };
        Some(format!(
            "{} of {first}{} lines have {parts}, but {NEARLY_ALL_PERCENT} % must",
            grouped(good),
            grouped(all)
        ))
    }

    fn single_key(&self) -> Option<String> {
        if self.calls < SINGLE_KEY_CALLS_MIN {
            return None;
        }
        if self.anonymous == self.calls {
            return Some(format!("all lines have the same key, `{NO_KEY}`"));
        }
        let (key, _) = self.keys.iter().find(|(_, count)| is_nearly_all(**count, self.calls))?;
        Some(if self.options.wanted.has_secret_key() || may_be_secret(KEY_FIELD, key) {
            "nearly all lines have the same caller".to_owned()
        } else {
            format!("nearly all lines have the same key, `{}`", shown(key))
        })
    }

    fn refusal<'e>(
        &self,
        why: &str,
        examples: impl Iterator<Item = &'e String>,
        advice: &str,
    ) -> String {
        let examples: String = examples.take(EXAMPLES_MAX).map(String::as_str).collect();
        let force =
            if self.has_calls() { "; `--force` accepts the file as it was read" } else { "" };
        format!("{why}:\n{examples}{advice}{force}")
    }

    fn note(&self, doubt: Doubt, (first, count): (u64, u64)) -> Option<String> {
        let mut note = match doubt {
            Doubt::NoZone => format!(
                "times without a zone were read as {}; `--time-zone` names another",
                self.options.times.zone_name()
            ),
            // A trace that counts seconds from 0 merely passes through this range.
            Doubt::SpreadsheetDays if count < self.calls => return None,
            Doubt::SpreadsheetDays => {
                "times were read as seconds, but may be a spreadsheet's days; save those as dates"
                    .to_owned()
            }
            Doubt::StrayByte => {
                "endpoints and values that differ only in bytes that are not UTF-8 count as one"
                    .into()
            }
            Doubt::UnknownHeader => "columns were read as `time,key,endpoint,cost`; \
                 `--time` and `--key` name those of a header"
                .to_owned(),
            Doubt::SeveralAddresses => "the client may be another address of the line; list your \
                 proxies in `trusted_proxies`, or name its field with `--address`, such as \
                 `x_forwarded_for` or `last_address`"
                .to_owned(),
            Doubt::FirstEntry => "the first of several forwarded addresses was counted, although \
                 a caller can forge it and a node may count another; list your proxies in \
                 `trusted_proxies` of `--config`"
                .to_owned(),
            // Some callers always forge the header, or have a proxy of their own.
            Doubt::HiddenCaller if count * 100 < self.calls * HIDDEN_PERCENT_MIN => return None,
            Doubt::HiddenCaller => "`X-Forwarded-For` begins with another address than a node \
                 would count; if a proxy of yours is missing from `trusted_proxies`, add it"
                .to_owned(),
            Doubt::Peer => {
                "without an address in the named field, the one that connected was counted"
                    .to_owned()
            }
            Doubt::SurplusCells => "cells beyond the last column were ignored".to_owned(),
            Doubt::NoEndpoint => {
                "calls without an endpoint match no limit that names one".to_owned()
            }
            Doubt::UnusualEndpoint => {
                "endpoints with a query, protocol or lower-case method were taken literally; \
                 `--path endpoint` normalises them"
                    .to_owned()
            }
            Doubt::NotAnAddress => "the client is not an IP address".to_owned(),
        };
        if count < self.calls {
            let more =
                if count > 1 { format!(" and {} more", grouped(count - 1)) } else { String::new() };
            let _ = write!(note, " (line {first}{more})");
        }
        Some(note)
    }
}

fn is_nearly_all(part: u64, all: u64) -> bool {
    part * 100 >= all * NEARLY_ALL_PERCENT
}

/// Whether a gateway would have sent this endpoint in another form.
fn is_unusual(endpoint: &[u8]) -> bool {
    let endpoint = String::from_utf8_lossy(endpoint);
    endpoint.contains('?')
        || endpoint.contains(" HTTP/")
        || split_request(&endpoint).is_some_and(|(method, _)| method.contains(char::is_lowercase))
}

fn add_example(examples: &mut Vec<String>, line: &TraceLine, reading: impl FnOnce() -> String) {
    if examples.len() < EXAMPLES_MAX {
        let text = printable(&line.text, EXAMPLE_CHARS_MAX);
        examples.push(format!("  line {}: {text}\n    {}\n", line.number, reading()));
    }
}

fn describe(call: &TraceCall) -> String {
    let endpoint = match call.endpoint.as_slice() {
        [] => "no endpoint".to_owned(),
        endpoint => format!("endpoint `{}`", shown(endpoint)),
    };
    format!("read as {} UTC, key `{}`, {endpoint}", utc(call.unix_ns / 1_000_000), shown(&call.key))
}

fn shown(bytes: &[u8]) -> String {
    printable_excerpt(&String::from_utf8_lossy(bytes))
}

const NEARLY_ALL_PERCENT: u64 = 95;
/// A node gives its notice `proxy_address` from this part of the requests on.
const HIDDEN_PERCENT_MIN: u64 = 66;
/// A few calls of one client are no sign of a wrong field.
const SINGLE_KEY_CALLS_MIN: u64 = 10;
/// With this many counters, the share of a key is at most 0.1 % too low.
pub(super) const COUNTED_KEYS_MAX: usize = 1_000;
/// The most unreadable lines before the first call.
pub(super) const LEADING_ERRORS_MAX: u64 = 10_000;
/// The most unreadable lines of a file that a report explains.
pub(super) const REPORTED_ERRORS_MAX: usize = 5;
const EXAMPLES_MAX: usize = 3;
const EXAMPLE_CHARS_MAX: usize = 240;
/// The years 2000 to 2099, as spreadsheets number their days.
const SPREADSHEET_DAYS: Range<u64> = 36_526..73_051;

//! Defines the JSON output of `rlnode compare --config`.

use compact::CompactSort;
use limiter::internals::RuleCounts;
use serde::Serialize;

use super::bans::BansReport;
use super::entries::EntryReport;
use super::{Denials, Replay};
use crate::compare::suggest::Suggestions;
use crate::compare::trace::{TraceReport, printable_excerpt};

pub(super) const NS_PER_MS: u64 = 1_000_000;

/// The decisions that a configuration would have made for a trace.
#[derive(Debug, Serialize)]
pub struct ReplayReport {
    /// The configuration file.
    pub config: String,
    /// The files of the trace.
    pub traffic: String,
    /// Statistics from reading the trace.
    pub trace: TraceReport,
    /// The Unix time of the first call, in milliseconds.
    pub from_unix_ms: u64,
    /// The Unix time of the last call, in milliseconds.
    pub until_unix_ms: u64,
    /// Calls that would have passed.
    pub allowed: u64,
    /// Calls that would have been denied.
    pub denied: u64,
    /// Calls that no limit matched.
    pub unmatched: u64,
    /// Calls that were denied because no limit matched.
    pub unmatched_denied: u64,
    /// Calls that were denied with 400, before any limit saw them.
    pub invalid: u64,
    /// How often a missing attribute made a limit skip or deny a call.
    pub missing: u64,
    /// How often the table was full, so that a key was evicted or `when_full` decided.
    pub full: u64,
    /// Each limit and override, except for concurrency limits.
    pub limits: Vec<ReplayLimitReport>,
    /// The calls that `[ban]` denied, if there are any. They reach no limit.
    pub bans: Option<BansReport>,
    /// The counts per hour, or per longer span in a long trace.
    pub hours: Vec<HourReport>,
    /// The limits that the callers need, unless the user has declined them.
    pub suggestions: Option<Suggestions>,
}

/// The decisions of one limit or override.
#[derive(Debug, Serialize)]
pub struct ReplayLimitReport {
    /// `name`, or `name/override`.
    pub limit: String,
    /// Whether it is a shadow limit, which never denies.
    pub shadow: bool,
    /// Calls that it and every other limit allowed.
    pub allowed: u64,
    /// Calls that it denied.
    pub denied: u64,
    /// Calls that this shadow limit would have denied.
    pub shadow_denied: u64,
    /// Units spent.
    pub units: u64,
    /// Unix time of the first denial, in milliseconds.
    pub first_denied_unix_ms: Option<u64>,
    /// Keys with at least one denial.
    pub denied_keys: u64,
    /// Denials of further keys, which were too many to track individually.
    pub denied_others: u64,
    /// The keys with the most denials.
    pub most_denied: Vec<KeyReport>,
    /// The entries of its `match` that calls have met, the most frequent first.
    pub matched: Vec<EntryReport>,
}

/// The denials of one key.
#[derive(Debug, Serialize)]
pub struct KeyReport {
    /// The key, shortened and made printable.
    pub key: String,
    /// The number of denials.
    pub denied: u64,
    /// The Unix time of the first denial, in milliseconds.
    pub first_denied_unix_ms: u64,
}

/// The counts of one span of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct HourReport {
    /// Unix time at which it begins, in milliseconds.
    pub from_unix_ms: u64,
    /// The length in milliseconds, at least an hour.
    pub length_ms: u64,
    /// Calls.
    pub calls: u64,
    /// Calls that were denied.
    pub denied: u64,
    /// Calls that a shadow would have denied.
    pub shadow_denied: u64,
}

impl ReplayReport {
    /// Builds the report of `replay`, listing up to `keys` keys per limit.
    pub fn new(
        config: String,
        traffic: String,
        mut trace: TraceReport,
        replay: &Replay,
        keys: usize,
    ) -> Self {
        trace.notes.extend(replay.unmatched_endpoint.iter().map(|endpoint| {
            let endpoint = printable_excerpt(&String::from_utf8_lossy(endpoint));
            format!("no limit with an endpoint decided a call; the first call has `{endpoint}`")
        }));
        trace.notes.extend(replay.concurrency_rules.first().map(|name| {
            format!(
                "concurrency limits such as `{name}` are left out: a trace does not say how long \
                 its calls last"
            )
        }));
        trace.notes.extend(replay.per_node_limit.iter().map(|name| {
            format!("`{name}` has `per_node`, so its figures hold only for the log of one host")
        }));
        let limits = replay.rules.iter().zip(&replay.counts.rules);
        // Even a concurrency limit denies a call that lacks an attribute, if `missing` says so.
        let limits = limits.filter(|((name, _), _)| {
            !replay.concurrency_rules.contains(name) || replay.denials.contains_key(name)
        });
        let limits = limits.map(|((name, shadow), counts)| {
            ReplayLimitReport::new(name, *shadow, counts, replay, keys)
        });
        Self {
            config,
            traffic,
            trace,
            from_unix_ms: replay.from_unix_ns / NS_PER_MS,
            until_unix_ms: replay.until_unix_ns / NS_PER_MS,
            allowed: replay.allowed,
            denied: replay.denied,
            unmatched: replay.counts.unmatched,
            unmatched_denied: replay.unmatched_denied,
            invalid: replay.invalid,
            missing: replay.counts.missing,
            full: replay.counts.full,
            limits: limits.collect(),
            bans: replay.bans.to_report(keys),
            hours: hours(replay),
            suggestions: replay.suggestions.clone(),
        }
    }
}

impl ReplayLimitReport {
    fn new(name: &str, shadow: bool, counts: &RuleCounts, replay: &Replay, keys: usize) -> Self {
        let denials = replay.denials.get(name);
        Self {
            limit: name.to_owned(),
            shadow,
            allowed: counts.allowed,
            denied: counts.denied,
            shadow_denied: counts.shadow_denied,
            units: counts.units,
            first_denied_unix_ms: denials.map(|denials| denials.first_unix_ns / NS_PER_MS),
            denied_keys: denials.map_or(0, |denials| denials.keys.len() as u64),
            denied_others: denials.map_or(0, |denials| denials.untracked),
            most_denied: denials.map(|denials| most_denied(denials, keys)).unwrap_or_default(),
            matched: replay.entries.of_rule(name),
        }
    }
}

/// The `count` keys with the most `denials`.
pub(super) fn most_denied(denials: &Denials, count: usize) -> Vec<KeyReport> {
    let mut keys: Vec<_> =
        denials.keys.iter().map(|(key, (denied, first_ns))| (*denied, *first_ns, key)).collect();
    // The earlier first denial breaks a tie.
    keys.compact_sort_by(|a, b| b.0.cmp(&a.0).then(a.1.cmp(&b.1)));
    keys.truncate(count);
    let to_report = |(denied, first_ns, key): (u64, u64, &Vec<u8>)| KeyReport {
        key: printable_excerpt(&String::from_utf8_lossy(key)),
        denied,
        first_denied_unix_ms: first_ns / NS_PER_MS,
    };
    keys.into_iter().map(to_report).collect()
}

fn hours(replay: &Replay) -> Vec<HourReport> {
    // Both series saw the same times, so their bins line up.
    let length_ns = replay.hours.bin_ns();
    let from_ns = replay.hours.start_ns();
    let bins = replay.hours.bins().iter().zip(replay.shadow_hours.bins());
    let hour =
        |(index, (bin, shadow)): (u64, (&sim::compare::SeriesBin, &sim::compare::SeriesBin))| {
            HourReport {
                from_unix_ms: from_ns.saturating_add(index.saturating_mul(length_ns)) / NS_PER_MS,
                length_ms: length_ns / NS_PER_MS,
                calls: bin.requested,
                denied: bin.requested - bin.admitted,
                shadow_denied: shadow.admitted,
            }
        };
    (0..).zip(bins).map(hour).filter(|hour| hour.calls > 0).collect()
}

//! `rlnode top`: lists the most denied and the busiest keys of the whole fleet.

use std::cmp::Reverse;
use std::fmt::Write;

use clap::{Args, ValueEnum, value_parser};
use compact::CompactSort;
use config::display;
use limiter::internals::TOP_MINUTES_MAX;
use server::report::top::{KeyCountJson, RankingJson, TOP_COUNT_MAX, TopJson};

use super::Console;
use super::columns::align;
use super::fleet_text::{format_coverage, format_denials, whole_seconds};
use super::http_client::{FLEET_TIMEOUT, TargetArgs, percent_encoded};
use super::watch::{Presentation, WATCH_HELP};
use crate::exit::Exit;

const REASONS: [(&str, &str); 5] = [
    ("share", "the key had units left, but the node's peers were missing or answered too late"),
    ("isolated", "the node was cut off from most members, or from the leader of an exact limit"),
    ("full", "the node had no room for another key or reservation"),
    ("invalid", "the request was ambiguous, and did not pass"),
    (
        "shadow_invalid",
        "the request was ambiguous, and would not pass once the limits are enforced",
    ),
];

/// List the fleet's most denied and busiest keys of the last minutes
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 2 if the node refuses the request or does not \
                        answer.")]
pub(crate) struct TopArgs {
    /// Show only this limit
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,
    /// Show only this key, whole or as the lists write it; `rlnode why --key` finds its denials of a week
    #[arg(long, conflicts_with_all = ["count", "json"])]
    key: Option<String>,
    /// Show long keys whole instead of their masks; cookies and `Authorization` stay masked
    #[arg(long)]
    show_keys: bool,
    /// What makes a key one of the busiest
    #[arg(long, value_enum, default_value_t = Measure::Checks)]
    by: Measure,
    /// Keys per list
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u8).range(1..=i64::from(TOP_COUNT_MAX)))]
    count: u8,
    /// Minutes to look back; the counts begin up to a minute earlier
    #[arg(long, value_name = "N", default_value_t = TOP_MINUTES_MAX)]
    #[arg(value_parser = value_parser!(u8).range(1..=i64::from(TOP_MINUTES_MAX)))]
    minutes: u8,
    #[command(flatten)]
    target: TargetArgs,
    #[arg(long, help = WATCH_HELP)]
    watch: bool,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Measure {
    /// The number of its checks
    Checks,
    /// The units that it has spent; a reservation counts with its estimate
    Units,
}

impl TopArgs {
    /// Fetches and prints the keys.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let count = if self.json { self.count } else { TOP_COUNT_MAX };
        let mut path = format!("/v1/top?count={count}&minutes={}", self.minutes);
        if let Some(limit) = &self.limit {
            path.push_str("&limit=");
            path.push_str(&percent_encoded(limit));
        }
        if self.by == Measure::Units {
            path.push_str("&by=units");
        }
        // `--key` may name a key that the lists mask.
        if self.show_keys || self.key.is_some() {
            path.push_str("&show_keys=true");
        }
        let fetch = || self.target.operator()?.get(&path, FLEET_TIMEOUT);
        let presentation = Presentation { is_json: self.json, is_watching: self.watch };
        let shown = match &self.key {
            Some(key) => ShownKeys::Only { key, is_whole: self.show_keys },
            None => ShownKeys::First(self.count.into()),
        };
        presentation.show(output, fetch, |top| (true, format_top(top, shown)))
    }
}

/// The part of each ranking that the text shows.
#[derive(Clone, Copy)]
enum ShownKeys<'k> {
    First(usize),
    Only { key: &'k str, is_whole: bool },
}

impl ShownKeys<'_> {
    /// Returns the rows, and a note about the keys that they lack. The ranking counts `things`.
    fn select(self, ranking: &RankingJson, things: &str) -> (Vec<KeyCountJson>, Option<String>) {
        match self {
            Self::First(count) => {
                let mut keys = with_bench_folded(&ranking.keys);
                let dropped = keys.drain(count.min(keys.len())..);
                let counts = dropped.map(|it| it.count.saturating_add(it.missed_max));
                let most = counts.fold(ranking.unlisted_max, u64::max);
                (keys, (most > 0).then(|| format!("any other key has at most {most}")))
            }
            Self::Only { key, is_whole } => {
                let mut found = ranking.keys.clone();
                found.retain(|it| key_text(it) == key || it.masked.as_deref() == Some(key));
                for row in found.iter_mut().filter(|it| !is_whole && it.masked.is_some()) {
                    row.key = row.masked.take();
                }
                let note = found.is_empty().then(|| match ranking.unlisted_max {
                    0 => format!("this key has no {things} in these minutes"),
                    most => format!("this key is not listed, so it has at most {most} {things}"),
                });
                (found, note)
            }
        }
    }
}

/// Sums up the made-up callers of `rlnode bench` in one row per rule, so that they crowd out no real ones.
/// They stay visible, because anyone can send such a key.
fn with_bench_folded(keys: &[KeyCountJson]) -> Vec<KeyCountJson> {
    let is_made_up = |key: &str| key.contains("rlnode-bench-") || key.starts_with("3fff:");
    let (mut bench, mut rows): (Vec<_>, Vec<_>) =
        keys.iter().cloned().partition(|it| it.key.as_deref().is_some_and(is_made_up));
    bench.compact_sort_by(|a, b| a.limit_name.cmp(&b.limit_name));
    for of_rule in bench.chunk_by(|a, b| a.limit_name == b.limit_name) {
        let name = format!("({} keys of rlnode bench)", of_rule.len());
        rows.extend(of_rule.iter().cloned().reduce(|sum, it| KeyCountJson {
            key: Some(name.clone()),
            count: sum.count.saturating_add(it.count),
            missed_max: sum.missed_max.saturating_add(it.missed_max),
            sampling_error: sum.sampling_error.saturating_add(it.sampling_error),
            ..sum
        }));
    }
    rows.compact_sort_by_key(|it| Reverse(it.count));
    rows
}

fn key_text(row: &KeyCountJson) -> String {
    row.key.clone().unwrap_or_else(|| row.key_bytes().escape_ascii().to_string())
}

fn format_top(top: &TopJson, shown: ShownKeys<'_>) -> String {
    let (window, nodes) = (whole_seconds(top.window_ms), display::count(top.nodes.len(), "node"));
    let mut text = format!("the last {window} on {nodes}\n");
    text.push_str(&format_coverage(&top.lacking, &top.partial));
    let is_whole = top.lacking.is_empty() && top.partial.is_empty();
    let format_ranking = |ranking, words, detail_of: &dyn Fn(&KeyCountJson) -> String| {
        format_ranking(ranking, shown, is_whole, words, detail_of)
    };
    if top.untracked_checks > 0 || top.untracked_denials > 0 {
        let _ = writeln!(
            text,
            "** too many limits were in use: {} checks and {} denials are in no list",
            top.untracked_checks, top.untracked_denials
        );
    }
    if top.limits.is_empty() {
        text.push_str("no checks\n");
    }
    for limit in &top.limits {
        let (denied, checks) = (limit.denials.total, limit.checks.total);
        let _ = writeln!(text, "\n{}", format_denials(&limit.name, limit.shadow, denied, checks));
        let why = |it: &KeyCountJson| match it.limit_name.split_once('/') {
            Some((_, name)) => format!("{} in {name}", it.reason),
            None => it.reason.clone(),
        };
        text.push_str(&format_ranking(&limit.denials, ["denials", "denied", "why"], &why));
        if !limit.name.is_empty() {
            let rule = |it: &KeyCountJson| it.limit_name.clone();
            text.push_str(&match &limit.units {
                Some(units) if units.total == 0 => "  no units were spent\n".to_owned(),
                Some(units) => format_ranking(units, ["units", "units", "limit"], &rule),
                None => format_ranking(&limit.checks, ["checks", "checks", "limit"], &rule),
            });
        }
    }
    if !top.limits.is_empty() {
        text.push_str("\nCounts are estimated under load, so `true count` can be a range.\n");
    }
    if matches!(shown, ShownKeys::Only { .. }) {
        text.push_str("`rlnode why --key KEY` finds a key's denials of the last week.\n");
    }
    let rows: Vec<_> =
        top.limits.iter().flat_map(|it| shown.select(&it.denials, "denials").0).collect();
    text + &explain_reasons(|reason| rows.iter().any(|row| row.reason == reason))
}

/// Explains those reasons of the shown denials that do not speak for themselves.
pub(super) fn explain_reasons(is_shown: impl Fn(&str) -> bool) -> String {
    let mut text = String::new();
    for (reason, meaning) in REASONS {
        if is_shown(reason) {
            let _ = write!(text, "\n`{reason}`: {meaning}");
        }
    }
    text
}

/// The key comes last, so that a long one shifts no column.
fn format_ranking(
    ranking: &RankingJson,
    shown: ShownKeys<'_>,
    is_whole: bool,
    [things, counted, detail]: [&str; 3],
    detail_of: impl Fn(&KeyCountJson) -> String,
) -> String {
    if ranking.keys.is_empty() {
        return String::new();
    }
    let mut rows = vec![[counted, "true count", detail, "key"].map(str::to_owned).to_vec()];
    let (keys, note) = shown.select(ranking, things);
    rows.extend(keys.iter().map(|it| {
        vec![it.count.to_string(), format_range(it, is_whole), detail_of(it), key_text(it)]
    }));
    let scope = if is_whole { "" } else { ", in the counts at hand" };
    rows.extend(note.map(|note| vec![String::new(), note + scope]));
    align("  ", &rows, &[0])
}

/// A sum that lacks a member's counts has no upper bound.
fn format_range(key: &KeyCountJson, is_whole: bool) -> String {
    let least = key.count.saturating_sub(key.sampling_error).max(1);
    match key.count.saturating_add(key.missed_max).saturating_add(key.sampling_error) {
        _ if !is_whole => format!("{least} or more"),
        most if most == least => most.to_string(),
        most => format!("{least}-{most}"),
    }
}

#[cfg(test)]
mod tests {
    use server::report::top::LimitTopJson;

    use super::*;

    #[test]
    fn a_row_states_its_error_and_its_key_stays_text() {
        let row = |key: Option<&str>, count, missed_max, sampling_error| KeyCountJson {
            key: key.map(str::to_owned),
            key_b64: key.is_none().then(|| "/wA=".to_owned()),
            masked: None,
            limit_name: "api/pro".into(),
            id: None,
            reason: "limit".into(),
            count,
            missed_max,
            sampling_error,
        };
        let keys = vec![row(Some("a\x1b[2J\nb"), 900, 50, 100), row(None, 7, 0, 0)];
        let denials = RankingJson { total: 1_000, unlisted_max: 6, keys };
        let checks = RankingJson { total: 4_000, ..RankingJson::default() };
        let mut top = TopJson {
            window_ms: 61_500,
            nodes: vec!["a".into()],
            limits: vec![LimitTopJson {
                name: "api".into(),
                shadow: true,
                denials,
                checks,
                units: None,
            }],
            ..TopJson::default()
        };
        let want = r"the last 62 s on 1 node

api: in shadow mode, would have denied 1000 of 4000 checks (25 %)
  denied  true count  why           key
     900  800-1050    limit in pro  a\u{1b}[2J\nb
       7  7           limit in pro  \xff\x00
          any other key has at most 6

Counts are estimated under load, so `true count` can be a range.
";
        assert_eq!(format_top(&top, ShownKeys::First(10)), want);

        top.limits[0].denials.keys[1].reason = "share".into();
        assert!(
            format_top(&top, ShownKeys::First(2)).contains("\n\n`share`: the key had units left")
        );
        assert!(!format_top(&top, ShownKeys::First(1)).contains("share"));

        top.lacking = vec!["b".into()];
        top.partial = [("a".to_owned(), 4_000)].into();
        let text = format_top(&top, ShownKeys::First(10));
        let head = "** without the counts of b\n** without the counts from before these starts: a 4 s ago\n";
        assert!(text.contains(head) && text.contains("800 or more"), "{text}");
    }
}

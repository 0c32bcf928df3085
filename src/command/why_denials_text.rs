//! Formats the response of `/v1/denials` for the terminal.

use std::fmt::Write;

use compact::CompactSort;
use config::display::{self, escaped};
use server::report::denials::{DenialsJson, GapCause, GapJson, RunJson};

use super::columns::align;
use super::fleet_text::whole_seconds;
use super::top::explain_reasons;

/// After a rolling restart, every member has a gap. The latest ones matter most.
const GAPS_SHOWN: usize = 5;

/// Formats the runs of denials, the lines of `hints`, and what the list may lack.
pub(super) fn format_history(history: &DenialsJson, hints: &str) -> String {
    let ago = |ms: u64| format!("{} ago", whole_seconds(history.now_ms.saturating_sub(ms)));
    let nodes = display::count(history.nodes.len(), "node");
    let mut text = format!("denials of the last week on {nodes}:");
    let mut runs: Vec<_> = history.denials.iter().chain(&history.ambiguous).collect();
    runs.compact_sort_by_key(|run| std::cmp::Reverse(run.last_ms));
    let (shared, own): (Vec<&RunJson>, _) = runs.iter().partition(|run| run.shared);
    let table = |runs: &[&RunJson]| {
        let head = ["denied", "limit", "reason", "node", "counted by", "time (UTC)", "latest"];
        let mut rows = vec![head.map(str::to_owned).to_vec()];
        rows.extend(runs.iter().map(|run| to_row(run, ago(run.last_ms))));
        format!("\n{}", align("  ", &rows, &[0]))
    };
    match (own.is_empty(), shared.is_empty()) {
        (true, true) => text.push_str(" none found\n"),
        (true, false) => text.push_str(" none of the caller's own\n"),
        (false, _) => text.push_str(&table(&own)),
    }
    if !shared.is_empty() {
        text.push_str("all callers share these buckets, so the denials may be those of others:");
        text.push_str(&table(&shared));
    }
    text.push_str(hints);
    let list = if history.missing.is_empty() { "the list" } else { "apart from those, the list" };
    let _ = match history.complete_since_ms {
        None => writeln!(text, "** the list is incomplete:"),
        Some(_) if history.gaps.is_empty() => writeln!(text, "{list} is complete for that week"),
        Some(ms) => writeln!(text, "** {list} is complete only since {} UTC:", display::utc(ms)),
    };
    for gap in history.gaps.iter().take(GAPS_SHOWN) {
        let until = gap.until_ms.map(ago).unwrap_or_default();
        let _ = writeln!(text, "  {}", escaped(&format_gap(gap, &until)));
    }
    if history.gaps.len() > GAPS_SHOWN {
        let _ = writeln!(text, "  and {} more", history.gaps.len() - GAPS_SHOWN);
    }
    text + &explain_reasons(|reason| runs.iter().any(|it| it.reason == reason))
}

fn to_row(run: &RunJson, latest: String) -> Vec<String> {
    let first = display::utc(run.first_ms);
    let last = display::utc(run.last_ms);
    let times = match last.split_once(' ') {
        Some((day, _)) if !first.starts_with(day) => format!("{first} to {last}"),
        Some((_, time_of_day)) if last != first => format!("{first} to {time_of_day}"),
        _ => first,
    };
    let reason = match &run.cause {
        Some(cause) => format!("{} ({cause})", run.reason),
        None if run.peek => format!("{} (peek)", run.reason),
        None => run.reason.clone(),
    };
    vec![
        run.count.to_string(),
        if run.limit_name.is_empty() { "-".into() } else { run.limit_name.clone() },
        reason,
        run.node.clone(),
        if run.by == "*" { "all callers".into() } else { run.by.clone() },
        times,
        latest,
    ]
}

fn format_gap(gap: &GapJson, until: &str) -> String {
    let node = &gap.node;
    let span = gap.since_ms.zip(gap.until_ms).map(|(since_ms, until_ms)| {
        format!("from {} to {} UTC", display::utc(since_ms), display::utc(until_ms))
    });
    match gap.cause {
        GapCause::Started => match span {
            Some(span) => format!("{node} started {until}, and has no record {span}"),
            None => format!("{node} started {until}"),
        },
        GapCause::Overwritten => {
            let limit = gap.limit.as_ref().filter(|it| !it.is_empty());
            let of = limit.map_or_else(|| "without a limit".into(), |it| format!("of `{it}`"));
            let span = span.unwrap_or_else(|| format!("up to {until}"));
            format!("{node} has overwritten denials {of} {span}, because its history was full")
        }
        // A node that has started since does not know when the member left, and names the present.
        GapCause::Left => format!("{node} has left, so its denials up to {until} are missing"),
        GapCause::Cut => format!("{node} has too many rows, and omits those up to {until}"),
        GapCause::Unreachable if node.is_empty() => "a member has never connected".into(),
        GapCause::Unreachable => format!("{node} does not answer"),
        GapCause::NoHistory => {
            format!("{node} keeps no denials: a program embeds it")
        }
    }
}

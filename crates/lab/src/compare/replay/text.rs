//! Formats the report of a replay as text.

use std::fmt::Write;

use config::display::duration_ms;

use super::bans::BansReport;
use super::report::{HourReport, KeyReport, ReplayLimitReport, ReplayReport};
use crate::compare::suggest::write_suggestions;
use crate::compare::text::{bars, table, utc, write_trace_notes};
use crate::number::grouped;

/// The most rows in the table of hours.
const HOURS_MAX: usize = 48;
/// The most entries shown for one limit. Those that match honest clients are rarely at the top.
const ENTRIES_MAX: usize = 100;
/// Stands for the bans in place of a limit's name.
const BANS: &str = "[ban]";

/// Formats `report` for a terminal.
pub fn replay_to_text(report: &ReplayReport) -> String {
    let mut text = String::new();
    let calls = report.allowed + report.denied;
    // Writing to a string does not fail.
    let _ = writeln!(
        text,
        "{} calls of {}, {} to {} UTC, under {}",
        grouped(calls),
        report.traffic,
        utc(report.from_unix_ms),
        utc(report.until_unix_ms),
        report.config
    );
    write_trace_notes(&mut text, &report.trace);
    let _ = writeln!(
        text,
        "{} would have passed, {} would have been denied",
        grouped(report.allowed),
        grouped(report.denied)
    );
    let shadow_denied: u64 = report.limits.iter().map(|limit| limit.shadow_denied).sum();
    if shadow_denied > 0 {
        let _ = writeln!(
            text,
            "{} times a limit would have denied a call, but is in shadow mode",
            grouped(shadow_denied)
        );
    }
    if report.unmatched > 0 {
        let denied = match report.unmatched_denied {
            0 => String::new(),
            denied => format!(" and {} of them are denied for it", grouped(denied)),
        };
        let _ =
            writeln!(text, "no enforced limit matches {} calls{denied}", grouped(report.unmatched));
    }
    if report.invalid > 0 {
        let _ = writeln!(
            text,
            "{} of the denied calls would have got 400, as for `..` in the path or two keys",
            grouped(report.invalid)
        );
    }
    if report.missing > 0 {
        let _ = writeln!(
            text,
            "{} times a limit lacked a value of its key, and followed its `missing` setting",
            grouped(report.missing)
        );
    }
    if report.full > 0 {
        let _ = writeln!(
            text,
            "{} times [memory] was full, and a key was evicted or `when_full` decided",
            grouped(report.full)
        );
    }
    write_limits(&mut text, &report.limits, report.bans.as_ref());
    report.bans.iter().for_each(|bans| write_bans(&mut text, bans));
    report.limits.iter().for_each(|limit| write_entries(&mut text, limit));
    write_hours(&mut text, &report.hours);
    report.suggestions.iter().for_each(|it| write_suggestions(&mut text, it));
    text
}

fn write_entries(text: &mut String, limit: &ReplayLimitReport) {
    if limit.matched.is_empty() {
        return;
    }
    let _ = writeln!(text, "\nentries of {} that matched:", limit.limit);
    let mut rows = vec![["  entry", "calls", "denied", "for example"].map(String::from).to_vec()];
    for it in limit.matched.iter().take(ENTRIES_MAX) {
        let example = format!("{}: {}", it.field, it.example);
        rows.push(vec![format!("  {}", it.entry), grouped(it.calls), grouped(it.denied), example]);
    }
    table(text, &rows);
    write_further_entries(text, limit.matched.len());
}

fn write_limits(text: &mut String, limits: &[ReplayLimitReport], bans: Option<&BansReport>) {
    let head = ["limit", "allowed", "denied", "shadow only", "keys denied", "first denied"];
    let mut rows = vec![head.map(ToOwned::to_owned).to_vec()];
    rows.extend(limits.iter().map(|limit| {
        vec![
            limit.limit.clone(),
            grouped(limit.allowed),
            if limit.shadow { "-".to_owned() } else { grouped(limit.denied) },
            if limit.shadow { grouped(limit.shadow_denied) } else { "-".to_owned() },
            grouped(limit.denied_keys),
            limit.first_denied_unix_ms.map_or_else(|| "never".to_owned(), utc),
        ]
    }));
    if let Some(bans) = bans {
        rows.push(vec![
            BANS.to_owned(),
            "-".to_owned(),
            grouped(bans.denied),
            "-".to_owned(),
            grouped(bans.denied_keys),
            utc(bans.first_denied_unix_ms),
        ]);
    }
    text.push('\n');
    table(text, &rows);
    for limit in limits {
        write_most_denied(text, &limit.limit, &limit.most_denied, limit.denied_others);
    }
}

fn write_most_denied(text: &mut String, name: &str, keys: &[KeyReport], denied_others: u64) {
    if keys.is_empty() {
        return;
    }
    let _ = writeln!(text, "\nmost denied by {name}:");
    let rows: Vec<_> = keys
        .iter()
        .map(|key| {
            vec![
                format!("  {}", key.key),
                grouped(key.denied),
                format!("first {}", utc(key.first_denied_unix_ms)),
            ]
        })
        .collect();
    table(text, &rows);
    if denied_others > 0 {
        let _ = writeln!(
            text,
            "  {} further denials are not tracked by key: there were too many keys",
            grouped(denied_others)
        );
    }
}

fn write_bans(text: &mut String, bans: &BansReport) {
    write_most_denied(text, BANS, &bans.most_denied, bans.denied_others);
    if bans.networks.is_empty() {
        return;
    }
    let _ = writeln!(text, "\nnetworks of {BANS} that matched:");
    let mut rows = vec![["  entry", "denied", "for example", "from"].map(String::from).to_vec()];
    for it in bans.networks.iter().take(ENTRIES_MAX) {
        let from = it.line.as_deref().unwrap_or("the configuration").to_owned();
        rows.push(vec![format!("  {}", it.network), grouped(it.denied), it.example.clone(), from]);
    }
    table(text, &rows);
    write_further_entries(text, bans.networks.len());
}

fn write_further_entries(text: &mut String, count: usize) {
    if count > ENTRIES_MAX {
        let _ = writeln!(text, "  and {} more, which --json lists", count - ENTRIES_MAX);
    }
}

fn write_hours(text: &mut String, hours: &[HourReport]) {
    let hours = shortened(hours);
    let Some(first) = hours.first() else { return };
    let has_shadow = hours.iter().any(|hour| hour.shadow_denied > 0);
    let span = duration_ms(first.length_ms);
    let mut head = vec![format!("start, per {span}"), "calls".to_owned(), "denied".to_owned()];
    if has_shadow {
        head.push("by shadows".to_owned());
    }
    // The bars need a column too, or the rows are not aligned.
    head.push(String::new());
    let mut rows = vec![head];
    let bars = bars(&hours.iter().map(|hour| hour.denied).collect::<Vec<_>>(), hours.len());
    for (hour, bar) in hours.iter().zip(bars.chars()) {
        let mut row = vec![utc(hour.from_unix_ms), grouped(hour.calls), grouped(hour.denied)];
        if has_shadow {
            row.push(grouped(hour.shadow_denied));
        }
        row.push(bar.to_string());
        rows.push(row);
    }
    text.push('\n');
    table(text, &rows);
}

/// Doubles the length of the spans until at most [`HOURS_MAX`] remain.
fn shortened(hours: &[HourReport]) -> Vec<HourReport> {
    let mut hours = hours.to_vec();
    while hours.len() > HOURS_MAX {
        let first = hours[0];
        let length_ms = first.length_ms * 2;
        let span = |hour: &HourReport| (hour.from_unix_ms - first.from_unix_ms) / length_ms;
        let sum = |part: &[HourReport]| HourReport {
            from_unix_ms: first.from_unix_ms + span(&part[0]) * length_ms,
            length_ms,
            calls: part.iter().map(|hour| hour.calls).sum(),
            denied: part.iter().map(|hour| hour.denied).sum(),
            shadow_denied: part.iter().map(|hour| hour.shadow_denied).sum(),
        };
        hours = hours.chunk_by(|a, b| span(a) == span(b)).map(sum).collect();
    }
    hours
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_hours_become_few_longer_spans_and_nothing_is_lost() {
        let hour = |index: u64| HourReport {
            from_unix_ms: 7 + index * 10,
            length_ms: 10,
            calls: 3,
            denied: 2,
            shadow_denied: 1,
        };
        let hours: Vec<_> = (0..200).filter(|index| index % 7 != 0).map(hour).collect();
        let short = shortened(&hours);
        assert!(short.len() <= HOURS_MAX, "{}", short.len());
        assert_eq!(short.iter().map(|hour| hour.calls).sum::<u64>(), 3 * hours.len() as u64);
        assert!(short.windows(2).all(|two| two[1].from_unix_ms >= two[0].from_unix_ms + 80));
        assert_eq!(shortened(&hours[..HOURS_MAX]).len(), HOURS_MAX);
    }
}

//! Formats a comparison of algorithms as text, with one line per algorithm.

use std::fmt::Write;
use std::ops::Range;

use config::display::duration_ms;
use config::show_rate;

use super::report::{AlgorithmFigures, AlgorithmReport, ComparisonReport};
use super::trace::TraceReport;
use crate::number;
use crate::number::grouped;

/// With fewer keys, the minimum table size distorts the bytes per key.
const KEYS_FEW: u64 = 1_000;
/// The width of a sparkline, in columns.
const CHART: usize = 32;
const HEIGHTS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Formats `report` for a terminal.
pub fn to_text(report: &ComparisonReport) -> String {
    let mut text = String::new();
    let rate = limiter::Rate { count: report.limit, period_ns: report.period_ns };
    let period = period(report.period_ns);
    // Writing to a string does not fail.
    let _ = writeln!(
        text,
        "{}: {} calls in {}, from {} UTC; limit {}, burst {}",
        report.traffic,
        grouped(report.calls),
        duration_ms(report.duration_ms),
        utc(report.from_unix_ms),
        show_rate(rate),
        grouped(report.burst)
    );
    if let Some(trace) = &report.trace {
        write_trace_notes(&mut text, trace);
    }
    table(&mut text, &figure_rows(report));
    notes(&mut text, report);
    if let Some(nodes) = report.nodes {
        write_clusters(&mut text, nodes, &period, &report.algorithms);
    }
    text
}

/// The head and the rows of the first table. The last column has sparklines, and a row of two
/// cells is a note.
pub(super) fn figure_rows(report: &ComparisonReport) -> Vec<Vec<String>> {
    let mut head: Vec<String> = ["", "passed", "denied", "worst 1 s", "worst 2 s"]
        .into_iter()
        .map(ToOwned::to_owned)
        .collect();
    head.push(format!("worst {}", period(report.period_ns)));
    head.extend(
        ["denied for", "longest wait", "delay", "bytes/key", "passed over time"].map(Into::into),
    );
    let mut rows = vec![head];
    for algorithm in &report.algorithms {
        match (&algorithm.alone, &algorithm.refused) {
            (Some(figures), _) => rows.push(row(algorithm.algorithm, figures, slots(report))),
            (None, refused) => rows.push(vec![
                algorithm.algorithm.to_owned(),
                format!("cannot: {}", refused.as_deref().expect("a refusal has a reason")),
            ]),
        }
    }
    drop_repeated_period(&mut rows, 5..6);
    rows
}

/// Removes the `columns` about the limit's period if that is one of the fixed times before them.
fn drop_repeated_period(rows: &mut [Vec<String>], columns: Range<usize>) {
    if !rows[0][..columns.start].contains(&rows[0][columns.start]) {
        return;
    }
    for row in rows.iter_mut().filter(|row| row.len() >= columns.end) {
        row.drain(columns.clone());
    }
}

fn row(name: &str, figures: &AlgorithmFigures, slots: usize) -> Vec<String> {
    let mut passed = figures.passed.clone();
    passed.resize(slots.max(passed.len()), 0);
    let delay = match figures.delayed {
        0 => "-".to_owned(),
        _ => format!("up to {}", duration_ms(figures.longest_delay_ms)),
    };
    let never = if figures.never > 0 { ", or never" } else { "" };
    vec![
        name.to_owned(),
        grouped(figures.units),
        grouped(figures.denied),
        grouped(figures.worst_second),
        grouped(figures.worst_two_seconds),
        grouped(figures.worst_period),
        duration_ms(figures.longest_denial_ms),
        format!("{}{never}", duration_ms(figures.longest_wait_ms)),
        delay,
        grouped(figures.bytes_per_key),
        format!("|{}|", bars(&passed, CHART)),
    ]
}

/// Slots of the longest series.
fn slots(report: &ComparisonReport) -> usize {
    let figures = report.algorithms.iter().filter_map(|algorithm| algorithm.alone.as_ref());
    figures.map(|figures| figures.passed.len().max(figures.asked.len())).max().unwrap_or(0)
}

/// Appends the caveats that apply to the table.
fn notes(text: &mut String, report: &ComparisonReport) {
    let figures = || report.algorithms.iter().filter_map(|algorithm| algorithm.alone.as_ref());
    if let Some(figures) = figures().next() {
        let _ = writeln!(
            text,
            "passed and worst count units of {}; bytes/key is the peak for {} keys{}",
            if report.trace.is_some() { "all keys and of the busiest key" } else { "one key" },
            grouped(figures.keys),
            if report.trace.is_some() && figures.keys < KEYS_FEW {
                ": with few keys, the minimum table size inflates this"
            } else {
                ""
            }
        );
    }
    let overflowed = figures().map(|figures| figures.overflowed).max().unwrap_or(0);
    if overflowed > 0 {
        let _ = writeln!(
            text,
            "{} calls shared one bucket, because the table of a million entries was full",
            grouped(overflowed)
        );
    }
    let unmeasured = figures().map(|figures| figures.unmeasured).max().unwrap_or(0);
    if unmeasured > 0 {
        let _ = writeln!(
            text,
            "{} calls are missing from `worst` and `denied for`: more than {} keys were active",
            grouped(unmeasured),
            grouped(sim::compare::MEASURED_KEYS_MAX as u64)
        );
    }
}

fn write_clusters(text: &mut String, nodes: usize, period: &str, algorithms: &[AlgorithmReport]) {
    let _ = writeln!(text, "\n{}", cluster_title(nodes));
    table(text, &cluster_rows(period, algorithms));
}

pub(super) fn cluster_title(nodes: usize) -> String {
    format!("on {nodes} randomly chosen nodes, compared with one exact node")
}

/// The head and the rows of the cluster's table. A row of two cells is a note.
pub(super) fn cluster_rows(period: &str, algorithms: &[AlgorithmReport]) -> Vec<Vec<String>> {
    let head = [
        "",
        "passed",
        "exact",
        "difference",
        "worst 2 s",
        "exact",
        &format!("worst {period}"),
        "exact",
    ]
    .map(ToOwned::to_owned);
    let mut rows = vec![head.to_vec()];
    for algorithm in algorithms {
        let (Some(cluster), Some(alone)) = (&algorithm.cluster, &algorithm.alone) else { continue };
        if let Some(refused) = &cluster.refused {
            rows.push(vec![algorithm.algorithm.to_owned(), format!("cannot: {refused}")]);
            continue;
        }
        rows.push(vec![
            algorithm.algorithm.to_owned(),
            grouped(cluster.units),
            grouped(alone.units),
            format!("{:+}", cluster.more_units),
            grouped(cluster.worst_two_seconds),
            grouped(alone.worst_two_seconds),
            grouped(cluster.worst_period),
            grouped(alone.worst_period),
        ]);
    }
    drop_repeated_period(&mut rows, 6..8);
    rows
}

/// Appends the unreadable lines and late calls of a trace, if any.
pub(super) fn write_trace_notes(text: &mut String, trace: &TraceReport) {
    if trace.unreadable > 0 {
        let _ = writeln!(
            text,
            "{} of {} lines could not be read:",
            grouped(trace.unreadable),
            grouped(trace.lines)
        );
        for error in &trace.told {
            let _ = writeln!(text, "  {}, line {}: {}", error.file, error.line, error.why);
        }
    }
    for note in &trace.notes {
        let _ = writeln!(text, "{note}");
    }
}

/// Appends `rows` as a table. The first and last columns align left, and the others align right.
///
/// A row with fewer cells is a note: only its first cell affects the column widths.
pub(super) fn table(text: &mut String, rows: &[Vec<String>]) {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter(|row| row.len() == columns || column == 0);
        cells.filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    for row in rows {
        let mut line = String::new();
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            let is_text = column + 1 == columns || row.len() < columns;
            let gap = if column == 0 { "" } else { "  " };
            let _ = match column {
                0 => write!(line, "{cell:<width$}"),
                _ if is_text => write!(line, "{gap}{cell}"),
                _ => write!(line, "{gap}{cell:>width$}"),
            };
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
}

/// Draws `counts` as a sparkline of at most `columns` characters, summing neighbours as needed.
pub(super) fn bars(counts: &[u64], columns: usize) -> String {
    let per_column = counts.len().div_ceil(columns.max(1)).max(1);
    let sums: Vec<u64> = counts.chunks(per_column).map(|part| part.iter().sum()).collect();
    let most = sums.iter().copied().max().unwrap_or(0).max(1);
    let height = |sum: &u64| {
        // Round up, so that a small count stays visible.
        let eighths = (u128::from(*sum) * 8).div_ceil(u128::from(most));
        HEIGHTS[usize::try_from(eighths).expect("no sum exceeds the maximum")]
    };
    sums.iter().map(height).collect()
}

/// The period of a limit: `1 min`, `10 s`.
pub(super) fn period(period_ns: u64) -> String {
    let words = show_rate(limiter::Rate { count: 1, period_ns });
    match words.strip_prefix("1/") {
        Some(unit) => format!("1 {unit}"),
        None => words.trim_start_matches("1 per ").to_owned(),
    }
}

/// Like [`duration_ms`] for nanoseconds, rounding up from one millisecond on.
pub(super) fn duration_ns(ns: u64) -> String {
    if ns < 1_000_000 { format!("{ns} ns") } else { duration_ms(ns.div_ceil(1_000_000)) }
}

/// `2026-12-01 00:00:00`, and milliseconds where there are any.
pub(super) fn utc(unix_ms: u64) -> String {
    number::utc(i128::from(unix_ms) * 1_000_000).trim_end_matches(".000").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_scales_to_its_maximum_and_shows_small_counts() {
        assert_eq!(bars(&[0, 1, 400, 800], 4), " ▁▄█");
        assert_eq!(bars(&[1, 1, 2, 2], 2), "▄█");
        assert_eq!(bars(&[0, 0], 2), "  ");
        assert_eq!(bars(&[], 2), "");
        assert_eq!(bars(&[u64::MAX / 2, u64::MAX / 2], 1), "█");
    }

    #[test]
    fn columns_are_as_wide_as_their_cells() {
        let rows = [["", "n", "chart"], ["ab", "10", "|x"], ["c", "7", "|yy"]];
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.map(ToOwned::to_owned).to_vec()).collect();
        let mut text = String::new();
        table(&mut text, &[rows, vec![vec!["d".into(), "cannot: it is long".into()]]].concat());
        assert_eq!(text, "     n  chart\nab  10  |x\nc    7  |yy\nd   cannot: it is long\n");
    }

    #[test]
    fn a_period_of_two_seconds_has_no_columns_of_its_own() {
        assert_eq!(cluster_rows("2 s", &[])[0][4..], ["worst 2 s", "exact"]);
        assert_eq!(cluster_rows("1 s", &[])[0][4..], ["worst 2 s", "exact", "worst 1 s", "exact"]);
    }

    #[test]
    fn periods_have_the_names_that_limits_give_them() {
        let names = [1_000_000_000, 10_000_000_000, 60_000_000_000, 5_400_000_000_000].map(period);
        assert_eq!(names, ["1 s", "10 s", "1 min", "1.5 h"]);
    }

    #[test]
    fn times_are_utc() {
        assert_eq!(utc(1_796_083_200_000), "2026-12-01 00:00:00");
        assert_eq!(utc(1_796_083_200_007), "2026-12-01 00:00:00.007");
    }
}

//! Formats the report of `rlnode audit` as text.

use std::fmt::Write;
use std::time::Duration;

use config::display;
use limiter::Rate;

use super::report::{
    AuditLimitReport, AuditReport, CeilingVerdict, ClusterReport, IncarnationReport, WindowReport,
};
use crate::number::utc;

/// Formats `report` for a terminal.
pub fn to_text(report: &AuditReport) -> String {
    let mut text = String::new();
    for cluster in &report.clusters {
        write_cluster(&mut text, cluster);
    }
    for damage in &report.damaged {
        let (file, at_byte, what) = (&damage.file, damage.at_byte, &damage.what);
        let _ = writeln!(text, "damaged: {file} from byte {at_byte}: {what}; read up to there");
    }
    for file in &report.copies {
        let _ = writeln!(text, "skipped: {file} duplicates another file");
    }
    text.push_str(match report.within {
        true => "no limit is above its ceiling",
        false => "A LIMIT IS ABOVE ITS CEILING",
    });
    let missing = missing_evidence(report);
    if !missing.is_empty() {
        let _ = write!(text, " in these records; MISSING: {}", missing.join("; "));
    }
    text.push('\n');
    text
}

/// Lists the gaps in the evidence, which the verdict does not cover.
fn missing_evidence(report: &AuditReport) -> Vec<String> {
    let mut missing = Vec::new();
    for cluster in &report.clusters {
        for incarnation in &cluster.unrecorded {
            missing.push(format!(
                "the records of {}, incarnation {}",
                incarnation.node, incarnation.life
            ));
        }
        if cluster.unmet > 0 {
            missing.push(format!("the records of {} unknown members", cluster.unmet));
        }
        for incarnation in &cluster.nodes {
            if incarnation.missing_files > 0 {
                missing
                    .push(format!("{} files of {}", incarnation.missing_files, incarnation.node));
            }
            if incarnation.missing_spends > 0 {
                missing.push(format!(
                    "{} of {}",
                    display::count(incarnation.missing_spends, "record"),
                    incarnation.node
                ));
            }
            if uncovered_ms(incarnation) > 0 {
                missing.push(format!(
                    "{} of {}",
                    display::duration_ms(uncovered_ms(incarnation)),
                    incarnation.node
                ));
            }
        }
        if cluster.limits.is_empty() && cluster.unjudged.is_empty() {
            missing.push("any usage to judge".to_owned());
        }
        for limit in &cluster.unjudged {
            missing.push(format!("a judgement of {} ({})", limit.limit, limit.algorithm));
        }
        for limit in cluster.limits.iter().filter(|it| it.judgement == CeilingVerdict::Nothing) {
            missing.push(format!("any checks of {} to judge", limit.limit));
        }
    }
    missing.extend(report.damaged.iter().map(|damage| format!("the rest of {}", damage.file)));
    missing
}

/// Returns the time between the first and the last record that no block covers.
fn uncovered_ms(incarnation: &IncarnationReport) -> u64 {
    let whole_ms = incarnation.until_unix_ms.abs_diff(incarnation.from_unix_ms);
    // Both ends are rounded.
    if incarnation.covered_ms + 1 < whole_ms { whole_ms - incarnation.covered_ms } else { 0 }
}

fn write_cluster(text: &mut String, cluster: &ClusterReport) {
    let spends = cluster.spends;
    let what = if cluster.cluster.is_empty() { "a standalone node" } else { "cluster " };
    let _ = writeln!(
        text,
        "{what}{}: {spends} records, {}, {} to {} UTC",
        cluster.cluster,
        if cluster.sample == 1 {
            "of every key".to_owned()
        } else {
            format!("of 1 key in {}", cluster.sample)
        },
        utc(cluster.from_unix_ms.saturating_mul(1_000_000)),
        utc(cluster.until_unix_ms.saturating_mul(1_000_000))
    );
    for incarnation in &cluster.unrecorded {
        let _ = writeln!(
            text,
            "  MISSING: no records of {}, incarnation {}, which peers reached from {} to {}: \
             these figures omit its usage",
            incarnation.node,
            incarnation.life,
            utc(incarnation.from_unix_ms.saturating_mul(1_000_000)),
            utc(incarnation.until_unix_ms.saturating_mul(1_000_000))
        );
    }
    if cluster.unmet > 0 {
        let _ = writeln!(
            text,
            "  MISSING: no records of {} of {} members, which no recorded node saw",
            cluster.unmet, cluster.members
        );
    }
    match cluster.clock_error_us {
        Some(0) => text.push_str("  clocks: all nodes share one clock\n"),
        Some(us) => {
            let _ = writeln!(
                text,
                "  clocks: the error between two nodes is at most {}{}",
                display::in_millis(Duration::from_micros(us), 3),
                match cluster.clock_disagreement_us {
                    0 => String::new(),
                    us => format!(
                        "; two measurements of one offset are {} apart",
                        display::in_millis(Duration::from_micros(us), 3)
                    ),
                }
            );
        }
        None => {
            text.push_str("  clocks: NOT MEASURED between all nodes; trusting their wall clocks\n");
        }
    }
    if cluster.splits > 0 {
        let _ = writeln!(
            text,
            "  {} known or possible partitions, {} in total: the ceiling does not apply to them",
            cluster.splits,
            display::duration_ms(cluster.split_ms)
        );
    }
    if cluster.late > 0 {
        let _ = writeln!(
            text,
            "  {} arrived late and counted at a later time",
            display::count(cluster.late, "record")
        );
    }
    cluster.nodes.iter().for_each(|node| write_incarnation(text, node));
    cluster.limits.iter().for_each(|limit| write_limit(text, cluster, limit));
    for limit in &cluster.unjudged {
        let (counted, why) = match limit.algorithm.as_str() {
            "concurrency" => ("slots taken", "the records do not say how long a slot was held"),
            "count" => {
                ("units admitted", "responses and refusals count afterwards, without a ceiling")
            }
            "per_node" => {
                ("units admitted", "each node has its own buckets, and counts them exactly")
            }
            "customers" => ("units admitted", "the records do not have the quota of each customer"),
            _ => (
                "units admitted",
                "only token and leaky buckets have a rate and a burst to compare a window with",
            ),
        };
        let _ = writeln!(
            text,
            "limit {}: {}; {}, {} {counted}; NOT JUDGED: {why}",
            limit.limit,
            limit.algorithm,
            display::count(limit.spends, "record"),
            limit.admitted
        );
    }
}

fn write_incarnation(text: &mut String, incarnation: &IncarnationReport) {
    let _ = write!(
        text,
        "  node {}, incarnation {}: {} in {}, from {}",
        incarnation.node,
        incarnation.life,
        display::count(incarnation.spends, "record"),
        display::duration_ms(incarnation.covered_ms),
        utc(incarnation.from_unix_ms.saturating_mul(1_000_000))
    );
    if uncovered_ms(incarnation) > 0 {
        let _ = write!(
            text,
            "; NOT COVERED: {} between",
            display::duration_ms(uncovered_ms(incarnation))
        );
    }
    if incarnation.missing_files > 0 {
        let _ = write!(
            text,
            "; {} files are missing, {} of them deleted to stay within the size limit",
            incarnation.missing_files, incarnation.removed_files
        );
    }
    if incarnation.missing_spends > 0 {
        let _ = write!(
            text,
            "; {} MISSING, by its own count",
            display::count(incarnation.missing_spends, "record")
        );
    }
    text.push_str(if incarnation.ended {
        "; shut down cleanly\n"
    } else {
        "; still running, or did not shut down cleanly: up to a second is missing at the end\n"
    });
}

fn write_limit(text: &mut String, cluster: &ClusterReport, limit: &AuditLimitReport) {
    let rate = Rate { count: limit.rate_count, period_ns: limit.rate_period_ns };
    let mode = match limit.accuracy {
        "fast" => "fast".to_owned(),
        _ => format!("overdraft {}", limit.overdraft),
    };
    let _ = write!(
        text,
        "limit {}{}: {}, burst {}, {mode}; {} {}, {}, {} units admitted",
        limit.limit,
        if limit.shadow { " (shadow)" } else { "" },
        config::show_rate(rate),
        limit.burst,
        limit.keys,
        if limit.keys == 1 { "key" } else { "keys" },
        display::count(limit.totals.spends, "record"),
        limit.totals.admitted
    );
    for (units, what) in [(limit.totals.debited, "debited"), (limit.totals.refunded, "refunded")] {
        if units > 0 {
            let _ = write!(text, ", {units} {what}");
        }
    }
    text.push('\n');
    if limit.numbers_differ {
        text.push_str("  its parameters varied; these are the most generous\n");
    }
    for (node, totals) in limit.by_node.iter().filter(|_| limit.by_node.len() > 1) {
        let _ = writeln!(
            text,
            "  {node}: {} units in {}",
            totals.admitted,
            display::count(totals.spends, "record")
        );
    }
    for window in &limit.worst {
        let _ = writeln!(text, "  worst window of key {}: {}", window.key, window_text(window));
    }
    if let Some(window) = limit.judged.as_ref().filter(|_| cluster.members > 1) {
        let words = window_text(window);
        let _ = writeln!(text, "  worst while all members reached each other: {words}");
    }
    let _ = writeln!(
        text,
        "  ceiling: {} units above burst + rate * t, proven for {}: {}",
        limit.ceiling,
        match cluster.members {
            1 => "a single node".to_owned(),
            members => format!("{members} members that reach each other"),
        },
        verdict_text(limit)
    );
}

fn verdict_text(limit: &AuditLimitReport) -> &'static str {
    let least = limit.judged.as_ref().and_then(|window| window.excess_least);
    let is_sure = least.is_some_and(|least| i128::from(least) >= i128::from(limit.ceiling));
    match limit.judgement {
        CeilingVerdict::Within => "within",
        CeilingVerdict::Above if is_sure => "ABOVE",
        CeilingVerdict::Above => "ABOVE, but by less than the clock error",
        CeilingVerdict::NotStated => {
            "above, but the usage includes debits or refunds, and the ceiling covers only checks"
        }
        CeilingVerdict::Nothing => "nothing to judge",
    }
}

fn window_text(window: &WindowReport) -> String {
    let overshoot = window.excess_milliunits;
    let thousandths = overshoot.unsigned_abs();
    let mut text = format!(
        "{} units in {} from {} by {}: {}.{:03} {}",
        window.units,
        display::in_seconds(Duration::from_nanos(window.length_ns), 6),
        utc(window.from_unix_ns),
        window.nodes.join(", "),
        thousandths / 1_000,
        thousandths % 1_000,
        if overshoot > 0 { "TOO MANY" } else { "below burst + rate * t" }
    );
    if window.debited > 0 {
        let _ = write!(text, " ({} of them debited)", window.debited);
    }
    match (window.excess_least, window.excess_most) {
        (Some(least), Some(most)) if overshoot > 0 => {
            let _ = write!(text, ", overshoot between {least} and {most} given the clock error");
        }
        (None, _) if overshoot > 0 => text.push_str(", if the wall clocks are right"),
        _ => {}
    }
    text
}

//! Formats the voters of the exact limits for the terminal.

use std::fmt::Write;

use config::display::{self, escaped};
use server::report::exact::ExactJson;
use server::report::fleet::attention;

/// Formats the voters and their group in two lines. `unix_ms` is the current time.
pub(super) fn format_voters(exact: &ExactJson, unix_ms: u64) -> String {
    let voters =
        exact.voters.iter().map(|it| format!("{} ({})", escaped(&it.name), escaped(&it.state)));
    let mut text =
        format!("voters of the exact limits: {}\n", voters.collect::<Vec<_>>().join(", "));
    if let Some((group, started_ms)) = exact.group.as_ref().zip(exact.group_started_ms) {
        let age = display::duration_ms(unix_ms.saturating_sub(started_ms) / 1_000 * 1_000);
        let (group, rows) = (escaped(group), display::count(exact.rows, "row"));
        let ExactJson { term, table_percent, .. } = exact;
        let _ = writeln!(
            text,
            "  group {group}, started {age} ago; Raft term {term}, {rows} in \
             {table_percent} % of the table"
        );
    }
    text
}

/// Like [`format_voters`], with this node's requests and with warnings.
pub(super) fn format_exact(exact: &ExactJson, is_cut_off: bool, unix_ms: u64) -> String {
    let ExactJson { answered, unanswered, lost, round_trip_us, .. } = exact;
    let mut text = format_voters(exact, unix_ms);
    let _ = writeln!(
        text,
        "  requests to the leader: {answered} answered in about {round_trip_us} us, {unanswered} \
         unanswered, {lost} possibly lost"
    );
    for problem in attention::of_voters(exact, is_cut_off, (unix_ms / 1_000).cast_signed()) {
        let _ = writeln!(text, "** {}", escaped(&problem.to_string()));
    }
    text
}

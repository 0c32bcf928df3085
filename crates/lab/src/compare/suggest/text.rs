//! Formats the suggestions for a terminal.

use std::fmt::Write;

use super::report::{CallerReport, Suggestion, Suggestions};
use crate::compare::text::table;
use crate::number::grouped;

pub(in crate::compare) fn write_suggestions(text: &mut String, suggestions: &Suggestions) {
    let (shared, by_caller): (Vec<_>, Vec<_>) = suggestions.limits.iter().partition(|it| it.shared);
    if suggestions.limits.is_empty() && suggestions.notes.is_empty() {
        return;
    }
    text.push_str("\nsuggestions: each limit is judged alone, as if no other denied anything\n");
    write_figures(text, &by_caller);
    shared.iter().for_each(|it| write_shared(text, it));
    for note in &suggestions.notes {
        let _ = writeln!(text, "{note}");
    }
    write_warnings(text, &suggestions.limits);
    by_caller.iter().for_each(|it| write_callers(text, it));
}

fn write_figures(text: &mut String, limits: &[&Suggestion]) {
    if limits.is_empty() {
        return;
    }
    // The empty last column lets the one before it align right.
    let head = ["limit", "callers", "in the file", "hits", "spares 99 %", "99.9 %", "all", ""];
    let mut rows = vec![head.map(String::from).to_vec()];
    for limit in limits {
        rows.push(vec![
            limit.title(),
            grouped(limit.callers),
            limit.configured.text.clone(),
            grouped(limit.configured.hits),
            limit.spares_99.text.clone(),
            limit.spares_99_9.text.clone(),
            limit.spares_all.text.clone(),
            String::new(),
        ]);
    }
    table(text, &rows);
}

fn write_shared(text: &mut String, limit: &Suggestion) {
    let busiest = limit.busiest.first().filter(|it| it.key != "*");
    let _ = writeln!(
        text,
        "{} is shared: its peak is {}{}, and the file has {}",
        limit.title(),
        limit.spares_all.text,
        busiest.map(|it| format!(" for `{}`", it.key)).unwrap_or_default(),
        limit.configured.text
    );
}

/// A fault of the log concerns many limits, and gets one line.
fn write_warnings(text: &mut String, limits: &[Suggestion]) {
    let mut titles_by_warning: Vec<(&String, Vec<String>)> = Vec::new();
    for limit in limits {
        for warning in &limit.warnings {
            match titles_by_warning.iter_mut().find(|(it, _)| *it == warning) {
                Some((_, titles)) => titles.push(limit.title()),
                None => titles_by_warning.push((warning, vec![limit.title()])),
            }
        }
    }
    for (warning, titles) in titles_by_warning {
        let _ = writeln!(text, "warning for {}: {warning}", titles.join(", "));
    }
}

fn write_callers(text: &mut String, limit: &Suggestion) {
    let above = limit.spares_99.hits;
    let which = match above {
        0 => format!("busiest callers of {}", limit.title()),
        _ => format!("callers of {} above {}", limit.title(), limit.spares_99.text),
    };
    let _ = writeln!(text, "\n{which}; a peak is the smallest limit that spares the caller:");
    let paths: Vec<_> = limit.busiest.iter().map(path_of).collect();
    let title = "most frequent path";
    let width = paths.iter().map(|it| it.chars().count()).fold(title.len(), usize::max);
    let head = ["  caller", "peak", "calls", &format!("{title:width$}"), "user agent"];
    let mut rows = vec![head.map(String::from).to_vec()];
    for (caller, path) in limit.busiest.iter().zip(paths) {
        rows.push(vec![
            format!("  {}", caller.key),
            grouped(caller.peak),
            grouped(caller.calls),
            format!("{path:width$}"),
            caller.agent.as_deref().unwrap_or("-").to_owned(),
        ]);
    }
    table(text, &rows);
    if let more @ 1.. = above.saturating_sub(limit.busiest.len() as u64) {
        let _ = writeln!(text, "  and {} more; --top lists up to 1,000", grouped(more));
    }
}

fn path_of(caller: &CallerReport) -> String {
    match &caller.endpoint {
        Some(endpoint) if caller.endpoint_percent == 1 => format!("many, such as {endpoint}"),
        Some(endpoint) => format!("{endpoint} ({} %)", caller.endpoint_percent),
        None => "-".into(),
    }
}

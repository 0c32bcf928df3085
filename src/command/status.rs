//! `rlnode status`: shows the state and the counters of a running node, or of its whole fleet.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use config::display;
use server::report::fleet::{FleetJson, attention};
use server::report::status::{
    FileStatus, LimitStatus, ListenerStatus, NodeStatusJson, ReservationStatus,
};
use serving::disk::storage::StorageStatus;
use serving::host::clock;

use super::Console;
use super::cluster_text::format_cluster;
use super::exact_text::format_exact;
use super::fleet_text::format_fleet;
use super::http_client::{FLEET_TIMEOUT, READ_TIMEOUT, TargetArgs};
use super::watch::{Presentation, WATCH_HELP};
use crate::exit::Exit;

/// Show the state and counters of a node, or of the whole fleet
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 1 if --fleet finds something that needs \
                        attention, 2 if the node refuses the request or does not answer.")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Show every member and what needs attention; exit 1 if anything does
    #[arg(long)]
    fleet: bool,
    #[arg(long, help = WATCH_HELP)]
    watch: bool,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

impl StatusArgs {
    /// Fetches and prints the status.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let presentation = Presentation { is_json: self.json, is_watching: self.watch };
        if !self.fleet {
            return presentation.show(
                output,
                || fetch(&self.target),
                |it| (true, format_status(it)),
            );
        }
        let fetch = || self.target.operator()?.get("/v1/fleet", FLEET_TIMEOUT);
        presentation
            .show(output, fetch, |it: &FleetJson| (it.attention.is_empty(), format_fleet(it)))
    }
}

/// Fetches the status of the node at `target`.
///
/// # Errors
/// The node is unreachable, or its response cannot be parsed.
pub(super) fn fetch(target: &TargetArgs) -> Result<NodeStatusJson, String> {
    target.operator()?.get("/v1/status", READ_TIMEOUT)
}

fn format_status(status: &NodeStatusJson) -> String {
    let store = &status.store;
    let mut text = format!(
        "node {} (rlnode {}): {}, {}, up {}\n",
        status.node,
        status.version,
        status.readiness,
        describe_freshness(&status.freshness),
        display::duration_ms(status.uptime_ms)
    );
    if let Some(overload) = attention::of_overload(&status.node, &status.overload) {
        let _ = writeln!(text, "** the node {}; {}", overload.problem, overload.remedy);
    }
    if let Some(cluster) = &status.cluster {
        text.push_str(&format_cluster(cluster, clock::unix_s()));
    }
    let is_cut_off = status.cluster.as_ref().is_some_and(|it| it.cut_off.is_some());
    text.extend(status.exact.iter().map(|it| format_exact(it, is_cut_off, clock::unix_ms())));
    text.push_str(&format_reload_warnings(&status.file));
    // A window or a log takes the space of several entries, so their number does not show how full it is.
    let used = store.memory_percent.map(|it| format!("{it}% full, ")).unwrap_or_default();
    let _ = writeln!(
        text,
        "memory: {used}{} in {}; {} evicted, {} expired; {} found no room",
        display::count(store.entries, "bucket"),
        display::bytes(store.table_bytes),
        store.evicted.saturating_add(store.usage_evicted),
        store.expired,
        display::count(store.full, "check")
    );
    let _ = writeln!(
        text,
        "{} matched no enforced limit; {} lacked an attribute",
        display::count(store.unmatched, "check"),
        store.missing_attribute
    );
    for notice in &status.notices {
        let label = if notice.is_problem() { "**" } else { "notice:" };
        let _ = writeln!(text, "{label} {}", display::escaped(&notice.text()));
    }
    for requests in &status.ambiguous {
        let _ = writeln!(text, "ambiguous: {}", requests.describe(clock::unix_ms()));
    }
    text.push_str(&format_reservations(&status.reservations));
    if let Some(error) = &status.process.restart_error {
        let _ = writeln!(text, "** the last restart failed: {error}");
    }
    if let Some(storage) = &status.storage {
        text.push_str(&format_storage(storage, clock::unix_ms()));
    }
    if let Some(audit) = &status.audit {
        let missing = audit.dropped.saturating_add(audit.unwritten);
        let _ = writeln!(
            text,
            "audit of 1 key in {}: {} recorded, {missing} missing, {}",
            audit.sample,
            audit.recorded,
            display::bytes(audit.bytes)
        );
    }
    for limit in &status.limits {
        let _ = writeln!(text, "limit {}", format_limit(limit));
    }
    for table in &status.customers {
        let (name, rows) = (&table.limit_name, display::count(table.rows, "customer"));
        let _ = writeln!(text, "table of {name}: {rows}, digest {}", table.digest);
    }
    for listener in status.listeners.iter().filter(|listener| !listener.addresses.is_empty()) {
        let _ = writeln!(text, "listener {}", format_listener(listener));
    }
    text
}

/// Adds its meaning to the word that decisions and the JSON use.
fn describe_freshness(freshness: &str) -> &str {
    match freshness {
        "stale" => "stale (a peer's usage is overdue)",
        "split" => "split (members are missing)",
        "alone" => "alone (no cluster)",
        plain => plain,
    }
}

/// Formats the reservations, unless the node has seen none.
fn format_reservations(reservations: &ReservationStatus) -> String {
    let ReservationStatus { open, max, ended, granted, expired, refused } = *reservations;
    if [open, ended, granted, refused] == [0; 4] {
        return String::new();
    }
    let mut text = format!(
        "reservations {open} open of {max}, {ended} ended; {granted} granted here, {expired} \
         expired without a commit or release\n"
    );
    if refused > 0 {
        let denied = display::count(refused, "reservation");
        let _ = writeln!(text, "** {denied} denied at the bound; raise `[memory] reservations`");
    }
    text
}

/// Formats the state of the journal at `unix_ms`, with any warnings.
fn format_storage(storage: &StorageStatus, unix_ms: u64) -> String {
    let age = display::duration_ms(unix_ms.saturating_sub(storage.saved_at_ms));
    let mut text = format!("storage {}, saved {age} ago\n", display::bytes(storage.bytes));
    if let Some(error) = &storage.error {
        let _ = writeln!(text, "** {error}");
    }
    if storage.damaged_files > 0 {
        let files = display::count(storage.damaged_files, "file");
        let _ = writeln!(text, "** the start could not load all of {files}; the log says why");
    }
    text
}

/// Formats warnings about a failed reload and about settings that need a restart, if any.
fn format_reload_warnings(file: &FileStatus) -> String {
    let mut text = String::new();
    if let Some(error) = &file.error {
        let since_ms = file.failing_since_ms.unwrap_or(0);
        let age = Duration::from_millis(clock::unix_ms().saturating_sub(since_ms));
        let age = display::duration(age);
        let _ = writeln!(
            text,
            "** reload has been failing for {age}, keeping the previous limits: {error}"
        );
    }
    for error in &file.not_renewed {
        let _ = writeln!(text, "** keeping the previous credentials: {error}");
    }
    for warning in &file.warnings {
        let _ = writeln!(text, "** {warning}");
    }
    if !file.needs_restart.is_empty() {
        let settings = file.needs_restart.join(", ");
        let _ = writeln!(text, "** changed settings that need a restart: {settings}");
    }
    text
}

/// Formats `per-key: 12 allowed, 3 denied, 12 units spent`, plus any other non-zero counters.
pub(super) fn format_limit(limit: &LimitStatus) -> String {
    let mut text = format!("{}: {} allowed, {} denied", limit.name, limit.allowed, limit.denied);
    let others = [
        (limit.share_denied, "of them with units left that needed the peers' answer"),
        (limit.shadow_denied, "would be denied without `shadow`"),
        (limit.peeks, "peeks"),
        (limit.debits, "debits"),
        (limit.refunds, "refunds"),
    ];
    for (count, what) in others.iter().filter(|(count, _)| *count > 0) {
        let _ = write!(text, ", {count} {what}");
    }
    let has_slots = limit.algorithm.as_deref() == Some("concurrency");
    let what = if has_slots { "slots taken in all" } else { "units spent" };
    let _ = write!(text, ", {} {what}", limit.units);
    text
}

fn format_listener(listener: &ListenerStatus) -> String {
    let checks: u64 = listener.checks.values().sum();
    let addresses = listener.addresses.iter().map(|it| match listener.tls_addresses.contains(it) {
        true => format!("{it} (TLS)"),
        false => it.clone(),
    });
    let mut text = format!(
        "{} at {}: {}, {}, {}",
        listener.listener,
        addresses.collect::<Vec<_>>().join(", "),
        display::count(listener.frames, "message"),
        display::count(checks, "check"),
        display::count(listener.connections, "connection")
    );
    for (kind, count) in &listener.errors {
        let _ = write!(text, ", {count} {kind}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_omits_zero_counters() {
        let limit = LimitStatus {
            name: "per-key".to_owned(),
            algorithm: Some("token-bucket".to_owned()),
            allowed: 12,
            denied: 3,
            shadow_denied: 0,
            peeks: 2,
            debits: 0,
            refunds: 0,
            units: 12,
            share_denied: 1,
        };
        assert_eq!(
            format_limit(&limit),
            "per-key: 12 allowed, 3 denied, 1 of them with units left that needed the peers' \
             answer, 2 peeks, 12 units spent"
        );
        let slots = LimitStatus { algorithm: Some("concurrency".to_owned()), ..limit };
        assert!(format_limit(&slots).ends_with(", 12 slots taken in all"));
    }

    #[test]
    fn the_first_line_says_what_split_means() {
        let status = NodeStatusJson { freshness: "split".into(), ..NodeStatusJson::default() };
        let text = format_status(&status);
        assert!(text.contains(", split (members are missing), up "), "{text}");
    }

    #[test]
    fn reservations_show_once_there_are_some() {
        let none = ReservationStatus { max: 5, ..ReservationStatus::default() };
        assert_eq!(format_reservations(&none), "");
        let some = ReservationStatus { open: 5, ended: 2, granted: 7, expired: 1, ..none };
        let line = "reservations 5 open of 5, 2 ended; 7 granted here, 1 expired without a \
                    commit or release\n";
        assert_eq!(format_reservations(&some), line);
        let full = format_reservations(&ReservationStatus { refused: 1, ..some });
        assert!(full.contains("** 1 reservation denied at the bound; raise `[memory]"), "{full}");
    }
}

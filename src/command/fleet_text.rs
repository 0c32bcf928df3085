//! Formats the status of the whole fleet for the terminal.

use std::fmt::Write;

use compact::{SortedMap, SortedSet};
use config::display::{self, escaped};
use server::report::fleet::{FleetJson, FleetLimit, FleetMember, Health, MemberState};
use server::report::query::NoReport;
use serving::node::findings::{FindingKind, Severity};

use super::columns::align;
use super::exact_text::format_voters;

const COLUMNS: [&str; 13] = [
    "member",
    "state",
    "checks/min",
    "denied",
    "version",
    "limits hash",
    "allow/ban hash",
    "customers",
    "reload",
    "lag",
    "storage",
    "certificate",
    "up",
];
/// Enough of a digest to tell two files apart.
const DIGEST_CHARS: usize = 8;

/// Formats what needs attention, the members, and the limits.
pub(super) fn format_fleet(fleet: &FleetJson) -> String {
    let may_pass_unlimited = fleet.notices.iter().any(|it| it.kind != FindingKind::Other);
    let verdict = match fleet.attention.len() {
        0 if fleet.notices.iter().any(|it| it.kind == FindingKind::ProxyAddress) => {
            "the nodes are healthy, but callers seem to share a proxy's address".to_owned()
        }
        0 if may_pass_unlimited => {
            "the nodes are healthy, but requests may pass unlimited".to_owned()
        }
        0 => "nothing needs attention".to_owned(),
        1 => "1 problem needs attention".to_owned(),
        count => format!("{count} problems need attention"),
    };
    let node = escaped(&fleet.node);
    let mut text = match &fleet.cluster {
        Some(cluster) => format!("cluster {}, seen from {node}: {verdict}\n", escaped(cluster)),
        None => format!("standalone node {node}: {verdict}\n"),
    };
    for it in &fleet.attention {
        let severity = if it.severity == Severity::Critical { "CRITICAL" } else { "warning " };
        let [subjects, problem, remedy] =
            [&it.subjects.join(", "), &it.problem, &it.remedy].map(|it| escaped(it));
        let _ = write!(text, "\n{severity} {subjects}: {problem}\n         -> {remedy}\n");
    }
    for it in &fleet.notices {
        let _ = write!(
            text,
            "\nnotice   {}: {}\n",
            escaped(&it.subjects.join(", ")),
            escaped(&it.text())
        );
    }
    let mut rows = vec![COLUMNS.map(str::to_owned).to_vec()];
    let healths = fleet.members.iter().filter_map(|member| member.health.as_ref());
    let variants = SortedSet::from_iter(healths.map(|it| (&it.version, &it.opt_outs_digest)));
    let versions = SortedSet::from_iter(variants.iter().map(|(version, _)| version));
    // Equal hashes would contradict the problem that names a setting such as `overdraft = 0`.
    let shows_opt_outs = variants.len() > versions.len();
    rows.extend(fleet.members.iter().map(|it| member_row(it, shows_opt_outs, fleet.at_ms / 1_000)));
    rows.extend(fleet.left.iter().map(|it| vec![it.name.clone(), it.to_string()]));
    let unnamed = fleet.absent.iter().filter(|it| it.nodes.is_empty());
    rows.extend(unnamed.map(|it| vec![it.entry.clone(), "absent".to_owned()]));
    text.push('\n');
    text.push_str(&align("", &rows, &[2, 3]));
    text.extend(fleet.exact.iter().map(|it| format!("\n{}", format_voters(it, fleet.at_ms))));
    text.push_str(&format_limits(fleet));
    text
}

fn member_row(member: &FleetMember, shows_opt_outs: bool, unix_s: u64) -> Vec<String> {
    let since = member.since_ms.map(whole_seconds).unwrap_or_default();
    let state = match member.state {
        MemberState::Reachable => "reachable".to_owned(),
        MemberState::Linked => "catching up".to_owned(),
        MemberState::Missing => format!("missing for {since}"),
        MemberState::Forgotten => format!("forgotten {since} ago"),
    };
    let no_report = member.no_report.map(|why| match why {
        NoReport::Declined => "no report: it is embedded in a program",
        NoReport::Silent => "no report: it did not reply in time",
    });
    let mut row = vec![member.name.clone(), state];
    row.extend(no_report.map(str::to_owned));
    if let Some(health) = &member.health {
        row.push(count_cell(member.last_minute.map(|it| it.checks)));
        row.push(count_cell(member.last_minute.map(|it| it.denied)));
        row.extend(health_cells(health, shows_opt_outs, unix_s));
    }
    row
}

fn health_cells(health: &Health, shows_opt_outs: bool, unix_s: u64) -> [String; 9] {
    let short = |digest: &str| -> String { digest.chars().take(DIGEST_CHARS).collect() };
    let mut limits = short(&health.limits_digest);
    if shows_opt_outs {
        limits = format!("{limits}-{}", short(&health.opt_outs_digest));
    }
    let reload = match (&health.reload_error, health.failed_reloads) {
        (Some(_), _) => "FAILING".to_owned(),
        (None, 0) => "ok".to_owned(),
        (None, failed) => format!("ok, {failed} failed"),
    };
    let storage = health.storage.as_ref().map(|it| match it.error {
        Some(_) => "FAILING".to_owned(),
        None => display::bytes(it.bytes),
    });
    let certificate = health.certificate_ends_s.map(|ends_s| {
        match u64::try_from(ends_s).ok().and_then(|ends_s| ends_s.checked_sub(unix_s)) {
            Some(left_s @ 1..) => display::count(left_s / 86_400, "day"),
            _ => "EXPIRED".to_owned(),
        }
    });
    [
        health.version.clone(),
        limits,
        short(&health.lists_digest),
        health
            .customers
            .iter()
            .map(|it| it.rows)
            .reduce(u64::saturating_add)
            .map_or_else(|| "-".to_owned(), |rows| rows.to_string()),
        reload,
        display::duration_ms(health.lag_ms),
        storage.unwrap_or_else(|| "off".to_owned()),
        certificate.unwrap_or_else(|| "-".to_owned()),
        whole_seconds(health.uptime_ms),
    ]
}

fn format_limits(fleet: &FleetJson) -> String {
    let window = whole_seconds(fleet.window_ms);
    let mut rows =
        vec![["limit", "counted", "denied", "skipped", "rate"].map(str::to_owned).to_vec()];
    rows.extend(fleet.limits.iter().chain(&fleet.idle_limits).map(limit_row));
    let mut text = format!("\nchecks in the last {window}; `rlnode top` lists the keys:\n");
    text.push_str(&align("  ", &rows, &[1, 2, 3]));
    text.push_str(&format_coverage(&fleet.lacking, &fleet.partial));
    if fleet.untracked_checks > 0 {
        let checks = display::count(fleet.untracked_checks, "check");
        let _ = writeln!(text, "** too many limits were in use, so the table lacks {checks}");
    }
    text
}

/// Names the members of which a sum lacks all or a part.
pub(super) fn format_coverage(lacking: &[String], partial: &SortedMap<String, u64>) -> String {
    let mut text = String::new();
    if !lacking.is_empty() {
        let _ = writeln!(text, "** without the counts of {}", escaped(&lacking.join(", ")));
    }
    if !partial.is_empty() {
        let starts = partial.iter().map(|(name, ms)| format!("{name} {} ago", whole_seconds(*ms)));
        let starts = escaped(&Vec::from_iter(starts).join(", "));
        let _ = writeln!(text, "** without the counts from before these starts: {starts}");
    }
    text
}

fn limit_row(limit: &FleetLimit) -> Vec<String> {
    let name = match limit.name.as_str() {
        "" => "(no limit, such as bans)".to_owned(),
        name if limit.shadow => format!("{name} (shadow)"),
        name => name.to_owned(),
    };
    vec![
        name,
        // The two totals are samples, so the checks may lag behind the denials.
        limit.checks.max(limit.denied).to_string(),
        limit.denied.to_string(),
        count_cell(limit.skipped),
        limit.rate.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}

fn count_cell(count: Option<u64>) -> String {
    count.map_or_else(|| "-".to_owned(), |it| it.to_string())
}

/// Formats `per-key: denied 30 of 100 checks (30 %)`.
pub(super) fn format_denials(limit: &str, is_shadow: bool, denied: u64, checks: u64) -> String {
    if limit.is_empty() {
        return format!(
            "(bans and other denials without a limit): {}",
            display::count(denied, "check")
        );
    }
    let verb = if is_shadow { "in shadow mode, would have denied" } else { "denied" };
    // The two totals are samples, so the checks may lag behind the denials.
    let checks = checks.max(denied);
    let percent = match denied.saturating_mul(100).checked_div(checks).unwrap_or(0) {
        0 if denied > 0 => "under 1".to_owned(),
        percent => percent.to_string(),
    };
    format!(
        "{}: {verb} {denied} of {} ({percent} %)",
        escaped(limit),
        display::count(checks, "check")
    )
}

pub(super) fn whole_seconds(ms: u64) -> String {
    display::duration_ms(ms.div_ceil(1_000).saturating_mul(1_000))
}

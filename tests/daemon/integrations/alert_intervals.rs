//! Plays events to the alerts in promtool, at intervals from 15 s to a minute.
//!
//! The rules once assumed 15 s. At a minute, which is Prometheus's default, they missed a crash,
//! and took a short burst for an overload.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use testkit::process;
use testkit::time::PATIENCE;

use super::prometheus::{RULES, program};

/// Each event begins at this second.
const AT: u64 = 240;
const END: u64 = 600;
/// Every scrape falls on a multiple of this many seconds.
const STEP: usize = 5;

/// A metric, its instance, and its value at a second. `None` means that a scrape fails.
type Series = (&'static str, &'static str, fn(u64) -> Option<u64>);

struct Event {
    name: &'static str,
    series: &'static [Series],
    /// All alerts that ever fire.
    alerts: &'static [&'static str],
}

const MEMBERS: &str = "rlnode_cluster_members";
const REACHABLE: &str = "rlnode_cluster_reachable";
const FORGOTTEN: &str = "rlnode_cluster_forgotten_total";
const CHECKS: &str = "rlnode_checks_total";
const ISOLATED: &str = "rlnode_cluster_isolated";
const OVERLOADED: &str = "rlnode_overloaded_seconds_total";

const EVENTS: [Event; 11] = [
    Event {
        name: "a member that is in no list crashes, and is forgotten after ten seconds",
        series: &[
            (MEMBERS, "a", |s| Some(if s < AT + 10 { 3 } else { 2 })),
            (REACHABLE, "a", |s| Some(if s < AT { 3 } else { 2 })),
            (FORGOTTEN, "a", |s| Some((s >= AT + 10).into())),
        ],
        alerts: &["RlnodeMemberMissing"],
    },
    Event {
        name: "a host is cut off, and nobody forgets",
        series: &[
            (MEMBERS, "a", |_| Some(3)),
            (REACHABLE, "a", |s| Some(if s < AT { 3 } else { 1 })),
            (ISOLATED, "a", |s| Some((s >= AT).into())),
            ("rlnode_exact_isolated", "a", |s| Some((s >= AT).into())),
            ("rlnode_cluster_absent_hosts", "a", |s| Some(if s < AT { 0 } else { 2 })),
        ],
        alerts: &["RlnodeMemberMissing", "RlnodeIsolated"],
    },
    Event {
        name: "a host that is cut off has forgotten its peers",
        series: &[
            (MEMBERS, "a", |_| Some(1)),
            (ISOLATED, "a", |_| Some(0)),
            ("rlnode_exact_isolated", "a", |_| Some(1)),
            ("rlnode_cluster_absent_hosts", "a", |_| Some(2)),
        ],
        alerts: &["RlnodeHostAbsent"],
    },
    Event {
        name: "a gateway cannot reach its node after a restart",
        series: &[(CHECKS, "a", |s| restarted(s, [5 * s, 0, 0])), (CHECKS, "b", |s| Some(5 * s))],
        alerts: &["RlnodeNoChecks"],
    },
    Event {
        name: "a busy node restarts without being drained, beside a voter that gets no checks",
        series: &[
            (CHECKS, "a", |s| restarted(s, [5 * s, 0, 5 * s.saturating_sub(AT + 45)])),
            (CHECKS, "b", |s| Some(5 * s)),
            (CHECKS, "c", |_| Some(0)),
        ],
        alerts: &[],
    },
    Event {
        name: "a node is stopped for 30 s, and then needs 15 s to find its peers",
        series: &[
            ("up", "a", |s| Some((!(AT..AT + 30).contains(&s)).into())),
            (MEMBERS, "a", |s| restarted(s, [3, 3, 3])),
            (REACHABLE, "a", |s| restarted(s, [3, 1, 3])),
            (ISOLATED, "a", |s| restarted(s, [0, 1, 0])),
            (FORGOTTEN, "a", |s| restarted(s, [2, 0, 0])),
            (OVERLOADED, "a", |s| restarted(s, [500, 2, 2])),
            ("rlnode_cluster_absent_hosts", "a", |s| restarted(s, [0, 2, 0])),
            ("rlnode_exact_isolated", "a", |s| restarted(s, [0, 1, 0])),
        ],
        alerts: &[],
    },
    Event {
        name: "three nodes start one after another, and each misses its peers at first",
        series: &[
            (MEMBERS, "a", |_| Some(3)),
            (MEMBERS, "b", |_| Some(3)),
            (MEMBERS, "c", |_| Some(3)),
            (REACHABLE, "a", |s| Some(if (AT..AT + 15).contains(&s) { 1 } else { 3 })),
            (REACHABLE, "b", |s| Some(if (AT + 60..AT + 75).contains(&s) { 1 } else { 3 })),
            (REACHABLE, "c", |s| Some(if (AT + 120..AT + 135).contains(&s) { 1 } else { 3 })),
        ],
        alerts: &[],
    },
    Event {
        name: "after a busy time, the fleet scales down from ten members to two",
        series: &[
            (MEMBERS, "a", |s| Some(if s < AT { 10 } else { 2 })),
            (REACHABLE, "a", |s| Some(if s < AT { 10 } else { 2 })),
            ("rlnode_cluster_debt_units", "a", |s| Some(if s < AT / 2 { 0 } else { 60 })),
            ("rlnode_cluster_ceiling_units", "a", |s| Some(if s < AT { 90 } else { 10 })),
        ],
        alerts: &[],
    },
    Event {
        name: "a burst overloads a node for 25 s",
        series: &[(OVERLOADED, "a", |s| Some(s.saturating_sub(AT).min(25)))],
        alerts: &[],
    },
    Event {
        name: "a node is overloaded for 35 s",
        series: &[(OVERLOADED, "a", |s| Some(s.saturating_sub(AT).min(35)))],
        alerts: &["RlnodeOverloaded"],
    },
    Event {
        name: "a node is overloaded in every third second",
        series: &[(OVERLOADED, "a", |s| Some(s.saturating_sub(AT) / 3))],
        alerts: &["RlnodeOverloaded"],
    },
];

/// A metric of a node that restarts, with its values before, while it starts, and afterwards.
fn restarted(second: u64, [before, starting, after]: [u64; 3]) -> Option<u64> {
    match second.checked_sub(AT) {
        None => Some(before),
        Some(..30) => None,
        Some(30..45) => Some(starting),
        Some(_) => Some(after),
    }
}

impl Event {
    /// A test of promtool, in which Prometheus scrapes at `first_s` and then every `scrape_s`.
    fn to_test(&self, scrape_s: u64, first_s: u64) -> Value {
        let to_input = |&(metric, instance, value): &Series| {
            let sample = |second: u64| match (second % scrape_s == first_s, value(second)) {
                (false, _) => "_".to_owned(),
                (true, None) => "stale".to_owned(),
                (true, Some(value)) => value.to_string(),
            };
            let outcome = if metric == CHECKS { ", outcome='allowed'" } else { "" };
            json!({
                "series": format!("{metric}{{job='rlnode', instance='{instance}'{outcome}}}"),
                "values": Vec::from_iter((0..=END).step_by(STEP).map(sample)).join(" "),
            })
        };
        let to_sample = |name| json!({ "labels": format!("{{alertname='{name}'}}"), "value": 1 });
        json!({
            "name": format!("{}; scrapes at {first_s} s and every {scrape_s} s", self.name),
            "interval": format!("{STEP}s"),
            "input_series": Vec::from_iter(self.series.iter().map(to_input)),
            "promql_expr_test": [{
                "expr": "group by (alertname) (max_over_time(ALERTS{alertstate='firing'}[1h]))",
                "eval_time": format!("{END}s"),
                "exp_samples": Vec::from_iter(self.alerts.iter().map(to_sample)),
            }],
        })
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_event_fires_the_same_alerts_at_every_interval() {
    let Some(promtool) = program("promtool") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("rules.yml"), RULES).expect("a writable folder");
    let scrapes = [(15, 5), (30, 5), (30, 20), (45, 5), (60, 5), (60, 20), (60, 35), (60, 50)];
    let tests = scrapes.map(|(every_s, first_s)| EVENTS.map(|it| it.to_test(every_s, first_s)));
    for interval in ["15s", "30s", "1m"] {
        let file = json!({
            "rule_files": ["rules.yml"],
            "evaluation_interval": interval,
            "tests": tests.as_flattened(),
        });
        fs::write(folder.path().join("test.yml"), file.to_string()).expect("a writable folder");
        let mut command = Command::new(&promtool);
        command.current_dir(folder.path()).args(["test", "rules", "test.yml"]);
        let ended = process::finish_within(command, 6 * PATIENCE);
        assert_eq!(ended.code, Some(0), "rules every {interval}: {ended:?}");
    }
}

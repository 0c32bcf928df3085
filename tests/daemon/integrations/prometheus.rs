//! Runs the alerts and the dashboard of `contrib` in a real Prometheus.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use testkit::http::percent_encoded;
use testkit::time::PATIENCE;
use testkit::{HttpConnection, Stopwatch, free_port, process};

use super::folder;
use super::proxy::{Proxy, installed};
use crate::cluster::fleet_views::TroubledFleet;

pub(super) const RULES: &str = include_str!("../../../contrib/prometheus/rlnode.rules.yml");
const RULE_TESTS: &str = include_str!("../../../contrib/prometheus/rlnode.test.yml");
const DASHBOARD: &str = include_str!("../../../contrib/grafana/rlnode.json");
const METRICS: &str = include_str!("../../../docs/reference/metrics.md");

#[track_caller]
pub(super) fn program(name: &str) -> Option<PathBuf> {
    Some(folder().join("prometheus/usr/bin").join(name))
        .filter(|it| it.exists())
        .or_else(|| installed(name))
}

#[test]
fn every_alert_has_a_test_and_only_documented_metrics() {
    for name in RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(RULE_TESTS.contains(&format!("- alertname: {name}\n")), "{name}");
    }
    let words = RULES.split(|it: char| !it.is_ascii_lowercase() && it != '_');
    for metric in words.filter(|word| word.starts_with("rlnode_")) {
        assert!(METRICS.contains(&format!("`{}`", metric.trim_end_matches("_bucket"))), "{metric}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn promtool_fires_each_alert() {
    let Some(promtool) = program("promtool") else { return };
    let mut command = Command::new(promtool);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/prometheus"));
    command.args(["test", "rules", "rlnode.test.yml"]);
    let ended = process::finish_within(command, 6 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_troubled_fleet_fills_every_panel_and_raises_its_alerts() {
    let Some(program) = program("prometheus") else { return };
    let troubled = TroubledFleet::start();
    let targets: Vec<_> = troubled.nodes.iter().map(|node| node.http().to_string()).collect();
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
         scrape_configs:\n- job_name: rlnode\n  static_configs:\n  - targets: {targets:?}\n"
    );
    let port = free_port();
    let prometheus =
        Proxy::start(port, &[("prometheus.yml", &config), ("rules.yml", RULES)], |_| {
            let mut command = Command::new(program);
            command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
            command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
            command
        });
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let mut empty: BTreeSet<_> = targets
        .map(|target| target["expr"].as_str().expect("a query"))
        .map(|it| {
            it.replace("$job", "rlnode")
                .replace("$instance", ".+")
                .replace("$__rate_interval", "1m")
        })
        .collect();
    assert!(empty.len() > 15);
    // Most alerts wait for minutes, so `pending` counts too.
    let alerts = ["HostAbsent", "FilesDiffer", "ReloadFailed", "CertificateExpires"];
    empty.extend(alerts.map(|name| format!("ALERTS{{alertname=\"Rlnode{name}\"}}")));
    let stopwatch = Stopwatch::start();
    while !empty.is_empty() {
        assert!(stopwatch.elapsed() < 6 * PATIENCE, "no data for {empty:#?}");
        troubled.send_traffic();
        HttpConnection::tcp(troubled.nodes[0].http()).expect("a node").get("/v1/top");
        empty.retain(|query| {
            let path = format!("/api/v1/query?query={}", percent_encoded(query.as_bytes()));
            let answer = serde_json::from_slice::<Value>(&prometheus.connection().get(&path).body);
            !answer.is_ok_and(|it| {
                it["data"]["result"][0]["value"][1].as_str().is_some_and(|it| it != "NaN")
            })
        });
        testkit::pause(PATIENCE / 20);
    }
}

//! Exports the node's metrics for Prometheus.
//!
//! Label values are bounded: limits, callers, cluster members and the enums in `labels`, but
//! never a key or an endpoint. Every series starts at 0, so that a rate never begins with a gap.

mod access;
mod audit;
mod customers;
mod exact;
mod member;
mod notices;
mod reservations;
mod storage;

use std::sync::Arc;

use config::opt_outs::opt_outs_digest;
use limiter::internals::{Counts, RuleCounts};
use limiter::{Plan, Usage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric, NoLabelSet, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serving::host::log::{self, Dropped};
use serving::node::Node;
use serving::node::counters::ListenerCounters;
use serving::node::histogram::Histogram;
use serving::node::labels::{CheckOutcome, ListenerFault, ListenerKind};
use serving::node::member_report::MemberReport;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A text format that Prometheus reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// Prometheus text, version 0.0.4.
    Prometheus,
    /// OpenMetrics text, version 1.0.0.
    OpenMetrics,
}

impl MetricsFormat {
    /// Returns OpenMetrics if the `Accept` header names it, else Prometheus text.
    pub fn accepted_by(accept: &str) -> Self {
        if accept.contains("application/openmetrics-text") {
            Self::OpenMetrics
        } else {
            Self::Prometheus
        }
    }

    /// The value of `Content-Type`.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => OPENMETRICS,
        }
    }
}

/// Encodes the current metrics of `node`, including the cluster metrics if `member` is given.
pub fn encode(node: &Arc<Node>, member: Option<MemberReport>, format: MetricsFormat) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(NodeCollector(Arc::clone(node), member)));
    let mut out = String::new();
    let encoded = match format {
        MetricsFormat::Prometheus => prometheus_text::encode(&mut out, &registry),
        MetricsFormat::OpenMetrics => text::encode(&mut out, &registry),
    };
    debug_assert!(encoded.is_ok(), "writing to a string does not fail");
    out
}

#[derive(Debug)]
struct NodeCollector(Arc<Node>, Option<MemberReport>);

type Encoded = Result<(), std::fmt::Error>;

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Encoded {
        let node = &*self.0;
        encode_node(&mut encoder, node)?;
        let plan = node.limiter().plan();
        let counts = node.limiter().counts_of(&plan);
        encode_limits(&mut encoder, &plan, &counts)?;
        customers::encode(&mut encoder, &plan)?;
        notices::encode(&mut encoder, node)?;
        encode_store(&mut encoder, &node.limiter().usage(), &counts)?;
        encode_retired(&mut encoder, node)?;
        encode_memory(&mut encoder, node)?;
        encode_listeners(&mut encoder, node)?;
        access::encode(&mut encoder, node)?;
        encode_durations(&mut encoder, node.counters())?;
        reservations::encode(&mut encoder, node)?;
        encode_operations(&mut encoder, node)?;
        encode_reloads(&mut encoder, node)?;
        encode_log(&mut encoder)?;
        node.storage().map_or(Ok(()), |it| storage::encode(&mut encoder, &it.status()))?;
        node.exact_status().map_or(Ok(()), |it| exact::encode(&mut encoder, &it))?;
        node.audit().map_or(Ok(()), |audit| audit::encode(&mut encoder, audit.counts()))?;
        self.1.as_ref().map_or(Ok(()), |status| member::encode(&mut encoder, node, status))
    }
}

fn encode_node(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let labels = [("version", env!("CARGO_PKG_VERSION")), ("node", node.name())];
    gauge_family(encoder, "rlnode_build_info", "Version and name of the node", [(labels, 1)])?;
    gauge(
        encoder,
        "rlnode_start_time_seconds",
        "Unix time at which the node started",
        node.started_unix_s(),
    )
}

fn encode_limits(encoder: &mut DescriptorEncoder<'_>, plan: &Plan, counts: &Counts) -> Encoded {
    let rules = || plan.rules().iter().zip(&counts.rules);
    counter_family(
        encoder,
        "rlnode_decisions",
        "Decisions by limit and outcome",
        rules().flat_map(|(rule, counts)| {
            outcomes_of(counts)
                .map(|(outcome, count)| ([("limit", rule.label()), ("outcome", outcome)], count))
        }),
    )?;
    counter_family(
        encoder,
        "rlnode_units",
        "Units spent by limit",
        rules().map(|(rule, counts)| ([("limit", rule.label())], counts.units)),
    )
}

fn encode_reloads(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let (reloads, state) = (node.reloads(), node.reloads().state());
    let results = [("success", reloads.successes()), ("failure", reloads.failures())];
    counter_family(
        encoder,
        "rlnode_reloads",
        "Configuration reloads, by result",
        results.map(|(result, count)| ([("result", result)], count)),
    )?;
    let failed_restarts = node.restarts().status().failed_restarts;
    counter(encoder, "rlnode_restart_failures", "Restarts that failed", failed_restarts)?;
    gauge(
        encoder,
        "rlnode_credentials_not_renewed",
        "1 if the last reload kept the previous token or certificate",
        u64::from(!state.not_renewed.is_empty()),
    )?;
    let plan = node.limiter().plan();
    let hash = format!("{:016x}", plan.fingerprint());
    gauge_family(
        encoder,
        "rlnode_config_info",
        "Hash of the active limits, equal on nodes with the same limits",
        [([("hash", hash.as_str()), ("opt_outs", &opt_outs_digest(&plan))], 1)],
    )?;
    gauge(
        encoder,
        "rlnode_config_in_force",
        "1 if the current configuration file is active",
        u64::from(state.failure.is_none()),
    )?;
    gauge(
        encoder,
        "rlnode_config_last_success_timestamp_seconds",
        "Unix time at which the configuration was last loaded successfully",
        state.activated_unix_ms / 1_000,
    )?;
    gauge(
        encoder,
        "rlnode_config_needs_restart",
        "Changed settings that need a restart",
        state.needs_restart.len() as u64,
    )
}

fn encode_operations(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    counter_family(
        encoder,
        "rlnode_operations",
        "Operator commands executed, by operation",
        node.operations().counts().map(|(kind, count)| ([("operation", kind)], count)),
    )
}

fn encode_log(encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let Dropped { queue, write } = log::dropped();
    counter_family(
        encoder,
        "rlnode_log_lines_dropped",
        "Log lines that were dropped, by reason",
        [([("reason", "queue")], queue), ([("reason", "write")], write)],
    )
}

fn outcomes_of(counts: &RuleCounts) -> [(&'static str, u64); 6] {
    [
        ("allowed", counts.allowed),
        ("denied", counts.denied),
        ("shadow_denied", counts.shadow_denied),
        ("peek", counts.peeks),
        ("debit", counts.debits),
        ("refund", counts.refunds),
    ]
}

fn encode_retired(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let retired = node.limiter().retired();
    let help = "Buckets of removed limits that gave way for lack of memory";
    counter(encoder, "rlnode_retired_dropped", help, retired.dropped)?;
    gauge(encoder, "rlnode_retired_buckets", "Buckets kept for removed limits", retired.buckets)
}

fn encode_store(encoder: &mut DescriptorEncoder<'_>, usage: &Usage, counts: &Counts) -> Encoded {
    let counters = [
        ("rlnode_unmatched", "Requests that no limit matched", counts.unmatched),
        (
            "rlnode_missing_attribute",
            "Times a limit skipped or denied a request that lacked an attribute",
            counts.missing,
        ),
        (
            "rlnode_opaque_addresses",
            "Values of the attribute `ip` that limits or lists could not read as an address",
            counts.opaque_addresses,
        ),
        ("rlnode_full", "Requests answered from an overflow bucket or by when_full", counts.full),
        ("rlnode_evicted", "Idle entries evicted for a new key", counts.evicted),
        ("rlnode_expired", "Idle entries dropped by the sweep", counts.expired),
        (
            "rlnode_debits_clipped",
            "Debits clipped at a bucket's maximum debt",
            counts.debits_clipped,
        ),
        ("rlnode_banned", "Checks and peeks of banned callers", counts.banned),
        ("rlnode_listed", "Requests of callers on the allow list", counts.listed),
    ];
    for (name, help, count) in counters {
        counter(encoder, name, help, count)?;
    }
    gauge(encoder, "rlnode_entries", "Entries stored", usage.entries)?;
    gauge(encoder, "rlnode_entries_max", "Maximum number of entries", usage.entries_max)?;
    gauge(encoder, "rlnode_table_bytes", "Bytes of the tables", usage.table_bytes)
}

#[expect(clippy::float_arithmetic, reason = "a ratio in a metric decides no request")]
fn encode_memory(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let occupancy = node.limiter().occupancy();
    for (name, help, permille) in [
        (
            "rlnode_memory_used_ratio",
            "How full the tables are, from 0 to 1",
            occupancy.used_permille,
        ),
        (
            "rlnode_memory_evictable_ratio",
            "The part of their contents that eviction can drop at little cost, from 0 to 1",
            occupancy.evictable_permille,
        ),
    ] {
        let permille = u32::try_from(permille).expect("at most 1000");
        let descriptor = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(f64::from(permille) / 1_000.0).encode(descriptor)?;
    }
    counter_family(
        encoder,
        "rlnode_usage_evicted",
        "Buckets evicted while they had usage, by limit",
        node.limiter()
            .plan()
            .rules()
            .iter()
            .map(|it| ([("limit", it.label())], it.evicted_count())),
    )
}

fn encode_listeners(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let counters = node.counters();
    counter_family(
        encoder,
        "rlnode_frames",
        "Frames or HTTP requests, by listener",
        ListenerKind::ALL
            .map(|listener| ([("door", listener.as_str())], counters.frames(listener))),
    )?;
    counter_family(
        encoder,
        "rlnode_checks",
        "Checks by listener and outcome; each has exactly one",
        pairs(ListenerKind::ALL, CheckOutcome::ALL).map(|(listener, outcome)| {
            let labels = [("door", listener.as_str()), ("outcome", outcome.as_str())];
            (labels, counters.checks(listener, outcome))
        }),
    )?;
    counter_family(
        encoder,
        "rlnode_short_wait_denials",
        "Denials for share of checks whose wait was too short for the cluster, by listener",
        ListenerKind::ALL
            .map(|listener| ([("door", listener.as_str())], counters.short_waits(listener))),
    )?;
    counter_family(
        encoder,
        "rlnode_errors",
        "Errors by listener and kind",
        pairs(ListenerKind::ALL, ListenerFault::ALL).map(|(listener, fault)| {
            let labels = [("door", listener.as_str()), ("kind", fault.as_str())];
            (labels, counters.faults(listener, fault))
        }),
    )?;
    counter(
        encoder,
        "rlnode_overloaded_seconds",
        "Seconds in which the node did not keep up with its checks",
        node.overloaded_s(),
    )?;
    gauge_family(
        encoder,
        "rlnode_connections",
        "Open connections by listener",
        ListenerKind::ALL
            .map(|listener| ([("door", listener.as_str())], counters.connections_open(listener))),
    )?;
    counter_family(
        encoder,
        "rlnode_connections_accepted",
        "Connections accepted by listener",
        ListenerKind::ALL
            .map(|listener| ([("door", listener.as_str())], counters.connections_total(listener))),
    )
}

fn encode_durations(encoder: &mut DescriptorEncoder<'_>, counters: &ListenerCounters) -> Encoded {
    let mut encode = |name, help, of: fn(&ListenerCounters, ListenerKind) -> &Histogram| {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        ListenerKind::ALL.into_iter().try_for_each(|listener| {
            let labels = [("door", listener.as_str())];
            encode_histogram(family.encode_family(&labels)?, of(counters, listener))
        })
    };
    encode(
        "rlnode_frame_duration_seconds",
        "Time from receipt until the reply is encoded, for one frame in 16, by listener",
        ListenerCounters::durations,
    )?;
    encode(
        "rlnode_prompt_frame_duration_seconds",
        "Duration of the sampled frames that waited for no peer and no leader, by listener",
        ListenerCounters::prompt_durations,
    )
}

#[expect(
    clippy::cast_precision_loss,
    clippy::float_arithmetic,
    reason = "Prometheus counts seconds in floating point; no decision depends on them"
)]
fn encode_histogram(
    mut encoder: prometheus_client::encoding::MetricEncoder<'_>,
    histogram: &Histogram,
) -> Encoded {
    let seconds = |ns: u64| ns as f64 / 1e9;
    let mut buckets: Vec<(f64, u64)> =
        histogram.buckets().map(|(upper_ns, count)| (seconds(upper_ns), count)).collect();
    let in_buckets: u64 = buckets.iter().map(|(_, count)| count).sum();
    // Durations are recorded while this reads, so the total may be older than the buckets.
    let count = histogram.count().max(in_buckets);
    buckets.push((f64::INFINITY, count - in_buckets));
    encoder.encode_histogram::<NoLabelSet>(seconds(histogram.sum_ns()), count, &buckets, None)
}

fn pairs<A: Copy, B: Copy, const N: usize, const M: usize>(
    one: [A; N],
    other: [B; M],
) -> impl Iterator<Item = (A, B)> {
    one.into_iter().flat_map(move |a| other.into_iter().map(move |b| (a, b)))
}

type Labels<'l, const N: usize> = [(&'static str, &'l str); N];

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, count: u64) -> Encoded {
    ConstCounter::new(count).encode(encoder.encode_descriptor(
        name,
        help,
        None,
        MetricType::Counter,
    )?)
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> Encoded {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

fn counter_family<'l, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels<'l, N>, u64)>,
) -> Encoded {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, count) in series {
        ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn gauge_family<'l, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels<'l, N>, u64)>,
) -> Encoded {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in series {
        ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use compact::SortedSet;
    use config::KeySample;
    use limiter::Request;
    use persist::journal::UsageIdentity;
    use serving::disk::audit::AuditHandle;
    use serving::disk::storage::{StoragePlace, StorageStart};
    use serving::node::scripted::{Scripted, sample};

    use super::*;

    const MANUAL: &str = include_str!("../../../../../docs/reference/metrics.md");

    fn lines(node: &Arc<Node>) -> Vec<String> {
        encode(node, None, MetricsFormat::Prometheus).lines().map(ToOwned::to_owned).collect()
    }

    /// The lines of a cluster member with an audit, which exports every metric.
    fn lines_of_member() -> Vec<String> {
        let (node, _) = Scripted::node(1);
        let (audit, _) = AuditHandle::new(KeySample::one_in(1));
        let node = Arc::into_inner(node).expect("the only reference").with_audit(Some(audit));
        let identity = UsageIdentity { folder: 1, fingerprint: 2, secret: None };
        let place = StoragePlace::named("unused".as_ref());
        let (storage, _) = StorageStart::inherit(place).load(node.limiter(), identity);
        let node = node.with_storage(Some(storage));
        let text = encode(&Arc::new(node), Some(sample()), MetricsFormat::Prometheus);
        (text + &exact::tests::sample()).lines().map(ToOwned::to_owned).collect()
    }

    fn sum_of(lines: &[String], prefix: &str) -> u64 {
        lines
            .iter()
            .filter(|line| line.starts_with(prefix))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .sum()
    }

    #[test]
    fn every_series_starts_at_zero() {
        let lines = lines(&Node::with_burst(1));
        for expected in [
            concat!(
                "rlnode_build_info{version=\"",
                env!("CARGO_PKG_VERSION"),
                "\",node=\"test\"} 1"
            ),
            "rlnode_decisions_total{limit=\"per-key\",outcome=\"denied\"} 0",
            "rlnode_units_total{limit=\"per-key\"} 0",
            "rlnode_unmatched_total 0",
            "rlnode_missing_attribute_total 0",
            "rlnode_opaque_addresses_total 0",
            "rlnode_full_total 0",
            "rlnode_log_lines_dropped_total{reason=\"queue\"} 0",
            "rlnode_log_lines_dropped_total{reason=\"write\"} 0",
            "rlnode_entries 0",
            "rlnode_frames_total{door=\"seqpacket\"} 0",
            "rlnode_checks_total{door=\"udp\",outcome=\"error\"} 0",
            "rlnode_errors_total{door=\"stream\",kind=\"timeout\"} 0",
            "rlnode_connections{door=\"http\"} 0",
            "rlnode_frame_duration_seconds_bucket{door=\"udp\",le=\"+Inf\"} 0",
            "rlnode_frame_duration_seconds_count{door=\"udp\"} 0",
        ] {
            assert!(lines.iter().any(|line| line == expected), "{expected}");
        }
        let series = lines.iter().filter(|line| line.starts_with("rlnode_checks_total")).count();
        assert_eq!(series, ListenerKind::ALL.len() * CheckOutcome::ALL.len());
    }

    #[test]
    fn the_outcomes_of_a_listener_add_up_to_its_checks_and_no_key_is_a_label() {
        let node = Node::with_burst(2);
        for key in [&b"secret-key"[..], b"secret-key", b"secret-key", b""] {
            let _ = node.decide(1, &Request::check(b"secret-endpoint", key), ListenerKind::Http);
        }
        let lines = lines(&node);
        assert_eq!(sum_of(&lines, "rlnode_checks_total{door=\"http\""), 4);
        assert_eq!(sum_of(&lines, "rlnode_checks_total"), 4);
        assert_eq!(sum_of(&lines, "rlnode_units_total{limit=\"per-key\"}"), 2);
        assert!(lines.iter().all(|line| !line.contains("secret")));
    }

    #[test]
    fn buckets_of_durations_are_cumulative_and_end_with_the_count() {
        let node = Node::with_burst(1);
        for ns in [1, 1_025, u64::from(u32::MAX)] {
            node.counters().record_duration(ListenerKind::Udp, ns);
        }
        let lines = lines(&node);
        let prefix = "rlnode_frame_duration_seconds_bucket{door=\"udp\",le=";
        for expected in
            ["\"1.024e-06\"} 1", "\"1.536e-06\"} 2", "\"0.134217728\"} 2", "\"+Inf\"} 3"]
        {
            let line = format!("{prefix}{expected}");
            assert!(lines.contains(&line), "{line}");
        }
        assert_eq!(sum_of(&lines, "rlnode_frame_duration_seconds_count{door=\"udp\"}"), 3);
    }

    #[test]
    fn a_deferred_frame_counts_in_one_histogram_and_a_prompt_one_in_both() {
        let node = Node::with_burst(1);
        node.counters().record_duration(ListenerKind::Udp, 5_000_000);
        node.counters().record_prompt_duration(ListenerKind::Udp, 1_000);
        assert_eq!(sum_of(&lines(&node), "rlnode_frame_duration_seconds_count"), 2);
        assert_eq!(sum_of(&lines(&node), "rlnode_prompt_frame_duration_seconds_count"), 1);
    }

    #[test]
    fn only_a_member_exports_cluster_metrics() {
        let alone = lines(&Node::with_burst(1));
        assert!(alone.iter().all(|line| !line.contains("rlnode_cluster_")));
        let lines = lines_of_member();
        for expected in [
            "rlnode_cluster_members 3",
            "rlnode_cluster_reachable 2",
            "rlnode_cluster_isolated 0",
            "rlnode_cluster_freshness{freshness=\"split\"} 1",
            "rlnode_cluster_freshness{freshness=\"synced\"} 0",
            "rlnode_cluster_splits_total 1",
            "rlnode_cluster_holds_refused_total 7",
            "rlnode_cluster_share_denied_total{limit=\"per-key\"} 0",
            "rlnode_cluster_debt_units{limit=\"per-key\"} 0",
            "rlnode_cluster_peer_counted{peer=\"a\"} 1",
            "rlnode_cluster_peer_counted{peer=\"c\"} 0",
            "rlnode_cluster_peer_lag_seconds{peer=\"a\"} 0.003",
            "rlnode_cluster_peer_round_trip_seconds{peer=\"a\"} 0.0004",
            "rlnode_cluster_peer_drift_limits{peer=\"a\"} 3",
            "rlnode_cluster_refused_total{reason=\"authority\"} 3",
            "rlnode_cluster_refused_total{reason=\"duplicate_name\"} 0",
            "rlnode_cluster_bytes_total{direction=\"sent\"} 0",
        ] {
            assert!(lines.iter().any(|line| line == expected), "{expected} in {lines:#?}");
        }
    }

    #[test]
    fn the_accept_header_selects_openmetrics() {
        assert_eq!(MetricsFormat::accepted_by(""), MetricsFormat::Prometheus);
        assert_eq!(
            MetricsFormat::accepted_by("text/plain;version=0.0.4"),
            MetricsFormat::Prometheus
        );
        let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.1";
        assert_eq!(MetricsFormat::accepted_by(accept), MetricsFormat::OpenMetrics);
        let node = Node::with_burst(1);
        assert!(encode(&node, None, MetricsFormat::OpenMetrics).ends_with("# EOF\n"));
        assert!(!encode(&node, None, MetricsFormat::Prometheus).contains("# EOF"));
    }

    /// The labels of a sample and their values, in quotes.
    fn labels_of(line: &str) -> Vec<(&str, &str)> {
        let labels = line.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
        let labels = labels.map_or("", |(labels, _)| labels).split(',');
        labels.filter_map(|label| label.split_once('=')).collect()
    }

    #[test]
    fn the_manual_names_every_metric_and_no_other() {
        let lines = lines_of_member();
        let types: Vec<(&str, &str)> =
            lines.iter().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect();
        let names: SortedSet<&str> = types.iter().map(|(name, _)| *name).collect();
        let rows = MANUAL.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let documented: SortedSet<&str> = rows.filter(|name| name.starts_with("rlnode_")).collect();
        assert_eq!(documented, names);
        for (name, kind) in &types {
            assert!(MANUAL.contains(&format!("| `{name}` | {kind}")), "{name} is a {kind}");
        }
        let words = MANUAL.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
        for word in words.filter(|word| word.starts_with("rlnode_")) {
            let is_known = names.contains(word.strip_suffix("_bucket").unwrap_or(word));
            assert!(is_known, "there is no metric `{word}`");
        }
    }

    #[test]
    fn the_manual_names_every_label_and_its_values() {
        let faults: SortedSet<&str> = ListenerFault::ALL.map(ListenerFault::as_str).into();
        let rows = markers::rows(MANUAL, "errors");
        let documented: SortedSet<&str> = rows.iter().map(|row| row[0].trim_matches('`')).collect();
        assert_eq!(documented, faults);
        let lines = lines_of_member();
        for line in lines.iter().filter(|line| !line.starts_with('#')) {
            let metric = line.split(['{', ' ']).next().unwrap_or_default();
            for (label, value) in labels_of(line) {
                if label == "le" {
                    continue;
                }
                let row = MANUAL.lines().find(|row| {
                    ["", "_bucket", "_sum", "_count"].iter().any(|suffix| {
                        let name = metric.strip_suffix(suffix).unwrap_or("-");
                        row.starts_with(&format!("| `{name}` |"))
                    })
                });
                let row = row.unwrap_or_else(|| panic!("{metric} has no row"));
                assert!(row.contains(&format!("`{label}`")), "{metric} has the label {label}");
                let is_of_the_file =
                    ["limit", "node", "peer", "voter", "version", "hash", "opt_outs"]
                        .contains(&label);
                let word = format!("`{}`", value.trim_matches('"'));
                assert!(is_of_the_file || MANUAL.contains(&word), "{label} may be {word}");
            }
        }
    }
}

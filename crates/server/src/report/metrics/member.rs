//! The cluster metrics. A standalone node does not export them.

use cluster::PeerState;
use config::ceiling::ClusterProfile;
use limiter::Freshness;
use limiter::internals::Rule;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use serving::node::Node;
use serving::node::member_report::MemberReport;

use super::{Encoded, counter, counter_family, gauge, gauge_family};
use crate::report::distance::{is_too_distant, regional_distance_us};

pub(super) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    node: &Node,
    member: &MemberReport,
) -> Encoded {
    encode_members(encoder, &member.status.cluster)?;
    encode_peers(encoder, &member.status.cluster)?;
    encode_slow_peers(encoder, &member.status.cluster)?;
    encode_traffic(encoder, &member.status.cluster.counts)?;
    encode_saturation(encoder, &member.status)?;
    encode_shares(encoder, member)?;
    encode_limits(encoder, node, &member.cluster_profile())?;
    gauge(
        encoder,
        "rlnode_cluster_certificate_end_time_seconds",
        "Unix time at which the node's certificate expires",
        u64::try_from(member.status.certificate_expiry.unix_s).unwrap_or(0),
    )?;
    gauge(
        encoder,
        "rlnode_cluster_certificate_due_time_seconds",
        "Unix time by which the node's certificate should be renewed",
        u64::try_from(member.status.certificate_expiry.due_s).unwrap_or(0),
    )?;
    let absent: usize = member.status.absent.iter().map(|entry| entry.hosts).sum();
    let is_counted = |entry: &String| member.status.absent.iter().any(|it| it.entry == *entry);
    let unresolved = member.status.unresolved.iter().filter(|(entry, _)| !is_counted(entry));
    gauge(
        encoder,
        "rlnode_cluster_absent_hosts",
        "Hosts of `peers` without a link, also after they are forgotten",
        (absent + unresolved.count()) as u64,
    )?;
    counter_family(
        encoder,
        "rlnode_cluster_crowded",
        "Handshakes that found the peers' port crowded, by outcome",
        [
            ([("outcome", "retried")], member.status.transport.retried),
            ([("outcome", "refused")], member.status.transport.over_handshakes),
        ],
    )?;
    counter_family(
        encoder,
        "rlnode_cluster_refused",
        "Connections of peers that this node refused, by reason",
        member.refused().map(|(reason, count)| ([("reason", reason)], count)),
    )?;
    counter_family(
        encoder,
        "rlnode_cluster_refused_by_peers",
        "Connections of this node that peers refused, by reason",
        member.refused_by_peers().map(|(reason, count)| ([("reason", reason)], count)),
    )
}

fn encode_members(encoder: &mut DescriptorEncoder<'_>, status: &cluster::Status) -> Encoded {
    let gauges = [
        ("rlnode_cluster_members", "Members, this node included", status.members as u64),
        (
            "rlnode_cluster_reachable",
            "Reachable members, this node included",
            status.reached as u64,
        ),
        (
            "rlnode_cluster_indirect_nodes",
            "Nodes that have a link with a peer, but none with this node",
            status.indirect as u64,
        ),
        (
            "rlnode_cluster_isolated",
            "1 while the node reaches too few members",
            status.isolated.into(),
        ),
    ];
    for (name, help, value) in gauges {
        gauge(encoder, name, help, value)?;
    }
    gauge_family(
        encoder,
        "rlnode_cluster_freshness",
        "1 for the freshness that decisions currently report",
        Freshness::ALL.iter().filter(|freshness| **freshness != Freshness::Alone).map(
            |freshness| {
                ([("freshness", freshness.as_str())], u64::from(*freshness == status.freshness))
            },
        ),
    )?;
    let counters = [
        ("rlnode_cluster_splits", "Times members became unreachable", status.counts.splits),
        (
            "rlnode_cluster_untracked",
            "Charges during a partition for which no partition quota could be tracked",
            status.shares.untracked,
        ),
        ("rlnode_cluster_heals", "Resyncs that made members reachable", status.counts.resyncs),
        (
            "rlnode_cluster_forgotten",
            "Members that were forgotten without having left",
            status.counts.forgotten,
        ),
        (
            "rlnode_cluster_joins",
            "Snapshots that the node needed after its first",
            status.counts.joins,
        ),
        (
            "rlnode_cluster_merges",
            "Merges that brought the node up to date with a peer",
            status.counts.merges,
        ),
        (
            "rlnode_cluster_forks",
            "Merges that could only keep the larger usage",
            status.counts.forks,
        ),
        (
            "rlnode_cluster_tail_overflows",
            "Times the log of recent usage was full, and was dropped",
            status.counts.tail_overflows,
        ),
    ];
    for (name, help, count) in counters {
        counter(encoder, name, help, count)?;
    }
    Ok(())
}

fn encode_peers(encoder: &mut DescriptorEncoder<'_>, status: &cluster::Status) -> Encoded {
    let named = || named_peers(status);
    gauge_family(
        encoder,
        "rlnode_cluster_peer_counted",
        "1 for a reachable peer",
        named().map(|(name, peer)| ([("peer", name)], u64::from(peer.state == PeerState::Counted))),
    )?;
    gauge_family(
        encoder,
        "rlnode_cluster_peer_drift_limits",
        "Limits whose parameters differ at a peer, or that only one of the two nodes has",
        named().map(|(name, peer)| {
            let differing = peer.differing_limits.len() + peer.unknown_there.len();
            ([("peer", name)], (differing as u64).saturating_add(peer.unknown_here))
        }),
    )?;
    gauge_family(
        encoder,
        "rlnode_cluster_peer_clock_off",
        "1 for a member whose wall clock is more than 250 ms off",
        named().map(|(name, peer)| ([("peer", name)], u64::from(peer.clock_off))),
    )?;
    counter(
        encoder,
        "rlnode_cluster_clock_alarms",
        "Times the wall clock of a member drifted more than 250 ms off",
        status.counts.clock_alarms,
    )?;
    let us = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(1_000);
    seconds_family(
        encoder,
        "rlnode_cluster_peer_clock_skew_seconds",
        "Wall clock of a member minus this node's",
        named().filter_map(|(name, peer)| Some((name, peer.skew_ms?.saturating_mul(1_000)))),
    )?;
    seconds_family(
        encoder,
        "rlnode_cluster_peer_lag_seconds",
        "Age of the oldest batch that a member has not acknowledged",
        named().map(|(name, peer)| (name, us(peer.lag_ms))),
    )?;
    seconds_family(
        encoder,
        "rlnode_cluster_peer_round_trip_seconds",
        "Smoothed time from a batch to its acknowledgement",
        named().filter_map(|(name, peer)| Some((name, i64::try_from(peer.rtt_us?).ok()?))),
    )
}

fn encode_slow_peers(encoder: &mut DescriptorEncoder<'_>, status: &cluster::Status) -> Encoded {
    let named = || named_peers(status);
    gauge_family(
        encoder,
        "rlnode_cluster_peer_late_percent",
        "Percentage of the recent batches that a peer acknowledged late",
        named().filter_map(|(name, peer)| Some(([("peer", name)], peer.late_percent?))),
    )?;
    seconds_family(
        encoder,
        "rlnode_cluster_peer_least_round_trip_seconds",
        "Shortest time from a batch to its acknowledgement",
        named().filter_map(|(name, peer)| Some((name, i64::try_from(peer.least_rtt_us?).ok()?))),
    )?;
    gauge_family(
        encoder,
        "rlnode_cluster_peer_distant",
        "1 for a peer of the same region that is too far away for the default wait",
        named().filter_map(|(name, peer)| {
            let distance_us = regional_distance_us(&status.region, peer)?;
            Some(([("peer", name)], u64::from(is_too_distant(distance_us))))
        }),
    )?;
    counter(
        encoder,
        "rlnode_cluster_skips",
        "Batches for which the node skipped a late peer",
        status.counts.skips,
    )
}

/// A peer that has never connected has no name to use as a label.
fn named_peers(status: &cluster::Status) -> impl Iterator<Item = (&str, &cluster::PeerStatus)> {
    status.peers.iter().filter_map(|peer| Some((peer.name.as_deref()?, peer)))
}

fn encode_traffic(encoder: &mut DescriptorEncoder<'_>, counts: &cluster::Counts) -> Encoded {
    let families = [
        (
            "rlnode_cluster_batches",
            "Batches of deltas, by direction",
            counts.batches_sent,
            counts.batches_received,
        ),
        (
            "rlnode_cluster_deltas",
            "Deltas in batches, by direction",
            counts.deltas_sent,
            counts.deltas_received,
        ),
        (
            "rlnode_cluster_bytes",
            "Bytes exchanged with peers, by direction",
            counts.bytes_sent,
            counts.bytes_received,
        ),
    ];
    for (name, help, sent, received) in families {
        let both = [([("direction", "sent")], sent), ([("direction", "received")], received)];
        counter_family(encoder, name, help, both)?;
    }
    counter(
        encoder,
        "rlnode_cluster_unknown_limits",
        "Deltas from peers for limits that this node does not have",
        counts.unknown_limits,
    )?;
    counter(
        encoder,
        "rlnode_cluster_acts_dropped",
        "Bans and key overrides from peers dropped because the table was full",
        counts.commands_dropped,
    )?;
    counter(
        encoder,
        "rlnode_cluster_credits_dropped",
        "Returns of units that went ahead of the usage that they cancel",
        counts.credits_dropped,
    )
}

fn encode_saturation(encoder: &mut DescriptorEncoder<'_>, status: &member::Status) -> Encoded {
    fraction(
        encoder,
        "rlnode_cluster_busy_ratio",
        "Part of ten recent seconds in which the replication thread had work",
        status.busy_percent,
        100,
    )?;
    fraction(
        encoder,
        "rlnode_cluster_behind_seconds",
        "Time by which a sync round exceeds the sync interval",
        status.cluster.behind_ms,
        1_000,
    )?;
    gauge(
        encoder,
        "rlnode_cluster_saturated",
        "1 while the timeouts are longer and the limits weaker, because some member is far behind",
        status.cluster.is_saturated.into(),
    )?;
    gauge(
        encoder,
        "rlnode_cluster_sampling_weight",
        "The most checks that one sample of a flood stands for; 1 while every check counts exactly",
        status.cluster.sampling_weight,
    )?;
    counter(
        encoder,
        "rlnode_cluster_deltas_expired",
        "Deltas that were never sent, because their usage refilled while a sync round was behind",
        status.cluster.counts.deltas_expired,
    )
}

fn encode_shares(encoder: &mut DescriptorEncoder<'_>, member: &MemberReport) -> Encoded {
    let shares = &member.status.cluster.shares;
    let gauges = [
        (
            "rlnode_cluster_holding",
            "Checks currently deferred",
            member.status.cluster.deferred as u64,
        ),
        ("rlnode_cluster_motions", "Hot buckets", shares.hot_buckets),
        (
            "rlnode_cluster_charges",
            "Buckets with usage not replicated to missing members",
            shares.unreplicated_buckets,
        ),
        ("rlnode_cluster_credits", "Always 0, because merges have replaced credits", 0),
        (
            "rlnode_cluster_tail_kept",
            "1 while the node keeps its whole log of usage",
            member.status.cluster.retains_tail.into(),
        ),
        (
            "rlnode_cluster_gap",
            "1 if the node lacks usage, because of full memory or damaged storage",
            member.status.cluster.has_gap.into(),
        ),
        (
            "rlnode_cluster_tail_bytes",
            "Memory of the log of usage that another node may lack",
            member.status.cluster.tail_bytes,
        ),
        (
            "rlnode_cluster_rows_max",
            "Maximum number of hot buckets, and of buckets with unreplicated usage",
            shares.rows_max,
        ),
    ];
    for (name, help, value) in gauges {
        gauge(encoder, name, help, value)?;
    }
    let counters = [
        ("rlnode_cluster_held", "Checks deferred until an acknowledgement", shares.deferred),
        (
            "rlnode_cluster_passed_late",
            "Checks that only `when_late` has admitted",
            shares.passed_late,
        ),
        (
            "rlnode_cluster_holds_refused",
            "Checks not deferred because too many were already waiting",
            member.deferrals_refused(),
        ),
        (
            "rlnode_cluster_rows_full",
            "Buckets that did not fit in the table of hot buckets",
            shares.rows_full,
        ),
        (
            "rlnode_cluster_clipped",
            "Deltas from peers clipped at a bucket's maximum debt",
            shares.clipped,
        ),
        (
            "rlnode_cluster_dropped",
            "Deltas from peers dropped because memory was full",
            shares.dropped,
        ),
    ];
    for (name, help, count) in counters {
        counter(encoder, name, help, count)?;
    }
    fraction(
        encoder,
        "rlnode_cluster_debt_ratio",
        "Deepest debt seen in any bucket, as a fraction of its capacity",
        shares.debt_permille,
        1_000,
    )
}

/// Encodes the share denials, the deepest debt and the ceiling of each rule that has a ceiling.
fn encode_limits(
    encoder: &mut DescriptorEncoder<'_>,
    node: &Node,
    profile: &ClusterProfile,
) -> Encoded {
    let plan = node.limiter().plan();
    let counts = node.limiter().counts_of(&plan).rules;
    let debts = node.limiter().deepest_debts(&plan);
    let ceiling_of = |rule: &Rule| {
        let plans = rule.customers().into_iter().flat_map(|table| table.plans());
        let named = plan.plan_rules().iter().filter(|it| it.at() == rule.at());
        let plans = plans.chain(named.filter_map(Rule::named_plan));
        let quotas = plans.map(|plan| (rule.leeway_of_plan(plan), &plan.quota));
        let quotas = quotas.chain([(rule.leeway(), rule.quota())]);
        let ceiling = quotas.filter_map(|(leeway, quota)| profile.ceiling(leeway, quota)).max();
        if rule.is_exact() || rule.is_per_node() {
            rule.quota().algorithm().map(|_| 0)
        } else {
            ceiling
        }
    };
    let counted: Vec<_> = plan
        .rules()
        .iter()
        .zip(counts.iter().zip(debts))
        .filter_map(|(rule, (counts, debt))| {
            Some((rule.label(), counts.share_denied, debt, ceiling_of(rule)?))
        })
        .collect();
    counter_family(
        encoder,
        "rlnode_cluster_share_denied",
        "Checks denied because they exceeded the node's share while the limit had units left",
        counted.iter().map(|(name, share_denied, ..)| ([("limit", *name)], *share_denied)),
    )?;
    gauge_family(
        encoder,
        "rlnode_cluster_debt_units",
        "Deepest debt seen in any bucket of a limit since the start",
        counted.iter().map(|(name, _, debt, _)| ([("limit", *name)], *debt)),
    )?;
    gauge_family(
        encoder,
        "rlnode_cluster_ceiling_units",
        "Proven upper bound of the overshoot while all members are reachable and none is skipped; \
         see `wait_for_late_peers`",
        counted.iter().map(|(name, .., ceiling)| ([("limit", *name)], *ceiling)),
    )
}

#[expect(
    clippy::cast_precision_loss,
    clippy::float_arithmetic,
    reason = "Prometheus counts seconds in floating point; no decision depends on them"
)]
fn seconds_family<'l>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (&'l str, i64)>,
) -> Encoded {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (peer, us) in series {
        let seconds = us as f64 / 1e6;
        ConstGauge::new(seconds).encode(family.encode_family(&[("peer", peer)])?)?;
    }
    Ok(())
}

#[expect(
    clippy::cast_precision_loss,
    clippy::float_arithmetic,
    reason = "Prometheus has ratios in floating point; no decision depends on them"
)]
fn fraction(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    parts: u64,
    whole: u64,
) -> Encoded {
    let ratio = parts as f64 / whole as f64;
    ConstGauge::new(ratio).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

//! The figures that a script can expect: what the clients have seen, and what it has cost.

use compact::SortedMap;
use limiter::{Op, Quota, Reason};

use super::clients::Call;
use crate::Counts;
use crate::tests::network::{Network, Reply};

/// Returns the figure `name` of the `answered` calls. Times are in nanoseconds.
pub(super) fn of_clients(name: &str, answered: &[&(Call, Reply)], quota: &Quota) -> Option<u64> {
    let passed = answered.iter().copied().filter(|(_, reply)| reply.allowed);
    let denials = || answered.iter().map(|(_, reply)| reply).filter(|it| !it.allowed);
    let denied_for = |reason| denials().filter(|it| it.reason == reason).count() as u64;
    let waits_ns = answered.iter().map(|(call, reply)| reply.at_ns - call.sent_ns);
    Some(match name {
        "passed" => passed.map(|(call, _)| call.client.cost).sum(),
        "overshoot" => overshoot(passed.filter(|(call, _)| call.client.op == Op::Check), quota)?,
        "denied" => denials().count() as u64,
        "denied-for-limit" => denied_for(Reason::Limit),
        "denied-for-share" => denied_for(Reason::Share),
        "deferred" => waits_ns.filter(|ns| *ns > 0).count() as u64,
        "longest-wait" => waits_ns.max().unwrap_or(0),
        "total-wait" => waits_ns.sum(),
        "retry_after" => denials().map(|it| it.retry_after.to_ns()).max().unwrap_or(0),
        "remaining" => denials().filter_map(|it| it.remaining).max().unwrap_or(0),
        _ => return None,
    })
}

/// Returns the counters of all running nodes together, by the names of their figures.
pub(super) fn of_nodes(net: &Network) -> SortedMap<&'static str, u64> {
    let nodes = || net.nodes.values();
    let sum = |read: fn(&Counts) -> u64| nodes().map(|it| read(it.cluster.counts())).sum();
    SortedMap::from([
        ("batches", sum(|it| it.batches_sent)),
        ("deltas", sum(|it| it.deltas_sent)),
        ("forced", sum(|it| it.forced)),
        ("peers-lost", sum(|it| it.peers_lost)),
        ("out-of-rows", nodes().map(|it| it.limiter.share_counts().rows_full).sum()),
    ])
}

/// Returns the deepest debt of a single token bucket that is charged what has `passed` for a key.
fn overshoot<'c>(passed: impl Iterator<Item = &'c (Call, Reply)>, quota: &Quota) -> Option<u64> {
    let Quota::TokenBucket { rate, burst } = *quota else { return None };
    let unit_ns = rate.period_ns / rate.count;
    let mut full_ns = SortedMap::new();
    let used = passed.map(|(call, reply)| {
        let full_ns = full_ns.entry(&call.key).or_insert(0);
        *full_ns = reply.at_ns.max(*full_ns) + call.client.cost * unit_ns;
        (*full_ns - reply.at_ns).div_ceil(unit_ns)
    });
    Some(used.max().unwrap_or(0).saturating_sub(burst))
}

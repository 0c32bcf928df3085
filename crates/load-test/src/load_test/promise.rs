//! The overshoot that a limit promises, and the default threshold that follows from it.

use config::ceiling::ClusterProfile;
use limiter::WhenLate;
use limiter::internals::{Leeway, unknown_variant};
use serde::Serialize;

use super::limits::TestedRule;
use super::recording::Recording;
use crate::clock::NS_PER_MS;
use crate::exact::capacity;

/// The overshoot to expect of a cluster while no member is skipped, in units.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Promise {
    /// The size of that cluster.
    pub(super) members: usize,
    /// `None` means that no ceiling is proven for this algorithm, or under faults.
    pub(super) proven: Option<u64>,
    /// The line `worst case` of `rlnode explain`, if it is a bound: the units that a key can get at once.
    #[serde(skip)]
    pub(super) at_most: Option<u64>,
    /// The worst that the simulator's search has found. It searches with token buckets.
    pub(super) worst_found: u64,
    /// What `overdraft` and `when_late` can add to `worst_found` in this run. `proven` includes it.
    pub(super) price: u64,
    /// The setting that causes the price.
    #[serde(skip)]
    pub(super) setting: &'static str,
}

impl Promise {
    /// The promise for the members of the user's file, even if the test has started fewer.
    pub(super) fn of_fleet(recording: &Recording, rule: TestedRule<'_>) -> Option<Self> {
        let cluster = &recording.cluster;
        let members = cluster.file_members.unwrap_or(cluster.members.len());
        Self::new(recording, rule, members, cluster.is_disturbed())
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn new(
        recording: &Recording,
        rule: TestedRule<'_>,
        members: usize,
        is_disturbed: bool,
    ) -> Option<Self> {
        let burst = capacity(rule.quota());
        let setting = match leeway(recording, rule, members).when_late {
            WhenLate::Allow => "when_late",
            WhenLate::Deny => "overdraft",
            _ => unknown_variant(),
        };
        let unbounded =
            Self { members, proven: None, at_most: None, worst_found: burst, price: 0, setting };
        // No peer has the usage that a node loses when it is killed.
        if members > 1 && rule.rule.is_per_node() && recording.cluster.has_outages() {
            return Some(unbounded);
        }
        if members < 2 || burst == 0 || rule.has_one_counter() {
            return Some(Self { proven: Some(0), worst_found: 0, ..unbounded });
        }
        if rule.limit.is_shadow() {
            return None;
        }
        let price = price(recording, rule, members);
        let [undisturbed, disturbed] = config::worst_overshoot(members, burst);
        let profile = profile(recording, members);
        let proven = profile.ceiling(rule.leeway(), rule.quota());
        let skips = !recording.cluster.waits_for_late_peers;
        let at_most = proven.map(|it| profile.most_at_once(rule.leeway(), burst, it, skips));
        if is_disturbed {
            // That bound allows for slow members, but not for missing ones.
            let at_most = at_most.filter(|_| !recording.cluster.has_outages());
            return Some(Self { at_most, worst_found: disturbed, price, ..unbounded });
        }
        // One find stands for all small bursts, and the ceiling of the smallest is lower.
        let worst_found = undisturbed.min(proven.unwrap_or(u64::MAX));
        Some(Self { members, proven, at_most, worst_found, price, setting })
    }
}

/// The default threshold for the nodes that ran: the worst find, the price of the overdraft, and
/// the price of skipping the members that the test has made late.
pub(super) fn default_overshoot(recording: &Recording, rule: TestedRule<'_>) -> Option<u64> {
    let cluster = &recording.cluster;
    let members = cluster.members.len();
    let Promise { proven, at_most, mut worst_found, price, .. } =
        Promise::new(recording, rule, members, cluster.has_outages())?;
    // The worst attack on a small limit comes close to the overshoot of members that share nothing.
    // To tell them apart, the threshold stops halfway between a lower price and that overshoot.
    // An outage has no such bound, because members then do act alone for a while.
    let unshared = capacity(rule.quota()).saturating_mul(members.saturating_sub(1) as u64);
    if price < unshared && !cluster.has_outages() {
        worst_found = worst_found.min((unshared - price) / 2);
    }
    let late = if cluster.is_throttled { members } else { cluster.slow_members() };
    let promised = worst_found.saturating_add(price).min(proven.unwrap_or(u64::MAX));
    let with_skipped = promised.saturating_add(skipping_price(recording, rule, late));
    // A bound that nodes without any replication would meet cannot serve as a threshold.
    let burst = capacity(rule.quota());
    let at_most = at_most.filter(|it| *it < burst.saturating_mul(members as u64));
    Some(at_most.map_or(with_skipped, |it| with_skipped.min(it - burst)))
}

/// The price of the rule's overdraft on `members`.
fn price(recording: &Recording, rule: TestedRule<'_>, members: usize) -> u64 {
    leeway(recording, rule, members).price(members, capacity(rule.quota()))
}

/// `when_late` applies only if the test has made peers late, or if its checks could not wait for them.
fn leeway(recording: &Recording, rule: TestedRule<'_>, members: usize) -> Leeway {
    let needed_us = profile(recording, members).wait_needed().as_micros();
    let may_pass_late = recording.cluster.is_disturbed()
        || recording.max_wait_us.is_some_and(|us| u128::from(us) < needed_us);
    let when_late = if may_pass_late { rule.leeway().when_late } else { WhenLate::Deny };
    Leeway { when_late, ..rule.leeway() }
}

/// Half a burst and one unit for each of the `late` members that the others can skip. They skip
/// only a minority, and never for an exact limit.
fn skipping_price(recording: &Recording, rule: TestedRule<'_>, late: usize) -> u64 {
    let burst = capacity(rule.quota());
    let skipped = late.min(recording.cluster.members.len().saturating_sub(1) / 2);
    let price = if burst == 0 || rule.has_one_counter() { 0 } else { burst / 2 + 1 };
    price.saturating_mul(skipped as u64)
}

/// The overshoot that short stalls can cause. Each member skips only a minority at a time, but
/// every one of them may be skipped by another.
pub(super) fn stalled_overshoot(recording: &Recording, rule: TestedRule<'_>) -> u64 {
    let members = recording.cluster.members.len() as u64;
    let skipping = skipping_price(recording, rule, 1).saturating_mul(members);
    default_overshoot(recording, rule).unwrap_or(0).saturating_add(skipping)
}

fn profile(recording: &Recording, members: usize) -> ClusterProfile {
    let cluster = &recording.cluster;
    let sync_interval_ns = cluster.sync_interval_ms.saturating_mul(NS_PER_MS);
    ClusterProfile { members, sync_interval_ns, round_trip_us: cluster.round_trip_us }
}

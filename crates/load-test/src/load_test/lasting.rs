//! Measures the overshoot that lasts: usage that a node still ignores when it must know of it.
//!
//! Sound members may admit as much at once as unconnected nodes do. But they then count all of it.
//! After five of them have each admitted 100 of `100/min`, each tells the key to wait four minutes.
//! A node that names a wait of one second has lost or forgiven 400 units.

use lab::worst_window::DecisionInterval;
use limiter::Reason;

use super::limits::TestedRule;
use super::recording::{Answer, Recording};
use super::stalls::StalledTimes;
use crate::clock::NS_PER_MS;
use crate::exact::{ExactQuota, capacity};
use crate::local::SLOW_STOP_NS;

/// Usage may wait for the acknowledgement of the bucket's previous batch, and then for its own round.
const SYNC_ROUNDS: u64 = 2;
/// The machines may delay it by this much more.
pub(super) const SETTLE_MARGIN_NS: u64 = 200 * NS_PER_MS;

/// An answer which says that a bucket has `units`, now or after a wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer {
    decision: DecisionInterval,
    wait_ns: u64,
}

impl Offer {
    /// What `answer` says about the bucket of `rule`, if anything.
    pub(super) fn of_answer(
        rule: TestedRule<'_>,
        decision: DecisionInterval,
        answer: &Answer,
    ) -> Option<Self> {
        // A node that is missing members cannot know their usage.
        if answer.is_split || !(1..=capacity(rule.quota())).contains(&decision.units) {
            return None;
        }
        if answer.admits(rule) {
            return Some(Self { decision, wait_ns: 0 });
        }
        let awaits_refill = answer.blames(rule) == Some(Reason::Limit.as_str());
        let wait_ns = answer.retry_after_ns.filter(|_| awaits_refill && rule.repays_debt())?;
        Some(Self { decision, wait_ns })
    }
}

/// Measures one rule, key by key.
pub(super) struct LastingJudge<'r> {
    quota: ExactQuota<'r>,
    /// Every member knows of an admission after this time.
    settle_ns: u64,
}

impl<'r> LastingJudge<'r> {
    /// Returns `None` unless the members enforce `rule` by telling each other what they have spent.
    pub(super) fn new(rule: TestedRule<'r>, recording: &Recording) -> Option<Self> {
        let cluster = &recording.cluster;
        let spends = capacity(rule.quota()) > 0 && !rule.rule.has_slots();
        if !spends || rule.limit.is_shadow() || rule.has_one_counter() || cluster.members.len() < 2
        {
            return None;
        }
        let interval_ns = cluster.sync_interval_ms.saturating_mul(NS_PER_MS);
        let round_trip_ns = cluster.round_trip_us.unwrap_or_default().saturating_mul(1_000);
        let stopped_ns = if cluster.is_disturbed() { SLOW_STOP_NS } else { 0 };
        let round_ns = interval_ns.saturating_add(round_trip_ns).saturating_add(stopped_ns);
        Some(Self {
            quota: ExactQuota::new(rule.quota(), recording.unix_ns),
            settle_ns: round_ns.saturating_mul(SYNC_ROUNDS).saturating_add(SETTLE_MARGIN_NS),
        })
    }

    /// The most whole units that one of `offers` lacks in an exact limiter which has only the settled
    /// part of `admitted`. Both are in the order of sending.
    ///
    /// Every doubt favours the node: usage counts from its sending, and an offer from its receipt.
    pub(super) fn overshoot(
        &self,
        admitted: &[DecisionInterval],
        offers: impl Iterator<Item = Offer>,
        excused: &StalledTimes,
    ) -> f64 {
        // A wait that is too short is no overshoot, unless the key has got too much.
        let overshoot = self.quota.overshoot(admitted);
        if overshoot <= 0.0 {
            return 0.0;
        }
        let mut exact = self.quota.model().expect("the rule spends units");
        // A stall can split the cluster, which may lose the debt of that time for good.
        let mut admitted =
            admitted.iter().filter(|it| !excused.touch(it.from_ns, it.to_ns)).peekable();
        let mut most = 0;
        for Offer { decision, wait_ns } in offers {
            let settled_ns = decision.from_ns.saturating_sub(self.settle_ns);
            while let Some(usage) = admitted.next_if(|it| it.to_ns < settled_ns) {
                exact.charge(usage.from_ns, usage.units);
            }
            if !excused.touch(settled_ns, decision.to_ns) {
                // The model cannot go back in time for the usage that settles later.
                let level = exact.clone().level_at(decision.to_ns.saturating_add(wait_ns));
                most = most.max(exact.ticks(decision.units) - level);
            }
        }
        overshoot.min(most as f64 / exact.per_unit() as f64).round()
    }
}

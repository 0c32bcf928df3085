//! The replication state of a hot bucket: local usage that peers lack, and the nodes' demand.
//!
//! Usage and demand take the same path. A check adds to `unpublished` and `attempted`. Publishing
//! moves them to `in_flight` and `demand_in_flight`. The acknowledgement clears the usage, and
//! moves the demand to `own_demand`, where it earns a share.

use smallvec::SmallVec;

use super::correction::LowerPeer;
use super::demand::{Fading, IDLE, ONE, STEPS_PER_SECOND, step_at};
use super::earmark::Earmarks;
use super::parameters::Parameters;
use super::tally::Tally;
use crate::algorithm::{Counter, later};
use crate::model::When;

/// A node retests its usage before it acknowledges a claim of this percentage of all demand.
const CLAIM_PERCENT: u64 = 3;
/// It also does so once smaller claims add up to this fraction of all demand. The proof of the
/// ceiling needs that bound on the claims that cause no retest.
pub(super) const CLAIMS_PART: u64 = 16;
/// A bucket remembers a denial for this many steps: two seconds, like the units kept for a client.
const DENIAL_STEPS: u8 = 128;
const _: () = assert!(DENIAL_STEPS as u64 == 2 * STEPS_PER_SECOND);
/// The most distinct times of unpublished usage: twice as many as can still count.
const TIMES_MAX: usize = 2_048;

/// Usage is in units, and demand is in the fixed point of [`super::demand`].
#[derive(Clone, Debug)]
pub(crate) struct HotState {
    /// Local usage that no delta has yet. It is negative only after a refund.
    pub(crate) unpublished: i64,
    /// Local usage in deltas that some reachable peer has not acknowledged.
    pub(crate) in_flight: i64,
    /// The units that this bucket has admitted or denied since the last delta.
    attempted: u64,
    pub(crate) demand_in_flight: u32,
    /// Local demand that every reachable peer has acknowledged.
    pub(crate) own_demand: u32,
    pub(crate) peer_demand: u32,
    /// The part of `peer_demand` that arrived while local usage was unpublished.
    recent_claims: u32,
    /// The step up to which demand has faded.
    faded_at: u32,
    /// Published deltas that some reachable peer has not acknowledged.
    pub(crate) open_deltas: u16,
    /// The steps for which the last denial, here or at a peer, is still recent.
    denial_steps: u8,
    pub(super) flags: HotFlags,
    rare: Option<Box<RareState>>,
}

/// Three `bool`s would make every hot state a word longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HotFlags(u8);

impl HotFlags {
    const NONE: Self = Self(0);
    /// The next sync round visits the bucket.
    pub(super) const IN_ROUND: Self = Self(1);
    /// The next early flush visits the bucket.
    pub(super) const IN_EARLY: Self = Self(2);
    /// Some of the attempted units were not admitted.
    const HAS_UNMET_DEMAND: Self = Self(4);
    /// The unpublished units are those of a [held](super::held) tally, and have yet to be set apart.
    const WAS_HELD: Self = Self(8);

    fn contains(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    /// Sets or clears `flag`, and returns whether it was set.
    #[inline]
    pub(super) fn replace(&mut self, flag: Self, is_set: bool) -> bool {
        let was_set = self.contains(flag);
        self.0 = if is_set { self.0 | flag.0 } else { self.0 & !flag.0 };
        was_set
    }
}

/// State that most hot token buckets never need.
#[derive(Clone, Debug, Default)]
struct RareState {
    /// For windows and logs: `unpublished` by time, oldest first.
    times: SmallVec<[(When, i64); 1]>,
    /// Refunds in flight. Peers may spend them already, so they do not free this node's share.
    returned: i64,
    earmarks: Option<Box<Earmarks>>,
    lower_peer: Option<LowerPeer>,
    /// An early flush waits for the open deltas to be acknowledged.
    is_flush_postponed: bool,
}

impl RareState {
    fn is_empty(&self) -> bool {
        self.times.is_empty()
            && self.returned == 0
            && self.earmarks.is_none()
            && self.lower_peer.is_none()
            && !self.is_flush_postponed
    }
}

impl HotState {
    pub(super) fn new(now_ns: u64) -> Self {
        Self {
            unpublished: 0,
            in_flight: 0,
            attempted: 0,
            demand_in_flight: 0,
            own_demand: 0,
            peer_demand: 0,
            recent_claims: 0,
            faded_at: step_at(now_ns),
            open_deltas: 0,
            denial_steps: 0,
            flags: HotFlags::NONE,
            rare: None,
        }
    }

    /// The state that `tally` stands for. The caller must list a bucket with unpublished usage for
    /// the next sync round.
    pub(crate) fn from_tally(tally: &Tally, now_ns: u64) -> Self {
        let mut hot = Self {
            unpublished: tally.unpublished.into(),
            attempted: tally.unpublished.into(),
            in_flight: tally.in_flight.into(),
            open_deltas: (tally.in_flight > 0).into(),
            ..Self::new(now_ns)
        };
        if tally.unpublished > 0 {
            hot.flags = HotFlags::IN_ROUND;
            if let when @ When::Window { .. } = tally.stamp.when() {
                hot.rare.get_or_insert_default().times.push((when, hot.unpublished));
            }
        }
        hot
    }

    /// The usage of the open delta, if this state has nothing else.
    #[inline]
    pub(super) fn only_in_flight(&self) -> Option<u32> {
        let has_only_that = (self.own_demand, self.peer_demand, self.demand_in_flight) == (0, 0, 0)
            && (self.unpublished, self.attempted, self.denial_steps) == (0, 0, 0)
            && self.open_deltas == 1
            && self.flags == HotFlags::NONE
            && self.rare.as_deref().is_none_or(RareState::is_empty);
        u32::try_from(self.in_flight).ok().filter(|units| *units > 0 && has_only_that)
    }

    /// Marks the state of a tally that was opened in a partition.
    pub(crate) fn mark_held(&mut self) {
        self.flags.replace(HotFlags::WAS_HELD, true);
    }

    /// Returns whether it was so marked, and removes the mark.
    #[inline(always)]
    pub(super) fn take_held(&mut self) -> bool {
        self.flags.contains(HotFlags::WAS_HELD) && self.flags.replace(HotFlags::WAS_HELD, false)
    }

    /// Fades demand and expires earmarks up to `now_ns`. Call this before reading either.
    #[inline]
    pub(crate) fn fade(&mut self, now_ns: u64) {
        if let Some(rare) = &mut self.rare {
            rare.earmarks.iter_mut().for_each(|it| it.expire(now_ns));
            rare.lower_peer.take_if(|it| it.is_silent(now_ns));
        }
        let step = step_at(now_ns);
        let passed = step.wrapping_sub(self.faded_at);
        // An older reading of the clock counts as no time.
        if passed == 0 || passed > u32::MAX / 2 {
            return;
        }
        self.faded_at = step;
        self.denial_steps =
            self.denial_steps.saturating_sub(u8::try_from(passed).unwrap_or(u8::MAX));
        let fading = Fading::of(passed);
        self.demand_in_flight = fading.apply(self.demand_in_flight);
        self.own_demand = fading.apply(self.own_demand);
        self.peer_demand = fading.apply(self.peer_demand);
    }

    /// Records demand for `units`. If it `is_unmet`, the next claim may exceed the usage.
    #[inline]
    pub(crate) fn attempt(&mut self, units: u64, is_unmet: bool) {
        self.attempted = self.attempted.saturating_add(units);
        if is_unmet {
            self.flags.replace(HotFlags::HAS_UNMET_DEMAND, true);
        }
    }

    /// The units that the next delta may claim. Peers take a claim above the usage for a denial, so
    /// units that were returned do not count.
    #[inline]
    pub(super) fn claimable(&self) -> u64 {
        match self.flags.contains(HotFlags::HAS_UNMET_DEMAND) {
            true => self.attempted,
            false => self.attempted.min(self.unpublished.max(0).unsigned_abs()),
        }
    }

    pub(super) fn clear_attempts(&mut self) {
        self.attempted = 0;
        self.flags.replace(HotFlags::HAS_UNMET_DEMAND, false);
    }

    /// Records that this node or a peer has denied a check, if the bucket remembers that.
    pub(super) fn record_denial(&mut self) {
        self.denial_steps = DENIAL_STEPS;
    }

    pub(super) fn forget_denial(&mut self) {
        self.denial_steps = 0;
    }

    pub(super) fn has_recent_denial(&self) -> bool {
        self.denial_steps > 0
    }

    /// Records local usage, or a refund if `units` is negative.
    #[inline]
    pub(super) fn spend(&mut self, counter: Option<&Counter>, when: When, units: i64) {
        self.unpublished = self.unpublished.saturating_add(units);
        if let Some(counter) = counter {
            self.record_time(counter, when, units);
        }
    }

    fn record_time(&mut self, counter: &Counter, when: When, units: i64) {
        let times = &mut self.rare.get_or_insert_default().times;
        // Usage belongs at the end, but a refund may be older.
        let place = times.iter().rposition(|(other, _)| *other <= when).map_or(0, |at| at + 1);
        // A refund must not precede its usage, which may be dated later once it shares a delta.
        let merges = |(other, had): &(When, i64)| {
            let is_its_usage = units < 0 && *other > when;
            *other == when
                || counter.shares_delta(*other, when) && ((*had < 0) == (units < 0) || is_its_usage)
        };
        let near = [Some(place), place.checked_sub(1), place.checked_sub(2).filter(|_| units > 0)];
        match near.into_iter().flatten().find(|at| times.get(*at).is_some_and(merges)) {
            Some(at) => times[at] = (later(times[at].0, when), times[at].1.saturating_add(units)),
            None => times.insert(place, (when, units)),
        }
        if times.len() > TIMES_MAX {
            // The oldest usage then counts as slightly younger.
            let (_, oldest) = times.remove(0);
            times[0].1 = times[0].1.saturating_add(oldest);
        }
    }

    /// Publishes the usage of all times but the last, and discards that of the first `expired`.
    pub(super) fn publish_older(&mut self, expired: usize) -> Vec<(When, i64)> {
        let Some(rare) = &mut self.rare else { return Vec::new() };
        let count = rare.times.len().saturating_sub(1).max(expired);
        let mut older: Vec<_> = rare.times.drain(..count).collect();
        for (_, units) in &older {
            self.unpublished = self.unpublished.saturating_sub(*units);
        }
        older.drain(..expired);
        older.retain(|(_, units)| *units != 0);
        for (_, units) in &older {
            self.open(*units);
        }
        older
    }

    /// Publishes the remaining usage with a claim of `demand`, and returns the units.
    pub(super) fn publish(&mut self, demand: u32) -> i64 {
        let spent = std::mem::take(&mut self.unpublished);
        // A whole cluster publishes a level in place, where nothing else would remove the mark.
        self.flags.replace(HotFlags::WAS_HELD, false);
        if let Some(rare) = &mut self.rare {
            rare.times = SmallVec::new();
        }
        self.open(spent);
        self.demand_in_flight = self.demand_in_flight.saturating_add(demand);
        self.recent_claims = 0;
        self.clear_attempts();
        spent
    }

    /// Removes the unpublished returns, and lists them with their times, oldest first.
    pub(super) fn take_returns(&mut self) -> Vec<(When, i64)> {
        let Some(rare) = self.rare.as_mut().filter(|it| !it.times.is_empty()) else {
            let units = self.unpublished.min(0);
            self.unpublished -= units;
            return if units < 0 { vec![(When::Untimed, units)] } else { Vec::new() };
        };
        // A log may date a unit and its return differently. Neither concerns a peer if it lacks the unit.
        let is_logged = |(when, units): &(When, i64)| matches!(when, When::At { .. }) && *units > 0;
        let mut unsent: i64 = rare.times.iter().filter(|it| is_logged(it)).map(|it| it.1).sum();
        let mut returns: Vec<_> = rare.times.iter().copied().filter(|it| it.1 < 0).collect();
        for (_, units) in returns.iter_mut().rev() {
            let cancelled = unsent.min(units.saturating_neg());
            *units += cancelled;
            unsent -= cancelled;
        }
        if unsent > 0 {
            return Vec::new();
        }
        rare.times.retain(|it| it.1 > 0 && !is_logged(it));
        self.unpublished = rare.times.iter().map(|it| it.1).fold(0, i64::saturating_add);
        returns.retain(|(_, units)| *units < 0);
        returns
    }

    fn open(&mut self, spent: i64) {
        self.in_flight = self.in_flight.saturating_add(spent);
        self.open_deltas = self.open_deltas.saturating_add(1);
        if spent < 0 {
            self.rare.get_or_insert_default().returned = self.returned().saturating_sub(spent);
        }
    }

    /// Handles the acknowledgement of the oldest open delta, which had `spent` and `demand`.
    pub(super) fn acknowledge(&mut self, spent: i64, demand: u32) {
        self.in_flight = self.in_flight.saturating_sub(spent);
        self.open_deltas = self.open_deltas.saturating_sub(1);
        if spent < 0 {
            self.rare.get_or_insert_default().returned = self.returned().saturating_add(spent);
        }
        // The sums may be off, because a delta can outlive its bucket: two reloads remove the rule and
        // bring it back. That error must not stay in the new bucket's share.
        if self.open_deltas == 0 {
            self.in_flight = 0;
            self.rare.iter_mut().for_each(|rare| rare.returned = 0);
        }
        if let Some(earmarks) = self.earmarks_mut() {
            earmarks.acknowledged();
        }
        let known = match self.open_deltas {
            0 => self.demand_in_flight,
            _ => self.demand_in_flight.min(demand),
        };
        self.demand_in_flight -= known;
        self.own_demand = self.own_demand.saturating_add(known);
    }

    /// Adds a peer's `claim` of demand, up to `total_max`. Returns whether this node has unpublished
    /// usage, and the claims are so large that it must retest its share.
    pub(super) fn receive_demand(&mut self, claim: u32, total_max: u32) -> bool {
        self.peer_demand = self.peer_demand.saturating_add(claim).min(total_max);
        if self.unpublished <= 0 {
            self.recent_claims = 0;
            return false;
        }
        self.recent_claims = self.recent_claims.saturating_add(claim);
        let all = u64::from(self.own_demand) + u64::from(self.peer_demand) + ONE;
        let is_large = u64::from(claim) * 100 >= CLAIM_PERCENT * all;
        is_large || u64::from(self.recent_claims) * CLAIMS_PART >= all
    }

    /// Records whether the level of `peer` is lower. Returns whether it has been so for long.
    pub(super) fn receive_level(&mut self, peer: u8, is_lower: bool, now_ns: u64) -> bool {
        if !is_lower && self.rare.is_none() {
            return false;
        }
        let lower = &mut self.rare.get_or_insert_default().lower_peer;
        *lower = LowerPeer::after(*lower, peer, is_lower, now_ns);
        lower.is_some_and(|lower| lower.lasts(peer, now_ns))
    }

    /// Whether the bucket has requested an early flush that has not happened yet.
    pub(super) fn wants_early_flush(&self) -> bool {
        self.flags.contains(HotFlags::IN_EARLY)
            || self.rare.as_ref().is_some_and(|rare| rare.is_flush_postponed)
    }

    pub(super) fn postpone_flush(&mut self) {
        self.rare.get_or_insert_default().is_flush_postponed = true;
    }

    pub(super) fn take_postponed_flush(&mut self) -> bool {
        let Some(rare) = &mut self.rare else { return false };
        let was_postponed = std::mem::take(&mut rare.is_flush_postponed);
        // The box counts against the memory cap, where it displaces four token buckets.
        self.rare.take_if(|it| it.is_empty());
        was_postponed
    }

    /// Converts the demand, whose scale depends on the rate.
    pub(super) fn convert(&mut self, from: &Parameters, to: &Parameters) {
        let convert = |demand| to.scale.convert(demand, from.scale.shift);
        self.demand_in_flight = convert(self.demand_in_flight).min(to.scale.fair(1));
        self.own_demand = convert(self.own_demand).min(to.scale.fair(1));
        self.peer_demand = convert(self.peer_demand);
    }

    /// The local usage that a peer may know neither as usage nor as an earmark. The share bounds
    /// this value.
    #[inline]
    pub(super) fn unseen(&self) -> i64 {
        let unacknowledged = self.unacknowledged();
        let Some(rare) = &self.rare else { return unacknowledged };
        let earmarked = self.earmarks().map_or(0, Earmarks::spent);
        unacknowledged.saturating_add(rare.returned).saturating_sub_unsigned(earmarked)
    }

    /// The local usage that some reachable peer has not acknowledged.
    pub(super) fn unacknowledged(&self) -> i64 {
        self.unpublished.saturating_add(self.in_flight)
    }

    pub(crate) fn unpublished_times(&self) -> &[(When, i64)] {
        self.rare.as_ref().map_or(&[], |rare| &rare.times)
    }

    pub(super) fn returned(&self) -> i64 {
        self.rare.as_ref().map_or(0, |rare| rare.returned)
    }

    pub(crate) fn earmarks(&self) -> Option<&Earmarks> {
        self.rare.as_ref()?.earmarks.as_deref()
    }

    pub(crate) fn earmarks_mut(&mut self) -> Option<&mut Earmarks> {
        self.rare.as_mut()?.earmarks.as_deref_mut()
    }

    pub(super) fn earmarks_or_default(&mut self) -> &mut Earmarks {
        self.rare.get_or_insert_default().earmarks.get_or_insert_default()
    }

    /// Frees earmarks that have ended. One deferred check would otherwise keep all buckets of a busy
    /// key from becoming tallies again.
    #[inline]
    pub(super) fn drop_blank_earmarks(&mut self) {
        self.rare.take_if(|it| it.earmarks.take_if(|it| it.is_blank()).is_some() && it.is_empty());
    }

    /// The units that this node has earmarked.
    pub(crate) fn earmarked(&self) -> u64 {
        self.earmarks().map_or(0, Earmarks::own_units)
    }

    /// Whether the next delta must announce an earmark or an objection.
    pub(super) fn needs_publishing(&self) -> bool {
        self.earmarks().is_some_and(Earmarks::needs_publishing)
    }

    /// Whether the bucket can cool, which drops this state.
    pub(crate) fn is_idle(&self) -> bool {
        self.unpublished == 0
            && self.in_flight == 0
            && self.earmarks().is_none_or(Earmarks::is_empty)
            && self.rare.as_ref().is_none_or(|rare| rare.lower_peer.is_none())
            && self.attempted == 0
            && self.demand_in_flight == 0
            && self.open_deltas == 0
            && self.flags == HotFlags::NONE
            && self.own_demand.saturating_add(self.peer_demand) < IDLE
    }

    /// Whether cooling would forget nothing at all.
    #[inline]
    pub(super) fn is_blank(&self) -> bool {
        (self.own_demand, self.peer_demand, self.denial_steps) == (0, 0, 0)
            && self.rare.is_none()
            && self.is_idle()
    }

    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        let Some(rare) = &self.rare else { return 0 };
        let times = if rare.times.spilled() { rare.times.capacity() } else { 0 };
        size_of::<RareState>()
            + times * size_of::<(When, i64)>()
            + self.earmarks().map_or(0, Earmarks::bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bucket whose total demand is `all` units.
    fn with_demand(all: u32) -> HotState {
        let mut hot = HotState::new(0);
        hot.peer_demand = (all - 1) * 256;
        hot
    }

    #[test]
    fn a_claim_of_three_percent_forces_a_flush() {
        let mut hot = with_demand(1_000);
        assert!(!hot.receive_demand(40 * 256, u32::MAX), "nothing was spent");
        hot.unpublished = 1;
        assert!(!hot.receive_demand(30 * 256, u32::MAX));
        assert!(hot.receive_demand(34 * 256, u32::MAX));
    }

    #[test]
    fn smaller_claims_force_a_flush_once_they_sum_to_a_sixteenth() {
        let mut hot = with_demand(1_000);
        hot.unpublished = 1;
        let waits: Vec<bool> = (0..7).map(|_| hot.receive_demand(10 * 256, u32::MAX)).collect();
        assert_eq!(waits, [false, false, false, false, false, false, true]);
        // From the next batch on they are counted from zero.
        assert_eq!((hot.publish(256), hot.unpublished, hot.demand_in_flight), (1, 0, 256));
        hot.unpublished = 1;
        assert!(!hot.receive_demand(10 * 256, u32::MAX));
    }

    #[test]
    fn a_refund_frees_the_share_only_until_it_is_published() {
        let mut hot = with_demand(1_000);
        hot.unpublished = -4;
        assert_eq!(hot.unseen(), -4);
        assert_eq!(hot.publish(0), -4);
        assert_eq!((hot.in_flight, hot.unseen()), (-4, 0));
        hot.unpublished = 3;
        assert_eq!((hot.publish(0), hot.unseen()), (3, 3));
        hot.acknowledge(-4, 0);
        assert_eq!((hot.in_flight, hot.unseen()), (3, 3));
        hot.acknowledge(3, 0);
        assert_eq!((hot.in_flight, hot.unseen(), hot.open_deltas), (0, 0, 0));
    }

    #[test]
    fn a_postponed_flush_leaves_no_memory_behind() {
        let mut hot = HotState::new(0);
        hot.postpone_flush();
        assert!(hot.take_postponed_flush());
        assert_eq!(hot.heap_bytes(), 0);
    }

    #[test]
    fn claims_before_any_usage_force_no_flush() {
        let mut hot = with_demand(1_000);
        assert!((0..100).all(|_| !hot.receive_demand(10 * 256, u32::MAX)));
        hot.unpublished = 1;
        assert!(!hot.receive_demand(10 * 256, u32::MAX));
    }
}

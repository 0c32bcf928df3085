//! Hands out single units by rank, where the shares are too small to cover one.

use super::{Share, is_small, whole_units};
use crate::algorithm::Now;
use crate::bucket::parameters::Parameters;
use crate::model::View;

/// In an overloaded level, the ranks leave one in this many units alone. Single units stay in
/// flight until the next sync round there, and this cushion absorbs those that their peers spend
/// again.
pub(super) const CUSHION_PART: u64 = 4;
/// Ranks that [rotate](Share::rotates) move by one place in this time. It is much longer than the
/// usual offsets of wall clocks, and not a whole second, so that a periodic job meets every order.
const ROTATION_NS: u64 = 1 << 30;
/// Below this burst, a single unit that is spent twice is an overshoot of more than 10 %.
const LARGE_BURST_MIN: u64 = 10;

impl Share {
    /// With fewer units than nodes, those that rank first for the bucket get one each.
    #[inline]
    pub(super) fn gets_a_unit(
        &self,
        parameters: &Parameters,
        view: &View,
        hash: u64,
        now: Now,
    ) -> bool {
        let has_cushion = parameters.level().is_some() && self.is_drained(parameters);
        let units = whole_units(parameters, self.divided());
        let ranks = units - if has_cushion { units / CUSHION_PART } else { 0 };
        let rank = || match self.rotates(parameters) {
            true => (view.rank(hash) + now.unix_ns / ROTATION_NS) % self.reach as u64,
            false => view.rank(hash),
        };
        ranks >= self.reach as u64 || (ranks > 0 && rank() < ranks)
    }

    /// Whether the ranks rotate, so that every node gets its part of a scarce refill. That must not
    /// depend on the level, or a rising level could take a node's unit away.
    fn rotates(&self, parameters: &Parameters) -> bool {
        // Nodes that disagree about the order spend a unit twice. A level repays that, but a small
        // limit cannot afford it, unless its overdraft has that price already.
        let is_large = parameters.capacity() >= LARGE_BURST_MIN && !self.has_only_ranks(parameters);
        let is_affordable =
            parameters.level().is_some() && (is_large || parameters.leeway.overdraft > 0);
        self.has_recent_denial && is_affordable && self.can_overload(parameters)
    }

    /// Whether rotating ranks hand out most of the refill. That is fair only between equal levels,
    /// because each unit more is worth one rank.
    pub(in crate::bucket) fn needs_equal_levels(&self, parameters: &Parameters) -> bool {
        self.is_whole() && self.rotates(parameters) && self.refills_slowly(parameters)
    }

    /// Whether a sync interval refills less than one unit for each member.
    fn refills_slowly(&self, parameters: &Parameters) -> bool {
        parameters.flow(self.sync_interval_ns) < parameters.ticks(self.size as u64)
    }

    /// Whether demand earns no share in this bucket.
    pub(super) fn has_only_ranks(&self, parameters: &Parameters) -> bool {
        is_small(parameters.capacity(), self.reach)
    }

    /// Whether even one unit needs an earmark, because an acknowledgement may not earn it.
    pub(super) fn is_scarce(&self, parameters: &Parameters) -> bool {
        // A level that refills a unit per node in one interval is not worth the messages.
        let is_slow = parameters.level().is_none() || self.refills_slowly(parameters);
        let is_low = !self.has_free(parameters.ticks(self.reach as u64));
        self.reach > 1 && (self.has_only_ranks(parameters) || (is_low && is_slow))
    }
}

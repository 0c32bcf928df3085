//! Lowers the level of a bucket towards that of a peer, if that stays lower.

use super::events::SyncEvent;
use super::hot::HotState;
use super::parameters::Parameters;
use super::replicated::ReplicatedBucket;
use super::ticks::divide;
use crate::model::When;

/// Usage in flight makes levels differ for a moment. A difference counts once it lasts this long.
const LASTS_NS: u64 = 2_000_000_000;
/// Levels count as equal within this fraction of the capacity, plus two units.
const CORRECTION_BAND_DIVISOR: u64 = 100;
/// A correction removes this fraction of the difference beyond the band.
const CORRECTION_STEP_DIVISOR: i128 = 20;
/// One correction is at most this fraction of the capacity.
const CORRECTION_MAX_DIVISOR: i128 = 200;
/// Where the ranks need equal levels, the band is only this fraction of a unit.
const FINE_BAND_DIVISOR: i128 = 4;

impl ReplicatedBucket<'_> {
    /// Lowers a level slightly towards `theirs`, if that has been lower for long. The peer's clock
    /// may be slower. Raising a level would discard usage that only this node knows.
    pub(super) fn correct_level(&mut self, peer: u8, theirs: i128) {
        let unacknowledged = self.usage.hot.as_ref().map_or(0, HotState::unacknowledged);
        let known = self.level() + self.parameters.signed_ticks(unacknowledged);
        let excess = level_excess(self.parameters, known, theirs);
        let full = self.parameters.full();
        let fine_step = self.fine_step(theirs);
        // Only a hot bucket can remember how long the difference lasts.
        let (is_lower, now_ns) = (excess > 0 || fine_step > 0, self.now.ns);
        let hot = if is_lower { self.heat() } else { self.usage.hot.as_mut() };
        if hot.is_some_and(|hot| hot.receive_level(peer, is_lower, now_ns)) {
            let correction = (excess / CORRECTION_STEP_DIVISOR).min(full / CORRECTION_MAX_DIVISOR);
            let correction = correction.max(fine_step);
            if correction > 0 {
                self.lower(correction, When::Untimed);
                self.count(SyncEvent::LevelCorrection);
            }
        }
    }

    /// The step towards `theirs` that the ranks need, at most one unit. Levels differ even with
    /// exact clocks, because a full bucket starts to refill only when usage reaches its node.
    fn fine_step(&self, theirs: i128) -> i128 {
        let parameters = self.parameters;
        // Most buckets have no denial, and need not compute their share.
        let has_denial = self.usage.hot.as_ref().is_some_and(HotState::has_recent_denial);
        if !has_denial || !self.share_in_group().needs_equal_levels(parameters) {
            return 0;
        }
        // The peer may have all published usage, and has refilled since its report. Nodes that
        // overestimated their lead would lower each other for ever.
        let refilled = parameters.flow(self.conditions().round_trip().smoothed_ns / 2);
        let lead = self.level() + self.unpublished_ticks() - theirs - refilled;
        let unit = parameters.ticks(1);
        if lead > unit / FINE_BAND_DIVISOR { lead.min(unit) } else { 0 }
    }
}

/// The ticks by which this node's level exceeds `theirs`, beyond the band in which levels count as
/// equal. `known` is the level without the usage that the peer may lack.
#[inline]
pub(crate) fn level_excess(parameters: &Parameters, known: i128, theirs: i128) -> i128 {
    known - theirs - parameters.ticks(2) - divide(parameters.full(), CORRECTION_BAND_DIVISOR)
}

/// A peer whose level is below the local one.
#[derive(Clone, Copy, Debug)]
pub(super) struct LowerPeer {
    peer: u8,
    since_ns: u64,
    /// When the peer last reported a lower level.
    seen_ns: u64,
}

impl LowerPeer {
    /// Updates `known` after `peer` has reported its level.
    pub(super) fn after(
        known: Option<Self>,
        peer: u8,
        is_lower: bool,
        now_ns: u64,
    ) -> Option<Self> {
        match known {
            Some(lower) if lower.peer != peer => Some(lower),
            Some(lower) => is_lower.then_some(Self { seen_ns: now_ns, ..lower }),
            None => is_lower.then_some(Self { peer, since_ns: now_ns, seen_ns: now_ns }),
        }
    }

    /// Whether to forget the peer, so that another can be tracked.
    pub(super) fn is_silent(self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.seen_ns) >= LASTS_NS
    }

    pub(super) fn lasts(self, peer: u8, now_ns: u64) -> bool {
        self.peer == peer && now_ns.saturating_sub(self.since_ns) >= LASTS_NS
    }
}

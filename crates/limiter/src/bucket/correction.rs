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

impl ReplicatedBucket<'_> {
    /// Lowers a level slightly towards `theirs`, if that has been lower for long. The peer's clock
    /// may be slower. Raising a level would discard usage that only this node knows.
    pub(super) fn correct_level(&mut self, peer: u8, theirs: i128) {
        let unacknowledged = self.usage.hot.as_ref().map_or(0, HotState::unacknowledged);
        let known = self.level() + self.parameters.signed_ticks(unacknowledged);
        let excess = level_excess(self.parameters, known, theirs);
        let full = self.parameters.full();
        // Only a hot bucket can remember how long the difference lasts.
        let (is_lower, now_ns) = (excess > 0, self.now.ns);
        let hot = if is_lower { self.heat() } else { self.usage.hot.as_mut() };
        if hot.is_some_and(|hot| hot.receive_level(peer, is_lower, now_ns)) {
            let correction = (excess / CORRECTION_STEP_DIVISOR).min(full / CORRECTION_MAX_DIVISOR);
            if correction > 0 {
                self.lower(correction, When::Untimed);
                self.count(SyncEvent::LevelCorrection);
            }
        }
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

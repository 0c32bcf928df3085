//! Detects a peer whose level of a bucket stays lower than the local one.

/// Usage in flight makes levels differ for a moment. A difference counts once it lasts this long.
const LASTS_NS: u64 = 2_000_000_000;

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

//! Decides when a denial starts a block, and what a blocked key is told.
//!
//! A needless block locks an honest user out for long, while a missed one only leaves the limit to
//! deny. So in doubt no block starts, and the key's next attempt is judged again.

use super::intent::{Intent, RuleMatch};
use crate::bucket::{BucketDenial, BucketReading};
use crate::counters::LimiterEvent;
use crate::model::{Op, Reason, Wait};
use crate::state::LimiterState;
use crate::store::LockedShard;

/// Starts a block after the whole limit has denied a request, unless that is no real excess. Returns
/// the length of the block.
pub(super) fn block_for_excess(
    state: &LimiterState,
    shard: &mut LockedShard<'_>,
    (intent, matched): (&Intent, RuleMatch<'_>),
    denial: Option<BucketDenial>,
) -> Wait {
    let RuleMatch { rule, hash: Some(hash), cost: 1.., .. } = matched else { return Wait::ZERO };
    // A cost above the capacity is denied without any usage.
    let is_spent = matches!(denial, Some((Reason::Limit, wait)) if wait != Wait::NEVER);
    if !is_spent
        || intent.op != Op::Check
        || rule.shadow
        || may_be_reserved(state, intent, hash, shard.now.ns)
        // The key's real quota may be the peer's.
        || state.sync.as_ref().is_some_and(|it| it.differs_at_peers(rule.rule_number))
    {
        return Wait::ZERO;
    }
    shard.start_block(rule, hash);
    state.sync.iter().for_each(|it| it.own_blocks.record(hash, shard.now.ns));
    let length = shard.lockout_standing(rule, hash).blocked_for;
    state.counters.add(LimiterEvent::Full, (length == Wait::ZERO).into());
    length
}

/// Whether some usage of the bucket `hash` may only be reserved. A caller that reserves here
/// probably does so at the peers too.
fn may_be_reserved(state: &LimiterState, intent: &Intent, hash: u64, now_ns: u64) -> bool {
    let reserved = &state.store.reserved;
    reserved.contains(hash)
        || state.sync.as_ref().is_some_and(|sync| {
            let known_ns = now_ns.saturating_sub(sync.lag_ns());
            reserved.ended().has_any_after(hash, known_ns)
                || (intent.is_reservation && reserved.unexplained().has_any_after(hash, known_ns))
        })
}

/// What becomes of the bucket's `denial` for a key that is `blocked_for` some time.
pub(super) fn blocked_denial(
    denial: Option<BucketDenial>,
    blocked_for: Wait,
) -> Option<BucketDenial> {
    match denial {
        _ if blocked_for == Wait::ZERO => denial,
        Some((Reason::Limit, wait)) => Some((Reason::Limit, wait.max(blocked_for))),
        _ => Some((Reason::Limit, blocked_for)),
    }
}

/// The same for the bucket's `reading`.
#[inline(always)]
pub(super) fn blocked_reading(reading: BucketReading, blocked_for: Wait) -> BucketReading {
    if blocked_for == Wait::ZERO {
        return reading;
    }
    BucketReading { remaining: 0, reset_after: reading.reset_after.max(blocked_for), ..reading }
}

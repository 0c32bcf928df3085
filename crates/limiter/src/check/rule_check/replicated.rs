//! The test of a bucket that this node shares with its peers, with the cases in which the share does
//! not have the last word.

use crate::bucket::{BucketDenial, ReplicatedBucket, Share};
use crate::check::intent::{Intent, RuleMatch};
use crate::model::{Op, Reason, UNKNOWN_WAIT, WhenIsolated};

/// Returns why `bucket` denies the `cost` that is tested for `matched`, if it does.
///
/// `when_isolated` decides first. Otherwise the bucket tests the cost against this node's `share`.
/// A request that would take nothing from that share may be excused if only the share is too small.
#[inline(always)]
pub(super) fn test(
    bucket: &ReplicatedBucket<'_>,
    share: &Share,
    matched: &RuleMatch<'_>,
    cost: u64,
    intent: &Intent,
) -> Option<BucketDenial> {
    let rule = matched.rule;
    match (bucket.peers.is_isolated(bucket.now.ns), rule.when_isolated) {
        (true, WhenIsolated::Allow) => return None,
        (true, WhenIsolated::Deny) if !share.lifts_isolation() => {
            return Some((Reason::Isolated, UNKNOWN_WAIT));
        }
        // After a restart, only the inherited view keeps the node from counting as isolated. That
        // must not make such a limit deny a key that has the units.
        (false, WhenIsolated::Allow)
            if bucket.peers.group.view.isolated
                && share.group_has(bucket.parameters.ticks(cost)) =>
        {
            return None;
        }
        _ => {}
    }
    // A limit with `count` may cover a whole site, which a small partition quota would close. So one
    // unit is enough that the whole limit has left, after this group's unreplicated usage.
    if matched.counts_afterwards() && bucket.level() >= bucket.parameters.ticks(1) {
        return None;
    }
    let denial = bucket.test(share, cost, bucket.turn(matched.place));
    let Some((Reason::Share, _)) = denial else { return denial };

    // The group has a free slot, and the check takes none, so this node needs no share of it.
    if matched.only_tests_slots() {
        return None;
    }
    // A peek or a shadow limit earmarks nothing, so it answers as if it had.
    let earmarks_nothing = intent.op == Op::Peek || rule.shadow;
    if earmarks_nothing && share.is_obtainable(bucket.parameters, cost) {
        return None;
    }
    denial
}

/// Whether `bucket` passes a check that costs nothing in the rule of `matched`.
pub(in crate::check) fn passes_free(
    bucket: &ReplicatedBucket<'_>,
    matched: &RuleMatch<'_>,
) -> bool {
    test(bucket, &bucket.share(), matched, matched.tested_cost(), &Intent::CHECK).is_none()
}

//! Drops buckets that have usage, those with the least first. [`room`](super::room) decides when.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::algorithm::{Algorithm, TokenBucket};
use crate::bucket::{Allowance, Spent};
use crate::counters::RuleEvent;
use crate::model::{BucketId, BucketOwner};
use crate::store::locked::LockedShard;
use crate::store::pools::RecordPeek;

/// After a search that finds too little, the owner skips one request per this many positions. A
/// flood of spent keys then costs about as much as without eviction.
const POSITIONS_PER_BACKOFF: usize = 128;

/// The quick search gives up after this many positions in a row without a victim.
const MISSES_MAX: usize = 64;

/// Which of an owner's buckets may go. Those with an open reservation never do, except in shadow
/// limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victims {
    /// Those of a limit that evicts, if they have used at most half of their capacity.
    Light,
    /// Those of them that have used at most one unit, and are not hot. No check uses less.
    Lightest,
    Any,
}

/// A bucket after its rank in the order of eviction. From the highest bit, a rank has:
///
/// - whether the bucket is hot, because a key in use may be about to spend more;
/// - the used part of its capacity in 2^-16, in 31 bits;
/// - a lot that breaks ties differently each time, so that no key is always the first to go.
type Candidate = (u64, BucketId);

impl LockedShard<'_> {
    /// Evicts buckets of `owner` until that `is_enough`, and returns how many.
    ///
    /// It may search the whole table, which takes about as long as growing it.
    pub(super) fn evict(
        &mut self,
        owner: BucketOwner,
        victims: Victims,
        is_enough: impl Fn(&Self) -> bool,
    ) -> u64 {
        let backoff = &mut self.accounts().backoff;
        if let Some(left @ 1..) = backoff.remove(&owner) {
            backoff.insert(owner, left - 1);
            return 0;
        }
        let mut evicted = self.evict_lightest(owner, &is_enough);
        if is_enough(self) {
            return evicted as u64;
        }
        let table = &self.shard.table;
        let positions = table.positions();
        let candidates =
            table.records().filter_map(|(id, it)| self.candidate(id, &it, owner, victims));
        let mut candidates: BinaryHeap<_> = candidates.map(Reverse).collect();
        while !is_enough(self) {
            let Some(Reverse((_, id))) = candidates.pop() else {
                let requests = positions / POSITIONS_PER_BACKOFF;
                let unpaid = requests.saturating_sub(evicted);
                self.accounts().backoff.insert(owner, unpaid);
                break;
            };
            evicted += usize::from(self.drop_unreserved(owner, id));
        }
        evicted as u64
    }

    /// The keys of most floods are used once, and lie all over the table. They need no ranking.
    fn evict_lightest(&mut self, owner: BucketOwner, is_enough: impl Fn(&Self) -> bool) -> usize {
        let (mut evicted, mut misses) = (0, 0);
        while misses < MISSES_MAX && (misses > 0 || !is_enough(self)) {
            let positions = self.shard.table.positions().max(1);
            let position = self.accounts().lots.index(positions);
            let found = self.shard.table.peek(position);
            let victim =
                found.and_then(|(id, it)| self.candidate(id, &it, owner, Victims::Lightest));
            match victim.is_some_and(|(_, id)| self.drop_unreserved(owner, id)) {
                true => (evicted, misses) = (evicted + 1, 0),
                false => misses += 1,
            }
        }
        evicted
    }

    #[inline(always)]
    fn candidate(
        &self,
        id: BucketId,
        record: &RecordPeek<'_>,
        owner: BucketOwner,
        victims: Victims,
    ) -> Option<Candidate> {
        let rule = self.plan.rule(id.rule_number).filter(|rule| rule.owner == owner)?;
        let has_operator_quota = record.own.is_some() && !rule.is_carried();
        if has_operator_quota || rule.owner_of(id.hash) != owner || record.footprint().entries == 0
        {
            return None;
        }
        let own = record.own.and_then(Allowance::parameters);
        // Only in a shadow limit can a table list a candidate.
        let of_rule = if rule.shadow { rule.parameters_of(id.hash) } else { rule.parameters() };
        let parameters = own.or(of_rule)?;
        let common = match &parameters.algorithm {
            Algorithm::Level(level) => {
                record.full_at.map_or(0, |at| TokenBucket::missing(at, level.tick(self.now.ns)))
            }
            Algorithm::Count(counter) => counter.missing(record.count.as_deref(), self.now),
        };
        let ticks = i128::from(common) + i128::from(record.unreplicated.map_or(0, |it| it.ticks));
        if victims != Victims::Any && !(rule.evicts && parameters.is_light(ticks)) {
            return None;
        }
        let has_tally =
            self.shard.peers.as_ref().is_some_and(|it| it.find_tally(id.hash).is_some());
        let is_hot = has_tally || record.hot.is_some_and(|hot| !hot.is_idle());
        if victims == Victims::Lightest && (is_hot || ticks > parameters.ticks(1)) {
            return None;
        }
        let used = u64::from(parameters.used_part(ticks).min(u32::MAX >> 1));
        let lot = id.hash.wrapping_mul(self.now.ns | 1) >> 32;
        Some((u64::from(is_hot) << 63 | used << 32 | lot, id))
    }

    /// Returns whether it has dropped the usage. A hot state stays, so that the peers still get it.
    fn drop_unreserved(&mut self, owner: BucketOwner, id: BucketId) -> bool {
        if owner != BucketOwner::Shadow && self.store.reserved.contains(id.hash) {
            return false;
        }
        self.with(id, |locked, bucket| {
            locked.report_dropped(bucket);
            let usage = &mut bucket.record.usage;
            (usage.spent, usage.unreplicated) = (Spent::Nothing, None);
            if usage.hot.is_none() {
                locked.shard.replace_own(id, &mut bucket.record, None);
            }
        });
        let rule = self.plan.rule(id.rule_number).expect("a candidate has a rule");
        rule.counters().add(RuleEvent::Evicted, 1);
        true
    }
}

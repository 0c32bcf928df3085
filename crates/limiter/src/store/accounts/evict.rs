//! Drops buckets that have usage. [`room`](super::room) decides when.
//!
//! The victims are the least used of the half that has rested longest. By usage alone, a key that
//! sends single checks would be dropped after each one, if the keys of a flood use more.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::algorithm::{Algorithm, TokenBucket};
use crate::bucket::{Allowance, Parameters, Spent};
use crate::counters::RuleEvent;
use crate::model::{BucketId, BucketOwner};
use crate::plan::Rule;
use crate::store::locked::LockedShard;
use crate::store::pools::RecordPeek;

/// After a search that finds too little, the owner skips one request per this many positions. A
/// flood of spent keys then costs about as much as without eviction.
const POSITIONS_PER_BACKOFF: usize = 128;

/// The quick search gives up after this many positions in a row without a victim.
const MISSES_MAX: usize = 64;

/// The median age of this many buckets stands for that of all.
const SAMPLE_LEN: usize = 63;

/// Which of an owner's buckets may go. Those with an open reservation never do, except in shadow
/// limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victims {
    /// Those of a limit that evicts, if they have used at most half of their capacity.
    Light,
    /// Those of them that have used at most one unit, and are not in use. No check uses less.
    Lightest,
    Any,
}

/// What one search looks for.
#[derive(Clone, Copy)]
struct VictimSearch {
    owner: BucketOwner,
    victims: Victims,
    /// A bucket below this [age](super::ages) is *in use*, and so is a hot one.
    age_min: u8,
}

/// A bucket that may be evicted. The least one goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// From the highest bit, a rank has:
    ///
    /// - whether the bucket is in use, because its key may be about to spend more;
    /// - the used part of its capacity in 2^-16, in 31 bits;
    /// - a lot that breaks ties differently each time, so that no key is always the first to go.
    rank: u64,
    id: BucketId,
}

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
        self.accounts().ages.advance();
        let mut search = VictimSearch { owner, victims, age_min: 0 };
        if victims == Victims::Light {
            search.age_min = self.median_age(search);
        }
        let mut evicted = self.evict_lightest(search, &is_enough);
        if is_enough(self) {
            return evicted as u64;
        }
        let positions = self.shard.table.positions();
        let mut candidates: BinaryHeap<_> = self.candidates(search).map(Reverse).collect();
        while !is_enough(self) {
            let Some(Reverse(Candidate { id, .. })) = candidates.pop() else {
                let requests = positions / POSITIONS_PER_BACKOFF;
                let unpaid = requests.saturating_sub(evicted);
                self.accounts().backoff.insert(owner, unpaid);
                break;
            };
            evicted += usize::from(self.drop_unreserved(owner, id));
        }
        evicted as u64
    }

    /// The table is in the order of a secret hash, so its first candidates are a fair sample.
    fn median_age(&self, search: VictimSearch) -> u8 {
        let sample = self.candidates(search).take(SAMPLE_LEN);
        let mut ages: Vec<_> = sample.map(|candidate| self.age_of(candidate.id)).collect();
        ages.sort_unstable();
        ages.get(ages.len() / 2).copied().unwrap_or_default()
    }

    fn age_of(&self, id: BucketId) -> u8 {
        self.shard.accounts.as_ref().expect("the accounts are open").ages.of(id.hash)
    }

    fn candidates(&self, search: VictimSearch) -> impl Iterator<Item = Candidate> {
        self.shard.table.records().filter_map(move |(id, it)| self.candidate(id, &it, search))
    }

    /// The keys of most floods are used once, and lie all over the table. They need no ranking.
    fn evict_lightest(&mut self, search: VictimSearch, is_enough: impl Fn(&Self) -> bool) -> usize {
        let search = VictimSearch { victims: Victims::Lightest, ..search };
        let (mut evicted, mut misses) = (0, 0);
        while misses < MISSES_MAX && (misses > 0 || !is_enough(self)) {
            let positions = self.shard.table.positions().max(1);
            let position = self.accounts().lots.index(positions);
            let found = self.shard.table.peek(position);
            let victim = found.and_then(|(id, it)| self.candidate(id, &it, search));
            match victim.is_some_and(|victim| self.drop_unreserved(search.owner, victim.id)) {
                true => (evicted, misses) = (evicted + 1, 0),
                false => misses += 1,
            }
        }
        evicted
    }

    /// Ranks the bucket `id`, if it is one of the victims that `search` looks for.
    #[inline(always)]
    fn candidate(
        &self,
        id: BucketId,
        record: &RecordPeek<'_>,
        search: VictimSearch,
    ) -> Option<Candidate> {
        let VictimSearch { owner, victims, age_min } = search;
        let rule = self.plan.rule(id.rule_number)?;
        if !makes_room_for(owner, rule, id, record) {
            return None;
        }
        let own = record.own.and_then(Allowance::parameters);
        // Only in a shadow limit can a table list a candidate.
        let of_rule = if rule.shadow { rule.parameters_of(id.hash) } else { rule.parameters() };
        let parameters = own.or(of_rule)?;
        let ticks = self.used_ticks(record, parameters);
        // An evicted key gets its units again, so a limit must opt in, and keeps its heavy keys.
        if victims != Victims::Any && !(rule.evicts && parameters.is_light(ticks)) {
            return None;
        }
        let is_in_use = self.is_hot(id, record) || self.age_of(id) < age_min;
        // Such victims go without a ranking, so none may be worth more than another candidate.
        if victims == Victims::Lightest && (is_in_use || ticks > parameters.ticks(1)) {
            return None;
        }
        let used = u64::from(parameters.used_part(ticks).min(u32::MAX >> 1));
        let lot = id.hash.wrapping_mul(self.now.ns | 1) >> 32;
        Some(Candidate { rank: u64::from(is_in_use) << 63 | used << 32 | lot, id })
    }

    /// The usage that evicting `record` would forget, common and unreplicated.
    #[inline(always)]
    fn used_ticks(&self, record: &RecordPeek<'_>, parameters: &Parameters) -> i128 {
        let common = match &parameters.algorithm {
            Algorithm::Level(level) => {
                record.full_at.map_or(0, |at| TokenBucket::missing(at, level.tick(self.now.ns)))
            }
            Algorithm::Count(counter) => counter.missing(record.count.as_deref(), self.now),
        };
        let unreplicated = record.unreplicated.map_or(0, |unreplicated| unreplicated.ticks);
        i128::from(common) + i128::from(unreplicated)
    }

    /// Whether the bucket `id` has usage or demand to replicate, in a tally or in its hot state.
    #[inline(always)]
    fn is_hot(&self, id: BucketId, record: &RecordPeek<'_>) -> bool {
        let has_tally =
            self.shard.peers.as_ref().is_some_and(|peers| peers.find_tally(id.hash).is_some());
        has_tally || record.hot.is_some_and(|hot| !hot.is_idle())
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

/// Whether evicting the bucket `id` of `rule` would free room of `owner`, and lose only usage.
#[inline(always)]
fn makes_room_for(owner: BucketOwner, rule: &Rule, id: BucketId, record: &RecordPeek<'_>) -> bool {
    if rule.owner != owner {
        return false;
    }
    // An operator's override would go with the record. Per-request parameters come again.
    let has_override = record.own.is_some() && !rule.is_carried();
    if has_override {
        return false;
    }
    // A key that the rule's table lists has another owner than its rule.
    if rule.owner_of(id.hash) != owner {
        return false;
    }
    // A record without usage, such as one that is only hot, takes no entry.
    record.footprint().entries > 0
}

//! Drops buckets that have usage. [`room`](super::room) decides when.
//!
//! The victims are the least used of the half that has rested longest. By usage alone, a key that
//! sends single checks would be dropped after each one, if the keys of a flood use more. A block
//! log has [its own order](super::blocks).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Filling;
use super::blocks::StoredStep;
use crate::algorithm::{Algorithm, Counter, Now, TokenBucket};
use crate::bucket::{Allowance, BucketEvent, Parameters, Spent};
use crate::counters::RuleEvent;
use crate::model::{BucketId, BucketOwner};
use crate::plan::{ActivePlan, Rule};
use crate::store::locked::LockedShard;
use crate::store::pools::RecordPeek;

/// After a search that finds too little, the owner skips one request per this many positions. A
/// flood beside buckets that must stay then costs about as much as without eviction.
const POSITIONS_PER_BACKOFF: usize = 128;

/// The quick search gives up after this many positions in a row without a victim.
const MISSES_MAX: usize = 64;

/// The median age of this many buckets stands for that of all.
const SAMPLE_LEN: usize = 63;

/// Which of an owner's buckets may go. Those with an open reservation never do, except in shadow
/// limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victims {
    /// Those of a limit that evicts, except for slots.
    Evictable,
    /// Those of them that have used at most half of their capacity, and are no block and on no named plan.
    Light,
    /// Those of them that have used at most one unit of several, and are not in use. No check uses less.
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
    /// Evicts buckets of `owner` until that `is_enough`.
    ///
    /// It may search the whole table, which takes about as long as growing it.
    pub(super) fn evict(
        &mut self,
        owner: BucketOwner,
        victims: Victims,
        is_enough: impl Fn(&Self) -> bool,
    ) {
        if victims == Victims::Light {
            return self.evict_light(owner, is_enough);
        }
        let backoff = &mut self.accounts().backoff;
        if let Some(left @ 1..) = backoff.remove(&owner) {
            backoff.insert(owner, left - 1);
            return;
        }
        let evicted = self.evict_blocks(owner, &is_enough).unwrap_or_else(|| {
            self.evict_least_used(VictimSearch { owner, victims, age_min: 0 }, &is_enough)
        });
        if !is_enough(self) {
            let requests = self.shard.table.positions() / POSITIONS_PER_BACKOFF;
            self.accounts().backoff.insert(owner, requests.saturating_sub(evicted));
        }
    }

    /// To find none must not keep new keys from evicting, so this search is quick and has no backoff.
    fn evict_light(&mut self, owner: BucketOwner, is_enough: impl Fn(&Self) -> bool) {
        // A block is one unit of a long log, and half of a customer's quota is much.
        let is_block_log =
            matches!(owner, BucketOwner::Limit(log) if self.plan.blocking_rule(log).is_some());
        if is_block_log || self.plan.strangers_of(owner).is_some() {
            return;
        }
        for victims in [Victims::Lightest, Victims::Light] {
            self.evict_at_random(VictimSearch { owner, victims, age_min: 0 }, &is_enough);
        }
    }

    /// Returns `None` unless `owner` is a block log.
    fn evict_blocks(
        &mut self,
        owner: BucketOwner,
        is_enough: impl Fn(&Self) -> bool,
    ) -> Option<usize> {
        let BucketOwner::Limit(log) = owner else { return None };
        let lockout = self.plan.blocking_rule(log)?.lockout()?;
        let mut evicted = 0;
        for steps in self.keys_by_block(log, lockout) {
            if is_enough(self) {
                break;
            }
            evicted += steps.into_iter().filter(|id| self.drop_unreserved(owner, *id)).count();
        }
        Some(evicted)
    }

    fn evict_least_used(
        &mut self,
        mut search: VictimSearch,
        is_enough: impl Fn(&Self) -> bool,
    ) -> usize {
        self.accounts().ages.advance();
        if search.victims == Victims::Evictable {
            search.age_min = self.median_age(search);
        }
        let lightest = VictimSearch { victims: Victims::Lightest, ..search };
        let mut evicted = self.evict_at_random(lightest, &is_enough);
        if is_enough(self) {
            return evicted;
        }
        let mut candidates: BinaryHeap<_> = self.candidates(search).map(Reverse).collect();
        while !is_enough(self)
            && let Some(Reverse(Candidate { id, .. })) = candidates.pop()
        {
            evicted += usize::from(self.drop_unreserved(search.owner, id));
        }
        evicted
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
    fn evict_at_random(
        &mut self,
        search: VictimSearch,
        is_enough: impl Fn(&Self) -> bool,
    ) -> usize {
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
        if victims != Victims::Any && !is_evictable(rule, parameters) {
            return None;
        }
        let ticks = used_ticks(record, parameters, self.now);
        let is_in_use = self.is_hot(id, record) || (age_min > 0 && self.age_of(id) < age_min);
        // Such victims go without a ranking, so none may be worth more than another candidate.
        let is_lightest = || ticks <= parameters.ticks(1) && parameters.is_light(ticks);
        if victims == Victims::Lightest && (is_in_use || !is_lightest()) {
            return None;
        }
        if victims == Victims::Light && !parameters.is_light(ticks) {
            return None;
        }
        let used = u64::from(parameters.used_part(ticks).min(u32::MAX >> 1));
        let lot = id.hash.wrapping_mul(self.now.ns | 1) >> 32;
        Some(Candidate { rank: u64::from(is_in_use) << 63 | used << 32 | lot, id })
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
        let rule = self.plan.rule(id.rule_number).expect("a candidate has a rule");
        if self.filling == Filling::Load && owner != BucketOwner::Shadow {
            let record = self.shard.table.find(id.hash);
            let is_cheap =
                record.is_some_and(|it| costs_little(self.plan, rule, id, &it.1, self.now));
            self.shed += u64::from(!is_cheap);
        }
        self.with(id, |locked, bucket| {
            // A load that does not fit also drops what its limit would keep.
            match bucket.parameters().filter(|it| is_evictable(rule, it)) {
                Some(parameters) => locked.report_evicted(id, parameters),
                None => locked.report_dropped(bucket),
            }
            let usage = &mut bucket.record.usage;
            (usage.spent, usage.unreplicated) = (Spent::Nothing, None);
            if usage.hot.is_none() {
                locked.shard.replace_own(id, &mut bucket.record, None);
            }
        });
        let limit = self.plan.blocking_rule(id.rule_number).unwrap_or(rule);
        limit.counters().add(RuleEvent::Evicted, 1);
        true
    }

    fn report_evicted(&self, id: BucketId, parameters: &Parameters) {
        self.plan.rule(id.rule_number).inspect(|rule| rule.note_no_room(id.hash, self.now));
        if let Some(peers) = &self.shard.peers
            && !self.plan.is_per_node(id.rule_number)
        {
            peers.sync.observer.handle(id, parameters, self.now, BucketEvent::Evicted);
        }
    }
}

/// Whether the bucket `id` of `rule` may be evicted, and little is lost by that.
pub(super) fn costs_little(
    plan: &ActivePlan,
    rule: &Rule,
    id: BucketId,
    record: &RecordPeek<'_>,
    now: Now,
) -> bool {
    if rule.owner == BucketOwner::Shadow {
        return true;
    }
    let parameters = record.own.and_then(Allowance::parameters).or(rule.parameters());
    let Some(parameters) = parameters.filter(|it| is_evictable(rule, it)) else { return false };
    if let Some(lockout) = plan.blocking_rule(id.rule_number).and_then(Rule::lockout) {
        return StoredStep::read(id, record).is_none_or(|it| it.age(now.ns) >= lockout.longest());
    }
    rule.may_evict(id.hash)
        && makes_room_for(rule.owner, rule, id, record)
        && parameters.is_light(used_ticks(record, parameters, now))
}

/// Whether `rule` may evict a bucket with these `parameters`.
#[inline(always)]
fn is_evictable(rule: &Rule, parameters: &Parameters) -> bool {
    rule.evicts && !parameters.counter().is_some_and(Counter::has_slots)
}

/// The usage that evicting `record` would forget, common and unreplicated, with that of a finished period.
#[inline(always)]
fn used_ticks(record: &RecordPeek<'_>, parameters: &Parameters, now: Now) -> i128 {
    let common = match &parameters.algorithm {
        Algorithm::Level(level) => {
            record.full_at.map_or(0, |at| TokenBucket::missing(at, level.tick(now.ns)))
        }
        Algorithm::Count(counter) => {
            let count = record.count.as_deref();
            counter.missing(count, now).saturating_add(counter.finished(count, now))
        }
    };
    let unreplicated = record.unreplicated.map_or(0, |unreplicated| unreplicated.ticks);
    i128::from(common) + i128::from(unreplicated)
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

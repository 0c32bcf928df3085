//! Finds room for a bucket that grows, within the rules of the [accounts](super).

use super::evict::Victims;
use super::{ROWS_PER_FREE, Resource, ShardAccounts, amounts, holdings, largest_limit};
use crate::bucket::{Footprint, ShardPeers};
use crate::model::{BucketId, BucketOwner};
use crate::store::locked::LockedShard;
use crate::store::shard::OpenBucket;
use crate::store::sweep::{self, EVICTION_POSITIONS};

/// How much of a shard the holder of its lock may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filling {
    /// Each limit keeps to its part.
    Rationed,
    /// All of it, with usage that only changes its form, or that completes a load.
    Whole,
    /// All of it, with the usage from which a node starts. If that does not fit, the largest limit
    /// loses its lightest buckets.
    Load,
}

/// # Cells and entries
impl LockedShard<'_> {
    /// Sets `growth` aside for an open bucket until it closes. Returns `false` if there is no room.
    #[inline]
    pub(crate) fn book(&mut self, bucket: &mut OpenBucket<'_>, growth: Footprint) -> bool {
        if growth == Footprint::NONE {
            return true;
        }
        let has_room = self.make_room(bucket.id, growth);
        if has_room {
            self.shard.account(bucket.id, Footprint::NONE, growth);
            bucket.booked = bucket.booked + growth;
        }
        has_room
    }

    /// Whether the bucket `id` can grow without any work. [`Self::book`] may succeed anyway.
    #[inline(always)]
    pub(in crate::store) fn has_room(&self, id: BucketId, growth: Footprint) -> bool {
        match self.shard.accounts {
            None => (self.shard.used + growth).fits(self.plan.budget.calm),
            Some(_) => self.has_rationed_room(id, growth),
        }
    }

    #[inline(never)]
    fn has_rationed_room(&self, id: BucketId, growth: Footprint) -> bool {
        !self.displaces_shadow(growth) && self.admits(self.plan.owner_of(id), growth)
    }

    /// Whether [`Self::book`] would probably succeed. This changes no bucket.
    pub(crate) fn could_book(&mut self, id: BucketId, growth: Footprint) -> bool {
        if growth == Footprint::NONE || self.has_room(id, growth) {
            return true;
        }
        self.open_accounts();
        let owner = self.plan.owner_of(id);
        let own = self.could_evict_for(id, growth).then_some(owner);
        let evicting = [own, self.accounts().donor(owner)];
        self.admits(owner, growth)
            || (owner != BucketOwner::Shadow && self.displaces_shadow(growth))
            || sweep::could_evict(&self.shard, self.now, self.plan, owner)
            || evicting.iter().flatten().any(|it| !self.accounts().backoff.contains_key(it))
    }

    /// Returns whether the bucket `id` can grow, after dropping other buckets if necessary.
    pub(in crate::store) fn make_room(&mut self, id: BucketId, growth: Footprint) -> bool {
        if growth == Footprint::NONE {
            return true;
        }
        let has_room = self.has_room(id, growth) || self.free_room(id, growth, Victims::Evictable);
        self.shard.limit_slack(self.plan.space);
        has_room
    }

    /// Like [`Self::make_room`], for usage that decides nothing. Only light buckets give way to that.
    pub(in crate::store) fn make_spare_room(&mut self, id: BucketId, growth: Footprint) -> bool {
        self.has_room(id, growth) || self.free_room(id, growth, Victims::Light)
    }

    #[cold]
    fn free_room(&mut self, id: BucketId, growth: Footprint, victims: Victims) -> bool {
        self.open_accounts();
        let (owner, now_ns) = (self.plan.owner_of(id), self.now.ns);
        self.accounts().age(now_ns);
        if self.filling == Filling::Rationed
            && self.accounts().backoff.is_empty()
            && self.has_overdrawn_plans()
        {
            self.evict_overdrawn();
        }
        let may_displace = self.filling == Filling::Rationed || !self.admits(owner, growth);
        if owner != BucketOwner::Shadow && may_displace && self.displaces_shadow(growth) {
            let ample = growth + self.accounts().eviction_step(BucketOwner::Shadow);
            self.evict(BucketOwner::Shadow, Victims::Any, |it| !it.displaces_shadow(ample));
        }
        if !self.admits(owner, growth) {
            self.accounts().note_full(owner);
            let step =
                sweep::sweep(&mut self.shard, EVICTION_POSITIONS, self.now, self.plan, Some(owner));
            self.evicted += step.dropped;
        }
        let is_load = self.filling == Filling::Load
            && victims == Victims::Evictable
            && owner != BucketOwner::Shadow;
        // What was loaded first must not displace the buckets that decide.
        if is_load && self.remembers_any() && !self.make_spare_room(id, growth) {
            self.shed_remembered(growth);
        }
        let may_shed = is_load && self.plan.budget.is_contested;
        if !self.admits(owner, growth) {
            self.take_from_donor(owner, growth, victims);
        }
        if may_shed && !self.admits(owner, growth) && !self.accounts().is_largest(owner) {
            self.shed_load(growth);
        }
        if !self.admits(owner, growth) && self.could_evict_for(id, growth) {
            let ample = growth + self.accounts().eviction_step(owner);
            self.evict(owner, victims, |it| it.admits(owner, ample));
        }
        if may_shed && !self.admits(owner, growth) {
            self.shed_load(growth);
        }
        self.admits(owner, growth)
    }

    /// Lets a larger limit evict for the `growth` of `owner`, if one must.
    fn take_from_donor(&mut self, owner: BucketOwner, growth: Footprint, victims: Victims) {
        let Some(donor) = self.accounts().donor(owner) else { return };
        let ample = growth + self.accounts().eviction_step(donor);
        let (used, added) = (amounts(self.shard.used), self.accounts().added_by(donor));
        self.evict(donor, victims, |it| {
            amounts(it.shard.used + ample).iter().zip(used).all(|(now, before)| *now <= before)
        });
        self.accounts().pass_on(donor, added, owner);
    }

    /// Makes room for the rest of a load that does not fit. Usage is lost either way, and the
    /// largest limit is the likely cause.
    fn shed_load(&mut self, growth: Footprint) {
        let is_backing_off = self.accounts().has_overflowed && !self.accounts().backoff.is_empty();
        let holdings = (!is_backing_off).then(|| holdings(&self.shard, self.plan));
        let Some(owner) = holdings.and_then(|it| largest_limit(&it, self.plan)) else { return };
        self.accounts().has_overflowed = true;
        let room = growth + self.accounts().eviction_step(owner);
        self.evict(owner, Victims::Any, |it| it.admits(owner, room));
        let used = self.shard.used;
        self.accounts().charge_all(owner, used);
    }

    fn admits(&self, owner: BucketOwner, growth: Footprint) -> bool {
        let (before, after) = (self.shard.used, self.shard.used + growth);
        let accounts = self.shard.accounts.as_ref().filter(|_| self.plan.budget.is_contested);
        after.fits(self.plan.space)
            && accounts.is_none_or(|it| match self.filling {
                Filling::Rationed => it.admits(owner, before, after),
                Filling::Load if it.has_overflowed && owner != BucketOwner::Listed => {
                    it.is_within_one_part(after)
                }
                Filling::Load | Filling::Whole => true,
            })
    }

    fn displaces_shadow(&self, growth: Footprint) -> bool {
        self.shard.accounts.as_ref().is_some_and(|it| it.displaces_shadow(self.shard.used + growth))
    }

    /// Whether the limit of the bucket `id` may evict for its `growth`. One that holds less than that
    /// would lose all its buckets in vain.
    fn could_evict_for(&mut self, id: BucketId, growth: Footprint) -> bool {
        let (owner, [_, bytes]) = (self.plan.owner_of(id), amounts(growth));
        self.plan.rule(id.rule_number).is_some_and(|rule| rule.may_evict(id.hash))
            && (owner == BucketOwner::Shadow || self.accounts().bytes_of(owner) >= bytes)
    }
}

/// # Rows for replication
impl LockedShard<'_> {
    /// Makes an open bucket hot for new local usage. Returns `false` if there is no room.
    #[inline]
    pub(crate) fn heat(&mut self, bucket: &mut OpenBucket<'_>) -> bool {
        self.review_rows();
        let is_hot = self.replicated(bucket).heat().is_some()
            || (self.evict_for_rows(bucket.id) && self.replicated(bucket).heat().is_some());
        if is_hot && bucket.booked.hot == 0 {
            bucket.booked.hot = 1;
            self.shard.used.hot += 1;
            self.shard.count_rows(bucket.id, 1);
        }
        is_hot
    }

    /// Frees memory for hot states, which borrow what the buckets leave. Returns whether it could.
    ///
    /// In a full table, they would run out long before their rows. A lenient limit does without
    /// them, but any other would send its new keys to `when_full`.
    #[cold]
    fn evict_for_rows(&mut self, id: BucketId) -> bool {
        let rule = self.plan.rule(id.rule_number);
        if !rule.is_some_and(|it| it.may_evict(id.hash) && !self.plan.is_lenient(it)) {
            return false;
        }
        let taken = self.shard.hot_rows();
        let wanted = taken / ROWS_PER_FREE + 2;
        let rows_max = self.shard.peers.as_ref().map_or(0, |it| usize::from(it.rows_max));
        taken + wanted <= rows_max && self.make_room(id, self.shard.used.borrowed_for(wanted))
    }

    /// Whether the bucket `id` can have a tally without any work.
    #[inline(always)]
    pub(in crate::store) fn has_tally_row(&self, peers: &ShardPeers, id: BucketId) -> bool {
        let rows = peers.hot_rows(self.shard.used);
        rows < self.plan.budget.calm_rows
            || (!self.is_short_of_rows() && self.plan.owner_of(id) != BucketOwner::Shadow)
    }

    /// Prepares for a bucket that may need a row.
    #[inline]
    pub(crate) fn review_rows(&mut self) {
        if self.shard.peers.is_some() && !self.has_calm_rows() {
            self.open_accounts();
        }
    }

    #[inline(always)]
    fn has_calm_rows(&self) -> bool {
        self.plan.budget.has_calm_rows(self.shard.used, self.shard.hot_rows())
    }

    #[inline(never)]
    fn is_short_of_rows(&self) -> bool {
        let (used, peers) = (self.shard.used, self.shard.peers.as_ref());
        peers.is_some_and(|it| {
            it.hot_rows(used) >= ROWS_PER_FREE * it.free_rows(used, self.plan.space)
        })
    }
}

/// # The life of the accounts
impl LockedShard<'_> {
    #[cold]
    fn open_accounts(&mut self) {
        if self.shard.accounts.is_none() {
            let accounts = ShardAccounts::new(&self.shard, self.plan, self.index, None);
            self.shard.accounts = Some(Box::new(accounts));
        }
    }

    pub(super) fn accounts(&mut self) -> &mut ShardAccounts {
        self.shard.accounts.as_mut().expect("the accounts are open")
    }

    /// Closes accounts that the shard no longer needs. Otherwise the limits that evict give up
    /// what exceeds their parts.
    pub(in crate::store) fn review_accounts(&mut self) {
        self.shard.accounts.iter_mut().for_each(|it| it.age(self.now.ns));
        let mut resources = self.shard.accounts.iter().flat_map(|it| &it.resources);
        let has_reclaimable = resources.any(Resource::has_reclaimable);
        if !has_reclaimable && self.shard.used.fits(self.plan.budget.calm) && self.has_calm_rows() {
            self.shard.accounts = None;
            return;
        }
        self.open_accounts();
        self.accounts().backoff.clear();
        self.evict_overdrawn();
    }

    /// A load or an upgrade can take the keys on named plans beyond their part.
    fn has_overdrawn_plans(&mut self) -> bool {
        let plan = self.plan;
        plan.has_named_plans()
            && self.accounts().overdrawn().iter().any(|it| plan.strangers_of(*it).is_some())
    }

    /// Takes each limit that evicts back to its part. Others stand in for the keys on named plans.
    fn evict_overdrawn(&mut self) {
        if self.has_overdrawn_plans()
            && let Some(owner) = largest_limit(&holdings(&self.shard, self.plan), self.plan)
        {
            let used = self.shard.used;
            self.accounts().charge_all(owner, used);
        }
        for owner in self.accounts().overdrawn() {
            let step = self.accounts().eviction_step(owner) + Footprint::LEVEL;
            self.evict(owner, Victims::Evictable, |it| it.admits(owner, step));
        }
    }
}

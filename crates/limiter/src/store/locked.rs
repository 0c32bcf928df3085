//! A locked shard, through which all other modules reach buckets.

use parking_lot::MutexGuard;

use super::Store;
use super::accounts::Filling;
use super::adopt::{adopt, catch_up};
use super::shard::{OpenBucket, Shard};
use super::sweep;
use crate::algorithm::{Count, Now};
use crate::bucket::{
    BucketEvent, BucketUsage, Footprint, GroupView, Headroom, HotState, LocalBucket, Parameters,
    Rationing, ReplicatedBucket, ShardPeers, Spent, Unreplicated, saturated,
};
use crate::model::{BucketId, BucketState, RuleNumber};
use crate::plan::ActivePlan;

/// A shard that is locked for one plan at one time.
pub(crate) struct LockedShard<'s> {
    pub(super) shard: MutexGuard<'s, Shard>,
    pub(crate) store: &'s Store,
    pub(super) index: usize,
    pub(crate) plan: &'s ActivePlan,
    /// The caller's time, or later if the shard has already seen a later one.
    pub(crate) now: Now,
    /// The idle buckets that made room for others under this lock.
    pub(crate) evicted: u64,
    pub(crate) filling: Filling,
    /// The buckets that a load has left out again under this lock.
    pub(crate) shed: u64,
}

impl<'s> LockedShard<'s> {
    /// Moves `shard` to `plan` and to `now`, neither of which may be older than its own.
    #[inline(always)]
    pub(super) fn enter(
        shard: MutexGuard<'s, Shard>,
        (store, index): (&'s Store, usize),
        plan: &'s ActivePlan,
        now: Now,
    ) -> Self {
        if shard.generation != plan.generation {
            // Returned in place, the result would keep the shard of every check out of the registers.
            return *adopt(shard, (store, index), plan, now);
        }
        Self::enter_adopted(shard, (store, index), plan, now)
    }

    /// Like [`Self::enter`], for a shard that has `plan` already.
    #[inline(always)]
    pub(super) fn enter_adopted(
        mut shard: MutexGuard<'s, Shard>,
        (store, index): (&'s Store, usize),
        plan: &'s ActivePlan,
        now: Now,
    ) -> Self {
        let horizon_ns =
            shard.own.as_ref().map_or(plan.horizon_ns, |own| own.horizon_ns.min(plan.horizon_ns));
        if now.ns - shard.swept_ns > horizon_ns {
            catch_up(&mut shard, now, |id| plan.parameters_of(id));
        }
        shard.now_ns = now.ns;
        Self { shard, store, index, plan, now, evicted: 0, filling: Filling::Rationed, shed: 0 }
    }

    /// Takes the bucket's record out of the table. [`Self::close`] must follow.
    #[inline(always)]
    pub(crate) fn open(&mut self, bucket: &mut OpenBucket<'_>) {
        self.shard.open(bucket);
    }

    #[inline(always)]
    pub(crate) fn close(&mut self, bucket: &mut OpenBucket<'_>) {
        if self.shard.changes.is_some() {
            self.shard.mark(bucket, self.now);
        }
        self.shard.touch(bucket.id);
        self.shard.close(bucket);
    }

    /// Closes the bucket, and leaves a copy of its record. Changes to the copy have no effect.
    pub(crate) fn detach(&mut self, bucket: &mut OpenBucket<'_>) {
        let copy = bucket.record.clone();
        self.close(bucket);
        (bucket.record, bucket.booked) = (copy, Footprint::NONE);
    }

    /// Runs `act` while the bucket `id` is open.
    #[inline]
    pub(crate) fn with<R>(
        &mut self,
        id: BucketId,
        act: impl FnOnce(&mut Self, &mut OpenBucket<'s>) -> R,
    ) -> R {
        let mut bucket = self.open_by_id(id);
        let result = act(self, &mut bucket);
        self.close(&mut bucket);
        result
    }

    #[inline(always)]
    fn open_by_id(&mut self, id: BucketId) -> OpenBucket<'s> {
        let id = self.current(id);
        let mut bucket = OpenBucket::new(id, self.plan.parameters_of(id));
        if let Some(rule_number) =
            self.shard.open(&mut bucket).filter(|rule_number| *rule_number != id.rule_number)
        {
            // The caller's rule was removed and added again. The bucket belongs to the new one.
            (bucket.id.rule_number, bucket.of_rule) = (rule_number, None);
        }
        bucket
    }

    /// Like [`Self::with_replicated`], for an `act` that changes nothing. The bucket is not saved
    /// again.
    pub(crate) fn read_replicated<R>(
        &mut self,
        id: BucketId,
        act: impl FnOnce(&ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        let mut bucket = self.open_by_id(id);
        let result = self.advance(&mut bucket).as_ref().map(act);
        self.shard.close(&mut bucket);
        result
    }

    /// Like [`Self::read_replicated`], for a bucket that this node counts alone.
    pub(crate) fn read_local<R>(
        &mut self,
        id: BucketId,
        act: impl FnOnce(&LocalBucket<'_>) -> R,
    ) -> Option<R> {
        let mut bucket = self.open_by_id(id);
        let result = bucket.parameters().is_some().then(|| act(&self.local(&mut bucket)));
        self.shard.close(&mut bucket);
        result
    }

    /// A detached copy of the bucket `id`. The bucket is not saved again.
    pub(crate) fn copy(&mut self, id: BucketId) -> OpenBucket<'s> {
        let mut bucket = self.open_by_id(id);
        let copy = bucket.record.clone();
        self.shard.close(&mut bucket);
        (bucket.record, bucket.booked) = (copy, Footprint::NONE);
        bucket
    }

    /// The parameters of the bucket `id`, which may be its own.
    pub(crate) fn parameters_of(&self, id: BucketId) -> Option<&Parameters> {
        self.shard.own_parameters(id).or_else(|| self.plan.parameters_of(self.current(id)))
    }

    pub(crate) fn has_own_parameters(&self, id: BucketId) -> bool {
        self.shard.own_parameters(id).is_some()
    }

    /// Whether the bucket `hash` has a quota of its own, even one that denies or admits all.
    pub(crate) fn has_override(&self, hash: u64) -> bool {
        self.shard.table.find(hash).is_some_and(|(_, record)| record.own.is_some())
    }

    pub(crate) fn has_record(&self, hash: u64) -> bool {
        self.shard.table.position(hash).is_some()
    }

    /// The time of the newest unit in the log `hash`, if it has any.
    pub(crate) fn newest_logged_ns(&self, hash: u64) -> Option<u64> {
        let (_, record) = self.shard.table.find(hash)?;
        let counts = [record.count.as_deref(), record.unreplicated.and_then(Unreplicated::count)];
        let times = counts.into_iter().filter_map(|count| match count? {
            Count::Log(log) => log.newest(1).next(),
            Count::Window(_) => None,
        });
        times.max()
    }

    pub(crate) fn has_own_quotas(&self) -> bool {
        self.shard.own.is_some()
    }

    /// Runs `act` on the bucket `id` of a member, unless it has no parameters.
    #[inline]
    pub(crate) fn with_replicated<R>(
        &mut self,
        id: BucketId,
        act: impl FnOnce(&mut ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        self.with(id, |shard, bucket| shard.advance(bucket).as_mut().map(act))
    }

    /// Like [`Self::with_replicated`], after trying to make room for `units` more from a peer.
    #[inline]
    pub(crate) fn with_room<R>(
        &mut self,
        id: BucketId,
        units: i64,
        act: impl FnOnce(&mut ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        self.with(id, |shard, bucket| {
            let (parameters, units) = (bucket.parameters()?, units.max(0).unsigned_abs());
            // Earmarks and claims need no entry, so nothing is evicted for them.
            if units > 0 {
                shard.make_room(bucket.id, bucket.record.usage.growth(parameters, units));
            }
            shard.review_rows();
            shard.advance(bucket).as_mut().map(act)
        })
    }

    /// Like [`Self::with_replicated`], if the level or window has its rule's quota, and the shard has
    /// room for it to be used and hot.
    #[inline(never)]
    pub(crate) fn with_ordinary<R>(
        &mut self,
        id: BucketId,
        act: impl FnOnce(&mut ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        self.with(id, |shard, bucket| {
            let growth = bucket.record.usage.growth(bucket.parameters()?, 1);
            let has_room = growth == Footprint::NONE || shard.has_room(id, growth);
            let has_own_quota = bucket.record.own.is_some() || bucket.id != id;
            if has_own_quota || !has_room || !shard.book(bucket, growth) {
                return None;
            }
            shard.review_rows();
            shard.advance(bucket).filter(ReplicatedBucket::can_be_hot).as_mut().map(act)
        })
    }

    /// Runs `act` without opening the bucket, if its record is nothing but a level, hot or not, and
    /// no member is missing. `act` must not add unreplicated usage.
    #[inline(always)]
    pub(crate) fn with_replicated_level<R>(
        &mut self,
        id: BucketId,
        parameters: &Parameters,
        act: impl FnOnce(&mut ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        let (Shard { table, peers, used, .. }, now) = (&mut *self.shard, self.now);
        // The full stages make room if the shard has too many hot buckets.
        let peers = peers.as_mut().filter(|peers| {
            peers.group.is_whole()
                && self.plan.budget.has_calm_rows(*used, peers.hot_rows(*used))
                && parameters.level().is_some()
                && peers.find_tally(id.hash).is_none()
        })?;
        let space = &self.plan.space;
        let hot_before = used.hot;
        let result = table.with_level(
            id,
            #[inline(always)]
            |full_at, hot| {
                let spent = Spent::Level(*full_at);
                let usage = &mut BucketUsage { spent, hot: hot.take(), unreplicated: None };
                let booked = &usage.footprint();
                usage.advance(parameters, &peers.group, now);
                let headroom = Headroom { space, used, booked, rationing: None };
                let result =
                    act(&mut ReplicatedBucket { id, parameters, usage, peers, headroom, now });
                *used = *used - *booked + usage.footprint();
                *full_at =
                    usage.spent.full_at().expect("in a whole cluster, a level stays a level");
                *hot = usage.hot.take();
                result
            },
        )?;
        let gained_rows = i64::from(self.shard.used.hot) - i64::from(hot_before);
        self.shard.count_rows(id, gained_rows);
        self.shard.mark_level(id, parameters, self.now.ns);
        Some(result)
    }

    /// Views a bucket that has parameters as one that this node counts alone.
    #[inline(always)]
    pub(crate) fn local<'b>(&self, bucket: &'b mut OpenBucket<'_>) -> LocalBucket<'b> {
        let (parameters, usage) = bucket.record.split(bucket.of_rule).expect("the bucket counts");
        LocalBucket { parameters, spent: &mut usage.spent, now: self.now }
    }

    /// Views a bucket that has parameters as a member's. [`Self::advance`] must come first.
    #[inline(always)]
    pub(crate) fn replicated<'b>(
        &'b mut self,
        bucket: &'b mut OpenBucket<'_>,
    ) -> ReplicatedBucket<'b> {
        let (parameters, usage) = bucket.record.split(bucket.of_rule).expect("the bucket counts");
        let Shard { peers, used, accounts, .. } = &mut *self.shard;
        let is_rationed = || self.filling == Filling::Rationed && self.plan.budget.is_contested;
        let accounts = accounts.as_deref().filter(|_| is_rationed());
        let rationing = accounts.map(|it| -> &dyn Rationing { it });
        let headroom =
            Headroom { space: &self.plan.space, used, booked: &bucket.booked, rationing };
        let peers = peers.as_mut().expect("only a member replicates");
        ReplicatedBucket { id: bucket.id, parameters, usage, peers, headroom, now: self.now }
    }

    /// Brings a bucket's replication state up to now, and returns its view. Returns `None` on a
    /// standalone node, in a limit per node, or if the bucket has no parameters.
    #[inline(always)]
    pub(crate) fn advance<'b>(
        &'b mut self,
        bucket: &'b mut OpenBucket<'_>,
    ) -> Option<ReplicatedBucket<'b>> {
        let group = self.group().filter(|_| !self.plan.is_per_node(bucket.id.rule_number))?;
        let (parameters, usage) = bucket.record.split(bucket.of_rule)?;
        usage.advance(parameters, group, self.now);
        let mut bucket = self.replicated(bucket);
        bucket.end_holding();
        Some(bucket)
    }

    /// Describes an open or detached bucket, unless it has no parameters.
    pub(crate) fn state(&mut self, bucket: &mut OpenBucket<'_>) -> Option<BucketState> {
        if let Some(replicated) = self.advance(bucket) {
            return Some(replicated.state());
        }
        self.local_state(bucket)
    }

    /// Like [`Self::state`], for a bucket that this node does not replicate.
    pub(crate) fn local_state(&self, bucket: &OpenBucket<'_>) -> Option<BucketState> {
        let (parameters, spent) = (bucket.parameters()?, &bucket.record.usage.spent);
        let level = parameters.full() - i128::from(spent.missing(parameters, self.now));
        let allowance = saturated(level.div_euclid(parameters.ticks(1)));
        Some(BucketState {
            per_unit: parameters.per_unit(),
            level,
            allowance,
            part: parameters.capacity(),
            remaining: allowance.max(0).unsigned_abs(),
            has_entry: !spent.is_nothing(),
            ..BucketState::default()
        })
    }

    /// Reports that the usage of `bucket` is lost for want of room.
    pub(crate) fn report_dropped(&self, bucket: &OpenBucket<'_>) {
        if let Some(rule) = self.plan.rule(bucket.id.rule_number) {
            rule.note_no_room(bucket.id.hash, self.now);
        }
        if let Some((peers, parameters)) = self.shard.peers.as_ref().zip(bucket.parameters())
            && !self.plan.is_per_node(bucket.id.rule_number)
        {
            peers.sync.observer.handle(bucket.id, parameters, self.now, BucketEvent::Dropped);
        }
    }

    /// `None` on a standalone node.
    #[inline]
    pub(crate) fn group(&self) -> Option<&GroupView> {
        self.shard.group()
    }

    /// Whether a key's real quota in this rule may be that of a peer.
    pub(crate) fn has_differing_quota(&self, rule_number: RuleNumber) -> bool {
        let peers = self.shard.peers.as_ref();
        peers.is_some_and(|it| it.sync.differing_rules.lock().contains(&rule_number))
    }

    /// The number of members, which is 1 on a standalone node.
    #[inline]
    pub(crate) fn members(&self) -> usize {
        self.group().map_or(1, |group| group.size)
    }

    /// Whether local usage goes into batches. See [`ShardPeers::replicates`].
    #[inline]
    pub(crate) fn replicates(&self) -> bool {
        self.shard.peers.as_deref().is_some_and(ShardPeers::replicates)
    }

    /// Whether the usage of the bucket `id` does. That of a limit per node never does.
    #[inline]
    pub(crate) fn replicates_bucket(&self, id: BucketId) -> bool {
        self.replicates() && !self.plan.is_per_node(id.rule_number)
    }

    pub(crate) fn peers(&mut self) -> &mut ShardPeers {
        self.shard.peers.as_mut().expect("only a member replicates")
    }

    /// The bucket `hash`, if it has a record.
    pub(crate) fn find(&self, hash: u64) -> Option<BucketId> {
        self.shard.table.find(hash).map(|(id, _)| id)
    }

    /// Every bucket that has a record.
    pub(crate) fn buckets(&self) -> Vec<BucketId> {
        self.shard.table.ids()
    }

    /// The hot buckets that `select` picks. Those with a tally are not among them.
    pub(crate) fn hot_buckets(&mut self, select: impl Fn(&HotState) -> bool) -> Vec<BucketId> {
        self.shard.table.hot(|hot| select(hot))
    }

    /// The buckets in which some node has had an earmark lately.
    pub(crate) fn earmarked_buckets(&mut self) -> Vec<BucketId> {
        self.shard.table.hot(|hot| hot.earmarks().is_some())
    }

    /// The number of hot buckets, plus that of the buckets with unreplicated usage.
    pub(crate) fn replicated_buckets(&self) -> usize {
        self.shard.hot_rows() + usize::from(self.shard.used.unreplicated)
    }

    /// The buckets with unreplicated usage.
    pub(crate) fn unreplicated_buckets(&mut self) -> Vec<BucketId> {
        let mut ids = Vec::with_capacity(self.shard.used.unreplicated.into());
        ids.extend(self.shard.table.unreplicated().map(|(id, _)| *id));
        ids
    }

    /// Calls `act` for the unreplicated usage of each bucket.
    pub(crate) fn for_each_unreplicated(&mut self, act: impl Fn(&mut Unreplicated)) {
        self.shard.update_unreplicated(|_, record, _| {
            record.usage.unreplicated.iter_mut().for_each(|it| act(it));
        });
    }

    /// Ages all unreplicated usage up to now.
    pub(crate) fn drain(&mut self) {
        sweep::drain(&mut self.shard, self.now, self.plan);
    }

    /// Fades the demand of all hot buckets up to now.
    pub(crate) fn fade(&mut self) {
        let now_ns = self.now.ns;
        self.shard.table.hot(|hot| {
            hot.fade(now_ns);
            false
        });
    }

    /// Whether more buckets have a hot state than a tally.
    #[inline]
    pub(crate) fn has_mostly_hot_rows(&self) -> bool {
        2 * usize::from(self.shard.used.hot) > self.shard.hot_rows()
    }

    /// Makes the next checks of `hash` prefetch its hot state.
    #[inline(always)]
    pub(crate) fn note_hot(&self, hash: u64) {
        self.store.addresses.note_hot(self.index, hash);
    }

    /// Starts loading a record that lies outside its entry.
    #[inline]
    pub(crate) fn prefetch_record(&self, hash: u64) {
        self.shard.table.prefetch_record(hash);
    }
}

impl Drop for LockedShard<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        if self.shard.has_moved {
            publish_move(&mut self.shard, self.plan, (self.store, self.index));
        }
    }
}

#[cold]
fn publish_move(shard: &mut Shard, plan: &ActivePlan, (store, index): (&Store, usize)) {
    shard.limit_slack(plan.space);
    store.fit_retired((shard, index), plan);
    shard.has_moved = false;
    store.addresses.publish(index, shard);
}

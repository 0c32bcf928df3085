//! Moves a bucket from one quota to another, and keeps its [`RememberedUsage`].
//!
//! Say a key has spent 900 units of 1,000 a month, and a reload gives it 10 a second. The bucket
//! would forget that usage within seconds, so the shard *remembers* it beside the bucket, for as long
//! as the former quota would have counted it. Only the bucket decides checks, but what it admits is
//! remembered too: 7 more units make 907. When the monthly quota returns, the bucket *recalls* that
//! usage, and has 93 units left.

mod merge;
mod usage;

pub(crate) use self::merge::RememberedSide;
pub(crate) use self::usage::{REMEMBERED, RememberedUsage};
use super::locked::LockedShard;
use super::own::REMEMBERED_ROW;
use super::shard::{OpenBucket, Shard};
use crate::algorithm::{Count, Counter, Now, WindowCounter};
use crate::bucket::{
    BucketEvent, BucketUsage, Footprint, LocalBucket, Parameters, Rationing, Spent, UsageParts,
};
use crate::counters::RuleEvent;
use crate::model::{BucketId, Op, SavedUsage};
use crate::plan::ActivePlan;

/// Remembered usage takes at most this fraction of a shard.
const REMEMBERED_PART: usize = 4;
/// A saved level does not name its quota. This is the longest debt under a yearly one.
const LOADED_LIFE_NS_MAX: u64 = 2 * 365 * 86_400_000_000_000;

impl Shard {
    /// Converts the `usage` of the open bucket `id` from one quota to another.
    pub(super) fn change_quota(
        &mut self,
        (id, usage): (BucketId, &mut BucketUsage),
        [from, to]: [&Parameters; 2],
        (plan, now): (&ActivePlan, Now),
    ) {
        let (full_at, count) = (usage.spent.full_at(), usage.spent.count());
        let unreplicated = usage.unreplicated.as_deref();
        let saved = UsageParts { full_at, count, unreplicated, unpublished: None }.save(from, now);
        let life_ns_max = match &saved {
            SavedUsage::Log(ages) => {
                let newest_ns = ages.first().map_or(0, |(age_ms, _)| age_ms * 1_000_000);
                from.refill_ns(from.capacity()).saturating_sub(newest_ns)
            }
            _ => from.lifetime_ns(),
        };
        // A longer log would revive expired units that the sweep has yet to drop, even after a reset.
        let is_idle =
            from.counter().zip(count).is_some_and(|(it, count)| it.is_idle(count, now.ns));
        if is_idle && self.remembered(id).is_some() {
            usage.spent = Spent::Nothing;
        }
        if from.window().is_some_and(WindowCounter::is_sliding)
            && self.remembered(id).is_some_and(|remembered| remembered.outlasts(from))
            && self.replaces_sliding_window(id, to, now)
        {
            usage.spent = Spent::Nothing;
        }
        usage.convert(from, to, self.group(), now);
        // A reload also comes here for customers whose quota has stayed.
        if from.level() != to.level() {
            self.impose_debt(id, usage, to, now);
        }
        let before = RememberedUsage::of((&saved, 0), life_ns_max, to, now.ns);
        self.reconcile(id, usage, before, to, plan, now);
    }

    /// Whether the sliding window `id` gives way to its remembered usage when it gets `parameters`.
    ///
    /// Merges can leave the same units in both parts of a short window, which a longer one would add
    /// up. The remembered usage has them once.
    fn replaces_sliding_window(&self, id: BucketId, parameters: &Parameters, now: Now) -> bool {
        // A standalone node does not merge.
        let Some(group) = self.group() else { return false };
        let Some(remembered) = self.remembered(id) else { return false };
        match remembered.recall(parameters, Some(group.size), now) {
            None | Some(Spent::Nothing) => false,
            // Usage that is about to end goes to the previous window, where even its newest units would
            // count only in part.
            Some(Spent::Count(Count::Window(count))) => count.previous == 0,
            Some(_) => true,
        }
    }

    /// See [`RememberedUsage::to_debt`].
    fn impose_debt(&self, id: BucketId, usage: &mut BucketUsage, to: &Parameters, now: Now) {
        let members = self.group().map(|it| it.size);
        if let Some(debt) = self.remembered(id).and_then(|it| it.to_debt(to, members, now)) {
            usage.include(debt, to, now);
        }
    }

    /// Moves usage between a bucket and what it remembers, now that the bucket has `parameters`.
    /// `offered` describes what the bucket had before, and its `usage` is what it has kept of that.
    ///
    /// 1. The bucket recalls what it has remembered so far, if `parameters` can hold that.
    /// 2. It remembers `offered` if they cannot hold that, unless it remembers more already.
    fn reconcile(
        &mut self,
        id: BucketId,
        usage: &mut BucketUsage,
        offered: Option<RememberedUsage>,
        parameters: &Parameters,
        plan: &ActivePlan,
        now: Now,
    ) {
        // Any request may change the parameters that it brings, so they are no quota that could
        // return. Slots are no usage: reservations hold them.
        if parameters.terms.is_some() || parameters.counter().is_some_and(Counter::has_slots) {
            return;
        }
        self.recall_into(id, usage, parameters, now);

        let Some(offered) = offered else { return };
        if self.is_held(&offered, usage, parameters, now) {
            return;
        }
        // A bucket remembers only one former quota.
        if self.remembered(id).is_some_and(|earlier| !offered.supersedes(earlier, now.ns)) {
            return;
        }
        self.remember(id, offered, plan);
    }

    /// Raises the `usage` of the bucket `id` to what it remembers, if `parameters` can hold that.
    /// The two describe the same units, so they do not add up.
    fn recall_into(
        &mut self,
        id: BucketId,
        usage: &mut BucketUsage,
        parameters: &Parameters,
        now: Now,
    ) {
        let Some(&remembered) = self.remembered(id) else { return };
        let members = self.group().map(|group| group.size);
        // A member keeps what a reset has emptied, so that its tail keeps the reset for absent peers.
        let is_emptied = remembered.units(now.ns) == 0;
        if members.is_some() && is_emptied && remembered.outlasts(parameters) {
            return;
        }
        let Some(recalled) = remembered.recall(parameters, members, now) else { return };
        self.set_remembered(id, remembered.after_recall(parameters, now.ns));
        usage.include(recalled, parameters, now);
        // No delta carries recalled usage, so a comparison must bring it to the peers.
        if let Some(peers) = &self.peers {
            peers.sync.observer.handle(id, parameters, now, BucketEvent::Raised);
        }
    }

    /// Whether a bucket with `usage` counts all of `offered` itself, and for long enough.
    fn is_held(
        &self,
        offered: &RememberedUsage,
        usage: &mut BucketUsage,
        parameters: &Parameters,
        now: Now,
    ) -> bool {
        if offered.is_held_by(&LocalBucket { parameters, spent: &mut usage.spent, now }) {
            return true;
        }
        // The common level alone does not show that unreplicated usage is held too.
        let members = self.group().map(|group| group.size);
        usage.unreplicated.is_some() && offered.recall(parameters, members, now).is_some()
    }

    /// Without room, the usage counts as evicted.
    fn remember(&mut self, id: BucketId, usage: RememberedUsage, plan: &ActivePlan) {
        let rows = self.own.as_ref().map_or(0, |it| it.remembered.len());
        let rows_max = (plan.space.cells / REMEMBERED_ROW.cells) as usize / REMEMBERED_PART;
        let after = self.used + REMEMBERED_ROW;
        let is_granted = self.accounts.as_ref().is_none_or(|it| it.grants(id, self.used, after));
        if self.remembered(id).is_some()
            || (rows < rows_max && after.fits(plan.space) && is_granted)
        {
            self.set_remembered(id, Some(usage));
        } else if let Some(rule) = plan.rule(id.rule_number) {
            rule.counters().add(RuleEvent::Evicted, 1);
        }
    }

    #[inline(always)]
    pub(super) fn remembered(&self, id: BucketId) -> Option<&RememberedUsage> {
        self.own.as_ref()?.remembered.get(&id)
    }

    pub(super) fn remembered_ids(&self) -> Vec<BucketId> {
        self.own.iter().flat_map(|it| it.remembered.keys().copied()).collect()
    }

    fn set_remembered(&mut self, id: BucketId, new: Option<RememberedUsage>) {
        let rows = &mut self.own.get_or_insert_default().remembered;
        let old = match new {
            Some(new) => rows.insert(id, new),
            None => rows.remove(&id),
        };
        let [before, after] = [old, new].map(|it| it.map_or(Footprint::NONE, |_| REMEMBERED_ROW));
        self.account(id, before, after);
        self.own.take_if(|it| it.is_empty());
        self.changes.iter_mut().for_each(|it| it.mark(id, |_| true, || new.is_none()));
    }

    /// Drops the remembered usage that has ended, or whose rule has.
    pub(super) fn forget_ended(&mut self, now_ns: u64, plan: &ActivePlan) {
        for id in self.remembered_ids() {
            let has_ended = self.remembered(id).is_some_and(|it| it.life_ns(now_ns) == 0);
            if has_ended || plan.is_removed(id.rule_number) {
                self.set_remembered(id, None);
            }
        }
    }
}

impl LockedShard<'_> {
    /// Whether the bucket `id` has remembered usage.
    #[inline(always)]
    pub(crate) fn remembers(&self, id: BucketId) -> bool {
        self.shard.own.is_some() && self.has_remembered_row(id)
    }

    #[cold]
    #[inline(never)]
    fn has_remembered_row(&self, id: BucketId) -> bool {
        self.shard.remembered(id).is_some()
    }

    /// Adds `units` to the remembered usage of `id`, if it has any. Returns by how many it has fallen.
    #[inline(always)]
    pub(crate) fn add_remembered(&mut self, id: BucketId, units: i64) -> u64 {
        if self.remembers(id) { self.change_remembered(id, units, None) } else { 0 }
    }

    /// The same for `op` in a bucket that is open.
    #[inline(always)]
    pub(crate) fn commit_remembered(&mut self, bucket: &OpenBucket<'_>, op: Op, cost: u64) -> u64 {
        if self.remembers(bucket.id) {
            let units = RememberedUsage::change_of(op, cost);
            self.change_remembered(bucket.id, units, bucket.parameters())
        } else {
            0
        }
    }

    #[cold]
    fn change_remembered(&mut self, id: BucketId, units: i64, open: Option<&Parameters>) -> u64 {
        let mut usage = *self.shard.remembered(id).expect("it has a row");
        let fallen = usage.add(units, self.raise(id, open), self.now.ns);
        if units != 0 {
            self.shard.set_remembered(id, Some(usage));
        }
        fallen
    }

    /// The operator's override of the bucket `id`, if that is larger than its quota. An `open` bucket
    /// must bring its parameters.
    pub(super) fn raise<'p>(
        &'p self,
        id: BucketId,
        open: Option<&'p Parameters>,
    ) -> Option<&'p Parameters> {
        let of_file = self.plan.parameters_of(id).map_or(0, Parameters::capacity);
        open.or_else(|| self.parameters_of(id)).filter(|it| it.capacity() > of_file)
    }

    /// Remembers what the bucket `id` could not hold of the `saved` usage that it has just loaded.
    /// With `replaces`, that is newer than anything that it has remembered.
    pub(crate) fn remember_rest(
        &mut self,
        (id, parameters, usage): (BucketId, &Parameters, &mut BucketUsage),
        saved: (&SavedUsage, u64),
        replaces: bool,
    ) {
        if replaces && self.remembers(id) {
            self.shard.set_remembered(id, None);
        }
        let life_ns_max = parameters.level().map_or(0, |_| LOADED_LIFE_NS_MAX);
        let offered = RememberedUsage::of(saved, life_ns_max, parameters, self.now.ns)
            .map(|offered| self.with_unpublished(offered, id, parameters, usage));
        self.shard.reconcile(id, usage, offered, parameters, self.plan, self.now);
    }

    /// Loads the result of [`RememberedUsage::save`]. The bucket itself is loaded already, and
    /// `is_converted` if it was saved under another quota.
    pub(crate) fn load_remembered(
        &mut self,
        id: BucketId,
        saved: (&SavedUsage, u64),
        is_converted: bool,
    ) {
        let Some(loaded) = RememberedUsage::load(saved, self.now.ns) else { return };
        self.with(id, |it, bucket| {
            if let Some((parameters, usage)) = bucket.split() {
                let loaded = it.with_unpublished(loaded, id, parameters, usage);
                it.shard.remember(id, loaded, it.plan);
                if parameters.window().is_some_and(WindowCounter::is_sliding)
                    && it.shard.replaces_sliding_window(id, parameters, it.now)
                {
                    usage.spent = Spent::Nothing;
                }
                // Under the same quota, the bucket has the debt already, less what it has repaid. A full
                // one does not name its quota.
                if is_converted || usage.spent.is_nothing() {
                    it.shard.impose_debt(id, usage, parameters, it.now);
                }
                it.shard.reconcile(id, usage, None, parameters, it.plan, it.now);
            }
        });
    }

    /// Adds the units that a successor has admitted during its handover, which the `loaded` usage lacks.
    fn with_unpublished(
        &self,
        mut loaded: RememberedUsage,
        id: BucketId,
        parameters: &Parameters,
        usage: &BucketUsage,
    ) -> RememberedUsage {
        let unpublished = usage.hot.as_ref().map_or(0, |hot| hot.unpublished);
        loaded.add(unpublished, self.raise(id, Some(parameters)), self.now.ns);
        loaded
    }
}

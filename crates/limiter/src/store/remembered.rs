//! Moves a bucket from one quota to another, and keeps its [`Remembered`] usage beside the table.

use compact::CompactSort;

use super::locked::LockedShard;
use super::own::REMEMBERED_ROW;
use super::shard::{OpenBucket, Shard};
use crate::algorithm::Now;
use crate::bucket::{
    BucketEvent, BucketUsage, Footprint, Freed, HotState, Parameters, Sides, Spent, UsageParts,
};
use crate::counters::RuleEvent;
use crate::model::{BucketId, Op, SavedUsage, TailRow, When};
use crate::plan::ActivePlan;
use crate::remembered::{BucketBase, PresentUsage, Remembered, RememberedUsage};

/// Remembered usage takes at most this fraction of a shard.
const REMEMBERED_PART: usize = 4;
/// A saved level does not name its quota. This is the longest debt under a yearly one.
const LOADED_LIFE_NS_MAX: u64 = 2 * 365 * 86_400_000_000_000;

impl Shard {
    /// Converts the `usage` of the open bucket `id` from one quota to another. Returns what the bucket
    /// must then [remember](LockedShard::remember).
    #[must_use]
    pub(super) fn change_quota(
        &mut self,
        (id, usage): (BucketId, &mut BucketUsage),
        [from, to]: [&Parameters; 2],
        (plan, now): (&ActivePlan, Now),
    ) -> Remembered {
        let (saved, life_ns_max) = to_saved(usage, None, from, now);
        let before = RememberedUsage::of((&saved, 0), life_ns_max, from, now.ns);
        let mut remembered = self.remembered(id).cloned().unwrap_or_default();
        // A longer log would revive expired units that the sweep has yet to drop, even after a reset.
        let count = from.counter().zip(usage.spent.count());
        if !remembered.is_empty() && count.is_some_and(|(it, count)| it.is_idle(count, now.ns)) {
            usage.spent = Spent::Nothing;
        }
        usage.convert(from, to, self.group(), now);
        // A reload also comes here for customers whose quota has stayed.
        if to.level().is_none() || from.level() != to.level() {
            self.raise_to(remembered.recall(to, true, now), (id, to, usage), now);
        }
        if remembered.offer(before, to, now) && from.has_calendar() {
            note_moved(plan, id, now);
        }
        remembered
    }

    /// Raises the `usage` of the bucket `id` to what it has `recalled`. The two describe the same units.
    fn raise_to(
        &self,
        recalled: Spent,
        (id, parameters, usage): (BucketId, &Parameters, &mut BucketUsage),
        now: Now,
    ) {
        if recalled.is_nothing() {
            return;
        }
        usage.include(recalled, parameters, now);
        // No delta carries recalled usage, so a comparison must bring it to the peers.
        if let Some(peers) = &self.peers {
            peers.sync.observer.handle(id, parameters, now, BucketEvent::Raised);
        }
    }

    /// Replaces what the bucket `id` remembers. The shard must have room for that.
    fn set_remembered(&mut self, id: BucketId, new: Remembered) {
        let old = self.remembered(id);
        if old.map_or(new.is_empty(), |old| *old == new) {
            return;
        }
        let [old_len, new_len] = [old.map_or(0, |it| it.iter().len()), new.iter().len()];
        let own = self.own.get_or_insert_default();
        own.remembered_len = own.remembered_len - old_len + new_len;
        if new_len == 0 {
            own.remembered.remove(&id.hash)
        } else {
            own.remembered.insert(id.hash, (id.rule_number, new))
        };
        self.account(id, footprint_of(old_len), footprint_of(new_len));
        self.own.take_if(|it| it.is_empty());
        self.changes.iter_mut().for_each(|it| it.mark(id, |_| true, || new_len == 0));
    }

    /// The bucket `id` under the rule that has its state.
    fn as_stored(&self, id: BucketId) -> BucketId {
        BucketId { rule_number: self.stored_rule(id.hash).unwrap_or(id.rule_number), ..id }
    }

    #[inline(always)]
    pub(super) fn remembered(&self, id: BucketId) -> Option<&Remembered> {
        self.own.as_ref()?.remembered.get(&id.hash).map(|(_, it)| it)
    }

    pub(super) fn remembered_ids(&self) -> Vec<BucketId> {
        let rows = self.own.iter().flat_map(|it| &it.remembered);
        rows.map(|(&hash, &(rule_number, _))| BucketId { rule_number, hash }).collect()
    }

    /// Drops the remembered usage that has ended, or whose rule has.
    pub(super) fn forget_ended(&mut self, now_ns: u64, plan: &ActivePlan) {
        for id in self.remembered_ids() {
            let kept = self.remembered(id).filter(|_| !plan.is_removed(id.rule_number));
            let mut kept = kept.cloned().unwrap_or_default();
            kept.forget_ended(now_ns);
            self.set_remembered(self.as_stored(id), kept);
        }
    }
}

impl LockedShard<'_> {
    /// Replaces what the bucket `id` remembers. Light buckets make room for that. Without any, it counts
    /// as evicted.
    pub(super) fn remember(&mut self, id: BucketId, new: Remembered) {
        let id = self.shard.as_stored(id);
        let old_len = self.shard.remembered(id).map_or(0, |it| it.iter().len());
        let added = new.iter().len().saturating_sub(old_len);
        let len = self.shard.own.as_ref().map_or(0, |it| it.remembered_len) + added;
        let len_max = (self.plan.space.cells / REMEMBERED_ROW.cells) as usize / REMEMBERED_PART;
        if added == 0 || (len <= len_max && self.make_spare_room(id, footprint_of(added))) {
            self.shard.set_remembered(id, new);
        } else if let Some(rule) = self.plan.rule(id.rule_number) {
            rule.counters().add(RuleEvent::Evicted, 1);
        }
    }

    pub(super) fn remembers_any(&self) -> bool {
        self.shard.own.as_ref().is_some_and(|it| it.remembered_len > 0)
    }

    /// Drops remembered usage from a load, until the shard has the cells for `growth`.
    pub(super) fn shed_remembered(&mut self, growth: Footprint) {
        while !(Footprint { entries: 0, ..self.shard.used + growth }).fits(self.plan.space)
            && let Some((&hash, &(rule_number, _))) =
                self.shard.own.as_ref().and_then(|it| it.remembered.first_key_value())
        {
            self.shard.set_remembered(BucketId { rule_number, hash }, Remembered::default());
            self.plan.rule(rule_number).inspect(|rule| rule.counters().add(RuleEvent::Evicted, 1));
            self.shed += 1;
        }
    }

    /// Whether the bucket `id` has remembered usage.
    #[inline(always)]
    pub(crate) fn remembers(&self, id: BucketId) -> bool {
        self.shard.own.is_some() && self.has_remembered(id, |_| true)
    }

    /// Whether the usage of the bucket `id` also counts beside it, which no short cut knows of.
    #[inline(always)]
    pub(crate) fn counts_beside(&self, id: BucketId) -> bool {
        self.shard.own.is_some() && self.has_remembered(id, Remembered::follows_bucket)
    }

    #[cold]
    #[inline(never)]
    fn has_remembered(&self, id: BucketId, test: fn(&Remembered) -> bool) -> bool {
        self.shard.remembered(id).is_some_and(test)
    }

    /// The buckets with remembered usage. They need not have a record.
    pub(crate) fn remembering_buckets(&self) -> Vec<BucketId> {
        self.shard.remembered_ids()
    }

    /// Applies [`Remembered::add`] to what the bucket `id` remembers.
    pub(crate) fn add_remembered(&mut self, id: BucketId, when: When, units: i64) -> Freed {
        self.change_remembered(id, None, |it, raise, _, now| it.add(when, units, raise, now.ns))
    }

    /// The same for `op` in a bucket that is open.
    #[cold]
    pub(crate) fn commit_remembered(
        &mut self,
        bucket: &OpenBucket<'_>,
        op: Op,
        cost: u64,
    ) -> Freed {
        self.change_remembered(bucket.id, bucket.parameters(), |it, raise, _, now| {
            it.add(When::Untimed, Remembered::change_of(op, cost), raise, now.ns)
        })
    }

    /// Lets the bucket `id` remember `usage`, unless it has some that follows it already.
    pub(crate) fn begin_remembered(&mut self, id: BucketId, usage: RememberedUsage) {
        if !self.counts_beside(id) {
            self.change_remembered(id, None, |it, _, parameters, now| {
                it.offer(Some(usage), parameters, now)
            });
        }
    }

    /// Remembers that the level `id` lacks `missing` ticks, or more if it remembers more, for at most
    /// `life_ns_max` from now.
    pub(crate) fn remember_level(&mut self, id: BucketId, missing: u64, life_ns_max: u64) {
        self.change_remembered(id, None, |it, _, parameters, now| {
            let Some(level) = parameters.level() else { return };
            let (per_ns, per_unit) = (level.per_ns(), level.per_unit());
            let missing = missing.max(it.units_in(When::Untimed, now.ns).saturating_mul(per_unit));
            let saved = SavedUsage::Level { missing, per_ns, per_unit };
            let usage = RememberedUsage::of((&saved, 0), life_ns_max, parameters, now.ns);
            it.offer(usage, parameters, now);
        });
    }

    /// Applies [`Remembered::receive`] to what the bucket `id` remembers.
    #[inline(always)]
    pub(crate) fn receive_remembered(&mut self, id: BucketId, when: When, units: i64) {
        let is_other = |it: &Parameters| it.is_other_counter(when, self.now);
        let is_window = matches!(when, When::Window { .. });
        let has_moved = is_window && self.parameters_of(id).is_some_and(is_other);
        if has_moved && units > 0 {
            note_moved(self.plan, id, self.now);
        }
        if has_moved || self.remembers(id) {
            self.change_remembered(id, None, |it, raise, parameters, now| {
                it.receive(when, units, raise, parameters, now);
            });
        }
    }

    /// Lets `change` work on what the bucket `id` remembers, with its [raise](Self::raise) and its
    /// parameters. An `open` bucket must bring those.
    #[cold]
    fn change_remembered<R: Default>(
        &mut self,
        id: BucketId,
        open: Option<&Parameters>,
        change: impl FnOnce(&mut Remembered, Option<&Parameters>, &Parameters, Now) -> R,
    ) -> R {
        let Some(parameters) = open.or_else(|| self.parameters_of(id)) else { return R::default() };
        let mut remembered = self.shard.remembered(id).cloned().unwrap_or_default();
        let result = change(&mut remembered, self.raise(id, parameters), parameters, self.now);
        self.remember(id, remembered);
        result
    }

    /// The `parameters` of the bucket `id`, if an operator has made them larger than its quota.
    fn raise<'p>(&self, id: BucketId, parameters: &'p Parameters) -> Option<&'p Parameters> {
        let of_file = self.plan.parameters_of(self.current(id)).map_or(0, Parameters::capacity);
        Some(parameters).filter(|it| it.capacity() > of_file)
    }

    /// What the bucket `id` remembers, without the units that no batch has carried yet.
    pub(crate) fn published_remembered(&mut self, id: BucketId) -> Remembered {
        if !self.remembers(id) {
            return Remembered::default();
        }
        let hot = self.copy(id).record.usage.hot;
        self.remembered_without(id, hot.as_ref())
    }

    /// What the bucket `id` remembers, without the `unpublished` units.
    pub(super) fn remembered_without(
        &self,
        id: BucketId,
        unpublished: Option<&HotState>,
    ) -> Remembered {
        let mut remembered = self.shard.remembered(id).cloned().unwrap_or_default();
        let raise = self.parameters_of(id).and_then(|it| self.raise(id, it));
        add_unpublished(&mut remembered, unpublished, -1, raise, self.now);
        remembered
    }

    /// The published usage of the bucket `id` itself, unless its entries name their windows in full.
    pub(crate) fn present_usage(&mut self, id: BucketId) -> Option<PresentUsage> {
        self.read_replicated(id, |it| {
            let (saved, life_ns_max) =
                to_saved(it.usage, it.usage.hot.as_ref(), it.parameters, it.now);
            let usage =
                RememberedUsage::if_lasting((&saved, 0), life_ns_max, it.parameters, it.now.ns);
            PresentUsage::of(usage, it.parameters)
        })?
    }

    /// Stores the [merge](Remembered::merge) of what two `sides` remember of the bucket `id`.
    pub(crate) fn merge_remembered(
        &mut self,
        id: BucketId,
        sides: Sides<Remembered>,
        late: &Sides<Vec<TailRow>>,
        base: BucketBase,
    ) {
        if sides.own.is_empty() && sides.theirs.is_empty() {
            // With nothing to compare, the late rows count as their deltas would have.
            return late
                .theirs
                .iter()
                .for_each(|row| self.receive_remembered(id, row.when, row.units));
        }
        let hot = self.copy(id).record.usage.hot;
        self.change_remembered(id, None, |remembered, raise, parameters, now| {
            let before = sides.own.clone();
            let mut merged = Remembered::merge(sides, late, base, raise, parameters, now);
            if merged != before {
                add_unpublished(&mut merged, hot.as_ref(), 1, raise, now);
                *remembered = merged;
            }
        });
    }

    /// Remembers what the bucket `id` could not hold of the `saved` usage that it has just loaded.
    /// With `replaces`, that is newer than anything that it has remembered.
    pub(crate) fn remember_rest(
        &mut self,
        (id, parameters, usage): (BucketId, &Parameters, &mut BucketUsage),
        saved: (&SavedUsage, u64),
        replaces: bool,
    ) {
        if replaces {
            self.remember(id, Remembered::default());
        }
        let life_ns_max = parameters.level().map_or(0, |_| LOADED_LIFE_NS_MAX);
        let mut loaded = Remembered::default();
        let offered = RememberedUsage::if_lasting(saved, life_ns_max, parameters, self.now.ns);
        if loaded.offer(offered, parameters, self.now) {
            self.keep_loaded(loaded, (id, parameters, usage), false);
        }
    }

    /// Loads one record of [`Remembered::save`]. The bucket itself is loaded already, and `is_converted` if
    /// it was saved under another quota.
    pub(crate) fn load_remembered(
        &mut self,
        id: BucketId,
        saved: (&SavedUsage, u64),
        is_converted: bool,
    ) {
        let mut loaded = Remembered::default();
        RememberedUsage::load(saved, self.now.ns).inspect(|it| loaded.keep(*it, self.now.ns));
        self.with(id, |shard, bucket| {
            let Some((parameters, usage)) = bucket.split() else { return };
            // Under the same quota, a level has its debt already, less what it has repaid. A full one does
            // not name its quota.
            let is_new = is_converted || usage.spent.is_nothing() || parameters.level().is_none();
            shard.keep_loaded(loaded, (id, parameters, usage), is_new);
        });
    }

    /// Remembers the `usage` of a period that the wall clock has [outlived](RememberedUsage::outlived).
    pub(crate) fn remember_outlived(&mut self, id: BucketId, usage: RememberedUsage) {
        self.change_remembered(id, None, |remembered, _, _, now| remembered.keep(usage, now.ns));
    }

    /// Gives the open bucket `id` such usage back, if the wall clock has returned to its period.
    pub(super) fn recall_outlived(
        &mut self,
        id: BucketId,
        parameters: &Parameters,
        usage: &mut BucketUsage,
    ) {
        let recalled = self.change_remembered(id, Some(parameters), |remembered, _, _, now| {
            remembered.recall(parameters, false, now)
        });
        self.shard.raise_to(recalled, (id, parameters, usage), self.now);
    }

    fn keep_loaded(
        &mut self,
        mut loaded: Remembered,
        (id, parameters, usage): (BucketId, &Parameters, &mut BucketUsage),
        is_new: bool,
    ) {
        // A successor may have admitted units during its handover.
        add_unpublished(&mut loaded, usage.hot.as_ref(), 1, self.raise(id, parameters), self.now);
        if is_new {
            let recalled = loaded.recall(parameters, true, self.now);
            self.shard.raise_to(recalled, (id, parameters, usage), self.now);
        }
        self.change_remembered(id, Some(parameters), |remembered, _, _, now| {
            loaded.iter().for_each(|it| remembered.keep(it, now.ns));
        });
    }
}

fn footprint_of(usages: usize) -> Footprint {
    (0..usages).fold(Footprint::NONE, |sum, _| sum + REMEMBERED_ROW)
}

/// Tells the reports that the bucket `id` has usage in a counter of another grid.
#[cold]
fn note_moved(plan: &ActivePlan, id: BucketId, now: Now) {
    if let Some(rule) = plan.rule(id.rule_number) {
        rule.coverage().note_moved(id.hash, now.unix_ns);
    }
}

/// Returns the `usage` of a bucket with `parameters` as it would be saved, without the `unpublished` units, and
/// for how long it counts at most.
fn to_saved(
    usage: &BucketUsage,
    unpublished: Option<&HotState>,
    parameters: &Parameters,
    now: Now,
) -> (SavedUsage, u64) {
    let (full_at, count) = (usage.spent.full_at(), usage.spent.count());
    let unreplicated = usage.unreplicated.as_deref();
    let saved = UsageParts { full_at, count, unreplicated, unpublished }.save(parameters, now);
    let life_ns_max = match &saved {
        SavedUsage::Log(ages) => {
            let newest_ns = ages.first().map_or(0, |(age_ms, _)| age_ms * 1_000_000);
            parameters.refill_ns(parameters.capacity()).saturating_sub(newest_ns)
        }
        _ => parameters.lifetime_ns(),
    };
    (saved, life_ns_max)
}

/// Adds the unpublished units of `hot` to `remembered`, or takes them off if the `sign` is negative.
fn add_unpublished(
    remembered: &mut Remembered,
    hot: Option<&HotState>,
    sign: i64,
    raise: Option<&Parameters>,
    now: Now,
) {
    let mut times = match hot.map(|it| (it.unpublished_times(), it.unpublished)) {
        None => return,
        Some(([], units)) => vec![(When::Untimed, units)],
        Some((times, _)) => times.to_vec(),
    };
    // What comes off is last, so that it finds its units.
    times.compact_sort_by_key(|(_, units)| units.saturating_mul(sign) < 0);
    for (when, units) in times {
        remembered.add(when, units.saturating_mul(sign), raise, now.ns);
    }
}

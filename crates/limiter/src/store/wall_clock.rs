//! The wall clock, and the move of the calendars' buckets to it after a step.
//!
//! A step is either a fault or its correction, and nothing says which. So the buckets follow a new time only
//! once it is *trusted*: it has held for as long as the former one, or for [`HOLD_NS_MAX`].

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use super::Store;
use super::locked::LockedShard;
use super::shard::OpenBucket;
use crate::algorithm::{Count, Now, WindowCounter};
use crate::bucket::{BucketUsage, Spent, saturated};
use crate::counters::Coverage;
use crate::model::BucketId;
use crate::plan::ActivePlan;

const SECOND_NS: u64 = 1_000_000_000;
/// Two readings of a steady clock differ by less than this.
const STEP_NS_MIN: u64 = SECOND_NS;
/// A time that has held this long is trusted, whatever came before.
const HOLD_NS_MAX: u64 = 600 * SECOND_NS;
/// The first time of a process is trusted after this long. Its loaded buckets may be dated by another clock.
const FIRST_HOLD_NS: u64 = 60 * SECOND_NS;
/// One call visits no further shard after this many buckets, which take about a millisecond.
const VISITS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct WallClock {
    /// Unix time minus monotonic time.
    offset_ns: AtomicI64,
    /// `None` until the clock is set.
    last_step: Mutex<Option<ClockStep>>,
}

#[derive(Clone, Copy, Debug)]
struct ClockStep {
    at_ns: u64,
    trusted_ns: u64,
    /// The shards whose buckets have followed it.
    followed: usize,
}

impl Store {
    pub(crate) fn set_wall(&self, now_ns: u64, unix_ns: u64) {
        let offset_ns = saturated(i128::from(unix_ns) - i128::from(now_ns));
        let mut last_step = self.wall.last_step.lock();
        let former_ns = self.wall.offset_ns.swap(offset_ns, Ordering::Relaxed);
        let hold_ns = match *last_step {
            None => FIRST_HOLD_NS,
            Some(_) if offset_ns.abs_diff(former_ns) < STEP_NS_MIN => return,
            Some(last) => now_ns.saturating_sub(last.at_ns).min(HOLD_NS_MAX),
        };
        let trusted_ns = now_ns.saturating_add(hold_ns);
        *last_step = Some(ClockStep { at_ns: now_ns, trusted_ns, followed: 0 });
    }

    /// Both clocks at `now_ns`.
    #[inline]
    pub(crate) fn now(&self, now_ns: u64) -> Now {
        let offset_ns = self.wall.offset_ns.load(Ordering::Relaxed);
        Now { ns: now_ns, unix_ns: now_ns.saturating_add_signed(offset_ns) }
    }

    pub(crate) fn trusts_wall(&self, now_ns: u64) -> bool {
        self.wall.last_step.lock().is_some_and(|it| now_ns >= it.trusted_ns)
    }

    /// Moves the buckets of some more shards to the wall clock, if that is trusted and they have yet to follow.
    pub(crate) fn follow_step(&self, now_ns: u64, plan: &ActivePlan) {
        let mut visits = 0;
        while visits < VISITS_MAX
            && let Some(index) = self.take_unfollowed_shard(now_ns)
        {
            visits += self.lock(index, now_ns, plan).expect("the plan is pinned").redate();
        }
    }

    fn take_unfollowed_shard(&self, now_ns: u64) -> Option<usize> {
        let mut last_step = self.wall.last_step.lock();
        let step = last_step.as_mut()?;
        if now_ns < step.trusted_ns || step.followed == self.shards() {
            return None;
        }
        step.followed += 1;
        Some(step.followed - 1)
    }
}

impl<'s> LockedShard<'s> {
    /// Moves each calendar's bucket to the period that the wall clock names. Returns how many buckets it has seen.
    fn redate(&mut self) -> usize {
        let ids: Vec<_> = self.shard.ids_with_usage().collect();
        for &id in &ids {
            if self.is_misdated(id) {
                self.with(id, Self::redate_bucket);
            }
        }
        ids.len()
    }

    fn is_misdated(&mut self, id: BucketId) -> bool {
        if !self.parameters_of(id).is_some_and(|it| it.has_calendar()) {
            return false;
        }
        let mut copy = self.copy(id);
        let Some((parameters, usage)) = copy.split() else { return false };
        let window = parameters.window().expect("a calendar has windows");
        let counts = [usage.spent.count(), usage.unreplicated.as_ref().and_then(|it| it.count())];
        let mut counts = counts.into_iter().flatten().filter_map(Count::window);
        self.counts_beside(id) || counts.any(|count| window.redated(&count, self.now).is_some())
    }

    fn redate_bucket(&mut self, bucket: &mut OpenBucket<'s>) {
        let id = bucket.id;
        let Some(rule) = self.plan.rule(id.rule_number) else { return };
        let Some((parameters, usage)) = bucket.split() else { return };
        let BucketUsage { spent, unreplicated, .. } = &mut *usage;
        let (counter, now) = (parameters.counter().expect("a calendar counts"), self.now);
        let window = parameters.window().expect("a calendar has windows");
        if let Spent::Count(count) = spent {
            redate(window, count, rule.coverage(), now);
        }
        if let Some(apart) = unreplicated.as_mut().filter(|it| it.count().is_some()) {
            apart.change_count(counter, now, |count| redate(window, count, rule.coverage(), now));
        }
        self.recall_outlived(id, parameters, usage);
    }
}

fn redate(window: &WindowCounter, count: &mut Count, coverage: &Coverage, now: Now) {
    let Some(redated) = count.window().and_then(|it| window.redated(&it, now)) else { return };
    *count = Count::Window(redated.count);
    if let Some(unix_ns) = redated.doubted_ns {
        coverage.note_loss(unix_ns);
    }
}

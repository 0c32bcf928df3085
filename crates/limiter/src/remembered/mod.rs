//! The usage of a key that its present quota cannot hold. `usage.md` of this crate has the model.
//!
//! It decides no check, until the bucket has a quota that *recalls* it. The store and the leader of the
//! exact limits follow the same rules, which are all here.

mod usage;

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use compact::CompactSort;
use smallvec::SmallVec;

pub(crate) use self::usage::{PresentUsage, RememberedUsage};
use crate::algorithm::{Counter, Now};
use crate::bucket::{Freed, Parameters, Sides, Spent, saturated};
use crate::model::{MergeBase, Op, SavedBucket, TailRow, When};

/// Turns the identity of a limit, or the hash of an exact bucket, into that of its remembered usage.
pub(crate) const REMEMBERED: u64 = u64::from_le_bytes(*b"remember");

/// What one bucket remembers. The usage that lasts longest is first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remembered(SmallVec<[RememberedUsage; 1]>);

/// The base of one bucket's merge.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketBase {
    pub(crate) side: MergeBase,
    /// Whether that is one side, whose bucket would have all usage that suits this node's quota.
    pub(crate) is_uncut: bool,
}

impl Remembered {
    /// With more usages than this, the one goes whose units last least.
    pub(crate) const LEN_MAX: usize = 4;

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = RememberedUsage> {
        self.0.iter().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether what the bucket counts also counts in some of this usage.
    pub(crate) fn follows_bucket(&self) -> bool {
        self.iter().any(|it| it.name().is_none())
    }

    /// The most units in a usage to which those of the time `when` would add.
    pub(crate) fn units_in(&self, when: When, now_ns: u64) -> u64 {
        let counting = self.iter().filter(|it| it.name().is_none_or(|name| name == when));
        counting.map(|it| it.units(now_ns)).max().unwrap_or(0)
    }

    /// The time until all of it is forgotten.
    pub(crate) fn life_ns(&self, now_ns: u64) -> u64 {
        self.0.first().map_or(0, |it| it.life_ns(now_ns))
    }

    pub(crate) fn forget_ended(&mut self, now_ns: u64) {
        self.0.retain(|it| it.life_ns(now_ns) > 0);
    }

    /// Remembers `usage`. It may describe the same units as another, so the two never add up.
    pub(crate) fn keep(&mut self, usage: RememberedUsage, now_ns: u64) {
        let usage = self.iter().fold(usage, RememberedUsage::joined);
        if self.iter().any(|it| it.covers(&usage, now_ns)) {
            return;
        }
        self.0.retain(|it| !usage.covers(it, now_ns));
        self.0.push(usage);
        self.forget_ended(now_ns);
        let weight =
            |it: &RememberedUsage| u128::from(it.units(now_ns)) * u128::from(it.life_ns(now_ns));
        self.0.compact_sort_by_key(|it| Reverse(weight(it)));
        self.0.truncate(Self::LEN_MAX);
        self.0.compact_sort_by_key(|it| Reverse(it.life_ns(now_ns)));
    }

    /// Remembers the `usage` that a bucket has had before it got `parameters`, unless those hold all of
    /// it. Returns whether they do not.
    pub(crate) fn offer(
        &mut self,
        usage: Option<RememberedUsage>,
        parameters: &Parameters,
        now: Now,
    ) -> bool {
        // Any request may change the parameters that it brings, so they are no quota that could
        // return. Slots are no usage: reservations hold them.
        if parameters.terms.is_some() || parameters.counter().is_some_and(Counter::has_slots) {
            return false;
        }
        // A log keeps the units that it has, however many, and knows their times better.
        let is_log = matches!(parameters.counter(), Some(Counter::Log(_)));
        let is_held = |it: &RememberedUsage| {
            it.to_spent(parameters, now).is_some() && (is_log || it.fits(parameters))
        };
        usage.filter(|it| !is_held(it)).map(|it| self.keep(it, now.ns)).is_some()
    }

    /// Takes out what `parameters` can hold, and returns the least usage that the bucket then has. If the
    /// quota `is_new`, usage that is only too large for it stays here, and the bucket gets its deepest debt.
    pub(crate) fn recall(&mut self, parameters: &Parameters, is_new: bool, now: Now) -> Spent {
        let mut least = Spent::Nothing;
        self.0.retain(|usage| {
            let Some(spent) = usage.to_spent(parameters, now) else { return true };
            let fits = usage.fits(parameters);
            if fits || is_new {
                least = least.larger(spent, parameters, now);
            }
            !fits
        });
        least
    }

    /// The units of [`Self::add`] for `op` with `cost`. The present quota cuts neither.
    pub(crate) fn change_of(op: Op, cost: u64) -> i64 {
        match op {
            Op::Peek => 0,
            Op::Check | Op::Debit => saturated(cost.into()),
            Op::Refund => 0_i64.saturating_sub_unsigned(cost),
            Op::Reset => i64::MIN,
        }
    }

    /// Counts `units` of the time `when`, or returns them if they are negative. A counter gets only those
    /// of its window, and a reset, which is `i64::MIN`. `raise` is as in [`RememberedUsage::add`].
    pub(crate) fn add(
        &mut self,
        when: When,
        units: i64,
        raise: Option<&Parameters>,
        now_ns: u64,
    ) -> Freed {
        let mut freed = Freed::default();
        for usage in &mut self.0 {
            match usage.name() {
                None => freed.repeated = freed.repeated.max(usage.add(units, raise, now_ns)),
                Some(name) if name == when || units == i64::MIN => {
                    let fallen = usage.add(units, raise, now_ns);
                    freed.counters.extend((fallen > 0).then_some((name, fallen)));
                }
                Some(_) => {}
            }
        }
        freed
    }

    /// Like [`Self::add`], for the units of a peer. They begin a counter if `parameters` lack their window.
    pub(crate) fn receive(
        &mut self,
        when: When,
        units: i64,
        raise: Option<&Parameters>,
        parameters: &Parameters,
        now: Now,
    ) {
        if units > 0
            && parameters.is_other_counter(when, now)
            && let Some(mut counter) = RememberedUsage::named(when, now)
            && !self.iter().any(|it| it.name() == Some(when))
        {
            counter.add(units, None, now.ns);
            return self.keep(counter, now.ns);
        }
        self.add(when, units, raise, now.ns);
    }

    /// Takes off a `grant`, which comes with its Unix time in milliseconds and its greatest age. Of its
    /// `units`, the bucket has found the least. Nothing says which other counter has them, so those stay.
    pub(crate) fn withdraw(
        &mut self,
        units: RangeInclusive<u64>,
        grant: (u64, u64),
        parameters: &Parameters,
        raise: Option<&Parameters>,
        now_ns: u64,
    ) {
        for usage in self.0.iter_mut().filter(|it| it.name().is_none()) {
            let certain = usage.units_of_grant(*units.end(), grant, parameters, now_ns);
            usage.add(-saturated(certain.max(*units.start()).into()), raise, now_ns);
        }
    }

    /// Merges what two members remember, by the rule of `bucket/merge.rs`: the usage of the `base`, plus the
    /// `late` rows of the other side. If both sides can be the base, or neither can, the larger sums stay.
    pub(crate) fn merge(
        Sides { mut own, mut theirs }: Sides<Self>,
        late: &Sides<Vec<TailRow>>,
        BucketBase { side: base, is_uncut }: BucketBase,
        raise: Option<&Parameters>,
        parameters: &Parameters,
        now: Now,
    ) -> Self {
        // Only a side that can be the base has seen all of the other but its late rows.
        let is_blank =
            |side: &Self, as_base| side.is_empty() && [as_base, MergeBase::Either].contains(&base);
        let is_blank = Sides {
            own: is_blank(&own, MergeBase::Own),
            theirs: is_blank(&theirs, MergeBase::Theirs),
        };
        own.catch_up([&late.own, &late.theirs], is_blank.theirs, raise, parameters, now);
        theirs.catch_up([&late.theirs, &late.own], is_blank.own, raise, parameters, now);
        let (mut merged, other) = match base {
            MergeBase::Theirs => (theirs, own),
            _ => (own, theirs),
        };
        if matches!(base, MergeBase::Own | MergeBase::Theirs) && !merged.is_empty() {
            return merged;
        }
        // A base that remembers nothing may have had no place for the usage of the other side.
        let is_held = |it: &RememberedUsage| is_uncut && it.to_spent(parameters, now).is_some();
        other.iter().filter(|it| !is_held(it)).for_each(|it| merged.keep(it, now.ns));
        merged
    }

    /// Applies the `late` rows of the other side of a merge, which has not seen the `unseen` ones.
    fn catch_up(
        &mut self,
        [unseen, late]: [&[TailRow]; 2],
        is_other_blank: bool,
        raise: Option<&Parameters>,
        parameters: &Parameters,
        now: Now,
    ) {
        // No return can have meant units that it had not seen. But those of a raise are interim.
        let floors = self.part_in(if raise.is_none() { unseen } else { &[] }, now.ns);
        // Returns come last, so that they find what they cancel. But one that preceded the usage of a
        // raise must not take that off in place of the older usage.
        let mut rows: Vec<_> = late.iter().collect();
        rows.compact_sort_by_key(|row| (row.units < 0) == raise.is_none());
        let before = self.0.clone();
        rows.iter().for_each(|row| self.receive(row.when, row.units, raise, parameters, now));
        // The history of an outlived period has expired with it, so the rows that it has already seem late too.
        for usage in self.0.iter_mut().filter(|it| it.is_outlived()) {
            let units =
                before.iter().filter(|it| it.is_outlived()).map(|it| it.units(now.ns)).max();
            let added = usage.units(now.ns).saturating_sub(units.unwrap_or(0));
            usage.add(-saturated(added.into()), None, now.ns);
        }
        // A side that has reset most of this usage, and remembers none, has nothing left of what it has
        // seen. Its rows need not add up to that, because those of its earlier returns may have expired.
        if is_other_blank {
            self.0.retain(|usage| {
                let halfway_ns = now.ns.saturating_add(usage.life_ns(now.ns) / 2);
                let resets = late.iter().filter(|row| row.is_live_reset(halfway_ns));
                let forgiven =
                    resets.map(|row| row.units.unsigned_abs()).fold(0, u64::saturating_add);
                usage.units(now.ns) >= forgiven
            });
        }
        floors.iter().for_each(|it| self.keep(it, now.ns));
    }

    /// The part of each usage that `rows` explain.
    fn part_in(&self, rows: &[TailRow], now_ns: u64) -> Self {
        let mut parts = self.0.clone();
        for usage in &mut parts {
            let own = rows.iter().filter(|row| usage.name().is_none_or(|it| it == row.when));
            let units = own.map(|row| row.units).fold(0, i64::saturating_add).max(0);
            let rest = usage.units(now_ns).saturating_sub(units.unsigned_abs());
            usage.add(-saturated(rest.into()), None, now_ns);
        }
        Self(parts)
    }

    /// Its records for a journal or a peer. The usage that lasts longest is last, because former releases
    /// keep only that record.
    pub(crate) fn save(
        &self,
        rule: u64,
        hash: u64,
        now_ns: u64,
    ) -> impl Iterator<Item = SavedBucket> {
        let lasting = self.0.iter().rev().filter(move |it| it.life_ns(now_ns) > 0);
        lasting.map(move |it| SavedBucket { rule, hash, terms: None, usage: it.save(now_ns) })
    }
}

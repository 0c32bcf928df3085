//! Usage that a bucket's present quota cannot hold.
//!
//! A smaller quota cuts a level to its maximum debt, and a shorter one forgets usage early. The usage
//! is then remembered for as long as the former quota would have counted it. It
//! decides nothing until the bucket has a quota that can hold it again.

use crate::algorithm::{Algorithm, Count, Counter, Now, WindowCount, WindowCounter};
use crate::bucket::{LocalBucket, Parameters, Spent, saturated};
use crate::model::{Op, SavedUsage, When};

const MS: u64 = 1_000_000;
/// Usage that ends less than this much earlier is not worth remembering. Clocks differ as much.
pub(super) const TOLERANCE_NS: u64 = 2_000 * MS;
/// Usage that ends sooner than this never takes the place of usage that lasts longer.
const BRIEF_NS: u64 = 3_600_000 * MS;
/// Turns the identity of a limit, or the hash of an exact bucket, into that of its remembered usage.
pub(crate) const REMEMBERED: u64 = u64::from_le_bytes(*b"remember");

/// It has the shape of a sliding window, whatever the algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RememberedUsage {
    /// The units of a level, which refill evenly until the end.
    refilling: u64,
    /// The units that count until the end.
    fixed: u64,
    /// What an operator's brief raise has admitted since. It is never recalled, or the raise would end
    /// in debt. Returns take it first, so that they do not free older usage.
    interim: u64,
    /// The time from its beginning to its end.
    span_ms: u64,
    ends_ns: u64,
    /// The start of its window in Unix time, which a billing period keeps. Other usage has 0.
    start_ms: u64,
}

impl RememberedUsage {
    /// Describes usage that was `saved` some `age_ns` ago, for a bucket that now has
    /// `parameters`. A log that does not name its period lasts for `life_ns_max`. So does a level whose
    /// debt is so deep that it would take longer.
    pub(crate) fn of(
        (saved, age_ns): (&SavedUsage, u64),
        life_ns_max: u64,
        parameters: &Parameters,
        now_ns: u64,
    ) -> Option<Self> {
        let (refilling, fixed, life_ns) = match *saved {
            SavedUsage::Nothing => return None,
            SavedUsage::Level { missing, per_ns, per_unit } => {
                let missing = missing.checked_sub(age_ns.checked_mul(per_ns)?)?;
                let life_ns = missing.checked_div(per_ns)?.min(life_ns_max);
                (missing.div_ceil(per_unit.max(1)), 0, life_ns)
            }
            SavedUsage::Window { start_ms, length_ms, left_ns, units: [_, current, _] }
                if let Some(Counter::Window(window)) = parameters.counter()
                    && !window.is_sliding() =>
            {
                let left_ns = left_ns.checked_sub(age_ns).filter(|ns| *ns > 0)?;
                (0, current, window.continued_end_ns(start_ms, length_ms, left_ns))
            }
            SavedUsage::Window { length_ms, left_ns, units: [previous, current, _], .. } => {
                let weighted = part(previous, left_ns.saturating_sub(age_ns) / MS, length_ms);
                let next_ns = if current > 0 { length_ms.saturating_mul(MS) } else { 0 };
                let life_ns = left_ns.saturating_add(next_ns).checked_sub(age_ns)?;
                (0, current.saturating_add(weighted), life_ns)
            }
            SavedUsage::Log(ref ages) if let Some(period_ms) = saved.log_period_ms() => {
                let left_ms =
                    |age_ms: u64| period_ms.saturating_sub(age_ms.saturating_add(age_ns / MS));
                let counting = ages.iter().filter(|(age_ms, _)| left_ms(*age_ms) > 0);
                let units = counting.map(|(_, units)| *units).fold(0, u64::saturating_add);
                let (newest_ms, _) = ages[0];
                (0, units, left_ms(newest_ms).saturating_mul(MS))
            }
            SavedUsage::Log(ref ages) => {
                (0, ages.iter().map(|it| it.1).fold(0, u64::saturating_add), life_ns_max)
            }
        };
        let usage = Self {
            refilling,
            fixed,
            interim: 0,
            span_ms: life_ns / MS,
            ends_ns: now_ns.saturating_add(life_ns),
            start_ms: if let SavedUsage::Window { start_ms, .. } = *saved { start_ms } else { 0 },
        };
        (life_ns > TOLERANCE_NS && usage.units(now_ns) > 0).then_some(usage)
    }

    /// No usage, for as long as `parameters` would count a whole quota that is spent `now`.
    pub(crate) fn empty(parameters: &Parameters, now: Now) -> Self {
        let window = parameters.window().filter(|it| !it.is_sliding());
        let count = window.map(|it| it.count_at(None, now));
        let refilled_ns = now.ns.saturating_add(parameters.refill_ns(parameters.capacity()));
        let ends_ns = count.map_or(refilled_ns, |it| it.ends_ns);
        let start_ms = count.map_or(0, |it| it.start_ms);
        let span_ms = (ends_ns - now.ns) / MS;
        Self { refilling: 0, fixed: 0, interim: 0, span_ms, ends_ns, start_ms }
    }

    /// The time until it is forgotten.
    pub(crate) fn life_ns(&self, now_ns: u64) -> u64 {
        self.ends_ns.saturating_sub(now_ns)
    }

    fn unrefilled(&self, now_ns: u64) -> u64 {
        part(self.refilling, self.life_ns(now_ns) / MS, self.span_ms)
    }

    pub(super) fn units(&self, now_ns: u64) -> u64 {
        if now_ns < self.ends_ns { self.unrefilled(now_ns).saturating_add(self.fixed) } else { 0 }
    }

    /// All that returns could take off.
    pub(crate) fn returnable(&self, now_ns: u64) -> u64 {
        self.units(now_ns).saturating_add(self.interim)
    }

    /// Whether this is worth more than `other`. A bucket remembers only one.
    pub(crate) fn supersedes(&self, other: &Self, now_ns: u64) -> bool {
        self.units(now_ns) > other.units(now_ns)
            && self.life_ns(now_ns) >= other.life_ns(now_ns).min(BRIEF_NS)
    }

    /// Whether this usage counts for longer than a bucket with `parameters` keeps any.
    pub(super) fn outlasts(&self, parameters: &Parameters) -> bool {
        self.span_ms.saturating_mul(MS).saturating_sub(TOLERANCE_NS) > parameters.lifetime_ns()
    }

    /// Counts `units` more. `raise` is the operator's override under which they were spent, if that is
    /// larger than the key's quota. Negative units come off, and the result says how many there were.
    pub(crate) fn add(&mut self, units: i64, raise: Option<&Parameters>, now_ns: u64) -> u64 {
        if units >= 0 {
            let is_interim = raise.is_some_and(|it| self.outlasts(it));
            let sum = if is_interim { &mut self.interim } else { &mut self.fixed };
            *sum = sum.saturating_add_signed(units);
            return 0;
        }
        let (before, mut rest) = (self.unrefilled(now_ns), units.unsigned_abs());
        let mut after = before;
        for sum in [&mut self.interim, &mut self.fixed, &mut after] {
            (*sum, rest) = (sum.saturating_sub(rest), rest.saturating_sub(*sum));
        }
        self.refilling = part(self.refilling, after, before);
        units.unsigned_abs() - rest
    }

    /// The argument of [`Self::add`] for `op` with `cost`. The present quota cuts neither.
    pub(crate) fn change_of(op: Op, cost: u64) -> i64 {
        match op {
            Op::Peek => 0,
            Op::Check | Op::Debit => saturated(cost.into()),
            Op::Refund => -saturated(cost.into()),
            Op::Reset => i64::MIN,
        }
    }

    /// The time to use for the return of a reservation from `when`, in a bucket with remembered
    /// usage. `None` means that its units no longer count. A level must not judge that by its
    /// present pace.
    pub(crate) fn return_time(when: When, parameters: &Parameters, now: Now) -> Option<When> {
        match when {
            When::Untimed => None,
            When::At { ns } if parameters.level().is_some() => {
                (now.ns < ns).then_some(When::At { ns: u64::MAX })
            }
            When::Window { start_ms, length_ms } if parameters.is_fixed() => {
                (now.unix_ns / MS < start_ms.saturating_add(length_ms)).then_some(when)
            }
            When::At { .. } | When::Window { .. } => Some(when),
        }
    }

    /// How many of `units` are certainly part of this usage, if a bucket with the algorithm of
    /// `parameters` has granted them at the Unix time `granted_ms`, and at most `age_ns` ago.
    pub(crate) fn units_of_grant(
        &self,
        units: u64,
        granted_ms: u64,
        age_ns: u64,
        parameters: &Parameters,
        now_ns: u64,
    ) -> u64 {
        let remembered_for_ms = self.span_ms.saturating_sub(self.life_ns(now_ns) / MS);
        let earlier_ms = (age_ns / MS).saturating_sub(remembered_for_ms);
        // What is granted after the beginning counts in full until the end.
        if earlier_ms == 0 {
            return units;
        }
        match parameters.counter() {
            Some(Counter::Window(_)) if granted_ms >= self.start_ms => units,
            // The former period of a log is unknown, but it is no shorter than the span.
            Some(Counter::Log(_)) if earlier_ms < self.span_ms => units,
            Some(_) => 0,
            None => {
                let left =
                    part(self.refilling, self.span_ms.saturating_sub(earlier_ms), self.span_ms);
                let refilled_before = self.refilling - left;
                units.saturating_sub(refilled_before).min(self.unrefilled(now_ns))
            }
        }
    }

    /// Whether `bucket`, which has got this usage, *holds* it: its quota [suits](Self::suits) the usage,
    /// and nothing is left over that would have to stay remembered.
    pub(crate) fn is_held_by(&self, bucket: &LocalBucket<'_>) -> bool {
        // A log that has the units keeps any debt, and knows their times better.
        let is_log = matches!(bucket.parameters.counter(), Some(Counter::Log(_)));
        self.suits(bucket)
            && (is_log || self.after_recall(bucket.parameters, bucket.now.ns).is_none())
    }

    /// Whether the quota of `bucket` *suits* this usage: it would not forget it early, and its maximum
    /// debt covers the refilling part. Only then is the usage recalled.
    ///
    /// It tests the usage as it was first remembered. Otherwise the last remains of a monthly quota
    /// would move into a quota per minute.
    fn suits(&self, bucket: &LocalBucket<'_>) -> bool {
        let (parameters, reading) = (bucket.parameters, bucket.read());
        // A level that refills faster only because it is larger forgets nothing.
        let lasts = parameters.level().is_some()
            || self.life_ns(bucket.now.ns).saturating_sub(TOLERANCE_NS)
                <= reading.reset_after.to_ns();
        lasts && !self.outlasts(parameters) && self.refilling <= parameters.debit_max()
    }

    /// What stays remembered after [`Self::recall`]: all, if it exceeds the maximum debt. A sliding
    /// window takes such a debt whole, but a log would need memory for each unit.
    pub(crate) fn after_recall(&self, parameters: &Parameters, now_ns: u64) -> Option<Self> {
        let (refilling, span_ms) = (self.units(now_ns), self.life_ns(now_ns) / MS);
        match parameters.level() {
            _ if refilling <= parameters.debit_max() => None,
            Some(_) => Some(Self { refilling, fixed: 0, span_ms, ..*self }),
            None if parameters.window().is_some_and(WindowCounter::is_sliding) => None,
            None => Some(*self),
        }
    }

    /// Returns the usage under `parameters`, if those can hold it. `members` is as in [`Spent::load`].
    pub(crate) fn recall(
        &self,
        parameters: &Parameters,
        members: Option<usize>,
        now: Now,
    ) -> Option<Spent> {
        let units = self.units(now.ns);
        let mut spent = match &parameters.algorithm {
            _ if units == 0 => return Some(Spent::Nothing),
            Algorithm::Level(_) => {
                let saved = SavedUsage::Level { missing: units, per_ns: 0, per_unit: 1 };
                Spent::load((&saved, 0), parameters, members, now)
            }
            Algorithm::Count(Counter::Window(it)) if let Some(count) = self.to_period(it, now) => {
                return Some(Spent::Count(Count::Window(count)));
            }
            Algorithm::Count(counter) => Spent::Count(self.to_count(counter, units, now)),
        };
        self.suits(&LocalBucket { parameters, spent: &mut spent, now }).then_some(spent)
    }

    /// What a level owes when it gets `parameters` that are long enough for this usage, but too small:
    /// as much as after a direct move from the former quota.
    pub(crate) fn to_debt(
        self,
        parameters: &Parameters,
        members: Option<usize>,
        now: Now,
    ) -> Option<Spent> {
        let missing = self.units(now.ns).min(parameters.debit_max());
        let saved = SavedUsage::Level { missing, per_ns: 0, per_unit: 1 };
        let is_owed =
            missing > 0 && self.refilling > parameters.debit_max() && !self.outlasts(parameters);
        is_owed.then(|| Spent::load((&saved, 0), parameters, members, now))
    }

    /// The billing period that this usage comes from, if `window` continues it.
    fn to_period(self, window: &WindowCounter, now: Now) -> Option<WindowCount> {
        let Self { start_ms, ends_ns, .. } = self;
        let end_ms = now.unix_ns.saturating_add(self.life_ns(now.ns)) / MS;
        let count =
            WindowCount { start_ms, ends_ns, previous: 0, current: self.units(now.ns), next: 0 };
        window.continue_period(count, end_ms.checked_sub(start_ms)?, now)
    }

    /// Dates all `units` so that they end about when this usage does.
    fn to_count(self, counter: &Counter, units: u64, now: Now) -> Count {
        let (mut count, period_ns) = (counter.fresh(now), counter.period().to_ns());
        match (counter, &mut count) {
            (Counter::Window(window), Count::Window(count)) => {
                let ends_sooner = self.ends_ns <= count.ends_ns.saturating_add(TOLERANCE_NS);
                *(if window.is_sliding() && ends_sooner {
                    &mut count.previous
                } else {
                    &mut count.current
                }) = units;
            }
            (_, count) => {
                let when = When::At { ns: self.ends_ns.saturating_sub(period_ns) };
                counter.add(count, when, saturated(units.min(2 * counter.limit()).into()), now);
            }
        }
        count
    }

    /// Describes it for a journal or the voters' table.
    pub(crate) fn save(&self, now_ns: u64) -> SavedUsage {
        let (left_ns, units) = (self.life_ns(now_ns), [self.refilling, self.fixed, self.interim]);
        SavedUsage::Window { start_ms: self.start_ms, length_ms: self.span_ms, left_ns, units }
    }

    /// The inverse of [`Self::save`], unless the usage has ended.
    pub(crate) fn load((saved, age_ns): (&SavedUsage, u64), now_ns: u64) -> Option<Self> {
        let SavedUsage::Window { start_ms, length_ms, left_ns, units: [refilling, fixed, interim] } =
            *saved
        else {
            return None;
        };
        let ends_ns = now_ns.saturating_add(left_ns.checked_sub(age_ns)?);
        Some(Self { refilling, fixed, interim, span_ms: length_ms, ends_ns, start_ms })
    }
}

/// `units` times `left` of `all`, rounded up, and at most `units`.
fn part(units: u64, left: u64, all: u64) -> u64 {
    let part = (u128::from(units) * u128::from(left.min(all))).div_ceil(all.max(1).into());
    u64::try_from(part).expect("it is at most the units")
}

//! One usage that a bucket remembers: another counter, or what a former quota would still count.

use crate::algorithm::{Algorithm, Count, Counter, Now};
use crate::bucket::{Parameters, Spent, saturated};
use crate::model::{SavedUsage, When};

const MS: u64 = 1_000_000;
/// Usage that ends less than this much earlier is not worth remembering. Clocks differ as much.
const TOLERANCE_NS: u64 = 2_000 * MS;
/// No chunk is on its way for longer. A larger difference in the end of a counter comes from a wrong clock.
const TRANSIT_NS_MAX: u64 = 60_000 * MS;
/// Marks the saved start of a counter. Former releases take it for the usage of a former quota.
const IS_COUNTER: u64 = 1 << 63;
/// Marks the saved start of an [outlived](RememberedUsage::outlived) period.
const IS_OUTLIVED: u64 = 1 << 62;

/// It has the shape of a sliding window, whatever the algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RememberedUsage {
    /// The units of a level, which refill evenly until the end.
    refilling: u64,
    /// The units that count until the end.
    fixed: u64,
    /// What an operator's brief raise has admitted since. It is never recalled, or the raise would end
    /// in debt. Returns take it first, so that they do not free older usage. A counter has the units of
    /// the window before its own here instead, which former releases thus never recall.
    interim: u64,
    /// The time from its beginning to its end.
    span_ms: u64,
    ends_ns: u64,
    /// The start of its window in Unix time, or 0 without one. See also [`IS_COUNTER`] and [`IS_OUTLIVED`].
    start_ms: u64,
}

impl RememberedUsage {
    /// Like [`Self::of`], for usage that travels to a peer or comes from a disk. What ends within the
    /// difference of two clocks is not worth that.
    pub(crate) fn if_lasting(
        saved: (&SavedUsage, u64),
        life_ns_max: u64,
        parameters: &Parameters,
        now_ns: u64,
    ) -> Option<Self> {
        let usage = Self::of(saved, life_ns_max, parameters, now_ns)?;
        (usage.name().is_some() || usage.life_ns(now_ns) > TOLERANCE_NS).then_some(usage)
    }

    /// Describes usage that was `saved` some `age_ns` ago, for a bucket that now has
    /// `parameters`. A log that does not name its period lasts for `life_ns_max`. So does a level whose
    /// debt is so deep that it would take longer.
    pub(crate) fn of(
        (saved, age_ns): (&SavedUsage, u64),
        life_ns_max: u64,
        parameters: &Parameters,
        now_ns: u64,
    ) -> Option<Self> {
        let usage = match *saved {
            SavedUsage::Nothing => return None,
            SavedUsage::Level { missing, per_ns, per_unit } => {
                let missing = missing.checked_sub(age_ns.checked_mul(per_ns)?)?;
                return Self::level(missing, [per_ns, per_unit.max(1)], life_ns_max, now_ns);
            }
            SavedUsage::Window { start_ms, length_ms, left_ns, units } if parameters.is_fixed() => {
                let left_ns = left_ns.checked_sub(age_ns)?;
                return Self::counter(start_ms, length_ms, left_ns, now_ns)?.with_windows(units);
            }
            SavedUsage::Window { start_ms, length_ms, left_ns, units: [previous, current, _] } => {
                let weighted = part(previous, left_ns.saturating_sub(age_ns) / MS, length_ms);
                let next_ns = if current > 0 { length_ms.saturating_mul(MS) } else { 0 };
                let life_ns = left_ns.saturating_add(next_ns).checked_sub(age_ns)?;
                let fixed = current.saturating_add(weighted);
                Self { fixed, start_ms, ..Self::lasting(life_ns, now_ns) }
            }
            SavedUsage::Log(ref ages) => match saved.log_period_ms() {
                Some(period_ms) => Self::log(ages, period_ms, age_ns, now_ns),
                None => {
                    let fixed = ages.iter().map(|it| it.1).fold(0, u64::saturating_add);
                    Self { fixed, ..Self::lasting(life_ns_max, now_ns) }
                }
            },
        };
        (usage.units(now_ns) > 0).then_some(usage)
    }

    /// This counter with the units of its previous and its current window, unless both are empty.
    fn with_windows(self, [previous, current, _]: [u64; 3]) -> Option<Self> {
        // The largest number is the leader's mark of an emptied row.
        let interim = if previous < u64::MAX { previous } else { 0 };
        (current > 0 || interim > 0).then_some(Self { fixed: current, interim, ..self })
    }

    /// A log whose units had these `ages`, newest first, `age_ns` ago. All count as long as the newest.
    fn log(ages: &[(u64, u64)], period_ms: u64, age_ns: u64, now_ns: u64) -> Self {
        let left_ms = |age_ms: u64| period_ms.saturating_sub(age_ms.saturating_add(age_ns / MS));
        let counting = ages.iter().filter(|(age_ms, _)| left_ms(*age_ms) > 0);
        let fixed = counting.map(|(_, units)| *units).fold(0, u64::saturating_add);
        let (newest_ms, _) = ages[0];
        Self { fixed, ..Self::lasting(left_ms(newest_ms).saturating_mul(MS), now_ns) }
    }

    /// A level that lacks `missing` ticks. It begins with whole units, as much earlier as their rest has taken to
    /// refill. To round that up instead would cost a key its refill at each change of its plan.
    fn level(
        missing: u64,
        [per_ns, per_unit]: [u64; 2],
        life_ns_max: u64,
        now_ns: u64,
    ) -> Option<Self> {
        let life_ns = missing.checked_div(per_ns).filter(|ns| *ns > 0)?;
        let refilling = missing.div_ceil(per_unit);
        if life_ns > life_ns_max {
            return (life_ns_max > 0)
                .then(|| Self { refilling, ..Self::lasting(life_ns_max, now_ns) });
        }
        let whole = refilling.saturating_mul(per_unit);
        let span_ms = (whole / per_ns).div_ceil(MS);
        let ends_ns = now_ns.saturating_add(part(span_ms.saturating_mul(MS), missing, whole));
        Some(Self { refilling, span_ms, ends_ns, ..Self::lasting(0, now_ns) })
    }

    /// Describes a calendar's period that was `saved` with `age_ns` and still ran then, if the wall clock says
    /// that it is gone. That clock may be wrong, so the units wait for as long as the period had left. Like those
    /// of a former quota, they grow with all that the key spends meanwhile.
    pub(crate) fn outlived(
        saved: &SavedUsage,
        age_ns: u64,
        parameters: &Parameters,
        now: Now,
    ) -> Option<Self> {
        let SavedUsage::Window { start_ms, length_ms, left_ns, units: [_, fixed @ (1..), _] } =
            *saved
        else {
            return None;
        };
        let window = parameters.window().filter(|_| parameters.has_calendar())?;
        let life_ns = left_ns.checked_sub(age_ns)?;
        let is_own = !parameters.is_other_counter(When::Window { start_ms, length_ms }, now);
        let usage =
            Self { fixed, start_ms: start_ms | IS_OUTLIVED, ..Self::lasting(life_ns, now.ns) };
        (is_own && window.has_outlived(start_ms, now)).then_some(usage)
    }

    /// Whether it comes from [`Self::outlived`].
    pub(super) fn is_outlived(&self) -> bool {
        self.start_ms & IS_OUTLIVED != 0
    }

    /// Whether this is an [outlived](Self::outlived) period, and not the one in which `parameters` count.
    fn is_still_outlived(&self, parameters: &Parameters, now: Now) -> bool {
        let current_ms = || parameters.window().map(|it| it.count_at(None, now).start_ms);
        self.is_outlived() && current_ms() != Some(self.start_ms ^ IS_OUTLIVED)
    }

    /// The empty counter of the window `when`, unless that has ended or is very short.
    pub(super) fn named(when: When, now: Now) -> Option<Self> {
        let When::Window { start_ms, length_ms } = when else { return None };
        let end_ns = start_ms.saturating_add(length_ms).saturating_mul(MS);
        Self::counter(start_ms, length_ms, end_ns.checked_sub(now.unix_ns)?, now.ns)
    }

    /// Takes the transit off a peer's counter. Its record says how much time was left when it was sent.
    pub(crate) fn without_transit(self, now: Now) -> Self {
        let ends_ns = self.name().and_then(|it| Self::named(it, now)).map(|it| it.ends_ns);
        let possible = self.ends_ns.saturating_sub(TRANSIT_NS_MAX)..self.ends_ns;
        Self { ends_ns: ends_ns.filter(|it| possible.contains(it)).unwrap_or(self.ends_ns), ..self }
    }

    /// An empty usage that lasts as long as `parameters` count new `units`, unless those have a name.
    pub(crate) fn awaiting(units: i64, parameters: &Parameters, now: Now) -> Option<Self> {
        if units <= 0 || parameters.is_fixed() {
            return None;
        }
        let life_ns = match parameters.counter() {
            None => parameters.refill_ns(units.unsigned_abs()),
            Some(counter) => {
                let mut count = counter.fresh(now);
                counter.add(&mut count, counter.when(None, now), 1, now);
                counter.life_ns(Some(&count), now)
            }
        };
        Some(Self::lasting(life_ns.min(parameters.lifetime_ns()), now.ns))
    }

    fn counter(start_ms: u64, span_ms: u64, life_ns: u64, now_ns: u64) -> Option<Self> {
        // A clock step can extend a window by half of its length.
        let life_ns = life_ns.min(span_ms.saturating_mul(2 * MS));
        let start_ms = start_ms | IS_COUNTER;
        (life_ns > 0 && span_ms > TOLERANCE_NS / MS).then(|| Self {
            start_ms,
            span_ms,
            ..Self::lasting(life_ns, now_ns)
        })
    }

    fn lasting(life_ns: u64, now_ns: u64) -> Self {
        let ends_ns = now_ns.saturating_add(life_ns);
        Self { refilling: 0, fixed: 0, interim: 0, span_ms: life_ns / MS, ends_ns, start_ms: 0 }
    }

    /// Its window, if it is a counter.
    pub(super) fn name(&self) -> Option<When> {
        let start_ms = self.start_ms.checked_sub(IS_COUNTER)?;
        Some(When::Window { start_ms, length_ms: self.span_ms })
    }

    /// If it is a counter: its start and end in Unix milliseconds, and the units of the window before it and of
    /// its own.
    pub(crate) fn to_counter(self) -> Option<((u64, u64), [u64; 2])> {
        let start_ms = self.start_ms.checked_sub(IS_COUNTER)?;
        Some(((start_ms, start_ms.saturating_add(self.span_ms)), [self.interim, self.fixed]))
    }

    /// The time until it is forgotten.
    pub(crate) fn life_ns(&self, now_ns: u64) -> u64 {
        self.ends_ns.saturating_sub(now_ns)
    }

    /// Like [`Self::life_ns`], less what its copies can differ by. Each transit and each start delays the end.
    fn least_life_ns(&self, now_ns: u64) -> u64 {
        let drift_ns = self.span_ms.saturating_mul(MS / 1_000);
        self.life_ns(now_ns).saturating_sub(TOLERANCE_NS).saturating_sub(drift_ns)
    }

    fn unrefilled(&self, now_ns: u64) -> u64 {
        part(self.refilling, self.life_ns(now_ns), self.span_ms.saturating_mul(MS))
    }

    /// Like [`Self::units`], but in ticks, of which a unit has `per_unit`. It must not have ended.
    fn ticks(&self, per_unit: u64, now_ns: u64) -> u64 {
        let span_ns = u128::from(self.span_ms.saturating_mul(MS).max(1));
        let scaled = u128::from(self.refilling) * span_ns.min(self.life_ns(now_ns).into());
        let units = scaled / span_ns + u128::from(self.fixed);
        let rest = (scaled % span_ns * u128::from(per_unit)).div_ceil(span_ns);
        let ticks = units.saturating_mul(per_unit.into()).saturating_add(rest);
        u64::try_from(ticks).unwrap_or(u64::MAX)
    }

    pub(crate) fn units(&self, now_ns: u64) -> u64 {
        if now_ns < self.ends_ns { self.unrefilled(now_ns).saturating_add(self.fixed) } else { 0 }
    }

    /// Whether `other` adds nothing to this usage. A peer's copy has not aged in transit, and two members
    /// must not trade that difference.
    pub(super) fn covers(&self, other: &Self, now_ns: u64) -> bool {
        if self.name().is_some() || other.name().is_some() {
            let has_all = self.fixed >= other.fixed && self.interim >= other.interim;
            return self.name() == other.name() && has_all;
        }
        let later_ns = now_ns.saturating_add(TOLERANCE_NS);
        // Much shorter usage suits quotas that the longer one does not.
        self.span_ms / 2 <= other.span_ms
            && self.units(now_ns) >= other.units(later_ns)
            && self.life_ns(now_ns) >= other.least_life_ns(now_ns)
    }

    /// Raises both windows of a counter to those of `other`, if that is the same counter.
    pub(super) fn joined(self, other: Self) -> Self {
        if self.name().is_none() || self.name() != other.name() {
            return self;
        }
        Self {
            fixed: self.fixed.max(other.fixed),
            interim: self.interim.max(other.interim),
            ..self
        }
    }

    /// Whether this is usage of a former quota that counts for longer than a bucket with `parameters`
    /// keeps any. It tests the usage as it was first remembered. Otherwise the last remains of a monthly
    /// quota would move into a quota per minute.
    pub(crate) fn outlasts(&self, parameters: &Parameters) -> bool {
        self.exceeds(parameters.lifetime_ns())
    }

    /// Like [`Self::outlasts`], for a bucket with this lifetime.
    pub(crate) fn exceeds(&self, lifetime_ns: u64) -> bool {
        self.span_ms.saturating_mul(MS).saturating_sub(TOLERANCE_NS) > lifetime_ns
    }

    /// Counts `units` more. `raise` is the operator's override under which they were spent, if that is
    /// larger than the key's quota. Negative units come off, and the result says how many there were.
    pub(super) fn add(&mut self, units: i64, raise: Option<&Parameters>, now_ns: u64) -> u64 {
        if units >= 0 {
            let is_interim = self.name().is_none() && raise.is_some_and(|it| self.outlasts(it));
            let sum = if is_interim { &mut self.interim } else { &mut self.fixed };
            *sum = sum.saturating_add_signed(units);
            return 0;
        }
        let (before, mut rest) = (self.unrefilled(now_ns), units.unsigned_abs());
        let mut after = before;
        // No return reaches the window before a counter's.
        let skipped = usize::from(self.name().is_some());
        for sum in [&mut self.interim, &mut self.fixed, &mut after].into_iter().skip(skipped) {
            (*sum, rest) = (sum.saturating_sub(rest), rest.saturating_sub(*sum));
        }
        self.refilling = part(self.refilling, after, before);
        units.unsigned_abs() - rest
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
            When::At { .. } | When::Window { .. } => Some(when),
        }
    }

    /// How many of `units` are certainly part of this usage, if a bucket with the algorithm of
    /// `parameters` has granted them at the Unix time `granted_ms`, and at most `age_ns` ago.
    pub(super) fn units_of_grant(
        &self,
        units: u64,
        (granted_ms, age_ns): (u64, u64),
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

    /// Whether a bucket with `parameters` can count all of these units. Their refill does not change that,
    /// or a level would get a debt again that it has repaid.
    pub(super) fn fits(&self, parameters: &Parameters) -> bool {
        self.refilling.saturating_add(self.fixed) <= parameters.debit_max()
    }

    /// Returns as much of the usage as fits under `parameters`, if those *suit* it: they have its window,
    /// or would not forget it early.
    pub(super) fn to_spent(self, parameters: &Parameters, now: Now) -> Option<Spent> {
        let (units, left_ns) = (self.units(now.ns), self.life_ns(now.ns));
        let load = |saved| Spent::load((&saved, 0), parameters, None, now);
        if let Some(name @ When::Window { start_ms, length_ms }) = self.name() {
            let units = [self.interim, units, 0];
            let saved = SavedUsage::Window { start_ms, length_ms, left_ns, units };
            return (!parameters.is_other_counter(name, now)).then(|| load(saved));
        }
        let counter = match &parameters.algorithm {
            _ if self.outlasts(parameters) || self.is_still_outlived(parameters, now) => {
                return None;
            }
            _ if units == 0 => return Some(Spent::Nothing),
            // A level that refills faster only because it is larger forgets nothing.
            Algorithm::Level(level) => {
                let per_unit = level.per_unit();
                let missing = self.ticks(per_unit, now.ns);
                return Some(load(SavedUsage::Level { missing, per_ns: 0, per_unit }));
            }
            Algorithm::Count(counter) => counter,
        };
        let count = self.to_count(counter, units, now);
        let lasts = self.least_life_ns(now.ns) <= counter.life_ns(Some(&count), now);
        // Only a former release remembers a fixed window without its name, and may have stretched it.
        (lasts || parameters.is_fixed()).then_some(Spent::Count(count))
    }

    /// Dates all `units` so that they end about when this usage does.
    fn to_count(self, counter: &Counter, units: u64, now: Now) -> Count {
        let (mut count, period_ns) = (counter.fresh(now), counter.period().to_ns());
        match (counter, &mut count) {
            (Counter::Window(window), Count::Window(count)) => {
                let ends_sooner =
                    self.least_life_ns(now.ns) <= count.ends_ns.saturating_sub(now.ns);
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

    /// Describes it for a journal, a peer or the voters' table.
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

/// What a bucket itself counts, for a peer whose quota may differ. The default says nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PresentUsage {
    /// `None` means that it has none that lasts.
    pub(crate) usage: Option<RememberedUsage>,
    /// How long any usage can count in the bucket.
    pub(crate) lifetime_ns: u64,
}

impl PresentUsage {
    /// Describes a bucket with `parameters`, unless all its usage is short or has a name.
    pub(crate) fn of(usage: Option<RememberedUsage>, parameters: &Parameters) -> Option<Self> {
        let lifetime_ns = parameters.lifetime_ns();
        let is_needed = !parameters.is_fixed() && (usage.is_some() || lifetime_ns > TOLERANCE_NS);
        is_needed.then_some(Self { usage, lifetime_ns })
    }

    /// It travels as a remembered usage, with the lifetime in milliseconds in place of the interim units.
    pub(crate) fn save(self, now_ns: u64) -> SavedUsage {
        let usage = self.usage.unwrap_or(RememberedUsage::lasting(0, now_ns));
        RememberedUsage { interim: self.lifetime_ns / MS, ..usage }.save(now_ns)
    }

    /// The inverse of [`Self::save`], after [`RememberedUsage::load`].
    pub(crate) fn from_loaded(loaded: RememberedUsage) -> Self {
        let usage = (loaded.span_ms > 0).then_some(RememberedUsage { interim: 0, ..loaded });
        Self { usage, lifetime_ns: loaded.interim.saturating_mul(MS) }
    }
}

/// `units` times `left` of `all`, rounded up, and at most `units`.
fn part(units: u64, left: u64, all: u64) -> u64 {
    let part = (u128::from(units) * u128::from(left.min(all))).div_ceil(all.max(1).into());
    u64::try_from(part).expect("it is at most the units")
}

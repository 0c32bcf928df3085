//! One retired bucket. It has no parameters, so it ages by what its saved usage says of itself.

use crate::algorithm::Now;
use crate::model::{LOG_MAX, SavedBucket, SavedUsage, Terms, When};
use crate::remembered::{REMEMBERED, Remembered, RememberedUsage};

const MS: u64 = 1_000_000;
/// Releases up to 0.7.0 saved a log without its period. No log has a longer one than this.
const LOG_PERIOD_MS_MAX: u64 = 2 * 366 * 86_400_000;

#[derive(Debug)]
pub(super) struct RetiredBucket {
    pub(super) hash: u64,
    /// [`crate::internals::Rule::id`] of its limit.
    pub(super) rule: u64,
    /// The time that `usage` describes.
    pub(super) at_ns: u64,
    usage: SavedUsage,
    rare: Option<Box<RareParts>>,
}

#[derive(Debug, Default)]
struct RareParts {
    terms: Option<Terms>,
    remembered: Remembered,
}

impl RetiredBucket {
    /// Retires a bucket that was `saved` some `age_ns` ago.
    pub(super) fn new(saved: &SavedBucket, age_ns: u64, now_ns: u64) -> Self {
        let SavedBucket { rule, hash, terms, ref usage } = *saved;
        let rare = terms.map(|_| Box::new(RareParts { terms, remembered: Remembered::default() }));
        Self { hash, rule, at_ns: now_ns, usage: aged(usage, age_ns), rare }
    }

    pub(super) fn remember(
        &mut self,
        usages: impl IntoIterator<Item = RememberedUsage>,
        now_ns: u64,
    ) {
        for usage in usages {
            self.rare.get_or_insert_default().remembered.keep(usage, now_ns);
        }
    }

    fn remembered(&self) -> impl Iterator<Item = RememberedUsage> {
        self.rare.iter().flat_map(|it| it.remembered.iter())
    }

    /// Appends the records of a live bucket with this usage.
    pub(super) fn save(&self, now_ns: u64, out: &mut Vec<SavedBucket>) {
        let Self { rule, hash, .. } = *self;
        let terms = self.rare.as_ref().and_then(|it| it.terms);
        out.push(SavedBucket { rule, hash, terms, usage: aged(&self.usage, now_ns - self.at_ns) });
        out.extend(
            self.rare.iter().flat_map(|it| it.remembered.save(rule ^ REMEMBERED, hash, now_ns)),
        );
    }

    /// The time until none of its usage counts any more.
    pub(super) fn life_ns(&self, now_ns: u64) -> u64 {
        let own_ns = life_ns(&self.usage).saturating_sub(now_ns - self.at_ns);
        self.remembered().map(|it| it.life_ns(now_ns)).fold(own_ns, u64::max)
    }

    /// What a key would gain if the bucket were dropped: its units, times the seconds that they last.
    pub(super) fn weight(&self, now_ns: u64) -> u64 {
        let remembered = self.remembered().map(|it| it.units(now_ns)).max().unwrap_or(0);
        let seconds = self.life_ns(now_ns).div_ceil(1_000 * MS);
        units(&self.usage).max(remembered).saturating_mul(seconds)
    }

    /// Counts `units` more at the time `when`. Negative units come off.
    pub(super) fn add(&mut self, units: i64, when: When, now: Now) {
        self.advance(now.ns);
        let has_ended = when.has_ended(now.unix_ns);
        add(&mut self.usage, units, has_ended);
        if let Some(rare) = self.rare.as_mut().filter(|_| !has_ended) {
            rare.remembered.add(when, units, None, now.ns);
        }
    }

    /// Takes off what the bucket has beyond `units_max`. Returns whether it had more.
    pub(super) fn cap(&mut self, units_max: u64, now_ns: u64) -> bool {
        self.advance(now_ns);
        let mut excess = units(&self.usage).saturating_sub(units_max);
        let had_more = excess > 0;
        // The previous window gives its units first.
        for has_ended in [true, false] {
            add(&mut self.usage, 0_i64.saturating_sub_unsigned(excess), has_ended);
            excess = units(&self.usage).saturating_sub(units_max);
        }
        had_more
    }

    /// The ages of a log are whole milliseconds, so smaller steps would keep it from ageing.
    fn advance(&mut self, now_ns: u64) {
        let age_ns = (now_ns - self.at_ns) / MS * MS;
        if age_ns > 0 {
            self.usage = aged(&self.usage, age_ns);
            self.at_ns += age_ns;
        }
    }

    /// The memory that it has allocated.
    pub(super) fn heap_bytes(&self) -> usize {
        let times = if let SavedUsage::Log(ages) = &self.usage { ages.capacity() } else { 0 };
        times * size_of::<(u64, u64)>() + self.rare.as_ref().map_or(0, |_| size_of::<RareParts>())
    }
}

/// What is left of `usage` after `age_ns`.
fn aged(usage: &SavedUsage, age_ns: u64) -> SavedUsage {
    if age_ns >= life_ns(usage) {
        return SavedUsage::Nothing;
    }
    match *usage {
        SavedUsage::Nothing => SavedUsage::Nothing,
        SavedUsage::Level { missing, per_ns, per_unit } => {
            let missing = missing.saturating_sub(age_ns.saturating_mul(per_ns));
            SavedUsage::Level { missing, per_ns, per_unit }
        }
        SavedUsage::Window { start_ms, length_ms, left_ns, units } if age_ns < left_ns => {
            SavedUsage::Window { start_ms, length_ms, left_ns: left_ns - age_ns, units }
        }
        SavedUsage::Window { start_ms, length_ms, units: [_, current, next], .. } => {
            let start_ms = start_ms.saturating_add(length_ms);
            let left_ns = life_ns(usage) - age_ns;
            SavedUsage::Window { start_ms, length_ms, left_ns, units: [current, next, 0] }
        }
        SavedUsage::Log(ref ages) => {
            let period_ms = usage.log_period_ms();
            let older = ages.iter().map(|(ms, units)| (ms.saturating_add(age_ns / MS), *units));
            let counts = |(ms, units): &(u64, u64)| {
                *units > 0 && *ms < period_ms.unwrap_or(LOG_PERIOD_MS_MAX)
            };
            SavedUsage::Log(older.filter(counts).chain(period_ms.map(|ms| (ms, 0))).collect())
        }
    }
}

/// How long `usage` counts.
fn life_ns(usage: &SavedUsage) -> u64 {
    match *usage {
        SavedUsage::Nothing => 0,
        SavedUsage::Level { missing, per_ns, .. } => missing.div_ceil(per_ns.max(1)),
        SavedUsage::Window { length_ms, left_ns, units: [_, current, next], .. } => {
            // A sliding window also counts during the next one, and a calendar lists it then.
            let outlasts = current > 0 || next > 0;
            left_ns.saturating_add(if outlasts { length_ms.saturating_mul(MS) } else { 0 })
        }
        SavedUsage::Log(ref ages) => {
            let period_ms = usage.log_period_ms().unwrap_or(LOG_PERIOD_MS_MAX);
            let newest = ages.iter().find(|(_, units)| *units > 0);
            newest.map_or(0, |(age_ms, _)| period_ms.saturating_sub(*age_ms).saturating_mul(MS))
        }
    }
}

fn units(usage: &SavedUsage) -> u64 {
    match usage {
        SavedUsage::Nothing => 0,
        SavedUsage::Level { missing, per_unit, .. } => missing.div_ceil((*per_unit).max(1)),
        SavedUsage::Window { units, .. } => units.iter().copied().fold(0, u64::saturating_add),
        SavedUsage::Log(ages) => ages.iter().map(|it| it.1).fold(0, u64::saturating_add),
    }
}

/// Adds `units` to `usage`. If their window `has_ended`, they belong to the previous one.
fn add(usage: &mut SavedUsage, units: i64, has_ended: bool) {
    match usage {
        // Nothing says any more how this bucket counts.
        SavedUsage::Nothing => {}
        SavedUsage::Level { missing, per_unit, .. } => {
            let ticks = units.unsigned_abs().saturating_mul(*per_unit);
            *missing = if units < 0 {
                missing.saturating_sub(ticks)
            } else {
                missing.saturating_add(ticks)
            };
        }
        SavedUsage::Window { units: [previous, current, _], .. } => {
            let count = if has_ended { previous } else { current };
            *count = count.saturating_add_signed(units);
        }
        SavedUsage::Log(ages) if units > 0 => {
            // No log holds more than this, even in debt.
            if (ages.len() as u64) < 2 * LOG_MAX {
                ages.insert(0, (0, units.unsigned_abs()));
            }
        }
        SavedUsage::Log(ages) => {
            let mut rest = units.unsigned_abs();
            ages.retain_mut(|(_, units)| {
                let is_period = *units == 0;
                let taken = rest.min(*units);
                rest -= taken;
                *units -= taken;
                is_period || *units > 0
            });
        }
    }
}

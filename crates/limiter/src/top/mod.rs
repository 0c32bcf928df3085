//! The heavy hitters: for each limit, the keys with the most checks, denials and units.
//!
//! [`crate::counters`] picks a sample of the checks, so that the others cost next to nothing. Each
//! minute counts its samples in a [`Summary`] per limit. A reader adds the last minutes up.

mod ranking;
mod summary;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use compact::SortedMap;
use hashbrown::HashMap;
use parking_lot::Mutex;

pub use self::ranking::{KeyCount, KeyRanking, LimitTop, Top};
use self::summary::{Occurrence, Summary};
use crate::counters::{RuleCounters, Sample};
use crate::model::Reason;
use crate::plan::{Digester, KeyText, Names, Plan, Rule};

/// The number of whole minutes that a limiter remembers.
pub const TOP_MINUTES_MAX: u8 = 5;
/// A longer key keeps only the masks of its long values. If it is still longer, it is abbreviated to a
/// prefix and a digest.
const KEY_BYTES_MAX: usize = 256;
/// The limits per minute that have a summary of their checks, and likewise of their denials and
/// their units. With the longest keys, all summaries together then take about 70 MB.
const LIMITS_MAX: usize = 128;
/// A summary takes one event in two once it has counted twice this many, one in four at four
/// times as many, and so on.
const SAMPLES_PER_STEP: u64 = 4_096;
/// A sample costs as much as two or three checks, so this many checks hide its cost.
const ONE_IN_MAX: u64 = 256;
const MINUTE_NS: u64 = 60_000_000_000;

/// The summaries of the last minutes.
#[derive(Debug, Default)]
pub(crate) struct HeavyHitters {
    is_enabled: AtomicBool,
    /// When the current minute is over.
    due_ns: AtomicU64,
    minutes: Mutex<Minutes>,
    /// Samples the denials that belong to no limit, such as those of a ban.
    pub(crate) refusals: RuleCounters,
}

#[derive(Debug, Default)]
struct Minutes {
    current: Minute,
    /// The newest comes first.
    past: VecDeque<Arc<Minute>>,
}

#[derive(Debug, Default)]
struct Minute {
    began_ns: u64,
    checks: Summaries,
    denials: Summaries,
    units: Summaries,
}

/// A summary for each limit, by its name.
#[derive(Debug, Default)]
struct Summaries {
    by_limit: HashMap<String, Summary>,
    /// The events of the limits beyond [`LIMITS_MAX`].
    untracked: u64,
}

/// A check or a debit that was picked as a sample.
pub(crate) struct SampledCheck<'a> {
    /// `None` means that no limit decided.
    pub(crate) rule: Option<&'a Rule>,
    pub(crate) key: &'a KeyText<'a>,
    /// See [`KeyCount::denial_hash`].
    pub(crate) denial_hash: Option<u64>,
    /// [`Reason::Ok`] if the rule admitted the check.
    pub(crate) reason: Reason,
    /// In the rule's unit.
    pub(crate) cost: u64,
}

/// What a reader needs to name the rules, and to mask the keys.
#[derive(Clone, Copy)]
pub(crate) struct Labels<'a> {
    pub(crate) names: &'a Names,
    pub(crate) digester: &'a Digester,
}

impl HeavyHitters {
    /// Starts the first minute.
    pub(crate) fn enable(&self, now_ns: u64, plan: &Plan) {
        let mut minutes = self.minutes.lock();
        if !self.is_enabled.swap(true, Ordering::Relaxed) {
            self.begin(&mut minutes, now_ns, plan);
        }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Counts a sample, and sets the rate at which its rule picks the next ones.
    #[cold]
    pub(crate) fn record(&self, digester: &Digester, check: &SampledCheck<'_>, sample: Sample<'_>) {
        if !self.is_enabled() {
            return sample.take_no_more();
        }
        let shortened =
            (check.key.bytes.len() > KEY_BYTES_MAX).then(|| shorten(check.key, digester));
        let key = shortened.as_ref().unwrap_or(check.key);
        let name_at = check.rule.map(|rule| rule.name_at);
        let occurrence = Occurrence {
            // A key has an entry for each rule that decides for it.
            hash: u128::from_le_bytes(digester.digest(&key.bytes)) ^ name_at.unwrap_or(0) as u128,
            key,
            denial_hash: check.denial_hash,
            weight: sample.weight(),
            size: 1,
            name_at,
            is_shadow: check.rule.is_some_and(|rule| rule.shadow),
            reason: check.reason,
        };
        let limit = check.rule.map_or("", Rule::limit_name);
        let Minute { checks, denials, units, .. } = &mut self.minutes.lock().current;
        let spent = Occurrence { size: check.cost, ..occurrence };
        if check.rule.is_some_and(|rule| rule.counters().is_debit(sample)) {
            return sample.take_one_in(units.add(limit, &spent));
        }
        let mut one_in = checks.add(limit, &occurrence);
        if check.reason != Reason::Ok {
            one_in = denials.add(limit, &occurrence);
        } else if check.cost > 0 {
            units.add(limit, &spent);
        }
        sample.take_one_in(one_in);
    }

    /// Starts a new minute if one is due.
    pub(crate) fn advance(&self, now_ns: u64, plan: &Plan) {
        let is_due = || self.is_enabled() && now_ns >= self.due_ns.load(Ordering::Relaxed);
        if !is_due() {
            return;
        }
        let mut minutes = self.minutes.lock();
        if is_due() {
            let mut ended = std::mem::take(&mut minutes.current);
            let Minute { checks, denials, units, .. } = &mut ended;
            let summaries =
                [checks, denials, units].into_iter().flat_map(|it| it.by_limit.values_mut());
            summaries.for_each(Summary::close);
            minutes.past.push_front(Arc::new(ended));
            minutes.past.truncate(TOP_MINUTES_MAX.into());
            self.begin(&mut minutes, now_ns, plan);
        }
    }

    fn begin(&self, minutes: &mut Minutes, now_ns: u64, plan: &Plan) {
        minutes.current.began_ns = now_ns;
        self.due_ns.store(now_ns.saturating_add(MINUTE_NS), Ordering::Relaxed);
        let counters = plan.rules().iter().map(Rule::counters);
        counters.chain([&self.refusals]).for_each(RuleCounters::sample_all);
    }

    /// Adds up the minutes that overlap the last `minutes`.
    pub(crate) fn read(
        &self,
        now_ns: u64,
        minutes: u8,
        keys_max: usize,
        labels: Labels<'_>,
    ) -> Top {
        let mut top = Top::default();
        if !self.is_enabled() {
            return top;
        }
        let to_top = |minute: &Minute| minute.to_top(now_ns, keys_max > 0, labels);
        let (current, past) = {
            let Minutes { current, past } = &*self.minutes.lock();
            (to_top(current), past.clone())
        };
        let span_ns = (u64::from(minutes) + 1) * MINUTE_NS;
        let past = past.iter().filter(|it| now_ns.saturating_sub(it.began_ns) < span_ns);
        past.map(|minute| to_top(minute)).chain([current]).for_each(|minute| top.add(minute));
        top.truncate(keys_max);
        top
    }
}

impl Minute {
    fn to_top(&self, now_ns: u64, has_keys: bool, labels: Labels<'_>) -> Top {
        let mut limits = SortedMap::<String, LimitTop>::new();
        let labels = has_keys.then_some(labels);
        for (name, summary) in &self.checks.by_limit {
            let limit = limits.entry(name.clone()).or_default();
            (limit.checks, limit.is_shadow) = (summary.to_ranking(labels), summary.is_shadow);
        }
        for (name, summary) in &self.denials.by_limit {
            let limit = limits.entry(name.clone()).or_default();
            (limit.denials, limit.is_shadow) = (summary.to_ranking(labels), summary.is_shadow);
        }
        for (name, summary) in &self.units.by_limit {
            let limit = limits.entry(name.clone()).or_default();
            limit.units = summary.to_ranking(labels);
        }
        Top {
            window_ns: now_ns.saturating_sub(self.began_ns),
            limits,
            untracked_checks: self.checks.untracked.max(self.units.untracked),
            untracked_denials: self.denials.untracked,
        }
    }
}

impl Summaries {
    /// Counts `occurrence`, and returns how many events the next sample should stand for.
    fn add(&mut self, limit: &str, occurrence: &Occurrence<'_>) -> u64 {
        if self.by_limit.len() >= LIMITS_MAX && !self.by_limit.contains_key(limit) {
            self.untracked += occurrence.weight;
            return one_in(self.untracked);
        }
        let summary = self.by_limit.entry_ref(limit).or_default();
        summary.add(occurrence);
        one_in(summary.events)
    }
}

fn shorten(key: &KeyText<'_>, digester: &Digester) -> KeyText<'static> {
    let masked = key.masked(digester);
    let text = masked.as_deref().unwrap_or(&key.bytes);
    KeyText::public(digester.abbreviate(text, KEY_BYTES_MAX).into_owned())
}

fn one_in(events: u64) -> u64 {
    1 << (events / SAMPLES_PER_STEP).clamp(1, ONE_IN_MAX).ilog2()
}

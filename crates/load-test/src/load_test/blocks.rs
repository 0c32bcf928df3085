//! Judges whether a lockout blocks the keys that exceed its limit, and no others.
//!
//! A cluster may admit a little more than an exact limiter, and then blocks a key later or never.
//! So a block is due only once the cluster itself has shown a clear excess. Only the first block
//! of a key is judged, because the answers do not say at which step it stands later.

use std::collections::VecDeque;

use compact::SortedMap;
use lab::worst_window::DecisionInterval;
use limiter::internals::RoundTrip;
use limiter::{Quota, Reason};
use serde::Serialize;

use super::limits::TestedRule;
use super::recording::{Answer, Check, Recording};
use super::stalls::StalledTimes;
use super::traffic::scaled;
use crate::clock::NS_PER_MS;
use crate::exact::{ExactQuota, capacity, refill_rate};

/// A block must reach all members within this many sync intervals, plus a round trip.
const SPREAD_INTERVALS: u64 = 2;
/// How far the members may disagree about the end of a block, apart from their clocks.
const END_ERROR_NS: u64 = 100 * NS_PER_MS;
/// A node that is in doubt leaves a block to the key's next attempt, so a few checks may miss it.
pub(super) const LOCKOUT_THRESHOLDS: LockoutThresholds =
    LockoutThresholds { missed: 2, honest_keys_blocked: 0 };

/// The figures of a lockout.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct LockoutFigures {
    /// The checks during blocks that outlast the usage of their keys.
    pub(super) checks: u64,
    /// Those of them that were admitted, or told to return before the end of the block.
    pub(super) missed: u64,
    /// The keys that got a block for an honest check.
    pub(super) honest_keys_blocked: u64,
    /// Whether any key had to be blocked. It tells why there are no `checks`.
    #[serde(skip)]
    pub(super) was_due: bool,
}

/// The highest [`LockoutFigures`] with which a limit holds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct LockoutThresholds {
    pub(super) missed: u64,
    pub(super) honest_keys_blocked: u64,
}

/// One check of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt<'r> {
    pub(super) check: &'r Check,
    pub(super) sent_ns: u64,
    pub(super) units: u64,
    pub(super) is_honest: bool,
    /// Whether its units are only reserved until the leader of another, exact limit has answered.
    pub(super) is_provisional: bool,
}

impl Attempt<'_> {
    fn decision(&self, answer: &Answer) -> DecisionInterval {
        DecisionInterval { from_ns: self.sent_ns, to_ns: answer.received_ns, units: self.units }
    }
}

/// Measures the lockout of one rule, key by key.
pub(super) struct BlockJudge<'r> {
    rule: TestedRule<'r>,
    recording: &'r Recording,
    quota: ExactQuota<'r>,
    /// For how long a first block certainly lasts.
    length_ns: u64,
    pub(super) figures: LockoutFigures,
}

impl<'r> BlockJudge<'r> {
    /// Returns `None` if `rule` blocks nobody.
    pub(super) fn new(rule: TestedRule<'r>, recording: &'r Recording) -> Option<Self> {
        let error_ns = END_ERROR_NS + 2 * recording.clock_error_ns;
        let length_ns = rule.first_block_ns()?.saturating_sub(error_ns);
        let quota = ExactQuota::new(rule.quota(), recording.unix_ns);
        Some(Self { rule, recording, quota, length_ns, figures: LockoutFigures::default() })
    }

    /// Adds the `attempts` of one key, in the order of sending. It skips those in `excused` times.
    pub(super) fn count_key(&mut self, attempts: &[Attempt<'_>], excused: &StalledTimes) {
        let judged = answered(attempts).filter(|(it, answer)| {
            !answer.is_split && !excused.touch(it.sent_ns, answer.received_ns)
        });
        let is_wronged = judged.clone().any(|(it, answer)| {
            it.is_honest && self.is_spent(answer) && answer.retry_after_ns >= Some(self.length_ns)
        });
        self.figures.honest_keys_blocked += u64::from(is_wronged);

        let Some(block) = self.first_block(attempts) else { return };
        for (attempt, answer) in judged {
            let is_own = answer.admits(self.rule) || answer.blames(self.rule).is_some();
            if is_own && block.from_ns <= attempt.sent_ns && answer.received_ns < block.to_ns {
                let is_kept = answer.retry_after_ns >= Some(block.to_ns - answer.received_ns);
                self.figures.checks += 1;
                self.figures.missed += u64::from(!is_kept);
            }
        }
    }

    /// The time in which every member must block the key. There is none to judge if the limit alone
    /// would deny for as long, or if the key reserves, which delays a block.
    fn first_block(&mut self, attempts: &[Attempt<'_>]) -> Option<DecisionInterval> {
        if attempts.iter().any(|it| it.check.hold_ns.is_some()) {
            return None;
        }
        let excess = self.first_excess(attempts)?;
        self.figures.was_due = true;
        // An answer names only one of the limits that deny, so any denial may have started the block.
        let is_refused =
            |it: &&Attempt<'_>| it.check.answer.as_ref().is_none_or(|it| it.denial.is_some());
        let to_ns = attempts.iter().find(is_refused)?.sent_ns + self.length_ns;
        let from_ns = excess.to_ns.saturating_add(self.spread_ns());
        // A later check may have overtaken the denied one.
        let admitted: Vec<_> = answered(attempts)
            .filter(|(it, answer)| it.sent_ns <= excess.to_ns && answer.admits(self.rule))
            .map(|(it, answer)| it.decision(answer))
            .collect();
        (from_ns < to_ns && self.quota.has_units_at(&admitted, to_ns, excess.units))
            .then_some(DecisionInterval { from_ns, to_ns, ..excess })
    }

    /// The first denial that must start a block.
    fn first_excess(&self, attempts: &[Attempt<'_>]) -> Option<DecisionInterval> {
        let (mut settled_ns, mut reserved_until_ns) = (None, None);
        let mut denied = SortedMap::<usize, RecentDenials>::new();
        for (attempt, answer) in answered(attempts) {
            let Attempt { check, sent_ns, units, is_provisional, .. } = *attempt;
            if !self.is_spent(answer) {
                settled_ns = settled_ns.max(Some(answer.received_ns));
                reserved_until_ns =
                    reserved_until_ns.max(is_provisional.then_some(answer.received_ns));
            } else if settled_ns.is_some() && (1..=capacity(self.rule.quota())).contains(&units) {
                let decision = attempt.decision(answer);
                let denied_units =
                    denied.entry(check.node).or_default().add(decision, self.lag_ns());
                // Checks that are still under way can cause a single denial, but no flood.
                if (settled_ns < Some(sent_ns) && self.is_clear_excess(answer))
                    || (reserved_until_ns < Some(sent_ns) && self.is_flood(denied_units))
                {
                    return Some(decision);
                }
            }
        }
        None
    }

    /// Whether a node cannot put this denial down to its lag, even if that is twice as long. Nor may
    /// it be the estimate of a sliding window.
    fn is_clear_excess(&self, answer: &Answer) -> bool {
        if matches!(self.rule.quota(), Quota::SlidingWindow { .. }) {
            return false;
        }
        let may_lag = self.recording.cluster.members.len() > 1 && !self.rule.rule.is_exact();
        !may_lag
            || answer.retry_after_ns >= Some(self.lag_ns().saturating_mul(2).min(self.length_ns))
    }

    /// Whether the `denied_units` of one lag are twice what the limit allows in that time.
    fn is_flood(&self, denied_units: u64) -> bool {
        let quota = self.rule.quota();
        let refill =
            refill_rate(quota).map_or(0, |it| scaled(it.count, self.lag_ns(), it.period_ns));
        denied_units / 2 > capacity(quota).saturating_add(refill)
    }

    /// Whether the whole limit has denied, and not a share or a partition quota.
    fn is_spent(&self, answer: &Answer) -> bool {
        !answer.is_split && answer.blames(self.rule) == Some(Reason::Limit.as_str())
    }

    /// How late a member may count a check: it waits for the peers, and then its usage spreads.
    fn lag_ns(&self) -> u64 {
        let round_trip = RoundTrip { least_ns: 0, smoothed_ns: self.round_trip_ns() };
        round_trip.wait_needed_ns().saturating_add(self.spread_ns())
    }

    fn spread_ns(&self) -> u64 {
        let Recording { cluster, clock_error_ns, .. } = self.recording;
        let sync_ns = cluster.sync_interval_ms.saturating_mul(SPREAD_INTERVALS * NS_PER_MS);
        sync_ns.saturating_add(self.round_trip_ns()).saturating_add(2 * clock_error_ns)
    }

    fn round_trip_ns(&self) -> u64 {
        self.recording.cluster.round_trip_us.unwrap_or_default().saturating_mul(1_000)
    }
}

/// What one node has lately denied one key.
#[derive(Debug, Default)]
struct RecentDenials {
    denials: VecDeque<DecisionInterval>,
    units: u64,
}

impl RecentDenials {
    /// Adds the latest `denial`, and returns the units of the last `span_ns`.
    fn add(&mut self, denial: DecisionInterval, span_ns: u64) -> u64 {
        let since_ns = denial.from_ns.saturating_sub(span_ns);
        while let Some(old) = self.denials.pop_front_if(|it| it.from_ns < since_ns) {
            self.units = self.units.saturating_sub(old.units);
        }
        self.denials.push_back(denial);
        self.units = self.units.saturating_add(denial.units);
        self.units
    }
}

fn answered<'a>(
    attempts: &'a [Attempt<'a>],
) -> impl Iterator<Item = (&'a Attempt<'a>, &'a Answer)> + Clone {
    attempts.iter().filter_map(|it| Some((it, it.check.answer.as_ref()?)))
}

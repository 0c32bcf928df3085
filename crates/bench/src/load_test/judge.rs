//! Measures each rule from the answers alone, beside an exact limiter.
//!
//! A check is *honest* if an exact limiter admits it and everything else of its buckets, until a
//! second later. A denial of such a check is needless.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use lab::worst_window::DecisionInterval;
use limiter::{AppliedRule, Limiter, Request, ReserveOptions};
use serde::Serialize;

use super::limits::{Limits, TestedRule};
use super::recording::{Answer, Check, Recording};
use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::convert::to_usize;
use crate::exact::ExactQuota;
use crate::units::ms;

/// A key that is about to exceed its limit is no longer honest. Its last units cannot be everywhere.
const HONEST_MARGIN_NS: u64 = NS_PER_S;
/// The steps of a timeline.
const SLICES: u64 = 60;

/// The figures of one limit or override.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct RuleFigures {
    /// The checks that it applied to and that got a decision.
    pub(super) checks: u64,
    /// The units above its limit in the worst window of the worst key. An exact limiter has 0.
    pub(super) overshoot: f64,
    pub(super) honest_checks: u64,
    pub(super) honest_denied: u64,
    /// The checks that only another rule keeps from being honest.
    #[serde(skip)]
    pub(super) crowded_out: u64,
    /// The reasons that the nodes gave for these denials.
    pub(super) honest_denied_by_reason: BTreeMap<String, u64>,
    /// The keys that an exact limiter denies at least once.
    pub(super) keys_above: KeysAbove,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) timeline: Vec<Slice>,
}

/// Keys that ask for more than their limit, and their units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct KeysAbove {
    pub(super) keys: u64,
    pub(super) asked: u128,
    pub(super) admitted: u128,
    pub(super) exact: u128,
}

/// The checks that were sent in one step of the run.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Slice {
    pub(super) from_ms: u64,
    pub(super) admitted: u64,
    /// Without those of `honest_denied`.
    pub(super) denied: u64,
    pub(super) honest_denied: u64,
    /// The units of the keys above their limit, as the cluster and an exact limiter admit them.
    pub(super) units_above: u128,
    pub(super) exact_units_above: u128,
    pub(super) p99_ms: f64,
}

/// A check that was sent.
struct Sent<'r> {
    check: &'r Check,
    sent_ns: u64,
    met: Vec<AppliedRule>,
    /// The rules that deny it in an exact limiter, and whether that admits it.
    exact: (Vec<u16>, bool),
}

/// A rule's number and the hash of a bucket.
type Bucket = (u16, Option<u64>);

struct Judge<'r> {
    limits: &'r Limits,
    recording: &'r Recording,
    /// In the order of sending.
    sent: Vec<Sent<'r>>,
    /// The checks of each bucket, each as its index and its units.
    buckets: BTreeMap<Bucket, Vec<(usize, u64)>>,
    /// For each bucket that is not honest throughout, the time of its first possible denial.
    exhausted_ns: HashMap<Bucket, u64>,
}

/// Returns the figures of the recording's rules.
pub(super) fn measure<'l>(
    limits: &'l Limits,
    recording: &Recording,
) -> Vec<(TestedRule<'l>, RuleFigures)> {
    let judge = Judge::new(limits, recording);
    let rules = limits.rules().filter(|rule| recording.rules.binary_search(&rule.number()).is_ok());
    rules.map(|rule| (rule, judge.figures(rule))).collect()
}

impl<'r> Judge<'r> {
    fn new(limits: &'r Limits, recording: &'r Recording) -> Self {
        let mut sent: Vec<_> =
            recording.checks.iter().filter_map(|it| Some((it.sent_ns?, it))).collect();
        sent.sort_by_key(|(sent_ns, _)| *sent_ns);
        let exact = limits.exact(recording.unix_ns);
        let (buckets, exhausted_ns) = (BTreeMap::new(), HashMap::new());
        let mut judge = Self { limits, recording, sent: Vec::new(), buckets, exhausted_ns };
        for (index, (sent_ns, check)) in sent.into_iter().enumerate() {
            let met = limits.met_by(&check.call);
            for it in &met {
                let units = match limits.rule(it.rule_number).rule.has_slots() {
                    true => u64::from(check.hold_ns.is_some()),
                    false => it.cost,
                };
                judge.buckets.entry((it.rule_number, it.bucket)).or_default().push((index, units));
            }
            let exact = decide_exactly(&exact, limits, sent_ns, check, &met);
            judge.sent.push(Sent { check, sent_ns, met, exact });
        }
        for rule in limits.rules() {
            let quota = ExactQuota::new(rule.quota(), recording.unix_ns);
            let first_denials = judge.buckets_of(rule).filter_map(|(bucket, checks)| {
                let asked: Vec<_> =
                    checks.iter().map(|it| judge.asked(&quota, rule, *it)).collect();
                Some((
                    *bucket,
                    quota.first_possible_denial_ns(&asked).filter(|_| bucket.1.is_some())?,
                ))
            });
            let first_denials: Vec<_> = first_denials.collect();
            judge.exhausted_ns.extend(first_denials);
        }
        judge
    }

    fn buckets_of(
        &self,
        rule: TestedRule<'_>,
    ) -> impl Iterator<Item = (&Bucket, &Vec<(usize, u64)>)> {
        self.buckets.range((rule.number(), None)..=(rule.number(), Some(u64::MAX)))
    }

    /// How far the recorded times may be from those by which `quota` decides.
    fn error_ns(&self, quota: &ExactQuota<'_>) -> u64 {
        if quota.has_windows() || self.recording.is_merged {
            self.recording.clock_error_ns
        } else {
            0
        }
    }

    /// The time in which a check may have been decided, or may have had its slot.
    fn asked(
        &self,
        quota: &ExactQuota<'_>,
        rule: TestedRule<'_>,
        (index, units): (usize, u64),
    ) -> DecisionInterval {
        let (Sent { check, sent_ns, .. }, error_ns) = (&self.sent[index], self.error_ns(quota));
        let received_ns = check.answer.as_ref().map(|it| it.received_ns);
        let end_ns = match (rule.rule.has_slots(), check.hold_ns, check.slot_until_ns) {
            (true, _, Some(_)) => check.committed_ns,
            // An exact limiter might have granted the slot that the cluster denied.
            (true, Some(hold_ns), None) => received_ns.map(|ns| ns + hold_ns),
            _ => received_ns,
        };
        let to_ns = end_ns.map_or(u64::MAX, |ns| ns + error_ns);
        DecisionInterval { from_ns: sent_ns.saturating_sub(error_ns), to_ns, units }
    }

    /// The time in which a check was admitted, or certainly had its slot.
    fn admitted(
        &self,
        quota: &ExactQuota<'_>,
        rule: TestedRule<'_>,
        (index, units): (usize, u64),
    ) -> Option<DecisionInterval> {
        let check = self.sent[index].check;
        let answer = check.answer.as_ref().filter(|it| it.admits(rule) && units > 0)?;
        if !rule.rule.has_slots() {
            return Some(self.asked(quota, rule, (index, units)));
        }
        let error_ns = self.error_ns(quota);
        let (from_ns, to_ns) =
            (answer.received_ns + error_ns, check.slot_until_ns?.checked_sub(error_ns)?);
        (from_ns < to_ns).then_some(DecisionInterval { from_ns, to_ns, units })
    }

    /// Whether the check is honest in `rule`, and whether it is in all other enforced rules.
    fn honesty(&self, sent: &Sent<'_>, answer: &Answer, rule: TestedRule<'_>) -> (bool, bool) {
        let is_honest = |met: &AppliedRule| {
            let exhausted_ns = self.exhausted_ns.get(&(met.rule_number, met.bucket));
            !self.limits.always_denies(met)
                && exhausted_ns.is_none_or(|ns| answer.received_ns + HONEST_MARGIN_NS < *ns)
        };
        let is_own = |met: &&AppliedRule| met.rule_number == rule.number();
        let is_enforced = |met: &&AppliedRule| !self.limits.rule(met.rule_number).limit.shadow;
        let mut others = sent.met.iter().filter(|it| !is_own(it) && is_enforced(it));
        (sent.met.iter().filter(is_own).all(is_honest), others.all(is_honest))
    }

    fn figures(&self, rule: TestedRule<'_>) -> RuleFigures {
        let quota = ExactQuota::new(rule.quota(), self.recording.unix_ns);
        let step_ns = self.recording.length_ns.div_ceil(SLICES);
        let timeline =
            (0..SLICES).map(|at| Slice { from_ms: at * step_ns / NS_PER_MS, ..Slice::default() });
        let mut figures = RuleFigures { timeline: timeline.collect(), ..RuleFigures::default() };
        let mut latencies = vec![Vec::new(); to_usize(SLICES)];
        for ((_, hash), checks) in self.buckets_of(rule) {
            let admitted: Vec<_> =
                checks.iter().filter_map(|it| self.admitted(&quota, rule, *it)).collect();
            let overshoot = match hash {
                Some(_) => quota.overshoot(&admitted),
                None if *rule.quota() == limiter::Quota::Unlimited => 0.0,
                None => admitted.iter().map(|it| it.units as f64).sum(),
            };
            figures.overshoot = figures.overshoot.max(overshoot);
            let is_above = hash.is_some()
                && checks.iter().any(|it| self.sent[it.0].exact.0.contains(&rule.number()));
            figures.keys_above.keys += u64::from(is_above);
            for &(index, units) in checks {
                let sent = &self.sent[index];
                let Some(answer) = &sent.check.answer else { continue };
                let slice = to_usize((sent.sent_ns / step_ns).min(SLICES - 1));
                latencies[slice].push(answer.received_ns - sent.sent_ns);
                let (in_own, in_others) = self.honesty(sent, answer, rule);
                figures.crowded_out += u64::from(in_own && !in_others);
                figures.count(slice, answer, rule, in_own && in_others);
                if is_above {
                    let is_exact = sent.exact.1 && !sent.exact.0.contains(&rule.number());
                    figures.count_above(slice, units.into(), answer.admits(rule), is_exact);
                }
            }
        }
        for (slice, latencies) in figures.timeline.iter_mut().zip(&mut latencies) {
            [slice.p99_ms] = quantiles_ms(latencies, [99]);
        }
        [figures.p50_ms, figures.p99_ms] = quantiles_ms(&mut latencies.concat(), [50, 99]);
        figures
    }
}

impl RuleFigures {
    fn count(&mut self, slice: usize, answer: &Answer, rule: TestedRule<'_>, is_honest: bool) {
        self.checks += 1;
        self.honest_checks += u64::from(is_honest);
        let slice = &mut self.timeline[slice];
        match answer.blames(rule).filter(|_| is_honest) {
            Some(reason) => {
                slice.honest_denied += 1;
                self.honest_denied += 1;
                *self.honest_denied_by_reason.entry(reason.into()).or_default() += 1;
            }
            None if answer.admits(rule) => slice.admitted += 1,
            None => slice.denied += 1,
        }
    }

    fn count_above(&mut self, slice: usize, units: u128, is_admitted: bool, is_exact: bool) {
        let [admitted, exact] = [is_admitted, is_exact].map(|it| units * u128::from(it));
        let (above, slice) = (&mut self.keys_above, &mut self.timeline[slice]);
        above.asked += units;
        above.admitted += admitted;
        above.exact += exact;
        slice.units_above += admitted;
        slice.exact_units_above += exact;
    }
}

impl Answer {
    fn admits(&self, rule: TestedRule<'_>) -> bool {
        self.denial.is_none() && self.blames(rule).is_none()
    }

    /// The reason, if `rule` denied the check. A denial by no rule, such as a ban, counts for all.
    fn blames(&self, rule: TestedRule<'_>) -> Option<&str> {
        let own = self.denied_by.iter().find(|(number, _)| *number == rule.number());
        own.map(|(_, reason)| reason.as_str())
            .or(self.denial.as_deref().filter(|_| self.denied_by.is_empty()))
    }
}

/// Decides a check at its sending time. One without an answer counts on neither side.
fn decide_exactly(
    exact: &Limiter,
    limits: &Limits,
    sent_ns: u64,
    check: &Check,
    met: &[AppliedRule],
) -> (Vec<u16>, bool) {
    let request = Request { details: true, ..check.call.to_request() };
    let decision = match (&check.answer, check.hold_ns) {
        (None, _) => return (Vec::new(), false),
        (Some(_), None) => exact.decide(sent_ns, &request),
        (Some(answer), Some(hold_ns)) => {
            // The expiry stands for the commit.
            let ttl = Some(Duration::from_nanos(answer.received_ns - sent_ns + hold_ns));
            exact
                .reserve(sent_ns, &[request], &ReserveOptions { ttl, ..ReserveOptions::default() })
                .map(|it| it.decision)
        }
    };
    let Ok(decision) = decision else { return (Vec::new(), false) };
    let denies = |number: &u16| {
        decision
            .details
            .iter()
            .any(|it| !it.allowed && it.limit_name == limits.rule(*number).rule.answer_name())
    };
    (met.iter().map(|it| it.rule_number).filter(denies).collect(), decision.verdict.allowed)
}

/// The times at these percentiles, or 0 if there are none.
fn quantiles_ms<const N: usize>(times_ns: &mut [u64], percentiles: [usize; N]) -> [f64; N] {
    times_ns.sort_unstable();
    let rank = |percentile: usize| (times_ns.len() * percentile).div_ceil(100).checked_sub(1);
    percentiles.map(|it| rank(it).map_or(0.0, |rank| ms(times_ns[rank])))
}

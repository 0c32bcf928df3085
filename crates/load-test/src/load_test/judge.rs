//! Measures each rule from the answers alone, beside an exact limiter.
//!
//! A check is *honest* if an exact limiter admits it and everything else of its buckets, until a
//! second later. A denial of such a check is needless. No answer has a say in who is honest.

use std::collections::HashMap;
use std::time::Duration;

use compact::{SortedMap, SortedSet};
use lab::worst_window::DecisionInterval;
use limiter::internals::AppliedRule;
use limiter::{Limiter, Quota, ReserveOptions};

use super::blocks::{Attempt, BlockJudge, LockoutFigures};
use super::figures::{KeyDenials, RuleFigures, Slice};
use super::lasting::{LastingJudge, Offer};
use super::limits::{Limits, TestedRule};
use super::recording::{Answer, Check, Recording};
use super::stalls::StalledTimes;
use crate::clock::NS_PER_MS;
use crate::convert::to_usize;
use crate::exact::{Demand, ExactQuota, WorstWindow};
use crate::units::ms;

/// A key is honest by its schedule if it stays so while each check is this much early or late.
pub(super) const SCHEDULE_ERROR_NS: u64 = 2 * NS_PER_MS;
/// The steps of a timeline.
const SLICES: u64 = 60;

/// A check that was sent.
struct Sent<'r> {
    check: &'r Check,
    sent_ns: u64,
    met: Vec<AppliedRule>,
    exact: ExactDecision,
    /// The decision of a limiter that gets only the checks of its node.
    unconnected: ExactDecision,
}

/// How an exact limiter decides a check.
#[derive(Default)]
struct ExactDecision {
    /// The numbers of the rules that deny it, including shadow ones.
    deniers: Vec<u16>,
    is_admitted: bool,
}

/// A rule's number and the hash of a bucket.
type Bucket = (u16, Option<u64>);

/// A recording, sorted into buckets.
pub(super) struct Judge<'r> {
    limits: &'r Limits,
    recording: &'r Recording,
    /// In the order of sending.
    sent: Vec<Sent<'r>>,
    /// The checks of each bucket, each as its index and its units.
    buckets: SortedMap<Bucket, Vec<(usize, u64)>>,
    /// The time until which the checks of each bucket are honest.
    honest_until_ns: HashMap<Bucket, u64>,
}

impl<'r> Judge<'r> {
    pub(super) fn new(limits: &'r Limits, recording: &'r Recording) -> Self {
        let mut sent: Vec<_> =
            recording.checks.iter().filter_map(|it| Some((it.sent_ns?, it))).collect();
        sent.sort_by_key(|(sent_ns, _)| *sent_ns);
        let exact = limits.exact(recording.unix_ns);
        let mut judge = Self {
            limits,
            recording,
            sent: Vec::new(),
            buckets: SortedMap::new(),
            honest_until_ns: HashMap::new(),
        };
        for (index, (sent_ns, check)) in sent.into_iter().enumerate() {
            let mut met = limits.met_by(&check.call);
            for it in met.iter_mut().filter(|it| limits.rule(it.rule_number).rule.is_per_node()) {
                it.bucket = it.bucket.map(|hash| hash ^ rng::mix(check.node as u64));
            }
            for it in &met {
                let units = match limits.rule(it.rule_number).rule.has_slots() {
                    true => u64::from(check.hold_ns.is_some()),
                    false => it.cost,
                };
                judge.buckets.entry((it.rule_number, it.bucket)).or_default().push((index, units));
            }
            let exact = decide_exactly(&exact, limits, sent_ns, check, &met);
            judge.sent.push(Sent {
                check,
                sent_ns,
                met,
                exact,
                unconnected: ExactDecision::default(),
            });
        }
        drop(exact);
        if recording.cluster.loaded.len() > 1 {
            judge.decide_unconnected();
        }
        for rule in limits.rules() {
            let quota = ExactQuota::new(rule.quota(), recording.unix_ns);
            let counting = judge.buckets_of(rule).filter(|((_, hash), _)| hash.is_some());
            let ends = counting.map(|(bucket, checks)| {
                let demands = checks.iter().map(|it| judge.demand(rule, *it));
                (*bucket, quota.honest_until_ns(demands, judge.error_ns(&quota)))
            });
            let ends: Vec<_> = ends.collect();
            judge.honest_until_ns.extend(ends);
        }
        judge
    }

    fn decide_unconnected(&mut self) {
        let nodes: SortedSet<_> = self.sent.iter().map(|it| it.check.node).collect();
        for node in nodes {
            let own = self.limits.exact(self.recording.unix_ns);
            for it in self.sent.iter_mut().filter(|it| it.check.node == node) {
                it.unconnected = decide_exactly(&own, self.limits, it.sent_ns, it.check, &it.met);
            }
        }
    }

    /// What an exact limiter says to the check. In a limit per node, each node has its own.
    fn reference<'s>(&self, sent: &'s Sent<'_>, rule: TestedRule<'_>) -> &'s ExactDecision {
        let is_own = rule.rule.is_per_node() && self.recording.cluster.loaded.len() > 1;
        if is_own { &sent.unconnected } else { &sent.exact }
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

    fn demand(&self, rule: TestedRule<'_>, (index, units): (usize, u64)) -> Demand {
        let Sent { check, sent_ns, .. } = self.sent[index];
        Demand { sent_ns, units, hold_ns: check.hold_ns.filter(|_| rule.rule.has_slots()) }
    }

    /// Counts the `checks` of `bucket` that would have been honest, had all of them left on time.
    fn spoiled(&self, quota: &ExactQuota<'_>, bucket: &Bucket, checks: &[(usize, u64)]) -> u64 {
        let Some(&from_ns) = self.honest_until_ns.get(bucket).filter(|ns| **ns < u64::MAX) else {
            return 0;
        };
        let rule = self.limits.rule(bucket.0);
        let on_time = |it: &(usize, u64)| Demand {
            sent_ns: self.sent[it.0].check.due_ns,
            ..self.demand(rule, *it)
        };
        let mut demands: Vec<_> = checks.iter().map(on_time).collect();
        demands.sort_by_key(|it| it.sent_ns);
        let error_ns = self.error_ns(quota) + SCHEDULE_ERROR_NS;
        let to_ns = quota.honest_until_ns(demands.into_iter(), error_ns);
        checks.iter().filter(|it| (from_ns..to_ns).contains(&self.sent[it.0].sent_ns)).count()
            as u64
    }

    /// The time in which a check was decided.
    fn decided(
        &self,
        quota: &ExactQuota<'_>,
        (index, units): (usize, u64),
    ) -> Option<DecisionInterval> {
        let Sent { check, sent_ns, .. } = self.sent[index];
        let error_ns = self.error_ns(quota);
        let to_ns = check.answer.as_ref()?.received_ns + error_ns;
        Some(DecisionInterval { from_ns: sent_ns.saturating_sub(error_ns), to_ns, units })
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
        let error_ns = self.error_ns(quota);
        if !rule.rule.has_slots() {
            return self.decided(quota, (index, units));
        }
        let (from_ns, to_ns) =
            (answer.received_ns + error_ns, check.slot_until_ns?.checked_sub(error_ns)?);
        (from_ns < to_ns).then_some(DecisionInterval { from_ns, to_ns, units })
    }

    /// Like [`Self::admitted`], had the nodes shared nothing.
    fn admitted_unconnected(
        &self,
        quota: &ExactQuota<'_>,
        rule: TestedRule<'_>,
        (index, units): (usize, u64),
    ) -> Option<DecisionInterval> {
        let Sent { check, sent_ns, unconnected, .. } = &self.sent[index];
        if !unconnected.is_admitted || unconnected.deniers.contains(&rule.number()) || units == 0 {
            return None;
        }
        if !rule.rule.has_slots() {
            return self.decided(quota, (index, units));
        }
        Some(DecisionInterval { from_ns: *sent_ns, to_ns: sent_ns + check.hold_ns?, units })
    }

    /// Whether the check is honest in `rule`, and whether it is in all other enforced rules.
    fn honesty(&self, sent: &Sent<'_>, rule: TestedRule<'_>) -> (bool, bool) {
        let is_honest = |met: &AppliedRule| {
            let until_ns = self.honest_until_ns.get(&(met.rule_number, met.bucket));
            // Even an exact queue denies a call within its limit, unless it is idle by the turn in a faster one.
            let rule = self.limits.rule(met.rule_number);
            let lacks_turn =
                rule.is_queue() && self.reference(sent, rule).deniers.contains(&rule.number());
            !self.limits.always_denies(met)
                && !lacks_turn
                && until_ns.is_none_or(|ns| sent.sent_ns < *ns)
        };
        let is_own = |met: &&AppliedRule| met.rule_number == rule.number();
        let is_enforced = |met: &&AppliedRule| !self.limits.rule(met.rule_number).limit.is_shadow();
        let mut others = sent.met.iter().filter(|it| !is_own(it) && is_enforced(it));
        (sent.met.iter().filter(is_own).all(is_honest), others.all(is_honest))
    }

    /// Measures `rule`. A check in the `excused` times adds no overshoot, needless denial or latency.
    /// One at a slow node or of an attack can add only overshoot.
    pub(super) fn figures(&self, rule: TestedRule<'_>, excused: &StalledTimes) -> RuleFigures {
        let quota = ExactQuota::new(rule.quota(), self.recording.unix_ns);
        let step_ns = self.recording.length_ns.div_ceil(SLICES);
        let timeline =
            (0..SLICES).map(|at| Slice { from_ms: at * step_ns / NS_PER_MS, ..Slice::default() });
        let mut figures = RuleFigures { timeline: timeline.collect(), ..RuleFigures::default() };
        let mut latencies = vec![Vec::new(); to_usize(SLICES)];
        for (bucket @ (_, hash), checks) in self.buckets_of(rule) {
            self.count_overshoot(&mut figures, &quota, rule, (*hash, checks), excused);
            let is_above = hash.is_some()
                && checks.iter().any(|it| {
                    self.reference(&self.sent[it.0], rule).deniers.contains(&rule.number())
                });
            figures.keys_above.keys += u64::from(is_above);
            figures.spoiled += self.spoiled(&quota, bucket, checks);
            let mut key = KeyDenials::default();
            for &(index, units) in checks {
                let sent = &self.sent[index];
                let Some(answer) = &sent.check.answer else { continue };
                let slice = to_usize((sent.sent_ns / step_ns).min(SLICES - 1));
                let is_excused = excused.touch(sent.sent_ns, answer.received_ns);
                let faults = &self.recording.cluster.faults;
                let is_judged =
                    !sent.check.is_attack && !faults.iter().any(|it| it.slows(sent.check, answer));
                let latency_ns = if is_excused { 0 } else { answer.received_ns - sent.sent_ns };
                latencies[slice].extend(is_judged.then_some(latency_ns));
                let (in_own, in_others) = self.honesty(sent, rule);
                figures.crowded_out += u64::from(in_own && !in_others);
                let is_honest = in_own && in_others && is_judged;
                let needless = answer.blames(rule).filter(|_| is_honest && !is_excused);
                key.honest_checks += u64::from(is_honest);
                key.honest_denied += u64::from(needless.is_some());
                figures.count(slice, answer.admits(rule), needless);
                if is_above {
                    let exact = self.reference(sent, rule);
                    let is_exact = exact.is_admitted && !exact.deniers.contains(&rule.number());
                    figures.count_above(slice, units.into(), answer.admits(rule), is_exact);
                }
            }
            figures.count_key(key);
        }
        for (slice, latencies) in figures.timeline.iter_mut().zip(&mut latencies) {
            [slice.p99_ms] = quantiles_ms(latencies, [99]);
        }
        [figures.p50_ms, figures.p99_ms] = quantiles_ms(&mut latencies.concat(), [50, 99]);
        figures.lasting_overshoot = self.lasting_overshoot(&quota, rule, excused);
        if self.recording.cluster.loaded.len() > 1 && !rule.rule.is_per_node() {
            figures.unconnected_overshoot = self.unconnected_overshoot(&quota, rule);
        }
        figures.lockout = self.lockout_figures(rule, excused);
        figures
    }

    /// Adds the overshoot of one bucket, which has this `hash` and these `checks`.
    fn count_overshoot(
        &self,
        figures: &mut RuleFigures,
        quota: &ExactQuota<'_>,
        rule: TestedRule<'_>,
        (hash, checks): (Option<u64>, &[(usize, u64)]),
        excused: &StalledTimes,
    ) {
        let (mut admitted, mut turns) = (Vec::new(), Vec::new());
        for check in checks {
            let Some(it) = self.admitted(quota, rule, *check) else { continue };
            if excused.touch(it.from_ns, it.to_ns) {
                continue;
            }
            admitted.push(it);
            if let Some(delay_ns) =
                self.sent[check.0].check.answer.as_ref().and_then(|it| it.delay_ns)
            {
                let [from_ns, to_ns] = [it.from_ns, it.to_ns].map(|ns| ns + delay_ns);
                turns.push(DecisionInterval { from_ns, to_ns, ..it });
            }
        }
        match *rule.quota() {
            Quota::Unlimited => {}
            _ if hash.is_none() => {
                let units = admitted.iter().map(|it| it.units as f64).sum();
                figures.count_window(WorstWindow { passed: units, overshoot: units }, false);
            }
            // A shadow limit delays no call.
            Quota::LeakyBucket { rate, queue: true, .. }
                if !rule.limit.is_shadow() && !turns.is_empty() =>
            {
                figures.count_window(WorstWindow::of_turns(rate, &turns), true);
                let of_answers = quota.worst_window(&admitted);
                if of_answers.overshoot > 0.0 {
                    figures.count_window(of_answers, false);
                }
            }
            _ => figures.count_window(quota.worst_window(&admitted), false),
        }
    }

    fn lasting_overshoot(
        &self,
        quota: &ExactQuota<'_>,
        rule: TestedRule<'_>,
        excused: &StalledTimes,
    ) -> Option<f64> {
        let lasting = LastingJudge::new(rule, self.recording)?;
        let offer = |check: &(usize, u64)| {
            let answer = self.sent[check.0].check.answer.as_ref()?;
            Offer::of_answer(rule, self.decided(quota, *check)?, answer)
        };
        let is_split = |check: &(usize, u64)| {
            self.sent[check.0].check.answer.as_ref().is_some_and(|it| it.is_split)
        };
        let (mut most, mut may_be_hidden) = (0.0_f64, false);
        for (_, checks) in self.buckets_of(rule).filter(|((_, hash), _)| hash.is_some()) {
            let admitted: Vec<_> =
                checks.iter().filter_map(|it| self.admitted(quota, rule, *it)).collect();
            most = most.max(lasting.overshoot(&admitted, checks.iter().filter_map(offer), excused));
            // The answers of a split cluster do not show whether an overshoot lasts.
            may_be_hidden |= checks.iter().any(is_split) && quota.overshoot(&admitted) > 0.0;
        }
        (most > 0.0 || !may_be_hidden).then_some(most)
    }

    /// `None` means that `rule` has no bucket.
    fn unconnected_overshoot(&self, quota: &ExactQuota<'_>, rule: TestedRule<'_>) -> Option<f64> {
        let overshoots =
            self.buckets_of(rule).filter(|((_, hash), _)| hash.is_some()).map(|(_, checks)| {
                let admitted =
                    checks.iter().filter_map(|it| self.admitted_unconnected(quota, rule, *it));
                quota.overshoot(&Vec::from_iter(admitted))
            });
        overshoots.reduce(f64::max)
    }

    fn lockout_figures(
        &self,
        rule: TestedRule<'_>,
        excused: &StalledTimes,
    ) -> Option<LockoutFigures> {
        let mut blocks = BlockJudge::new(rule, self.recording)?;
        let attempt = |&(index, units): &(usize, u64)| {
            let sent = &self.sent[index];
            let is_honest = self.honesty(sent, rule) == (true, true);
            let is_provisional = !rule.rule.is_exact()
                && sent.met.iter().any(|it| self.limits.rule(it.rule_number).rule.is_exact());
            Attempt { check: sent.check, sent_ns: sent.sent_ns, units, is_honest, is_provisional }
        };
        let is_attack = |check: &(usize, u64)| self.sent[check.0].check.is_attack;
        for (_, checks) in self.buckets_of(rule).filter(|(_, checks)| !checks.iter().any(is_attack))
        {
            blocks.count_key(&Vec::from_iter(checks.iter().map(attempt)), excused);
        }
        Some(blocks.figures)
    }
}

impl Answer {
    pub(super) fn admits(&self, rule: TestedRule<'_>) -> bool {
        self.denial.is_none() && self.blames(rule).is_none()
    }

    /// The reason, if `rule` denied the check. A denial by no rule, such as a ban, counts for all.
    pub(super) fn blames(&self, rule: TestedRule<'_>) -> Option<&str> {
        let own = self.denied_by.iter().find(|(number, _)| *number == rule.rule.rule_number());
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
) -> ExactDecision {
    let request = check.call.to_request().with_details(true);
    let decision = match (&check.answer, check.hold_ns) {
        (None, _) => return ExactDecision::default(),
        (Some(_), None) => exact.decide(sent_ns, &request),
        (Some(answer), Some(hold_ns)) => {
            // The expiry stands for the commit.
            let ttl = Some(Duration::from_nanos(answer.received_ns - sent_ns + hold_ns));
            exact
                .reserve(sent_ns, &[request], &ReserveOptions::default().with_ttl(ttl))
                .map(|it| it.decision)
        }
    };
    let Ok(decision) = decision else { return ExactDecision::default() };
    let denies = |number: &u16| {
        decision
            .details
            .iter()
            .any(|it| !it.allowed && limits.rule(*number).rule.is_called(it.limit_name))
    };
    ExactDecision {
        deniers: met.iter().map(|it| it.rule_number).filter(denies).collect(),
        is_admitted: decision.verdict.allowed,
    }
}

/// The times at these percentiles, or 0 if there are none.
fn quantiles_ms<const N: usize>(times_ns: &mut [u64], percentiles: [usize; N]) -> [f64; N] {
    times_ns.sort_unstable();
    let rank = |percentile: usize| (times_ns.len() * percentile).div_ceil(100).checked_sub(1);
    percentiles.map(|it| rank(it).map_or(0.0, |rank| ms(times_ns[rank])))
}

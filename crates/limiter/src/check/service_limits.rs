//! Finds what to tell a caller about its quota after a decision.
//!
//! The short path reads it while it decides. After the full stages, the buckets are read again.

use arrayvec::ArrayVec;

use super::context::Stages;
use super::fast::short::RULES_MAX;
use super::intent::{Intent, RuleMatch, RuleMatches};
use super::ticket::Answer;
use super::verdicts::{Verdicts, verdict};
use crate::handle::Limiter;
use crate::model::{Decision, Op, Reason, Request, RequestError, Verdict, Wait};
use crate::plan::{ActivePlan, Rule};
use crate::store::StalePlan;

/// The draft's unit for a concurrency limit.
const SLOTS_UNIT: &str = "concurrent-requests";

/// A caller's quota in one limit: the values of one item in the headers `RateLimit` and
/// `RateLimit-Policy` of draft-ietf-httpapi-ratelimit-headers-10.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceLimit<'p> {
    /// `name`, or `name/override`.
    pub limit_name: &'p str,
    /// The unit that the limit counts.
    pub unit: String,
    /// The bucket's capacity, in units.
    pub limit: u64,
    /// As [`Verdict::window`], but zero for a concurrency limit.
    pub window: Wait,
    /// The whole units left.
    pub remaining: u64,
    /// The time until the bucket has more than `remaining` units, or zero if it is full. If the
    /// limit denies for another reason than [`Reason::Limit`], this is its wait before a retry.
    ///
    /// It is `None` if waiting does not help, or if a denied request may be retried sooner.
    pub more_after: Option<Wait>,
}

/// # Quotas for response headers
impl Limiter {
    /// Like [`Limiter::check`]. If that decides, it replaces `limits` by the decision's
    /// [`Limiter::service_limits`]. A deferred check leaves `limits` empty.
    ///
    /// This is faster than the two calls, because it usually reads each bucket once.
    ///
    /// # Errors
    /// See [`Limiter::decide`].
    #[doc(hidden)]
    pub fn check_with_limits<'l>(
        &'l self,
        now_ns: u64,
        request: &Request<'_>,
        may_defer: bool,
        limits: &mut Vec<ServiceLimit<'l>>,
    ) -> Result<Answer<'l>, RequestError> {
        limits.clear();
        let plan = self.state.plan();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        let mut matches = RuleMatches::new();
        let faults =
            stages.match_rules(request, |it| matches.push(it), |it| it.count_skip(request))?;
        stages.prefetch(&matches);
        let mut results = ShortResults::new();
        let report = |verdict, next_unit| results.push((verdict, next_unit));
        if stages.check_short(request, (&matches, faults), true, report).is_none() {
            let answer = stages.finish(request, may_defer, &matches, faults)?;
            if let Answer::Decided(decision) = &answer {
                *limits = self.service_limits(now_ns, request, decision);
            }
            return Ok(answer);
        }
        Ok(Answer::Decided(stages.answer_short(request.details, &matches, &results, limits)))
    }

    /// Returns the caller's quota in each limit that `request` used, for the `RateLimit` headers.
    /// Call it right after the `decision` on that request. It spends and counts nothing.
    ///
    /// A request uses the enforced limits in which it has a cost, and those that deny it. A peek
    /// uses all that apply. The deciding limit comes first, then the others in configuration order.
    #[doc(hidden)]
    pub fn service_limits<'l>(
        &'l self,
        now_ns: u64,
        request: &Request<'_>,
        decision: &Decision<'l>,
    ) -> Vec<ServiceLimit<'l>> {
        let state = &self.state;
        let deciding = &decision.verdict;
        // A ban or list decided, or no limit has a capacity.
        if deciding.limit.is_none() {
            return Vec::new();
        }
        let read = |plan: &ActivePlan| read_all(Stages { state, plan, now_ns }, request, deciding);
        let unpinned = read(&state.plan());
        unpinned.or_else(|StalePlan| read(&state.pin())).expect("no reload overtakes a pinned plan")
    }
}

/// Each rule's verdict on the short path, with the time until its bucket has one more unit.
pub(super) type ShortResults<'l> = ArrayVec<(Verdict<'l>, Wait), RULES_MAX>;

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Turns the `results` of `matches` into a decision, and adds its service `limits`.
    #[inline(always)]
    pub(super) fn answer_short(
        &self,
        has_details: bool,
        matches: &[RuleMatch<'p>],
        results: &ShortResults<'l>,
        limits: &mut Vec<ServiceLimit<'l>>,
    ) -> Decision<'l> {
        let mut verdicts = Verdicts::new(has_details);
        results.iter().for_each(|(verdict, _)| verdicts.add(*verdict));
        let decision = self.answer(&Intent::CHECK, verdicts);
        limits.reserve(matches.len());
        for (matched, (own, next_unit)) in matches.iter().zip(results) {
            if !own.shadow {
                add(limits, matched.rule, own, &decision.verdict, |_| *next_unit);
            }
        }
        decision
    }
}

fn read_all<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    request: &Request<'_>,
    deciding: &Verdict<'l>,
) -> Result<Vec<ServiceLimit<'l>>, StalePlan> {
    let mut matches = RuleMatches::new();
    if stages.match_rules(request, |matched| matches.push(matched), |_| ()).is_err() {
        return Ok(Vec::new());
    }
    read_matches(stages, Intent::of(request, false), matches, deciding)
}

/// Reads the service limits from the buckets of a request with this `intent`.
pub(super) fn read_matches<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    intent: Intent,
    mut matches: RuleMatches<'p>,
    deciding: &Verdict<'l>,
) -> Result<Vec<ServiceLimit<'l>>, StalePlan> {
    matches.retain(|it| !it.rule.shadow);
    let mut limits = Vec::with_capacity(matches.len());
    let intent = Intent { op: Op::Peek, ..intent };
    stages.with_locks(&intent, &matches, |locked, rule_checks| {
        for rule_check in rule_checks {
            // A request's own parameters must not reach the stored bucket.
            rule_check.probe(locked, intent.terms.is_some());
            if !deciding.allowed {
                rule_check.test(locked);
            }
            let RuleMatch { rule, cost, .. } = rule_check.matched;
            let name = stages.state.names.get(rule.name_at);
            let denial = rule_check.denial.map(|it| rule_check.reported(locked, it));
            let current = verdict(name, false, denial, rule_check.read(locked));
            let own = if current.limit_name == deciding.limit_name { deciding } else { &current };
            if cost > 0 || rule.has_slots() || !own.allowed || intent.is_peek {
                let until_available = |units| rule_check.until_available(locked, units);
                add(&mut limits, rule, own, deciding, until_available);
            }
            rule_check.close(locked);
        }
        limits
    })
}

/// Adds the service limit of a `rule` with the verdict `own`, if it has a capacity and headers.
/// `until_available` gives the time until its bucket has some units.
#[inline]
fn add<'l>(
    limits: &mut Vec<ServiceLimit<'l>>,
    rule: &Rule,
    own: &Verdict<'l>,
    deciding: &Verdict<'l>,
    until_available: impl FnOnce(u64) -> Wait,
) {
    let Some((limit, remaining)) = own.limit.zip(own.remaining) else { return };
    if !rule.has_headers || !deciding.has_headers {
        return;
    }
    let wait = match own.reason {
        Reason::Ok if remaining == limit => Wait::ZERO,
        Reason::Ok => until_available(remaining + 1),
        // Other requests may have spent since the decision, which must not move this past the
        // retry.
        Reason::Limit if own.retry_after != Wait::NEVER => {
            until_available(remaining + 1).min(own.retry_after)
        }
        // Only a partition quota takes this long, and it refills like a limit.
        Reason::Share if own.retry_after.to_secs() > Some(1) => {
            until_available(remaining + 1).min(own.retry_after)
        }
        _ => own.retry_after,
    };
    // The draft asks that `Retry-After` is never earlier than this time, in whole seconds.
    let retry_s = deciding.retry_after.to_secs().filter(|_| !deciding.allowed);
    let is_told = wait.to_secs().is_some_and(|s| retry_s.is_none_or(|most| s <= most));
    let service_limit = ServiceLimit {
        limit_name: own.limit_name,
        unit: if rule.has_slots() { SLOTS_UNIT } else { &rule.unit }.to_owned(),
        limit,
        window: if rule.has_slots() { Wait::ZERO } else { own.window },
        remaining,
        more_after: is_told.then_some(wait),
    };
    let is_deciding = own.limit_name == deciding.limit_name;
    limits.insert(if is_deciding { 0 } else { limits.len() }, service_limit);
}

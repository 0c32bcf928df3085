//! Finds what to tell a caller about its quota after a decision.
//!
//! This reads the buckets a second time, so a check that needs no headers pays nothing for them.

use super::context::Stages;
use super::intent::{Intent, RuleMatches};
use super::rule_check::{LockedRequest, RuleCheck};
use super::stages::RuleChecks;
use super::verdicts::verdict;
use super::why::find_counting;
use crate::model::{Op, Reason, Request, Verdict, Wait};
use crate::plan::ActivePlan;
use crate::state::LimiterState;
use crate::store::{LockedShards, StalePlan};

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

pub(crate) fn find<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    request: &Request<'_>,
    deciding: &Verdict<'l>,
) -> Vec<ServiceLimit<'l>> {
    // A ban or list decided, or no limit has a capacity.
    if deciding.limit.is_none() {
        return Vec::new();
    }
    let read = |plan: &ActivePlan| read_all(Stages { state, plan, now_ns }, request, deciding);
    let unpinned = read(&state.plan());
    unpinned.or_else(|StalePlan| read(&state.pin())).expect("no reload overtakes a pinned plan")
}

fn read_all<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    request: &Request<'_>,
    deciding: &Verdict<'l>,
) -> Result<Vec<ServiceLimit<'l>>, StalePlan> {
    let (Stages { state, plan, .. }, mut matches) = (stages, RuleMatches::new());
    if stages.match_rules(request, |matched| matches.push(matched)).is_err() {
        return Ok(Vec::new());
    }
    matches.retain(|it| !it.rule.shadow);
    let mut limits = Vec::with_capacity(matches.len());
    let intent = Intent { op: Op::Peek, ..Intent::of(request, false) };
    let (mut rule_checks, mut shards) = (RuleChecks::new(), LockedShards::new());
    stages.lock(&matches, &mut rule_checks, &mut shards)?;
    let locked =
        &mut LockedRequest { state, plan, intent: &intent, shards: &mut shards, overflow: None };
    for rule_check in &mut rule_checks {
        // A request's own parameters must not reach the stored bucket.
        find_counting(rule_check, locked, request.terms.is_some());
        if !deciding.allowed {
            rule_check.test(locked);
        }
        let current = verdict(
            &state.names,
            rule_check.matched.rule,
            rule_check.denial,
            rule_check.read(locked),
        );
        let is_deciding = current.limit_name == deciding.limit_name;
        let own = if is_deciding { deciding } else { &current };
        let has_slots = rule_check.matched.rule.has_slots();
        let is_used = rule_check.matched.cost > 0 || has_slots || !own.allowed || intent.is_peek;
        if is_used && let Some((limit, remaining)) = own.limit.zip(own.remaining) {
            let wait = until_more(rule_check, locked, own, remaining);
            // The draft asks that `Retry-After` is never earlier than this time, in whole seconds.
            let retry_s = deciding.retry_after.to_secs().filter(|_| !deciding.allowed);
            let is_told = wait.to_secs().is_some_and(|s| retry_s.is_none_or(|most| s <= most));
            let service_limit = ServiceLimit {
                limit_name: own.limit_name,
                unit: if has_slots { SLOTS_UNIT } else { &rule_check.matched.rule.unit }.to_owned(),
                limit,
                window: if has_slots { Wait::ZERO } else { own.window },
                remaining,
                more_after: is_told.then_some(wait),
            };
            limits.insert(if is_deciding { 0 } else { limits.len() }, service_limit);
        }
        rule_check.close(locked);
    }
    Ok(limits)
}

fn until_more<'p>(
    rule_check: &mut RuleCheck<'p>,
    locked: &mut LockedRequest<'_, 'p>,
    verdict: &Verdict<'_>,
    remaining: u64,
) -> Wait {
    match verdict.reason {
        Reason::Ok if verdict.remaining == verdict.limit => Wait::ZERO,
        Reason::Ok => rule_check.until_available(locked, remaining + 1),
        // Other requests may have spent since the decision, which must not move this past the
        // retry.
        Reason::Limit if verdict.retry_after != Wait::NEVER => {
            rule_check.until_available(locked, remaining + 1).min(verdict.retry_after)
        }
        _ => verdict.retry_after,
    }
}

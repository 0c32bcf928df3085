//! A member's request that meets exact limits.
//!
//! 1. The stages test the exact buckets in the mirror, so a key that is known to be spent is denied
//!    at once.
//! 2. [`ask`] spends in the other limits, queues one take for the exact ones, and defers.
//! 3. [`conclude`] joins the results. If the leader has denied, it returns the other limits' units.

use super::callers::Callers;
use super::context::Stages;
use super::holds::{self, hold_of};
use super::intent::{Intent, RuleMatch};
use super::outcome::Ending;
use super::rule_check::{Counting, LockedRequest, RuleCheck, UNKNOWN_WAIT};
use super::ticket::{AskedRule, LeaderQuestion, Ticket, TicketMatch, TicketState, rematch};
use super::verdicts::verdict;
use crate::bucket::{BucketDenial, BucketReading, LocalBucket, Spent};
use crate::counters::RuleEvent;
use crate::lockout::{Attempt, blocked_denial, blocked_reading};
use crate::model::{
    BucketHold, BucketId, Op, Reason, Spend, SpendKind, TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp,
    TakenBucket, Verdict, Wait, When, WhenIsolated,
};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};
use crate::uplink::{Call, PendingReply};

/// The wait after a check without an answer: half of a change of the leader.
const UNANSWERED_WAIT: Wait = Wait::from_ns(250_000_000);

impl RuleCheck<'_> {
    fn to_take(&self, op: Op) -> TakeBucket {
        let RuleMatch { rule, cost, .. } = self.matched;
        let hash = self.bucket.id.hash;
        // The largest cost resets a bucket, and makes the leader deny a blocked key.
        let (cost, least) = match op == Op::Reset || self.blocked_for != Wait::ZERO {
            true => (u64::MAX, u64::MAX),
            false => (cost, self.least.min(cost)),
        };
        TakeBucket { rule: rule.id, hash, cost, least, is_shadow: rule.shadow }
    }

    /// Decides a rule whose request cannot wait for the leader. `fits` says whether one take could
    /// hold all its buckets.
    fn decide_unanswered(&mut self, state: &LimiterState, fits: bool) {
        self.denial = match unanswered(state, self.matched.rule) {
            Some(_) if !fits => Some((Reason::Full, Wait::NEVER)),
            denial => blocked_denial(denial, self.blocked_for),
        };
        if self.denial.is_none() {
            let limit = self.bucket.parameters().expect("a mirrored bucket counts").capacity();
            self.counting = Counting::Uncounted { limit };
        }
    }
}

/// How `rule` denies a check for which it has no answer of the leader.
fn unanswered(state: &LimiterState, rule: &Rule) -> Option<BucketDenial> {
    match (state.uplink.is_isolated(), rule.when_isolated) {
        (true, WhenIsolated::Allow) => None,
        (true, WhenIsolated::Deny) => Some((Reason::Isolated, UNKNOWN_WAIT)),
        _ => Some((Reason::Share, UNANSWERED_WAIT)),
    }
}

/// Sends the tested rules that need the leader, and returns a ticket if the request waits for the
/// answer. Otherwise those rules may now deny.
#[cold]
pub(super) fn ask<'p>(
    request: &mut LockedRequest<'_, 'p>,
    callers: Callers<'_, '_>,
    rule_checks: &mut [RuleCheck<'p>],
) -> Option<Ticket> {
    let intent = *request.intent;
    let uplink = &request.state.uplink;
    let asked = rule_checks.iter().filter(|it| it.needs_leader(&intent));
    let waits_for = asked.clone().next()?.bucket.id;
    let buckets: Vec<_> = asked.map(|it| it.to_take(intent.op)).collect();
    let op = match intent.op {
        Op::Check => TakeOp::Check,
        Op::Peek => TakeOp::Peek,
        Op::Debit => TakeOp::Debit,
        Op::Refund | Op::Reset => TakeOp::Refund,
    };
    let takes = || buckets.chunks(TAKE_BUCKETS_MAX).map(|it| Take::new(op, it.to_vec()));
    let is_owed = !intent.can_be_denied();
    let is_enforced = buckets.iter().any(|it| !it.is_shadow);
    let fits = buckets.len() <= TAKE_BUCKETS_MAX;
    let expects_answer =
        || if is_owed { is_enforced && !uplink.is_isolated() } else { uplink.has_room() };
    if intent.op == Op::Check && !is_enforced {
        takes().for_each(|take| uplink.send_trial(take));
    } else if intent.may_defer && fits && expects_answer() {
        let reply = uplink.send(Take::new(op, buckets), is_owed);
        let question = Some(spend_meanwhile(request, rule_checks, reply));
        let matches = rule_checks.iter().map(|it| {
            let matched = RuleMatch { place: None, ..it.matched };
            callers.to_ticket_match(request.state, request.plan, matched, it.terms)
        });
        let matches = matches.collect();
        return Some(Ticket(Box::new(TicketState { intent, matches, waits_for, question })));
    } else if is_owed {
        takes().for_each(|take| drop(uplink.send(take, is_owed)));
    } else {
        uplink.count_unanswered();
        let asked = rule_checks.iter_mut().filter(|it| it.needs_leader(&intent));
        asked.for_each(|it| it.decide_unanswered(request.state, fits));
    }
    None
}

/// Commits the rules that do not need the leader, and closes all.
fn spend_meanwhile<'p>(
    request: &mut LockedRequest<'_, 'p>,
    rule_checks: &mut [RuleCheck<'p>],
    reply: PendingReply,
) -> LeaderQuestion {
    let intent = request.intent;
    let rules = rule_checks.iter_mut().map(|it| AskedRule {
        is_asked: it.needs_leader(intent),
        blocked_for: it.blocked_for,
        outcome: it.apply(request, false),
        hold: None,
        name_at: it.matched.rule.name_at,
        is_shadow: it.matched.rule.shadow,
    });
    let mut rules: Vec<_> = rules.collect();
    for (rule_check, rule) in rule_checks.iter_mut().zip(&mut rules) {
        if intent.op == Op::Check && rule_check.matched.hash.is_some() {
            let reset_after = rule.outcome.reading.map_or(Wait::ZERO, |it| it.reset_after);
            rule.hold = Some(hold_of(rule_check, request, reset_after));
        }
    }
    LeaderQuestion { reply, rules, _guard: holds::protect(request.state, rule_checks) }
}

/// The result of one rule in a request that has asked the leader.
pub(super) struct ConcludedRule<'l, 'p> {
    /// `None` if a reload has removed the rule meanwhile.
    pub(super) matched: Option<RuleMatch<'p>>,
    pub(super) verdict: Verdict<'l>,
    pub(super) hold: Option<BucketHold>,
}

/// Decides a request that has asked the leader, whether the answer has come or not. A rule that
/// a reload has removed still has its say, because its successor has not counted the request.
pub(super) fn conclude<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    plan: &'p PinnedPlan<'_>,
    ticket: &Ticket,
    LeaderQuestion { reply, rules, _guard }: LeaderQuestion,
) -> Vec<ConcludedRule<'l, 'p>> {
    let (state, intent, taken) = (stages.state, &ticket.0.intent, reply.take());
    if taken.is_none() && intent.can_be_denied() {
        state.uplink.count_unanswered();
    }
    let (mut taken, mut cuts) = (taken.into_iter().flatten(), Vec::new());
    let rules = ticket.0.matches.iter().zip(rules).map(|(matched, mut asked)| {
        let taken = asked.is_asked.then(|| taken.next()).flatten();
        let matched = rematch(plan, matched);
        match &taken {
            Some(taken) => {
                let cut = matched.filter(|it| intent.op == Op::Check && taken.units < it.cost);
                cuts.extend(cut.map(|it| (it.rule.unit_id, taken.units)));
                asked.adopt(taken, intent.can_be_denied());
            }
            None if asked.is_asked && intent.can_be_denied() => {
                asked.outcome.denial = matched
                    .map_or(Some((Reason::Share, UNANSWERED_WAIT)), |it| {
                        unanswered(state, it.rule)
                    });
            }
            None => {}
        }
        if let Some(matched) = matched.filter(|it| it.rule.lockout.is_some()) {
            asked.apply_lockout(stages, plan, (intent, matched), taken.as_ref());
        }
        (matched, asked)
    });
    let rules: Vec<_> = rules.collect();
    let refuses = |(_, asked): &(_, AskedRule)| asked.outcome.denial.is_some() && !asked.is_shadow;
    let is_refused = intent.op == Op::Check && rules.iter().any(refuses);
    let ending = Ending { intent, callers: Callers::Deferred(ticket), is_refused };

    let conclude = |(matched, mut asked): (Option<RuleMatch<'p>>, AskedRule)| {
        let Some(mut matched) = matched else {
            let (name, outcome) = (state.names.get(asked.name_at), asked.outcome);
            let verdict = verdict(name, asked.is_shadow, outcome.denial, outcome.reading);
            return ConcludedRule { matched: None, verdict, hold: None };
        };
        let rule = matched.rule;
        let cut = cuts.iter().find(|(unit, _)| *unit == rule.unit_id && !rule.has_slots());
        matched.cost = cut.map_or(matched.cost, |(_, units)| matched.cost.min(*units));
        asked.keep(stages, plan, rule, if is_refused { 0 } else { matched.cost });
        let mut outcome = asked.outcome;
        if let Some((reason, _)) = outcome.denial {
            outcome.delay = Wait::ZERO;
            let is_short = reason == Reason::Share && !rule.shadow;
            rule.counters().add(RuleEvent::ShareDenied, is_short.into());
        }
        let verdict = ending.record(stages, matched, &outcome);
        ConcludedRule { matched: Some(matched), verdict, hold: asked.hold }
    };
    rules.into_iter().map(conclude).collect()
}

/// Returns what a request that no longer waits for the leader has spent in its other limits.
pub(super) fn abandon(
    stages: Stages<'_, '_>,
    plan: &PinnedPlan<'_>,
    matches: &[TicketMatch],
    question: LeaderQuestion,
) {
    for (matched, mut asked) in matches.iter().zip(question.rules) {
        if let Some(matched) = rematch(plan, matched) {
            asked.keep(stages, plan, matched.rule, 0);
        }
    }
}

impl AskedRule {
    fn adopt(&mut self, taken: &TakenBucket, can_be_denied: bool) {
        let TakenBucket { reason, limit, remaining, reset_after, window, .. } = *taken;
        self.outcome.denial =
            (reason != Reason::Ok && can_be_denied).then_some((reason, taken.retry_after));
        self.outcome.reading = Some(BucketReading { limit, remaining, reset_after, window });
        self.outcome.delay = taken.delay;
        if let Some(hold) = &mut self.hold {
            (hold.when, hold.is_charged) = (taken.when, reason == Reason::Ok);
        }
    }

    /// Starts or reports a block, after the leader has answered with `taken`.
    fn apply_lockout(
        &mut self,
        stages: Stages<'_, '_>,
        plan: &PinnedPlan<'_>,
        (intent, matched): (&Intent, RuleMatch<'_>),
        taken: Option<&TakenBucket>,
    ) {
        let RuleMatch { rule, hash: Some(hash), cost, .. } = matched else { return };
        let lockouts = &stages.state.reactions.lockouts;
        let outcome = &mut self.outcome;
        if outcome.denial.is_none() && self.blocked_for == Wait::ZERO {
            // A reservation reaches the ledger only after this.
            return lockouts.unexplained.record(hash, stages.now_ns);
        }
        let mut shard = plan.lock(stages.now_ns, hash);
        let mut blocked_for = shard.lockout_standing(rule, hash).blocked_for.max(self.blocked_for);
        let parameters = shard.parameters_of(BucketId { rule_number: rule.rule_number, hash });
        match taken.zip(parameters) {
            Some((taken, parameters)) if self.blocked_for != Wait::ZERO => {
                // The leader has not seen the real cost.
                let spent = &mut Spent::from_exact((&taken.usage, 0), parameters, shard.now);
                outcome.denial = LocalBucket { parameters, spent, now: shard.now }.test(cost);
            }
            Some((taken, _)) if blocked_for == Wait::ZERO => {
                lockouts
                    .unexplained
                    .record(hash, stages.now_ns.saturating_sub(taken.delay.to_ns()));
                if intent.op == Op::Check {
                    let is_reservation = intent.is_reservation;
                    let attempt =
                        Attempt { rule, hash, cost, is_reservation, denial: outcome.denial };
                    blocked_for = lockouts.block(&mut shard, attempt, &stages.state.counters);
                }
            }
            _ => {}
        }
        outcome.denial = blocked_denial(outcome.denial, blocked_for);
        outcome.reading = outcome.reading.map(|it| blocked_reading(it, blocked_for));
    }

    /// Lowers a check's cost in this rule to `units`. The leader has done that in its buckets.
    fn keep(&mut self, stages: Stages<'_, '_>, plan: &PinnedPlan<'_>, rule: &Rule, units: u64) {
        let Some(hold) = self.hold.as_mut().filter(|hold| hold.granted > units) else { return };
        if !rule.is_remote {
            let mut shard = plan.lock(stages.now_ns, hold.hash);
            let refund = holds::give_back(stages, &mut shard, rule, hold, hold.granted - units);
            drop(shard);
            holds::tell_witness(stages.state, refund);
            if let Some(BucketReading { remaining, limit, .. }) = &mut self.outcome.reading {
                *remaining = remaining.saturating_add(refund.units).min(*limit);
            }
        }
        hold.granted = units;
    }
}

/// See [`crate::Limiter::finish_call`].
pub(crate) fn finish(
    state: &LimiterState,
    now_ns: u64,
    call: Call,
    taken: Option<Vec<TakenBucket>>,
) {
    let taken = taken.filter(|taken| taken.len() == call.take().buckets.len());
    // A full table drops a debit or a return.
    let is_dropped = |taken: &Vec<TakenBucket>| taken.iter().any(|it| it.reason == Reason::Full);
    state
        .uplink
        .count_call(&call, taken.as_ref().is_some_and(|it| !(call.is_owed() && is_dropped(it))));
    let Some(taken) = taken else { return };
    for (asked, taken) in call.take().buckets.iter().zip(&taken) {
        state.uplink.mirror.write(asked.hash, taken.usage.clone(), now_ns, true);
        let Some(witness) = &state.witness else { continue };
        let kind = match call.take().op {
            TakeOp::Check if taken.when != When::Untimed => SpendKind::Check,
            TakeOp::Check | TakeOp::Peek => continue,
            TakeOp::Debit => SpendKind::Debit,
            TakeOp::Refund | TakeOp::Return { .. } => SpendKind::Refund,
        };
        if let Some(rule) = state.plan().rule_by_id(asked.rule).filter(|_| taken.units > 0) {
            let (rule_number, hash, units) = (rule.rule_number, asked.hash, taken.units);
            witness.handle_spend(Spend { at_ns: now_ns, rule_number, hash, kind, units });
        }
    }
    call.answer(taken);
}

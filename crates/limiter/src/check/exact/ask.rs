//! Asks the leader about the exact buckets of a request, or decides them without its answer.

use crate::bucket::BucketDenial;
use crate::check::callers::Callers;
use crate::check::holds::{self, hold_of};
use crate::check::intent::{RuleMatch, RuleOutcome};
use crate::check::rule_check::{Counting, LockedRequest, RuleCheck};
use crate::check::ticket::{Ticket, TicketState};
use crate::ledger::ReservedGuard;
use crate::lockout::blocked_denial;
use crate::model::{
    BucketHold, BucketId, Op, Reason, TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp, UNKNOWN_WAIT,
    Wait, WhenIsolated,
};
use crate::plan::Rule;
use crate::state::LimiterState;
use crate::uplink::{PendingReply, Uplink};

/// What a request has asked the leader, and what it has done in its other limits meanwhile.
#[derive(Debug)]
pub(in crate::check) struct LeaderQuestion {
    pub(in crate::check) reply: PendingReply,
    /// For each match of the ticket.
    pub(super) rules: Vec<AskedRule>,
    /// Covers the units in the other limits, which a denial returns.
    pub(super) _guard: Option<ReservedGuard>,
}

/// A rule's result so far.
#[derive(Debug)]
pub(super) struct AskedRule {
    /// Whether the rule's bucket is in the take.
    pub(super) is_asked: bool,
    /// The rest of the key's block when it was asked.
    pub(super) blocked_for: Wait,
    pub(super) outcome: RuleOutcome,
    /// What a check has in the rule's bucket.
    pub(super) hold: Option<BucketHold>,
    /// These three outlast a reload that removes the rule.
    pub(super) unit_id: u64,
    pub(super) name_at: usize,
    pub(super) is_shadow: bool,
}

/// Asks the leader about the tested rules that need it. Returns a ticket if the request waits for
/// the answer. Otherwise the caller goes on at once, and those rules may now deny.
///
/// | request | what happens |
/// |---|---|
/// | a check whose exact limits are all shadow limits | It is sent, and does not wait. |
/// | one that may wait, and can expect an answer | It is sent, spends in its other limits, and waits. |
/// | any other debit, refund or reset | It is *owed*: it is queued for the leader, and does not wait. |
/// | any other check or peek | It is not sent, and counts as unanswered. |
#[cold]
pub(in crate::check) fn ask<'p>(
    request: &mut LockedRequest<'_, 'p>,
    callers: Callers<'_, '_>,
    rule_checks: &mut [RuleCheck<'p>],
) -> Option<Ticket> {
    let intent = *request.intent;
    let uplink = &request.state.uplink;
    let asked = rule_checks.iter().filter(|rule_check| rule_check.needs_leader(&intent));
    let waits_for = asked.clone().next()?.bucket.id;
    let buckets: Vec<_> = asked.map(|rule_check| rule_check.to_take(intent.op)).collect();
    let op = to_take_op(intent.op);

    // A shadow limit must not delay a check. The mirror has given its verdict already.
    let is_enforced = buckets.iter().any(|bucket| !bucket.is_shadow);
    if intent.op == Op::Check && !is_enforced {
        to_takes(op, &buckets).for_each(|take| uplink.send_trial(take));
        return None;
    }
    // A request waits for one answer, and only one take is all or nothing.
    let fits = buckets.len() <= TAKE_BUCKETS_MAX;
    let is_owed = !intent.can_be_denied();
    if intent.may_defer && fits && expects_answer(uplink, is_owed, is_enforced) {
        let reply = uplink.send(Take::new(op, buckets), is_owed);
        let question = spend_meanwhile(request, rule_checks, reply);
        return Some(to_ticket(request, callers, rule_checks, waits_for, question));
    }
    if is_owed {
        to_takes(op, &buckets).for_each(|take| drop(uplink.send(take, is_owed)));
        return None;
    }
    uplink.count_unanswered();
    for rule_check in rule_checks.iter_mut().filter(|rule_check| rule_check.needs_leader(&intent)) {
        rule_check.decide_unanswered(request.state, fits);
    }
    None
}

fn to_take_op(op: Op) -> TakeOp {
    match op {
        Op::Check => TakeOp::Check,
        Op::Peek => TakeOp::Peek,
        Op::Debit => TakeOp::Debit,
        // A reset is a refund of the largest cost.
        Op::Refund | Op::Reset => TakeOp::Refund,
    }
}

/// Divides `buckets` among as few takes as can hold them.
fn to_takes(op: TakeOp, buckets: &[TakeBucket]) -> impl Iterator<Item = Take> {
    buckets.chunks(TAKE_BUCKETS_MAX).map(move |chunk| Take::new(op, chunk.to_vec()))
}

/// Whether waiting for the leader is of use to a request.
fn expects_answer(uplink: &Uplink, is_owed: bool, is_enforced: bool) -> bool {
    if is_owed {
        // It counts whether it waits or not. It waits only to report what an enforced limit has left.
        return is_enforced && !uplink.is_isolated();
    }
    // A full queue would give the take up at once.
    uplink.has_room()
}

/// The ticket with which the caller resumes a request that has asked `question`.
fn to_ticket<'p>(
    request: &LockedRequest<'_, 'p>,
    callers: Callers<'_, '_>,
    rule_checks: &[RuleCheck<'p>],
    waits_for: BucketId,
    question: LeaderQuestion,
) -> Ticket {
    let matches = rule_checks.iter().map(|rule_check| {
        // The check has spent in its other limits, so it no longer has a place in their queues.
        let matched = RuleMatch { place: None, ..rule_check.matched };
        callers.to_ticket_match(request.state, request.plan, matched, rule_check.terms)
    });
    let matches = matches.collect();
    let intent = *request.intent;
    Ticket(Box::new(TicketState { intent, matches, waits_for, question: Some(question) }))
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
        unit_id: it.matched.rule.unit_id,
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
    LeaderQuestion { reply, rules, _guard: holds::protect(request, rule_checks) }
}

impl RuleCheck<'_> {
    fn to_take(&self, op: Op) -> TakeBucket {
        let RuleMatch { rule, cost, .. } = self.matched;
        let hash = self.bucket.id.hash;
        // The largest cost resets a bucket, and makes the leader deny a blocked key.
        let (cost, least) = match op == Op::Reset || self.blocked_for != Wait::ZERO {
            true => (u64::MAX, u64::MAX),
            false => (cost, self.least.min(cost)),
        };
        TakeBucket { rule: rule.id(), hash, cost, least, is_shadow: rule.shadow }
    }

    /// Decides a rule whose request cannot wait for the leader. `fits` says whether one take could
    /// hold all its buckets.
    fn decide_unanswered(&mut self, state: &LimiterState, fits: bool) {
        self.denial = match unanswered(state, Some(self.matched.rule)) {
            Some(_) if !fits => Some((Reason::Full, Wait::NEVER)),
            denial => blocked_denial(denial, self.blocked_for),
        };
        if self.denial.is_none() {
            let limit = self.bucket.parameters().expect("a mirrored bucket counts").capacity();
            self.counting = Counting::Uncounted { limit };
        }
    }
}

/// How `rule` denies a check for which it has no answer of the leader. A reload may have removed it.
pub(super) fn unanswered(state: &LimiterState, rule: Option<&Rule>) -> Option<BucketDenial> {
    match (state.uplink.is_isolated(), rule.map(|it| it.when_isolated)) {
        (true, Some(WhenIsolated::Allow)) => None,
        (true, Some(WhenIsolated::Deny)) => Some((Reason::Isolated, UNKNOWN_WAIT)),
        _ => Some((Reason::Share, UNANSWERED_WAIT)),
    }
}

/// The wait after a check without an answer: half of a change of the leader.
const UNANSWERED_WAIT: Wait = Wait::from_ns(250_000_000);

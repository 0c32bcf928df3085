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
    BucketHold, Op, Reason, TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp, UNKNOWN_WAIT, Wait,
    WhenIsolated,
};
use crate::plan::Rule;
use crate::state::LimiterState;
use crate::uplink::PendingReply;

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
    /// These two outlast a reload that removes the rule.
    pub(super) name_at: usize,
    pub(super) is_shadow: bool,
}

/// Sends the tested rules that need the leader, and returns a ticket if the request waits for the
/// answer. Otherwise those rules may now deny.
#[cold]
pub(in crate::check) fn ask<'p>(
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
        TakeBucket { rule: rule.id, hash, cost, least, is_shadow: rule.shadow }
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

//! Decides a request that has asked the leader. After a denial, it returns the other limits' units.

use super::ask::{AskedRule, LeaderQuestion, unanswered};
use super::owed::owe;
use crate::bucket::{BucketReading, LocalBucket, Spent};
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::holds;
use crate::check::intent::{Intent, RuleMatch};
use crate::check::outcome::Ending;
use crate::check::ticket::{Ticket, TicketMatch, rematch};
use crate::check::verdicts::verdict;
use crate::counters::RuleEvent;
use crate::lockout::{Attempt, Shortfall, blocked_denial, blocked_reading};
use crate::model::{BucketHold, BucketId, Op, Reason, TakeOp, TakenBucket, Verdict, Wait, When};
use crate::plan::Rule;
use crate::state::PinnedPlan;
use crate::uplink::LateGrants;

/// The result of one rule in a request that has asked the leader.
pub(crate) struct ConcludedRule<'l, 'p> {
    /// `None` if a reload has removed the rule meanwhile.
    pub(crate) matched: Option<RuleMatch<'p>>,
    pub(crate) verdict: Verdict<'l>,
    pub(crate) hold: Option<BucketHold>,
    /// The leader's cut in the rule's unit. It stands even if a reload has removed the rule.
    pub(crate) cut: Option<CostCut>,
}

/// A rule of the request, while it is concluded.
struct ResumedRule<'p> {
    /// `None` if a reload has removed the rule meanwhile.
    matched: Option<RuleMatch<'p>>,
    asked: AskedRule,
}

/// The leader has lowered the cost of a reservation in one unit to what was left.
#[derive(Clone, Copy)]
pub(crate) struct CostCut {
    pub(crate) unit_id: u64,
    pub(crate) units: u64,
}

/// Decides a request that has asked the leader, whether the answer has come or not.
///
/// 1. Each exact rule takes the leader's word, or goes unanswered. A denial may start a block.
/// 2. A check is refused if any enforced rule denies it. A rule that a reload has removed still has
///    its say, because its successor has not counted the request.
/// 3. The other limits have spent the whole cost in advance. They return all of it if the check is
///    refused, and otherwise what the leader has cut off. Then each rule gives its verdict.
pub(in crate::check) fn conclude<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    plan: &'p PinnedPlan<'_>,
    ticket: &Ticket,
    LeaderQuestion { reply, rules, _guard }: LeaderQuestion,
) -> Vec<ConcludedRule<'l, 'p>> {
    let intent = &ticket.0.intent;
    let answer = reply.take();
    if answer.is_none() && intent.can_be_denied() {
        stages.state.uplink.count_unanswered();
    }
    // The answer has an entry only for the rules that were in the take, in their order.
    let mut taken_buckets = answer.into_iter().flatten();
    let mut cuts = Vec::new();
    let mut resumed = Vec::with_capacity(rules.len());
    for (kept, asked) in ticket.0.matches.iter().zip(rules) {
        let taken = if asked.is_asked { taken_buckets.next() } else { None };
        let mut rule = ResumedRule { matched: rematch(plan, kept), asked };
        cuts.extend(rule.cut(intent, kept.cost, taken.as_ref()));
        rule.follow_leader(stages, plan, intent, taken.as_ref());
        resumed.push(rule);
    }

    let is_refused = intent.op == Op::Check && resumed.iter().any(ResumedRule::refuses);
    let ending = Ending { intent, callers: Callers::Deferred(ticket), is_refused };
    resumed.into_iter().map(|rule| rule.finish(stages, plan, ending, &cuts)).collect()
}

/// Returns what a request that no longer waits for the leader has spent. If the answer has yet to
/// come, the gateway withdraws its grant.
pub(in crate::check) fn abandon(
    stages: Stages<'_, '_>,
    plan: &PinnedPlan<'_>,
    matches: &[TicketMatch],
    question: LeaderQuestion,
) {
    if let Some(taken) = question.reply.take() {
        let mut late = LateGrants::new(question.reply.decided_at());
        for (asked, taken) in question.rules.iter().filter(|it| it.is_asked).zip(taken) {
            if let Some((hold, units)) = asked.hold.as_ref().zip(taken.applied(TakeOp::Check)) {
                late.add(hold.rule, hold.hash, units);
            }
        }
        late.withdraw(&stages.state.uplink);
    }
    for (matched, mut asked) in matches.iter().zip(question.rules) {
        if let Some(matched) = rematch(plan, matched) {
            asked.keep(stages, plan, matched.rule, 0);
        }
    }
}

impl<'p> ResumedRule<'p> {
    /// The cut that the leader has made in this rule's bucket, if it has `taken` less than `cost`.
    fn cut(&self, intent: &Intent, cost: u64, taken: Option<&TakenBucket>) -> Option<CostCut> {
        let units = taken?.units;
        let is_cut = intent.op == Op::Check && units < cost;
        is_cut.then_some(CostCut { unit_id: self.asked.unit_id, units })
    }

    /// Step 1. `taken` is `None` if the rule was not in the take, or if no answer has come.
    fn follow_leader(
        &mut self,
        stages: Stages<'_, '_>,
        plan: &PinnedPlan<'_>,
        intent: &Intent,
        taken: Option<&TakenBucket>,
    ) {
        if let Some(taken) = taken {
            self.asked.adopt(taken, intent.can_be_denied());
        } else if self.asked.is_asked && intent.can_be_denied() {
            let rule = self.matched.map(|matched| matched.rule);
            self.asked.outcome.denial = unanswered(stages.state, rule);
        }
        if let Some(matched) = self.matched
            && matched.rule.lockout.is_some()
        {
            self.asked.apply_lockout(stages, plan, (intent, matched), taken);
        }
    }

    /// Whether this rule stops the request. A shadow limit never does.
    fn refuses(&self) -> bool {
        self.asked.outcome.denial.is_some() && !self.asked.is_shadow
    }

    /// Step 3: returns the units that the request must not keep, counts the outcome, and gives the verdict.
    fn finish<'l>(
        self,
        stages: Stages<'l, '_>,
        plan: &PinnedPlan<'_>,
        ending: Ending<'_, '_>,
        cuts: &[CostCut],
    ) -> ConcludedRule<'l, 'p> {
        let Self { matched, mut asked } = self;
        let cut = cuts.iter().copied().find(|cut| cut.unit_id == asked.unit_id);
        let Some(mut matched) = matched else {
            // The rule's buckets and counters have gone with it, so only its verdict is left.
            let name = stages.state.names.get(asked.name_at);
            let verdict =
                verdict(name, asked.is_shadow, asked.outcome.denial, asked.outcome.reading);
            return ConcludedRule { matched: None, verdict, hold: None, cut };
        };
        let rule = matched.rule;
        // A cut applies to all limits of its unit. But a reservation takes one slot, whatever it costs.
        let cut = cut.filter(|_| !rule.has_slots());
        if let Some(cut) = cut {
            matched.cost = matched.cost.min(cut.units);
        }
        asked.keep(stages, plan, rule, if ending.is_refused { 0 } else { matched.cost });

        let mut outcome = asked.outcome;
        if let Some((reason, _)) = outcome.denial {
            // In a denial, the leader's delay is the age of the usage, which is only for the lockout.
            outcome.delay = Wait::ZERO;
            // Without the leader's answer, the rule denies with the reason `share`, which counts as such.
            let is_short = reason == Reason::Share && !rule.shadow;
            rule.counters().add(RuleEvent::ShareDenied, is_short.into());
        }
        let verdict = ending.record(stages, matched, &outcome);
        ConcludedRule { matched: Some(matched), verdict, hold: asked.hold, cut }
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
            Some((taken, parameters)) if blocked_for == Wait::ZERO => {
                lockouts
                    .unexplained
                    .record(hash, stages.now_ns.saturating_sub(taken.delay.to_ns()));
                let is_reservation = intent.is_reservation;
                let denial = outcome.denial;
                let attempt = Attempt { rule, hash, cost: taken.units, is_reservation, denial };
                let spent = &mut Spent::from_exact((&taken.usage, 0), parameters, shard.now);
                let bucket = LocalBucket { parameters, spent, now: shard.now };
                let shortfall = Shortfall::of_local(&bucket, attempt.cost);
                if intent.op == Op::Check
                    && let Some(excess) = lockouts.local_excess(&bucket, attempt)
                {
                    let counters = &stages.state.counters;
                    blocked_for = lockouts.handle_excess(&mut shard, attempt, excess, counters);
                }
                if blocked_for == Wait::ZERO {
                    outcome.denial = lockouts.shortened_denial(&mut shard, attempt, shortfall);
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
        } else if !self.is_asked && hold.when != When::Untimed {
            // An unlimited plan has sent its debit without waiting for the other limits.
            owe(&stages.state.uplink, TakeOp::Refund, None, hold, hold.granted - units);
        }
        hold.granted = units;
    }
}

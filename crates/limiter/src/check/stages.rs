//! The stages of a request, from top to bottom.
//!
//! 1. **Match:** the plan finds the rules that apply.
//! 2. **Hash:** each rule's key template names a bucket. A ban or list may now end the request.
//! 3. **Lock** the shards of those buckets.
//! 4. **Test** every bucket. On a member, a check may be deferred here.
//! 5. **Commit** to all buckets, or to none.
//! 6. **Answer** with the verdict of the strictest rule.

use smallvec::SmallVec;

use super::intent::{Intent, KeyFaults, RuleMatch, RuleMatches};
use super::lane::{Counting, LockedRequest, RuleLane};
use super::ticket::{Answer, Ticket, TicketMatch, TicketState};
use crate::bucket::{Allowance, BucketDenial, BucketReading, SyncEvent, SyncState};
use crate::counters::{LimiterEvent, RuleEvent};
use crate::model::{
    Decision, Missing, Op, Reason, Request, RequestError, Spend, SpendKind, Unmatched, Verdict,
    Wait,
};
use crate::plan::{
    ActivePlan, HasOpaqueAddress, Listing, Matched, MissingAttribute, OpaqueAddress, Rule,
};
use crate::state::LimiterState;
use crate::store::{LockedShards, StalePlan};

/// Takes one request through all stages.
#[inline]
pub(crate) fn check<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    request: &Request<'_>,
    may_defer: bool,
) -> Result<Answer<'l>, RequestError> {
    // One plan decides the whole request. If a reload overtakes it, the request starts again.
    loop {
        let plan = state.plan();
        let stages = Stages { state, plan: &plan, now_ns };
        let mut matches = RuleMatches::new();
        let faults = stages.match_rules(request, |matched| matches.push(matched))?;
        if let Ok(answer) = stages.finish(request, may_defer, &matches, faults) {
            return Ok(answer);
        }
    }
}

/// The lanes of a request with several rules.
pub(super) type RuleLanes<'p> = SmallVec<[RuleLane<'p>; 10]>;

/// The stages for one plan and one time.
#[derive(Clone, Copy)]
pub(super) struct Stages<'l, 'p> {
    pub(super) state: &'l LimiterState,
    pub(super) plan: &'p ActivePlan,
    pub(super) now_ns: u64,
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Stage 1: passes each rule that applies to `found`, with its bucket. This changes nothing.
    #[inline(always)]
    pub(super) fn match_rules(
        &self,
        request: &Request<'_>,
        mut found: impl FnMut(RuleMatch<'p>),
    ) -> Result<KeyFaults, RequestError> {
        request.validate()?;
        let (mut buffer, mut faults) = (Matched::new(), KeyFaults::default());
        for rule in self.plan.deciding(request, &mut buffer)? {
            if let Some(matched) = self.hash(rule, request, &mut faults) {
                found(matched);
            }
        }
        Ok(faults)
    }

    /// Stage 2: names the bucket of `rule`, and starts loading it. `None` skips the rule.
    #[inline(always)]
    pub(super) fn hash(
        &self,
        rule: &'p Rule,
        request: &Request<'_>,
        faults: &mut KeyFaults,
    ) -> Option<RuleMatch<'p>> {
        let matched =
            |hash| RuleMatch { rule, hash, cost: rule.cost_of(request), is_reserved: false };
        if matches!(rule.allowance, Allowance::Deny | Allowance::Unlimited) {
            return Some(matched(None));
        }
        match self.state.hasher.hash(rule.id, &rule.template, request) {
            Ok((hash, HasOpaqueAddress(is_opaque))) => {
                self.state.store.prefetch(hash);
                faults.opaque_addresses += u32::from(is_opaque);
                Some(matched(Some(hash)))
            }
            Err(MissingAttribute) => {
                faults.missing += 1;
                (rule.missing == Missing::Deny).then(|| matched(None))
            }
        }
    }

    /// Answers a matched request: by a ban or list if one applies, otherwise by its rules.
    #[inline(always)]
    pub(super) fn finish(
        &self,
        request: &Request<'_>,
        may_defer: bool,
        matches: &[RuleMatch<'p>],
        faults: KeyFaults,
    ) -> Result<Answer<'l>, StalePlan> {
        if self.state.has_listings(self.plan)
            && let Some(listing) = self.listing(request, request.op)
        {
            return Ok(Answer::Decided(self.answer_listed(listing)));
        }
        self.count_faults(faults);
        self.decide(&Intent::of(request, may_defer), matches)
    }

    /// Stages 3 to 6.
    pub(super) fn decide(
        &self,
        intent: &Intent,
        matches: &[RuleMatch<'p>],
    ) -> Result<Answer<'l>, StalePlan> {
        let is_unmatched = matches.iter().all(|it| it.rule.shadow);
        let is_refused = is_unmatched && self.plan.unmatched() == Unmatched::Deny;
        let mut verdicts = Verdicts::new(intent);
        if let Some(ticket) =
            self.transact(intent, matches, is_refused, |verdict| verdicts.add(verdict))?
        {
            return Ok(Answer::Held(ticket));
        }
        self.state.counters.add(LimiterEvent::Unmatched, is_unmatched.into());
        Ok(Answer::Decided(self.answer(intent, verdicts)))
    }

    /// Stages 3 to 5. Passes each rule's verdict to `report`, or returns the ticket of a deferred
    /// check. `is_refused` means that the request fails whatever its buckets say.
    #[inline(always)]
    pub(super) fn transact(
        &self,
        intent: &Intent,
        matches: &[RuleMatch<'p>],
        is_refused: bool,
        mut report: impl FnMut(Verdict<'l>),
    ) -> Result<Option<Ticket>, StalePlan> {
        let (mut lanes, mut shards) = (RuleLanes::new(), LockedShards::new());
        self.lock(matches, &mut lanes, &mut shards)?;
        let mut request = LockedRequest {
            state: self.state,
            plan: self.plan,
            intent,
            shards: &mut shards,
            overflow: None,
        };
        let is_refused = (test(&mut request, &mut lanes) || is_refused) && intent.op == Op::Check;
        let ticket = match &self.state.sync {
            Some(sync) if is_refused => defer(sync, &mut request, &mut lanes),
            _ => None,
        };
        for lane in &mut lanes {
            if ticket.is_none() {
                report(self.commit(&mut request, lane, is_refused));
            }
            lane.close(&mut request);
        }
        drop(request);
        self.unlock(intent.op, &lanes, &mut shards);
        Ok(ticket)
    }

    /// Stage 3: locks the shards in ascending order, and makes a lane for each rule.
    #[inline(always)]
    pub(super) fn lock(
        &self,
        matches: &[RuleMatch<'p>],
        lanes: &mut RuleLanes<'p>,
        shards: &mut LockedShards<'p>,
    ) -> Result<(), StalePlan> {
        let store = &self.state.store;
        let mut order = SmallVec::<[(usize, usize); 16]>::new();
        for (lane, matched) in matches.iter().enumerate() {
            lanes.push(RuleLane::new(*matched, 0));
            if let Some(hash) = matched.hash {
                order.push((store.shard_of(hash), lane));
            }
        }
        order.sort_unstable_by_key(|(shard, _)| *shard);
        let distinct = order.chunk_by(|a, b| a.0 == b.0).enumerate().map(|(locked, same)| {
            same.iter().for_each(|(_, lane)| lanes[*lane].shard = locked);
            same[0].0
        });
        store.lock_many(distinct, self.now_ns, self.plan, shards)
    }

    /// Stage 5: applies the request to one bucket unless it is refused, and reads the result.
    #[inline(always)]
    fn commit(
        &self,
        request: &mut LockedRequest<'_, 'p>,
        lane: &mut RuleLane<'p>,
        is_refused: bool,
    ) -> Verdict<'l> {
        let delay = lane.queue_delay(request);
        // A shadow limit can deny a request that passes. It then spends nothing.
        if !is_refused && lane.denial.is_none() {
            lane.commit(request);
        }
        count(request.intent, lane, is_refused);
        Verdict { delay, ..self.verdict(lane.matched.rule, lane.denial, lane.read(request)) }
    }

    /// Releases the locks. Only then may the witness learn of the usage.
    #[inline(always)]
    fn unlock(&self, op: Op, lanes: &[RuleLane<'p>], shards: &mut LockedShards<'p>) {
        let at_ns = shards.first().map_or(self.now_ns, |shard| shard.now.ns);
        self.state
            .counters
            .add(LimiterEvent::Evicted, shards.iter().map(|shard| shard.evicted).sum());
        shards.clear();
        let Some(witness) = &self.state.witness else { return };
        let kind = match op {
            Op::Check | Op::Peek => SpendKind::Check,
            Op::Debit => SpendKind::Debit,
            Op::Refund | Op::Reset => SpendKind::Refund,
        };
        for lane in lanes.iter().filter(|lane| lane.committed > 0) {
            let (id, units) = (lane.bucket.id, lane.committed);
            witness.handle_spend(Spend { at_ns, slot: id.slot, hash: id.hash, kind, units });
        }
    }

    #[inline(always)]
    pub(super) fn verdict(
        &self,
        rule: &Rule,
        denial: Option<BucketDenial>,
        reading: Option<BucketReading>,
    ) -> Verdict<'l> {
        let (reason, retry_after) = denial.unwrap_or((Reason::Ok, Wait::ZERO));
        Verdict {
            limit_name: self.state.names.get(rule.name_at),
            allowed: denial.is_none(),
            reason,
            shadow: rule.shadow,
            limit: reading.map(|it| it.limit),
            remaining: reading.map(|it| it.remaining),
            reset_after: reading.map_or(Wait::ZERO, |it| it.reset_after),
            retry_after,
            delay: Wait::ZERO,
            window: reading.map_or(Wait::ZERO, |it| it.window),
        }
    }

    /// Stage 6: the strictest verdict decides. Without one, the setting `unmatched` does.
    #[inline(always)]
    pub(super) fn answer(&self, intent: &Intent, verdicts: Verdicts<'l>) -> Decision<'l> {
        let Verdicts { strictest, delay, details } = verdicts;
        let verdict = match strictest {
            Some(verdict) if verdict.allowed => Verdict { delay, ..verdict },
            Some(verdict) => verdict,
            None if self.plan.unmatched() == Unmatched::Deny && intent.can_be_denied() => {
                Verdict::uncounted("", Reason::Unmatched)
            }
            None => Verdict::uncounted("", Reason::Ok),
        };
        Decision { details: details.unwrap_or_default(), ..self.decision(verdict) }
    }

    #[inline(always)]
    pub(super) fn decision(&self, verdict: Verdict<'l>) -> Decision<'l> {
        let (freshness, stale_ms) = self.state.freshness();
        Decision { verdict, freshness, stale_ms, details: Vec::new() }
    }

    /// The ban or list entry that decides `op` for this caller, if any. A banned caller's debits and
    /// refunds still count, because they belong to calls that passed earlier.
    pub(super) fn listing(&self, request: &Request<'_>, op: Op) -> Option<Listing> {
        let listing =
            self.state.listing(self.now_ns, self.plan, request).unwrap_or_else(|OpaqueAddress| {
                self.state.counters.add(LimiterEvent::OpaqueAddress, 1);
                None
            });
        listing.filter(|listing| {
            !matches!((listing, op), (Listing::Banned(_), Op::Debit | Op::Refund) | (_, Op::Reset))
        })
    }

    pub(super) fn answer_listed(&self, listing: Listing) -> Decision<'l> {
        let event =
            if listing == Listing::Allowed { LimiterEvent::Listed } else { LimiterEvent::Banned };
        self.state.counters.add(event, 1);
        self.decision(listing.verdict())
    }

    #[inline(always)]
    pub(super) fn count_faults(&self, faults: KeyFaults) {
        self.state.counters.add(LimiterEvent::Missing, faults.missing.into());
        self.state.counters.add(LimiterEvent::OpaqueAddress, faults.opaque_addresses.into());
    }
}

/// Stage 4: opens and tests every bucket. Returns whether a rule refuses the request.
#[inline(always)]
fn test<'p>(request: &mut LockedRequest<'_, 'p>, lanes: &mut [RuleLane<'p>]) -> bool {
    let mut is_refused = false;
    for lane in lanes {
        lane.open(request);
        if request.intent.can_be_denied() {
            lane.test(request);
        }
        if request.intent.op == Op::Check {
            lane.record_demand(request);
        }
        is_refused |= lane.refuses();
    }
    is_refused
}

/// Handles a refused check on a member. It reserves what the check needs, and defers the check if
/// the client can wait and an acknowledgement may admit it.
fn defer<'p>(
    sync: &SyncState,
    request: &mut LockedRequest<'_, 'p>,
    lanes: &mut [RuleLane<'p>],
) -> Option<Ticket> {
    let intent = *request.intent;
    let may_pass = lanes.iter().filter(|lane| lane.refuses()).all(RuleLane::is_short);
    let is_deferred = intent.may_defer && is_worth_waiting(lanes);
    lanes.iter_mut().for_each(|lane| lane.reserve(request, may_pass, is_deferred));
    if !is_deferred {
        let short = || lanes.iter().filter(|lane| lane.refuses() && lane.is_short());
        short().for_each(|lane| lane.matched.rule.counters().add(RuleEvent::ShareDenied, 1));
        if short().next().is_some() {
            sync.count(SyncEvent::ShareDenied);
        }
        return None;
    }
    if !intent.is_retry && !lanes.iter().any(|lane| lane.matched.is_reserved) {
        sync.count(SyncEvent::Held);
    }
    let waits_for = lanes.iter().find(|lane| lane.refuses()).expect("a rule refuses").bucket.id;
    let matches = lanes.iter().map(|lane| {
        let RuleMatch { rule, hash, cost, is_reserved } = lane.matched;
        TicketMatch { slot: rule.slot, rule_id: rule.id, hash, cost, is_reserved }
    });
    Some(Ticket(Box::new(TicketState { intent, matches: matches.collect(), waits_for })))
}

/// Whether rules refuse the check, and an acknowledgement may satisfy all of them.
pub(super) fn is_worth_waiting(lanes: &[RuleLane<'_>]) -> bool {
    let mut refusing = lanes.iter().filter(|lane| lane.refuses()).peekable();
    refusing.peek().is_some() && refusing.all(RuleLane::is_worth_waiting)
}

/// Counts the outcome for one rule.
#[inline(always)]
fn count(intent: &Intent, lane: &RuleLane<'_>, is_refused: bool) {
    let RuleMatch { rule, cost, .. } = lane.matched;
    let counters = rule.counters();
    match intent.op {
        _ if intent.is_peek => counters.add(RuleEvent::Peek, 1),
        Op::Check if lane.refuses() => counters.add(RuleEvent::Denied, 1),
        Op::Check if lane.denial.is_some() => counters.add(RuleEvent::ShadowDenied, 1),
        Op::Check if !is_refused => counters.add_allowed(cost),
        Op::Debit => {
            counters.add(RuleEvent::Debit, 1);
            if !matches!(lane.counting, Counting::Blocked { .. }) {
                counters.add(RuleEvent::Units, cost);
            }
        }
        Op::Refund => counters.add(RuleEvent::Refund, 1),
        // A check that another rule refused counts only there.
        Op::Check | Op::Peek | Op::Reset => {}
    }
}

/// Collects the verdicts of one request.
pub(super) struct Verdicts<'l> {
    strictest: Option<Verdict<'l>>,
    /// A call waits in all of its queues at once, so the longest delay counts.
    delay: Wait,
    details: Option<Vec<Verdict<'l>>>,
}

impl<'l> Verdicts<'l> {
    pub(super) fn new(intent: &Intent) -> Self {
        Self { strictest: None, delay: Wait::ZERO, details: intent.details.then(Vec::new) }
    }

    #[inline(always)]
    pub(super) fn add(&mut self, verdict: Verdict<'l>) {
        if let Some(details) = &mut self.details {
            details.push(verdict);
        }
        if !verdict.shadow {
            self.delay = self.delay.max(verdict.delay);
            if self.strictest.as_ref().is_none_or(|strictest| verdict.decides_over(strictest)) {
                self.strictest = Some(verdict);
            }
        }
    }
}

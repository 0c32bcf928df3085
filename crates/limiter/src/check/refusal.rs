//! What a member does with a refused check: it defers the check, or keeps units for its retry.
//!
//! A deferred check takes a place in the queue of each of its limits, just as an exact limiter
//! would charge them all.

use super::callers::Callers;
use super::intent::RuleMatch;
use super::rule_check::{Counting, LockedRequest, RuleCheck};
use super::ticket::{Ticket, TicketState};
use crate::bucket::{CheckTurn, RefusedCheck, ReplicatedBucket, Share, SyncEvent};
use crate::model::{BucketId, Reason, WhenIsolated};

/// Handles a refused check on a member. It defers the check if the client can wait and an
/// acknowledgement may admit it.
pub(super) fn handle_refusal<'p>(
    request: &mut LockedRequest<'_, 'p>,
    callers: Callers<'_, '_>,
    rule_checks: &mut [RuleCheck<'p>],
) -> Option<Ticket> {
    if request.intent.may_defer && is_worth_waiting(rule_checks) {
        let blocked =
            rule_checks.iter_mut().filter_map(|rule_check| rule_check.blocked_in(request));
        let blocked_in = blocked.min_by_key(|bucket| bucket.hash);
        // A check that has won an earmark stays, so one of two rivals passes.
        if blocked_in.is_some_and(|it| {
            !rule_checks.iter_mut().any(|rule_check| rule_check.holds_before(request, it))
        }) {
            rule_checks.iter_mut().for_each(|rule_check| rule_check.test_place(request));
        }
        if is_worth_waiting(rule_checks) {
            return Some(defer(request, callers, rule_checks, blocked_in));
        }
    }
    deny(request, rule_checks);
    None
}

/// Whether rules refuse the check, and an acknowledgement may satisfy all of them.
pub(super) fn is_worth_waiting(rule_checks: &[RuleCheck<'_>]) -> bool {
    let mut refusing = rule_checks.iter().filter(|rule_check| rule_check.refuses()).peekable();
    refusing.peek().is_some() && refusing.all(RuleCheck::is_worth_waiting)
}

/// A check that is `blocked_in` a bucket earmarks only in those with a lower hash. All nodes agree
/// on that order, so two checks never wait for each other.
fn defer<'p>(
    request: &mut LockedRequest<'_, 'p>,
    callers: Callers<'_, '_>,
    rule_checks: &mut [RuleCheck<'p>],
    blocked_in: Option<BucketId>,
) -> Ticket {
    let intent = *request.intent;
    if !intent.is_retry {
        request.state.reactions.statistics.count(SyncEvent::Deferred);
    }
    let refusing = rule_checks
        .iter()
        .find(|rule_check| rule_check.refuses())
        .map(|rule_check| rule_check.bucket.id);
    let waits_for = blocked_in.or(refusing).expect("a rule refuses");
    let has_other_limits =
        rule_checks.iter().filter(|rule_check| !rule_check.matched.rule.shadow).count() > 1;
    let matches = rule_checks.iter_mut().map(|rule_check| {
        let check =
            rule_check.refused(blocked_in.is_none_or(|it| rule_check.bucket.id.hash < it.hash));
        let place = rule_check
            .queue(request)
            .and_then(|(mut bucket, share)| bucket.defer(share, check, has_other_limits));
        callers.to_ticket_match(
            request.state,
            request.plan,
            RuleMatch { place, ..rule_check.matched },
            rule_check.terms,
        )
    });
    Ticket(Box::new(TicketState { intent, matches: matches.collect(), waits_for, question: None }))
}

/// Ends a refused check that does not wait. It leaves all queues. If only shares refuse it, the node
/// also tries to get the units for the client's retry, and tells the client when to come back.
fn deny<'p>(request: &mut LockedRequest<'_, 'p>, rule_checks: &mut [RuleCheck<'p>]) {
    // A retry may pass only if every limit that has denied has the units somewhere in the group.
    let may_pass =
        rule_checks.iter().filter(|rule_check| rule_check.refuses()).all(RuleCheck::is_short);
    for rule_check in &mut *rule_checks {
        // A share is no cause of the denial if no share could have admitted the check.
        if !may_pass && rule_check.refuses() && rule_check.is_short() {
            rule_check.denial = None;
        }
        rule_check.deny_in_bucket(request, may_pass);
    }
    count_share_denials(request, rule_checks);
}

/// Counts a denial for the share in each rule that has caused it, but only once for the node.
#[inline(always)]
fn count_share_denials(request: &LockedRequest<'_, '_>, rule_checks: &[RuleCheck<'_>]) {
    let mut has_share_denial = false;
    for rule_check in rule_checks {
        if rule_check.refuses() && rule_check.is_short() {
            let now_ns = request.shards[rule_check.shard].now.ns;
            rule_check.matched.rule.counters().add_share_denial(now_ns);
            has_share_denial = true;
        }
    }
    if has_share_denial {
        request.state.reactions.statistics.count(SyncEvent::ShareDenied);
    }
}

impl<'p> RuleCheck<'p> {
    /// Tells this rule's bucket that the check is refused. The bucket frees the check's place, and may
    /// keep its cost for a retry that `may_pass`.
    #[inline(always)]
    fn deny_in_bucket(&mut self, request: &mut LockedRequest<'_, 'p>, may_pass: bool) {
        let check = self.refused(may_pass);
        // Units that are kept for a retry which another limit denies would only hold up other checks.
        let wants_units = may_pass && check.is_refused_here;
        if check.place.is_none() && !wants_units {
            return;
        }
        let Some((mut bucket, share)) = self.replicated(request) else { return };
        let Some(wait) = bucket.deny(share, check) else { return };
        // The bucket now knows when it will have the units. A rule that has not denied still does not.
        if self.denial.is_some() {
            self.denial = Some((Reason::Share, wait));
        }
    }

    fn refused(&self, may_earmark: bool) -> RefusedCheck {
        let RuleMatch { cost, place, .. } = self.matched;
        RefusedCheck { cost, place, is_refused_here: self.refuses(), may_earmark }
    }

    fn replicated<'a>(
        &'a mut self,
        request: &'a mut LockedRequest<'_, 'p>,
    ) -> Option<(ReplicatedBucket<'a>, &'a Share)> {
        let Counting::Replicated(share) = &self.counting else { return None };
        Some((request.shards[self.shard].replicated(&mut self.bucket), share))
    }

    /// Like [`Self::replicated`], if the check can ever have to wait in this bucket.
    fn queue<'a>(
        &'a mut self,
        request: &'a mut LockedRequest<'_, 'p>,
    ) -> Option<(ReplicatedBucket<'a>, &'a Share)> {
        let RuleMatch { rule, cost, .. } = self.matched;
        self.replicated(request).filter(|(bucket, _)| {
            let admits_all = bucket.peers.is_isolated(bucket.now.ns)
                && rule.when_isolated == WhenIsolated::Allow;
            cost > 0 && !rule.shadow && !admits_all
        })
    }

    /// This rule check's bucket, if the check must wait here for the end of another earmark.
    fn blocked_in(&mut self, request: &mut LockedRequest<'_, 'p>) -> Option<BucketId> {
        let (RuleMatch { cost, place, .. }, refuses) = (self.matched, self.refuses());
        let (bucket, share) = self.queue(request)?;
        (refuses && bucket.is_blocked(share, cost, place)).then_some(bucket.id)
    }

    /// Whether the check has an earmark here, and keeps it while it is blocked in `other`.
    fn holds_before(&mut self, request: &mut LockedRequest<'_, 'p>, other: BucketId) -> bool {
        let place = self.matched.place;
        self.queue(request).is_some_and(|(bucket, _)| {
            bucket.id.hash < other.hash && bucket.turn(place) >= CheckTurn::Earmarked
        })
    }

    /// Denies a blocked check if this bucket's queue is full, or if other checks have earmarked its
    /// units under overload.
    fn test_place(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let (RuleMatch { cost, place, .. }, refuses) = (self.matched, self.refuses());
        let Some((bucket, share)) = self.queue(request) else { return };
        let is_out = match bucket.turn(place) {
            CheckTurn::New => !share.has_place(bucket.parameters, cost),
            _ => {
                refuses
                    && bucket.is_blocked(share, cost, place)
                    && share.is_drained(bucket.parameters)
            }
        };
        if is_out {
            self.denial = Some(bucket.overload_denial(share, cost));
            self.shorten_wait(request);
        }
    }
}

//! What a member does with a refused check: it defers the check, or keeps units for its retry.
//!
//! A deferred check takes a place in the queue of each of its limits, just as an exact limiter
//! would charge them all.

use super::intent::RuleMatch;
use super::lane::{Counting, LockedRequest, RuleLane};
use super::ticket::{Ticket, TicketMatch, TicketState};
use crate::bucket::{CheckTurn, RefusedCheck, ReplicatedBucket, Share, SyncEvent, SyncState};
use crate::counters::RuleEvent;
use crate::model::{BucketId, Reason, WhenIsolated};

/// Handles a refused check on a member. It defers the check if the client can wait and an
/// acknowledgement may admit it.
pub(super) fn handle_refusal<'p>(
    sync: &SyncState,
    request: &mut LockedRequest<'_, 'p>,
    lanes: &mut [RuleLane<'p>],
) -> Option<Ticket> {
    if request.intent.may_defer && is_worth_waiting(lanes) {
        let blocked = lanes.iter_mut().filter_map(|lane| lane.blocked_in(request));
        let blocked_in = blocked.min_by_key(|bucket| bucket.hash);
        // A check that has won a reservation stays, so one of two rivals passes.
        if blocked_in.is_some_and(|it| !lanes.iter_mut().any(|lane| lane.holds_before(request, it)))
        {
            lanes.iter_mut().for_each(|lane| lane.test_place(request));
        }
        if is_worth_waiting(lanes) {
            return Some(defer(sync, request, lanes, blocked_in));
        }
    }
    deny(sync, request, lanes);
    None
}

/// Whether rules refuse the check, and an acknowledgement may satisfy all of them.
pub(super) fn is_worth_waiting(lanes: &[RuleLane<'_>]) -> bool {
    let mut refusing = lanes.iter().filter(|lane| lane.refuses()).peekable();
    refusing.peek().is_some() && refusing.all(RuleLane::is_worth_waiting)
}

/// A check that is `blocked_in` a bucket reserves only in those with a lower hash. All nodes agree
/// on that order, so two checks never wait for each other.
fn defer<'p>(
    sync: &SyncState,
    request: &mut LockedRequest<'_, 'p>,
    lanes: &mut [RuleLane<'p>],
    blocked_in: Option<BucketId>,
) -> Ticket {
    let intent = *request.intent;
    if !intent.is_retry {
        sync.count(SyncEvent::Deferred);
    }
    let refusing = lanes.iter().find(|lane| lane.refuses()).map(|lane| lane.bucket.id);
    let waits_for = blocked_in.or(refusing).expect("a rule refuses");
    let has_other_limits = lanes.iter().filter(|lane| !lane.matched.rule.shadow).count() > 1;
    let matches = lanes.iter_mut().map(|lane| {
        let check = lane.refused(blocked_in.is_none_or(|it| lane.bucket.id.hash < it.hash));
        let place = lane
            .queue(request)
            .and_then(|(mut bucket, share)| bucket.defer(share, check, has_other_limits));
        let RuleMatch { rule, hash, cost, .. } = lane.matched;
        TicketMatch { slot: rule.slot, rule_id: rule.id, hash, cost, place }
    });
    Ticket(Box::new(TicketState { intent, matches: matches.collect(), waits_for }))
}

fn deny<'p>(sync: &SyncState, request: &mut LockedRequest<'_, 'p>, lanes: &mut [RuleLane<'p>]) {
    let may_pass = lanes.iter().filter(|lane| lane.refuses()).all(RuleLane::is_short);
    for lane in &mut *lanes {
        // A share is no cause of the denial if no share could have admitted the check.
        if !may_pass && lane.refuses() && lane.is_short() {
            lane.denial = None;
        }
        let check = lane.refused(may_pass);
        if (check.place.is_some() || (may_pass && check.is_refused_here))
            && let Some((mut bucket, share)) = lane.replicated(request)
            && let Some(wait) = bucket.deny(share, check)
        {
            lane.denial = lane.denial.and(Some((Reason::Share, wait)));
        }
    }
    let short = || lanes.iter().filter(|lane| lane.refuses() && lane.is_short());
    short().for_each(|lane| lane.matched.rule.counters().add(RuleEvent::ShareDenied, 1));
    if short().next().is_some() {
        sync.count(SyncEvent::ShareDenied);
    }
}

impl<'p> RuleLane<'p> {
    fn refused(&self, may_reserve: bool) -> RefusedCheck {
        let RuleMatch { cost, place, .. } = self.matched;
        RefusedCheck { cost, place, is_refused_here: self.refuses(), may_reserve }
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
            let admits_all =
                bucket.peers.group.view.isolated && rule.when_isolated == WhenIsolated::Allow;
            cost > 0 && !rule.shadow && !admits_all && bucket.parameters.may_wait()
        })
    }

    /// This lane's bucket, if the check must wait here for the end of another reservation.
    fn blocked_in(&mut self, request: &mut LockedRequest<'_, 'p>) -> Option<BucketId> {
        let (RuleMatch { cost, place, .. }, refuses) = (self.matched, self.refuses());
        let (bucket, share) = self.queue(request)?;
        (refuses && bucket.is_blocked(share, cost, place)).then_some(bucket.id)
    }

    /// Whether the check has a reservation here, and keeps it while it is blocked in `other`.
    fn holds_before(&mut self, request: &mut LockedRequest<'_, 'p>, other: BucketId) -> bool {
        let place = self.matched.place;
        self.queue(request).is_some_and(|(bucket, _)| {
            bucket.id.hash < other.hash && bucket.turn(place) >= CheckTurn::Reserved
        })
    }

    /// Denies a blocked check if this bucket's queue is full, or if other checks have reserved its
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
        }
    }
}

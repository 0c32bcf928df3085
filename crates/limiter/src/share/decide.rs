//! Deciding on a member of a cluster: where a bucket stands, what it is asked for, how it changes.

use super::account::Account;
use super::delta::Bucket;
use super::fleet::FleetEvent;
use super::stand::Stand;
use super::view::View;
use crate::algorithm::Counter;
use crate::hit::{Hit, State};
use crate::question::Question;
use crate::store::{Locked, Place};
use crate::{Limiter, Op, Reason, Wait, WhenIsolated};

/// Wait that a caller is told by a limit that denies what an isolated node is asked: nobody can
/// foretell how long that lasts.
const ISOLATED_RETRY: Wait = Wait::from_ns(1_000_000_000);

impl Limiter {
    /// Finds where the bucket of `hit`, which is at `place`, stands among the members; the place is
    /// none if there is no room for what this question may change.
    pub(crate) fn seat_member(
        &self,
        question: &Question,
        hit: &mut Hit<'_>,
        place: Place,
        locked: &mut Locked<'_>,
    ) -> Place {
        let (Some(fleet), now_ns, slot) = (self.fleet(), locked.now_ns(), hit.slot) else {
            return place;
        };
        let changes = !question.is_peek && question.op != Op::Peek && hit.cost > 0;
        let State::Bucket { shared, hash, seat } = &mut hit.state else { return place };
        let (shared, bucket) = (shared.clone(), Bucket { slot, hash: *hash });
        let shard = locked.shard_of(bucket.hash);
        let Some(mut account) =
            shard.and_then(|shard| Account::open(shard, shared.clone(), bucket, now_ns))
        else {
            return place;
        };
        if account.members() == 1 {
            // Nobody to share with: the bucket is this node's own.
            return place;
        }
        if changes && !account.has_room_to_change() {
            fleet.event(FleetEvent::RowsFull);
            return Place::None;
        }
        let is_alive = fleet.is_alive(now_ns);
        let stand = account.stand(is_alive, fleet.sync_interval_ns);
        if !locked.view().is_none_or(View::is_whole) {
            let is_denied = question.op == Op::Check && !stand.covers(shared.ticks(hit.cost));
            let adds = changes && matches!(question.op, Op::Check | Op::Debit) && !is_denied;
            if adds && !locked.promise_charge(bucket.hash, &shared, hit.cost) {
                return Place::None;
            }
        }
        seat.stand = Some(stand);
        place
    }

    /// Finds whether the request may pass at `hit`.
    pub(crate) fn test(&self, op: Op, hit: &mut Hit<'_>, locked: &Locked<'_>) {
        let Some(fleet) = self.fleet() else { return hit.test(op, locked, Wait::ZERO) };
        let view = locked.view();
        hit.test(op, locked, fleet.until_told(locked.now_ns()));
        // A peek and a shadow limit reserve nothing. They answer as a check that has waited for its reservation.
        if (op == Op::Peek || hit.rule.shadow)
            && let (State::Bucket { shared, .. }, Some(stand)) = (&hit.state, hit.stand())
            && hit.is_short()
            && shared.may_wait()
            && (stand.may_reserve(shared, hit.cost) || stand.may_object(shared, hit.cost))
        {
            hit.denial = None;
        }
        if hit.stand().is_some() && view.is_some_and(|view| view.isolated) {
            match hit.rule.when_isolated {
                WhenIsolated::Split => {}
                WhenIsolated::Allow => hit.denial = None,
                WhenIsolated::Deny if matches!(op, Op::Check | Op::Peek) => {
                    hit.denial = Some((Reason::Isolated, ISOLATED_RETRY));
                }
                WhenIsolated::Deny => {}
            }
        }
    }

    /// Notes what `hits` were asked for, allowed or not, so that peers hear of the demand; asks for an
    /// early flush where a share was too small.
    pub(crate) fn claim(&self, question: &Question, hits: &[Hit<'_>], locked: &mut Locked<'_>) {
        for hit in hits.iter().filter(|hit| hit.cost > 0 && hit.cost <= hit.capacity()) {
            let Some((mut account, stand)) = self.shared_at(hit, locked) else { continue };
            if let Some(mut motion) = account.motion()
                && !question.is_again
            {
                motion.attempted = motion.attempted.saturating_add(hit.cost);
            }
            account.mark_dirty();
            if stand.wants_flush(account.unpublished_ticks(), hit.is_short()) {
                self.ask_early(&mut account);
            }
        }
    }

    /// Changes the bucket of `hit`, which is shared, as `op` says.
    pub(crate) fn apply_shared(&self, op: Op, hit: &mut Hit<'_>, locked: &mut Locked<'_>) {
        let Some((mut account, stand)) = self.shared_at(hit, locked) else { return };
        let cost = i64::try_from(hit.cost).unwrap_or(i64::MAX);
        let shared = account.shared();
        if op == Op::Check {
            self.use_reservation(&mut account, stand, hit.cost);
        }
        if let Some(counter) = shared.counter()
            && matches!(op, Op::Refund | Op::Reset)
        {
            let wanted = if op == Op::Reset { u64::MAX } else { hit.cost };
            let moved = give_back(&mut account, counter, wanted);
            if moved > 0 && stand.wants_flush(account.unpublished_ticks(), false) {
                self.ask_early(&mut account);
            }
            hit.moved(-shared.ticks(moved));
            if let State::Bucket { seat, .. } = &mut hit.state {
                seat.moved = moved;
            }
            return;
        }
        let units = match op {
            Op::Peek => return,
            // What fits is charged whole, however deep the level lies that it is a part of.
            Op::Check if stand.covers(account.shared().ticks(hit.cost)) => cost,
            // An isolated node whose limit lets everything pass counts it as a debit.
            Op::Check | Op::Debit => cost.min(account.units_to_deepest_debt()),
            Op::Refund => -cost.min(account.units_below_full()),
            // A part of a unit goes with it: nothing of what was used stays.
            Op::Reset => -account.units_used(),
        };
        let is_clipped = op == Op::Debit && units < cost;
        if units != 0 {
            let (ticks, when) = (shared.signed_ticks(units), account.when());
            account.charge(ticks, when);
            if let Some(mut motion) = account.motion() {
                motion.spend(shared.counter(), when, units);
            }
            account.mark_dirty();
            if stand.wants_flush(account.unpublished_ticks(), false) {
                self.ask_early(&mut account);
            }
            hit.moved(ticks);
            if let State::Bucket { seat, .. } = &mut hit.state {
                seat.moved = units.unsigned_abs();
            }
        }
        if is_clipped {
            self.note_clipped(hit);
        }
    }

    /// Counts a check that was denied if it was for want of a share: as one, and for each of `hits` that
    /// had units left.
    pub(crate) fn count_share_denied(&self, hits: &[Hit<'_>]) {
        let Some(fleet) = self.fleet() else { return };
        let mut is_counted = false;
        for hit in hits.iter().filter(|hit| hit.is_short() && !hit.rule.shadow) {
            self.note_share_denied(hit);
            is_counted = true;
        }
        if is_counted {
            fleet.event(FleetEvent::ShareDenied);
        }
    }

    pub(super) fn ask_early(&self, account: &mut Account<'_>) {
        if let Some(fleet) = self.fleet()
            && account.ask_early()
        {
            fleet.ask_early(account.bucket());
        }
    }

    /// The account of `hit`, if it is shared, and where it stands.
    pub(super) fn shared_at<'l, 'h, 'p: 'l>(
        &self,
        hit: &'h Hit<'p>,
        locked: &'l mut Locked<'_>,
    ) -> Option<(Account<'l>, &'h Stand)> {
        let (stand, now_ns) = (hit.stand()?, locked.now_ns());
        let bucket = Bucket { slot: hit.slot, hash: hit.hash()? };
        let State::Bucket { shared, .. } = &hit.state else { return None };
        let shard = locked.shard_of(bucket.hash)?;
        Some((Account::reopen(shard, shared.clone(), bucket, now_ns)?, stand))
    }
}

/// Takes up to `units` off what counts in `account`, and publishes that; gives how many.
pub(super) fn give_back(account: &mut Account<'_>, counter: &Counter, units: u64) -> u64 {
    let taken = account.give_back(counter, units);
    if let Some(mut motion) = account.motion() {
        for (when, units) in &taken {
            motion.spend(Some(counter), *when, -i64::try_from(*units).unwrap_or(i64::MAX));
        }
    }
    account.mark_dirty();
    taken.iter().map(|(_, units)| *units).sum()
}

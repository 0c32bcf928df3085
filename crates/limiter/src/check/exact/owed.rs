//! Tells the leader what a keeper changes in the bucket of an exact limit.

use crate::counters::RuleEvent;
use crate::model::{
    BucketHold, BucketId, ReservationRecord, TAKE_AGE_NS_MAX, Take, TakeBucket, TakeNote, TakeOp,
    When,
};
use crate::plan::{Rule, unkeyed_hash};
use crate::store::LockedShard;
use crate::uplink::Uplink;

/// What the leader needs to know of the reservation that returns units.
#[derive(Clone, Copy)]
pub(crate) struct Returner {
    tag: u64,
    /// How long another keeper might return the units again.
    mark_ns: u64,
    is_first_keeper: bool,
}

impl Returner {
    /// Returns units of the estimate of `record`.
    pub(crate) fn of(record: &ReservationRecord, now_ns: u64) -> Self {
        let is_first_keeper = record.booking.takeovers() == 0;
        // An earlier keeper may have stopped with a return, which its next start sends.
        let stored_ns = if is_first_keeper { 0 } else { TAKE_AGE_NS_MAX };
        Self {
            tag: unkeyed_hash(&record.id.to_bytes()),
            mark_ns: record.forgotten_ns().saturating_sub(now_ns).saturating_add(stored_ns),
            is_first_keeper,
        }
    }

    /// Returns what `keeper` has debited on top of the estimate. Those units have a mark of their own.
    pub(crate) fn for_debit(self, keeper: u64) -> Self {
        Self { tag: self.tag ^ keeper, is_first_keeper: false, ..self }
    }

    pub(crate) fn give_back(self, uplink: &Uplink, rule: &Rule, hold: &BucketHold, units: u64) {
        if units > 0 && hold.when != When::Untimed {
            rule.counters().add(RuleEvent::Refund, 1);
            let mark = self.tag ^ hold.hash;
            let op = TakeOp::Return { when: hold.when, mark, mark_ns: self.mark_ns };
            owe(uplink, op, self.is_first_keeper.then_some(TakeNote::FirstKeeper), hold, units);
        }
    }

    /// Takes back the return of `hold`, as far as the leader has applied it.
    pub(crate) fn charge_again(self, uplink: &Uplink, hold: &BucketHold) {
        let note = TakeNote::Undoes(self.tag ^ hold.hash);
        owe(uplink, TakeOp::Debit, Some(note), hold, hold.granted);
    }
}

/// Charges `units` on top of `hold`.
pub(crate) fn debit(uplink: &Uplink, rule: &Rule, hold: &BucketHold, units: u64) {
    if units > 0 {
        rule.counters().add(RuleEvent::Debit, 1);
        rule.counters().add(RuleEvent::Units, units);
        owe(uplink, TakeOp::Debit, None, hold, units);
    }
}

pub(super) fn owe(
    uplink: &Uplink,
    op: TakeOp,
    note: Option<TakeNote>,
    hold: &BucketHold,
    cost: u64,
) {
    let bucket =
        TakeBucket { rule: hold.rule, hash: hold.hash, cost, least: cost, is_shadow: false };
    uplink.send(Take { op, buckets: vec![bucket], notes: Vec::from_iter(note) }, true);
}

/// Where the leader will count `units` of an exact bucket, for a caller that does not wait to learn it.
pub(crate) fn presumed_when(shard: &LockedShard<'_>, id: BucketId, units: u64) -> When {
    shard.parameters_of(id).map_or(When::Untimed, |parameters| match parameters.counter() {
        Some(counter) => counter.when(None, shard.now),
        None => When::At { ns: shard.now.ns.saturating_add(parameters.refill_ns(units)) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Booking, ReservationExpiry, ReservationId};

    /// The mark ended after an hour, and a first keeper that started later returned the units again.
    #[test]
    fn the_mark_of_a_later_keeper_outlasts_a_stored_return() {
        let mut record = ReservationRecord {
            id: ReservationId::from_bytes([1; 16]),
            booking: Booking::default(),
            expiry: ReservationExpiry::default(),
            closing: None,
            amendments: Box::default(),
            reset: Box::default(),
        };
        assert_eq!(Returner::of(&record, 0).mark_ns, record.forgotten_ns());
        record.booking.count_takeover();
        assert!(Returner::of(&record, 0).mark_ns > TAKE_AGE_NS_MAX);
    }
}

//! Tells the leader what a keeper changes in the bucket of an exact limit.

use crate::counters::RuleEvent;
use crate::model::{
    BucketHold, BucketId, ReservationRecord, Take, TakeBucket, TakeNote, TakeOp, When,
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
        Self {
            tag: unkeyed_hash(&record.id.to_bytes()),
            mark_ns: record.forgotten_ns().saturating_sub(now_ns),
            is_first_keeper: record.booking.takeovers() == 0,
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

fn owe(uplink: &Uplink, op: TakeOp, note: Option<TakeNote>, hold: &BucketHold, cost: u64) {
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

//! Restores a member's slots from the records of the open reservations.
//!
//! A log knows a slot only by its time, and a peer dates each message by its arrival. A delayed
//! release may thus free a neighbouring slot. The slot that remains then ends too early, and the log
//! lacks one for as long as its key stays busy.

use std::collections::BTreeMap;

use crate::model::{BucketId, LedgerPart, Quota, ReservationId, ReservationRecord, When};
use crate::state::{LimiterState, PinnedPlan};

/// A slot is restored this often per lease, so a wrong time is corrected before the slot ends.
const PASSES_PER_LEASE: u64 = 8;
/// A pass reads every open reservation, so short leases do not get more than four a second.
const PAUSE_NS_MIN: u64 = 250_000_000;
/// Without a concurrency limit, the next pass only looks for one that a reload has added.
const IDLE_PAUSE_NS: u64 = 1_000_000_000;
/// A step reads about this many records, which takes the sync thread about a millisecond.
const STEP_RECORDS: usize = 512;
/// The pause between two steps bounds the work at a few percent of a CPU.
const STEP_PAUSE_NS: u64 = 20_000_000;

/// The progress of a pass of [`super::LedgerHandle::restore_slots`]. It first finds the holders of
/// each bucket's slots, and then visits the buckets.
#[derive(Debug, Default)]
pub struct SlotRestoration {
    /// Where the search for holders resumes.
    from: Option<LedgerPart>,
    holders: BTreeMap<BucketId, Vec<ReservationId>>,
}

impl SlotRestoration {
    /// Returns whether a pass has begun and not ended.
    pub fn is_running(&self) -> bool {
        self.from.is_some() || !self.holders.is_empty()
    }

    /// Continues the pass, or begins one. Returns the time until the next step.
    pub(super) fn step(&mut self, state: &LimiterState, now_ns: u64) -> u64 {
        let plan = state.pin();
        let leases = plan.rules().iter().filter_map(|rule| match rule.quota() {
            Quota::Concurrency { lease_ns, .. } => Some(*lease_ns),
            _ => None,
        });
        let Some(lease_ns) = leases.min() else {
            *self = Self::default();
            return IDLE_PAUSE_NS;
        };
        if let Some(part) = self.from.or((!self.is_running()).then_some(LedgerPart::OPEN)) {
            self.from = state.ledger.lock().scan(part, STEP_RECORDS, |entry| {
                for (bucket, _) in slots_of(&plan, &entry.record) {
                    self.holders.entry(bucket).or_default().push(entry.record.id);
                }
            });
        }
        let mut read = 0;
        while self.from.is_none() && read < STEP_RECORDS {
            let Some((bucket, ids)) = self.holders.pop_first() else { break };
            read += ids.len();
            cover(state, &plan, now_ns, bucket, ids);
        }
        if self.is_running() {
            STEP_PAUSE_NS
        } else {
            (lease_ns / PASSES_PER_LEASE).max(PAUSE_NS_MIN)
        }
    }
}

/// Makes `bucket` count the slots that the reservations `ids` still have.
fn cover(
    state: &LimiterState,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    bucket: BucketId,
    mut ids: Vec<ReservationId>,
) {
    // A scan may meet a record twice if its expiry changes meanwhile.
    ids.sort_unstable();
    ids.dedup();
    // Under this lock no slot is freed, and a record precedes its release.
    let ledger = state.ledger.lock();
    let slots = ids.iter().filter_map(|id| ledger.find(*id));
    let slots = slots.flat_map(|entry| slots_of(plan, &entry.record));
    let mut times: Vec<_> = slots.filter(|(of, _)| *of == bucket).map(|(_, at)| at).collect();
    times.sort_unstable();
    plan.lock(now_ns, bucket.hash).with_replicated(bucket, |it| it.cover_slots(&times));
}

/// The bucket and the time of each slot that `record` has.
fn slots_of(
    plan: &PinnedPlan<'_>,
    record: &ReservationRecord,
) -> impl Iterator<Item = (BucketId, When)> {
    // A copy with a settlement may come from a third node, ahead of the keeper's usage.
    let is_booked = record.closing.is_none() && record.expiry.version == record.booking.renewed;
    let is_taken = move |when| record.is_open() && is_booked && when != When::Untimed;
    let holds = record
        .booking
        .holds
        .iter()
        .filter(move |it| it.is_charged && it.overflow_weight == 0 && is_taken(it.when));
    holds.filter_map(|hold| {
        let rule = plan.rule_by_id(hold.rule).filter(|rule| rule.has_slots())?;
        Some((BucketId { slot: rule.slot(), hash: hold.hash }, hold.when))
    })
}

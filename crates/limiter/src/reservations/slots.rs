//! Restores a member's slots from the records of the open reservations.
//!
//! A log knows a slot only by its time, and a peer dates each message by its arrival. A delayed
//! release may thus free a neighbouring slot. The slot that remains then ends too early, and the
//! log lacks one for as long as its key stays busy. After a fault, a log may also have a slot that
//! no reservation holds.

use compact::{CompactSort, SortedMap};

use crate::algorithm::Count;
use crate::bucket::{ReplicatedBucket, Spent};
use crate::ledger::LedgerEntry;
use crate::model::{
    BucketId, LedgerPart, PARTS, Quota, ReservationId, ReservationRecord, When, part_of,
};
use crate::plan::Rule;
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
/// A step searches about this many buckets for slots, which takes as long.
const STEP_BUCKETS: usize = 65_536;
/// A slot stays for this long without a record, because the record follows it. A longer time
/// would let a surplus slot of a busy key pass for a new one.
const YOUNG_NS: u64 = 1_000_000_000;
/// A slot that is further from the time in a record is not its slot. It would end at the wrong
/// time.
const DISTANCE_NS_MAX: u64 = 250_000_000;

/// The progress of a pass of [`super::LedgerHandle::restore_slots`]. It first finds the holders of
/// each bucket's slots, and then visits the buckets.
#[derive(Debug, Default)]
pub struct SlotRestoration {
    /// Where the search for holders resumes.
    from: Option<LedgerPart>,
    holders: SortedMap<BucketId, Vec<ReservationId>>,
    /// The part where the search for buckets without a holder resumes.
    search_from: Option<u16>,
    /// The times of the slots that had no holder in the last pass. Their release may have been on
    /// its way, so only this pass frees them.
    unheld: SortedMap<BucketId, Vec<u64>>,
}

impl SlotRestoration {
    /// Returns whether a pass has begun and not ended.
    pub fn is_running(&self) -> bool {
        self.from.is_some() || !self.holders.is_empty() || self.search_from.is_some_and(|it| it > 0)
    }

    /// Makes the next pass visit the buckets without any reservation too.
    pub fn search_all(&mut self) {
        self.search_from = Some(0);
    }

    /// Continues the pass, or begins one. Returns the time until the next step.
    pub(super) fn step(
        &mut self,
        state: &LimiterState,
        now_ns: u64,
        delivered: &[(u64, u64)],
    ) -> u64 {
        let plan = state.pin();
        let leases = plan.rules().iter().filter_map(|rule| match rule.quota() {
            Quota::Concurrency { lease_ns, .. } => Some(*lease_ns),
            _ => None,
        });
        let Some(lease_ns) = leases.min() else {
            *self = Self::default();
            return IDLE_PAUSE_NS;
        };
        if !self.is_running() {
            self.from = Some(LedgerPart::OPEN);
            self.holders.extend(self.unheld.keys().map(|bucket| (*bucket, Vec::new())));
        }
        if let Some(part) = self.from {
            self.from = state.ledger.lock().scan(part, STEP_RECORDS, |entry| {
                for (bucket, _) in slots_of(&plan, &entry.record) {
                    self.holders.entry(bucket).or_default().push(entry.record.id);
                }
            });
        }
        if self.from.is_none() {
            self.search(&plan, now_ns);
        }
        let mut read = 0;
        while self.from.is_none() && self.search_from.is_none() && read < STEP_RECORDS {
            let Some((bucket, ids)) = self.holders.pop_first() else { break };
            read += ids.len().max(1);
            let mut unheld = self.unheld.remove(&bucket).unwrap_or_default();
            if !is_ahead(state, bucket, delivered) {
                unheld = restore(state, &plan, now_ns, (bucket, ids), &unheld);
            }
            self.unheld.extend((!unheld.is_empty()).then_some((bucket, unheld)));
        }
        if self.is_running() {
            STEP_PAUSE_NS
        } else {
            (lease_ns / PASSES_PER_LEASE).max(PAUSE_NS_MIN)
        }
    }

    /// Adds the next buckets of concurrency limits to those that the pass visits.
    fn search(&mut self, plan: &PinnedPlan<'_>, now_ns: u64) {
        let mut searched = 0;
        while let Some(from) = self.search_from.filter(|_| searched < STEP_BUCKETS) {
            let end = plan.store.parts_end(from, usize::MAX);
            let ids = plan.buckets_in(now_ns, &(from..end));
            searched += ids.len();
            for id in
                ids.into_iter().filter(|id| plan.rule(id.rule_number).is_some_and(has_shared_slots))
            {
                self.holders.entry(plan.limit_bucket(id)).or_default();
            }
            self.search_from = (end < PARTS).then_some(end);
        }
    }
}

/// Whether `bucket` may have a release without its record. A record precedes its release on the
/// keeper's link, but a merge with a third node brings only the release.
fn is_ahead(state: &LimiterState, bucket: BucketId, delivered: &[(u64, u64)]) -> bool {
    let part = part_of(bucket.hash);
    state.history.with(|history| {
        delivered.iter().any(|(origin, position)| history.origins.seen(*origin, part) > *position)
    })
}

/// Makes `bucket` count the slots that the reservations `ids` still have. One of the `suspects`
/// that none of them holds moves to a reservation without a slot, or is freed. Returns the times of
/// the other such slots.
fn restore(
    state: &LimiterState,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    (bucket, mut ids): (BucketId, Vec<ReservationId>),
    suspects: &[u64],
) -> Vec<u64> {
    // A scan may meet a record twice if its expiry changes meanwhile.
    ids.compact_sort();
    ids.dedup();
    // Under this lock no slot is freed.
    let ledger = state.ledger.lock();
    let times_of = |is_wanted: fn(&LedgerEntry) -> bool| {
        let entries = ids.iter().filter_map(|id| ledger.find(*id)).filter(|it| is_wanted(it));
        let slots = entries.flat_map(|entry| slots_of(plan, &entry.record));
        let mut times: Vec<_> = slots.filter(|(of, _)| *of == bucket).map(|(_, at)| at).collect();
        times.compact_sort();
        times
    };
    let booked = times_of(|it| it.is_kept || !it.is_secondhand);
    let (held, has_all_records) = (times_of(|_| true), ledger.counts.dropped == 0);
    let unheld = plan.lock(now_ns, bucket.hash).with_replicated(bucket, |it| {
        let (mut unheld, lacking) = unpaired_slots(it, &held);
        let mut lacking = lacking.into_iter();
        // While releases are on their way, an old slot may stand in for that of a new call.
        let is_settled = has_all_records && unheld.iter().all(|ns| suspects.contains(ns));
        unheld.retain(|&ns| {
            let is_suspect = suspects.contains(&ns);
            let moved_to = is_suspect.then(|| lacking.next()).flatten();
            let is_surplus = is_settled && now_ns.saturating_sub(ns) >= YOUNG_NS;
            let is_removed = moved_to.is_some() || is_surplus;
            if is_removed {
                it.lower(-1, When::At { ns });
            }
            if let Some(when) = moved_to {
                it.lower(1, when);
            }
            !is_removed
        });
        cover_slots(it, &booked);
        unheld
    });
    unheld.unwrap_or_default()
}

/// Pairs each of the `held` times with the nearest slot of the common log, within
/// [`DISTANCE_NS_MAX`]. Returns the slots and the times that are left, oldest first.
fn unpaired_slots(bucket: &ReplicatedBucket<'_>, held: &[When]) -> (Vec<u64>, Vec<When>) {
    let Some(Count::Log(log)) = bucket.usage.spent.count() else { return Default::default() };
    let (mut slots, mut held): (Vec<_>, _) =
        (log.newest(bucket.missing()).collect(), held.to_vec());
    held.retain(|when| {
        let When::At { ns } = *when else { return false };
        let later = slots.partition_point(|at_ns| *at_ns <= ns);
        let near = later.saturating_sub(1)..slots.len().min(later + 1);
        let nearest = near.map(|at| (slots[at].abs_diff(ns), at)).min();
        let paired = nearest.filter(|(distance_ns, _)| *distance_ns <= DISTANCE_NS_MAX);
        // A slot that has taken the place of this one may outlast it.
        let is_recent = bucket.still_counts(When::At { ns: ns + 2 * DISTANCE_NS_MAX });
        paired.map(|(_, at)| slots.remove(at)).is_none() && is_recent
    });
    (slots, held)
}

/// Makes the common log count a slot for each of the ascending `times`, and none that is older.
fn cover_slots(bucket: &mut ReplicatedBucket<'_>, times: &[When]) {
    let (parameters, now) = (bucket.parameters, bucket.now);
    let Some(counter) = parameters.counter().filter(|it| it.has_slots()) else { return };
    let mut count = counter.fresh(now);
    for when in times.iter().filter(|when| counter.counts(None, **when, now)) {
        counter.add(&mut count, *when, 1, now);
    }
    let lacking = counter.missing(Some(&count), now).saturating_sub(bucket.missing());
    if bucket.has_room(bucket.usage.growth(parameters, lacking)) {
        bucket.usage.spent =
            Spent::Count(count).larger(bucket.usage.spent.clone(), parameters, now);
    }
}

/// The bucket and the time of each slot that `record` has.
fn slots_of(
    plan: &PinnedPlan<'_>,
    record: &ReservationRecord,
) -> impl Iterator<Item = (BucketId, When)> {
    let is_taken = move |when| record.is_open() && when != When::Untimed;
    let holds = record
        .booking
        .holds
        .iter()
        .filter(move |it| it.is_charged && it.overflow_weight == 0 && is_taken(it.when));
    holds.filter_map(|hold| {
        let rule = plan.rule_by_id(hold.rule).filter(|rule| has_shared_slots(rule))?;
        Some((BucketId { rule_number: rule.limit_number(), hash: hold.hash }, hold.when))
    })
}

/// The records of all members say nothing about the slots of a limit per node.
fn has_shared_slots(rule: &Rule) -> bool {
    rule.has_slots() && !rule.is_per_node
}

//! Passes the records of reservations to peers, the storage and the next process, and takes them
//! back.

use super::keeper::Bookkeeper;
use super::slots::SlotRestoration;
use crate::ledger::{ChangeOrigin, LedgerEntry, LedgerTable};
use crate::model::{
    BookingStage, BucketId, LedgerPart, LedgerReader, ReservationId, ReservationRecord, SaveScope,
    When, rendezvous,
};
use crate::plan::Rule;
use crate::state::LimiterState;

/// A scan reads this many records under the lock, so requests wait well below a millisecond.
const PART_RECORDS: usize = 1_024;

/// Reads and merges the records of reservations. See [`crate::Limiter::ledger`].
///
/// A reader that also copies buckets must keep an order, so that a crash in between frees nothing
/// twice. It calls [`Self::take_new`], reads the buckets, and calls [`Self::take_changed`]. It then
/// passes on the changed records, the buckets, and the new records.
#[derive(Clone, Copy, Debug)]
pub struct LedgerHandle<'l>(pub(crate) &'l LimiterState);

/// # Reading
impl LedgerHandle<'_> {
    /// Starts queueing changes for `reader`. A member does so for its peers from the start.
    pub fn track(self, reader: LedgerReader) {
        self.0.ledger.lock().feeds.of(reader).get_or_insert_default();
    }

    /// Stops queueing changes for `reader`.
    pub fn untrack(self, reader: LedgerReader) {
        *self.0.ledger.lock().feeds.of(reader) = None;
    }

    /// Reads the next part of the ledger, and appends the records that it wants to `out`. It
    /// skips those that [`Self::take_new`] has yet to give to `reader`. Returns where to resume.
    pub fn read_part(
        self,
        reader: LedgerReader,
        from: LedgerPart,
        is_wanted: impl Fn(&ReservationRecord) -> bool,
        out: &mut Vec<ReservationRecord>,
    ) -> Option<LedgerPart> {
        let ledger = self.0.ledger.lock();
        ledger.scan(from, PART_RECORDS, |LedgerEntry { record, .. }| {
            if is_wanted(record) && !ledger.feeds.is_new(reader, record.id) {
                out.push(record.clone());
            }
        })
    }

    /// Reads all parts.
    pub fn records(self, reader: LedgerReader) -> Vec<ReservationRecord> {
        let (mut from, mut records) = (Some(LedgerPart::START), Vec::new());
        while let Some(part) = from {
            from = self.read_part(reader, part, |_| true, &mut records);
        }
        records
    }

    /// Takes the reservations that this node has granted since the last call.
    pub fn take_new(self, reader: LedgerReader) -> Vec<ReservationRecord> {
        let mut ledger = self.0.ledger.lock();
        let ids = ledger.feeds.of(reader).as_mut().map(|it| std::mem::take(&mut it.new));
        ids.into_iter().flatten().map(|id| ledger.get(id).record.clone()).collect()
    }

    /// Takes the other records that have changed since the last call.
    pub fn take_changed(self, reader: LedgerReader) -> Vec<ReservationRecord> {
        let mut ledger = self.0.ledger.lock();
        let ids = ledger.feeds.of(reader).as_mut().map(|it| std::mem::take(&mut it.changed));
        ids.into_iter().flatten().map(|id| ledger.get(id).record.clone()).collect()
    }

    /// Takes the buckets of a member that reservations have changed since the last call.
    pub fn take_buckets(self) -> Vec<BucketId> {
        std::mem::take(&mut self.0.ledger.lock().feeds.buckets).into_iter().collect()
    }

    /// Returns whether a member has records or buckets to send. This takes no lock.
    pub fn has_changes_for_peers(self) -> bool {
        self.0.ledger.has_changes_for_peers()
    }
}

/// # Merging and taking over
impl LedgerHandle<'_> {
    /// Merges copies of records, and applies their settlements to those that this process keeps.
    ///
    /// `sender` is the [`crate::internals::member_id`] of the peer that sent them, and `is_peer` tells whether
    /// such an id belongs to another member. The result says whether [`Self::adopt`] is due.
    pub fn merge(
        self,
        now_ns: u64,
        sender: Option<u64>,
        records: Vec<ReservationRecord>,
        is_peer: impl Fn(u64) -> bool,
    ) -> bool {
        let (plan, mut has_orphans) = (self.0.pin(), false);
        let keeper = Bookkeeper { state: self.0, plan: &plan, now_ns };
        for record in records {
            // Requests wait for one record at most.
            let mut ledger = self.0.ledger.lock();
            let known = ledger.find(record.id).map(|it| &it.record);
            if let Some(known) = known {
                keeper.presume_returns(known, &record);
            }
            let known = known.map(ReservationRecord::progress);
            let progress = record.progress();
            let is_secondhand = sender.is_some_and(|it| it != record.booking.keeper);
            let Some((mut entry, mut change)) = merged(&mut ledger, now_ns, record) else {
                continue;
            };
            if Some(progress) > known || (Some(progress) == known && !is_secondhand) {
                entry.is_secondhand = is_secondhand;
            }
            if keeper.catch_up(&mut ledger, &mut entry) {
                change = Some(ChangeOrigin::Here);
            }
            has_orphans |= is_orphan(&entry, &is_peer);
            keeper.put(&mut ledger, entry, change);
        }
        has_orphans
    }

    /// Merges records of an earlier process that saved the buckets of `scope`. Units in other
    /// buckets are gone, and cannot be returned.
    pub fn load(self, now_ns: u64, mut records: Vec<ReservationRecord>, scope: SaveScope) {
        let plan = self.0.pin();
        for hold in records.iter_mut().flat_map(ReservationRecord::holds_mut) {
            let is_saved = |rule: &Rule| {
                let id = BucketId { rule_number: rule.rule_number(), hash: hold.hash };
                // The voters have the buckets of exact limits.
                rule.is_remote
                    || rule.parameters_of(id.hash).is_some_and(|it| it.is_in(scope))
                    || plan.lock(now_ns, id.hash).remembers(id)
            };
            let is_retired = || plan.lock(now_ns, hold.hash).is_retired(hold.hash);
            if scope != SaveScope::All
                && !plan.counting_rule(hold.rule).map_or_else(is_retired, is_saved)
            {
                hold.when = When::Untimed;
            }
        }
        self.merge(now_ns, None, records, |_| false);
    }

    /// Makes a member count a slot for each open reservation, until the end of its lease, and no
    /// other. Each call does a bounded step, and returns the nanoseconds until the next is due.
    ///
    /// The member must have the records and the usage of all others. `delivered` has the origin of
    /// each peer, and the position up to which that peer's own link has brought its batches.
    pub fn restore_slots(
        self,
        now_ns: u64,
        progress: &mut SlotRestoration,
        delivered: &[(u64, u64)],
    ) -> u64 {
        progress.step(self.0, now_ns, delivered)
    }

    /// Stops all settling and expiring on a standalone node. Only one of the two processes of a
    /// restart may do that, or its buckets would overwrite the other's refunds. A member's
    /// successor waits until this process has left, so a member is not affected.
    pub fn pause(self) {
        let mut ledger = self.0.ledger.lock();
        if ledger.member.is_none() {
            ledger.paused.get_or_insert_default();
        }
    }

    /// Ends a [pause](Self::pause), and applies the settlements that were noted meanwhile.
    pub fn resume(self, now_ns: u64) {
        let plan = self.0.pin();
        let keeper = Bookkeeper { state: self.0, plan: &plan, now_ns };
        let mut ledger = self.0.ledger.lock();
        for id in ledger.paused.take().into_iter().flatten() {
            if let Some(mut entry) = ledger.take(now_ns, id) {
                let has_changed = keeper.catch_up(&mut ledger, &mut entry);
                keeper.put(&mut ledger, entry, has_changed.then_some(ChangeOrigin::Here));
            }
        }
    }

    /// Sends the peers all records whose keeper is not a member, because the one that takes them
    /// over may have missed the keeper's last words.
    pub fn announce_orphans(self, now_ns: u64, is_peer: impl Fn(u64) -> bool) {
        let orphans = self.0.ledger.lock().select(|entry| is_orphan(entry, &is_peer));
        for id in orphans {
            let mut ledger = self.0.ledger.lock();
            if let Some(entry) = ledger.take(now_ns, id) {
                ledger.put(now_ns, entry, Some(ChangeOrigin::Here));
            }
        }
    }

    /// Returns the reservations that this process must take over: those that an earlier process of
    /// this node kept, and its part of those whose keeper is not among `peers`.
    ///
    /// A member must have the records of all `peers`, which are all other members.
    pub fn inheritance(self, peers: &[u64]) -> Vec<ReservationId> {
        let ledger = self.0.ledger.lock();
        ledger.select(|entry| is_inherited(entry, ledger.keeper(), peers))
    }

    /// Makes this process the keeper of those `ids` that are still in its [`Self::inheritance`],
    /// and applies what is due for them. Only here are changes corrected, because the other keeper
    /// may be at work until all members have met.
    pub fn adopt(self, now_ns: u64, peers: &[u64], ids: &[ReservationId]) {
        let plan = self.0.pin();
        let keeper = Bookkeeper { state: self.0, plan: &plan, now_ns };
        for id in ids {
            let mut ledger = self.0.ledger.lock();
            let me = ledger.keeper();
            if ledger.find(*id).is_some_and(|entry| is_inherited(entry, me, peers))
                && let Some(mut entry) = ledger.take(now_ns, *id)
            {
                keeper.correct(&mut ledger, &mut entry.record);
                if lacks_keeper(&entry) {
                    if ledger.member.is_some() && entry.record.booking.keeper != me {
                        keeper.drop_holds_per_node(&mut entry.record);
                    }
                    (entry.record.booking.keeper, entry.is_kept) = (me, true);
                    ledger.counts.adopted += 1;
                    // A standalone node's previous process may still send a newer revision.
                    if ledger.member.is_some() {
                        entry.record.booking.count_takeover();
                    }
                }
                keeper.catch_up(&mut ledger, &mut entry);
                keeper.put(&mut ledger, entry, Some(ChangeOrigin::Here));
            }
        }
    }

    /// Makes a standalone node the keeper of all its records.
    pub fn adopt_all(self, now_ns: u64) {
        self.adopt(now_ns, &[], &self.inheritance(&[]));
    }
}

/// Whether `entry` is an orphan that falls to the member `me`. The others rank by its id.
fn is_inherited(entry: &LedgerEntry, me: u64, peers: &[u64]) -> bool {
    let tag = entry.record.id.to_bytes().last_chunk().copied().map(u64::from_le_bytes);
    let rank = |member| (rendezvous(member, tag.expect("an id has 16 bytes")), member);
    is_orphan(entry, |member| peers.contains(&member))
        && (entry.record.booking.keeper == me || peers.iter().all(|peer| rank(*peer) < rank(me)))
}

/// Takes the entry of `record` out of the ledger and merges the two. `None` drops the record.
fn merged(
    ledger: &mut LedgerTable,
    now_ns: u64,
    record: ReservationRecord,
) -> Option<(Box<LedgerEntry>, Option<ChangeOrigin>)> {
    let Some(mut entry) = ledger.take(now_ns, record.id) else {
        // A reservation that this process has issued, and no longer knows, has ended.
        if record.forgotten_ns() <= now_ns || ledger.ids.is_own(record.id) {
            return None;
        }
        if record.is_open() && ledger.is_full() {
            ledger.counts.dropped += 1;
            return None;
        }
        return Some((LedgerEntry::new(record), Some(ChangeOrigin::Elsewhere)));
    };
    // The sender may be about to take over, and must know what the last keeper has done.
    let is_outdated =
        record.booking.stage != BookingStage::Unseen && record.progress() < entry.record.progress();
    let (closing, version) = (record.closing.clone(), record.expiry.version);
    let amendments = record.amendments.len();
    let has_changed = entry.record.merge(record);
    // The sender may be the keeper, which corrects the amendments of all others.
    let is_outdated = is_outdated || (has_changed && amendments < entry.record.amendments.len());
    // A change moves the entry, perhaps behind a scan that had yet to pass on its settlement.
    let has_settlement = entry.record.booking.stage != BookingStage::Settled
        && (entry.record.closing != closing || entry.record.expiry.version > version);
    entry.is_kept &= entry.record.booking.keeper == ledger.keeper();
    let is_passed_on = is_outdated || (has_changed && has_settlement);
    let origin = if is_passed_on { ChangeOrigin::Here } else { ChangeOrigin::Elsewhere };
    Some((entry, (is_outdated || has_changed).then_some(origin)))
}

/// Whether `entry` needs a takeover or a correction, and no peer is its keeper.
fn is_orphan(entry: &LedgerEntry, is_peer: impl Fn(u64) -> bool) -> bool {
    (lacks_keeper(entry) || entry.record.due_correction().is_some())
        && !is_peer(entry.record.booking.keeper)
}

/// Whether `entry` is yet to be settled, and this process does not keep it.
fn lacks_keeper(entry: &LedgerEntry) -> bool {
    matches!(entry.record.booking.stage, BookingStage::Open | BookingStage::Expired)
        && !entry.is_kept
}

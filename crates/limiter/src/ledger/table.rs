//! Stores the records, orders them by time, and bounds their number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use compact::CompactSort;
use hashbrown::HashMap;

use super::feed::{LedgerFeed, LedgerFeeds};
use super::ids::IdIssuer;
use super::reserved::{ReservedBuckets, ReservedGuard};
use crate::algorithm::Now;
use crate::model::{
    Booking, BookingStage, BucketHold, DEFAULT_RESERVATIONS_MAX, LedgerPart, LedgerReader,
    REMEMBERED_FOR, ReservationCounts, ReservationExpiry, ReservationId, ReservationRecord,
};

/// The most ended reservations beyond the bound that wait for a reader, such as a stalled disk.
const UNREAD_MAX: u64 = 100_000;

#[derive(Debug)]
pub(crate) struct LedgerTable {
    /// This node's [`crate::internals::member_id`], if it is in a cluster.
    pub(crate) member: Option<u64>,
    entries: HashMap<ReservationId, Box<LedgerEntry>>,
    /// The open reservations, by the time at which this node must act on them.
    open: BTreeSet<(u64, ReservationId)>,
    /// All others, by the time at which they ended.
    ended: BTreeSet<(u64, ReservationId)>,
    /// Those of `ended` that no late commit can change.
    settled: BTreeSet<(u64, ReservationId)>,
    pub(crate) ids: IdIssuer,
    reserved: ReservedBuckets,
    /// While the other process of a restart is the keeper: the reservations with a settlement that
    /// waits for this one. See [`crate::internals::LedgerHandle::pause`].
    pub(crate) paused: Option<BTreeSet<ReservationId>>,
    pub(crate) feeds: LedgerFeeds,
    /// The unit of each removed rule in which reservations had holds, or `None` if it had slots.
    pub(crate) retired_units: BTreeMap<u64, Option<u64>>,
    /// `open` and `ended` are filled in on reading.
    pub(crate) counts: ReservationCounts,
}

#[derive(Debug)]
pub(crate) struct LedgerEntry {
    pub(crate) record: ReservationRecord,
    /// Whether this process is the keeper. The record's name of the keeper does not tell: an
    /// earlier process of that name may have done more than this one has heard yet.
    pub(crate) is_kept: bool,
    /// Whether the booking has come only from a third node. It may then be ahead of its usage.
    pub(crate) is_secondhand: bool,
    /// The entry's time in `open` or `ended`, once it has been there.
    place_ns: Option<u64>,
    /// Lists its holds until it is settled.
    guard: Option<ReservedGuard>,
}

/// Where a change of a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeOrigin {
    /// This node has made it, or must pass it on.
    Here,
    /// A peer, the storage or the previous process.
    Elsewhere,
}

impl LedgerEntry {
    pub(crate) fn new(record: ReservationRecord) -> Box<Self> {
        Box::new(Self { record, is_kept: false, is_secondhand: false, place_ns: None, guard: None })
    }

    /// An entry without holds or a keeper, which expires at `at_ns`.
    pub(crate) fn blank(id: ReservationId, stage: BookingStage, at_ns: u64) -> Box<Self> {
        let booking = Booking { stage, ..Booking::default() };
        let expiry = ReservationExpiry { at_ns, ..ReservationExpiry::default() };
        let (amendments, reset) = Default::default();
        Self::new(ReservationRecord { id, booking, expiry, closing: None, amendments, reset })
    }
}

impl LedgerTable {
    pub(super) fn new(secret: &[u8; 16], member: Option<u64>, reserved: ReservedBuckets) -> Self {
        let mut feeds = LedgerFeeds::default();
        *feeds.of(LedgerReader::Peers) = member.map(|_| LedgerFeed::default());
        Self {
            member,
            entries: HashMap::new(),
            open: BTreeSet::new(),
            ended: BTreeSet::new(),
            settled: BTreeSet::new(),
            ids: IdIssuer::new(secret),
            reserved,
            paused: None,
            retired_units: BTreeMap::new(),
            feeds,
            counts: ReservationCounts {
                max: DEFAULT_RESERVATIONS_MAX as u64,
                ..Default::default()
            },
        }
    }

    /// This node as [`Booking::keeper`].
    pub(crate) fn keeper(&self) -> u64 {
        self.member.unwrap_or(0)
    }

    /// Records a reservation that this node has granted.
    pub(crate) fn open(&mut self, now: Now, holds: Vec<BucketHold>, ttl_ns: u64) -> ReservationId {
        let id = self.ids.issue(self.keeper(), now);
        let mut entry = LedgerEntry::blank(id, BookingStage::Open, now.ns.saturating_add(ttl_ns));
        entry.record.booking.keeper = self.keeper();
        entry.record.booking.holds = holds.into();
        entry.record.expiry.ttl_ns = ttl_ns;
        entry.is_kept = true;
        self.feeds.add_new(id);
        self.counts.granted += 1;
        self.put(now.ns, entry, None);
        id
    }

    /// Takes an entry out of the table. [`Self::put`] must follow.
    pub(crate) fn take(&mut self, now_ns: u64, id: ReservationId) -> Option<Box<LedgerEntry>> {
        let entry = self.entries.remove(&id)?;
        let order = if entry.record.is_open() { &mut self.open } else { &mut self.ended };
        let place = (entry.place_ns.expect("a stored entry has a place"), id);
        order.remove(&place);
        if !entry.record.is_open() {
            self.settled.remove(&place);
        }
        if entry.record.forgotten_ns() <= now_ns {
            self.feeds.remove(id);
            return None;
        }
        Some(entry)
    }

    /// Stores `entry`, and queues it for the readers if it has changed.
    pub(crate) fn put(
        &mut self,
        now_ns: u64,
        mut entry: Box<LedgerEntry>,
        change: Option<ChangeOrigin>,
    ) {
        let (id, is_open) = (entry.record.id, entry.record.is_open());
        if let Some(origin) = change {
            self.feeds.add_change(id, is_open, origin == ChangeOrigin::Here);
            if is_open && entry.is_kept {
                // A peer that restores its slots must not find a renewal before the slot has moved.
                self.feeds.follow_usage(id);
            }
        }
        let place_ns = match (is_open, entry.place_ns) {
            (true, _) if entry.is_kept => entry.record.expiry.at_ns,
            (true, _) => entry.record.forgotten_ns(),
            // A whole ledger arrives at once, and must keep its order.
            (false, None) => entry.record.changed_ns().min(now_ns),
            (false, Some(place_ns)) => change.map_or(place_ns, |_| now_ns),
        };
        entry.place_ns = Some(place_ns);
        self.list_holds(now_ns, &mut entry);
        if is_open { &mut self.open } else { &mut self.ended }.insert((place_ns, id));
        if entry.record.booking.stage == BookingStage::Settled {
            self.settled.insert((place_ns, id));
        }
        self.entries.insert(id, entry);
        // Two for one, so that a surplus shrinks.
        self.evict();
        self.evict();
    }

    fn list_holds(&self, now_ns: u64, LedgerEntry { record, guard, .. }: &mut LedgerEntry) {
        let since_ns = record.is_open().then_some(now_ns);
        let is_listed = record.is_open() || record.booking.stage == BookingStage::Expired;
        guard.take_if(|it| !is_listed || it.since_ns.is_some() != record.is_open());
        let holds = record.booking.holds.iter().map(|it| (it.hash, it.granted, it.when));
        for (hash, ..) in holds.clone().filter(|_| record.is_open()) {
            self.reserved.expiries.record(hash, record.expiry.at_ns);
        }
        if is_listed {
            guard.get_or_insert_with(|| self.reserved.protect(Some(record.id), since_ns, holds));
        }
    }

    /// Notes that a reset has cleared the bucket `hash`, so that no known reservation returns units to
    /// it. If it `is_per_node`, the other keepers have buckets of their own. Returns whether a record
    /// has changed.
    pub(crate) fn note_reset(&mut self, now_ns: u64, hash: u64, is_per_node: bool) -> bool {
        let mut has_any = false;
        for id in self.reserved.holders(hash) {
            let Some(mut entry) = self.take(now_ns, id) else { continue };
            let is_here = !is_per_node || entry.record.booking.keeper == self.keeper();
            let has_changed = is_here && entry.record.add_reset(&[hash]);
            self.put(now_ns, entry, has_changed.then_some(ChangeOrigin::Here));
            has_any |= has_changed;
        }
        has_any
    }

    /// Forgets an old ended reservation if there are too many. A reader that never learns of
    /// its end would reopen it, so it may stay for the readers.
    fn evict(&mut self) {
        let surplus = (self.ended.len() as u64).saturating_sub(self.counts.max);
        if surplus == 0 {
            return;
        }
        // Each request of a gateway leaves a settled one. Those must not push out the expired
        // ones, whose commits may still come.
        let has_few_expired = (self.ended.len() - self.settled.len()) as u64 <= self.counts.max / 2;
        let order = if has_few_expired { &self.settled } else { &self.ended };
        let oldest = *order.first().expect("there is a surplus");
        if surplus > UNREAD_MAX || !self.feeds.has_change(oldest.1) {
            self.forget(oldest);
            self.counts.evicted += 1;
        }
    }

    /// Forgets up to `max` ended reservations whose time is up.
    pub(crate) fn forget_overdue(&mut self, now_ns: u64, max: usize) {
        for _ in 0..max {
            match self.ended.first() {
                Some(place) if self.entries[&place.1].record.forgotten_ns() <= now_ns => {
                    self.forget(*place);
                }
                _ => break,
            }
        }
        if self.entries.len() < self.entries.capacity() / 8 {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    fn forget(&mut self, place @ (_, id): (u64, ReservationId)) {
        self.ended.remove(&place);
        self.settled.remove(&place);
        self.entries.remove(&id);
        self.feeds.remove(id);
    }

    pub(crate) fn get(&self, id: ReservationId) -> &LedgerEntry {
        &self.entries[&id]
    }

    pub(crate) fn find(&self, id: ReservationId) -> Option<&LedgerEntry> {
        self.entries.get(&id).map(Box::as_ref)
    }

    /// Passes up to `max` entries from `from` on to `visit`, and returns where to resume. A scan
    /// stops between the ended reservations and the open ones.
    pub(crate) fn scan(
        &self,
        from: LedgerPart,
        max: usize,
        mut visit: impl FnMut(&LedgerEntry),
    ) -> Option<LedgerPart> {
        let order = if from.is_open { &self.open } else { &self.ended };
        let end = from.before.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = order.range((Bound::Unbounded, end)).rev();
        let last = rest.by_ref().take(max).inspect(|(_, id)| visit(self.get(*id))).last();
        match (rest.next(), from.is_open) {
            (Some(_), _) => Some(LedgerPart { before: last.copied(), ..from }),
            (None, false) => Some(LedgerPart::OPEN),
            (None, true) => None,
        }
    }

    /// The ids of the entries that `is_wanted` picks, in an order that does not depend on hashing.
    pub(crate) fn select(&self, is_wanted: impl Fn(&LedgerEntry) -> bool) -> Vec<ReservationId> {
        let wanted = self.entries.values().filter(|entry| is_wanted(entry));
        let mut ids: Vec<_> = wanted.map(|entry| entry.record.id).collect();
        ids.compact_sort();
        ids
    }

    /// The holds of all reservations.
    pub(crate) fn holds(&self) -> impl Iterator<Item = &BucketHold> {
        self.entries.values().flat_map(|entry| entry.record.booking.holds.iter())
    }

    /// The open reservation that expires or is forgotten next, and when.
    pub(crate) fn next_due(&self) -> Option<(u64, ReservationId)> {
        self.open.first().copied().filter(|_| self.paused.is_none())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.open.len() as u64 >= self.counts.max
    }

    /// Whether only the last quarter is free. Gateways leave that to the applications, whose
    /// reservations a flood would otherwise deny.
    pub(crate) fn is_crowded(&self) -> bool {
        self.open.len() as u64 >= self.counts.max - self.counts.max / 4
    }

    pub(crate) fn read_counts(&self) -> ReservationCounts {
        ReservationCounts {
            open: self.open.len() as u64,
            ended: self.ended.len() as u64,
            ..self.counts
        }
    }

    /// Whether a peer may have issued `id`, which is not in the table.
    pub(crate) fn may_be_on_its_way(&self, id: ReservationId) -> bool {
        self.member.is_some() && self.ids.is_genuine(id) && !self.ids.is_own(id)
    }
}

impl ReservationRecord {
    /// After this time no node acts on the record, so a copy that returns late repeats nothing.
    pub(crate) fn forgotten_ns(&self) -> u64 {
        self.expiry.at_ns.saturating_add(ns(REMEMBERED_FOR))
    }

    pub(crate) fn is_open(&self) -> bool {
        self.booking.stage == BookingStage::Open
    }

    /// When the reservation last changed, as far as its record tells.
    fn changed_ns(&self) -> u64 {
        let ReservationExpiry { at_ns, ttl_ns, .. } = self.expiry;
        if self.booking.stage == BookingStage::Expired {
            at_ns
        } else {
            at_ns.saturating_sub(ttl_ns)
        }
    }
}

pub(crate) fn ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("the times of a reservation are hours")
}

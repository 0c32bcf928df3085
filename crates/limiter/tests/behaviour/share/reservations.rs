//! Records and slots that reach a member late, twice or out of order.

use limiter::internals::{
    BookingStage, Counted, Delta, LedgerPart, LedgerReader, Loss, Members, ReservationRecord,
    SlotRestoration, When, member_id,
};
use limiter::{Op, Quota, Request, ReservationId, ReserveOptions, SettleOutcome, Settlement};

use super::{Group, NAMES, sender, view};
use crate::support::{DAY, MS, SECOND, START, bucket};

const KEEPER: usize = 0;
const PEER: usize = 1;
const THIRD: usize = 2;
const SLOTS: u64 = 30;
const LEASE: u64 = 4 * SECOND;

/// Three members. The test delivers each of their messages, and observes the [`PEER`].
struct Script {
    group: Group,
    now_ns: u64,
    restoration: SlotRestoration,
}

impl Script {
    fn new(quota: Quota) -> Self {
        let group = Group::sharing(3, quota);
        Self { group, now_ns: START, restoration: SlotRestoration::default() }
    }

    fn with_slots() -> Self {
        Self::new(Quota::Concurrency { limit: SLOTS, lease_ns: LEASE })
    }

    fn reserve(&self) -> ReservationId {
        let options = ReserveOptions::default();
        let reserved = self.group.nodes[KEEPER].reserve(self.now_ns, &[alice()], &options);
        reserved.unwrap().reservation.unwrap().id
    }

    fn settle(&self, at: usize, id: ReservationId, settlement: &Settlement<'_>) {
        let settled = self.group.nodes[at].settle_reservation(self.now_ns, id, settlement);
        let expected = if at == KEEPER { SettleOutcome::Ok } else { SettleOutcome::Pending };
        assert_eq!(settled.unwrap().outcome, expected);
    }

    /// Takes the records that `from` has yet to send.
    fn take_records(&self, from: usize) -> Vec<ReservationRecord> {
        let ledger = self.group.nodes[from].ledger();
        [ledger.take_changed(LedgerReader::Peers), ledger.take_new(LedgerReader::Peers)].concat()
    }

    fn send_records(&self, from: usize, to: usize) {
        let records = self.take_records(from);
        assert!(!records.is_empty(), "node {from} has no record to send");
        let sender = Some(member_id(NAMES[from]));
        self.group.nodes[to].ledger().merge(self.now_ns, sender, records, |_| true);
    }

    /// Sends the keeper's new usage to the peer, and returns it. As on a real link, the time in
    /// transit makes each slot look that much younger.
    fn send_usage(&mut self, transit_ns: u64) -> Vec<Delta> {
        let mut deltas = self.group.due(KEEPER, self.now_ns);
        self.now_ns += transit_ns;
        self.group.nodes[KEEPER].replica().acknowledged(self.now_ns, &deltas);
        for delta in &mut deltas {
            if let When::At { ns } = &mut delta.when {
                *ns += transit_ns;
            }
        }
        self.receive(&deltas);
        deltas
    }

    fn receive(&self, deltas: &[Delta]) {
        let peer = self.group.nodes[PEER].replica();
        peer.receive(self.now_ns, deltas, sender(KEEPER), &mut Vec::new());
    }

    /// Like [`Self::send_usage`], together with the records.
    fn flush(&mut self, transit_ns: u64) -> Vec<Delta> {
        self.send_records(KEEPER, PEER);
        self.send_usage(transit_ns)
    }

    /// Lets the peer compare its slots with its records, `passes` times.
    fn restore(&mut self, passes: usize) {
        for _ in 0..passes {
            self.group.nodes[PEER].ledger().restore_slots(self.now_ns, &mut self.restoration, &[]);
            assert!(!self.restoration.is_running(), "one step completes so small a pass");
        }
    }

    /// The slots that the peer counts.
    fn slots(&self) -> i128 {
        let why = self.group.nodes[PEER].why(self.now_ns, &alice()).unwrap();
        match why.limits[0].applied.as_ref().unwrap().counted {
            Counted::Bucket(_, state) => i128::from(SLOTS) - state.level,
            other => panic!("{other:?}"),
        }
    }

    /// Asserts that the peer counts one slot until exactly `end_ns`.
    #[track_caller]
    fn assert_slot_ends_at(mut self, end_ns: u64) {
        self.now_ns = end_ns - 1;
        assert_eq!(self.slots(), 1, "the slot ends early");
        self.now_ns = end_ns;
        assert_eq!(self.slots(), 0, "the slot ends late");
    }

    /// The only record of the node `at`.
    fn record(&self, at: usize) -> ReservationRecord {
        let records = self.group.nodes[at].ledger().records(LedgerReader::Storage);
        let [record] = records.try_into().unwrap();
        record
    }
}

fn alice() -> Request<'static> {
    Request::check(b"", b"alice")
}

/// A slot that counted twice passed for that of a new call for two seconds.
#[test]
fn a_surplus_slot_is_freed_when_it_is_a_second_old() {
    let mut script = Script::with_slots();
    script.reserve();
    let usage = script.flush(0);
    script.receive(&usage);
    for (age_ns, slots) in [(SECOND - 1, 2), (SECOND, 1)] {
        script.now_ns = START + age_ns;
        script.restore(2);
        assert_eq!(script.slots(), slots, "after {age_ns} ns");
    }
}

/// A renewal that overtook its record kept the reservation open for a minute, without a slot.
#[test]
fn a_renewal_never_outlasts_the_lease() {
    for renews_again in [false, true] {
        let mut script = Script::with_slots();
        let id = script.reserve();
        script.now_ns += SECOND;
        let end_ns = script.now_ns + LEASE;
        script.settle(PEER, id, &Settlement::Renew(None));
        assert!(script.record(PEER).expiry.at_ns > end_ns, "the peer does not know the lease");
        if renews_again {
            script.send_records(KEEPER, PEER);
            script.settle(PEER, id, &Settlement::Renew(None));
        }
        script.send_records(PEER, KEEPER);
        script.send_records(KEEPER, PEER);
        let ends = [KEEPER, PEER].map(|at| script.record(at).expiry.at_ns);
        assert_eq!(ends, [end_ns; 2], "renews again: {renews_again}");
    }
}

/// A new link transfers the ended records, and then the open ones. A record that expired in between
/// was in neither part, so its commit never reached the keeper.
#[test]
fn a_commit_during_a_partition_reaches_a_keeper_that_has_expired_it() {
    let mut script = Script::new(bucket(100, 1, DAY));
    let id = script.reserve();
    script.flush(0);
    script.settle(PEER, id, &Settlement::Commit(alice().with_cost(7).costs));
    assert_eq!(script.take_records(PEER).len(), 1, "the partition loses this message");
    script.now_ns = script.record(KEEPER).expiry.at_ns;
    script.group.nodes[KEEPER].sweep(script.now_ns, 0);
    assert_eq!(script.record(KEEPER).booking.stage, BookingStage::Expired);

    let ledger = script.group.nodes[PEER].ledger();
    let mut transferred = Vec::new();
    let mut transfer =
        |part| ledger.read_part(LedgerReader::Peers, part, |_| true, &mut transferred);
    let open_part = transfer(LedgerPart::START).unwrap();
    script.send_records(KEEPER, PEER);
    assert_eq!(transfer(open_part), None);
    assert!(transferred.is_empty(), "the transfer misses the record");

    script.send_records(PEER, KEEPER);
    assert_eq!(script.group.left(script.now_ns, "alice")[KEEPER], 93);
}

/// A partition set another call's slot apart in place of a freed one, and gave it that one's time.
#[test]
fn a_partition_keeps_the_time_of_each_slot() {
    let mut script = Script::with_slots();
    let short_call = script.reserve();
    let Delta { bucket, when, .. } = script.flush(0)[0];
    script.now_ns += 100 * MS;
    script.reserve();
    script.settle(KEEPER, short_call, &Settlement::Release);
    script.flush(0);

    let view = view(3, 1, Members::only(0).with(1));
    let loss = Loss { view: &view, age_ns_max: SECOND, fold: &[(bucket, when, 1)], unknown: &[] };
    let peer = &script.group.nodes[PEER];
    peer.replica().lose(script.now_ns, &loss);
    assert_eq!(peer.bucket_state(script.now_ns, bucket).unwrap().unreplicated, 1);
    script.assert_slot_ends_at(START + 100 * MS + LEASE);
}

/// A delayed release frees the slot of the next call. Without a pass, the older slot remains, and
/// ends while that call still runs.
#[test]
fn a_busy_key_keeps_the_slots_of_its_long_calls() {
    for (passes, taken_ns) in [(0, START), (1, START + 100 * MS)] {
        let mut script = Script::with_slots();
        let short_call = script.reserve();
        script.now_ns += 100 * MS;
        script.reserve();
        script.flush(0);
        script.settle(KEEPER, short_call, &Settlement::Release);
        script.flush(80 * MS);
        script.restore(passes);
        script.assert_slot_ends_at(taken_ns + LEASE);
    }
}

/// A slot that arrived late outlasted the lease of its call. The first pass only notes it, because
/// its release may be on its way.
#[test]
fn a_slot_ends_with_the_lease_of_its_call() {
    for (passes, taken_ns) in [(1, START + 400 * MS), (2, START)] {
        let mut script = Script::with_slots();
        script.reserve();
        script.flush(400 * MS);
        script.restore(passes);
        script.assert_slot_ends_at(taken_ns + LEASE);
    }
}

/// A third node's copy of a record overtook the keeper's usage. A pass added the slot, which then
/// counted twice.
#[test]
fn a_slot_is_restored_only_from_the_keepers_own_record() {
    for (from, slots) in [(KEEPER, 1), (THIRD, 0)] {
        let mut script = Script::with_slots();
        let id = script.reserve();
        if from == THIRD {
            script.send_records(KEEPER, THIRD);
            script.settle(THIRD, id, &Settlement::Renew(None));
        }
        script.send_records(from, PEER);
        assert_eq!(script.record(PEER).booking.stage, BookingStage::Open);
        script.restore(2);
        assert_eq!(script.slots(), slots, "a record from node {from}");
    }
}

/// A return shared the delta of an earlier one, and so reached the peer before its own usage.
#[test]
fn a_return_never_precedes_its_usage() {
    for is_refund in [false, true] {
        let mut script = Script::new(Quota::SlidingLog { limit: SLOTS, period_ns: DAY });
        let published = script.reserve();
        script.flush(0);
        script.settle(KEEPER, published, &Settlement::Release);
        let [unpublished, _] = [(); 2].map(|()| {
            script.now_ns += MS;
            script.reserve()
        });
        script.now_ns += MS;
        if is_refund {
            script.group.nodes[KEEPER].decide(script.now_ns, &alice().with_op(Op::Refund)).unwrap();
        } else {
            script.settle(KEEPER, unpublished, &Settlement::Release);
        }
        script.flush(0);
        assert_eq!(script.slots(), 1, "is a refund: {is_refund}");
    }
}

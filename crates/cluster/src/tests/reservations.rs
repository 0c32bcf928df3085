//! The ledger reaches a new member in parts, and a settlement may overtake its reservation.

use std::time::Duration;

use limiter::{
    Limit, OnExpiry, Plan, Quota, Request, ReservationId, ReserveOptions, SettleOutcome,
    Settlement, Unmatched,
};
use wire::peer::{LedgerStep, write_ledger_step};

use super::network::{Network, config, hourly, three};
use super::resets::quotas;
use crate::NodeSettings;
use crate::config::{MS, SECOND};
use crate::output::encode;

fn reserve(net: &mut Network, name: &str, key: &[u8]) -> ReservationId {
    let (now_ns, requests) = (net.now_ns, [Request::check(b"", key)]);
    let reserved = net.node(name).limiter.reserve(now_ns, &requests, &ReserveOptions::default());
    reserved.expect("a valid request").reservation.expect("the key has units").id
}

pub(super) fn release(net: &mut Network, name: &str, id: ReservationId) -> SettleOutcome {
    let now_ns = net.now_ns;
    let settled = net.node(name).limiter.settle_reservation(now_ns, id, &Settlement::Release);
    settled.expect("a release has no costs").outcome
}

#[test]
fn a_release_that_overtakes_its_reservation_counts_once() {
    let mut net = three();
    let [id, _] = [(); 2].map(|()| reserve(&mut net, "a", b"alice"));
    assert_eq!(release(&mut net, "b", id), SettleOutcome::Pending);
    assert_eq!(release(&mut net, "c", id), SettleOutcome::Pending);
    let mut forged = id.to_bytes();
    forged[9] ^= 2;
    assert_eq!(release(&mut net, "b", ReservationId::from_bytes(forged)), SettleOutcome::Unknown);
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(net.remaining_key(name, b"alice"), 99, "{name}");
        assert_eq!(release(&mut net, name, id), SettleOutcome::Repeated, "{name}");
    }
}

#[test]
fn a_restarted_keeper_gets_a_large_ledger_back_and_repeats_no_refund() {
    let mut net = three();
    // More parts than may precede the resync.
    for _ in 0..20 {
        for _ in 0..1_000 {
            let id = reserve(&mut net, "a", b"bob");
            release(&mut net, "a", id);
        }
        net.run(SECOND / 5);
    }
    let keys: Vec<_> = (0..3_000_u32).map(u32::to_le_bytes).collect();
    let mut ids = Vec::new();
    for chunk in keys.chunks(100) {
        ids.extend(chunk.iter().map(|key| reserve(&mut net, "a", key)));
        net.run(SECOND / 5);
    }
    let [settled, waiting, _] = [(); 3].map(|()| reserve(&mut net, "a", b"alice"));
    release(&mut net, "a", settled);
    net.run(SECOND);

    net.crash("a");
    assert_eq!(release(&mut net, "b", waiting), SettleOutcome::Pending);
    net.run(SECOND);
    net.start("a", config("a", 3), vec![hourly("l")]);
    net.run(5 * SECOND);
    let counts = net.node("a").limiter.reservation_counts();
    assert_eq!((counts.open, counts.ended, counts.adopted), (3_001, 20_002, 3_002));
    assert_eq!(release(&mut net, "a", ids[0]), SettleOutcome::Ok);
    for name in ["a", "b", "c"] {
        assert_eq!(net.remaining_key(name, b"alice"), 99, "{name}");
    }
}

#[test]
fn a_range_that_cannot_wait_gets_the_share_of_its_node() {
    let mut net = three();
    let (now_ns, requests) = (net.now_ns, [Request::check(b"", b"alice").with_cost(500)]);
    let range =
        ReserveOptions::default().with_min_costs(Request::check(b"", b"").with_cost(5).costs);
    let reserved = net.node("a").limiter.reserve(now_ns, &requests, &range).expect("it is valid");
    assert_eq!(reserved.reservation.expect("the minimum fits").granted[..], [33]);
}

/// `b` passes the record on with its renewal, while the slot waits on the link from `a` to `c`.
#[test]
fn a_record_that_overtakes_its_slot_through_a_third_node_adds_no_slot() {
    for start_ms in (0..250).step_by(50) {
        let (mut net, slots) =
            (Network::new(), Quota::Concurrency { limit: 9, lease_ns: 2 * SECOND });
        for name in ALL {
            net.start(name, config(name, 3), vec![Limit::new("l", slots.clone())]);
        }
        net.run(4 * SECOND + start_ms * MS);
        let id = reserve(&mut net, "a", b"alice");
        net.partition("a", "c");
        while net.node("b").limiter.reservation_counts().open == 0 {
            net.run(MS);
        }
        let now_ns = net.now_ns;
        net.node("b").limiter.settle_reservation(now_ns, id, &Settlement::Renew(None)).unwrap();
        net.run(150 * MS);
        assert_eq!(net.node("c").limiter.reservation_counts().open, 1);
        net.reconnect();
        for _ in 0..10 {
            net.run(100 * MS);
            assert_eq!(ALL.map(|name| net.level_key(name, b"alice")), [8; 3], "{start_ms}");
        }
    }
}

/// A node compared its slots with the records while only a part of a peer's flush had arrived. It
/// freed a slot whose record was still on its way.
#[test]
fn slots_are_restored_only_between_flushes() {
    const RECORDS: (&str, u8) = ("b", 0x0a);
    const BATCH: (&str, u8) = ("b", 0x84);
    let mut net = Network::new();
    let slots = Limit::new("l", Quota::Concurrency { limit: 9, lease_ns: 16 * SECOND });
    for name in ["a", "b"] {
        net.start(name, config(name, 2), vec![slots.clone()]);
    }
    net.run(4 * SECOND);
    net.arrived.clear();
    reserve(&mut net, "a", b"alice");
    net.run(SECOND);
    net.arrived.retain(|it| [RECORDS, BATCH].contains(it));
    assert_eq!(net.arrived, [RECORDS, BATCH, RECORDS], "a flush marks its start and its end");

    // The test delivers the marks of the next flush itself, and leaves out the record.
    net.lost.push(RECORDS);
    reserve(&mut net, "a", b"alice");
    for (step, free) in [(LedgerStep::BeforeUsage, 7), (LedgerStep::AfterUsage, 8)] {
        let frame = encode(|out| _ = write_ledger_step(out, step, net.now_ns, &[]));
        net.inject("b", net.link_of("b", "a"), &frame);
        net.run(6 * SECOND);
        assert_eq!(net.level_key("b", b"alice"), free, "{step:?}");
    }
}

fn commit(net: &mut Network, name: &str, id: ReservationId, cost: u64) {
    let (now_ns, costs) = (net.now_ns, Request::check(b"", b"").with_cost(cost).costs);
    let settled = net.node(name).limiter.settle_reservation(now_ns, id, &Settlement::Commit(costs));
    assert!(settled.expect("the cost is valid").outcome.is_accepted());
}

const ALL: [&str; 3] = ["a", "b", "c"];

fn start(net: &mut Network, name: &'static str, quota: &Quota) {
    let config = NodeSettings {
        forget_after_ns: 2 * SECOND,
        forget_isolated_after_ns: Some(4 * SECOND),
        keep_for_ns: 3_600 * SECOND,
        ..config(name, 3)
    };
    let limits = vec![Limit::new("l", quota.clone())];
    net.start(name, config, limits.clone());
    let returning = limits.into_iter().map(|it| it.with_on_expiry(OnExpiry::Return));
    let plan = Plan::compile(returning.collect(), Unmatched::Allow).expect("the limit is valid");
    let now_ns = net.now_ns;
    net.node(name).limiter.replace(now_ns, plan).expect("there are slots");
}

fn stop(net: &mut Network, name: &'static str) {
    let now_ns = net.now_ns;
    net.node(name).cluster.leave(now_ns);
    net.run(SECOND / 10);
    net.crash(name);
}

/// Uses 20 units and reserves 10 at `c`, which is then cut off. Each side forgets the other, gets
/// the commits of `cost` at the nodes `at`, and expires what is still open.
fn split_keeper(quota: &Quota, cost: u64, at: &[&str]) -> Network {
    let mut net = Network::new();
    ALL.into_iter().for_each(|name| start(&mut net, name, quota));
    // The hold after the cold start ends, so the majority will drop its tail.
    net.run(12 * SECOND);
    net.spend_all("a", 20);
    net.run(SECOND);
    let (now_ns, requests) = (net.now_ns, [Request::check(b"", b"alice").with_cost(10)]);
    let options = ReserveOptions::default().with_ttl(Duration::from_secs(8));
    let reserved = net.node("c").limiter.reserve(now_ns, &requests, &options);
    let id = reserved.expect("a valid request").reservation.expect("the key has units").id;
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(SECOND);
    at.iter().for_each(|name| commit(&mut net, name, id, cost));
    net.run(8 * SECOND);
    for name in ALL {
        let now_ns = net.now_ns;
        net.node(name).limiter.sweep(now_ns, 0);
    }
    net.run(SECOND);
    assert_eq!((net.members("a"), net.members("c")), ((2, 2), (1, 1)));
    net
}

/// Runs `resync` after each kind of [`split_keeper`]. The nodes that it returns must count the
/// commit.
fn assert_counts_once(resync: impl Fn(&mut Network, &Quota) -> &'static [&'static str]) {
    let cases: [(u64, &[&str]); 6] =
        [(0, &[]), (6, &["c"]), (6, &["a"]), (6, &["a", "c"]), (15, &["c"]), (15, &["a", "c"])];
    for (quota, (cost, at)) in quotas().iter().flat_map(|it| cases.map(|case| (it, case))) {
        let mut net = split_keeper(quota, cost, at);
        let names = resync(&mut net, quota);
        net.reconnect();
        net.run(6 * SECOND);
        for name in names {
            assert_eq!(net.remaining(name), 80 - cost, "{name}, {quota:?}: {cost} at {at:?}");
        }
    }
}

/// In half of the runs, the old keeper first meets the node that is not its successor.
#[test]
fn a_reservation_with_two_keepers_counts_once() {
    for (later, seconds) in [("a", 1), ("b", 1), ("a", 5), ("b", 5)] {
        assert_counts_once(|net, _| {
            net.reconnect();
            net.partition(later, "c");
            net.run(seconds * SECOND);
            &ALL
        });
    }
}

#[test]
fn a_second_keeper_that_restarts_during_the_partition_refunds_no_commit() {
    assert_counts_once(|net, quota| {
        for name in ["a", "b"] {
            stop(net, name);
            start(net, name, quota);
            net.run(3 * SECOND);
        }
        &ALL
    });
}

#[test]
fn a_second_keeper_that_leaves_during_the_partition_refunds_no_commit() {
    for (gone, names) in [("a", &["b", "c"]), ("b", &["a", "c"])] {
        assert_counts_once(|net, _| {
            stop(net, gone);
            net.run(3 * SECOND);
            names
        });
    }
}

/// Both sides learn of the overruled change, forget each other again, and correct it.
#[test]
fn a_link_that_flaps_makes_no_correction_count_twice() {
    assert_counts_once(|net, _| {
        net.reconnect();
        net.run(700 * MS);
        ["a", "b"].into_iter().for_each(|name| net.partition(name, "c"));
        net.run(12 * SECOND);
        &ALL
    });
}

/// The old keeper's record arrives before the transfer of the majority's ledger has reached its
/// copy.
#[test]
fn a_busy_majority_refunds_no_commit() {
    let mut net = split_keeper(&quotas()[0], 6, &["c"]);
    for key in 0..20_000_u32 {
        let id = reserve(&mut net, "a", &key.to_le_bytes());
        release(&mut net, "a", id);
        net.run(u64::from(key % 500 == 0) * 100 * MS);
    }
    stop(&mut net, "b");
    net.reconnect();
    net.run(8 * SECOND);
    assert_eq!(["a", "c"].map(|name| net.remaining(name)), [74; 2]);
}

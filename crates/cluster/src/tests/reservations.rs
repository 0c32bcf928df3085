//! The ledger reaches a new member in parts, and a settlement may overtake its reservation.

use limiter::{Request, ReservationId, ReserveOptions, SettleOutcome, Settlement};

use super::network::{Network, config, hourly, three};
use crate::config::SECOND;

fn reserve(net: &mut Network, name: &str, key: &[u8]) -> ReservationId {
    let (now_ns, requests) = (net.now_ns, [Request::check(b"", key)]);
    let reserved = net.node(name).limiter.reserve(now_ns, &requests, &ReserveOptions::default());
    reserved.expect("a valid request").reservation.expect("the key has units").id
}

fn release(net: &mut Network, name: &str, id: ReservationId) -> SettleOutcome {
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
        ReserveOptions { min_costs: Request::check(b"", b"").with_cost(5).costs, ttl: None };
    let reserved = net.node("a").limiter.reserve(now_ns, &requests, &range).expect("it is valid");
    assert_eq!(reserved.reservation.expect("the minimum fits").granted[..], [33]);
}

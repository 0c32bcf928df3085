//! Open reservations delay a block, but cannot prevent it: on one node, and under an exact limit.

use std::time::Duration;

use limiter::internals::{LedgerReader, Members, ReserveAnswer, ShareConfig, View, ViewMember};
use limiter::{
    Costs, Limit, Limiter, OnExpiry, Op, Quota, Request, ReservationId, ReserveOptions, Settlement,
    StoreConfig, Wait,
};

use crate::algorithms::each;
use crate::exact::{Leader, UNIX_NS};
use crate::lockouts::{blocks, plan};
use crate::support::{DAY, MS, SECOND, START, check};

const MINUTE: u64 = 60 * SECOND;

/// A standalone node, or two members with a leader. The last node gets the denials.
struct Site {
    nodes: Vec<Limiter>,
    leader: Leader,
    now_ns: u64,
    /// Settled records travel without holds, as release 0.4.0 sends them.
    hides_outcomes: bool,
}

impl Site {
    fn both(limit: &Limit) -> [Self; 2] {
        let config = StoreConfig::new(16 << 20, [7; 16]);
        let member = |id| {
            let members = vec![ViewMember { index: 0, id: Some(id) }];
            let view = View { members, me: 0, reachable: Members::only(0), isolated: false };
            let share = ShareConfig { sync_interval_ns: 200 * MS, view };
            Limiter::new_member(plan(limit.clone().with_exact(true)), config, share)
        };
        [vec![Limiter::new(plan(limit.clone()), config)], vec![member(1), member(2)]].map(|nodes| {
            for node in &nodes {
                node.set_wall(0, UNIX_NS);
                node.uplink().set_isolated(false);
            }
            Self { nodes, leader: Leader::default(), now_ns: START, hides_outcomes: false }
        })
    }

    fn reserve(&mut self, at: usize, cost: u64, ttl_ns: u64) -> Result<ReservationId, Wait> {
        let node = &self.nodes[at];
        let requests = [Request::check(b"", b"ann").with_cost(cost)];
        let options = ReserveOptions::default().with_ttl(Duration::from_nanos(ttl_ns));
        let mut answer = node.check_reserve(self.now_ns, &requests, &options, true).unwrap();
        self.leader.serve_at(node, self.now_ns);
        if let ReserveAnswer::Deferred(ticket) = answer {
            answer = node.retry_reserve(self.now_ns, ticket, true);
        }
        let ReserveAnswer::Decided(it) = answer else { panic!("the last retry decides") };
        it.reservation.map(|it| it.id).ok_or(it.decision.verdict.retry_after)
    }

    fn open(&mut self, cost: u64) -> ReservationId {
        self.reserve(0, cost, DAY).unwrap()
    }

    /// Returns the wait of a denied login, in nanoseconds.
    fn deny(&mut self) -> u64 {
        self.reserve(self.nodes.len() - 1, 1, DAY).unwrap_err().to_ns()
    }

    fn settle(&self, id: ReservationId, is_failure: bool) {
        let end = if is_failure { Settlement::Commit(Costs::new()) } else { Settlement::Release };
        self.nodes[0].settle_reservation(self.now_ns, id, &end).unwrap();
    }

    fn submit(&mut self, op: Op, cost: u64) {
        let request = Request::check(b"", b"ann").with_op(op).with_cost(cost);
        self.leader.decide(&self.nodes[0], self.now_ns, &request);
    }

    /// Lets `ns` pass in 20 steps, and returns the blocks so far.
    fn run(&mut self, ns: u64) -> u64 {
        for _ in 0..20 {
            self.now_ns += ns / 20;
            if let [keeper, peer] = &self.nodes[..] {
                let mut records = keeper.ledger().take_changed(LedgerReader::Peers);
                if self.hides_outcomes {
                    records.iter_mut().for_each(|it| it.booking.holds = Box::default());
                }
                records.extend(keeper.ledger().take_new(LedgerReader::Peers));
                peer.ledger().merge(self.now_ns, Some(1), records, |_| true);
            }
            for node in &self.nodes {
                if node.next_expiry_ns().is_some_and(|ns| ns <= self.now_ns) {
                    node.sweep(self.now_ns, 0);
                }
                self.leader.serve_at(node, self.now_ns);
            }
        }
        self.nodes.iter().map(blocks).sum()
    }
}

fn five_a_minute() -> Limit {
    Limit::new("l", Quota::SlidingLog { limit: 5, period_ns: MINUTE })
}

#[test]
fn the_last_open_reservation_decides_even_after_the_limit_has_refilled() {
    for (name, quota) in each(5, MINUTE) {
        for open_ns in [0, 2 * SECOND, 10 * MINUTE] {
            for is_failure in [false, true] {
                for mut site in Site::both(&Limit::new("l", quota.clone())) {
                    let case = format!("{name}, {open_ns} ns, {} nodes", site.nodes.len());
                    let [first, last] = [4, 1].map(|cost| site.open(cost));
                    assert_eq!(site.deny(), SECOND, "{case}");
                    site.settle(first, true);
                    assert_eq!(site.run(open_ns), 0, "{case}");
                    site.settle(last, is_failure);
                    assert_eq!(site.run(SECOND), u64::from(is_failure), "{case}");
                }
            }
        }
    }
}

#[test]
fn an_expired_reservation_is_a_failure_if_it_stays_charged() {
    for (on_expiry, expected) in [(OnExpiry::Charge, 1), (OnExpiry::Return, 0)] {
        for mut site in Site::both(&five_a_minute().with_on_expiry(on_expiry)) {
            site.reserve(0, 5, 2 * MINUTE).unwrap();
            site.deny();
            assert_eq!([site.run(MINUTE), site.run(2 * MINUTE)], [0, expected]);
        }
    }
}

#[test]
fn a_reservation_that_never_ends_shields_no_later_burst() {
    for mut site in Site::both(&five_a_minute()) {
        site.open(1);
        for (guesses, expected) in [(4, 0), (5, 1)] {
            let burst = site.open(guesses);
            site.deny();
            site.settle(burst, true);
            assert_eq!(site.run(3 * MINUTE), expected);
        }
    }
}

#[test]
fn settled_excess_is_blocked_at_once_beside_an_open_reservation() {
    for mut site in Site::both(&five_a_minute()) {
        site.open(1);
        site.submit(Op::Debit, 5);
        site.run(SECOND);
        assert_eq!(site.deny(), MINUTE);
    }
}

#[test]
fn a_refund_or_reset_at_any_node_dismisses_a_suspicion() {
    for op in [Op::Refund, Op::Reset] {
        for spent_again in [0, 1] {
            for mut site in Site::both(&five_a_minute()) {
                let id = site.open(5);
                site.deny();
                site.run(SECOND);
                site.submit(op, 1);
                site.submit(Op::Debit, spent_again);
                site.settle(id, true);
                assert_eq!(site.run(5 * SECOND), 0, "{op:?}");
            }
        }
    }
}

#[test]
fn a_settlement_without_an_outcome_may_be_a_success() {
    let [_, mut site] = Site::both(&five_a_minute());
    site.hides_outcomes = true;
    let id = site.open(5);
    site.deny();
    site.run(2 * MINUTE);
    site.settle(id, false);
    assert_eq!(site.run(5 * SECOND), 0);
}

#[test]
fn a_suspicion_without_room_is_counted_and_the_next_denial_blocks() {
    let [Site { nodes, .. }, _] = Site::both(&five_a_minute());
    let node = &nodes[0];
    let suspect = |number: u32| {
        let key = number.to_string();
        let requests = [Request::check(b"", key.as_bytes()).with_cost(5)];
        let reserved = node.reserve(START, &requests, &ReserveOptions::default()).unwrap();
        assert!(!check(node, START, &key).allowed);
        reserved.reservation.unwrap().id
    };
    let ids: Vec<_> = (0..=8_192).map(suspect).collect();
    node.settle_reservation(START, ids[8_192], &Settlement::Commit(Costs::new())).unwrap();
    assert_eq!((node.counts().full, blocks(node)), (1, 0));
    check(node, START, "8192");
    assert_eq!(blocks(node), 1);
}

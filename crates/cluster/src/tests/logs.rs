//! A return removes its own units of a sliding log on every member. If it removes others, the count
//! is right at first, and differs only when one of them expires.

use std::time::Duration;

use limiter::{Limit, Op, Quota, Request, ReservationId, ReserveOptions, Settlement};
use rng::Rng;

use super::network::{Network, config};
use super::reservations::release;
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];
/// So large that every request passes.
const LIMIT: u64 = 1_000;
/// Requests and comparisons happen at multiples of this time.
const STEP_NS: u64 = 2 * SECOND;
/// Units expire midway between two steps, so their transit changes no comparison.
const PERIOD_NS: u64 = 15 * STEP_NS + STEP_NS / 2;
const KEYS: u8 = 12;

fn start(net: &mut Network, name: &'static str) {
    let log = Quota::SlidingLog { limit: LIMIT, period_ns: PERIOD_NS };
    net.start(name, config(name, 3), vec![Limit::new("l", log)]);
}

fn three() -> Network {
    let mut net = Network::new();
    ALL.into_iter().for_each(|name| start(&mut net, name));
    net.run(2 * STEP_NS);
    net
}

fn reserve(net: &Network, name: &str, key: &[u8], cost: u64) -> ReservationId {
    let options = ReserveOptions::default().with_ttl(Duration::from_hours(1));
    let requests = [Request::check(b"", key).with_cost(cost)];
    let reserved = net.nodes[name].limiter.reserve(net.now_ns, &requests, &options);
    reserved.expect("a valid request").reservation.expect("the key has units").id
}

fn used(net: &Network, key: &[u8]) -> [u64; 3] {
    ALL.map(|name| LIMIT - net.level_key(name, key))
}

/// The model of one key's log, in which each call knows its own units.
struct ModelLog {
    key: [u8; 1],
    calls: Vec<ModelCall>,
}

struct ModelCall {
    at_ns: u64,
    units: u64,
    open: Option<ReservationId>,
    /// Whether `a` and `b` know what the call finally costs.
    is_known: bool,
}

impl ModelLog {
    /// Sends one random request to the cluster, and applies it to the model.
    fn request(&mut self, net: &Network, rng: &mut Rng) {
        let name = rng.one_of(&ALL);
        let limiter = &net.nodes[name].limiter;
        let at_ns = net.now_ns;
        let units = rng.between(1, 3);
        let request = Request::check(b"", &self.key);
        match rng.below(8) {
            0 | 1 => {
                assert!(limiter.decide(at_ns, &request.with_cost(units)).unwrap().verdict.allowed);
                self.calls.push(ModelCall { at_ns, units, open: None, is_known: false });
            }
            2 => {
                let open = Some(reserve(net, name, &self.key, units));
                self.calls.push(ModelCall { at_ns, units, open, is_known: false });
            }
            3 | 4 => {
                let Some(call) = self.calls.iter_mut().rfind(|it| it.open.is_some()) else {
                    return;
                };
                call.units = rng.below(call.units);
                let settlement = match call.units {
                    0 => Settlement::Release,
                    cost => Settlement::Commit(request.with_cost(cost).costs),
                };
                let settled =
                    limiter.settle_reservation(at_ns, call.open.take().unwrap(), &settlement);
                assert!(settled.unwrap().outcome.is_accepted());
            }
            // A refund takes the newest units that its node knows. The model can name them only if
            // no news of them is on its way.
            5 | 6 if name != "c" => {
                let mut refunded = 0;
                for call in self.calls.iter_mut().rev().take_while(|it| it.is_known) {
                    let part = call.units.min(units - refunded);
                    call.units -= part;
                    refunded += part;
                }
                limiter.decide(at_ns, &request.with_op(Op::Refund).with_cost(refunded)).unwrap();
            }
            _ => {}
        }
    }

    /// Compares the members with the model, once they have heard of all requests.
    fn compare(&mut self, net: &Network, seed: u64) {
        let counting = self.calls.iter().filter(|it| net.now_ns - it.at_ns < PERIOD_NS);
        let expected: u64 = counting.map(|it| it.units).sum();
        let key = self.key;
        assert_eq!(used(net, &key), [expected; 3], "seed {seed}, key {key:?}, at {}", net.now_ns);
        self.calls.iter_mut().for_each(|it| it.is_known = it.open.is_none());
    }
}

/// Changes the delay of each link, and sends a request for each key.
fn send_requests(net: &mut Network, logs: &mut [ModelLog], rng: &mut Rng) {
    for [from, to] in [["a", "b"], ["a", "c"], ["b", "c"]] {
        net.far.set_round_trip(&[from], &[to], 2 * rng.between(1, 60) * MS);
    }
    logs.iter_mut().for_each(|log| log.request(net, rng));
}

fn run_seed(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut net = three();
    let mut logs: Vec<_> =
        (0..KEYS).map(|key| ModelLog { key: [key], calls: Vec::new() }).collect();
    for _ in 0..40 {
        send_requests(&mut net, &mut logs, &mut rng);
        match rng.below(12) {
            // `c` loses both peers, or only `a`, while some usage is on its way.
            fault @ (0 | 1) => {
                let before_ns = rng.below(400) * MS;
                net.run(before_ns);
                net.partition("a", "c");
                if fault == 0 {
                    net.partition("b", "c");
                }
                net.run(STEP_NS - before_ns);
                for _ in 0..3 {
                    send_requests(&mut net, &mut logs, &mut rng);
                    net.run(STEP_NS);
                }
                net.reconnect();
                net.run(2 * STEP_NS);
            }
            2 => {
                let name = rng.one_of(&ALL);
                net.run(STEP_NS);
                net.crash(name);
                start(&mut net, name);
                net.run(3 * STEP_NS);
            }
            _ => net.run(STEP_NS),
        }
        logs.iter_mut().for_each(|log| log.compare(&net, seed));
    }
}

#[test]
fn three_members_agree_with_the_model_of_a_log() {
    (0..4).for_each(run_seed);
}

/// Spends one unit, and later lets `act` spend and return others. Only the first may remain.
#[track_caller]
fn assert_keeps_the_old_unit(act: impl FnOnce(&mut Network)) {
    let mut net = three();
    let end_ns = net.now_ns + PERIOD_NS;
    net.spend("a", 1);
    net.run(5 * STEP_NS);
    act(&mut net);
    net.run(end_ns - SECOND - net.now_ns);
    assert_eq!(used(&net, b"alice"), [1; 3]);
    net.run(2 * SECOND);
    assert_eq!(used(&net, b"alice"), [0; 3]);
}

#[test]
fn a_release_that_travels_faster_than_its_unit_removes_no_older_one() {
    assert_keeps_the_old_unit(|net| {
        net.far.set_round_trip(&["a"], &["b", "c"], 20 * MS);
        let id = reserve(net, "a", b"alice", 1);
        net.run(SECOND);
        net.far.set_round_trip(&["a"], &["b", "c"], 2 * MS);
        release(net, "a", id);
    });
}

#[test]
fn a_refund_that_overtakes_the_unit_of_a_third_member_removes_no_older_one() {
    assert_keeps_the_old_unit(|net| {
        net.spend("b", 1);
        net.partition("b", "c");
        while used(net, b"alice")[0] < 2 {
            net.run(MS);
        }
        net.refund("a", b"alice");
        net.run(220 * MS);
        net.reconnect();
    });
}

#[test]
fn a_partition_keeps_the_time_of_an_old_unit() {
    assert_keeps_the_old_unit(|net| {
        net.partition("a", "c");
        net.partition("b", "c");
        let id = reserve(net, "a", b"alice", 1);
        while used(net, b"alice")[1] < 2 {
            net.run(MS);
        }
        net.far.set_round_trip(&["a"], &["b"], 10 * MS);
        release(net, "a", id);
        net.run(STEP_NS);
        net.reconnect();
    });
}

/// The reset counted the expired units that the log still stored, and the peers removed as many.
#[test]
fn a_reset_returns_no_expired_units() {
    let mut net = three();
    net.spend("a", 3);
    net.run(PERIOD_NS - STEP_NS);
    net.spend("a", 1);
    net.run(2 * STEP_NS);
    net.spend("b", 2);
    assert_eq!(net.reset("a", b"alice"), 1);
    net.run(STEP_NS);
    assert_eq!(used(&net, b"alice"), [2; 3]);
}

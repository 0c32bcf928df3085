//! The ways in which limiters fail at calls whose cost is known afterwards, on one node and on three.

use std::sync::Barrier;
use std::time::Duration;

use limiter::{ReservationId, ReserveOptions, Settlement};
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::algorithm::Algorithm;
use testkit::fleet::{await_all_reachable, await_connected, await_isolated};
use testkit::http::HttpConnection;
use testkit::time::{PATIENCE, Stopwatch};
use testkit::{Config, Fixture, Fleet, Listener, Node, NodeClient, check, pause, wait_until};
use wire::{RequestWriter, ServerFrame, WriteError};

use crate::lifecycle::storage::{STORAGE, await_saved};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Long enough for several sync rounds.
const QUIET: Duration = Duration::from_secs(1);

/// 10,000 tokens in a period in which nothing refills.
fn budget(algorithm: Algorithm) -> String {
    let lines = algorithm.lines(10_000, "365d");
    format!("[[limit]]\nname = \"tokens\"\noverdraft = 0\nunit = \"tokens\"\n{lines}\n")
}

fn slots(lease: &str) -> String {
    format!("[[limit]]\nname = \"slots\"\nconcurrency = 10\nlease = \"{lease}\"\n")
}

fn both() -> String {
    budget(Algorithm::FixedWindow) + &slots("10m")
}

/// One node, and then three.
fn on_one_and_three(limits: &str, test: impl Fn(&[Node])) {
    test(&[Node::start(&Config::new(limits))]);
    test(&Fleet::waiting(&NAMES, limits).start());
}

fn post(http: &mut HttpConnection, route: &str, body: &Value) -> Value {
    http.request("POST", route, &[], body.to_string().as_bytes()).json()
}

/// Reserves with `fields`, and asks again while only the node's share is in the way.
fn reserve_on(http: &mut HttpConnection, fields: &Value) -> Option<Value> {
    let (mut body, mut answer) = (fields.clone(), Value::Null);
    (body["key"], body["max_wait_ms"]) = ("alice".into(), 1_000.into());
    wait_until("a final answer", PATIENCE, || {
        answer = post(http, "/v1/reserve", &body);
        answer["reason"] != "share"
    });
    assert_eq!(answer["allowed"], answer["reservation"].is_object(), "{answer}");
    Some(answer["reservation"].take()).filter(Value::is_object)
}

fn reserve(node: &Node, tokens: u64) -> Option<Value> {
    reserve_on(&mut node.connection(), &json!({"costs": {"tokens": tokens}}))
}

/// Makes 20 calls at the same moment, spread over `nodes`, and returns those that pass.
fn reserve_in_parallel(nodes: &[Node], tokens: u64) -> Vec<Value> {
    let (start, body) = (&Barrier::new(20), &json!({"costs": {"tokens": tokens}}));
    std::thread::scope(|scope| {
        let connections = nodes.iter().cycle().take(20).map(Node::connection);
        let calls = connections.map(|mut http| {
            scope.spawn(move || {
                start.wait();
                reserve_on(&mut http, body)
            })
        });
        let calls: Vec<_> = calls.collect();
        calls.into_iter().filter_map(|call| call.join().expect("an answer")).collect()
    })
}

fn commit(node: &Node, reservation: &Value, tokens: u64) -> Value {
    let body = json!({"id": reservation["id"], "costs": {"tokens": tokens}});
    post(&mut node.connection(), "/v1/commit", &body)["outcome"].take()
}

fn settle(node: &Node, route: &str, reservation: &Value) -> Value {
    post(&mut node.connection(), route, &json!({"id": reservation["id"]}))["outcome"].take()
}

/// What each limit has left.
fn left(node: &Node) -> Vec<u64> {
    let peek = json!({"key": "alice", "op": "peek", "details": true});
    let details = post(&mut node.connection(), "/v1/check", &peek)["details"].take();
    let details = details.as_array().expect("details").iter();
    details.map(|it| it["remaining"].as_u64().expect("a number")).collect()
}

#[track_caller]
fn await_left(nodes: &[Node], units: &[u64]) {
    for node in nodes {
        let what =
            format!("{units:?} left on `{}`, which had {:?}", node.fixture().node(), left(node));
        wait_until(&what, PATIENCE, || left(node) == units);
    }
}

/// Like [`await_left`], and no later message changes it.
#[track_caller]
fn await_staying(nodes: &[Node], units: &[u64]) {
    await_left(nodes, units);
    if nodes.len() > 1 {
        pause(QUIET);
        nodes.iter().for_each(|node| assert_eq!(left(node), units));
    }
}

/// One node is exact. Three may admit one call more, which is within the worst overshoot that
/// `rlnode explain` states for buckets and slots.
#[track_caller]
fn assert_passed(nodes: &[Node], passed: &[Value], exactly: usize) {
    let most = exactly + usize::from(nodes.len() > 1);
    assert!((exactly..=most).contains(&passed.len()), "{} passed", passed.len());
}

#[test]
fn parallel_calls_do_not_all_see_an_unspent_budget() {
    for algorithm in Algorithm::ALL {
        on_one_and_three(&budget(algorithm), |nodes| {
            let passed = reserve_in_parallel(nodes, 1_000);
            assert_passed(nodes, &passed, 10);
            for (reservation, node) in passed.iter().zip(nodes.iter().cycle()) {
                commit(node, reservation, 400);
            }
            let rest = 10_000 - 400 * passed.len();
            await_left(nodes, &[rest as u64]);
            assert_passed(nodes, &reserve_in_parallel(nodes, 1_000), rest / 1_000);
        });
    }
}

#[test]
fn the_first_call_of_a_small_customer_gets_what_the_budget_has() {
    on_one_and_three(&budget(Algorithm::TokenBucket), |nodes| {
        assert_eq!(reserve(&nodes[0], 50_000), None);
        let range = json!({"costs": {"tokens": 50_000}, "min_costs": {"tokens": 100}});
        let reservation = reserve_on(&mut nodes[0].connection(), &range).expect("a part");
        assert_eq!(reservation["granted"], json!({"tokens": 10_000}));
        commit(&nodes[0], &reservation, 700);
        await_left(nodes, &[9_300]);
    });
}

#[test]
fn calls_in_flight_outlast_windows_and_never_go_negative() {
    let window = format!(
        "[[limit]]\nname = \"w\"\noverdraft = 0\n{}\n",
        Algorithm::FixedWindow.lines(1_000, "1s")
    );
    on_one_and_three(&(window + &slots("10m")), |nodes| {
        let passed = reserve_in_parallel(nodes, 0);
        assert_passed(nodes, &passed, 10);
        await_staying(nodes, &[1_000, 0]);
        let ended = &passed[7..];
        for (reservation, node) in ended.iter().flat_map(|it| nodes.iter().map(move |at| (it, at)))
        {
            settle(node, "/v1/release", reservation);
            commit(node, reservation, 0);
        }
        await_staying(nodes, &[1_000, 3]);
    });
}

#[test]
fn the_slots_of_a_killed_gateway_return_with_the_lease_and_its_late_release_frees_nothing() {
    const LEASE: Duration = Duration::from_secs(6);
    on_one_and_three(&slots("6s"), |nodes| {
        let started = Stopwatch::start();
        let dead: Vec<_> = (0..10).map(|_| reserve(&nodes[0], 0).expect("a slot")).collect();
        await_left(nodes, &[0]);
        wait_until("the end of the lease", LEASE + PATIENCE, || {
            let free: Vec<_> = nodes.iter().map(|node| left(node)[0]).collect();
            assert!(free.iter().all(|it| *it == 0) || started.elapsed() >= LEASE, "{free:?}");
            free.iter().all(|it| *it == 10)
        });

        let last = &nodes[nodes.len() - 1];
        let living: Vec<_> = (0..4).map(|_| reserve(last, 0).expect("a slot")).collect();
        for (reservation, node) in dead.iter().zip(nodes.iter().cycle()) {
            assert_eq!(settle(node, "/v1/release", reservation), "expired");
        }
        assert!(living.iter().all(|it| settle(last, "/v1/renew", it) == "ok"));
        await_staying(nodes, &[6]);
    });
}

#[test]
fn a_commit_on_both_sides_of_a_partition_charges_once() {
    let (fleet, relay) = Fleet::behind_relay(&NAMES, "name = \"test\"", &both(), 21);
    let nodes = fleet.start();
    let [first, second, _] = [(); 3].map(|()| reserve(&nodes[0], 1_000).expect("room"));
    await_left(&nodes, &[7_000, 7]);
    relay.isolate(0);
    await_isolated(&nodes, 0);
    assert_eq!(commit(&nodes[0], &first, 400), "ok");
    assert_eq!(commit(&nodes[1], &first, 400), "pending");
    assert_eq!(commit(&nodes[2], &second, 1_500), "pending");
    relay.rejoin(0);
    await_connected(&nodes);
    await_staying(&nodes, &[7_100, 9]);
}

#[test]
fn reservations_outlive_the_node_that_granted_them() {
    let fleet = Fleet::new(&NAMES, &both());
    let mut nodes = fleet.start();
    let [first, second, third, _] = [(); 4].map(|()| reserve(&nodes[2], 1_000).expect("room"));
    await_staying(&nodes, &[6_000, 6]);

    nodes.pop().expect("c").crash();
    assert_eq!(commit(&nodes[0], &first, 100), "pending");
    nodes.push(fleet.spawn("c").await_ready());
    await_left(&nodes, &[6_900, 7]);

    nodes[2].restart();
    commit(&nodes[2], &second, 200);
    await_left(&nodes, &[7_700, 8]);

    nodes.pop().expect("c").end(Signal::TERM);
    nodes.iter().for_each(|node| await_all_reachable(node, 2));
    commit(&nodes[1], &third, 300);
    assert_eq!(commit(&nodes[1], &first, 100), "repeated");
    await_staying(&nodes, &[8_400, 9]);
}

#[test]
fn a_standalone_node_keeps_its_reservations_across_a_restart_a_stop_and_a_crash() {
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{}", both())));
    let mut node = fixture.start();
    let [first, second, third] = [(); 3].map(|()| reserve(&node, 1_000).expect("room"));
    node.restart();
    assert_eq!((commit(&node, &first, 100), left(&node)), ("ok".into(), vec![7_900, 8]));
    node.end(Signal::TERM);

    let node = fixture.start();
    assert_eq!((commit(&node, &second, 200), left(&node)), ("ok".into(), vec![8_700, 9]));
    await_saved(&node);
    node.crash();

    let node = fixture.start();
    assert_eq!([&first, &second].map(|it| commit(&node, it, 0)), ["repeated"; 2]);
    assert_eq!((commit(&node, &third, 300), left(&node)), ("ok".into(), vec![9_400, 10]));
    let metrics = node.metrics();
    assert_eq!(metrics.sum("rlnode_reservation_events_total", &[("event", "adopted")]), 1);
    assert_eq!(metrics.sum("rlnode_settlements_total", &[("outcome", "repeated")]), 2);
    assert_eq!(metrics.sum("rlnode_reservations", &[("state", "ended")]), 3);
}

#[test]
fn an_idle_node_returns_an_expired_estimate_in_time() {
    let limits = budget(Algorithm::FixedWindow) + "on_expiry = \"return\"\n";
    on_one_and_three(&limits, |nodes| {
        reserve(&nodes[0], 1_000).expect("room");
        let short = json!({"costs": {"tokens": 500}, "ttl_ms": 300});
        reserve_on(&mut nodes[0].connection(), &short).expect("room");
        await_staying(nodes, &[9_000]);
    });
}

/// Sends the one record that `write` adds, and returns the id in its answer.
fn exchange(
    client: &mut NodeClient,
    write: impl FnOnce(&mut RequestWriter<'_>) -> Result<(), WriteError>,
) -> Option<ReservationId> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 1);
    write(&mut writer).expect("the record fits");
    writer.finish();
    client.send(&frame).expect("the frame is sent");
    let reply = client.receive().expect("the frame is answered");
    let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(&reply) else { panic!("no reply") };
    reply.answers().next()?.expect("a decision").reservation().map(|it| it.id)
}

/// The old process once kept expiring reservations, and its buckets overwrote the new one's refunds.
///
/// Only expiries and releases cross the switch. A reserve that takes over 3 ms there may undo
/// refunds, as `docs/reference/rare-cases.md` says.
#[test]
fn restarts_between_expiries_lose_no_refund() {
    let limits = budget(Algorithm::FixedWindow) + "on_expiry = \"return\"\n";
    let mut node = Node::start(&Config::new(&limits));
    let mut client = node.client(Listener::Stream);
    let token = check("", "alice").with_unit_cost(b"tokens", 1);
    for _ in 0..6 {
        let mut reserve = |ttl| {
            let options = ReserveOptions::default().with_ttl(ttl);
            exchange(&mut client, |frame| frame.reserve(&token, &options, None)).expect("room")
        };
        let open: Vec<_> = (0..400).map(|_| reserve(None)).collect();
        for ms in 1..=400 {
            reserve(Some(Duration::from_millis(ms)));
        }
        std::thread::scope(|scope| {
            scope.spawn(|| node.restart());
            for id in open {
                exchange(&mut client, |frame| frame.settle(id, &Settlement::Release));
                pause(Duration::from_millis(1));
            }
        });
    }
    await_left(&[node], &[10_000]);
}

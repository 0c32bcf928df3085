//! The recipes of docs/guide/pacing.md, for a partner that rejects the 51st call of a second.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use markers::block;
use testkit::fleet::await_connected;
use testkit::time::Stopwatch;
use testkit::{Config, Fleet, Node, check};

use super::{CLUSTER, LOGINS, VOTERS, ask_leader, await_voters};

const GUIDE: &str = include_str!("../../../../docs/guide/pacing.md");
const WORKERS: usize = 5;
const CALLS_EACH: usize = 30;

/// Lets a worker at each of `sockets` ask for its turns, and returns the most that surely fall into one second.
fn busiest_second(sockets: &[PathBuf]) -> usize {
    let watch = Stopwatch::start();
    let take_turn = |socket: &PathBuf| {
        let sent = watch.elapsed();
        let answer = ask_leader(socket, &check("POST /webhook", "partner.example"), 1).remove(0);
        assert!(answer.allowed, "{answer:?}");
        // The delay is rounded up to milliseconds.
        let delay_ms = answer.delay_ms.unwrap_or(0);
        let earliest = sent + Duration::from_millis(delay_ms.saturating_sub(1));
        earliest..watch.elapsed() + Duration::from_millis(delay_ms)
    };
    let turns: Vec<_> = thread::scope(|scope| {
        let work = |socket| move || Vec::from_iter((0..CALLS_EACH).map(|_| take_turn(socket)));
        let workers: Vec<_> = sockets.iter().map(|socket| scope.spawn(work(socket))).collect();
        workers.into_iter().flat_map(|it| it.join().expect("the worker succeeds")).collect()
    });
    let in_second = |from: Duration| {
        let to = from + Duration::from_secs(1);
        turns.iter().filter(|it| it.start >= from && it.end <= to).count()
    };
    turns.iter().map(|it| in_second(it.start)).max().expect("there are turns")
}

#[test]
fn workers_that_ask_one_node_get_at_most_fifty_turns_a_second() {
    let node = Node::start(&Config::new(block(GUIDE, "toml", "processes")));
    let busiest = busiest_second(&vec![node.stream_path(); WORKERS]);
    assert!(busiest <= 50, "{busiest}");
}

#[test]
fn workers_on_five_hosts_get_at_most_fifty_turns_a_second_from_an_exact_queue() {
    let limits = format!("{VOTERS}{LOGINS}{}", block(GUIDE, "toml", "hosts"));
    let nodes = Fleet::with(&["a", "b", "c", "d", "e"], CLUSTER, &limits).start();
    await_connected(&nodes);
    await_voters(&nodes);
    let busiest = busiest_second(&Vec::from_iter(nodes.iter().map(Node::stream_path)));
    assert!(busiest <= 50, "{busiest}");
}

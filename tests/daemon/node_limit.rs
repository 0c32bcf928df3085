//! The test kit's limit on the nodes that run at once.

use std::thread::scope;
use std::time::Duration;

use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::node_limit::{NodeLimit, room};
use testkit::time::PATIENCE;
use testkit::{Config, Fleet, Node, wait_until};

const HOUR: Duration = Duration::from_hours(1);

#[test]
fn a_cluster_waits_for_room_and_a_later_node_does_not_overtake_it() {
    let limit = NodeLimit::new(4, HOUR);
    scope(|scope| {
        let running = limit.acquire(3);
        let cluster = scope.spawn(|| limit.acquire(4));
        wait_until("the cluster waits", PATIENCE, || limit.waiting() == 1);
        let single = scope.spawn(|| limit.acquire(1));
        wait_until("the node waits too", PATIENCE, || limit.waiting() == 2);
        drop(running);
        let cluster = cluster.join().unwrap();
        assert_eq!((limit.nodes(), limit.waiting()), (4, 1));
        drop(cluster);
        drop(single.join().unwrap());
    });
    assert_eq!(limit.nodes(), 0);
}

#[test]
fn running_tests_add_nodes_without_a_wait_and_delay_only_new_tests() {
    let limit = NodeLimit::new(4, HOUR);
    scope(|scope| {
        let mut first = limit.acquire(2);
        let mut second = limit.acquire(2);
        first.grow_to(5);
        second.grow_to(4);
        second.grow_to(1);
        assert_eq!(limit.nodes(), 9);
        drop(first);
        scope.spawn(|| drop(limit.acquire(1)));
        wait_until("the new test waits", PATIENCE, || limit.waiting() == 1);
    });
    assert_eq!(limit.nodes(), 0);
}

#[test]
fn a_cluster_above_the_limit_runs_alone() {
    let limit = NodeLimit::new(4, HOUR);
    scope(|scope| {
        let running = limit.acquire(1);
        let cluster = scope.spawn(|| limit.acquire(10));
        wait_until("the cluster waits", PATIENCE, || limit.waiting() == 1);
        drop(running);
        let _cluster = cluster.join().unwrap();
        assert_eq!(limit.nodes(), 10);
    });
}

#[test]
fn a_wait_ends_even_if_no_room_appears() {
    let limit = NodeLimit::new(1, Duration::from_millis(1));
    let _permits = [limit.acquire(1), limit.acquire(1)];
    assert_eq!((limit.nodes(), limit.waiting()), (2, 0));
}

#[test]
fn a_test_has_room_for_its_fleet_or_for_the_nodes_that_it_has_run_at_once() {
    let config = Config::with_plenty();
    assert_eq!(room(), 0);
    drop(Node::start(&config));
    let _first = Node::start(&config);
    assert_eq!(room(), 1);
    let _second = Node::start(&config);
    assert_eq!(room(), 2);
    Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    assert_eq!(room(), 3);
}

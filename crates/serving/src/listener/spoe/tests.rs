//! Tests a connection against a scripted member, on virtual time.

use tokio::io::{DuplexStream, duplex};

use super::*;
use crate::node::labels::CheckOutcome;
use crate::node::scripted::Scripted;

/// A connection, and HAProxy's end of it.
fn connect(node: &Node) -> (SpoeConnection<'_, DuplexStream>, DuplexStream) {
    static SLOTS: Semaphore = Semaphore::const_new(DEFERRED_MAX);
    let (near, far) = duplex(1 << 20);
    (SpoeConnection::new(near, node, &SLOTS, ClientOrigin::Local, Vec::new()), far)
}

fn frame(kind: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(7 + payload.len()).unwrap().to_be_bytes();
    [&length[..], &[kind, 0, 0, 0, 1, stream, 1], payload].concat()
}

fn notify(stream: u8, key: u8) -> Vec<u8> {
    frame(3, stream, &[&b"\x05check\x02\x06target\x08\x01/\x03key\x08\x01"[..], &[key]].concat())
}

/// What `connection` has ready after it has read `input`, with escapes for binary bytes.
fn exchange(connection: &mut SpoeConnection<'_, DuplexStream>, input: &[u8]) -> String {
    connection.input.extend_from_slice(input);
    connection.answer_frames();
    let mut output = std::mem::take(&mut connection.output);
    output.extend(connection.farewell.take().into_iter().flatten());
    output.escape_ascii().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_deferred_check_holds_up_no_other() {
    let (node, peer) = Scripted::node(10);
    peer.spend_share(node.clock().now_ns(), b"a");
    let (mut connection, _far) = connect(&node);
    let at_once = exchange(&mut connection, &[notify(1, b'a'), notify(2, b'b')].concat());
    assert!(at_once.matches("verdict").count() == 1 && at_once.contains(";r=9;"), "{at_once}");
    peer.acknowledge();
    connection.progress().await.unwrap();
    let late = exchange(&mut connection, &[]);
    assert!(late.contains("allowed") && late.contains(";r=4;"), "{late}");
}

#[tokio::test(start_paused = true)]
async fn checks_beyond_the_deferred_ones_are_decided_at_once_and_counted() {
    let (node, peer) = Scripted::node(10);
    peer.spend_share(node.clock().now_ns(), b"a");
    let slots = Semaphore::new(DEFERRED_MAX);
    let (mut connection, _far) = connect(&node);
    let (mut other, _other_far) = connect(&node);
    connection.deferral_slots = &slots;
    other.deferral_slots = &slots;
    (1..DEFERRED_MAX).for_each(|_| other.defer(std::future::pending().boxed()));
    let at_once = exchange(&mut connection, &[notify(1, b'a'), notify(2, b'a')].concat());
    assert!(at_once.matches("verdict").count() == 1 && !at_once.contains("allowed"), "{at_once}");
    assert_eq!(node.counters().faults(SPOE, ListenerFault::DeferralLimit), 1);
    // HAProxy's disconnect cancels the deferred check.
    assert!(exchange(&mut connection, &frame(2, 0, b"")).contains("status-code"));
    assert_eq!(node.counters().faults(SPOE, ListenerFault::Gone), 1);
    assert_eq!(node.counters().checks(SPOE, CheckOutcome::Allowed), 0);
    assert_eq!(slots.available_permits(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_starting_node_fails_the_health_check_and_gives_no_verdict() {
    let items = b"\x12supported-versions\x08\x032.0\x0emax-frame-size\x03\xfc\xf0\x06\
        \x0bhealthcheck\x11";
    let (node, peer) = Scripted::node(10);
    let (mut connection, _far) = connect(&node);
    assert!(exchange(&mut connection, &frame(1, 0, items)).contains("pipelining"));
    peer.set_ready(false);
    let empty_ack = frame(103, 1, b"").escape_ascii().to_string();
    assert_eq!(exchange(&mut connection, &notify(1, b'a')), empty_ack);
    assert!(exchange(&mut connection, &frame(1, 0, items)).contains("not ready"));
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_request_shares_the_bound_on_deferred_checks_and_needs_a_started_node() {
    let request = frame(3, 1, b"\x05check\x02\x06target\x08\x01/\x03key\x08\x01a");
    let (node, peer) = Scripted::node(10);
    peer.spend_share(node.clock().now_ns(), b"a");
    let slots = Semaphore::new(1);
    let (mut connection, _far) = connect(&node);
    connection.deferral_slots = &slots;
    assert_eq!(exchange(&mut connection, &request), "");
    assert!(exchange(&mut connection, &request).contains("denied"));
    assert_eq!(node.counters().faults(SPOE, ListenerFault::DeferralLimit), 1);
    peer.set_ready(false);
    assert_eq!(exchange(&mut connection, &request), frame(103, 1, b"").escape_ascii().to_string());
}

#[tokio::test(start_paused = true)]
async fn a_frame_without_a_message_is_no_check() {
    let node = Node::with_burst(1);
    let (mut connection, _far) = connect(&node);
    assert_eq!(
        exchange(&mut connection, &frame(3, 1, b"")),
        frame(103, 1, b"").escape_ascii().to_string()
    );
    assert!(exchange(&mut connection, &notify(2, b'a')).contains("allowed"));
}

#[tokio::test(start_paused = true)]
async fn a_long_delay_is_cut_and_counted() {
    let node = Node::with_burst(1);
    let (mut connection, _far) = connect(&node);
    connection.enqueue(NotifyId { stream: 7, frame: 1 }, u64::MAX);
    connection.release(node.clock().now_ns());
    assert!(connection.output.is_empty());
    connection.release(node.clock().now_ns() + DELAY_MS_MAX * NS_PER_MS);
    assert_eq!(connection.output, frame(103, 7, b""));
    assert_eq!(node.counters().faults(SPOE, ListenerFault::DeferralLimit), 1);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_idle_or_not_read_times_out() {
    let node = Node::with_burst(1);
    let (mut connection, _far) = connect(&node);
    connection.timeouts = ConnectionTimeouts::new(0);
    assert_eq!(connection.progress().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    connection.output = vec![0; 2 << 20];
    let (_stop, shutdown) = crate::host::shutdown::Stop::new();
    assert!(!connection.run(shutdown, true).await);
    assert_eq!(node.counters().faults(SPOE, ListenerFault::Timeout), 1);
}

#[test]
fn the_shipped_engines_outlast_what_a_connection_holds() {
    let file = include_str!("../../../../../contrib/haproxy/forward.conf");
    let settings = |name| {
        let values = file.lines().filter_map(|line| line.trim().strip_prefix(name));
        values.map(|it| it.trim().trim_end_matches('s').parse().unwrap()).collect::<Vec<u64>>()
    };
    let [checks, waits] = settings("max-waiting-frames")[..] else { panic!("not two engines") };
    assert!(checks > DEFERRED_MAX as u64 && waits > QUEUED_MAX as u64);
    let [new_check_s, old_check_s, wait_s] = settings("timeout processing")[..] else {
        panic!("not two engines")
    };
    assert!(new_check_s.min(old_check_s) > config::wait::MAX_WAIT_MAX.as_secs());
    assert!(wait_s > DELAY_MS_MAX / 1_000);
}

#[test]
fn deferred_checks_cannot_take_all_slots_of_the_shipped_backend() {
    let backend = include_str!("../../../../../contrib/haproxy/backend.cfg");
    assert!(backend.contains(&format!("maxconn {}\n", DEFERRED_MAX + 256)));
}

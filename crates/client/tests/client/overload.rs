//! Tests that no flood reaches the policy of a client with the default time-out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{Answer, Client, Options, Silence, Source, blocking};
use limiter::{Op, Wait};
use tokio::task::JoinSet;

use crate::asynchronous::request;
use crate::fake_node::{FakeListener, FakeNode, Kind, allow, deny, keys, ops};

/// The key of the frame that ends a node's script.
const LAST: &str = "0";

fn serve(mut handle: impl FnMut(&mut FakeListener, &[u8]) + Send + 'static) -> FakeNode {
    FakeNode::run(Kind::Stream, move |listener| {
        loop {
            let frame = listener.receive();
            if keys(&frame) == [LAST] {
                return;
            }
            handle(listener, &frame);
        }
    })
}

fn answers_only_peeks(listener: &mut FakeListener, frame: &[u8]) {
    if ops(frame) == [Op::Peek] {
        listener.send(&allow(frame));
    }
}

/// Returns a client that has made its first call.
async fn connect(node: &FakeNode) -> Client {
    let client = Client::new(node.address(), Options::default()).expect("valid options");
    client.peek(&request("1")).await.expect("an answer");
    client
}

async fn finish(client: Client, node: FakeNode) {
    client.peek(&request(LAST)).await.expect("an answer");
    node.finish();
}

fn summary(answer: Result<Answer, client::Error>) -> (bool, Source) {
    answer.map(|it| (it.allowed, it.source)).expect("an answer")
}

const ALLOWED_AS_LOST: (bool, Source) = (true, Source::Fallback(Silence::TimedOut));
const DENIED_AS_LOST: (bool, Source) = (false, Source::Fallback(Silence::TimedOut));

#[tokio::test]
async fn a_burst_waits_for_its_turn() {
    // A race may spare some bursts, so several clients must each hold theirs.
    for _ in 0..5 {
        let node = serve(|listener, frame| listener.send(&deny(frame, Wait::NEVER)));
        let client = connect(&node).await;
        let mut calls = JoinSet::new();
        for client in std::iter::repeat_n(client.clone(), 5_000) {
            calls.spawn(async move { summary(client.check(&request("1")).await) });
        }
        assert!(calls.join_all().await.iter().all(|it| *it == (false, Source::Node)));
        finish(client, node).await;
    }
}

#[tokio::test]
async fn under_load_a_peek_decides_a_lost_check_and_a_lost_debit_is_denied() {
    let node = serve(answers_only_peeks);
    let client = connect(&node).await;
    let mut load = JoinSet::new();
    for client in std::iter::repeat_n(client.clone(), 16) {
        load.spawn(async move { client.check(&request("1")).await.expect("an answer") });
    }
    // Tasks start in order, so these calls begin under load.
    let own = client.clone();
    let calls = tokio::spawn(async move {
        let one = request("1");
        let debits = vec![request("1").with_op(Op::Debit); 257];
        tokio::join!(own.check(&one), own.debit(&one), own.check_batch(&debits))
    });
    let (check, debit, batch) = calls.await.expect("no panic");
    assert_eq!(summary(check), (true, Source::Node));
    assert_eq!(summary(debit), DENIED_AS_LOST);
    assert!(batch.into_iter().all(|it| !summary(it).0), "the unsent rest is denied too");
    load.join_all().await;
    finish(client, node).await;
}

#[tokio::test]
async fn without_load_the_policy_decides_a_lost_call() {
    let node = serve(answers_only_peeks);
    let client = connect(&node).await;
    assert_eq!(summary(client.check(&request("1")).await), ALLOWED_AS_LOST);
    assert_eq!(summary(client.debit(&request("1")).await), ALLOWED_AS_LOST);
    finish(client, node).await;
}

#[test]
fn the_blocking_client_is_never_under_load() {
    let node = serve(answers_only_peeks);
    let mut client = blocking::Client::new(node.address(), Options::default()).expect("a client");
    client.peek(&request("1")).expect("an answer");
    assert_eq!(summary(client.check(&request("1"))), ALLOWED_AS_LOST);
    assert_eq!(summary(client.debit(&request("1"))), ALLOWED_AS_LOST);
    client.peek(&request(LAST)).expect("an answer");
    node.finish();
}

#[tokio::test]
async fn cancelled_calls_find_an_outage_and_probes_end_it() {
    let is_frozen = Arc::new(AtomicBool::new(true));
    let is_deaf = Arc::clone(&is_frozen);
    let mut was_probed = false;
    // After the freeze it answers nothing until it is probed, like a node beyond the time-out.
    let node = serve(move |listener, frame| {
        was_probed |= !is_deaf.load(Ordering::Relaxed) && keys(frame) == ["-"];
        if was_probed {
            listener.send(&deny(frame, Wait::NEVER));
        }
    });
    let client = connect(&node).await;
    let check = request("1");
    let mut calls = 0;
    while tokio::time::timeout(Duration::from_millis(45), client.check(&check)).await.is_err() {
        calls += 1;
        assert!(calls < 300, "the client still waits for the node");
    }
    is_frozen.store(false, Ordering::Relaxed);
    while summary(client.check(&check).await).0 {
        calls += 1;
        assert!(calls < 600, "the outage has not ended");
    }
    finish(client, node).await;
}

#[tokio::test]
async fn a_node_that_is_always_slow_is_left_to_the_policy() {
    let (_never, pause) = std::sync::mpsc::channel::<()>();
    let node = serve(move |listener, frame| {
        let _ = pause.recv_timeout(Duration::from_millis(60));
        listener.send(&deny(frame, Wait::NEVER));
    });
    let client = connect(&node).await;
    let mut calls = 0;
    while !summary(client.check(&request("1")).await).0 {
        calls += 1;
        assert!(calls < 40, "the client still waits for the node");
    }
    finish(client, node).await;
}

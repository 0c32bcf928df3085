//! Tests that only an outage reaches the policy of a client with the default time-out.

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

const DENIED_AS_LOST: (bool, Source) = (false, Source::Fallback(Silence::TimedOut));

#[tokio::test]
async fn a_burst_waits_for_its_turn() {
    let node = serve(|listener, frame| listener.send(&deny(frame, Wait::NEVER)));
    let client = connect(&node).await;
    let mut calls = JoinSet::new();
    for client in std::iter::repeat_n(client.clone(), 5_000) {
        calls.spawn(async move { summary(client.check(&request("1")).await) });
    }
    assert!(calls.join_all().await.iter().all(|it| *it == (false, Source::Node)));
    finish(client, node).await;
}

#[tokio::test]
async fn a_peek_decides_a_lost_check_and_a_lost_debit_is_denied() {
    let node = serve(answers_only_peeks);
    let client = connect(&node).await;
    assert_eq!(summary(client.check(&request("1")).await), (true, Source::Node));
    assert_eq!(summary(client.debit(&request("1")).await), DENIED_AS_LOST);
    let batch = client.check_batch(&vec![request("1").with_op(Op::Debit); 257]).await;
    assert!(batch.into_iter().all(|it| !summary(it).0), "the unsent rest is denied too");
    finish(client, node).await;
}

#[test]
fn the_blocking_client_follows_the_same_rule() {
    let node = serve(answers_only_peeks);
    let mut client = blocking::Client::new(node.address(), Options::default()).expect("a client");
    client.peek(&request("1")).expect("an answer");
    assert_eq!(summary(client.check(&request("1"))), (true, Source::Node));
    assert_eq!(summary(client.debit(&request("1"))), DENIED_AS_LOST);
    client.peek(&request(LAST)).expect("an answer");
    node.finish();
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

//! Tests both clients against a node that announces a wait and then falls silent.

use std::time::{Duration, Instant};

use client::{Answer, Client, Options, Silence, Source, blocking};

use crate::asynchronous::request;
use crate::fake_node::{FakeNode, KINDS, Kind, allow, keys};

/// It is well beyond the 420 ms that a check waits without a notice.
const WAIT: Duration = Duration::from_millis(800);
/// A client's first call waits only 20 ms, in which a busy machine may deliver no notice.
const FIRST: &str = "1";
const DEFERRED: &str = "2";
/// The key of the frame that ends the node's script.
const LAST: &str = "0";

/// Asserts that a check times out, but only after the wait that its node has announced.
fn assert_extends<C: FnMut(&str) -> Answer>(kind: Kind, connect: impl Fn(&FakeNode) -> C) {
    let node = FakeNode::run(kind, |listener| {
        loop {
            let frame = listener.receive();
            match keys(&frame)[0].as_str() {
                LAST => return,
                DEFERRED => listener.send(&notice(&frame)),
                _ => listener.send(&allow(&frame)),
            }
        }
    });
    let mut check = connect(&node);
    check(FIRST);
    #[expect(clippy::disallowed_methods, reason = "the test measures a real wait")]
    let started = Instant::now();
    assert_eq!(check(DEFERRED).source, Source::Fallback(Silence::TimedOut), "{kind:?}");
    assert!(started.elapsed() >= WAIT, "{kind:?}");
    check(LAST);
    node.finish();
}

fn notice(frame: &[u8]) -> Vec<u8> {
    let wait_us = WAIT.as_micros().try_into().expect("a short wait");
    let mut notice = Vec::new();
    wire::write_notice(&mut notice, wire::frame_id(frame), wait_us);
    notice
}

#[test]
fn a_notice_extends_the_time_out_of_the_blocking_client() {
    for kind in KINDS {
        assert_extends(kind, |node| {
            let mut client =
                blocking::Client::new(node.address(), Options::default()).expect("a client");
            move |key: &str| client.check(&request(key)).expect("an answer")
        });
    }
}

#[test]
fn a_notice_extends_the_time_out_of_the_async_client() {
    let runtime = &tokio::runtime::Runtime::new().expect("a runtime");
    for kind in KINDS {
        assert_extends(kind, |node| {
            let _context = runtime.enter();
            let client = Client::new(node.address(), Options::default()).expect("a client");
            move |key: &str| runtime.block_on(client.check(&request(key))).expect("an answer")
        });
    }
}

//! Tests both clients against a node that announces a wait and then falls silent.

use std::sync::mpsc;
use std::time::Duration;

use client::{Answer, Client, Options, Silence, Source, blocking};

use crate::asynchronous::request;
use crate::fake_node::{FakeNode, KINDS, Kind};

const WAIT: Duration = Duration::from_millis(200);
/// A busy machine may delay a notice beyond the default time-out.
const ATTEMPTS_MAX: usize = 20;

/// Asserts that a check times out, but only after the wait that its node has announced.
fn assert_extends(kind: Kind, check: impl Fn(&FakeNode) -> Answer) {
    let is_extended = |_| {
        let (end, ended) = mpsc::channel::<()>();
        let (report, reported) = mpsc::channel();
        let node = FakeNode::run(kind, move |listener| {
            let (id, mut notice) = (wire::frame_id(&listener.receive()), Vec::new());
            wire::write_notice(&mut notice, id, WAIT.as_micros().try_into().expect("a short wait"));
            listener.send(&notice);
            let still_waits = ended.recv_timeout(WAIT / 2) == Err(mpsc::RecvTimeoutError::Timeout);
            report.send(still_waits).expect("the test listens");
            // The connection stays open until the check has ended.
            let _ = ended.recv();
        });
        assert_eq!(check(&node).source, Source::Fallback(Silence::TimedOut));
        drop(end);
        reported.recv() == Ok(true)
    };
    assert!((0..ATTEMPTS_MAX).any(is_extended), "{kind:?}");
}

#[test]
fn a_notice_extends_the_time_out_of_the_blocking_client() {
    for kind in KINDS {
        assert_extends(kind, |node| {
            let client = blocking::Client::new(node.address(), Options::default());
            client.expect("valid options").check(&request("k")).expect("an answer")
        });
    }
}

#[test]
fn a_notice_extends_the_time_out_of_the_async_client() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for kind in KINDS {
        assert_extends(kind, |node| {
            runtime.block_on(async {
                let client = Client::new(node.address(), Options::default());
                client.expect("valid options").check(&request("k")).await.expect("an answer")
            })
        });
    }
}

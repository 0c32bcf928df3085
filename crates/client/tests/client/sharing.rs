//! Tests the frames that the calls of an async client share. Each call must end as it would alone.

use std::pin::{Pin, pin};
use std::sync::mpsc;
use std::task::{Context, Waker};
use std::time::Duration;

use client::{
    Answer, Client, Error, ErrorCode, OnSilence, Options, ReservationId, ReserveOptions, Silence,
    Source, Status,
};
use limiter::{Op, Reservation, Reserved, Settlement, Wait};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use wire::{RequestFrame, ReservationCall};

use crate::asynchronous::{fallback, patient, request};
use crate::fake_node::{
    FakeListener, FakeNode, Kind, TEST_TIMEOUT, allow, decision, keys, ops, reject, reply_to,
};

/// A call travels alone unless so many others are in progress.
const ALONE: usize = 3;
/// The key of the peek that ends a node's script.
const LAST: &str = "last";

/// Returns a client that has made its first call, which waits only 20 ms.
async fn connect(node: &FakeNode) -> Client {
    let options = Options { on_silence: OnSilence::Closed, ..Options::default() };
    let client = Client::new(node.address(), options).expect("valid options");
    client.peek(&request("first")).await.expect("an answer");
    client
}

/// Runs a node that answers the call of [`connect`], and then follows `script`.
fn after_first(kind: Kind, script: impl FnOnce(&mut FakeListener) + Send + 'static) -> FakeNode {
    FakeNode::run(kind, |listener| {
        listener.serve_one();
        script(listener);
    })
}

/// Checks the keys from 0 to `calls`, each in a task, and returns the answers in that order.
async fn burst(client: &Client, calls: usize) -> Vec<Result<Answer, Error>> {
    let spawn = |key: usize| {
        let client = client.clone();
        tokio::spawn(async move { client.check(&request(&key.to_string())).await })
    };
    let tasks: Vec<_> = (0..calls).map(spawn).collect();
    let mut answers = Vec::new();
    for task in tasks {
        answers.push(task.await.expect("no panic"));
    }
    answers
}

/// Asserts that the node has answered each call of a burst, with the answer for its own key.
#[track_caller]
fn assert_answered(answers: &[Result<Answer, Error>]) {
    for (key, answer) in (0..).zip(answers) {
        assert_eq!(
            answer.as_ref().map(|it| (it.source, it.remaining)),
            Ok((Source::Node, Some(key)))
        );
    }
}

impl FakeListener {
    /// Receives the next frame that is no probe. A busy machine can cause probes at any time.
    fn receive_calls(&mut self) -> Vec<u8> {
        loop {
            let frame = self.receive();
            if !is_probe(&frame) {
                return frame;
            }
            self.send(&allow(&frame));
        }
    }

    /// Answers frames with these numbers of checks.
    fn serve_frames(&mut self, sizes: &[usize]) {
        for size in sizes {
            let frame = self.receive_calls();
            assert_eq!(keys(&frame).len(), *size, "of {sizes:?}");
            self.send(&allow(&frame));
        }
    }

    /// Answers peeks until that of [`LAST`].
    fn serve_peeks(&mut self) {
        loop {
            let frame = self.receive_calls();
            assert!(ops(&frame).iter().all(|op| *op == Op::Peek), "a check was sent twice");
            self.send(&allow(&frame));
            if keys(&frame) == [LAST] {
                return;
            }
        }
    }

    /// Answers the calls of a burst that travel alone, and returns the frame of the next ones.
    fn receive_shared(&mut self) -> Vec<u8> {
        self.serve_frames(&[1; ALONE]);
        self.receive_calls()
    }
}

fn is_probe(frame: &[u8]) -> bool {
    RequestFrame::decode(frame).expect("a valid frame").needed_wait().is_none()
}

/// Lets `call` queue its frame. The driver cannot run meanwhile.
fn begin<F: Future>(call: Pin<&mut F>) {
    assert!(call.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

/// Begins the calls that travel alone, so that the next ones share a frame.
fn company(client: &Client) -> Vec<Pin<Box<impl Future>>> {
    let start = |_| {
        let client = client.clone();
        let mut call = Box::pin(async move { client.check(&request("0")).await });
        begin(call.as_mut());
        call
    };
    (0..ALONE).map(start).collect()
}

#[tokio::test]
async fn calls_that_are_ready_together_share_datagrams() {
    for kind in [Kind::Udp, Kind::Seqpacket] {
        let node = after_first(kind, |listener| listener.serve_frames(&[1, 1, 1, 16, 16, 5, 1]));
        let client = connect(&node).await;
        assert_answered(&burst(&client, 40).await);
        assert_answered(&burst(&client, 1).await);
        node.finish();
    }
}

/// Such a runtime runs a woken task next, so the driver would take each frame before the next call.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn calls_also_share_on_a_runtime_with_worker_threads() {
    const CALLS: usize = 40;
    let node = after_first(Kind::Udp, |listener| {
        let mut frames = Vec::new();
        while frames.iter().map(|it: &Vec<u8>| keys(it).len()).sum::<usize>() < CALLS {
            frames.push(listener.receive_calls());
        }
        frames.iter().for_each(|frame| listener.send(&allow(frame)));
        assert!(frames.len() <= CALLS / 4, "{} frames", frames.len());
    });
    let calls = tokio::spawn(async move { (burst(&connect(&node).await, CALLS).await, node) });
    let (answers, node) = calls.await.expect("no panic");
    node.finish();
    assert_answered(&answers);
}

#[tokio::test]
async fn calls_keep_their_frames_on_a_stream_and_under_a_fixed_time_out() {
    let node = after_first(Kind::Stream, |listener| listener.serve_frames(&[1; 20]));
    assert_answered(&burst(&connect(&node).await, 20).await);
    node.finish();

    let node = FakeNode::run(Kind::Udp, |listener| listener.serve_frames(&[1; 20]));
    assert_answered(&burst(&patient(node.address(), OnSilence::Closed), 20).await);
    node.finish();
}

#[tokio::test]
async fn a_deferred_check_delays_one_frame_and_then_no_other_call() {
    /// It is well beyond the 420 ms that a check waits without a notice.
    const DELAY: Duration = Duration::from_millis(600);
    let (release, released) = mpsc::channel::<()>();
    let (_never, pause) = mpsc::channel::<()>();
    let node = after_first(Kind::Udp, move |listener| {
        let defer = |listener: &mut FakeListener, frame: &[u8]| {
            let mut notice = Vec::new();
            wire::write_notice(&mut notice, wire::frame_id(frame), 1_000_000);
            listener.send(&notice);
        };
        let shared = listener.receive_shared();
        assert_eq!(keys(&shared).len(), 5);
        defer(listener, &shared);
        let _ = pause.recv_timeout(DELAY);
        listener.send(&allow(&shared));

        listener.serve_frames(&[1; ALONE]);
        let deferred = listener.receive_calls();
        assert_eq!(keys(&deferred), ["slow"]);
        defer(listener, &deferred);
        listener.serve_frames(&[1; 8]);
        released.recv_timeout(TEST_TIMEOUT).expect("the quick checks end first");
        listener.send(&allow(&deferred));
    });
    let client = connect(&node).await;
    assert_answered(&burst(&client, ALONE + 5).await);

    let _company = company(&client);
    let slow = request("slow");
    let mut slow = pin!(client.check(&slow));
    begin(slow.as_mut());
    assert_answered(&burst(&client, 8).await);
    release.send(()).expect("the node waits");
    assert_eq!(slow.await.expect("an answer").source, Source::Node);
    node.finish();
}

#[tokio::test]
async fn a_cancelled_call_is_not_sent_and_does_not_take_its_frame_along() {
    let (received, is_sent) = oneshot::channel();
    let (cancel, cancelled) = mpsc::channel();
    let node = after_first(Kind::Udp, move |listener| {
        let shared = listener.receive_shared();
        assert_eq!(keys(&shared), ["1", "3"]);
        received.send(()).expect("the test waits");
        cancelled.recv().expect("the test cancels");
        listener.send(&allow(&shared));
    });
    let client = connect(&node).await;
    let _company = company(&client);
    let requests = ["1", "2", "3"].map(request);
    let mut calls = requests.each_ref().map(|it| Box::pin(client.check(it)));
    calls.iter_mut().for_each(|call| begin(call.as_mut()));
    let [sent, unsent, last] = calls;
    drop(unsent);
    is_sent.await.expect("the node gets the frame");
    drop(sent);
    cancel.send(()).expect("the node waits");
    assert_eq!(last.await.expect("an answer").remaining, Some(3));
    node.finish();
}

#[tokio::test]
async fn each_call_gets_its_own_status_or_reservation_and_an_unread_one_is_released() {
    let id = |byte| ReservationId::from_bytes([byte; 16]);
    let (received, is_sent) = oneshot::channel();
    let (cancel, cancelled) = mpsc::channel();
    let (release, released) = oneshot::channel();
    let node = after_first(Kind::Udp, move |listener| {
        let shared = listener.receive_shared();
        received.send(()).expect("the test waits");
        cancelled.recv().expect("the test cancels");
        listener.send(&reply_to(&shared, |reply| {
            reply.status(Status::Forbidden);
            for byte in [1, 2] {
                let granted = std::iter::empty().collect();
                let reservation = Reservation::new(id(byte), Wait::from_ns(1_000_000), granted);
                let allowed = decision(true, None, Wait::ZERO);
                reply.reserved(&Reserved::new(allowed, Some(reservation)), None, None);
            }
        }));
        let frame = listener.receive_calls();
        let record = RequestFrame::decode(&frame).expect("a valid frame").records().next();
        let call = record.expect("a record").decode_reservation_call();
        let Ok(ReservationCall::Settle { id, settlement }) = call else { panic!("no settlement") };
        assert_eq!(settlement, Settlement::Release);
        release.send(id).expect("the test waits");
    });
    let client = connect(&node).await;
    let _company = company(&client);
    let check = request("k");
    let options = ReserveOptions::default();
    let mut refund = pin!(client.refund(&check));
    begin(refund.as_mut());
    let mut reserves = [(); 2].map(|()| Box::pin(client.reserve(&check, &options)));
    reserves.iter_mut().for_each(|call| begin(call.as_mut()));
    let [unread, kept] = reserves;
    is_sent.await.expect("the node gets the frame");
    drop(unread);
    cancel.send(()).expect("the node waits");
    assert_eq!(refund.await, Err(Error::Refused(Status::Forbidden)));
    let guard = kept.await.expect("an answer").1.expect("a guard");
    assert_eq!(guard.id(), Some(id(2)));
    assert_eq!(released.await, Ok(id(1)));
    node.finish();
}

#[tokio::test]
async fn a_shared_frame_is_padded_when_the_node_asks_for_it() {
    let node = after_first(Kind::Udp, |listener| {
        let shared = listener.receive_shared();
        listener.send(&reject(&shared, ErrorCode::ReplyTooLong));
        let mut answered = 0;
        while answered < 10 {
            let frame = listener.receive_calls();
            assert!(RequestFrame::decode(&frame).expect("a valid frame").covers_reply());
            assert!(frame.len() < 1_500, "{}", frame.len());
            answered += keys(&frame).len();
            listener.send(&allow(&frame));
        }
    });
    assert_answered(&burst(&connect(&node).await, ALONE + 10).await);
    node.finish();
}

#[tokio::test]
async fn no_call_takes_an_answer_from_a_short_or_malformed_reply() {
    for is_short in [true, false] {
        let node = after_first(Kind::Seqpacket, move |listener| {
            let shared = listener.receive_shared();
            let allowed = decision(true, None, Wait::ZERO);
            let mut reply = reply_to(&shared, |reply| reply.decision(&allowed, None));
            if !is_short {
                reply[20] = 0xff;
            }
            listener.send(&reply);
            listener.serve_peeks();
        });
        let client = connect(&node).await;
        let shared = burst(&client, ALONE + 2).await.split_off(ALONE);
        assert_eq!(shared.into_iter().map(fallback).collect::<Vec<_>>(), [Silence::Garbled; 2]);
        assert_eq!(client.counts().malformed_replies, u64::from(!is_short));
        client.peek(&request(LAST)).await.expect("an answer");
        node.finish();
    }
}

#[tokio::test]
async fn under_load_peeks_decide_the_checks_of_a_lost_frame() {
    let node = after_first(Kind::Seqpacket, |listener| {
        listener.serve_frames(&[1, 1, 1, 16]);
        assert_eq!(keys(&listener.receive_calls()).len(), 16);
        listener.serve_peeks();
    });
    let client = connect(&node).await;
    // Each lost call times out by itself. Even the last one finds the client loaded, since these stay in progress.
    let _company = [(); 6].map(|()| company(&client));
    client.check(&request("0")).await.expect("an answer");
    assert_answered(&burst(&client, 16).await);
    client.peek(&request(LAST)).await.expect("an answer");
    node.finish();
}

#[tokio::test]
async fn the_policy_decides_every_call_to_a_silent_node() {
    let node = after_first(Kind::Seqpacket, |listener| {
        let frames = std::iter::from_fn(|| listener.try_receive()).filter(|it| !is_probe(it));
        assert_eq!(frames.map(|it| keys(&it).len()).collect::<Vec<_>>(), [1, 1, 1, 16, 1]);
    });
    let client = Client::new(node.address(), Options::default()).expect("valid options");
    client.peek(&request("first")).await.expect("an answer");
    let mut calls = JoinSet::new();
    for client in std::iter::repeat_n(client.clone(), 20) {
        calls.spawn(async move { client.check(&request("k")).await.expect("an answer") });
    }
    for answer in calls.join_all().await {
        assert_eq!((answer.allowed, answer.source), (true, Source::Fallback(Silence::TimedOut)));
    }
    client.close().await;
    node.finish();
}

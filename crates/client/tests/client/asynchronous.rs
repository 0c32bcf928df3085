//! Tests the async client against a node that answers.

use std::time::{Duration, SystemTime};

use crate::fake_node::{
    FakeListener, FakeNode, KINDS, Kind, TEST_TIMEOUT, allow, answer, decision, keys, ops, refuse,
    reject,
};
use client::{
    Address, Answer, Backoff, Client, Error, ErrorCode, FRAMES_IN_FLIGHT_MAX, Freshness, OnSilence,
    Options, Reason, Request, Silence, Source, Status, WriteError,
};
use limiter::{Op, RequestError, Wait};
use tokio::task::JoinSet;

/// Returns a client with a time-out so long that no answer is late.
pub(crate) fn patient(address: Address, on_silence: OnSilence) -> Client {
    let options = Options {
        timeout: TEST_TIMEOUT,
        on_silence,
        reconnect: Backoff::with_seed(Duration::ZERO, Duration::ZERO, 1),
        ..Options::default()
    };
    Client::new(address, options).expect("valid options")
}

pub(crate) fn request(key: &str) -> Request<'_> {
    Request::check(b"GET /", key.as_bytes())
}

pub(crate) fn fallback(answer: Result<Answer, Error>) -> Silence {
    match answer.expect("an answer").source {
        Source::Fallback(silence) => silence,
        Source::Node => panic!("the node answered"),
    }
}

#[tokio::test]
async fn returns_the_nodes_answer_on_every_transport() {
    for kind in KINDS {
        let node = FakeNode::run(kind, FakeListener::serve_one);
        let client = patient(node.address(), OnSilence::Closed);
        let answer = client.check(&request("41")).await.expect("an answer");
        assert_eq!(answer.source, Source::Node, "{kind:?}");
        assert!(answer.allowed, "{kind:?}");
        assert_eq!(answer.limit_name, "per-key/pro", "{kind:?}");
        assert_eq!(answer.limit, Some(100), "{kind:?}");
        assert_eq!(answer.remaining, Some(41), "{kind:?}");
        assert_eq!(answer.reset_after, Some(Duration::from_micros(1_500)), "{kind:?}");
        assert_eq!(
            answer.reset_at,
            Some(SystemTime::UNIX_EPOCH + Duration::from_millis(1_700_000_000_123)),
            "{kind:?}"
        );
        assert_eq!(answer.retry_after, Some(Duration::ZERO), "{kind:?}");
        assert_eq!(answer.delay, Some(Duration::ZERO), "{kind:?}");
        assert_eq!(answer.reason, Some(Reason::Ok), "{kind:?}");
        assert_eq!(answer.freshness, Some(Freshness::Alone), "{kind:?}");
        assert_eq!(answer.stale, Duration::from_millis(7), "{kind:?}");
        assert_eq!(answer.details, [], "{kind:?}");
        assert!(!answer.details_cut, "{kind:?}");
        node.finish();
    }
}

#[tokio::test]
async fn requested_details_are_returned() {
    let node = FakeNode::run(Kind::Seqpacket, |listener| {
        let frame = listener.receive();
        listener.send(&answer(&frame, |_| {
            let mut decision = decision(false, Some(3), Wait::NEVER);
            decision.details = vec![decision.verdict; 2];
            decision
        }));
    });
    let client = patient(node.address(), OnSilence::Open);
    let mut request = request("k");
    request.details = true;
    let answer = client.check(&request).await.expect("an answer");
    assert_eq!((answer.allowed, answer.retry_after), (false, None));
    assert_eq!(answer.details.len(), 2);
    assert_eq!(answer.details[1].limit_name, "per-key/pro");
    assert_eq!(answer.details[1].remaining, Some(3));
    node.finish();
}

#[tokio::test]
async fn each_call_sends_its_own_operation() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        for op in [Op::Check, Op::Peek, Op::Debit, Op::Refund] {
            let frame = listener.receive();
            assert_eq!(ops(&frame), [op]);
            listener.send(&allow(&frame));
        }
    });
    let client = patient(node.address(), OnSilence::Closed);
    let request = request("k").with_op(Op::Debit);
    client.check(&request).await.expect("an answer");
    client.peek(&request).await.expect("an answer");
    client.debit(&request).await.expect("an answer");
    client.refund(&request).await.expect("an answer");
    node.finish();
}

#[tokio::test]
async fn answers_in_any_order_reach_their_callers() {
    const CALLS: u64 = 100;
    for kind in KINDS {
        let node = FakeNode::run(kind, |listener| {
            let frames: Vec<_> = (0..CALLS).map(|_| listener.receive()).collect();
            for frame in frames.iter().rev() {
                listener.send(&allow(frame));
            }
        });
        let client = patient(node.address(), OnSilence::Closed);
        let mut calls = JoinSet::new();
        for number in 0..CALLS {
            let client = client.clone();
            calls.spawn(async move {
                let answer = client.check(&request(&number.to_string())).await;
                assert_eq!(answer.expect("an answer").remaining, Some(number));
            });
        }
        calls.join_all().await;
        node.finish();
    }
}

#[tokio::test]
async fn batch_is_split_into_frames_and_keeps_its_order() {
    for kind in KINDS {
        let node = FakeNode::run(kind, |listener| {
            for checks in [256, 256, 88] {
                let frame = listener.receive();
                assert_eq!(keys(&frame).len(), checks);
                listener.send(&allow(&frame));
            }
        });
        let client = patient(node.address(), OnSilence::Closed);
        let keys: Vec<_> = (0..600).map(|number| number.to_string()).collect();
        let requests: Vec<_> = keys.iter().map(|key| request(key)).collect();
        let answers = client.check_batch(&requests).await;
        let remaining: Vec<_> =
            answers.into_iter().filter_map(|answer| answer.expect("an answer").remaining).collect();
        assert_eq!(remaining, (0..600).collect::<Vec<_>>());
        node.finish();
    }
}

#[tokio::test]
async fn batch_of_long_checks_is_split_where_a_frame_is_full() {
    let node = FakeNode::run(Kind::Udp, |listener| {
        for checks in [31, 31, 2] {
            let frame = listener.receive();
            assert_eq!(keys(&frame).len(), checks);
            listener.send(&allow(&frame));
        }
    });
    let client = patient(node.address(), OnSilence::Closed);
    let (key, endpoint) = ("9".repeat(1_024), [b'e'; 1_024]);
    let requests = vec![Request::check(&endpoint, key.as_bytes()); 64];
    let answers = client.check_batch(&requests).await;
    assert!(answers.iter().all(|answer| answer.as_ref().is_ok_and(|a| a.source == Source::Node)));
    node.finish();
}

#[tokio::test]
async fn faulty_requests_fail_in_their_place_and_are_not_sent() {
    let node = FakeNode::run(Kind::Seqpacket, |listener| {
        let frame = listener.receive();
        assert_eq!(keys(&frame), ["1", "2"]);
        listener.send(&allow(&frame));
    });
    let client = patient(node.address(), OnSilence::Closed);
    let long = "k".repeat(limiter::internals::KEY_BYTES_MAX + 1);
    let requests =
        [request(""), request("1"), request(&long), request("2").with_op(Op::Reset), request("2")];
    let answers = client.check_batch(&requests).await;
    assert_eq!(answers[0], Err(Error::Request(RequestError::KeyEmpty)));
    assert_eq!(answers[1].as_ref().map(|answer| answer.remaining), Ok(Some(1)));
    assert_eq!(answers[2], Err(Error::Request(RequestError::KeyTooLong)));
    assert_eq!(answers[3], Err(Error::Unwritable(WriteError::Op)));
    assert_eq!(answers[4].as_ref().map(|answer| answer.remaining), Ok(Some(2)));
    node.finish();
}

#[tokio::test]
async fn rejection_is_an_error_and_not_a_fallback() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        let frame = listener.receive();
        listener.send(&refuse(&frame, Status::Forbidden));
        let frame = listener.receive();
        listener.send(&reject(&frame, ErrorCode::Version));
    });
    let client = patient(node.address(), OnSilence::Open);
    assert_eq!(client.check(&request("k")).await, Err(Error::Refused(Status::Forbidden)));
    let rejected = Error::Rejected { code: ErrorCode::Version, versions: (1, 1) };
    assert_eq!(client.check(&request("k")).await, Err(rejected));
    assert_eq!(client.counts().fallback_answers, 0);
    node.finish();
}

#[tokio::test]
async fn frame_is_padded_when_the_node_asks_for_it_and_from_then_on() {
    let node = FakeNode::run(Kind::Udp, |listener| {
        let frame = listener.receive();
        assert!(frame.len() < wire::reply_bytes_max(1));
        listener.send(&reject(&frame, ErrorCode::ReplyTooLong));
        for _ in 0..2 {
            let frame = listener.receive();
            assert_eq!(frame.len(), wire::reply_bytes_max(1));
            listener.send(&allow(&frame));
        }
    });
    let client = patient(node.address(), OnSilence::Closed);
    for key in ["1", "2"] {
        assert_eq!(
            client.check(&request(key)).await.expect("an answer").remaining,
            key.parse().ok()
        );
    }
    node.finish();
}

#[tokio::test]
async fn more_calls_than_the_bound_are_refused() {
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let node = FakeNode::run(Kind::Stream, move |_| {
        let _ = held.recv();
    });
    let client = patient(node.address(), OnSilence::Open);
    let mut calls = JoinSet::new();
    let (has_begun, mut begun) = tokio::sync::mpsc::channel::<()>(1);
    for has_begun in std::iter::repeat_n(has_begun, 64 * FRAMES_IN_FLIGHT_MAX) {
        let client = client.clone();
        calls.spawn(async move {
            drop(has_begun);
            client.check(&request("k")).await
        });
    }
    begun.recv().await;
    assert_eq!(client.check(&request("k")).await, Err(Error::Busy));
    calls.shutdown().await;
    let admitted = request("k");
    tokio::select! {
        biased;
        answer = client.check(&admitted) => panic!("the call should be pending: {answer:?}"),
        () = std::future::ready(()) => {}
    }
    drop(hold);
    node.finish();
}

#[tokio::test]
async fn call_that_is_dropped_before_it_was_sent_is_not_sent() {
    let node = FakeNode::run(Kind::Seqpacket, |listener| {
        let frame = listener.receive();
        assert_eq!(keys(&frame), ["2"]);
        listener.send(&allow(&frame));
    });
    let client = patient(node.address(), OnSilence::Closed);
    let dropped = request("1");
    tokio::select! {
        biased;
        answer = client.check(&dropped) => panic!("unexpected answer: {answer:?}"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(client.check(&request("2")).await.expect("an answer").remaining, Some(2));
    node.finish();
}

#[tokio::test]
async fn slow_node_gets_every_frame_whole() {
    const CALLS: usize = 60;
    for kind in [Kind::Stream, Kind::Seqpacket] {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let node = FakeNode::run(kind, move |listener| {
            released.recv().expect("the test says when");
            for _ in 0..CALLS {
                listener.serve_one();
            }
        });
        let client = patient(node.address(), OnSilence::Closed);
        let mut calls = JoinSet::new();
        for _ in 0..CALLS {
            let client = client.clone();
            calls.spawn(async move {
                let endpoint = [b'e'; 1_000];
                let requests = vec![Request::check(&endpoint, b"5"); 60];
                let answers = client.check_batch(&requests).await;
                assert!(answers.iter().flatten().all(|answer| answer.remaining == Some(5)));
                assert_eq!(answers.iter().flatten().count(), 60);
            });
        }
        // Queue far more than the socket's buffer holds before the node starts reading.
        tokio::task::yield_now().await;
        release.send(()).expect("the node waits");
        calls.join_all().await;
        node.finish();
    }
}

#[tokio::test]
async fn closing_the_last_client_closes_the_socket() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        listener.serve_one();
        assert_eq!(listener.try_receive(), None);
    });
    let client = patient(node.address(), OnSilence::Closed);
    let clone = client.clone();
    clone.check(&request("1")).await.expect("an answer");
    clone.close().await;
    client.close().await;
    node.finish();
}

#[tokio::test]
async fn a_reply_that_arrived_while_the_process_stalled_counts() {
    let timeout = Duration::from_millis(200);
    let (has_frame, got_frame) = tokio::sync::oneshot::channel();
    let (is_stalled, stalled) = std::sync::mpsc::channel();
    let node = FakeNode::run(Kind::Udp, move |listener| {
        let frame = listener.receive();
        has_frame.send(()).expect("the test waits");
        stalled.recv().expect("the test stalls");
        listener.send(&allow(&frame));
    });
    let client = Client::new(node.address(), Options { timeout, ..Options::default() });
    let (client, request) = (client.expect("valid options"), request("41"));
    let stall = async {
        got_frame.await.expect("the node gets the frame");
        is_stalled.send(()).expect("the node waits");
        node.finish();
        #[expect(clippy::disallowed_methods, reason = "the test stalls the runtime")]
        std::thread::sleep(2 * timeout);
    };
    let (answer, ()) = tokio::join!(client.check(&request), stall);
    assert_eq!(answer.expect("an answer").source, Source::Node);
}

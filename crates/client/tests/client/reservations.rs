//! Tests the reservations of both clients: guards, retries, late replies and the fallback.

use std::pin::pin;
use std::sync::mpsc;
use std::task::{Context, Waker};
use std::time::Duration;

use client::{
    Address, Addresses, Backoff, Client, Error, ErrorCode, OnSilence, Options, Request,
    ReservationGuard, ReservationId, ReserveOptions, SETTLE_ATTEMPTS_MAX, SettleError,
    SettleOutcome, Settled, Silence, Source, Status, blocking,
};
use limiter::{RequestError, Reservation, Reserved, Settlement, Wait};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use wire::{RequestFrame, ReservationCall};

use crate::fake_node::{
    FakeListener, FakeNode, Folder, KINDS, Kind, TEST_TIMEOUT, allow, decision, local_limit,
    reject, reply_to,
};

const ID: ReservationId = ReservationId::from_bytes([7; 16]);
const TTL: Duration = Duration::from_secs(30);
const OK: Settled = Settled::new(SettleOutcome::Ok, Wait::ZERO);
const COSTS: [(&[u8], u64); 1] = [(b"tokens", 400)];
/// A time-out that a test lets expire. It is long enough for the answers that must arrive.
const SHORT: Duration = Duration::from_millis(500);

fn options(timeout: Duration) -> Options {
    let reconnect = Backoff::with_seed(Duration::ZERO, Duration::ZERO, 1);
    Options { timeout, reconnect, ..Options::default() }
}

fn async_client(node: &FakeNode, timeout: Duration) -> Client {
    Client::new(node.address(), options(timeout)).expect("valid options")
}

fn blocking_client(node: &FakeNode, timeout: Duration) -> blocking::Client {
    blocking::Client::new(node.address(), options(timeout)).expect("valid options")
}

fn estimate() -> Request<'static> {
    Request::check(b"POST /chat", b"alice").with_unit_cost(b"tokens", 1_000)
}

fn range() -> ReserveOptions<'static> {
    ReserveOptions::default()
        .with_ttl(TTL)
        .with_min_costs([(&b"tokens"[..], 100)].into_iter().collect())
}

fn commit_of_the_grant() -> Settlement<'static> {
    Settlement::Commit(std::iter::empty().collect())
}

fn commit() -> Settlement<'static> {
    Settlement::Commit(COSTS.into_iter().collect())
}

async fn guard_of(client: &Client) -> ReservationGuard {
    client.reserve(&estimate(), &range()).await.expect("an answer").1.expect("a guard")
}

fn blocking_guard_of(client: &mut blocking::Client) -> blocking::BlockingReservationGuard<'_> {
    client.reserve(&estimate(), &range()).expect("an answer").1.expect("a guard")
}

fn call_of(frame: &[u8]) -> ReservationCall<'_> {
    let record = RequestFrame::decode(frame).expect("a valid frame").records().next();
    record.expect("a record").decode_reservation_call().expect("a call about a reservation")
}

fn granting(frame: &[u8], granted: &[u64]) -> Vec<u8> {
    let granted = granted.iter().copied().collect();
    let reservation = Some(Reservation::new(ID, Wait::from_ns(30_000_000_000), granted));
    let reserved = Reserved::new(decision(true, Some(0), Wait::ZERO), reservation);
    reply_to(frame, |reply| reply.reserved(&reserved, None, None))
}

impl FakeListener {
    /// Receives the reserve of [`estimate`], and returns a reply that grants 700 tokens.
    fn receive_reserve(&mut self) -> Vec<u8> {
        let frame = self.receive();
        let ReservationCall::Reserve { request, options, .. } = call_of(&frame) else {
            panic!("not a reserve")
        };
        assert_eq!((request.costs, options), (estimate().costs, range()));
        granting(&frame, &[700])
    }

    fn grant(&mut self) {
        let reply = self.receive_reserve();
        self.send(&reply);
    }

    /// Receives the settlement `want`, and returns its frame.
    fn receive_settlement(&mut self, want: &Settlement<'_>) -> Vec<u8> {
        let frame = self.receive();
        let ReservationCall::Settle { id, settlement } = call_of(&frame) else {
            panic!("not a settlement")
        };
        assert_eq!((id, &settlement), (ID, want));
        drop(settlement);
        frame
    }

    fn settle(&mut self, want: &Settlement<'_>) {
        let frame = self.receive_settlement(want);
        self.send(&reply_to(&frame, |reply| reply.settled(OK)));
    }

    /// Asserts that the client closes the connection without another frame.
    fn await_close(&mut self) {
        assert_eq!(self.try_receive(), None);
    }
}

/// Expects a renewed and committed reservation, a released one, and a detached one that is renewed
/// and committed by its id. The last check shows that no guard has sent anything else.
fn every_call(listener: &mut FakeListener) {
    listener.grant();
    listener.settle(&Settlement::Renew(Some(TTL)));
    listener.settle(&commit());
    listener.grant();
    listener.settle(&Settlement::Release);
    listener.grant();
    listener.settle(&Settlement::Renew(None));
    listener.settle(&commit());
    listener.serve_one();
}

#[tokio::test]
async fn each_async_call_sends_its_operation_once_on_every_transport() {
    for kind in KINDS {
        let node = FakeNode::run(kind, every_call);
        let client = async_client(&node, TEST_TIMEOUT);
        let guard = guard_of(&client).await;
        assert_eq!((guard.id(), guard.ttl(), guard.granted()), (Some(ID), Some(TTL), &[700][..]));
        assert_eq!(guard.renew(Some(TTL)).await, Ok(OK));
        assert_eq!(tokio::spawn(guard.commit(&COSTS)).await.unwrap(), Ok(OK));
        assert_eq!(guard_of(&client).await.release().await, Ok(OK));
        assert_eq!(guard_of(&client).await.detach(), Some(ID));
        assert_eq!(client.renew(ID, None).await, Ok(OK));
        assert_eq!(client.commit(ID, &COSTS).await, Ok(OK));
        assert_eq!(client.check(&estimate()).await.unwrap().source, Source::Node);
        node.finish();
    }
}

#[test]
fn each_blocking_call_sends_its_operation_once_on_every_transport() {
    for kind in KINDS {
        let node = FakeNode::run(kind, every_call);
        let mut client = blocking_client(&node, TEST_TIMEOUT);
        let mut guard = blocking_guard_of(&mut client);
        assert_eq!((guard.id(), guard.ttl(), guard.granted()), (Some(ID), Some(TTL), &[700][..]));
        assert_eq!(guard.renew(Some(TTL)), Ok(OK));
        assert_eq!(guard.commit(&COSTS), Ok(OK));
        assert_eq!(blocking_guard_of(&mut client).release(), Ok(OK));
        assert_eq!(blocking_guard_of(&mut client).detach(), Some(ID));
        assert_eq!(client.renew(ID, None), Ok(OK));
        assert_eq!(client.commit(ID, &COSTS), Ok(OK));
        assert_eq!(client.check(&estimate()).unwrap().source, Source::Node);
        node.finish();
    }
}

/// A node that grants one reservation, and then expects `settlement` or else nothing.
fn node_that_expects(settlement: Option<Settlement<'static>>) -> FakeNode {
    FakeNode::run(Kind::Stream, move |listener| {
        listener.grant();
        if let Some(settlement) = &settlement {
            listener.settle(settlement);
        }
        listener.await_close();
    })
}

#[tokio::test]
async fn close_waits_for_what_a_dropped_guard_or_future_sends() {
    type Ending = fn(ReservationGuard);
    let endings: [(Ending, _); 5] = [
        (drop, Some(Settlement::Release)),
        (|guard| drop(guard.release()), Some(Settlement::Release)),
        (|guard| drop(guard.commit(&COSTS)), Some(commit())),
        (|mut guard| guard.commit_on_drop(&COSTS).unwrap(), Some(commit())),
        (|guard| drop(guard.commit(&[COSTS[0]; 2])), Some(commit_of_the_grant())),
    ];
    for (end, settlement) in endings {
        let node = node_that_expects(settlement);
        let client = async_client(&node, TEST_TIMEOUT);
        end(guard_of(&client).await);
        client.close().await;
        node.finish();
    }
}

#[test]
fn a_dropped_blocking_guard_releases_or_commits() {
    type Ending = fn(blocking::BlockingReservationGuard<'_>);
    let endings: [(Ending, _); 3] = [
        (|guard| drop(guard), Some(Settlement::Release)),
        (|mut guard| guard.commit_on_drop(&COSTS).unwrap(), Some(commit())),
        (
            |guard| assert_eq!(guard.commit(&[COSTS[0]; 5]), Err(SettleError::TooManyCosts)),
            Some(commit_of_the_grant()),
        ),
    ];
    for (end, settlement) in endings {
        let node = node_that_expects(settlement);
        end(blocking_guard_of(&mut blocking_client(&node, TEST_TIMEOUT)));
        node.finish();
    }
}

#[test]
fn a_guard_that_outlives_its_client_releases_from_outside_the_runtime() {
    let (node, runtime) = (node_that_expects(Some(Settlement::Release)), Runtime::new().unwrap());
    let guard = runtime.block_on(async { guard_of(&async_client(&node, TEST_TIMEOUT)).await });
    drop(guard);
    node.finish();
}

#[test]
fn a_guard_that_outlives_its_runtime_is_counted_as_lost() {
    let (node, runtime) = (node_that_expects(None), Runtime::new().unwrap());
    let client = runtime.block_on(async { async_client(&node, TEST_TIMEOUT) });
    let guard = runtime.block_on(guard_of(&client));
    drop(runtime);
    drop(guard);
    assert_eq!(client.lost_settlements(), 1);
    node.finish();
}

#[tokio::test]
async fn a_commit_that_is_cancelled_in_flight_is_sent_again() {
    let (received, is_received) = oneshot::channel();
    let node = FakeNode::run(Kind::Stream, |listener| {
        listener.grant();
        listener.receive_settlement(&commit());
        received.send(()).unwrap();
        listener.settle(&commit());
    });
    let client = async_client(&node, TEST_TIMEOUT);
    tokio::select! {
        result = guard_of(&client).await.commit(&COSTS) => panic!("{result:?}"),
        _ = is_received => client.close().await,
    }
    node.finish();
}

/// Fails three attempts in different ways, and answers the last one.
fn unreliable(listener: &mut FakeListener) {
    listener.receive_settlement(&commit());
    let frame = listener.receive_settlement(&commit());
    listener.send(&reject(&frame, ErrorCode::Busy));
    let frame = listener.receive_settlement(&commit());
    listener.send(&reply_to(&frame, |reply| reply.status(Status::Starting)));
    listener.settle(&commit());
}

#[tokio::test]
async fn a_settlement_is_sent_again_until_it_is_answered() {
    let nodes = [(); 2].map(|()| FakeNode::run(Kind::Udp, unreliable));
    assert_eq!(async_client(&nodes[0], SHORT).commit(ID, &COSTS).await, Ok(OK));
    assert_eq!(blocking_client(&nodes[1], SHORT).commit(ID, &COSTS), Ok(OK));
    nodes.into_iter().for_each(FakeNode::finish);
}

#[test]
fn the_attempts_of_a_settlement_are_bounded_and_a_lost_one_is_counted() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        listener.grant();
        for _ in 0..2 * SETTLE_ATTEMPTS_MAX {
            let frame = listener.receive_settlement(&Settlement::Release);
            listener.send(&reject(&frame, ErrorCode::Busy));
        }
        listener.await_close();
    });
    let mut client = blocking_client(&node, TEST_TIMEOUT);
    let mut guard = blocking_guard_of(&mut client);
    assert_eq!(guard.client().release(ID), Err(SettleError::Unanswered(Silence::Overloaded)));
    drop(guard);
    assert_eq!(client.lost_settlements(), 1);
    drop(client);
    node.finish();
}

#[tokio::test]
async fn a_settlement_moves_to_the_next_node_after_a_time_out() {
    for is_async in [true, false] {
        let stalled = FakeNode::run(Kind::Udp, |listener| {
            listener.serve_one();
            listener.receive_settlement(&commit());
        });
        let next = FakeNode::run(Kind::Stream, |listener| {
            listener.serve_one();
            listener.settle(&commit());
        });
        let list: Addresses = format!("{},{}", stalled.address(), next.address()).parse().unwrap();
        let options = Options { timeout: SHORT, ..Options::default() };
        let result = if is_async {
            Client::with_failover(list, options).unwrap().commit(ID, &COSTS).await
        } else {
            blocking::Client::with_failover(list, options).unwrap().commit(ID, &COSTS)
        };
        assert_eq!(result, Ok(OK));
        [stalled, next].into_iter().for_each(FakeNode::finish);
    }
}

#[tokio::test]
async fn a_node_without_reservations_causes_errors_and_no_retry() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        for _ in 0..2 {
            let frame = listener.receive();
            listener.send(&reply_to(&frame, |reply| reply.status(Status::UnsupportedOp)));
        }
        listener.await_close();
    });
    let (client, refused) = (async_client(&node, TEST_TIMEOUT), Status::UnsupportedOp);
    assert_eq!(client.reserve(&estimate(), &range()).await.unwrap_err(), Error::Refused(refused));
    assert_eq!(client.release(ID).await, Err(SettleError::Client(Error::Refused(refused))));
    let invalid = client.reserve(&Request::check(b"", b""), &range()).await;
    assert_eq!(invalid.unwrap_err(), Error::Request(RequestError::KeyEmpty));
    client.close().await;
    node.finish();
}

/// Answers a reserve only after the next check has arrived, and then expects its release.
fn too_slow(listener: &mut FakeListener) {
    let late = listener.receive_reserve();
    let check = listener.receive();
    listener.send(&late);
    listener.send(&allow(&check));
    listener.settle(&Settlement::Release);
}

#[tokio::test]
async fn a_reserve_is_sent_once_and_its_late_grant_is_released() {
    for kind in KINDS {
        let nodes = [(); 2].map(|()| FakeNode::run(kind, too_slow));
        let client = async_client(&nodes[0], SHORT);
        assert_eq!(guard_of(&client).await.id(), None);
        client.check(&estimate()).await.unwrap();
        client.close().await;
        let mut client = blocking_client(&nodes[1], SHORT);
        assert_eq!(blocking_guard_of(&mut client).id(), None);
        client.check(&estimate()).unwrap();
        nodes.into_iter().for_each(FakeNode::finish);
    }
}

#[tokio::test]
async fn a_reserve_that_is_dropped_before_or_after_its_reply_is_released() {
    for is_reply_first in [false, true] {
        let ((received, is_received), (go, may_go)) = (oneshot::channel(), mpsc::channel());
        let node = FakeNode::run(Kind::Stream, move |listener| {
            let grant = listener.receive_reserve();
            received.send(()).unwrap();
            may_go.recv().unwrap();
            listener.send(&grant);
            for _ in 0..2 {
                let frame = listener.receive();
                let is_check = RequestFrame::decode(&frame).unwrap().checks().all(|it| it.is_ok());
                assert!(is_check || matches!(call_of(&frame), ReservationCall::Settle { .. }));
                let settled = || reply_to(&frame, |reply| reply.settled(OK));
                listener.send(&if is_check { allow(&frame) } else { settled() });
            }
        });
        let client = async_client(&node, TEST_TIMEOUT);
        // The stream keeps the order, so the client has read the grant once the check is answered.
        let read_grant = async || {
            go.send(()).unwrap();
            client.check(&estimate()).await.unwrap();
        };
        {
            let mut reserve = pin!(guard_of(&client));
            assert!(reserve.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            is_received.await.unwrap();
            if is_reply_first {
                read_grant().await;
            }
        }
        if !is_reply_first {
            read_grant().await;
        }
        client.close().await;
        node.finish();
    }
}

#[tokio::test]
async fn a_duplicate_of_a_grant_releases_nothing() {
    let duplicating = |listener: &mut FakeListener| {
        let grant = listener.receive_reserve();
        listener.send(&grant);
        listener.send(&grant);
        listener.serve_one();
        listener.await_close();
    };
    let nodes = [(); 2].map(|()| FakeNode::run(Kind::Seqpacket, duplicating));
    let client = async_client(&nodes[0], TEST_TIMEOUT);
    guard_of(&client).await.detach();
    client.check(&estimate()).await.unwrap();
    client.close().await;
    let mut client = blocking_client(&nodes[1], TEST_TIMEOUT);
    blocking_guard_of(&mut client).detach();
    client.check(&estimate()).unwrap();
    drop(client);
    nodes.into_iter().for_each(FakeNode::finish);
}

#[test]
fn a_denial_has_no_guard_and_an_answer_that_does_not_match_is_garbled() {
    let node = FakeNode::run(Kind::Udp, |listener| {
        for allowed in [false, true] {
            let (frame, decision) = (listener.receive(), decision(allowed, Some(0), Wait::ZERO));
            listener.send(&reply_to(&frame, |reply| reply.decision(&decision, None)));
        }
        for _ in 0..2 {
            let frame = listener.receive();
            listener.send(&granting(&frame, &[1, 2]));
        }
    });
    let mut client = blocking_client(&node, TEST_TIMEOUT);
    let garbled = Source::Fallback(Silence::Garbled);
    for want in [(Source::Node, None), (garbled, Some(None)), (garbled, Some(None))] {
        let (answer, guard) = client.reserve(&estimate(), &range()).unwrap();
        assert_eq!((answer.source, guard.map(|guard| guard.id())), want);
    }
    assert_eq!(client.check(&estimate()).unwrap().source, garbled);
    node.finish();
}

#[tokio::test]
async fn without_a_node_the_fallback_decides_and_its_guard_sends_nothing() {
    let folder = Folder::new();
    for (on_silence, want) in [
        (OnSilence::Open, [true, true]),
        (OnSilence::Closed, [false, false]),
        (OnSilence::Local(local_limit(1)), [true, false]),
    ] {
        let options = Options { on_silence, ..options(TEST_TIMEOUT) };
        let client = Client::new(Address::Stream(folder.0.join("missing")), options).unwrap();
        for allowed in want {
            let (answer, guard) = client.reserve(&estimate(), &range()).await.unwrap();
            assert_eq!((answer.allowed, guard.is_some()), (allowed, allowed));
            let Some(guard) = guard else { continue };
            assert_eq!((guard.id(), guard.ttl(), guard.granted()), (None, None, &[1_000][..]));
            assert_eq!(guard.renew(None).await.unwrap().outcome, SettleOutcome::Unknown);
            assert_eq!(guard.commit(&COSTS).await.unwrap().outcome, SettleOutcome::Unknown);
        }
        assert_eq!(client.counts().failed_connections, 2, "only the reserves were sent");
    }
}

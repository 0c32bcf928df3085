//! Tests local pacers on tokio's paused clock, and pacers of a limit against a fake node.

use std::sync::mpsc;
use std::time::Duration;

use crate::asynchronous::patient;
use crate::fake_node::{
    FakeListener, FakeNode, Folder, Kind, TEST_TIMEOUT, answer, decision, keys, refuse,
};
use client::{
    AcquireError, Address, Client, Error, OnSilence, Options, Pacer, PacerError, Rate, Status,
    blocking,
};
use limiter::{Decision, RequestError, Wait};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

const MS: Duration = Duration::from_millis(1);
const FIFTY: Rate = Rate { count: 50, period_ns: 1_000_000_000 };
const FIVE: Rate = Rate { count: 5, period_ns: 1_000_000_000 };

fn pacer(queue_max: usize) -> Pacer {
    Pacer::new(FIFTY, queue_max).expect("a valid rate")
}

/// Returns a pacer for the key `partner` that falls back to five turns per second.
fn of_limit(address: Address) -> Pacer {
    of_limit_of(&patient(address, OnSilence::Open))
}

fn of_limit_of(client: &Client) -> Pacer {
    Pacer::of_limit(client.clone(), b"POST /hook", b"partner", FIVE, 100).expect("a valid rate")
}

/// Returns the clock of tokio's timers, which most tests here pause.
#[expect(clippy::disallowed_methods, reason = "the tests measure the clock of the timers")]
fn now() -> Instant {
    Instant::now()
}

/// Queues `callers` in order. Returns each caller's index and time, in the order of their turns.
async fn turns(pacer: &Pacer, callers: usize) -> Vec<(usize, Duration)> {
    let began = now();
    let mut tasks = JoinSet::new();
    for caller in 0..callers {
        let pacer = pacer.clone();
        tasks.spawn(async move {
            pacer.acquire().await.expect("a turn");
            (caller, began.elapsed())
        });
    }
    let mut turns = Vec::new();
    while let Some(turn) = tasks.join_next().await {
        turns.push(turn.expect("a caller that ends"));
    }
    turns
}

/// Returns the expected result of `turns` for the interval `apart`.
fn spaced(callers: usize, apart: Duration) -> Vec<(usize, Duration)> {
    let times = (0_u32..).map(|behind| apart * behind);
    (0..callers).zip(times).collect()
}

/// Returns a queueing limit's decision that grants a turn after `delay`.
fn turn(delay: Duration) -> Decision<'static> {
    let mut decision = decision(true, Some(0), Wait::ZERO);
    decision.verdict.delay = Wait::from_ns(delay.as_nanos().try_into().expect("a short delay"));
    decision
}

#[tokio::test(start_paused = true)]
async fn burst_leaves_evenly_spaced_in_the_order_in_which_it_came() {
    assert_eq!(turns(&pacer(99), 100).await, spaced(100, MS * 20));
}

#[tokio::test(start_paused = true)]
async fn timers_of_a_millisecond_cost_no_rate() {
    let pacer = Pacer::new(Rate { count: 3, period_ns: 1_000_000_000 }, 1).expect("a valid rate");
    let began = now();
    for _ in 0..3_001 {
        pacer.acquire().await.expect("a turn");
    }
    // The runtime's timers fire at the next whole millisecond.
    assert_eq!(began.elapsed().as_millis(), 1_000_000);
}

#[tokio::test(start_paused = true)]
async fn full_queue_reports_when_to_retry() {
    let pacer = pacer(2);
    let mut tasks = JoinSet::new();
    for _ in 0..3 {
        let pacer = pacer.clone();
        tasks.spawn(async move { pacer.acquire().await });
    }
    tokio::time::sleep(MS * 5).await;
    assert_eq!(pacer.acquire().await, Err(AcquireError::Full { retry_after: MS * 15 }));
    tokio::time::sleep(MS * 16).await;
    assert_eq!(pacer.acquire().await, Ok(()));
    assert!(tasks.join_all().await.into_iter().all(|turn| turn.is_ok()));
}

#[tokio::test(start_paused = true)]
async fn cancelled_caller_leaves_its_turn_to_the_next() {
    let pacer = pacer(10);
    assert_eq!(pacer.acquire().await, Ok(()));
    let began = now();
    // The first caller gives up at the head of the queue, and the second behind it.
    let (first, second, third, fourth) = tokio::join!(
        timeout(MS * 19, pacer.acquire()),
        timeout(MS * 3, pacer.acquire()),
        async { pacer.acquire().await.map(|()| began.elapsed()) },
        async { pacer.acquire().await.map(|()| began.elapsed()) },
    );
    assert!(first.is_err() && second.is_err());
    assert_eq!((third, fourth), (Ok(MS * 20), Ok(MS * 40)));
}

#[tokio::test(start_paused = true)]
async fn cancellation_neither_loses_nor_duplicates_a_turn() {
    let pacer = pacer(400);
    let began = now();
    let mut tasks = JoinSet::new();
    for caller in 0..400_u32 {
        let pacer = pacer.clone();
        // Scatter the time-outs between 0 and 4 s. The last caller does not give up.
        let wait_max = if caller == 399 { TEST_TIMEOUT } else { MS * (caller * 7_919 % 4_001) };
        tasks.spawn(async move {
            timeout(wait_max, pacer.acquire()).await.ok().map(|turn| (turn, began.elapsed()))
        });
    }
    let mut turns: Vec<_> = tasks.join_all().await.into_iter().flatten().collect();
    turns.sort_by_key(|(_, at)| *at);
    let expected: Vec<_> = spaced(turns.len(), MS * 20).into_iter().map(|(_, at)| at).collect();
    assert_eq!(turns.iter().map(|(_, at)| *at).collect::<Vec<_>>(), expected);
    assert!(turns.iter().all(|(turn, _)| turn.is_ok()));
    assert!((100..300).contains(&turns.len()), "some had a turn and some went away: {turns:?}");
}

#[tokio::test(start_paused = true)]
async fn cancelled_caller_frees_its_place_in_the_queue() {
    let pacer = pacer(1);
    assert_eq!(pacer.acquire().await, Ok(()));
    for _ in 0..100 {
        assert!(timeout(Duration::ZERO, pacer.acquire()).await.is_err());
    }
    assert_eq!(pacer.acquire().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn try_acquire_takes_only_a_turn_that_is_due() {
    let pacer = pacer(1);
    assert_eq!(pacer.try_acquire().await, Ok(()));
    let not_yet = |retry_after| Err(AcquireError::NotYet { retry_after });
    assert_eq!(pacer.try_acquire().await, not_yet(MS * 20));
    tokio::time::sleep(MS * 19).await;
    assert_eq!(pacer.try_acquire().await, not_yet(MS));
    tokio::time::sleep(MS).await;
    assert_eq!(pacer.try_acquire().await, Ok(()));
}

#[test]
fn zero_rate_or_queue_is_rejected() {
    let rate = Rate { count: 0, period_ns: 1 };
    assert_eq!(Pacer::new(rate, 1).err(), Some(PacerError::Rate(rate)));
    let rate = Rate { count: 1, period_ns: 0 };
    assert_eq!(Pacer::new(rate, 1).err(), Some(PacerError::Rate(rate)));
    assert_eq!(Pacer::new(FIFTY, 0).err(), Some(PacerError::Queue));
}

#[tokio::test]
async fn invalid_key_is_rejected() {
    let client = patient("127.0.0.1:9".parse().expect("an address"), OnSilence::Open);
    let refused = Pacer::of_limit(client, b"", b"", FIFTY, 1).err();
    assert_eq!(refused, Some(PacerError::Request(RequestError::KeyEmpty)));
}

/// The pacer ignores the client's open fallback, which would allow everything.
#[tokio::test(start_paused = true)]
async fn local_rate_applies_without_a_node() {
    let folder = Folder::new();
    let pacer = of_limit(Address::Stream(folder.0.join("none.sock")));
    assert_eq!(turns(&pacer, 10).await, spaced(10, MS * 200));
}

#[tokio::test]
async fn node_schedules_each_turn() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        for delay in [Duration::ZERO, MS * 30, MS * 30] {
            let frame = listener.receive();
            assert_eq!(keys(&frame), ["partner"], "one turn at a time");
            listener.send(&answer(&frame, |_| turn(delay)));
        }
        assert_eq!(listener.try_receive(), None);
    });
    let client = patient(node.address(), OnSilence::Open);
    let pacer = of_limit_of(&client);
    let turns = turns(&pacer, 3).await;
    let callers: Vec<_> = turns.iter().map(|(caller, _)| *caller).collect();
    assert_eq!(callers, [0, 1, 2]);
    assert!(turns[1].1 >= MS * 30 && turns[2].1 >= turns[1].1 + MS * 30, "{turns:?}");
    drop(pacer);
    client.close().await;
    node.finish();
}

#[tokio::test]
async fn denied_check_is_retried_after_its_wait() {
    let node = FakeNode::run(Kind::Seqpacket, |listener| {
        for retry_after in [MS * 10, MS * 20] {
            let frame = listener.receive();
            let wait = Wait::from_ns(retry_after.as_nanos().try_into().expect("a short wait"));
            listener.send(&answer(&frame, |_| decision(false, Some(0), wait)));
        }
        listener.serve_one();
    });
    let began = now();
    assert_eq!(of_limit(node.address()).acquire().await, Ok(()));
    assert!(began.elapsed() >= MS * 30);
    node.finish();
}

#[tokio::test]
async fn denial_that_lasts_too_long_is_an_error() {
    let node = FakeNode::run(Kind::Udp, |listener| {
        for wait in [Wait::from_ns(10_000_000_001), Wait::NEVER, Wait::from_ns(1_000_000)] {
            let frame = listener.receive();
            listener.send(&answer(&frame, |_| decision(false, Some(0), wait)));
        }
    });
    let denied =
        |retry_after| Err(AcquireError::Denied { limit_name: "per-key/pro".into(), retry_after });
    let pacer = of_limit(node.address());
    assert_eq!(pacer.acquire().await, denied(Some(Duration::from_nanos(10_000_000_001))));
    assert_eq!(pacer.acquire().await, denied(None));
    let hasty = pacer.with_denied_max(Duration::ZERO);
    assert_eq!(hasty.acquire().await, denied(Some(MS)));
    node.finish();
}

#[tokio::test]
async fn check_outlives_a_cancelled_caller() {
    let (received, sent) = tokio::sync::oneshot::channel();
    let (go, gone) = mpsc::channel();
    let node = FakeNode::run(Kind::Stream, move |listener| {
        let frame = listener.receive();
        received.send(()).expect("the test waits");
        gone.recv().expect("the test goes on");
        listener.send(&answer(&frame, |_| turn(MS * 1_000)));
        assert_eq!(listener.try_receive(), None, "no check was sent twice");
    });
    let client = patient(node.address(), OnSilence::Open);
    let pacer = of_limit_of(&client);
    tokio::select! {
        turn = pacer.acquire() => panic!("unexpected answer: {turn:?}"),
        sent = sent => sent.expect("the node received it"),
    }
    go.send(()).expect("the node waits");
    assert_eq!(pacer.acquire().await, Ok(()));
    drop(pacer);
    client.close().await;
    node.finish();
}

/// The wait of a denial also elapses while the queue is empty.
#[tokio::test]
async fn denial_of_a_cancelled_caller_counts_from_its_check() {
    let (received, sent) = tokio::sync::oneshot::channel();
    let node = FakeNode::run(Kind::Stream, move |listener| {
        let frame = listener.receive();
        received.send(()).expect("the test waits");
        listener.send(&answer(&frame, |_| decision(false, Some(0), Wait::from_ns(300_000_000))));
        listener.serve_one();
    });
    let pacer = of_limit(node.address()).with_denied_max(MS * 200);
    tokio::select! {
        turn = pacer.acquire() => panic!("unexpected answer: {turn:?}"),
        sent = sent => sent.expect("the node received it"),
    }
    tokio::time::sleep(MS * 400).await;
    assert_eq!(pacer.acquire().await, Ok(()));
    node.finish();
}

#[tokio::test]
async fn try_acquire_checks_the_limit_and_leaves_a_later_turn_to_the_next_caller() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        for delay in [Duration::ZERO, MS * 1_000] {
            let frame = listener.receive();
            listener.send(&answer(&frame, |_| turn(delay)));
        }
        assert_eq!(listener.try_receive(), None, "the turn that was left was enough");
    });
    let client = patient(node.address(), OnSilence::Open);
    let pacer = of_limit_of(&client);
    assert_eq!(pacer.try_acquire().await, Ok(()));
    let Err(AcquireError::NotYet { retry_after }) = pacer.try_acquire().await else {
        panic!("the turn is later")
    };
    assert!(retry_after <= MS * 1_000);
    assert_eq!(pacer.acquire().await, Ok(()));
    drop(pacer);
    client.close().await;
    node.finish();
}

/// A node without a matching limit allows everything at once, but the pacer must not.
#[tokio::test]
async fn local_rate_applies_without_a_matching_limit() {
    let node = FakeNode::run(Kind::Stream, |listener: &mut FakeListener| {
        for _ in 0..2 {
            let frame = listener.receive();
            listener.send(&answer(&frame, |_| {
                let mut decision = turn(Duration::ZERO);
                decision.verdict.limit_name = "";
                decision
            }));
        }
    });
    let turns = turns(&of_limit(node.address()), 2).await;
    assert!(turns[1].1 >= MS * 200, "{turns:?}");
    node.finish();
}

#[tokio::test]
async fn refused_check_is_an_error() {
    let node = FakeNode::run(Kind::Udp, |listener| {
        let frame = listener.receive();
        listener.send(&refuse(&frame, Status::KeyTooLong));
    });
    let refused = AcquireError::Client(Error::Refused(Status::KeyTooLong));
    assert_eq!(of_limit(node.address()).acquire().await, Err(refused));
    node.finish();
}

fn blocking_of_limit(address: Address) -> blocking::Pacer {
    let options = Options { timeout: TEST_TIMEOUT, ..Options::default() };
    let client = blocking::Client::new(address, options).expect("valid options");
    blocking::Pacer::of_limit(client, b"POST /hook", b"partner", FIVE).expect("a valid rate")
}

#[test]
fn blocking_pacer_sleeps_until_each_turn() {
    let mut pacer = blocking::Pacer::new(FIFTY).expect("a valid rate");
    let began = now();
    for _ in 0..4 {
        assert_eq!(pacer.acquire(), Ok(()));
    }
    assert!(began.elapsed() >= MS * 60);
}

#[test]
fn blocking_pacer_checks_before_each_turn() {
    let node = FakeNode::run(Kind::Stream, |listener| {
        for delay in [MS * 30, MS * 30] {
            let frame = listener.receive();
            listener.send(&answer(&frame, |_| turn(delay)));
        }
        let frame = listener.receive();
        listener.send(&answer(&frame, |_| decision(false, Some(0), Wait::NEVER)));
        assert_eq!(listener.try_receive(), None);
    });
    let mut pacer = blocking_of_limit(node.address());
    let began = now();
    assert_eq!((pacer.acquire(), pacer.acquire()), (Ok(()), Ok(())));
    assert!(began.elapsed() >= MS * 60);
    let denied = AcquireError::Denied { limit_name: "per-key/pro".into(), retry_after: None };
    assert_eq!(pacer.acquire(), Err(denied));
    drop(pacer);
    node.finish();
}

#[test]
fn blocking_pacer_uses_its_local_rate_without_a_node() {
    let folder = Folder::new();
    let mut pacer = blocking_of_limit(Address::Stream(folder.0.join("none.sock")));
    let began = now();
    assert_eq!((pacer.acquire(), pacer.acquire()), (Ok(()), Ok(())));
    assert!(began.elapsed() >= MS * 200);
}

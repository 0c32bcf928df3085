//! Tests deferred checks.

use std::time::Duration;

use limiter::{Reason, Request};
use testkit::members::{MemberFleet, acquire, left, now_ns, until};

const TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_first_burst_is_let_through_as_soon_as_the_peers_know() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let denied = (0..100)
        .map(|_| members[0].allow(b"at-once", b"").unwrap())
        .find(|decision| !decision.verdict.allowed)
        .map(|decision| decision.verdict.reason);
    assert_eq!(denied, Some(Reason::Share), "`allow` denies a check above the share");

    let begun_ns = now_ns();
    // The last unit may belong to another member.
    assert!(acquire(&members[0], "patient", 100).await >= 99);
    let taken = Duration::from_nanos(now_ns() - begun_ns);
    assert!(taken < TIMEOUT, "woken by acknowledgements, not by deadlines: {taken:?}");
}

#[tokio::test]
async fn concurrent_deferred_checks_are_all_decided() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let tasks: Vec<_> = (0..150)
        .map(|_| {
            let member = members[0].clone();
            tokio::spawn(async move { acquire(&member, "k", 1).await })
        })
        .collect();
    let mut passed = 0;
    for task in tasks {
        passed += task.await.unwrap();
    }
    assert!(
        (99..=100).contains(&passed),
        "{passed} passed, and only the last may belong to a peer"
    );
}

#[tokio::test]
async fn a_cost_above_the_share_is_earmarked_and_passes() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let request = Request::check(b"", b"k").with_cost(80);
    let decision = members[1].acquire(&request, TIMEOUT).await.unwrap();
    assert!(decision.verdict.allowed);
    for member in &members {
        until("the usage arrives", || left(member, "k") == 20).await;
    }
}

#[tokio::test]
async fn a_cancelled_check_spends_nothing() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let mut cancelled = Vec::new();
    for key in (0..20).map(|number| format!("k{number}")) {
        let request = Request::check(b"", key.as_bytes()).with_cost(80);
        // Poll once to defer the check, then drop it. The members have their own threads, so on a
        // busy machine the peers can answer within that poll.
        let is_cancelled = tokio::select! {
            biased;
            _ = members[0].acquire(&request, TIMEOUT) => false,
            () = std::future::ready(()) => true,
        };
        if is_cancelled {
            cancelled.push(key.clone());
        }
    }
    assert!(!cancelled.is_empty(), "no check was deferred");
    until("no check is deferred", || members[0].status().cluster.deferred == 0).await;
    for key in &cancelled {
        for member in &members {
            until("the reservation is released", || left(member, key) == 100).await;
        }
    }
}

#[tokio::test]
async fn a_deferred_check_returns_by_its_deadline() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let request = Request::check(b"", b"k").with_cost(80);
    let begun_ns = now_ns();
    let wait = Duration::from_millis(1);
    // The decision races with the peers, but the call must return either way.
    let _ = members[0].acquire(&request, wait).await.unwrap();
    assert!(Duration::from_nanos(now_ns() - begun_ns) < Duration::from_millis(500));
}

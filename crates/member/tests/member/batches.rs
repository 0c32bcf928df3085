//! Tests the batch calls of a member.

use std::ops::ControlFlow;
use std::time::Duration;

use limiter::{Answer, Reason, Request, RequestError};
use member::CheckError;
use testkit::members::{MemberFleet, left, now_ns, until};

#[tokio::test]
async fn a_batch_is_decided_in_order_and_replicated() {
    let fleet = MemberFleet::new(&["a", "b"]);
    let members = fleet.start_all().await;
    let requests = ["k", "", "k"].map(|key| Request::check(b"", key.as_bytes()));
    let mut remaining = Vec::new();
    members[0].decide_batch(&requests, |it| remaining.push(it.map(|it| it.verdict.remaining)));
    let invalid = Err(CheckError::Request(RequestError::KeyEmpty));
    assert_eq!(remaining, [Ok(Some(99)), invalid, Ok(Some(98))]);
    until("the usage arrives", || left(&members[1], "k") == 98).await;
}

#[tokio::test]
async fn a_starting_member_refuses_each_request_of_a_batch() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let (member, mut results) = (fleet.start("a"), Vec::new());
    member.decide_batch(&vec![Request::check(b"", b"k"); 2], |it| results.push(it));
    assert_eq!(results, vec![Err(CheckError::Starting); 2]);
}

#[tokio::test]
async fn a_batch_defers_only_the_checks_that_may_wait() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    let requests = [b"k", b"l"].map(|key| Request::check(b"", key).with_cost(80));
    let (mut answers, may_defer) = (Vec::new(), |index| index == 1);
    members[0].check_batch(now_ns(), &requests, may_defer, |_, answer| {
        answers.push(answer.unwrap());
        ControlFlow::Continue(())
    });
    let Some(Answer::Held(ticket)) = answers.pop() else { panic!("the cost exceeds the share") };
    assert!(matches!(&answers[..], [Answer::Decided(it)] if it.verdict.reason == Reason::Share));
    assert!(members[0].await_decision(ticket, Duration::from_secs(2)).await.verdict.allowed);
}

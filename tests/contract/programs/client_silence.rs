//! What a program does while its node says nothing: open, closed, and a limit of its own.

use std::error::Error;
use std::net::UdpSocket;
use std::time::Duration;

use client::limiter::{Limit, Limiter, Plan, PlanError, Quota, StoreConfig, Unmatched};
use client::{
    Address, Backoff, Client, Freshness, OnSilence, Options, Rate, Reason, Request, Silence,
    Source, blocking,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that go on while their node is silent";

/// Two calls an hour while the node is gone.
fn own_limit() -> Result<Limiter, PlanError> {
    let rate = Rate { count: 2, period_ns: 3_600_000_000_000 };
    let limit = Limit::new("alone", Quota::TokenBucket { rate, burst: 2 });
    let plan = Plan::compile(vec![limit], Unmatched::Allow)?;
    let store = StoreConfig::new(1 << 20, [7; 16]);
    Ok(Limiter::new(plan, store))
}

fn quickly(on_silence: OnSilence) -> Options {
    Options { timeout: Duration::from_millis(30), on_silence, ..Options::default() }
}

async fn without_a_node(nowhere: Address) -> Result<(), Box<dyn Error>> {
    let call = Request::check(b"GET /", b"alice");
    let open = Client::new(nowhere.clone(), Options::default())?;
    let answer = open.check(&call).await?;
    assert!(answer.allowed);
    assert_eq!((answer.limit_name.as_str(), answer.limit, answer.reason), ("", None, None));
    let Source::Fallback(silence) = answer.source else { panic!("{answer:?}") };
    assert!(matches!(silence, Silence::Unreachable(_)), "{silence:?}");
    assert!(!silence.may_have_been_spent());
    assert_eq!(silence.as_str(), "unreachable");
    assert!(!silence.to_string().is_empty());
    assert_eq!(open.counts().fallback_answers, 1);

    let closed = Client::new(nowhere.clone(), quickly(OnSilence::Closed))?;
    let answer = closed.check(&call).await?;
    assert!(!answer.allowed && answer.retry_after.is_some(), "{answer:?}");

    let local = Client::new(nowhere, quickly(OnSilence::Local(Box::new(own_limit()?))))?;
    let mut allowed = Vec::new();
    for _ in 0..3 {
        let answer = local.check(&call).await?;
        assert_eq!(
            (answer.limit_name.as_str(), answer.freshness),
            ("alone", Some(Freshness::Alone))
        );
        allowed.push((answer.allowed, answer.reason));
    }
    assert_eq!(allowed[..2], [(true, Some(Reason::Ok)); 2]);
    assert_eq!(allowed[2], (false, Some(Reason::Limit)));
    Ok(())
}

fn with_a_mute_node(address: Address) -> Result<(), Box<dyn Error>> {
    let mut client = blocking::Client::new(address, quickly(OnSilence::Open))?;
    let answers = client.check_batch(&vec![Request::check(b"GET /", b"alice"); 300]);
    let answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
    assert_eq!(answers.len(), 300);
    let (first, last) = (answers[0].source, answers[299].source);
    assert_eq!(first, Source::Fallback(Silence::TimedOut));
    assert_eq!(last, Source::Fallback(Silence::NotAsked));
    assert!(Silence::TimedOut.may_have_been_spent() && !Silence::NotAsked.may_have_been_spent());
    Ok(())
}

/// A program may space its own attempts as the client does.
fn waits_between_attempts() {
    let (min, max) = (Duration::from_millis(10), Duration::from_secs(1));
    let backoff = Backoff::with_seed(min, max, 3);
    assert_eq!((backoff, backoff.max()), (Backoff::with_seed(min, max, 3), max));
    for attempt in 0..40 {
        assert!((min..=max).contains(&backoff.delay(attempt)));
        assert!(backoff.delay_after(attempt, max) >= max);
    }
}

#[test]
fn programs_go_on_without_a_node_as_they_chose() {
    let _promise = Promises::new(LOSS);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let folder = tempfile::tempdir().expect("a folder");
    let nowhere = Address::Stream(folder.path().join("absent.sock"));
    runtime.block_on(without_a_node(nowhere)).expect("answers");

    let mute = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let port = mute.local_addr().expect("an address").port();
    with_a_mute_node(Address::Udp { host: "127.0.0.1".into(), port }).expect("answers");
    waits_between_attempts();
}

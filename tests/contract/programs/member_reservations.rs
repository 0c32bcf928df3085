//! Programs of release 0.2.0 that are members of a cluster: they decide batches, reserve, and serve HTTP.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use limiter::internals::ReserveAnswer;
use limiter::{
    Freshness, Limit, Op, Plan, Rate, Request, ReserveOptions, SettleOutcome, Settlement,
    StoreConfig, Unmatched,
};
use member::tls::{Credentials, TlsFiles};
use member::{Clock, DEFAULT_FORGET_AFTER, DEFAULT_SYNC_INTERVAL, Member, RenewError, Settings};
use rlnode_tower::RateLimitLayer;

use crate::cluster::free_address;
use crate::node::run;
use crate::promise::Promises;
use crate::support::{PATIENCE, time::Stopwatch};

/// What users lose if it fails.
const LOSS: &str = "programs that reserve as members of a cluster";

fn start(folder: &Path, node: &str, listen: &str, peers: &[String]) -> Member {
    let listen: SocketAddr = listen.parse().expect("an address");
    let settings = Settings::new("shop", node, listen, peers, TlsFiles::in_folder(folder, node));
    assert_eq!(
        (settings.sync_interval, settings.forget_after),
        (DEFAULT_SYNC_INTERVAL, DEFAULT_FORGET_AFTER)
    );
    assert_eq!((DEFAULT_SYNC_INTERVAL.as_millis(), DEFAULT_FORGET_AFTER.as_secs()), (200, 60));
    assert_eq!((settings.expect, settings.advertise, settings.ready_early), (None, None, false));
    let limit = Limit::new("per-key", Rate::per_day(100).into());
    let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a limit");
    Member::start(settings, plan, StoreConfig::new(16 << 20, [0; 16]), Clock::SYSTEM)
        .expect("a member")
}

async fn await_remaining(members: [&Member; 2], remaining: u64) {
    let (peek, waited) = (Request::check(b"", b"alice").with_op(Op::Peek), Stopwatch::start());
    let agrees = |member: &&Member| {
        let decision = member.decide(&peek).expect("it has started");
        (decision.freshness, decision.verdict.remaining) == (Freshness::Synced, Some(remaining))
    };
    while !members.iter().all(agrees) {
        assert!(waited.elapsed() < PATIENCE, "the members do not agree on {remaining}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn work(a: &Member, b: &Member) {
    tokio::join!(a.ready(), b.ready());
    await_remaining([a, b], 100).await;
    let (now_ns, wait) = (a.clock().now_ns, Duration::from_secs(1));
    let (calls, mut decided) =
        ([Request::check(b"", b"alice"), Request::check(b"", b"")], Vec::new());
    a.decide_batch(&calls, |decision| decided.push(decision.is_ok()));
    a.check_batch(
        now_ns(),
        &calls,
        |_: usize| false,
        |_: usize, answer| {
            decided.push(answer.is_ok());
            ControlFlow::Continue(())
        },
    );
    assert_eq!(decided, [true, false, true, false]);

    let (call, options) = (Request::check(b"", b"alice").with_cost(10), ReserveOptions::default());
    let first = a.reserve(&call, &options, wait).await.expect("started").reservation;
    let second = match a.check_reserve(now_ns(), &[call], &options, true).expect("valid") {
        ReserveAnswer::Decided(reserved) => reserved,
        ReserveAnswer::Deferred(ticket) => a.await_reserve(ticket, wait).await,
    };
    let [first, second] = [first, second.reservation].map(|it| it.expect("allowed").id);
    await_remaining([a, b], 78).await;
    let commit = Settlement::Commit([(&b"requests"[..], 3)].into_iter().collect());
    assert_eq!(a.settle_reservation(first, &commit).expect("started").outcome, SettleOutcome::Ok);
    let released = b.settle_reservation_at(now_ns(), second, &Settlement::Release);
    assert_eq!(released.expect("valid").outcome, SettleOutcome::Pending);
    await_remaining([a, b], 95).await;

    let layer = RateLimitLayer::from_member(b.clone()).key_with(|_| Some("alice"));
    assert_eq!(super::tower_layer::get(&layer, "/", &[]).await.status(), 200);
    await_remaining([a, b], 94).await;
}

#[test]
fn members_settle_each_others_reservations_as_they_did() {
    let _promise = Promises::new(LOSS);
    let folder = tempfile::tempdir().expect("a folder");
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
        assert_eq!(run(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let at = [free_address(), free_address()];
    let (a, b) = (start(folder.path(), "a", &at[0], &at), start(folder.path(), "b", &at[1], &at));
    let credentials = |node| Credentials::load(&TlsFiles::in_folder(folder.path(), node));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        work(&a, &b).await;
        a.renew(credentials("a").expect("files")).await.expect("its own certificate");
        let refused = a.renew(credentials("b").expect("files")).await;
        assert!(matches!(refused, Err(RenewError::Name)), "{refused:?}");
    });
}

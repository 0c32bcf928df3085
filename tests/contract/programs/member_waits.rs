//! A program of release 0.3.0 that starts members with options, and waits for deferred checks itself.

use std::path::Path;
use std::time::Duration;

use limiter::internals::{TogetherAnswer, TogetherTicket};
use limiter::{Answer, Freshness, Limit, Op, Plan, Rate, Request, StoreConfig, Unmatched};
use member::tls::TlsFiles;
use member::{Clock, DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUT_MAX, Member, Settings};

use crate::cluster::free_address;
use crate::node::run;
use crate::promise::Promises;
use crate::support::{PATIENCE, time::Stopwatch};

/// What users lose if it fails.
const LOSS: &str = "programs whose members are far apart, or that defer several checks together";

fn start(folder: &Path, node: &str, listen: &str, peers: &[String]) -> Member {
    let listen = listen.parse().expect("an address");
    let mut settings =
        Settings::new("shop", node, listen, peers, TlsFiles::in_folder(folder, node));
    assert!(!settings.wait_for_late_peers);
    assert_eq!(settings.failure_timeout, DEFAULT_FAILURE_TIMEOUT);
    assert_eq!(settings.forget_isolated_after, None);
    assert!(settings.witness.is_none() && settings.paused_on.is_none());
    settings.failure_timeout = FAILURE_TIMEOUT_MAX;
    settings.forget_isolated_after = Some(Duration::from_secs(300));

    let limit = Limit::new("per-key", Rate::per_day(100).into());
    let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a limit");
    let store = StoreConfig::new(16 << 20, [0; 16]);
    Member::start(settings, plan, store, Clock::SYSTEM).expect("a member")
}

fn now_ns() -> u64 {
    (Clock::SYSTEM.now_ns)()
}

/// Its cost exceeds the share of a member.
fn large(key: &[u8]) -> Request<'_> {
    Request::check(b"", key).with_cost(80)
}

fn defer(member: &Member, key: &[u8]) -> TogetherTicket {
    let requests = [large(key), Request::check(b"", b"small")];
    match member.limiter().check_together(now_ns(), &requests, true).expect("requests") {
        TogetherAnswer::Deferred(ticket) => ticket,
        TogetherAnswer::Decided(decisions) => panic!("they do not wait: {decisions:?}"),
    }
}

async fn work(member: &Member) {
    assert!(member.wait_needed() >= Duration::from_millis(50) && member.may_defer(PATIENCE));
    let _round_trip = member.round_trip();

    let ticket = defer(member, b"ann");
    member.flush_if_wanted();
    let decisions = member.await_together(ticket, PATIENCE).await;
    assert_eq!(decisions.iter().map(|it| it.verdict.allowed).collect::<Vec<_>>(), [true, true]);

    let answer = member.limiter().check(now_ns(), &large(b"bob"), true).expect("a request");
    let Answer::Held(ticket) = answer else { panic!("it does not wait") };
    member.flush_if_wanted();
    assert!(member.await_decision(ticket, PATIENCE).await.verdict.allowed);

    let last = member.limiter().retry_together(now_ns(), defer(member, b"cy"), true);
    assert!(matches!(last, TogetherAnswer::Decided(_)));
    member.limiter().abandon_together(now_ns(), defer(member, b"dan"));
    member.end_waits();
}

#[test]
fn deferred_checks_pass_once_the_peer_agrees() {
    let _promise = Promises::new(LOSS);
    assert_eq!(DEFAULT_FAILURE_TIMEOUT, Duration::from_millis(500));
    let folder = tempfile::tempdir().expect("a folder");
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
        assert_eq!(run(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let at = [free_address(), free_address()];
    let members = [("a", &at[0]), ("b", &at[1])]
        .map(|(node, listen)| start(folder.path(), node, listen, &at));
    let peek = Request::check(b"", b"alice").with_op(Op::Peek);
    let is_synced =
        |it: &Member| it.decide(&peek).is_ok_and(|it| it.freshness == Freshness::Synced);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let waited = Stopwatch::start();
        while !members.iter().all(is_synced) {
            assert!(waited.elapsed() < PATIENCE, "the members do not join");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        work(&members[0]).await;
    });
}

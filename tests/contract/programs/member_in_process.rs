//! A program that is a member of a cluster itself: it shares its limits with another one.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use limiter::{
    Answer, Decision, Freshness, Limit, Op, Plan, Quota, Rate, Request, RequestError, StoreConfig,
    Unmatched,
};
use member::tls::TlsFiles;
use member::{CheckError, Clock, Member, Settings, StartError};
use rustix::time::ClockId;

use crate::node::run;
use crate::promise::Promises;
use crate::support::{PATIENCE, time::Stopwatch};

/// What users lose if it fails.
const LOSS: &str = "programs that are members of a cluster themselves";

#[expect(clippy::disallowed_methods, reason = "whoever embeds a member gives it the clocks")]
fn read_ns(id: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(id);
    let in_64_bits = |part: i64| u64::try_from(part).expect("it is after 1970");
    in_64_bits(time.tv_sec) * 1_000_000_000 + in_64_bits(time.tv_nsec)
}

fn now_ns() -> u64 {
    read_ns(ClockId::Boottime)
}

fn unix_ns() -> u64 {
    read_ns(ClockId::Realtime)
}

fn start(
    folder: &Path,
    node: &str,
    listen: SocketAddr,
    peers: &[String],
) -> Result<Member, StartError> {
    let mut settings = Settings::new(
        "shop",
        node,
        listen,
        peers.to_vec(),
        TlsFiles::new(
            folder.join("ca.pem"),
            folder.join(format!("{node}.pem")),
            folder.join(format!("{node}.key")),
        ),
    );
    settings.sync_interval = Duration::from_millis(100);
    settings.expect = Some(2);
    settings.forget_after = Duration::from_secs(60);
    let rate = Rate { count: 100, period_ns: 3_600_000_000_000 };
    let limit = Limit::new("per-key", Quota::TokenBucket { rate, burst: 100 });
    let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a limit");
    let store = StoreConfig::new(16 << 20, [0; 16]);
    Member::start(settings, plan, store, Clock { now_ns, unix_ns })
}

async fn share_limits(a: &Member, b: &Member) {
    a.ready().await;
    b.ready().await;
    assert!(a.has_started() && b.has_started());
    let peek = Request::check(b"GET /", b"alice").with_op(Op::Peek);
    let looked = |member: &Member| {
        let Decision { verdict, freshness, .. } = member.decide(&peek).expect("it has started");
        (freshness, verdict.remaining)
    };
    let both_see = |left| [a, b].map(looked) == [(Freshness::Synced, Some(left)); 2];
    wait_until(|| both_see(100)).await;

    // Each call that decides a request, at either member.
    let (call, wait) = (Request::check(b"GET /", b"alice"), Duration::from_secs(1));
    assert!(a.allow(b"alice", b"GET /").expect("started").verdict.allowed);
    assert!(b.decide(&call).expect("started").verdict.allowed);
    assert!(a.acquire(&call.clone().with_cost(8), wait).await.expect("started").verdict.allowed);
    let decision = match b.check(now_ns(), &call, true).expect("a request") {
        Answer::Decided(decision) => decision,
        Answer::Held(ticket) => b.await_decision(ticket, wait).await,
    };
    assert!(decision.verdict.allowed);
    let together = a.check_together(now_ns(), &[call.clone(), call.clone()]).expect("requests");
    assert!(together.iter().all(|decision| decision.verdict.allowed));
    wait_until(|| both_see(87)).await;

    assert_eq!(a.allow(b"", b"").err(), Some(CheckError::Request(RequestError::KeyEmpty)));
    a.limiter().sweep(now_ns(), a.limiter().sweep_round());
}

async fn wait_until(holds: impl Fn() -> bool) {
    let waited = Stopwatch::start();
    while !holds() {
        assert!(waited.elapsed() < PATIENCE, "the members do not tell each other what they spend");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn free_address() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.local_addr().expect("an address")
}

#[test]
fn two_programs_hold_one_limit_as_they_did() {
    let _promise = Promises::new(LOSS);
    let folder = tempfile::tempdir().expect("a folder");
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
        assert_eq!(run(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let at = [free_address(), free_address()];
    let peers = at.map(|address| address.to_string());
    let a = start(folder.path(), "a", at[0], &peers).expect("a member");
    let b = start(folder.path(), "b", at[1], &peers).expect("a member");
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        share_limits(&a, &b).await;
        b.leave().await;
        // The limiter goes on answering.
        assert!(b.clone().decide(&Request::check(b"", b"bob")).is_ok());
    });
    let wrong = start(folder.path(), "c", at[1], &peers);
    assert!(matches!(wrong, Err(StartError::Credentials(_))), "{wrong:?}");
}

//! Programs that start a member in two steps, and bound the wait of its layer.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use limiter::{Freshness, Limit, Op, Plan, Rate, Request, StoreConfig, Unmatched};
use member::internals::Restored;
use member::internals::transport::bind_peer_socket;
use member::tls::TlsFiles;
use member::{Clock, Member, Settings};
use rlnode_tower::RateLimitLayer;

use crate::cluster::free_address;
use crate::node::run;
use crate::promise::Promises;
use crate::support::{PATIENCE, time::Stopwatch};

/// What users lose if it fails.
const LOSS: &str = "programs that prepare a member before it joins, or that bound its waits";

fn start_paused(folder: &Path, node: &str, listen: &str, peers: &[String]) -> Member {
    let listen: SocketAddr = listen.parse().expect("an address");
    let mut settings =
        Settings::new("shop", node, listen, peers, TlsFiles::in_folder(folder, node));
    let limit = Limit::new("per-key", Rate::per_day(100).into());
    let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a limit");
    settings.paused_on = Some(bind_peer_socket(listen).expect("a free port").into());
    Member::start(settings, plan, StoreConfig::new(16 << 20, [0; 16]), Clock::SYSTEM)
        .expect("a member")
}

async fn work(members: [Member; 2]) {
    let (peek, waited) = (Request::check(b"", b"alice").with_op(Op::Peek), Stopwatch::start());
    for member in &members {
        assert!(member.decide(&peek).is_err(), "a paused member is not ready");
        member.resume(Restored { age_ns: None, is_unshared: false });
    }
    let is_synced =
        |it: &Member| it.decide(&peek).is_ok_and(|it| it.freshness == Freshness::Synced);
    while !members.iter().all(is_synced) {
        assert!(waited.elapsed() < PATIENCE, "the members do not join");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    // Since 0.3.0. The cost exceeds the share, so only a check that waits can pass.
    let layer = RateLimitLayer::from_member_with_max_wait(members[0].clone(), Duration::ZERO);
    let layer = layer.adjust(|_, check| check.cost = 80);
    let denied = super::tower_layer::get(&layer, "/", &[]).await;
    assert_eq!(denied.status(), 429);
    assert!(denied.body().contains("share"), "{}", denied.body());
}

#[test]
fn paused_members_join_once_they_are_resumed() {
    let _promise = Promises::new(LOSS);
    let folder = tempfile::tempdir().expect("a folder");
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
        assert_eq!(run(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let at = [free_address(), free_address()];
    let members = [("a", &at[0]), ("b", &at[1])]
        .map(|(node, listen)| start_paused(folder.path(), node, listen, &at));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(work(members));
}

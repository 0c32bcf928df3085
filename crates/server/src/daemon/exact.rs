//! Runs a member's part in the exact limits on its own thread, once its file has `[exact]`.
//!
//! Busy listeners then cannot delay a commit, and a snapshot cannot delay the mesh.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use exact::{Exact, Folder, Host, Settings};
use futures_util::future::BoxFuture;
use limiter::Limiter;
use member::Member;
use serving::host::{clock, random};
use serving::node::Node;
use serving::node::engine::Engine;
use tokio::time::timeout;

/// The time for the last debits to reach the leader, and for a voter to close its folder.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns why this program cannot run `config`, if it cannot.
pub fn unsupported(config: &Config) -> Option<&'static str> {
    let is_voter = config.exact.as_ref().is_some_and(|it| it.voters.contains(&config.node));
    (is_voter && !exact::HAS_ENGINE)
        .then_some("this node is a voter, but the program was built without the feature `exact`; build it with that")
}

/// The settings of `config`, which has no voters without `[exact]`.
pub(super) fn settings_of(config: &Config) -> Settings {
    let (voters, dir) = config.exact.clone().map(|it| (it.voters, it.dir)).unwrap_or_default();
    Settings { voters, dir, table_bytes_max: config.memory.max_bytes }
}

/// Gives `node` these settings. The first that have voters start the thread.
pub(super) fn apply(node: &Node, settings: Settings) -> io::Result<()> {
    if let Some(service) = node.exact().service.get() {
        service.configure(settings);
        return Ok(());
    }
    let Engine::Member(member, times) = node.engine() else { return Ok(()) };
    if settings.voters.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .thread_name("rlnode-voter")
        .build()?;
    let inbox = member
        .exact_links()
        .listen()
        .ok_or_else(|| io::Error::other("the thread of the exact limits has failed before"))?;
    let service = Arc::new(Exact::new(
        Arc::new(MemberHost(member.clone())),
        node.name(),
        Duration::from_nanos(times.failure_timeout_ns),
        settings,
    ));
    let (running, ended) = (Arc::clone(&service), node.exact().end_guard());
    std::thread::Builder::new().name("rlnode-exact".to_owned()).spawn(move || {
        runtime.block_on(running.run(inbox));
        // A write may hang on its disk.
        runtime.shutdown_background();
        drop(ended);
    })?;
    node.exact().service.set(service).expect("only the first start gets the inbox");
    Ok(())
}

/// Ends the thread, if there is one. The member must still have its links.
pub(super) async fn stop(node: &Node) {
    if let Some(service) = node.exact().service.get() {
        service.stop();
        let _ = timeout(STOP_TIMEOUT, node.exact().ended()).await;
    }
}

#[derive(Debug)]
struct MemberHost(Member);

impl Host for MemberHost {
    fn limiter(&self) -> &Limiter {
        self.0.limiter()
    }

    fn now_ns(&self) -> u64 {
        clock::node_ns()
    }

    fn unix_ns(&self) -> u64 {
        clock::unix_ns()
    }

    fn random(&self) -> u64 {
        u64::from_le_bytes(random::bytes().expect("the kernel gave random bytes at the start"))
    }

    fn send(&self, peer: &str, message: &[u8]) -> bool {
        self.0.exact_links().send(peer, message)
    }

    fn broadcast(&self, message: &[u8]) {
        self.0.exact_links().broadcast(message);
    }

    fn open_folder(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn Folder>>> {
        serving::disk::exact::open(path)
    }
}

//! Starts a node, runs its listeners and background tasks, and restarts or stops it gracefully.

mod assembly;
mod audit;
mod diagnosis;
pub mod exact;
pub mod handover;
mod open_files;
mod overload;
pub mod reload;
mod restart;
mod upkeep;

use std::io;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use config::Config;
use futures_util::future::OptionFuture;
use limiter::internals::OwedTakes;
use member::internals::Restored;
use member::{Member, StartError};
use persist::journal::UsageIdentity;
use serving::disk::audit::AuditError;
use serving::disk::seal;
use serving::disk::storage::{Storage, StoragePlace};
use serving::host::drops::DropCounter;
use serving::host::shutdown::{DRAIN, ShutdownPhase};
use serving::host::{clock, environment, memory};
use serving::listener::bind::{Bound, ListenError};
use serving::listener::running::RunningListeners;
use serving::listener::transfer::Transfers;
use serving::node::reloads::ReloadRequest;
use serving::node::{Node, NodeReadiness};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::assembly::{Assembled, assemble};
use self::handover::{Launcher, Predecessor, supervisor};
use self::open_files::raise_open_files;
pub use self::reload::ConfigSource;
use self::reload::Reloader;
use self::restart::RestartOutcome;
use self::upkeep::Upkeep;
use crate::report::balance;
use crate::routes;

const LOG_TARGET: &str = "rlnode::server";

/// A busy worker takes about 0.3 MiB, for its stack, its allocator's caches and its UDP buffers. With this
/// many, a loaded node took 44 MiB, within the 64 MiB that the manual allows for the process.
const WORKERS_MAX: usize = 96;
/// Leaving the cluster takes a second at most. With this margin, a whole shutdown still takes less
/// than five seconds, unless many clients on TCP must move.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(1_300);
/// Time for the audit to flush, which covers one second of usage at most.
const AUDIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(300);
/// Time for the last write of the journal. It takes milliseconds, unless the disk hangs or the
/// first copy of a large store is incomplete.
const STORAGE_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The journal has all usage that is this much older than its last frame.
const STORAGE_STEP_NS_MAX: u64 = 30_000_000_000;

/// Runs the node until it receives SIGTERM or SIGINT, or another process has replaced it. Without a `source`, it never reloads,
/// and stores nothing.
///
/// # Errors
/// Fails if the node cannot start, in which case no socket stays bound, or if a listener or the
/// replication thread fails later.
pub fn run(config: Config, source: Option<ConfigSource>) -> Result<(), ServerError> {
    let config = config.fitting_memory(memory::limit_bytes());
    let state_directory = environment::state_directory();
    let storage = source
        .as_ref()
        .and_then(|it| StoragePlace::of(&config, &it.file, state_directory.as_deref()));
    // What this node admits does not reach the folder that it may have had before.
    if storage.is_none()
        && let Some(ConfigSource { file, .. }) = &source
        && let Some(place) = StoragePlace::default_of(&config, file, state_directory.as_deref())
    {
        seal::remove(&place.path);
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // By default, tokio starts one worker per available CPU.
    if workers() == WORKERS_MAX {
        runtime.worker_threads(WORKERS_MAX);
    }
    let runtime = runtime.enable_all().build().map_err(ServerError::System)?;
    let ended = runtime.block_on(start(config, source, storage));
    // All tasks have ended, but a read of the configuration may still hang on an unresponsive disk.
    // It must not block the exit.
    runtime.shutdown_background();
    ended
}

fn workers() -> usize {
    available_parallelism().map_or(1, NonZero::get).min(WORKERS_MAX)
}

async fn start(
    config: Config,
    source: Option<ConfigSource>,
    storage: Option<StoragePlace>,
) -> Result<(), ServerError> {
    let mut signals = Signals::new().map_err(ServerError::System)?;
    let hang_up = signal(SignalKind::hangup()).map_err(ServerError::System)?;
    if let Some(source) = &source {
        tracing::info!(
            target: LOG_TARGET,
            file = %source.file.display(),
            "using the configuration"
        );
    }
    if config.memory.is_max_default && config.memory.max_bytes < config::DEFAULT_MEMORY_BYTES {
        tracing::info!(
            target: LOG_TARGET,
            "the node may use {} of memory, so `max` in [memory] defaults to {}",
            config::display::bytes(memory::limit_bytes()),
            config::display::bytes(config.memory.max_bytes)
        );
    }
    for warning in config::public::warnings(&config) {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    let reloader = source.map(|source| Reloader::new(source, &config));
    let (mut server, predecessor) = tokio::select! {
        prepared = RunningServer::prepare(config, storage, reloader.is_some()) => prepared?,
        name = signals.next() => {
            tracing::info!(
                target: LOG_TARGET,
                signal = name,
                "stopped before the node had started"
            );
            return Ok(());
        }
    };
    let mut upkeep = Upkeep::start(&server.node, DropCounter::new(server.bound.udp_listeners()));
    if let Some((reloader, requests)) = reloader.zip(server.reloads.take()) {
        let node = Arc::clone(&server.node);
        upkeep.spawn(|shutdown| reloader.run(node, requests, hang_up, shutdown));
    }
    let stopping = server.serve(predecessor, &mut signals).await;
    let finish = async {
        if stopping.is_some() {
            server.stop(&mut upkeep).await;
        }
    };
    tokio::select! {
        () = finish => tracing::info!(target: LOG_TARGET, "stopped"),
        signal = signals.next() => tracing::warn!(target: LOG_TARGET, signal, "stopped at once"),
    }
    let RunningServer { bound, mut listeners, .. } = server;
    drop(bound);
    listeners.abort().await;
    upkeep.abort().await;
    stopping.unwrap_or(Ok(()))
}

/// A node whose listeners run.
struct RunningServer {
    node: Arc<Node>,
    bound: Bound,
    listeners: RunningListeners,
    transfers: Arc<Transfers>,
    /// The requests for a reload, until the reloader takes them.
    reloads: Option<mpsc::Receiver<ReloadRequest>>,
    identity: UsageIdentity,
    /// What the start has loaded.
    restored: Restored,
    launcher: Launcher,
}

impl RunningServer {
    /// Binds the sockets, builds the node, gets its usage and starts the listeners.
    async fn prepare(
        config: Config,
        storage: Option<StoragePlace>,
        has_file: bool,
    ) -> Result<(Self, Option<Predecessor>), ServerError> {
        let (mut predecessor, inheritance, inherited) =
            match Predecessor::meet().await.map_err(ServerError::Handover)? {
                Some((predecessor, offer, sockets)) => (Some(predecessor), Some(offer), sockets),
                None => (None, None, Vec::new()),
            };
        let is_service =
            inheritance.as_ref().map_or_else(supervisor::is_service, |it| it.is_service);
        let launcher = Launcher::new(is_service);
        let mut bound =
            Bound::bind(&config.listen, workers(), inherited).map_err(ServerError::Bind)?;
        raise_open_files(&bound.addresses);
        let folder = storage.as_ref().map(|it| it.path.clone());
        let Assembled { node, identity, restored } =
            assemble(config, storage, &mut bound, inheritance).await?;
        if predecessor.is_none() && !is_sealed(&node) {
            // The step that wrote the last frame may have been cut short.
            let age_ns =
                restored.age_ns.map_or(u64::MAX, |ns| ns.saturating_add(STORAGE_STEP_NS_MAX));
            node.limiter().saver().note_interruption(clock::unix_ns().saturating_sub(age_ns));
        }
        if let Some(folder) = &folder {
            seal::remove(folder);
        }
        let (node, transfers) = (Arc::new(node), Arc::new(Transfers::new(&bound.addresses)));
        let reloads = has_file.then(|| node.reloads().requests());
        if let Some(predecessor) = &mut predecessor {
            node.restarts().begin();
            predecessor.catch_up(&node, &transfers).await.map_err(ServerError::Handover)?;
        }
        node.set_readiness(NodeReadiness::Ready);
        let listeners = RunningListeners::start(&node, &bound, &transfers, routes::router)
            .map_err(ServerError::Bind)?;
        if let Some(predecessor) = &mut predecessor {
            predecessor.confirm().await.map_err(ServerError::Handover)?;
            bound.take_over();
        }
        for at in node.addresses() {
            tracing::info!(
                target: LOG_TARGET,
                door = at.listener.as_str(),
                address = at.address,
                tls = at.has_tls.then_some(true),
                "listening for {}",
                at.listener.describe()
            );
        }
        if let Some(address) = node.member().map(|member| member.status().listen) {
            tracing::info!(target: LOG_TARGET, %address, "listening for peers");
        }
        if predecessor.is_none() {
            supervisor::announce_ready();
        }
        Ok((
            Self { node, bound, listeners, transfers, reloads, identity, restored, launcher },
            predecessor,
        ))
    }

    /// Serves until the node must stop, and returns the outcome. `None` means that another process
    /// has taken over, and nothing is left to do.
    async fn serve(
        &mut self,
        predecessor: Option<Predecessor>,
        signals: &mut Signals,
    ) -> Option<Result<(), ServerError>> {
        let node = Arc::clone(&self.node);
        // The previous process is done within seconds, and a signal waits that long.
        if let Some(predecessor) = predecessor {
            self.restored = predecessor.outlive(&node, &self.transfers).await;
        }
        if let Some(member) = node.member() {
            member.resume(self.restored);
        }
        if let Err(error) = start_storage(&node) {
            return Some(Err(ServerError::System(error)));
        }
        loop {
            let reply = tokio::select! {
                name = signals.next() => return stop_for(name),
                () = self.listeners.failed() => return Some(Err(ServerError::BoundListener)),
                Some(()) = OptionFuture::from(node.member().map(Member::stopped)) => {
                    tracing::error!(
                        target: LOG_TARGET,
                        "the replication thread ended unexpectedly"
                    );
                    return Some(Err(ServerError::Peers));
                }
                () = node.exact().ended() => {
                    tracing::error!(target: LOG_TARGET, "the thread of the exact limits ended unexpectedly");
                    return Some(Err(ServerError::Peers));
                }
                reply = node.restarts().next() => reply,
            };
            match self.restart(reply, signals).await {
                RestartOutcome::Replaced => return None,
                RestartOutcome::Failed => {}
                RestartOutcome::Signal(name) => return stop_for(name),
                RestartOutcome::Broken(error) => return Some(Err(ServerError::Bind(error))),
            }
        }
    }

    /// Drains and closes the listeners and joins every task, with a timeout for each step.
    async fn stop(&mut self, upkeep: &mut Upkeep) {
        self.node.set_readiness(NodeReadiness::Stopping);
        upkeep.stop.advance(ShutdownPhase::Draining);
        self.listeners.stop.advance(ShutdownPhase::Draining);
        tokio::join!(tokio::time::sleep(DRAIN), balance::send_all_away(&self.node));
        // The listeners have the only copies now, so each socket closes with its listener.
        self.bound.sockets.clear();
        self.listeners.stop.advance(ShutdownPhase::Closing);
        tokio::join!(self.listeners.join(), upkeep.join());
        leave(&self.node).await;
        let owed = self.node.limiter().uplink().take_owed();
        if self.node.storage().is_none()
            && let lost @ 1.. = owed.count()
        {
            tracing::warn!(target: LOG_TARGET, lost, "no leader has confirmed the last changes to exact limits; storage or `rlnode restart` would keep them");
        }
        if close_files(&self.node, owed).await {
            write_seal(&self.node);
        }
    }
}

/// Starts the thread that writes the usage of `node`, if the node has storage. [`close_files`] waits for
/// its last word instead of joining it, because a disk can hang.
fn start_storage(node: &Arc<Node>) -> io::Result<()> {
    let Some(writer) = node.storage().and_then(Storage::take_writer) else { return Ok(()) };
    let node = Arc::clone(node);
    let write = move || {
        let storage = node.storage().expect("the writer came from the storage");
        writer.run(storage, node.limiter(), node.member(), node.roster());
    };
    std::thread::Builder::new().name("rlnode-storage".to_owned()).spawn(write).map(drop)
}

fn stop_for(signal: &str) -> Option<Result<(), ServerError>> {
    tracing::info!(target: LOG_TARGET, signal, "stopping");
    Some(Ok(()))
}

/// Leaves the cluster, after the last check. Returns whether replication has stopped in time.
async fn leave(node: &Node) -> bool {
    exact::stop(node).await;
    let has_left =
        timeout(LEAVE_TIMEOUT, OptionFuture::from(node.member().map(Member::leave))).await.is_ok();
    if !has_left {
        tracing::warn!(
            target: LOG_TARGET,
            "leaving the cluster timed out; the peers will detect that this node is gone"
        );
    }
    has_left
}

/// Closes the journal and the audit. This comes after [`leave`], because the journal needs the usage
/// that peers send until the node has left: they may be stopping too. Returns whether the disk has
/// answered in time.
async fn close_files(node: &Node, owed: OwedTakes) -> bool {
    if let Some(member) = node.member() {
        node.note_members(&member.status());
    }
    let record = async {
        if let Some(audit) = node.audit()
            && timeout(AUDIT_FLUSH_TIMEOUT, audit.finish()).await.is_err()
        {
            tracing::warn!(
                target: LOG_TARGET,
                "the audit timed out before it recorded the last usage"
            );
        }
    };
    let store = async {
        if let Some(storage) = node.storage()
            && timeout(STORAGE_FLUSH_TIMEOUT, storage.finish(owed)).await.is_err()
        {
            tracing::error!(
                target: LOG_TARGET,
                "the disk timed out before the last usage was stored"
            );
            return false;
        }
        true
    };
    tokio::join!(record, store).1
}

fn is_sealed(node: &Node) -> bool {
    let storage = node.storage().filter(|it| it.status().damaged_files == 0);
    let folder = storage.and_then(Storage::working_folder);
    folder.is_some_and(|it| seal::is_intact(it, clock::unix_ms()))
}

fn write_seal(node: &Node) {
    if let Some(folder) = node.storage().and_then(Storage::working_folder)
        && let Err(error) = seal::write(folder, clock::unix_ms())
    {
        tracing::warn!(target: LOG_TARGET, %error, "the storage was not sealed, so the next start may list its usage as partial");
    }
}

/// The reason why the node did not start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A listener could not be bound.
    #[error(transparent)]
    Bind(ListenError),
    /// The cluster member could not start.
    #[error(transparent)]
    Member(StartError),
    /// The audit recorder could not start.
    #[error(transparent)]
    Audit(AuditError),
    /// A token or a file of `[tls]` is unusable, for this reason.
    #[error("{0}")]
    Access(String),
    /// Another process uses this storage folder.
    #[error(
        "another process uses the storage folder `{0}`; stop it, or set `dir` in [storage] \
         to another folder"
    )]
    Storage(PathBuf),
    /// This process could not take over from the previous one.
    #[error("cannot take over from the previous process: {0}")]
    Handover(io::Error),
    /// The operating system refused threads, a signal handler or random bytes.
    #[error("the system refused to start the node: {0}")]
    System(io::Error),
    /// This build cannot run the file, for this reason.
    #[error("{0}")]
    Unsupported(&'static str),
    /// A listener failed, so the node stopped.
    #[error("a listener failed; the log says why")]
    BoundListener,
    /// The replication thread failed. The node stopped rather than act as if it were standalone.
    #[error("the replication thread failed; the log says why")]
    Peers,
}

/// The signals that stop the node.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        // By default, SIGXFSZ kills the process when the log reaches the file size limit. With a
        // handler, only the write fails.
        let _ = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal and returns its name.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

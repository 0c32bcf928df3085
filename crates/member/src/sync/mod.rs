//! The sync thread, which owns the cluster state machine, the connections and the timers.
//!
//! It has its own runtime, so that busy listeners cannot delay a ping or an acknowledgement. Member
//! handles reach it through two bounded queues and one wake-up signal.

mod contacts;
mod cpu_quota;
mod cut_off;
mod departures;
mod dialer;
mod discovery;
mod event_log;
mod forgotten;
mod gossip;
mod grant;
mod hosts;
mod links;
mod load;
mod mailbox;
mod namesakes;
mod pace;
mod places;
mod queries;
mod renewal;
mod resolve;
mod run;
mod strangers;
mod upkeep;

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::mpsc as blocking;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cluster::{Cluster, Restored};
use limiter::internals::ShareConfig;
use limiter::{Limiter, Plan, StoreConfig};
use tokio::sync::mpsc;

pub(crate) use self::grant::OwnedGrant;
pub(crate) use self::mailbox::{
    AckWaiter, AskedPeer, COMMANDS_MAX, MemberShared, SyncCommand, WAITERS_MAX,
};
pub(crate) use self::places::WaitingPlaces;
pub use self::renewal::RenewError;
use self::resolve::{PeerLookup, resolve};
use self::run::SyncLoop;
use crate::alarm::Alarm;
use crate::settings::{Clock, DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUT_MAX, Settings, StartError};
use crate::tls::Credentials;
use crate::transport::{CONNECTIONS_MAX, EVENTS_MAX, Endpoint, EndpointConfig, bind_peer_socket};

const LOG_TARGET: &str = "member::sync";

const THREAD_NAME: &str = "rlnode-sync";

/// The receiving ends of the sync thread's queues.
#[derive(Debug)]
pub(crate) struct SyncInbox {
    pub(crate) commands: mpsc::Receiver<SyncCommand>,
    pub(crate) waiters: mpsc::Receiver<AckWaiter>,
}

/// Each deferred check is woken through its own channel.
type StateMachine = Cluster<AckWaiter>;

struct SyncThreadArgs {
    settings: Settings,
    plan: Plan,
    store: StoreConfig,
    clock: Clock,
    credentials: Credentials,
    incarnation: u64,
    socket: UdpSocket,
}

/// Starts the thread, and waits until the port is bound and the names are looked up. A paused
/// member touches no socket until `resumed` delivers.
pub(crate) fn start(
    mut settings: Settings,
    plan: Plan,
    mut store: StoreConfig,
    clock: Clock,
    inbox: SyncInbox,
    resumed: blocking::Receiver<Restored>,
) -> Result<(Arc<MemberShared>, JoinHandle<()>), StartError> {
    settings.failure_timeout =
        settings.failure_timeout.clamp(DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUT_MAX);
    let credentials = Credentials::load(&settings.tls)?;
    if !credentials.names().permits(&settings.node) {
        let certificate = credentials.identity().clone();
        return Err(StartError::Name { node: settings.node, certificate });
    }
    for warning in credentials.warnings() {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    store.secret = credentials.secret().bytes();
    let incarnation = random_incarnation()?;
    let (socket, resumed) = match settings.paused_on.take() {
        Some(socket) => (Arc::try_unwrap(socket).or_else(|it| it.try_clone())?, Some(resumed)),
        None => (bind_peer_socket(settings.listen)?, None),
    };
    let start = SyncThreadArgs { settings, plan, store, clock, credentials, incarnation, socket };
    let (report, reported) = blocking::sync_channel(1);
    let thread = thread::Builder::new()
        .name(THREAD_NAME.to_owned())
        .spawn(move || run_thread(start, inbox, &report, resumed))?;
    match reported.recv() {
        Ok(Ok(shared)) => Ok((shared, thread)),
        Ok(Err(error)) => {
            // The thread has reported its error, so its result adds nothing.
            let _ = thread.join();
            Err(error)
        }
        Err(_) => Err(io::Error::other("the thread exited during startup").into()),
    }
}

type StartupSender = blocking::SyncSender<Result<Arc<MemberShared>, StartError>>;

fn run_thread(
    start: SyncThreadArgs,
    inbox: SyncInbox,
    report: &StartupSender,
    resumed: Option<blocking::Receiver<Restored>>,
) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = report.send(Err(error.into()));
            return;
        }
    };
    let leavers = runtime.block_on(async {
        match begin(start, inbox).await {
            Ok((shared, mut sync)) => {
                // The send cannot fail, because `start` is blocked on the receiver.
                let _ = report.send(Ok(shared));
                // This blocks the whole runtime on purpose: another process may still use the
                // socket.
                match resumed.map(|resumed| resumed.recv()) {
                    Some(Ok(restored)) => sync.machine.restore(sync.now_ns(), restored),
                    Some(Err(blocking::RecvError)) => return Vec::new(),
                    None => {}
                }
                sync.run().await
            }
            Err(error) => {
                let _ = report.send(Err(error));
                Vec::new()
            }
        }
    });
    // Drop the remaining connections to release the port, without waiting for a stuck DNS lookup.
    runtime.shutdown_background();
    for leaver in leavers {
        // The caller may have stopped waiting.
        let _ = leaver.send(());
    }
}

/// Resolves the peers, and builds the endpoint, the limiter and the state machine. No task runs
/// between the endpoint's creation and the return.
async fn begin(
    start: SyncThreadArgs,
    inbox: SyncInbox,
) -> Result<(Arc<MemberShared>, SyncLoop), StartError> {
    let SyncThreadArgs { mut settings, plan, store, clock, credentials, incarnation, socket } =
        start;
    let resolved = resolve(settings.peers.clone()).await;
    let (events_sender, events) = mpsc::channel(EVENTS_MAX);
    let config = EndpointConfig {
        listen: settings.listen,
        credentials: &credentials,
        connections_max: CONNECTIONS_MAX,
        now: clock.now_ns,
    };
    let endpoint = Endpoint::on_socket(socket, &config, settings.failure_timeout, events_sender)?;
    let config = cluster_config(&settings, &store, &resolved, &endpoint);
    let share = ShareConfig {
        sync_interval_ns: config.sync_interval_ns,
        view: StateMachine::initial_view(&config),
    };
    let mut limiter = Limiter::new_member(plan, store, share);
    if let Some(witness) = settings.witness.take() {
        limiter = limiter.with_witness(witness);
    }
    let limiter = Arc::new(limiter);
    // Set the wall clock before the first check, or the first windows would be misaligned.
    limiter.follow_wall((clock.now_ns)(), (clock.unix_ns)());
    let mut machine =
        StateMachine::new(config, Arc::clone(&limiter), incarnation, (clock.now_ns)());
    if credentials.has_untrusted_issuer() {
        machine.mark_files_inconsistent();
    }
    let sync = SyncLoop::new(run::SyncLoopParts {
        settings,
        clock,
        certificate_expiry: credentials.expiry(),
        secret: credentials.secret().clone(),
        limiter,
        machine,
        incarnation,
        endpoint,
        events,
        inbox,
        resolved,
        alarm: Alarm::new()?,
    });
    *sync.shared().trust.lock() = credentials.trust().clone();
    *sync.shared().credentials.lock() = Some(credentials.clone());
    Ok((sync.shared(), sync))
}

fn cluster_config(
    settings: &Settings,
    store: &StoreConfig,
    resolved: &PeerLookup,
    endpoint: &Endpoint,
) -> cluster::NodeSettings {
    let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    cluster::NodeSettings {
        node: settings.node.clone(),
        cluster: settings.cluster.clone(),
        region: settings.region.clone(),
        secret: store.secret,
        sync_interval_ns: ns(settings.sync_interval),
        expect: settings.expect.unwrap_or_else(|| {
            resolved.to_hosts(endpoint.local(), settings.advertise).members_max()
        }),
        ready_early: settings.ready_early,
        forget_after_ns: ns(settings.forget_after),
        failure_timeout_ns: ns(settings.failure_timeout),
        forget_isolated_after_ns: settings.forget_isolated_after.map(ns),
        waits_for_late_peers: settings.wait_for_late_peers,
        keep_for_ns: cluster::DEFAULT_KEEP_FOR_NS,
    }
}

/// Returns a random, nonzero id for this run of the node.
fn random_incarnation() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())
        .map_err(io::Error::from)?;
    Ok(u64::from_le_bytes(bytes).max(1))
}

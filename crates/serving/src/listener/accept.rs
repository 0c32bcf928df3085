//! The accept loop that all connection-oriented listeners share.
//!
//! It bounds the number of connections, closes evicted [strangers](super::strangers), backs off when
//! the process runs out of file descriptors, and drains the connections at shutdown.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::backlog::Backlog;
use super::strangers::Standing;
use super::transfer::{ConnectionState, ParkedConnection, Transfers};
use super::{CONNECTIONS_MAX, ListenerContext};
use crate::host::log::Throttle;
use crate::host::shutdown::{FINISH, Shutdown, ShutdownPhase};
use crate::node::Node;
use crate::node::access::ClientOrigin;
use crate::node::labels::{ListenerFault, ListenerKind};

const LOG_TARGET: &str = "rlnode::endpoint::accept";

/// The pause after a failed accept. The connection stays in the accept queue, so a process without
/// free file descriptors would otherwise spin. The pause also bounds the time to recover.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// What carries the bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Unix,
    Tcp,
    Tls,
}

impl Transport {
    /// Whether a restart can hand the connection over. The state of TLS cannot leave its process.
    pub(super) fn can_park(self) -> bool {
        self != Self::Tls
    }
}

/// A listening socket.
pub(super) trait Accept: Send + 'static {
    type Connection: Send + 'static;

    fn transport(&self) -> Transport;

    /// Waits for a connection. This method is cancel safe.
    fn accept(&mut self) -> impl Future<Output = io::Result<Accepted<Self::Connection>>> + Send;

    /// Returns the next client that has connected before the listener closed.
    fn accept_remaining(
        &mut self,
        is_handover: bool,
    ) -> impl Future<Output = Option<Accepted<Self::Connection>>> + Send {
        self.accept_queued(is_handover)
    }

    /// Returns the next client in the accept queue. It would be reset, unless a restart leaves the
    /// socket open for the next listener.
    fn accept_queued(
        &mut self,
        is_handover: bool,
    ) -> impl Future<Output = Option<Accepted<Self::Connection>>> + Send {
        async move {
            if is_handover { None } else { timeout(Duration::ZERO, self.accept()).await.ok()?.ok() }
        }
    }

    /// Takes over a connection that another process may have parked.
    fn attach(&self, _: OwnedFd, _: &ConnectionState) -> io::Result<Accepted<Self::Connection>> {
        Err(ErrorKind::Unsupported.into())
    }
}

pub(super) type Accepted<Connection> = (Connection, ClientOrigin, Standing);

/// The work of one connection. In a handover, it ends with the connection.
pub(super) type Served = BoxFuture<'static, Option<ParkedConnection>>;

/// Begins the work of a connection. This is a trait object, so that protocols share one accept loop.
pub(super) type Serve<'s, Connection> =
    &'s (dyn Fn(Accepted<Connection>, ConnectionState, Arc<Node>, Shutdown) -> Served + Sync);

impl Accept for UnixListener {
    type Connection = UnixStream;

    fn transport(&self) -> Transport {
        Transport::Unix
    }

    async fn accept(&mut self) -> io::Result<Accepted<UnixStream>> {
        Self::accept(self).await.map(|(stream, _)| with_user(stream))
    }

    fn attach(&self, socket: OwnedFd, _: &ConnectionState) -> io::Result<Accepted<UnixStream>> {
        UnixStream::from_std(socket.into()).map(with_user)
    }
}

fn with_user(stream: UnixStream) -> Accepted<UnixStream> {
    let owners = [0, rustix::process::geteuid().as_raw()];
    let is_owner = stream.peer_cred().is_ok_and(|it| owners.contains(&it.uid()));
    (stream, if is_owner { ClientOrigin::Owner } else { ClientOrigin::Local }, Standing::CALLER)
}

/// Accepts or adopts connections and runs `serve` for each, until the shutdown reaches
/// [`ShutdownPhase::Closing`]. Then waits at most [`FINISH`] for them to end.
pub(super) async fn serve_connections<L: Accept>(
    mut socket: L,
    kind: ListenerKind,
    context: ListenerContext,
    serve: Serve<'_, L::Connection>,
) {
    let transport = socket.transport();
    let ListenerContext { node, mut shutdown, transfers, .. } = context;
    let mut connections = JoinSet::new();
    let mut backlog = Backlog::new(&node, kind);
    let throttle = Throttle::default();
    let own_shutdown = shutdown.clone();
    let open = |connections: &mut JoinSet<()>, accepted: Accepted<L::Connection>, state| {
        if connections.len() >= CONNECTIONS_MAX {
            node.counters().count_fault(kind, ListenerFault::ConnectionLimit);
            warn_of_limit(kind, &node, &throttle);
            return;
        }
        let standing = accepted.2.clone();
        let served = serve(accepted, state, Arc::clone(&node), own_shutdown.clone());
        connections.spawn(run(served, standing, kind, Arc::clone(&node), Arc::clone(&transfers)));
    };
    loop {
        tokio::select! {
            () = shutdown.reached(ShutdownPhase::Closing) => break,
            accepted = backlog.accept(socket.accept()) => match accepted {
                Ok(connection) => open(&mut connections, connection, ConnectionState::default()),
                Err(error) => recover(error, kind, &node, &throttle).await,
            },
            parked = transfers.next_adopted(kind, transport == Transport::Unix), if transport.can_park() => {
                match socket.attach(parked.socket, &parked.state) {
                    Ok(connection) => open(&mut connections, connection, parked.state),
                    Err(error) => recover(error, kind, &node, &throttle).await,
                }
            }
            Some(ended) = connections.join_next() => log_panic(kind, ended),
        }
    }
    for _ in 0..CONNECTIONS_MAX {
        let Some(accepted) = socket.accept_remaining(shutdown.is_handover()).await else { break };
        open(&mut connections, accepted, ConnectionState::default());
    }
    drop(socket);
    finish(connections, kind).await;
}

/// The task of one connection.
async fn run(
    served: Served,
    standing: Standing,
    kind: ListenerKind,
    node: Arc<Node>,
    transfers: Arc<Transfers>,
) {
    let _open = node.counters().open_connection(kind);
    if let Some(Some(mut parked)) = standing.unless_evicted(served).await {
        parked.state.is_stranger = standing.is_stranger();
        transfers.park(parked);
    }
}

/// Waits for the connections to end, and aborts those that take too long.
async fn finish(mut connections: JoinSet<()>, kind: ListenerKind) {
    let ended = async {
        while let Some(ended) = connections.join_next().await {
            log_panic(kind, ended);
        }
    };
    if timeout(FINISH, ended).await.is_err() {
        tracing::warn!(
            target: LOG_TARGET,
            door = kind.as_str(),
            open = connections.len(),
            "aborting connections that did not finish before the shutdown deadline"
        );
        connections.shutdown().await;
    }
}

/// Counts a failed accept, and pauses unless the failure concerned only that attempt.
async fn recover(error: io::Error, kind: ListenerKind, node: &Node, throttle: &Throttle) {
    node.counters().count_fault(kind, ListenerFault::Accept);
    if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) {
        return;
    }
    if let Some(held_back) = throttle.pass(node.clock().now_ns()) {
        tracing::warn!(
            target: LOG_TARGET,
            door = kind.as_str(),
            %error,
            held_back,
            "connections cannot be accepted; raise the limit of open files"
        );
    }
    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
}

fn warn_of_limit(kind: ListenerKind, node: &Node, throttle: &Throttle) {
    if let Some(held_back) = throttle.pass(node.clock().now_ns()) {
        tracing::warn!(
            target: LOG_TARGET,
            door = kind.as_str(),
            connections_max = CONNECTIONS_MAX,
            held_back,
            "connection refused: the listener's limit of {CONNECTIONS_MAX} connections is reached"
        );
    }
}

fn log_panic(kind: ListenerKind, ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(
            target: LOG_TARGET,
            door = kind.as_str(),
            %error,
            "a connection's task failed"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::host::shutdown::Stop;

    /// Returns `result(n)` from the nth accept, and blocks once that is `None`.
    struct Scripted<F> {
        accepted: Arc<AtomicUsize>,
        result: F,
    }

    impl<F> Accept for Scripted<F>
    where
        F: Fn(usize) -> Option<io::Result<()>> + Send + Sync + 'static,
    {
        type Connection = ();

        fn transport(&self) -> Transport {
            Transport::Unix
        }

        async fn accept(&mut self) -> io::Result<Accepted<()>> {
            match (self.result)(self.accepted.load(Ordering::Relaxed)) {
                Some(result) => {
                    self.accepted.fetch_add(1, Ordering::Relaxed);
                    result.map(|()| ((), ClientOrigin::Local, Standing::CALLER))
                }
                None => std::future::pending().await,
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_beyond_the_limit_are_closed_and_counted() {
        let node = Node::with_burst(1);
        let (stop, shutdown) = Stop::new();
        let accepted = Arc::new(AtomicUsize::new(0));
        let socket = Scripted {
            accepted: Arc::clone(&accepted),
            result: |i| (i < CONNECTIONS_MAX + 3).then_some(Ok(())),
        };
        let serve: Serve<'_, ()> = &|_, _, _node, mut shutdown| {
            Box::pin(async move {
                shutdown.reached(ShutdownPhase::Closing).await;
                None
            })
        };
        let served = serve_connections(
            socket,
            ListenerKind::Stream,
            ListenerContext::for_test(&node, shutdown),
            serve,
        );
        let stopped = async {
            while accepted.load(Ordering::Relaxed) < CONNECTIONS_MAX + 3 {
                tokio::task::yield_now().await;
            }
            stop.advance(ShutdownPhase::Closing);
        };
        tokio::join!(served, stopped);
        let counters = node.counters();
        assert_eq!(counters.faults(ListenerKind::Stream, ListenerFault::ConnectionLimit), 3);
        assert_eq!(counters.connections_total(ListenerKind::Stream), CONNECTIONS_MAX as u64);
        assert_eq!(counters.connections_open(ListenerKind::Stream), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_without_file_descriptors_pauses_and_recovers() {
        const FAILURES: usize = 50;
        let emfile = || io::Error::from_raw_os_error(rustix::io::Errno::MFILE.raw_os_error());
        let node = Node::with_burst(1);
        let (stop, shutdown) = Stop::new();
        let accepted = Arc::new(AtomicUsize::new(0));
        let socket = Scripted {
            accepted: Arc::clone(&accepted),
            result: move |i| match i {
                0..FAILURES => Some(Err(emfile())),
                FAILURES => Some(Ok(())),
                _ => None,
            },
        };
        let mut own_shutdown = shutdown.clone();
        let served = serve_connections(
            socket,
            ListenerKind::Stream,
            ListenerContext::for_test(&node, shutdown),
            &|_, _, node, _| {
                Box::pin(async move {
                    assert_eq!(node.counters().connections_open(ListenerKind::Stream), 1);
                    None
                })
            },
        );
        let task = tokio::spawn(async move {
            // Fifty failures take fifty pauses. The connection is served within a second after
            // them.
            let pauses = PAUSE_AFTER_FAILURE * u32::try_from(FAILURES).expect("a small number");
            let wait = timeout(
                pauses - PAUSE_AFTER_FAILURE / 2,
                own_shutdown.reached(ShutdownPhase::Closing),
            );
            assert!(wait.await.is_err());
            assert!(accepted.load(Ordering::Relaxed) <= FAILURES);
            let wait =
                timeout(Duration::from_secs(1), own_shutdown.reached(ShutdownPhase::Closing));
            assert!(wait.await.is_err());
            stop.advance(ShutdownPhase::Closing);
        });
        served.await;
        task.await.expect("no panic");
        let counters = node.counters();
        assert_eq!(counters.faults(ListenerKind::Stream, ListenerFault::Accept), FAILURES as u64);
        assert_eq!(counters.connections_total(ListenerKind::Stream), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_aborts_a_connection_that_does_not_finish() {
        let node = Node::with_burst(1);
        let (stop, shutdown) = Stop::new();
        let socket = Scripted { accepted: Arc::default(), result: |i| (i == 0).then_some(Ok(())) };
        let served = serve_connections(
            socket,
            ListenerKind::Http,
            ListenerContext::for_test(&node, shutdown),
            &|_, _, _, _| Box::pin(std::future::pending()),
        );
        let stopped = async {
            while node.counters().connections_open(ListenerKind::Http) == 0 {
                tokio::task::yield_now().await;
            }
            stop.advance(ShutdownPhase::Closing);
        };
        tokio::join!(served, stopped);
        assert_eq!(node.counters().connections_open(ListenerKind::Http), 0);
    }
}

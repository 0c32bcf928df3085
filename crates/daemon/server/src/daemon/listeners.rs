//! Runs one task for each listening socket.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};

use super::LOG_TARGET;
use crate::host::shutdown::{FINISH, ShutdownPhase, Stop};
use crate::listener::bind::{Bound, ListenError};
use crate::listener::transfer::{ParkedConnection, Transfers};
use crate::listener::{CONNECTIONS_MAX, DedicatedThreads, ListenerContext, StrangerBudget};
use crate::node::Node;
use crate::node::labels::{ListenerAddress, ListenerKind};

/// Time for the listeners to exit after the deadline of their connections.
const LISTENER_EXIT_MARGIN: Duration = Duration::from_millis(300);
/// File descriptors other than client connections: listeners, peers, the audit, and some spare.
const OPEN_FILES_RESERVED: u64 = 1_024;

/// The tasks of all listeners. Each ends after its last connection.
pub(super) struct RunningListeners {
    pub(super) stop: Stop,
    tasks: JoinSet<()>,
}

impl RunningListeners {
    pub(super) fn start(
        node: &Arc<Node>,
        bound: &Bound,
        transfers: &Arc<Transfers>,
    ) -> Result<Self, ListenError> {
        let (stop, shutdown) = Stop::new();
        let context = ListenerContext {
            node: Arc::clone(node),
            shutdown,
            transfers: Arc::clone(transfers),
            threads: DedicatedThreads::new(),
            strangers: StrangerBudget::new(node),
        };
        let tasks = bound.listeners()?.into_iter().map(|it| it.serve(context.clone())).collect();
        Ok(Self { stop, tasks })
    }

    /// Waits until a listener ends by itself.
    pub(super) async fn failed(&mut self) {
        match self.tasks.join_next().await {
            Some(ended) => log_failure(ended),
            None => std::future::pending().await,
        }
    }

    /// Waits until the listeners have closed, or have had their time. This is cancel safe.
    pub(super) async fn join(&mut self) {
        let ended = async {
            while let Some(ended) = self.tasks.join_next().await {
                if ended.is_err() {
                    log_failure(ended);
                }
            }
        };
        if tokio::time::timeout(FINISH + LISTENER_EXIT_MARGIN, ended).await.is_err() {
            tracing::warn!(target: LOG_TARGET, "listeners did not stop in time and were aborted");
        }
    }

    /// Returns the next connection of listeners that hand over, or `None` once they have no more.
    pub(super) async fn next_parked(&mut self, transfers: &Transfers) -> Option<ParkedConnection> {
        tokio::select! {
            biased;
            connection = transfers.next_parked() => Some(connection),
            () = self.join() => transfers.try_parked().await,
        }
    }

    pub(super) async fn abort(&mut self) {
        // A task that blocks a thread cannot be aborted, but it watches the phase.
        self.stop.advance(ShutdownPhase::Closing);
        self.tasks.shutdown().await;
    }
}

fn log_failure(ended: Result<(), JoinError>) {
    match ended {
        Ok(()) => tracing::error!(target: LOG_TARGET, "a listener closed unexpectedly"),
        Err(error) => tracing::error!(target: LOG_TARGET, %error, "a listener failed"),
    }
}

/// Raises the soft limit of open files to the hard limit, and logs if that does not cover all the
/// connections that the listeners allow. Connections beyond the limit wait to be accepted.
pub(super) fn raise_open_files(listeners: &[ListenerAddress]) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let open_files_max = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            let wanted = limit.maximum;
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                ?wanted,
                "the limit of open files could not be raised"
            );
            limit.current
        }
    };
    let needed = open_files_needed(listeners);
    if let Some(open_files_max) = open_files_max.filter(|&max| max < needed) {
        // This is not a warning: few hosts have that many clients, and the excess waits and is
        // counted.
        tracing::info!(target: LOG_TARGET, open_files_max,
            needed,
            "the limit of open files is lower than the listeners may need: connections beyond it \
             wait"
        );
    }
}

/// The file descriptors that the node needs when every listener is at its connection limit.
fn open_files_needed(listeners: &[ListenerAddress]) -> u64 {
    let listeners = listeners.iter().filter(|it| it.listener != ListenerKind::Udp).count();
    (listeners * CONNECTIONS_MAX) as u64 + OPEN_FILES_RESERVED
}

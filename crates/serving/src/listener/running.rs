//! Runs one task for each listening socket.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};

use crate::host::shutdown::{FINISH, ShutdownPhase, Stop};
use crate::listener::bind::{Bound, ListenError};
use crate::listener::http::routes::MoreRoutes;
use crate::listener::transfer::{ParkedConnection, Transfers};
use crate::listener::{DedicatedThreads, ListenerContext, StrangerBudget};
use crate::node::Node;

const LOG_TARGET: &str = "rlnode::server";

/// Time for the listeners to exit after the deadline of their connections.
const LISTENER_EXIT_MARGIN: Duration = Duration::from_millis(300);

/// The tasks of all listeners. Each ends after its last connection.
pub struct RunningListeners {
    /// Tells the listeners to drain, and then to close.
    pub stop: Stop,
    tasks: JoinSet<()>,
}

impl RunningListeners {
    /// Serves the sockets of `bound`.
    pub fn start(
        node: &Arc<Node>,
        bound: &Bound,
        transfers: &Arc<Transfers>,
        more_routes: MoreRoutes,
    ) -> Result<Self, ListenError> {
        let (stop, shutdown) = Stop::new();
        let context = ListenerContext {
            node: Arc::clone(node),
            shutdown,
            transfers: Arc::clone(transfers),
            threads: DedicatedThreads::new(),
            strangers: StrangerBudget::new(node),
            more_routes,
        };
        let tasks = bound.listeners()?.into_iter().map(|it| it.serve(context.clone())).collect();
        Ok(Self { stop, tasks })
    }

    /// Waits until a listener ends by itself.
    pub async fn failed(&mut self) {
        match self.tasks.join_next().await {
            Some(ended) => log_failure(ended),
            None => std::future::pending().await,
        }
    }

    /// Waits until the listeners have closed, or have had their time. This is cancel safe.
    pub async fn join(&mut self) {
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
    pub async fn next_parked(&mut self, transfers: &Transfers) -> Option<ParkedConnection> {
        tokio::select! {
            biased;
            connection = transfers.next_parked() => Some(connection),
            () = self.join() => transfers.try_parked().await,
        }
    }

    /// Ends the listeners at once.
    pub async fn abort(&mut self) {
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

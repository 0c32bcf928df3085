//! The old process's steps in a restart.
//!
//! Only one process reads requests at a time, so the usage stays exact. Requests wait in the
//! sockets during the switch. Until the new process serves, any failure leaves the old one running.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use config::wait::DEFAULT_MAX_WAIT;
use limiter::internals::OwedTakes;
use member::Member;
use serving::disk::storage::Storage;
use serving::host::clock;
use serving::host::shutdown::ShutdownPhase;
use serving::listener::bind::ListenError;
use serving::listener::running::RunningListeners;
use serving::node::restarts::RestartReply;

use super::handover::{Successor, supervisor};
use super::{LOG_TARGET, RunningServer, Signals, close_files, leave};
use crate::report::balance;

/// How long the switch waits for requests in progress. Later ones still get their answer from this
/// process. All clients wait meanwhile, so this is far below their timeouts.
const FINISH_TIME: Duration = Duration::from_millis(3);

pub(super) enum RestartOutcome {
    /// The new process has everything.
    Replaced,
    /// This process serves as before.
    Failed,
    /// A signal asks the node to stop instead.
    Signal(&'static str),
    /// The restart failed, and the listeners could not start again.
    Broken(ListenError),
}

impl RunningServer {
    pub(super) async fn restart(
        &mut self,
        reply: RestartReply,
        signals: &mut Signals,
    ) -> RestartOutcome {
        let node = Arc::clone(&self.node);
        let prepare = async {
            supervisor::check_supervisor(self.launcher.is_service)?;
            node.storage().map_or(Ok(()), Storage::check_loaded)?;
            let mut successor =
                Successor::start(&node, &self.bound.sockets, self.identity, &self.launcher).await?;
            // Without a peer to go to, the clients would only return to this process.
            if node.member().is_some_and(|it| it.status().cluster.reached > 1) {
                balance::send_all_away(&node).await;
            }
            successor.copy_usage().await.map(|()| successor)
        };
        let prepared = tokio::select! {
            prepared = prepare => prepared.map_err(|error| error.to_string()),
            name = signals.next() => return RestartOutcome::Signal(name),
        };
        // The operator may ask for the status at once, or may have stopped waiting.
        let prepared = prepared.inspect_err(|it| node.restarts().record_failure(it));
        let _ = reply.send(prepared.as_ref().map(Successor::id).map_err(Clone::clone));
        let Ok(mut successor) = prepared else { return RestartOutcome::Failed };

        let paused_ns = clock::boot_ns();
        self.listeners.stop.advance(ShutdownPhase::HandingOver);
        let _ = tokio::time::timeout(FINISH_TIME, self.listeners.join()).await;
        if let Err(error) = successor.take_over().await {
            drop(successor);
            node.restarts().record_failure(&error.to_string());
            return self.continue_serving().await;
        }
        let (process, pause_us) = (successor.id(), (clock::boot_ns() - paused_ns) / 1_000);
        tracing::info!(target: LOG_TARGET, process, pause_us, "a new process has taken over");
        if let Err(error) = self.retire(&mut successor).await {
            tracing::error!(target: LOG_TARGET, %error, "the new process did not get everything");
        }
        RestartOutcome::Replaced
    }

    /// Passes on the connections and the usage of the last requests, and frees what the new process
    /// needs next.
    async fn retire(&mut self, successor: &mut Successor<'_>) -> io::Result<()> {
        self.bound.give_up();
        // A connection moves on after its deferred checks, and is not read meanwhile. Waiting for
        // distant peers would make its other checks time out.
        if let Some(member) = self.node.member().filter(|it| !it.may_defer(DEFAULT_MAX_WAIT)) {
            member.end_waits();
        }
        let mut outcome = if self.launcher.is_service {
            supervisor::announce_main(successor.id())
        } else {
            Ok(())
        };
        let sent = async {
            while let Some(connection) = self.listeners.next_parked(&self.transfers).await {
                successor.send_connection(connection).await?;
            }
            successor.send_changes().await.map(drop)
        };
        outcome = outcome.and(sent.await);
        let is_unshared = self.node.member().is_some_and(Member::has_unshared_usage);
        let has_history = leave(&self.node).await && self.identity.secret.is_none();
        // The new process gets the owed takes directly.
        close_files(&self.node, OwedTakes::default()).await;
        // Peers that restart at the same time have sent their last usage only to this process.
        outcome = outcome.and(successor.send_changes().await.map(drop));
        outcome.and(successor.end(is_unshared, has_history).await)
    }

    /// Starts the listeners again, and gives them the connections of the paused ones.
    async fn continue_serving(&mut self) -> RestartOutcome {
        let mut paused = match RunningListeners::start(
            &self.node,
            &self.bound,
            &self.transfers,
            crate::routes::router,
        ) {
            Ok(listeners) => std::mem::replace(&mut self.listeners, listeners),
            Err(error) => return RestartOutcome::Broken(error),
        };
        while let Some(connection) = paused.next_parked(&self.transfers).await {
            self.transfers.adopt(connection);
        }
        RestartOutcome::Failed
    }
}

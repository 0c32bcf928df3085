//! The phases of a graceful shutdown, and the channel that announces them to tasks.

use std::time::Duration;

use tokio::sync::watch;

/// How long the node accepts new work after it reports that it is not ready, so that load balancers
/// and clients can notice.
pub const DRAIN: Duration = Duration::from_secs(1);
/// How long connections may take to finish after the drain. Drain and finish together stay below
/// the five seconds that a stop may take.
pub const FINISH: Duration = Duration::from_secs(2);

/// How long a listener keeps reading after the drain, for requests that have already arrived.
pub const FINAL_READ: Duration = Duration::from_millis(20);

/// How long a restart waits for a client whose connection it cannot hand over. That covers a round trip
/// between continents. The new process replicates only afterwards.
pub const LINGER: Duration = Duration::from_millis(250);

/// The progress of a shutdown. Phases only move forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShutdownPhase {
    /// No shutdown was requested.
    #[default]
    Running,
    /// The node reports that it is not ready, but still accepts connections and answers requests.
    Draining,
    /// Listeners answer the requests that they have received, then close.
    Closing,
    /// Like `Closing`, for a restart: listeners leave unread requests in their sockets, and park
    /// their connections for the next process.
    HandingOver,
}

/// The sending end, with which the server advances the phase.
#[derive(Debug)]
pub struct Stop(watch::Sender<ShutdownPhase>);

impl Stop {
    /// Creates both ends of the channel, in the phase `Running`.
    pub fn new() -> (Self, Shutdown) {
        let (sender, receiver) = watch::channel(ShutdownPhase::Running);
        (Self(sender), Shutdown(receiver))
    }

    /// Creates another receiving end.
    pub fn subscribe(&self) -> Shutdown {
        Shutdown(self.0.subscribe())
    }

    /// Moves to `phase`, unless it was passed already.
    pub fn advance(&self, phase: ShutdownPhase) {
        self.0.send_if_modified(|current| {
            let is_later = phase > *current;
            *current = phase.max(*current);
            is_later
        });
    }
}

/// The receiving end. Each task has its own clone.
#[derive(Clone, Debug)]
pub struct Shutdown(watch::Receiver<ShutdownPhase>);

impl Shutdown {
    /// The current phase.
    pub fn phase(&self) -> ShutdownPhase {
        *self.0.borrow()
    }

    /// Whether the listeners close for a restart.
    pub fn is_handover(&self) -> bool {
        self.phase() == ShutdownPhase::HandingOver
    }

    /// Waits until the phase is `phase` or later, or until the [`Stop`] is dropped.
    pub async fn reached(&mut self, phase: ShutdownPhase) {
        // An error means that the server is gone, so the task should stop too.
        let _ = self.0.wait_for(|current| *current >= phase).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_later_phase_ends_the_wait_for_an_earlier_one() {
        let (stop, mut shutdown) = Stop::new();
        stop.advance(ShutdownPhase::Closing);
        shutdown.reached(ShutdownPhase::Draining).await;
        assert_eq!(shutdown.phase(), ShutdownPhase::Closing);
    }

    #[test]
    fn phases_only_move_forward() {
        let (stop, shutdown) = Stop::new();
        stop.advance(ShutdownPhase::Closing);
        stop.advance(ShutdownPhase::Draining);
        assert_eq!(shutdown.phase(), ShutdownPhase::Closing);
    }

    #[tokio::test]
    async fn dropping_the_sender_ends_the_wait() {
        let (stop, mut shutdown) = Stop::new();
        drop(stop);
        shutdown.reached(ShutdownPhase::Closing).await;
    }
}

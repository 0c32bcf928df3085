//! The blocking client's wait for a round, which runs on its own thread and outlives the call.

use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::tcp::{Dialer, RoundEnd, RoundFailure, RoundWait, TcpConnection};
use crate::{Counts, clock};

#[derive(Debug)]
pub(super) struct BlockingDialer {
    dialer: Dialer,
    sender: mpsc::SyncSender<RoundEnd>,
    /// The lock only keeps the client `Sync`.
    ends: Mutex<mpsc::Receiver<RoundEnd>>,
}

impl BlockingDialer {
    pub(super) fn new(dialer: Dialer) -> Self {
        let (sender, ends) = mpsc::sync_channel(1);
        Self { dialer, sender, ends: Mutex::new(ends) }
    }

    /// Returns the connection of a round that has ended since the last call.
    pub(super) fn poll_connection(&mut self, counts: &mut Counts) -> Option<TcpConnection> {
        let end = self.ends.get_mut().try_recv().ok()?;
        self.handle_end(end, counts).ok()
    }

    /// Waits for a round. Returns its connection, and what is left of `timeout`.
    pub(super) fn connect(
        &mut self,
        timeout: Duration,
        wait: &mut RoundWait,
        counts: &mut Counts,
    ) -> Result<(TcpConnection, Duration), RoundFailure> {
        let (started_ns, sender) = (clock::now_ns(), self.sender.clone());
        self.dialer.dial(started_ns, move |end| drop(sender.try_send(end)))?;
        let free = if wait.is_allowed { self.dialer.wait_left(started_ns) } else { Duration::ZERO };
        let end = self.ends.get_mut().recv_timeout(free + timeout);
        let waited = Duration::from_nanos(clock::now_ns() - started_ns);
        wait.spent_ns += clock::to_ns(waited.min(free));
        let end = end.map_err(|_| self.dialer.failure())?;
        Ok((self.handle_end(end, counts)?, timeout.saturating_sub(waited.saturating_sub(free))))
    }

    fn handle_end(
        &mut self,
        end: RoundEnd,
        counts: &mut Counts,
    ) -> Result<TcpConnection, RoundFailure> {
        self.dialer.handle_end(end).inspect_err(|_| counts.failed_connections += 1)
    }
}

//! Tracks the calls of a connection to detect when it is idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::sleep;

/// A connection is idle after ten minutes without a new or open call, as on the other listeners.
const IDLE_POLLS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Counts the calls of a connection.
#[derive(Debug, Default)]
pub(super) struct CallTracker {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A guard that keeps a call open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenCall(Arc<CallTracker>);

impl CallTracker {
    pub(super) fn begin(self: &Arc<Self>) -> OpenCall {
        self.begun.fetch_add(1, Ordering::Relaxed);
        OpenCall(Arc::clone(self))
    }

    /// Waits until the connection is idle.
    pub(super) async fn idle(&self) {
        let (mut quiet, mut seen) = (0, 0);
        while quiet < IDLE_POLLS {
            sleep(POLL_INTERVAL).await;
            let begun = self.begun.load(Ordering::Relaxed);
            let is_quiet = begun == seen && begun == self.ended.load(Ordering::Relaxed);
            (quiet, seen) = (if is_quiet { quiet + 1 } else { 0 }, begun);
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}

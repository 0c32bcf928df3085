//! Tracks the calls of a connection to detect when it is idle, and to charge a stranger for them.
//! HTTP/2 compresses headers, so a call of a few bytes can take many kilobytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use hyper::header::HeaderMap;
use hyper::rt::Executor;
use tokio::time::sleep;

use crate::listener::strangers::{HeldMemory, Standing};

/// A connection is idle after ten minutes without a new or open call, as on the other listeners.
const IDLE_POLLS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// An estimate of the memory for the task of a call, with its stream and its buffers.
const TASK_BYTES: usize = 12 * 1024;
/// An estimate of the memory for one entry of a [`HeaderMap`], without its text.
const HEADER_ENTRY_BYTES: usize = 128;

/// Counts the calls of a connection.
#[derive(Debug, Default)]
pub(super) struct CallTracker {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A guard that keeps a call open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenCall {
    tracker: Arc<CallTracker>,
    _headers: Option<HeldMemory>,
}

impl CallTracker {
    pub(super) fn begin(self: &Arc<Self>, headers: Option<HeldMemory>) -> OpenCall {
        self.begun.fetch_add(1, Ordering::Relaxed);
        OpenCall { tracker: Arc::clone(self), _headers: headers }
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
        self.tracker.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// Spawns the task of each call, which lasts until the client has taken the response.
#[derive(Clone)]
pub(super) struct CallExecutor(pub(super) Standing);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        match self.0.hold(|| TASK_BYTES) {
            None => drop(tokio::spawn(call)),
            Some(_) if self.0.is_evicted() => {}
            Some(held) => drop(tokio::spawn(call.map(|()| drop(held)))),
        }
    }
}

/// An estimate of the memory for `headers`.
pub(super) fn decoded_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| HEADER_ENTRY_BYTES + name.as_str().len() + value.len()).sum()
}

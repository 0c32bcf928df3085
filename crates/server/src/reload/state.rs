//! Records the outcomes of reloads, for status and metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{ReloadError, Reloaded};

/// The reload counters and state of a node.
#[derive(Debug, Default)]
pub struct Reloads {
    successes: AtomicU64,
    failures: AtomicU64,
    activated_ns: AtomicU64,
    state: Mutex<FileState>,
}

/// How the configuration file relates to the active configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileState {
    /// When the file was last activated, in milliseconds of Unix time.
    pub activated_unix_ms: u64,
    /// Why the current file is not active. `None` means that it is.
    pub failure: Option<ReloadFailure>,
    /// The names of the changed settings that need a restart.
    pub needs_restart: Vec<String>,
    /// Why the previous token or certificate stays active, if one does.
    pub not_renewed: Vec<String>,
}

/// One or more consecutive failed reloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReloadFailure {
    /// When the first one failed, in milliseconds of Unix time.
    pub since_unix_ms: u64,
    /// The latest error.
    pub error: String,
}

impl Reloads {
    /// Records the activation of the file at startup.
    pub fn begin(&self, now_ns: u64, unix_ms: u64) {
        self.activated_ns.store(now_ns, Ordering::Relaxed);
        self.state.lock().activated_unix_ms = unix_ms;
    }

    pub(super) fn record(
        &self,
        now_ns: u64,
        unix_ms: u64,
        outcome: &Result<Reloaded, ReloadError>,
    ) {
        let mut state = self.state.lock();
        match outcome {
            Ok(reloaded) => {
                self.successes.fetch_add(1, Ordering::Relaxed);
                self.activated_ns.store(now_ns, Ordering::Relaxed);
                *state = FileState {
                    activated_unix_ms: unix_ms,
                    failure: None,
                    needs_restart: reloaded.needs_restart.clone(),
                    not_renewed: reloaded.not_renewed.clone(),
                };
            }
            Err(error) => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                let since_unix_ms =
                    state.failure.as_ref().map_or(unix_ms, |failure| failure.since_unix_ms);
                state.failure = Some(ReloadFailure { since_unix_ms, error: error.to_string() });
            }
        }
    }

    /// The number of successful reloads.
    pub fn successes(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    /// When the file was last activated, by the node's clock, or 0 if the node has no file.
    pub fn activated_ns(&self) -> u64 {
        self.activated_ns.load(Ordering::Relaxed)
    }

    /// The number of failed reloads.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns a copy of the current state.
    pub fn state(&self) -> FileState {
        self.state.lock().clone()
    }
}

//! Passes an operator's request for a reload to the daemon, and records the outcomes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use config::{Bundle, Config, ConfigErrors, LiveSettings, SettingValues};
use limiter::internals::CARRIED;
use limiter::{Plan, ReplaceError, Replaced};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// Receives the outcome of a request.
type Reply<T> = oneshot::Sender<Result<T, ReloadError>>;

/// What an operator asks of the daemon.
#[derive(Debug)]
pub enum ReloadRequest {
    /// Read the file again, and activate it.
    Reload(Reply<Reloaded>),
    /// Prepare these files, but activate nothing.
    Rehearse(Bundle, Reply<Rehearsal>),
}

/// A file that is ready to activate, and all that it would replace.
#[derive(Debug)]
pub struct Rehearsal {
    /// The file.
    pub new: Config,
    /// The limits in force.
    pub plan: Arc<Plan>,
    /// The other reloadable settings in force.
    pub live: Arc<LiveSettings>,
    /// The values of the file in force.
    pub active: SettingValues,
    /// The values with which the process started.
    pub started: SettingValues,
}

/// The reloads of a node.
#[derive(Debug, Default)]
pub struct Reloads {
    /// Absent if the node has no file.
    daemon: OnceLock<mpsc::Sender<ReloadRequest>>,
    /// A preview holds a whole configuration in memory, so only one runs at a time.
    pub previewing: Arc<tokio::sync::Mutex<()>>,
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
    /// Warnings about customers that vanished from a table.
    pub warnings: Vec<String>,
}

/// One or more consecutive failed reloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReloadFailure {
    /// When the first one failed, in milliseconds of Unix time.
    pub since_unix_ms: u64,
    /// The latest error. It may quote values of the file.
    pub error: String,
}

impl Reloads {
    /// The state of a node that starts now.
    pub(super) fn new(now_ns: u64, unix_ms: u64) -> Self {
        let state = Mutex::new(FileState { activated_unix_ms: unix_ms, ..FileState::default() });
        Self { activated_ns: now_ns.into(), state, ..Self::default() }
    }

    /// Reloads the configuration file. Dropping the future never leaves the file half applied.
    ///
    /// # Errors
    /// See [`ReloadError`]; nothing is changed.
    pub async fn request(&self) -> Result<Reloaded, ReloadError> {
        self.ask(ReloadRequest::Reload).await
    }

    /// Takes the steps of a reload with `bundle`, up to the first that would change something.
    pub async fn rehearse(&self, bundle: Bundle) -> Result<Rehearsal, ReloadError> {
        self.ask(|reply| ReloadRequest::Rehearse(bundle, reply)).await
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(Reply<T>) -> ReloadRequest,
    ) -> Result<T, ReloadError> {
        let daemon = self.daemon.get().ok_or(ReloadError::NoFile)?;
        let (reply, outcome) = oneshot::channel();
        daemon.send(request(reply)).await.map_err(|_| ReloadError::Stopping)?;
        outcome.await.unwrap_or(Err(ReloadError::Stopping))
    }

    /// Returns the requests, for the one task that serves them.
    pub fn requests(&self) -> mpsc::Receiver<ReloadRequest> {
        let (sender, receiver) = mpsc::channel(1);
        self.daemon.set(sender).expect("a node has one reloader");
        receiver
    }

    /// Notes the outcome of a reload, for the status and the metrics.
    pub fn record(&self, now_ns: u64, unix_ms: u64, outcome: &Result<Reloaded, ReloadError>) {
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
                    warnings: reloaded.warnings.clone(),
                };
            }
            Err(error) => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                let since_unix_ms =
                    state.failure.as_ref().map_or(unix_ms, |failure| failure.since_unix_ms);
                state.failure = Some(ReloadFailure { since_unix_ms, error: error.status_text() });
            }
        }
    }

    /// Records the outcome of a renewal between two reloads.
    pub fn record_renewal(&self, not_renewed: Vec<String>) {
        self.state.lock().not_renewed = not_renewed;
    }

    /// The number of successful reloads.
    pub fn successes(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    /// When the file was last activated, by the node's clock.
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

/// The outcome of a successful reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reloaded {
    /// The counts of limits that were kept, changed, added and removed.
    pub limits: Replaced,
    /// The names of the other settings that changed.
    pub also_changed: Vec<String>,
    /// The names of the settings that differ from the active ones and need a restart.
    pub needs_restart: Vec<String>,
    /// Why the previous token or certificate stays active, if one does.
    pub not_renewed: Vec<String>,
    /// Warnings about customers that vanished from a table, and about blank lists and tables.
    pub warnings: Vec<String>,
}

/// The reason why a reload failed. The previous configuration stays active.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// This build cannot run the file, for this reason.
    #[error("{0}")]
    Unsupported(&'static str),
    /// The file is invalid or unreadable.
    #[error(transparent)]
    Config(ConfigErrors),
    /// The new limits cannot replace the active ones while the node runs.
    #[error(transparent)]
    Limits(ReplaceError),
    /// The open Redis listener needs the per-request limit, but the file takes its name or has too
    /// many limits.
    #[error(
        "the Redis listener stays open until a restart, and needs the limit `{CARRIED}`; \
         rename the limit of that name, or remove a limit if there are too many"
    )]
    PerRequestLimit,
    /// The node was not started from a file.
    #[error("the node has no configuration file; write one with `rlnode init`")]
    NoFile,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

impl ReloadError {
    /// The message for the log. It has no value of the file.
    pub fn public_text(&self) -> String {
        config::public::error(&self.status_text())
    }

    /// The answer to the operator who has asked for the reload. It hides nothing.
    pub fn whole_text(&self) -> String {
        match self {
            Self::Config(errors) => errors.whole().to_string(),
            other => other.to_string(),
        }
    }

    /// The message for an operator's status. It shows no line of the file.
    fn status_text(&self) -> String {
        match self {
            Self::Config(errors) => errors.whole().without_source().to_string(),
            other => other.to_string(),
        }
    }
}

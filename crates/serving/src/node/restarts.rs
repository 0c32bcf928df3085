//! Passes an operator's request for a restart to the daemon, and records the outcome.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

const LOG_TARGET: &str = "rlnode::handover";

/// Receives the id of the process that is about to take over, or the reason why none does.
pub type RestartReply = oneshot::Sender<Result<u32, String>>;

/// The process of a node, and its restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// The process id.
    pub id: u32,
    /// Whether this process is handing over to another, or taking over from one.
    pub restarting: bool,
    /// Restarts that failed, so that this process continued.
    pub failed_restarts: u64,
    /// Why the latest of them failed.
    pub restart_error: Option<String>,
    /// Always false. The commands of release 0.9.0 cannot read a status without this field, and a
    /// rollback runs its `rlnode restart` against this release.
    #[serde(default)]
    pub restart_again: bool,
}

/// The restarts of a node.
#[derive(Debug, Default)]
pub struct Restarts(Mutex<RestartState>);

#[derive(Debug, Default)]
struct RestartState {
    /// Present while the daemon waits for a request.
    daemon: Option<oneshot::Sender<RestartReply>>,
    status: ProcessStatus,
}

impl Restarts {
    /// Requests a restart, and returns the id of the new process just before it takes over.
    ///
    /// # Errors
    /// The message says why this process continues instead.
    pub async fn request(&self) -> Result<u32, String> {
        let (reply, response) = oneshot::channel();
        let daemon = self.0.lock().daemon.take();
        if daemon.is_none_or(|daemon| daemon.send(reply).is_err()) {
            return Err("the node is restarting or stopping already".to_owned());
        }
        response.await.unwrap_or_else(|_| Err("the node is stopping".to_owned()))
    }

    /// Returns a copy of the current status.
    pub fn status(&self) -> ProcessStatus {
        ProcessStatus { id: std::process::id(), ..self.0.lock().status.clone() }
    }

    /// Records that a restart is under way.
    pub fn begin(&self) {
        self.0.lock().status.restarting = true;
    }

    /// Ends any restart that was under way, and waits for the next request.
    pub async fn next(&self) -> RestartReply {
        let (daemon, requested) = oneshot::channel();
        {
            let mut state = self.0.lock();
            (state.daemon, state.status.restarting) = (Some(daemon), false);
        }
        let reply = requested.await.expect("only a request takes the sender");
        self.begin();
        reply
    }

    /// Logs and counts a restart that has failed with `error`.
    pub fn record_failure(&self, error: &str) {
        tracing::error!(
            target: LOG_TARGET,
            "the restart failed, and this process continues: {}",
            config::public::error(error)
        );
        let status = &mut self.0.lock().status;
        status.failed_restarts += 1;
        status.restart_error = Some(error.to_owned());
    }
}

//! Reloads the configuration file while the node runs. A reload that fails changes nothing.

mod renewal;
mod state;
pub mod watch;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use config::{Applied, Config, ConfigErrors, SettingValues};
use limiter::{CARRIED, Plan, ReplaceError, Replaced, Rule};
use tokio::sync::Mutex;

pub use self::state::{FileState, ReloadFailure, Reloads};
use self::watch::{FileContent, hash_content};
use crate::labels::ListenerKind;
use crate::node::Node;

const LOG_TARGET: &str = "rlnode::reload";

/// Reloads the configuration file of a node.
#[derive(Debug)]
pub struct Reloader {
    file: PathBuf,
    host: config::HostContext,
    /// The settings that the node started with.
    started: SettingValues,
    /// Whether an open listener needs the per-request limit.
    has_per_request_limit: bool,
    /// The lock also serialises reloads.
    last: Mutex<LastReload>,
}

#[derive(Debug)]
struct LastReload {
    /// The content that was read last, valid or not.
    content: FileContent,
    /// The settings of the last file that was activated.
    active: SettingValues,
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
}

/// The reason why a reload failed. The previous configuration stays active.
#[derive(Debug)]
pub enum ReloadError {
    /// The file is invalid or unreadable.
    Config(ConfigErrors),
    /// The new limits cannot replace the active ones while the node runs.
    Limits(ReplaceError),
    /// The open Redis listener needs the per-request limit, but the file takes its name or has too
    /// many limits.
    PerRequestLimit,
    /// The node was not started from a file.
    NoFile,
    /// The node is stopping.
    Stopping,
}

impl fmt::Display for ReloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(errors) => errors.fmt(f),
            Self::Limits(error) => error.fmt(f),
            Self::PerRequestLimit => write!(
                f,
                "the Redis listener stays open until a restart, and needs the limit `{CARRIED}`; \
                 rename the limit of that name, or remove a limit if there are too many"
            ),
            Self::NoFile => {
                f.write_str("the node has no configuration file; write one with `rlnode init`")
            }
            Self::Stopping => f.write_str("the node is stopping"),
        }
    }
}

impl std::error::Error for ReloadError {}

impl Node {
    /// Reloads the configuration file.
    ///
    /// # Errors
    /// See [`ReloadError`]; nothing is changed.
    pub async fn reload(self: &Arc<Self>) -> Result<Reloaded, ReloadError> {
        match self.reloader() {
            Some(reloader) => reloader.reload(self).await,
            None => Err(ReloadError::NoFile),
        }
    }
}

impl Reloader {
    /// Creates the reloader for a node that started with `config`. `content` identifies `file`
    /// just before `config` was read from it.
    pub fn new(
        file: PathBuf,
        host: config::HostContext,
        config: &Config,
        content: FileContent,
    ) -> Self {
        let last = LastReload { content, active: config.setting_values() };
        Self {
            file,
            host,
            started: config.setting_values(),
            has_per_request_limit: config.plan.rules().iter().any(Rule::is_carried),
            last: Mutex::new(last),
        }
    }

    /// The path of the configuration file.
    pub fn file(&self) -> &std::path::Path {
        &self.file
    }

    /// Reads the file and activates its limits, overrides, lists, Envoy mappings, peers and
    /// credentials. The result names the settings that need a restart.
    ///
    /// # Errors
    /// See [`ReloadError`]; nothing is changed.
    pub async fn reload(&self, node: &Arc<Node>) -> Result<Reloaded, ReloadError> {
        let mut last = self.last.lock().await;
        let (content, config) = self.read().await?;
        self.finish(node, &mut last, content, config).await
    }

    /// Reloads if the content `settled` is new and the file still has it. The outcome goes to the
    /// log and to [`Node::reloads`].
    pub async fn reload_settled(&self, node: &Arc<Node>, settled: FileContent) {
        let mut last = self.last.lock().await;
        if last.content == settled {
            return;
        }
        // If the file has changed again, the watcher reports it once it has settled.
        if let Ok((content, config)) = self.read().await
            && content == settled
        {
            // `finish` logs and records the outcome.
            let _ = self.finish(node, &mut last, content, config).await;
        }
    }

    /// Reads and parses the file off the worker threads: the disk may be slow and the file large.
    async fn read(&self) -> Result<(FileContent, Result<Config, ConfigErrors>), ReloadError> {
        let (file, host) = (self.file.clone(), self.host.clone());
        let read = tokio::task::spawn_blocking(move || {
            let bytes = config::read(&file);
            let config = bytes.as_ref().map_err(Clone::clone);
            let config = config.and_then(|bytes| config::parse(bytes, &file, &host));
            (hash_content(bytes.ok().as_deref()), config)
        });
        read.await.map_err(|_| ReloadError::Stopping)
    }

    async fn finish(
        &self,
        node: &Arc<Node>,
        last: &mut LastReload,
        content: FileContent,
        config: Result<Config, ConfigErrors>,
    ) -> Result<Reloaded, ReloadError> {
        last.content = content;
        let outcome = match config {
            Ok(config) => self.activate(node, last, config).await,
            Err(errors) => Err(ReloadError::Config(errors)),
        };
        node.reloads().record(node.clock().now_ns(), crate::clock::unix_ms(), &outcome);
        match &outcome {
            Ok(reloaded) => tracing::info!(
                target: LOG_TARGET,
                kept = reloaded.limits.kept,
                changed = reloaded.limits.changed,
                added = reloaded.limits.added,
                removed = reloaded.limits.removed,
                also_changed = reloaded.also_changed.join(", "),
                needs_restart = reloaded.needs_restart.join(", "),
                "configuration reloaded"
            ),
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    "reload failed, keeping the previous limits: {error}"
                );
            }
        }
        outcome
    }

    async fn activate(
        &self,
        node: &Arc<Node>,
        last: &mut LastReload,
        config: Config,
    ) -> Result<Reloaded, ReloadError> {
        let token_file = config.admin.clone();
        let tls = config.cluster.as_ref().map(|cluster| cluster.member.tls.clone());
        let (has_per_request_limit, task_node) = (self.has_per_request_limit, Arc::clone(node));
        // Tens of thousands of limits take long to activate, and would block a worker thread's
        // checks.
        let task = tokio::task::spawn_blocking(move || {
            activate(&task_node, has_per_request_limit, config)
        });
        let Activation { limits, values, peers } =
            task.await.map_err(|_| ReloadError::Stopping)??;
        if let Some(peers) = peers {
            node.engine().set_peers(peers).await;
        }
        let needs_restart = self.started.differing(&values, Applied::AtRestart);
        let also_changed = last.active.differing(&values, Applied::AtReload);
        last.active = values;
        let not_renewed = renewal::renew(node, token_file, tls).await;
        Ok(Reloaded { limits, also_changed, needs_restart, not_renewed })
    }
}

/// The result of [`activate`].
struct Activation {
    limits: Replaced,
    values: SettingValues,
    /// The new `peers`, which the member does not know yet.
    peers: Option<Vec<String>>,
}

/// Activates the file, except for its `peers`.
fn activate(
    node: &Node,
    has_per_request_limit: bool,
    config: Config,
) -> Result<Activation, ReloadError> {
    let values = config.setting_values();
    let Config { plan, warnings, live, cluster, memory, .. } = config;
    let plan = if has_per_request_limit { with_per_request_limit(node, plan)? } else { plan };
    let limits = node.limiter().replace(node.clock().now_ns(), plan);
    let limits = limits.map_err(ReloadError::Limits)?;
    for warning in &warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    node.limiter().set_reservations_max(memory.reservations);
    node.apply(live);
    if let Some(audit) = node.audit() {
        audit.handle_limits(node.limiter().plan());
    }
    Ok(Activation { limits, values, peers: cluster.map(|cluster| cluster.member.peers) })
}

/// Adds the per-request limit. Its listeners stay open until a restart, even if the new file no
/// longer enables them. Only the Redis listener cannot work without it.
fn with_per_request_limit(node: &Node, plan: Plan) -> Result<Plan, ReloadError> {
    if plan.rules().iter().any(Rule::is_carried) {
        return Ok(plan);
    }
    let is_taken = plan.limits().iter().any(|limit| limit.name == CARRIED);
    let plan = if is_taken { plan } else { plan.with_carried_on_demand() };
    let is_required = node.addresses().iter().any(|it| it.listener == ListenerKind::Redis);
    match !is_required || plan.rules().iter().any(Rule::is_carried) {
        true => Ok(plan),
        false => Err(ReloadError::PerRequestLimit),
    }
}

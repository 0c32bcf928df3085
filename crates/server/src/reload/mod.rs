//! Reloads the configuration file while the node runs. A reload that fails changes nothing.

mod settled;
mod state;
pub mod watch;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use limiter::{CARRIED, Plan, ReplaceError, Replaced, Rule};
use tokio::sync::Mutex;

use self::settled::Values;
pub use self::state::{FileState, Pending, Reloads};
use self::watch::{Seen, look};
use crate::config::{self, Config, ConfigErrors};
use crate::node::Node;

/// Reloads the configuration file of a node.
#[derive(Debug)]
pub struct Reloader {
    file: PathBuf,
    host: config::Node,
    /// The settings that the node started with and keeps until a restart.
    settled: Values,
    /// Whether an open listener needs the per-request limit.
    has_carried: bool,
    /// The lock also serialises reloads.
    last: Mutex<Last>,
}

#[derive(Debug)]
struct Last {
    /// The content that was read last, valid or not.
    seen: Seen,
    /// The active reloadable settings, other than limits.
    in_force: Values,
}

/// The outcome of a successful reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reloaded {
    /// The counts of limits that were kept, changed, added and removed.
    pub limits: Replaced,
    /// The names of the other settings that changed.
    pub also_changed: Vec<&'static str>,
    /// The names of the settings that differ from the active ones and need a restart.
    pub needs_restart: Vec<&'static str>,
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
    Carried,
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
            Self::Carried => write!(
                f,
                "the Redis listener stays open until a restart, and needs the limit `{CARRIED}`; \
                 rename the limit of that name, or remove a limit if there are too many"
            ),
            Self::NoFile => f.write_str("the node was not started from a file"),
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
    /// Creates the reloader for a node that started with `config`. `seen` is the content of `file`
    /// just before `config` was read from it.
    pub fn new(file: PathBuf, host: config::Node, config: &Config, seen: Seen) -> Self {
        let last = Last { seen, in_force: Values::while_running(config) };
        Self {
            file,
            host,
            settled: Values::until_restart(config),
            has_carried: config.plan.rules().iter().any(Rule::is_carried),
            last: Mutex::new(last),
        }
    }

    /// The path of the configuration file.
    pub fn file(&self) -> &std::path::Path {
        &self.file
    }

    /// Reads the file and activates its limits, overrides, lists, Envoy mappings and peers. The
    /// result names the settings that need a restart.
    ///
    /// # Errors
    /// See [`ReloadError`]; nothing is changed.
    pub async fn reload(&self, node: &Arc<Node>) -> Result<Reloaded, ReloadError> {
        let mut last = self.last.lock().await;
        let (seen, config) = self.read().await?;
        self.finish(node, &mut last, seen, config).await
    }

    /// Reloads if the content `settled` is new and the file still has it. The outcome goes to the
    /// log and to [`Node::reloads`].
    pub async fn reload_settled(&self, node: &Arc<Node>, settled: Seen) {
        let mut last = self.last.lock().await;
        if last.seen == settled {
            return;
        }
        // If the file has changed again, the watcher reports it once it has settled.
        if let Ok((seen, config)) = self.read().await
            && seen == settled
        {
            // `finish` logs and records the outcome.
            let _ = self.finish(node, &mut last, seen, config).await;
        }
    }

    /// Reads and parses the file off the worker threads: the disk may be slow and the file large.
    async fn read(&self) -> Result<(Seen, Result<Config, ConfigErrors>), ReloadError> {
        let (file, host) = (self.file.clone(), self.host.clone());
        let read = tokio::task::spawn_blocking(move || {
            let bytes = config::read(&file);
            let config = bytes.as_ref().map_err(Clone::clone);
            let config = config.and_then(|bytes| config::parse(bytes, &file, &host));
            (look(bytes.ok().as_deref()), config)
        });
        read.await.map_err(|_| ReloadError::Stopping)
    }

    async fn finish(
        &self,
        node: &Arc<Node>,
        last: &mut Last,
        seen: Seen,
        config: Result<Config, ConfigErrors>,
    ) -> Result<Reloaded, ReloadError> {
        last.seen = seen;
        let outcome = match config {
            Ok(config) => self.put_in_force(node, last, config).await,
            Err(errors) => Err(ReloadError::Config(errors)),
        };
        node.reloads().note(node.clock().now_ns(), crate::clock::unix_ms(), &outcome);
        match &outcome {
            Ok(reloaded) => tracing::info!(
                kept = reloaded.limits.kept,
                changed = reloaded.limits.changed,
                added = reloaded.limits.added,
                removed = reloaded.limits.removed,
                also_changed = reloaded.also_changed.join(", "),
                needs_restart = reloaded.needs_restart.join(", "),
                "configuration reloaded"
            ),
            Err(error) => tracing::error!("reload failed, keeping the previous limits: {error}"),
        }
        outcome
    }

    async fn put_in_force(
        &self,
        node: &Arc<Node>,
        last: &mut Last,
        config: Config,
    ) -> Result<Reloaded, ReloadError> {
        let (has_carried, of_node) = (self.has_carried, Arc::clone(node));
        // Tens of thousands of limits take long to activate, and would block a worker thread's
        // checks.
        let put = tokio::task::spawn_blocking(move || put_in_force(&of_node, has_carried, config));
        let PutInForce { limits, settled, values, peers } =
            put.await.map_err(|_| ReloadError::Stopping)??;
        if let Some(peers) = peers {
            node.engine().set_peers(peers).await;
        }
        let needs_restart = self.settled.differing(&settled);
        let also_changed = last.in_force.differing(&values);
        last.in_force = values;
        Ok(Reloaded { limits, also_changed, needs_restart })
    }
}

/// The result of [`put_in_force`].
struct PutInForce {
    limits: Replaced,
    /// Settings of the file that need a restart.
    settled: Values,
    /// Settings of the file, other than limits, that are active now.
    values: Values,
    /// The new `peers`, which the member does not know yet.
    peers: Option<Vec<String>>,
}

/// Activates the file, except for its `peers`.
fn put_in_force(node: &Node, has_carried: bool, config: Config) -> Result<PutInForce, ReloadError> {
    let (settled, values) = (Values::until_restart(&config), Values::while_running(&config));
    let Config { plan, warnings, envoy, show_keys, headers, paths, cluster, .. } = config;
    let plan = if has_carried { with_carried(plan)? } else { plan };
    let limits = node.limiter().replace(node.clock().now_ns(), plan);
    let limits = limits.map_err(ReloadError::Limits)?;
    for warning in &warnings {
        tracing::warn!("{warning}");
    }
    node.set_mappings(envoy);
    node.set_show_keys(show_keys);
    node.headers().set(headers);
    node.set_paths(paths);
    if let Some(audit) = node.audit() {
        audit.handle_limits(node.limiter().plan());
    }
    Ok(PutInForce { limits, settled, values, peers: cluster.map(|cluster| cluster.member.peers) })
}

/// Adds the per-request limit. The Redis listener stays open until a restart, even if the new file
/// no longer enables it.
fn with_carried(plan: Plan) -> Result<Plan, ReloadError> {
    if plan.rules().iter().any(Rule::is_carried) {
        return Ok(plan);
    }
    let is_taken = plan.limits().iter().any(|limit| limit.name == CARRIED);
    let plan = plan.with_carried();
    match !is_taken && plan.rules().iter().any(Rule::is_carried) {
        true => Ok(plan),
        false => Err(ReloadError::Carried),
    }
}

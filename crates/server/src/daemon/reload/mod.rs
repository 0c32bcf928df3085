//! Reloads the configuration file while the node runs. A reload that fails changes nothing.

pub mod customers;
mod renewal;
pub mod watch;
mod writers;

use std::path::PathBuf;
use std::sync::Arc;

use config::{Applied, Bundle, Config, ConfigErrors, HostContext, SettingValues};
use limiter::internals::{CARRIED, Rule};
use limiter::{Plan, Replaced};
use serving::host::shutdown::{Shutdown, ShutdownPhase};
use serving::host::{clock, memory};
use serving::node::Node;
use serving::node::access::AccessSource;
use serving::node::labels::ListenerKind;
use serving::node::reloads::{Rehearsal, ReloadError, ReloadRequest, Reloaded};
use tokio::signal::unix::Signal;
use tokio::sync::mpsc;

use self::customers::{TableWatcher, vanished_rows};
use self::renewal::Renewal;
use self::watch::{FileContent, POLL_INTERVAL, Watcher, hash_content};
use super::exact;

const LOG_TARGET: &str = "rlnode::reload";
/// The most losses that a reload logs, so that a large file cannot fill the queue of the log.
const LOSSES_MAX: usize = 20;

/// Where the configuration of a node came from.
#[derive(Debug)]
pub struct ConfigSource {
    /// The path of the configuration file.
    pub file: PathBuf,
    /// The node for which the file is parsed.
    pub host: HostContext,
    /// Detects changes. Create it before reading the file, so that it misses none.
    pub watcher: Watcher,
    /// Has read the file's lists and tables of customers, and detects their changes.
    pub tables: TableWatcher,
}

/// Reloads the configuration file of a node, one reload at a time.
#[derive(Debug)]
pub(super) struct Reloader {
    source: ConfigSource,
    /// The content that was read last, valid or not.
    content: FileContent,
    /// The settings that the node started with.
    started: SettingValues,
    /// The settings of the last file that was activated.
    active: SettingValues,
    /// Whether an open listener needs the per-request limit.
    has_per_request_limit: bool,
    renewal: Renewal,
}

impl Reloader {
    /// Creates the reloader for a node that starts with `config`.
    pub(super) fn new(source: ConfigSource, config: &Config) -> Self {
        let member_files = config.cluster.as_ref().map(|cluster| cluster.member.tls.clone());
        Self {
            content: source.watcher.last(),
            source,
            renewal: Renewal::new(AccessSource::of(config)).with_member_files(member_files),
            started: config.setting_values(),
            active: config.setting_values(),
            has_per_request_limit: config.plan.rules().iter().any(Rule::is_carried),
        }
    }

    /// Reloads on a request, on `hang_up` and when the file changes, until the listeners close.
    pub(super) async fn run(
        mut self,
        node: Arc<Node>,
        mut requests: mpsc::Receiver<ReloadRequest>,
        mut hang_up: Signal,
        mut shutdown: Shutdown,
    ) {
        loop {
            // Every outcome is logged and recorded, so it does not matter if nobody reads it here.
            tokio::select! {
                Some(request) = requests.recv() => self.answer(&node, request).await,
                Some(()) = hang_up.recv() => drop(self.reload(&node).await),
                // Unlike an interval, a sleep keeps two polls a full period apart even if one was
                // slow.
                () = tokio::time::sleep(POLL_INTERVAL) => self.poll(&node).await,
                () = shutdown.reached(ShutdownPhase::Closing) => return,
            }
        }
    }

    async fn answer(&mut self, node: &Arc<Node>, request: ReloadRequest) {
        match request {
            ReloadRequest::Reload(reply) => drop(reply.send(self.reload(node).await)),
            ReloadRequest::Rehearse(bundle, reply) => {
                drop(reply.send(self.rehearse(node, bundle).await));
            }
        }
    }

    async fn rehearse(&self, node: &Arc<Node>, bundle: Bundle) -> Result<Rehearsal, ReloadError> {
        let file = self.source.file.clone();
        let host = self.source.host.clone();
        let has_per_request_limit = self.has_per_request_limit;
        let task_node = Arc::clone(node);
        let task = tokio::task::spawn_blocking(move || {
            let config = bundle.parse(&file, &host).map_err(ReloadError::Config)?;
            prepare(&task_node, config, has_per_request_limit)
        });
        Ok(Rehearsal {
            new: task.await.map_err(|_| ReloadError::Stopping)??,
            plan: node.limiter().plan(),
            live: Arc::clone(&node.settings()),
            active: self.active.clone(),
            started: self.started.clone(),
        })
    }

    async fn reload(&mut self, node: &Arc<Node>) -> Result<Reloaded, ReloadError> {
        let (content, config) = self.read().await?;
        let earlier = node.reloads().state().warnings;
        let mut reloaded = self.finish(node, content, config).await?;
        // The watcher may have been faster than the caller, who must see what this reload clears.
        if reloaded.limits.changed == 0 {
            reloaded.warnings.extend(earlier);
        }
        reloaded.warnings.extend(node.settings().blank_notices());
        Ok(reloaded)
    }

    /// Renews the credentials that have changed. Then reloads if the file or one of its lists or tables
    /// has new content that is stable.
    async fn poll(&mut self, node: &Arc<Node>) {
        let (file, mut watcher) = (self.source.file.clone(), self.source.watcher.clone());
        // Polling reads the file, and the worker threads must not block on a disk.
        let mut tables = self.source.tables.clone();
        let credentials = self.renewal.files();
        // A second task right after this one could find its thread still busy, and start another.
        let poll = tokio::task::spawn_blocking(move || {
            let stamps = credentials.iter().map(|file| watch::stamp(file)).collect();
            (stamps, watcher.poll(&file), tables.poll(clock::node_ns()), watcher, tables)
        });
        let Ok((stamps, stable, has_new_table, watcher, tables)) = poll.await else { return };
        (self.source.watcher, self.source.tables) = (watcher, tables);
        self.renewal.renew_if_changed(node, stamps).await;
        // If the file has changed again, the watcher reports it once it is stable.
        let Some(stable) = stable.filter(|it| has_new_table || *it != self.content) else { return };
        let unread = self.source.tables.clone();
        match self.read().await {
            Ok((content, config)) if content == stable => {
                drop(self.finish(node, content, config).await);
            }
            _ => self.source.tables = unread,
        }
    }

    /// Reads and parses the file off the worker threads: the disk may be slow and the file large.
    async fn read(&mut self) -> Result<(FileContent, Result<Config, ConfigErrors>), ReloadError> {
        let (file, host) = (self.source.file.clone(), self.source.host.clone());
        let mut tables = self.source.tables.clone();
        let read = tokio::task::spawn_blocking(move || {
            let bytes = config::read(&file);
            let config = bytes.as_ref().map_err(Clone::clone);
            let config = config.inspect_err(|_| tables.skip());
            let config = config.and_then(|bytes| tables.load(bytes, &file, &host));
            (hash_content(bytes.ok().as_deref()), config, tables)
        });
        let (content, config, tables) = read.await.map_err(|_| ReloadError::Stopping)?;
        self.source.tables = tables;
        Ok((content, config))
    }

    /// Activates a valid file, and logs and records the outcome.
    async fn finish(
        &mut self,
        node: &Arc<Node>,
        content: FileContent,
        config: Result<Config, ConfigErrors>,
    ) -> Result<Reloaded, ReloadError> {
        self.content = content;
        let outcome = match config {
            Ok(config) => self.activate(node, config).await,
            Err(errors) => Err(ReloadError::Config(errors)),
        };
        node.reloads().record(node.clock().now_ns(), clock::unix_ms(), &outcome);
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
            Err(error) => tracing::error!(
                target: LOG_TARGET,
                "reload failed, keeping the previous limits: {}",
                error.public_text()
            ),
        }
        outcome
    }

    async fn activate(
        &mut self,
        node: &Arc<Node>,
        config: Config,
    ) -> Result<Reloaded, ReloadError> {
        let access = AccessSource::of(&config);
        let member = config.cluster.as_ref().map(|cluster| cluster.member.clone());
        let (has_per_request_limit, task_node) = (self.has_per_request_limit, Arc::clone(node));
        // Tens of thousands of limits take long to activate, and would block a worker thread's
        // checks.
        let task = tokio::task::spawn_blocking(move || {
            let mut config = prepare(&task_node, config, has_per_request_limit)?;
            let values = config.setting_values();
            config.warnings = config::public::warnings(&config);
            config.warnings.extend(loss_warnings(&task_node, &config));
            let warnings = vanished_rows(&task_node.limiter().plan(), &config.plan);
            config.warnings.extend_from_slice(&warnings);
            Ok((activate(&task_node, config)?, values, warnings))
        });
        let (limits, values, warnings) = task.await.map_err(|_| ReloadError::Stopping)??;
        if let (Some(running), Some(settings)) = (node.member(), &member) {
            // Its default follows the limits and the peers, which a reload changes.
            let _is_member =
                running.set_forget_isolated_after(settings.forget_isolated_after).await;
        }
        let (peers, tls) = member.map(|it| (it.peers, it.tls)).unzip();
        if let (Some(member), Some(peers)) = (node.member(), peers) {
            // A member that has left needs no peers.
            let _is_member = member.set_peers(peers).await;
        }
        let needs_restart = self.started.differing(&values, Applied::AtRestart);
        let also_changed = self.active.differing(&values, Applied::AtReload);
        self.active = values;
        let not_renewed = self.renewal.renew(node, access, tls).await;
        Ok(Reloaded { limits, also_changed, needs_restart, not_renewed, warnings })
    }
}

/// Fits a valid file to the running node.
fn prepare(
    node: &Node,
    config: Config,
    has_per_request_limit: bool,
) -> Result<Config, ReloadError> {
    let config = config.fitting_memory(memory::limit_bytes());
    let former = node.limiter().plan();
    let mut config = config.keeping_bans_of(&former).keeping_rows_of(&former);
    if has_per_request_limit {
        config.plan = with_per_request_limit(node, config.plan)?;
    }
    exact::unsupported(&config).map_or(Ok(config), |why| Err(ReloadError::Unsupported(why)))
}

/// Describes the usage that stops counting under `config`. This is only for the log, because the
/// edit is normally intended.
fn loss_warnings(node: &Node, config: &Config) -> Vec<String> {
    let plan = node.limiter().plan();
    let losses = config::diff::losses(&plan, &node.settings(), config);
    let shown = losses.iter().take(LOSSES_MAX).map(|it| {
        format!("usage stops counting for {it}; it counts again if you undo that before it expires")
    });
    let more = losses.len().saturating_sub(LOSSES_MAX);
    shown
        .chain((more > 0).then(|| format!("further cases of usage that stops counting: {more}")))
        .collect()
}

/// Activates the file, except for its peers and credentials.
fn activate(node: &Node, config: Config) -> Result<Replaced, ReloadError> {
    let voters = exact::settings_of(&config);
    let limits = node.limiter().replace(node.clock().now_ns(), config.plan);
    let limits = limits.map_err(ReloadError::Limits)?;
    if let Err(error) = exact::apply(node, voters) {
        tracing::error!(target: LOG_TARGET, %error, "exact limits have no thread, so `when_isolated` decides them");
    }
    for warning in &config.warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    node.limiter().set_reservations_max(config.memory.reservations);
    node.apply(config.live);
    if let Some(audit) = node.audit() {
        audit.handle_limits(node.limiter().plan());
    }
    Ok(limits)
}

/// Adds the per-request limit. Its listeners stay open until a restart, even if the new file no
/// longer enables them. Only the Redis listener cannot work without it.
fn with_per_request_limit(node: &Node, plan: Plan) -> Result<Plan, ReloadError> {
    if plan.rules().iter().any(Rule::is_carried) {
        return Ok(plan);
    }
    let is_taken = plan.limits().iter().any(|limit| limit.name() == CARRIED);
    let plan = if is_taken { plan } else { plan.with_carried_on_demand() };
    let is_required = node.addresses().iter().any(|it| it.listener == ListenerKind::Redis);
    match !is_required || plan.rules().iter().any(Rule::is_carried) {
        true => Ok(plan),
        false => Err(ReloadError::PerRequestLimit),
    }
}
